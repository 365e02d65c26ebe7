//! UnregisterController (94), which Kafka's tools send after RemoveRaftVoter. A Ringlog node has only its registration as a
//! broker, so the request changes nothing: it confirms that the node no longer votes.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::outcome;
use kafka_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::control_plane::control::QuorumState;
use serde_json::{Value, json};

/// Succeeds if the node is a learner.
pub fn check(node: i32, quorum: &QuorumState) -> Result<(), ApiError> {
    match quorum.replicas.iter().find(|replica| replica.node == node) {
        Some(replica) if !replica.is_voter => Ok(()),
        Some(_) => {
            let message = format!("Node {node} is a voter. Run `ringlog cluster remove-voter {node}` first.");
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
        }
        None => {
            let message = format!("The metadata quorum has no node {node}.");
            Err(ApiError::new(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, message))
        }
    }
}

pub fn reply(result: &Result<(), ApiError>) -> UnregisterControllerResponse {
    let (error_code, error_message) = outcome(result);
    UnregisterControllerResponse::default().with_error_code(error_code).with_error_message(error_message)
}

impl Api for UnregisterControllerRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<UnregisterControllerResponse> {
        access::whole(scope.access.check_cluster(), |error| reply(&Err(access::api_error(error))))
    }

    fn set_throttle_ms(response: &mut UnregisterControllerResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &UnregisterControllerResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

fn audit_items(request: &UnregisterControllerRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!({"node": request.controller_id}));
}
