//! RemoveRaftVoter (81): a voter stops being a voter of the metadata log (KIP-853). A broker of the cluster goes on as a learner.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::outcome;
use crate::{Api, quorum};
use kafka_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Image};
use ringlog_machine::control_plane::control::VoterChange;
use serde_json::{Value, json};

/// The change.
///
/// # Errors
/// It is refused at once.
pub fn plan(request: &RemoveRaftVoterRequest, image: &Image) -> Result<VoterChange, ApiError> {
    let (node, directory) = (request.voter_id, request.voter_directory_id);
    let voter = quorum::voter(image, request.cluster_id.as_ref(), node, directory, "Remove")?;
    Ok(VoterChange::Remove(voter))
}

/// The response.
#[must_use]
pub fn reply(result: &Result<(), ApiError>) -> RemoveRaftVoterResponse {
    let (code, message) = outcome(result);
    RemoveRaftVoterResponse::default().with_error_code(code).with_error_message(message)
}

impl Api for RemoveRaftVoterRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<RemoveRaftVoterResponse> {
        access::whole(scope.access.check_cluster(), |error| reply(&Err(access::api_error(error))))
    }

    fn set_throttle_ms(response: &mut RemoveRaftVoterResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &RemoveRaftVoterResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

fn audit_items(request: &RemoveRaftVoterRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!({"node": request.voter_id}));
}
