//! Deliberate bugs, for the simulator to catch: what a check cannot find it need not check. They exist only in
//! test builds; elsewhere `on` is `false` and the compiler drops them.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Appends are not synced.
    Unsynced,
    /// A log counts before it is synced.
    UnsyncedHead,
    /// A log counts before its folder is synced.
    UnsyncedFolder,
    /// What a write that found the disk full left behind stays.
    NotUndone,
    /// The durability of the last commit is never stated.
    NeverStated,
    /// A log whose first block is damaged is taken for an empty one.
    BadHeadSkipped,
    /// Files that `current` names and that are gone are not missed.
    GapsIgnored,
    /// The old log is removed although there was no room for the new one.
    RemovedWithoutRoom,
    /// `current` names the new files before they are there.
    NamedFirst,
}

ringlog_storage::mutant_switch!();
