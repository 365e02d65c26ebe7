//! Deliberate bugs in the scheduler's inputs. They show that each check can fail.

use super::Scheduling;
use crate::seeds::must_be_caught;
use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    NoTimeout,
    CommitsUnpublished,
    CommitNeverEnds,
    DebtUnpublished,
}

thread_local! {
    static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
}

pub fn has(bug: Bug) -> bool {
    BUG.get() == Some(bug)
}

#[test]
fn each_check_catches_its_bug() {
    for (bug, check) in [
        (Bug::NoTimeout, "starves"),
        (Bug::CommitsUnpublished, "commits wait too long"),
        (Bug::CommitNeverEnds, "an idle device is slowed down"),
        (Bug::DebtUnpublished, "does not drain"),
    ] {
        must_be_caught::<Scheduling, _>(bug, |bug| BUG.set(bug), check, 1);
    }
}
