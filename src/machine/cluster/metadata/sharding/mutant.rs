//! Deliberate bugs in sharding, for the simulator to catch. They exist only in test builds.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Recovery gives each log to the shard of its hash, and the shard of its key opens the partition.
    RecoveryIgnoresKeys,
    /// A snapshot holds no shard keys.
    KeysNotInSnapshot,
    /// A key's shard is the remainder of a division, so that any two shards can share partitions.
    KeyModuloShards,
    /// The target of a move opens the log before the source has forgotten it.
    OpensBeforeRelease,
}

ringlog_storage::mutant_switch!();
