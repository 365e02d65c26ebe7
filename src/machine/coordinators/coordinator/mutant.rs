//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A coordinator serves before the log that it has loaded is committed.
    ServesEarly,
    /// A snapshot is deleted together with the log before it.
    StateGoesToo,
}

ringlog_storage::mutant_switch!();
