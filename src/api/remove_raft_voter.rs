//! RemoveRaftVoter (81): a voter stops being a voter of the metadata log (KIP-853). A broker of the cluster goes on as a learner.

use crate::api::quorum;
use crate::api::wire::outcome;
use kafka_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use ringlog_machine::controller::VoterChange;
use ringlog_machine::metadata::{ApiError, Image};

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
