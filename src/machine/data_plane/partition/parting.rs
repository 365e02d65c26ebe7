//! Where a follower's log and its leader's part (KIP-101, KIP-279, KIP-595): [`CASES`] is the table.
//!
//! Never by the high watermark: a new leader's may be behind what was acknowledged. One step may not be enough: the follower
//! then asks from its new end, and is told again.
//!
//! A log start may lie inside a batch. Who begins anew therefore asks first, and cuts when it sees where the batch begins.
//!
//! Whoever leads has all others delete what lies below its own log start. A log may therefore start later than its leader's
//! only for want of records that both had and one has deleted: where they part before that, all of the leader's is copied.

use super::mutant::{self, Mutant};
use crate::base::rows;
use ringlog_storage::batch::MAX_BASE_OFFSET;
use ringlog_storage::epochs::Epochs;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;

/// What a follower does to its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Only what lies below stays.
    Cut(i64),
    /// Nothing stays, but the log is cut only when the batch that holds this offset has come, and begins anew with that.
    Anew(i64),
    /// Nothing stays, and the log is cut at once: the leader has no batch there to wait for. It goes on here, empty.
    Restart(i64),
    /// Nothing: the log is empty, and the leader sends what comes next without a look at epochs.
    GoOn,
    /// Nothing; it asks again later.
    Wait,
}

/// A replica's local log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Log<'a> {
    pub start: i64,
    pub end: i64,
    pub epochs: &'a Epochs,
}

impl Log<'_> {
    pub fn of<B: CommitBuffer>(store: &Store<B>, ix: PartitionIx) -> Log<'_> {
        Log { start: store.start_offset(ix), end: store.end_offset(ix), epochs: store.epochs(ix) }
    }
}

/// Whether a leader has no record left of the epoch that a follower's log ends with, nor of an earlier one. Where it ended
/// then says nothing: there may have been others in between.
pub(super) fn is_gone(leaders: Log<'_>, last_epoch: i32) -> bool {
    let first = leaders.epochs.entries().first();
    first.is_some_and(|first| last_epoch < first.epoch && first.start_offset <= leaders.start)
}

/// What a follower knows once its leader has said that it cannot go on from the follower's end.
#[derive(Clone, Copy, Debug)]
struct Facts {
    /// The follower's log.
    start: i64,
    end: i64,
    /// The leader's.
    leaders_start: i64,
    leaders_end: i64,
    /// Whether the leader has another history. Else it only has no record at the follower's end.
    has_parted: bool,
    /// Nothing that the follower has from here on is in the leader's log.
    common: i64,
    /// The leader has let go of all that both ever had.
    is_gone: bool,
}

/// One row of the table.
struct Case {
    label: &'static str,
    when: fn(&Facts) -> bool,
    then: fn(&Facts) -> Step,
}

/// What follows from each situation. Every one meets exactly one case.
const CASES: [Case; 6] = [
    Case {
        label: "nothing that the follower has is in the leader's log",
        when: |facts| has_nothing(facts) && facts.leaders_start < facts.leaders_end,
        then: |facts| Step::Anew(facts.leaders_start),
    },
    Case {
        label: "the same, and that is empty",
        when: |facts| has_nothing(facts) && facts.leaders_start == facts.leaders_end,
        then: |facts| Step::Restart(facts.leaders_start),
    },
    Case {
        label: "the follower has deleted all that it had, and the leader had that, too",
        when: is_emptied,
        then: |_| Step::GoOn,
    },
    Case {
        label: "the leader's log ends where an empty one of the follower does",
        when: |facts| !has_nothing(facts) && !facts.has_parted && is_empty_at_common(facts),
        then: |facts| Step::Restart(facts.common),
    },
    // A correct leader reaches this row in one history. The follower gave up its log and received the first batch of the
    // new one, but the store has not logged the restart yet. The leader's log start then passes the fetch position, and
    // the leader sends `OutOfRange`. The follower compares that range with its old log, whose end may lie inside it.
    // Waiting is right: the follower fetches again once the restart is done.
    Case {
        label: "the leader has all that the follower has",
        when: |facts| {
            let has_all = !has_nothing(facts) && facts.common >= facts.end;
            has_all && !is_emptied(facts) && (facts.has_parted || !is_empty_at_common(facts))
        },
        then: |_| Step::Wait,
    },
    Case {
        label: "the logs part inside the follower's",
        when: |facts| !has_nothing(facts) && facts.common < facts.end,
        then: |facts| Step::Cut(facts.common),
    },
];

