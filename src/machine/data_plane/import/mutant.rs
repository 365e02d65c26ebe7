//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The batch after a gap moves to the log end.
    GapsClosed,
    /// Imported batches keep their producer ids.
    ProducerIdsKept,
    /// A batch that the log already has is appended again.
    RetryAppendedAgain,
    /// A leader ignores the run and the phase.
    StaleRunAccepted,
    /// Finishing writes no abort markers.
    TransactionsLeftOpen,
}

ringlog_storage::mutant_switch!();
