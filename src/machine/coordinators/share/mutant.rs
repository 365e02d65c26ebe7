//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Closing a session releases the locks of all members, so that two members hold one record.
    ReleasesOthersLocks,
    /// Any member may acknowledge an acquired record.
    IgnoresHolder,
    /// An acknowledgement is confirmed before its write is committed.
    ConfirmsEarly,
    /// A snapshot omits the accepted records above the start offset.
    ForgetsAccepted,
    /// The start offset passes released records.
    StartPassesReleased,
    /// Locks never expire.
    LocksNeverExpire,
    /// A partition that enters a session keeps its state without checking the state epoch.
    SkipsRevalidation,
    /// Aborted records are delivered under `read_committed`.
    DeliversAborted,
    /// Records are archived when their dead letters are sent, and not when those are committed.
    ArchivesEarly,
}

ringlog_storage::mutant_switch!();
