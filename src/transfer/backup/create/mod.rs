//! `ringlog backup create`: copies a running cluster to a store, and commits restore points.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the schedule, competing writers, pruning |
//! | `round` | the steps of one restore point, and their retries |
//! | `copy`, `copies` | when a partition's copy starts over, and when a cut becomes invalid |
//! | `leases`, `cut` | the watermarks of a point |
//! | `pass` | reads and uploads within the memory budget |
//! | `save` | manifests and commits |

mod copies;
mod copy;
mod cut;
mod leases;
mod pass;
mod round;
mod save;
#[cfg(test)]
mod tests;

use super::catalog::PointInfo;
use super::prune::Prune;
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Machine, Progress, Request, Selection};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::export::{self, Alter};
use round::{Abort, Round};
use std::collections::VecDeque;

/// A backup gives up after losing this many commits in a row to other writers.
const LOSSES_MAX: u64 = 30;
/// Each loss lengthens the random wait before the next round by up to this much.
const LOSS_WAIT_MS: u64 = 100;
/// The longest wait after a scheduled backup has failed.
const FAILURE_WAIT_MS: u64 = 60_000;
/// Pruning reads every point. So a schedule prunes only this often within the time for which points are kept.
const PRUNES_PER_KEEP: u64 = 20;

/// What to back up, and when.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The topics.
    pub selection: Selection,
    /// Repeats at this interval until stopped. Then only a failure of the first backup ends the command.
    pub every_ms: Option<u64>,
    /// Prunes older points.
    pub keep_ms: Option<u64>,
    /// Commits a point that is not atomic, instead of failing.
    pub allow_partial: bool,
    /// The first point shares no objects with earlier ones.
    pub is_full: bool,
    /// Sizes and intervals.
    pub limits: Limits,
}

/// Sizes and intervals, which only tests change.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The records in memory. A backup that is at most this far behind takes its cut.
    pub memory_bytes: usize,
    /// The records of one object.
    pub object_bytes: usize,
    /// The records of one response.
    pub request_bytes: usize,
    /// The time until the first progress commit.
    pub commit_interval_ms: u64,
    /// A progress commit also waits for this many new bytes per partition, so that its own files are negligible.
    pub commit_bytes_per_partition: u64,
    /// The duration of a lease.
    pub lease_ms: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            memory_bytes: 64 << 20,
            object_bytes: 8 << 20,
            request_bytes: 2 << 20,
            commit_interval_ms: 2_000,
            commit_bytes_per_partition: 64 << 10,
            lease_ms: 10_000,
        }
    }
}

/// A committed restore point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// Its summary.
    pub point: PointInfo,
    /// The record bytes that were new.
    pub copied_bytes: u64,
    /// All bytes that were written to the store.
    pub uploaded_bytes: u64,
    /// The partitions that were unavailable.
    pub stale_partitions: Vec<String>,
}

/// The machine.
pub struct Create {
    options: Options,
    state: State,
    created: VecDeque<Created>,
    has_created: bool,
    /// When the last round started.
    start_ms: u64,
    losses: u64,
    /// The last commit whose files could not be read.
    unreadable_version: u64,
}

enum State {
    Waiting { due_ms: u64 },
    Running(Box<Round>),
    Reporting { call: CallId, oldest_ms: i64 },
    Pruning(Box<Prune>),
    Ended(Option<Result<(), Failure>>),
}

impl Create {
    /// A machine that starts with its first tick.
    #[must_use]
    pub fn new(options: Options) -> Create {
        let (state, created) = (State::Waiting { due_ms: 0 }, VecDeque::new());
        Create { options, state, created, has_created: false, start_ms: 0, losses: 0, unreadable_version: 0 }
    }

    /// The next restore point that this run has committed.
    pub fn poll_created(&mut self) -> Option<Created> {
        self.created.pop_front()
    }

    fn on_round(&mut self, now: Time, outcome: Result<Option<Created>, Abort>, calls: &mut Calls) {
        let (State::Running(round), Some(outcome)) = (&self.state, outcome.transpose()) else { return };
        if round.commits > 0 {
            (self.losses, self.options.is_full) = (0, false);
        }
        let version = round.catalog().version;
        let oldest_ms = round.catalog().points.first().map_or(now.wall_ms, |point| point.time_ms);
        self.state = match outcome {
            Ok(created) => {
                // The alert for an old backup must fire while partitions are missing.
                let is_complete = created.stale_partitions.is_empty() && !round.has_skipped();
                self.created.push_back(created);
                self.has_created = true;
                if is_complete {
                    let request =
                        Request::Export { node: None, request: export::Request::Alter(Alter::Report) };
                    State::Reporting { call: calls.send_retrying(Call::source(request)), oldest_ms }
                } else {
                    self.prune(now, oldest_ms, calls)
                }
            }
            Err(Abort::Lost) if self.losses < LOSSES_MAX => {
                self.losses += 1;
                calls.info("another backup or prune has committed; continuing from its commit".to_owned());
                State::Waiting { due_ms: now.ms() + calls.random() % (self.losses * LOSS_WAIT_MS) }
            }
            Err(Abort::Lost) => {
                let failure = Failure::new("other writers keep changing the backup", "run one at a time");
                self.finish(now, Err(failure), calls)
            }
            Err(Abort::Unreadable(_)) if version > self.unreadable_version => {
                self.unreadable_version = version;
                State::Waiting { due_ms: now.ms() }
            }
            Err(Abort::Unreadable(cause)) => {
                let failure = Failure(format!("{cause}; --full makes a restore point that does not need it"));
                self.finish(now, Err(failure), calls)
            }
            Err(Abort::Failed(failure)) => self.finish(now, Err(failure), calls),
        };
    }

