//! The errors that an idempotent producer receives, with Kafka's codes and messages.

use std::fmt;

/// Why an idempotent producer's batch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceError {
    /// OUT_OF_ORDER_SEQUENCE_NUMBER: batches before this one are missing, or it is older than what is
    /// remembered.
    OutOfOrder {
        /// First sequence number of the batch.
        found: i32,
        /// The one that comes next.
        expected: i32,
    },
    /// OUT_OF_ORDER_SEQUENCE_NUMBER: the batch starts with a sequence number of a transaction that has ended.
    Reused {
        /// First sequence number of the batch.
        found: i32,
    },
    /// INVALID_PRODUCER_EPOCH: a newer instance of the producer has written already.
    InvalidEpoch {
        /// Epoch of the batch.
        found: i16,
        /// The producer's epoch.
        current: i16,
    },
}

impl SequenceError {
    /// Kafka's error code.
    pub fn code(self) -> i16 {
        match self {
            SequenceError::OutOfOrder { .. } | SequenceError::Reused { .. } => 45,
            SequenceError::InvalidEpoch { .. } => 47,
        }
    }
}

impl fmt::Display for SequenceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SequenceError::OutOfOrder { found, expected: crate::batch::NO_SEQUENCE } => {
                write!(f, "The new leader has no batch before sequence number {found}. Retry in order.")
            }
            SequenceError::OutOfOrder { found, expected } => {
                write!(
                    f,
                    "Out of order sequence number: {found} (incoming seq. number), {expected} (expected)"
                )
            }
            SequenceError::Reused { found } => {
                write!(f, "Sequence number {found} belongs to a transaction that has ended.")
            }
            SequenceError::InvalidEpoch { found, current } => {
                write!(f, "Epoch {found} of the producer is smaller than the last seen epoch {current}")
            }
        }
    }
}

impl std::error::Error for SequenceError {}
