//! AddRaftVoter (80): a learner becomes a voter of the metadata log (KIP-853). The listeners that a request names are not
//! looked at: a broker registers where it is. The response waits for the commit, even if `ack_when_committed` is false.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::outcome;
use crate::{Api, quorum};
use kafka_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Image};
use ringlog_machine::control_plane::control::VoterChange;
use serde_json::{Value, json};

/// The change.
///
/// # Errors
/// It is refused at once.
pub fn plan(request: &AddRaftVoterRequest, image: &Image) -> Result<VoterChange, ApiError> {
    let (node, directory) = (request.voter_id, request.voter_directory_id);
    let voter = quorum::voter(image, request.cluster_id.as_ref(), node, directory, "Add")?;
    Ok(VoterChange::Add(voter))
}

/// The response.
#[must_use]
pub fn reply(result: &Result<(), ApiError>) -> AddRaftVoterResponse {
    let (code, message) = outcome(result);
    AddRaftVoterResponse::default().with_error_code(code).with_error_message(message)
}

impl Api for AddRaftVoterRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AddRaftVoterResponse> {
        access::whole(scope.access.check_cluster(), |error| reply(&Err(access::api_error(error))))
    }

    fn set_throttle_ms(response: &mut AddRaftVoterResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AddRaftVoterResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

fn audit_items(request: &AddRaftVoterRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!({"node": request.voter_id}));
}
