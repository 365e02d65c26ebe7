//! Deliberate bugs in the durability `quorum`, in handovers and in elections after an outage, for the simulator to catch.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// An unverified replica leads without a comparison.
    UnverifiedLeads,
    /// An emptied replica is a witness.
    EmptiedWitness,
    /// A reassignment leaves one or two replicas without waiting until they have synced.
    ShrinksUnsynced,
    /// A comparison after a crash chooses the longer log, even if it has diverged.
    LongestLogWins,
    /// Records in memory count before the disk knows that they may.
    MemoryCountsEarly,
    /// Transactions are settled beyond the durable end.
    SettlesUnsynced,
    /// Records in memory count however many there are.
    UnsyncedUnbounded,
    /// A successor leads without the last records of a working leader.
    HandsOverAtOnce,
    /// After an outage, brokers leave the ISRs in the order in which they return.
    FencedInTurn,
    /// An unclean election ignores the ends of the logs.
    EndsIgnored,
}

ringlog_storage::mutant_switch!();
