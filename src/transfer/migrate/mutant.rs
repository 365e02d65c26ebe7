//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The copy continues after the source's new leader has replaced copied records.
    IgnoresTruncation,
    /// The copy continues after compaction may have removed tombstones that it lacks.
    IgnoresMissedTombstones,
}

ringlog_storage::mutant_switch!();
