//! Deliberate bugs, for the simulator to catch: what a check cannot find it need not check. They exist only in
//! test builds; elsewhere `on` is `false` and the compiler drops them.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A Ready that changes term or vote sends before it is durable.
    SentBeforeDurable,
    /// A vote leaves before it is durable.
    VoteBeforeDurable,
    /// Heartbeats are answered before the term is durable.
    HeartbeatBeforeTerm,
    /// A completed write counts for all that are under way.
    PersistedOutOfOrder,
    /// The conflicting suffix stays, in memory and on disk.
    SuffixKept,
    /// After a restart the commit index is behind the snapshot.
    CommitBehind,
    /// A snapshot is installed without its hard state.
    SnapshotWithoutHardState,
    /// A folder that knows no member votes, and its votes count for its predecessor's.
    WipedVotes,
    /// A lone voter with addresses to join founds a cluster although no broker has responded there.
    FoundsWithoutResponse,
    /// Objections of peers that remember a higher count are not heard.
    RestoredAccepted,
    /// Reads are answered from what the leader believes to be committed, without asking a majority.
    ReadWithoutQuorum,
    /// A snapshot that failed is not reported.
    StreamNeverReported,
    /// Entries are acknowledged before they are durable.
    AnsweredBeforeDurable,
    /// The voters change without a word from those that are to agree to it.
    VotersNotCalled,
    /// A folder that was fresh takes part as soon as it is a member's, without asking its peers.
    JoinsUnasked,
    /// What a folder says before it is a member's counts like a member's word.
    OutsideCounts,
    /// Who hears nothing stands for election without asking first whether it could win (no pre-vote).
    StandsUnasked,
    /// That a node voted is forgotten with the folder that it voted on.
    VoterForgotten,
}

ringlog_storage::mutant_switch!();
