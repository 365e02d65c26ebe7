//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A write is confirmed before it is committed.
    ConfirmsEarly,
    /// A write of an earlier leader is stored.
    IgnoresLeaderEpoch,
    /// A late write replaces a newer one.
    IgnoresSequence,
    /// A reset keeps the version, so the leader continues with its old state.
    ResetKeepsVersion,
}

ringlog_storage::mutant_switch!();
