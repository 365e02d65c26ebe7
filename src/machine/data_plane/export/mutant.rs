//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A coordinator decides commits during a hold.
    CommitsDuringHold,
    /// A hold begins while the markers of earlier commits are still in flight.
    PreparedNotAwaited,
}

ringlog_storage::mutant_switch!();