/// The leader has let go of all that both ever had, or the logs part before the first record that the follower has: that leader
/// was elected though it lacked records.
fn has_nothing(facts: &Facts) -> bool {
    facts.common < facts.start || (facts.is_gone && !is_emptied(facts))
}

fn is_emptied(facts: &Facts) -> bool {
    facts.has_parted && facts.start == facts.end && facts.common >= facts.end
}

fn is_empty_at_common(facts: &Facts) -> bool {
    facts.start == facts.end && facts.end == facts.common
}

/// Whether a log can have this start and end offset. Check a leader's response with this first: the table requires it.
pub(super) fn is_valid_range(start: i64, end: i64) -> bool {
    0 <= start && start <= end && end <= MAX_BASE_OFFSET
}

fn step(facts: &Facts) -> Step {
    assert!(facts.start <= facts.end, "{facts:?}: the follower's log is valid");
    assert!(is_valid_range(facts.leaders_start, facts.leaders_end), "{facts:?}: the leader's log is valid");
    let mut met = CASES.iter().filter(|case| (case.when)(facts));
    let case = met.next().expect("every situation meets a case");
    assert!(met.next().is_none(), "{facts:?} meets more than \"{}\"", case.label);
    rows::met(("truncation", case.label));
    let step = (case.then)(facts);
    assert!(is_safe(step, facts), "{step:?} is not safe for {facts:?}");
    step
}

/// The postcondition of the table. It holds for any epoch and offset that a leader sends.
fn is_safe(step: Step, facts: &Facts) -> bool {
    let Facts { start, end, leaders_start, leaders_end, common, is_gone, .. } = *facts;
    let loses_nothing = start == end || common < start || is_gone;
    match step {
        // It removes exactly the divergent suffix, and never goes below the log start.
        Step::Cut(to) => to == common && (start..end).contains(&to),
        Step::Anew(at) => loses_nothing && at == leaders_start && at < leaders_end,
        Step::Restart(at) => loses_nothing && (at == common || (at, at) == (leaders_start, leaders_end)),
        Step::GoOn => start == end && end <= common,
        Step::Wait => end <= common && !is_gone,
    }
}

/// The leader has another history behind the end of `epoch`, in a log with this start and end.
pub(super) fn parted(log: Log<'_>, epoch: i32, end: i64, (leaders_start, leaders_end): (i64, i64)) -> Step {
    let own = log.epochs.end_offset_for(epoch, log.end).map_or(log.end, |(_, end)| end);
    let own = if mutant::on(Mutant::OwnEpochsIgnored) { log.end } else { own };
    let late = log.start.min(leaders_end).max(leaders_start);
    let leaders_start = if mutant::on(Mutant::CopiesFromOwnStart) { late } else { leaders_start };
    step(&Facts {
        start: log.start,
        end: log.end,
        leaders_start,
        leaders_end,
        has_parted: true,
        common: own.min(end),
        is_gone: end <= leaders_start,
    })
}