    fn prune(&mut self, now: Time, oldest_ms: i64, calls: &mut Calls) -> State {
        let age_ms = now.wall_ms.abs_diff(oldest_ms);
        let is_due = |keep_ms: u64| age_ms > keep_ms.saturating_add(keep_ms / PRUNES_PER_KEEP);
        if !self.options.keep_ms.is_some_and(|keep_ms| self.options.every_ms.is_none() || is_due(keep_ms)) {
            return self.finish(now, Ok(()), calls);
        }
        let mut prune = Box::new(Prune::new(self.options.keep_ms));
        prune.tick(now, calls);
        State::Pruning(prune)
    }

    fn finish(&mut self, now: Time, result: Result<(), Failure>, calls: &mut Calls) -> State {
        self.losses = 0;
        match (self.options.every_ms.filter(|_| self.has_created), result) {
            (None, result) => State::Ended(Some(result)),
            (Some(every_ms), Ok(())) => State::Waiting { due_ms: self.start_ms.saturating_add(every_ms) },
            (Some(every_ms), Err(failure)) => {
                calls.warn(format!("{failure}; the backup will be repeated"));
                State::Waiting { due_ms: now.ms() + every_ms.min(FAILURE_WAIT_MS) }
            }
        }
    }
}

impl Machine for Create {
    type Output = ();

    fn tick(&mut self, now: Time, calls: &mut Calls) {
        match &mut self.state {
            State::Waiting { due_ms } if *due_ms <= now.ms() => {
                self.start_ms = now.ms();
                self.state = State::Running(Box::new(Round::new(now, self.options.clone(), calls)));
            }
            State::Running(round) => {
                let outcome = round.tick(now, calls);
                self.on_round(now, outcome, calls);
            }
            _ => {}
        }
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        match self.state {
            State::Running(ref mut round) => {
                let outcome = round.reply(now, id, result, calls);
                self.on_round(now, outcome, calls);
            }
            State::Reporting { call, oldest_ms } if call == id => {
                if let Err(error) = result {
                    calls.warn(format!("cannot report the restore point to the cluster's metrics: {error}"));
                }
                self.state = self.prune(now, oldest_ms, calls);
            }
            State::Pruning(ref mut prune) => {
                prune.reply(now, id, result, calls);
                if let Some(result) = prune.result() {
                    let failed = |cause| {
                        Failure(format!("the restore point is complete, but pruning failed: {cause}"))
                    };
                    if let Some(pruned) = result.as_ref().ok().filter(|pruned| pruned.points_removed > 0) {
                        calls.info(format!("restore points pruned: {}", pruned.points_removed));
                    }
                    self.state = self.finish(now, result.map(|_| ()).map_err(failed), calls);
                }
            }
            _ => {}
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        match &self.state {
            State::Waiting { due_ms } => Some(*due_ms),
            State::Running(round) => round.next_deadline(),
            _ => None,
        }
    }

    /// A signal is the normal end of a schedule. Leases and holds expire by themselves.
    fn stop(&mut self, _: Time, _: &mut Calls) -> bool {
        let is_normal = self.options.every_ms.is_some() && self.has_created;
        if is_normal {
            self.state = State::Ended(Some(Ok(())));
        }
        is_normal
    }

    fn progress(&self) -> Progress {
        match &self.state {
            State::Running(round) => round.progress(),
            State::Pruning(prune) => prune.progress(),
            _ => Progress { phase: "waiting", ..Progress::default() },
        }
    }

    fn result(&mut self) -> Option<Result<(), Failure>> {
        if let State::Ended(result) = &mut self.state { result.take() } else { None }
    }

    fn check(&self) {
        match &self.state {
            State::Running(round) => round.check(),
            State::Pruning(prune) => prune.check(),
            State::Waiting { .. } | State::Reporting { .. } | State::Ended(_) => {}
        }
    }
}
