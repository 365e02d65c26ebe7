//! Heartbeat (12): a member says that it is alive, and learns whether its group rebalances.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::owned;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::group::HeartbeatRequest as Asked;

/// What the coordinator is asked.
#[must_use]
pub fn plan(request: &HeartbeatRequest) -> Asked {
    Asked {
        group: request.group_id.to_string(),
        generation: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
    }
}

/// The response.
#[must_use]
pub fn reply(error: ErrorCode) -> HeartbeatResponse {
    HeartbeatResponse::default().with_error_code(error.0)
}

impl Api for HeartbeatRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<HeartbeatResponse> {
        access::whole(scope.access.check_group(&self.group_id), reply)
    }

    fn set_throttle_ms(response: &mut HeartbeatResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &HeartbeatResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{group_id, text};

    #[test]
    fn there_and_back() {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id("g"))
            .with_generation_id(4)
            .with_member_id(text("m"))
            .with_group_instance_id(Some(text("i")));
        let asked = plan(&request);
        assert_eq!((asked.group.as_str(), asked.generation, asked.member_id.as_str()), ("g", 4, "m"));
        assert_eq!(asked.instance_id.as_deref(), Some("i"));
        assert_eq!(reply(ErrorCode::REBALANCE_IN_PROGRESS).error_code, 27);
    }
}