/// The leader has no record at the follower's end.
pub(super) fn out_of_range(log: Log<'_>, leaders_start: i64, leaders_end: i64) -> Step {
    step(&Facts {
        start: log.start,
        end: log.end,
        leaders_start,
        leaders_end,
        has_parted: false,
        common: leaders_end,
        is_gone: log.end < leaders_start,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::new();
        for (epoch, start) in entries {
            epochs.assign(*epoch, *start);
        }
        epochs
    }

    #[test]
    fn an_epoch_of_which_nothing_is_left_says_nothing() {
        let mut epochs = epochs(&[(1, 0), (3, 10), (5, 20)]);
        assert!(!is_gone(Log { start: 0, end: 30, epochs: &epochs }, 1));
        epochs.truncate_from_start(20);
        let log = Log { start: 20, end: 30, epochs: &epochs };
        assert_eq!(epochs.end_offset_for(3, 30), Some((3, 20)), "as if it had ended there");
        assert!(is_gone(log, 3) && !is_gone(log, 5));
        assert_eq!(
            parted(Log { start: 5, end: 20, epochs: &Epochs::new() }, 3, 20, (20, 30)),
            Step::Anew(20)
        );
    }

    #[test]
    fn every_situation_meets_exactly_one_case_and_every_case_is_met() {
        let mut met = [0; CASES.len()];
        let logs = || (0..4).flat_map(|start| (start..4).map(move |end| (start, end)));
        for ((start, end), (leaders_start, leaders_end)) in
            logs().flat_map(|own| logs().map(move |of| (own, of)))
        {
            for (common, flags) in (0..5).flat_map(|common| (0..4).map(move |flags| (common, flags))) {
                let (has_parted, is_gone) = (flags & 1 != 0, flags & 2 != 0);
                let facts = Facts { start, end, leaders_start, leaders_end, has_parted, common, is_gone };
                let cases = CASES.iter().enumerate().filter(|(_, case)| (case.when)(&facts));
                let cases: Vec<_> = cases.map(|(at, case)| (at, case.label)).collect();
                assert_eq!(cases.len(), 1, "{facts:?} meets {cases:?}");
                met[cases[0].0] += 1;
                assert!(is_safe(step(&facts), &facts));
            }
        }
        assert!(met.iter().all(|count| *count > 0), "{met:?}");
    }

    #[test]
    fn cases() {
        let own = epochs(&[(1, 0), (3, 10), (5, 20)]);
        let log = Log { start: 0, end: 30, epochs: &own };
        assert_eq!(
            parted(log, 5, 25, (0, 40)),
            Step::Cut(25),
            "both have the epoch, the leader's ended first"
        );
        assert_eq!(parted(log, 3, 15, (0, 40)), Step::Cut(15), "an older one, that ended first there");
        assert_eq!(parted(log, 3, 25, (0, 40)), Step::Cut(20), "an older one, that ended first here");
        assert_eq!(parted(log, 4, 28, (0, 40)), Step::Cut(20), "an epoch that only the leader has");
        assert_eq!(
            parted(log, 3, 15, (15, 40)),
            Step::Anew(15),
            "an epoch may have begun before the leader's log start"
        );
        let late = Log { start: 18, ..log };
        assert_eq!(parted(late, 3, 15, (0, 40)), Step::Anew(0), "nothing that is left is the leader's");
        assert_eq!(out_of_range(log, 40, 90), Step::Anew(40));
        assert_eq!(out_of_range(log, 40, 40), Step::Restart(40));
        assert_eq!(out_of_range(log, 0, 25), Step::Cut(25));
        assert_eq!(out_of_range(late, 0, 15), Step::Anew(0), "elected though it lacks records");
        assert_eq!(out_of_range(late, 15, 15), Step::Restart(15));
        assert_eq!(parted(late, 3, 15, (0, 16)), Step::Anew(0));
        // Of what was deleted the last epoch is known.
        let last = epochs(&[(5, 30)]);
        let emptied = Log { start: 30, end: 30, epochs: &last };
        assert_eq!(parted(emptied, 5, 25, (0, 40)), Step::Anew(0), "some of it was another history's");
        for leaders in [(0, 40), (30, 30), (30, 40)] {
            assert_eq!(parted(emptied, 3, 30, leaders), Step::GoOn, "the leader's: {leaders:?}");
        }
        // Whoever begins anew has nothing, wherever it asked from.
        let anew = Log { start: 14, end: 14, epochs: &own };
        assert_eq!(out_of_range(anew, 29, 169), Step::Anew(29), "the leader's log start went on meanwhile");
        assert_eq!(out_of_range(anew, 0, 14), Step::Restart(14), "there is nothing to copy");
        assert_eq!(out_of_range(anew, 0, 10), Step::Anew(0));
    }
}
