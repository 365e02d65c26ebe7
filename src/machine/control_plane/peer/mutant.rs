//! Deliberate bugs, for the simulator to catch: what a check cannot find it need not check. They exist only in
//! test builds; elsewhere `on` is `false` and the compiler drops them.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Who does not vote leaves it to the voters to connect.
    VotersNotSought,
}

ringlog_storage::mutant_switch!();
