//! Deliberate bugs in the planner and in the completion of a move, for the simulator to catch. They exist only in
//! test builds.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A move completes before its new replicas are in the ISR.
    CompletesBeforeCatchUp,
    /// A move completes although the replicas that stay are under the min ISR.
    CompletesUnderMinIsr,
    /// The planner moves partitions that have no leader.
    MovesLeaderless,
    /// The planner treats manual assignments like any others.
    MovesManual,
    /// Lower goals may put two replicas into one rack.
    IgnoresRacks,
    /// A replica moves between brokers whose counts differ by one.
    MovesWithoutGain,
    /// The count goal leaves out brokers that have no replica.
    SkipsEmptyBrokers,
    /// A broker counts as dead before its timeout.
    DeadTooSoon,
}

ringlog_storage::mutant_switch!();
