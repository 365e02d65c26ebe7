//! The command's side of an import, shared by restore and migration.
//!
//! | file | what it does |
//! |---|---|
//! | `settings` | adapts a source's topic to the destination |
//! | `control` | describes and changes any number of imports |
//! | `begin` | creates importing topics, or resumes them |
//! | `writer` | pipelines records to the leaders |
//! | `invalid` | names batches whose records are invalid |
//! | `groups` | writes group offsets |
//! | `sequence` | sends requests one after the other, such as the steps that change ACLs and roles |
//! | `finish` | checks the log ends, aborts open transactions, writes group offsets and opens the topics |
//!
//! Each submachine shares its owner's [`Calls`](crate::contract::Calls) and needs no timer. The owner passes a result to the
//! submachine that `owns` its call. `take` returns the output once, and may do so right after `start`. A submachine that has
//! returned a failure must be dropped.

mod begin;
mod control;
mod finish;
mod groups;
mod invalid;
mod sequence;
mod settings;
#[cfg(test)]
mod tests;
mod writer;

pub use begin::{Begin, Begun};
pub use control::{Alter, Describe};
pub use finish::{ActiveGroups, Finish, Finished, FinishingTopic};
pub use groups::{CommitGroups, Committed, Group};
pub(crate) use invalid::InvalidWarnings;
pub use invalid::find_invalid;
pub use sequence::Sequence;
pub use settings::{Destination, SourceTopic};
pub use writer::{Event, Writer, WriterOptions};

use crate::contract::{CallError, CallResult, Failure, kafka};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;

/// The error of a result that is not the expected reply.
fn error_of(result: CallResult) -> ApiError {
    match result {
        Err(CallError::Refused(error)) => error,
        Err(CallError::Network(message)) => ApiError::new(ErrorCode::NETWORK_EXCEPTION, message),
        Err(error) => ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, error.to_string()),
        Ok(_) => ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, "the response does not match the request"),
    }
}

/// The failure of `action`, whose result is not the expected reply.
pub(crate) fn unexpected(action: &str, result: CallResult) -> Failure {
    match result {
        Err(error @ (CallError::Fatal(_) | CallError::Store(_))) => Failure::of_call(action, &error),
        result => failure(action, &error_of(result)),
    }
}

/// A broker may not know a new topic yet.
fn is_retriable(code: ErrorCode) -> bool {
    kafka::is_retriable(code)
        || matches!(code, ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// The failure of `action` in the destination, with advice.
#[must_use]
pub fn failure(action: &str, error: &ApiError) -> Failure {
    let cause = format!("cannot {action}: {}: {}", error.code.name(), error.message);
    let fix = match error.code {
        ErrorCode::PRODUCER_FENCED => "another command has taken over the import",
        ErrorCode::KAFKA_STORAGE_ERROR => {
            "a disk is full or offline: see `ringlog disk list`, then run the command again to resume"
        }
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED => {
            "grant the permission with `ringlog acl add`, or use a super user"
        }
        code if is_retriable(code) => "see `ringlog cluster status`, then run the command again to resume",
        _ => return Failure(cause),
    };
    Failure::new(cause, fix)
}
