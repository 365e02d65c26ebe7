//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The outcome of a security change is not stored, so its retry is decided again.
    NotDeduplicated,
}

ringlog_storage::mutant_switch!();
