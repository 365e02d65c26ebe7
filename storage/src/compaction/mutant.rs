//! Deliberate bugs in compaction and in its replication, for the simulator and the power-cut rig to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// Kafka's: a follower that has missed removed tombstones keeps its log.
    MissedTombstonesIgnored,
    /// A follower keeps a purge offset that it adopted from a leader that had cleaned more than the current one.
    PurgeOffsetNotLowered,
    /// A new replica does not adopt its leader's purge offset.
    PurgeOffsetNotAdopted,
    /// A pass removes the tombstones that it has just mapped, whatever the purge offset is.
    TombstonesRemovedEarly,
    /// Records above the high watermark supersede committed ones.
    CleansUncommitted,
    /// Emptied batches lose the headers that idempotence needs.
    ProducerHeadersRemoved,
    /// A rewritten segment is not synced.
    OutputNotSynced,
    /// Replaced segments are removed before a checkpoint names their replacement.
    InputsRemovedEarly,
}

crate::mutant_switch!();
