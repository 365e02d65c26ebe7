//! AddRaftVoter (80): a learner becomes a voter of the metadata log (KIP-853). The listeners that a request names are not
//! looked at: a broker registers where it is.

use crate::api::quorum;
use crate::api::wire::outcome;
use kafka_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use ringlog_machine::controller::VoterChange;
use ringlog_machine::metadata::{ApiError, Image};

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
