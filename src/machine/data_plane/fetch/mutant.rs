//! Deliberate bugs of a fetch, for the simulator to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A response waits for memory for its whole size.
    NeverShrinks,
    /// A fetch keeps its records while it waits for memory.
    WaitsWithRecords,
    /// A response takes quota that another one has used meanwhile.
    IgnoresQuota,
}

ringlog_storage::mutant_switch!();
