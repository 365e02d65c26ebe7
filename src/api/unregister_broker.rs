//! UnregisterBroker (64): a broker that is gone for good is forgotten, and leaves the group that keeps the metadata.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::outcome;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command};
use serde_json::{Value, json};

/// The command.
#[must_use]
pub fn to_command(request: &UnregisterBrokerRequest) -> Command {
    Command::UnregisterBroker { id: request.broker_id.0 }
}

/// The response.
#[must_use]
pub fn reply(result: &Result<(), ApiError>) -> UnregisterBrokerResponse {
    let (code, message) = outcome(result);
    UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message)
}

impl Api for UnregisterBrokerRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<UnregisterBrokerResponse> {
        access::whole(scope.access.check_cluster(), |error| reply(&Err(access::api_error(error))))
    }

    fn set_throttle_ms(response: &mut UnregisterBrokerResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &UnregisterBrokerResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

fn audit_items(request: &UnregisterBrokerRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!({"node": request.broker_id.0}));
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::BrokerId;
    use ringlog_machine::base::error::ErrorCode;

    #[test]
    fn there_and_back() {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(4));
        assert_eq!(to_command(&request), Command::UnregisterBroker { id: 4 });
        let error = ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, "why");
        let response = reply(&Err(error));
        assert_eq!((response.error_code, response.error_message.as_deref()), (102, Some("why")));
        assert_eq!(reply(&Ok(())).error_message, None);
    }
}
