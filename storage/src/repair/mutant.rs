//! Deliberate bugs in the repair of replicas, for the simulator to catch.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Reads do not compare a batch's leader epoch with the log's.
    EpochUnchecked,
    /// Readers use a batch's length without checking it.
    LengthUnchecked,
    /// A patch accepts a batch that compaction has changed.
    AnyBatchFits,
    /// A patch corrects a batch's leader epoch although another replica has the batch.
    RelabelsUnasked,
    /// A patched segment is swapped in before it is synced.
    PatchNotSynced,
    /// No segment is patched.
    NeverPatches,
    /// A damaged log is truncated before another replica has read its records.
    TruncatesUnverified,
    /// The segments that a repair truncates are deleted at once.
    TruncatedNotKept,
}

crate::mutant_switch!();
