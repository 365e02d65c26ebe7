//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Pruning deletes objects that the next commit may still introduce.
    CollectsCurrentVersion,
    /// A writer takes another writer's commit for its own.
    IgnoresLostCommit,
    /// The cut is read without holding the transaction coordinators.
    SkipsHolds,
    /// A cut is used although a hold was broken.
    IgnoresBrokenHold,
    /// The watermarks of `__consumer_offsets` are read last.
    CutsOffsetsLast,
    /// A point stays valid when compaction passes its cut.
    IgnoresCompactionPastCut,
    /// A point stays valid when the log start passes uncopied records.
    IgnoresLogStartPastCopy,
    /// A copy continues although it may have missed a tombstone.
    IgnoresPurgeOffset,
    /// A copy continues although the leader has other records.
    IgnoresDivergence,
}

ringlog_storage::mutant_switch!();
