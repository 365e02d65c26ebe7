//! Deliberate bugs in the handling of directories, for the simulator to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A replica in an offline directory is elected.
    OfflineReplicaLeads,
    /// A move ends whatever the broker epoch and the move id of the request are.
    EndMoveNotFenced,
    /// The replicas of a dropped directory stay in the ELR.
    DroppedStaysEligible,
    /// A data directory is used although another one has recorded a higher counter for it.
    CountersIgnored,
}

ringlog_storage::mutant_switch!();
