//! Deliberate bugs, for the simulator to catch: what a check cannot find it need not check. They exist only in
//! test builds; elsewhere `on` is `false` and the compiler drops them.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The watermark follows the leader's own end alone.
    WatermarkOfLeaderAlone,
    /// A follower's end counts as soon as the records are in its memory.
    EndsBeforeDurable,
    /// The watermark moves on with fewer replicas in sync than must be.
    MinIsrIgnored,
    /// A follower is in sync before it has reached the watermark.
    JoinsTooEarly,
    /// A follower does not compare its log with that of a new leader.
    NeverParts,
    /// A follower of a new leader cuts its log at the watermark that it knows (what KIP-101 ended).
    CutsAtWatermark,
    /// A follower cuts where the leader says, without a look at its own epochs (what KIP-279 ended).
    OwnEpochsIgnored,
    /// In-sync replicas that are asked for do not count before they are granted.
    AskedIgnored,
    /// Those that are to go do not count as soon as that is asked for.
    ActsOnWhatItAsks,
    /// All that lies on a new leader's disk counts as acknowledged.
    DiskTrusted,
    /// A leader answers followers of any epoch.
    AnyEpochFollows,
    /// What a follower said on a connection that it has left counts behind what it said since.
    LateWordsCount,
    /// A file that was read for a partition which is gone meanwhile keeps a follower from getting others.
    ReadsForGone,
    /// A follower that is wholly below its leader's log begins anew at the end of that, not at its start.
    RestartsAtEnd,
    /// A replica cuts damaged records while others count on them.
    CutsWhatCounts,
    /// A leader takes its own records for damaged because a follower got them so.
    FollowerBelieved,
    /// A new leader says where the log ends before it knows what was acknowledged.
    EndsToldEarly,
    /// A follower lets consumers read all that it has.
    FollowerShowsAll,
    /// The disk does not say that records in memory count.
    MemoryForgotten,
    /// Records count as deleted before followers have deleted them.
    DeletedAlone,
    /// Followers say that records are deleted before their disks know it.
    DeletedBeforeDurable,
    /// A follower that does not get any further stays in sync.
    LateStays,
    /// A log that began anew, and found its leader's empty, begins anew each time.
    AnewForEver,
    /// A follower that has nothing of its leader's log copies only what lies behind its own log start.
    CopiesFromOwnStart,
    /// A log that begins anew starts where it did before, also where that was another history's.
    OldStartStays,
}

ringlog_storage::mutant_switch!();
