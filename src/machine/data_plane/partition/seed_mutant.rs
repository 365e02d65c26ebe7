//! Deliberate bugs in the replication of tiered partitions. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A new leader keeps a log that is shorter than the archive, or diverges from it.
    LogBeatsArchive,
    /// A seed has no producer state.
    SeedWithoutProducers,
    /// Followers take the leader's local start for the log start.
    MarkHasLocalStart,
}

ringlog_storage::mutant_switch!();
