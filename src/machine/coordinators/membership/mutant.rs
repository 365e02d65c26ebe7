//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A member gets a partition that another member has not revoked yet.
    AssignsBeforeRevocation,
    /// A heartbeat's response does not wait until its records are committed.
    RepliesBeforeCommit,
    /// A member's removal writes no tombstones, so that replay revives the member.
    RemovalNotLogged,
    /// A change of the subscribed topics does not raise the group epoch.
    TopicChangeIgnored,
    /// An offset commit is accepted with any earlier member epoch.
    StaleCommitAccepted,
    /// The members of a converted classic group own no partitions.
    MigrationDropsOwners,
    /// A member gets a task of which another thread of its process still has a copy.
    ProcessIgnored,
    /// A streams member that has missed a response does not get its tasks again.
    TasksNotResent,
}

ringlog_storage::mutant_switch!();
