//! Deliberate bugs, for the simulator to catch: what a check cannot find it need not check. They exist only in
//! test builds; elsewhere `on` is `false` and the compiler drops them.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The controller decides again while a batch is on its way, on the same image.
    DecidesTwice,
    /// It decides before the first entry of its term is applied.
    DecidesEarly,
    /// Answers leave when their batch is proposed.
    AnswersEarly,
    /// Answers that change nothing leave without word that this node still leads.
    AnswersUnconfirmed,
    /// What a controller wanted of brokers is asked of its successor.
    OfficeOutlived,
    /// What was answered is not looked up when it is asked again.
    NoWindow,
    /// A snapshot holds no answers.
    WindowNotInSnapshot,
    /// A fenced broker may be elected.
    FencedLeads,
    /// A broker goes into service before it knows of its own registration.
    UnfencedBlind,
    /// Any replica leads for want of another, whether that is allowed or not.
    AnyReplicaLeads,
    /// What was on a disk counts as if it were on the one that replaced it.
    NewDiskTrusted,
    /// Who falls out of sync may lead, even if others go on without it (KIP-966 gone wrong).
    EligibleForEver,
    /// Replicas come into sync whatever they lost since they had caught up (KIP-903).
    StaleReplicaJoins,
    /// Who stops, or whose disk takes nothing, leads on although others could.
    StoppingLeads,
    /// Who has lost some records gives up the others, too, while too few have them.
    CopiesGivenUp,
    /// The last known leader leads on in the epoch in which it went.
    SameEpochAgain,
}

ringlog_storage::mutant_switch!();
