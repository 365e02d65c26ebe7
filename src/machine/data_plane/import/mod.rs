//! The broker's side of an import, which fills a new topic with another log's records at their original offsets.
//!
//! | File | Contents |
//! |---|---|
//! | `request`, `codec` | the requests, and the wire format of Import |
//! | `batches` | which batch a log gets next |
//! | `replica/import` | appends those batches on a leader |
//! | `metadata/imports`, `metadata/decide/imports` | the stored state, and its changes |

pub mod batches;
pub mod codec;
pub mod mutant;
pub mod request;

use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use request::{ImportState, Phase};
use std::ops::RangeBounds;

impl Phase {
    /// The name in messages and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Copying => "copying",
            Phase::Stopped => "stopped",
            Phase::Sealed => "sealed",
            Phase::Open => "open",
        }
    }
}

impl ImportState {
    /// Fails unless `run` is the current run, and the import is in one of these phases.
    pub(crate) fn check(&self, run: u32, phases: impl RangeBounds<Phase>) -> Result<(), ApiError> {
        let message = if !phases.contains(&self.phase) {
            format!("The import of the topic is in the phase '{}'.", self.phase.name())
        } else if run != self.run {
            "Another command has taken over the import of the topic.".to_owned()
        } else {
            return Ok(());
        };
        Err(ApiError::new(ErrorCode::PRODUCER_FENCED, message))
    }
}
