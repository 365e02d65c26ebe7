//! Deliberate bugs in transactions, for the simulator to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A restart loses the aborted ranges.
    AbortedRangesNotInCheckpoint,
    /// The cleaner treats aborted records as committed.
    CleanerKeepsAborted,
    /// A batch of a transaction that has ended counts as the original of a later one.
    EndedBatchIsDuplicate,
    /// A late marker of an earlier transaction ends the current one.
    LateMarkerAccepted,
    /// A verification counts although the transaction's marker has overtaken it.
    LateVerificationAccepted,
    /// A new coordinator does not send the markers of prepared transactions.
    MarkersNotResent,
    /// A stable OffsetFetch ignores the offsets of undecided transactions.
    PendingOffsetsIgnored,
}

crate::mutant_switch!();
