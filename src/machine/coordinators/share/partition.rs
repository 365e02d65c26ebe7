//! The state of each record that one group has in flight in one partition.
//!
//! ```text
//!            acquire            accept
//! Available --------> Acquired --------> Acknowledged
//!     ^                |   |
//!     +----------------+   +--> [Archiving] --> Archived
//!   release, timeout       reject, or the last delivery is released or times out
//! ```
//!
//! All work is per run of offsets with the same state, because one empty batch can span 2^31 offsets.

use super::mutant::{self, Mutant};
use super::{AckKind, Acknowledgement, Acquired, Holder, Quota, ShareStats};
use crate::base::error::ErrorCode;
use crate::cluster::config::groups::GroupConfig;
use crate::data_plane::call::share::{Snapshot, StoredRange, StoredState};
use std::collections::BTreeMap;
use std::ops::Range;

/// How far the end of a batch may be acquired beyond the lock limit. Together they bound the size of a snapshot.
const OVERSHOOT_MAX: i64 = 10_000;

/// Why a record gets a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Rejected,
    Exhausted,
}

/// A record that waits for its dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Failed {
    pub offset: i64,
    pub delivery_count: i16,
    pub cause: Cause,
}

/// `count` is the number of deliveries so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Available {
        count: i16,
    },
    Acquired {
        count: i16,
        lock: Lock,
    },
    /// `revision` is the first that has this state.
    Archiving {
        count: i16,
        cause: Cause,
        revision: u64,
    },
    Acknowledged,
    Archived,
}

const UNDELIVERED: State = State::Available { count: 0 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub holder: Holder,
    pub deadline_ms: u64,
}

pub(super) struct SharePartition {
    /// Each state holds from its offset up to the next entry. The first entry is at the start offset, and the last one
    /// is [`UNDELIVERED`].
    runs: BTreeMap<i64, State>,
    /// Rises whenever the snapshot changes.
    revision: u64,
    /// No lock expires earlier.
    expiry_ms: u64,
}

fn len(offsets: &Range<i64>) -> u64 {
    offsets.end.abs_diff(offsets.start)
}

impl SharePartition {
    /// A partition whose first start offset has yet to be written.
    pub fn starting_at(offset: i64) -> SharePartition {
        SharePartition { runs: BTreeMap::from([(offset, UNDELIVERED)]), revision: 1, expiry_ms: u64::MAX }
    }

    /// Restores a snapshot as revision 0. State beyond `log_end`, as after an unclean election, is dropped in revision 1.
    pub fn restore(snapshot: &Snapshot, log_end: i64, config: &GroupConfig) -> SharePartition {
        let mut partition = SharePartition::starting_at(snapshot.start_offset.min(log_end));
        for range in snapshot.ranges.iter().take_while(|range| range.first < log_end) {
            let count = range.delivery_count;
            // The cause is not stored.
            let cause = if count >= config.delivery.delivery_count_limit {
                Cause::Exhausted
            } else {
                Cause::Rejected
            };
            let state = match range.state {
                StoredState::Available => State::Available { count },
                StoredState::Acknowledged => State::Acknowledged,
                StoredState::Archiving => State::Archiving { count, cause, revision: 0 },
                StoredState::Archived => State::Archived,
            };
            partition.set(range.first..log_end.min(range.last + 1), state);
        }
        let end = snapshot.ranges.last().map_or(snapshot.start_offset, |range| range.last + 1);
        partition.revision = u64::from(end > log_end);
        partition
    }

    /// A delivery in progress does not count, so that a new leader repeats the last attempt too.
    pub fn snapshot(&self) -> Snapshot {
        let mut ranges: Vec<StoredRange> = Vec::new();
        for (offsets, state) in self.runs_in(0..i64::MAX) {
            let (state, delivery_count) = match state {
                State::Available { count: 0 } | State::Acquired { count: 1, .. } => continue,
                State::Acknowledged if mutant::on(Mutant::ForgetsAccepted) => continue,
                State::Available { count } => (StoredState::Available, count),
                State::Acquired { count, .. } => (StoredState::Available, count - 1),
                State::Archiving { count, .. } => (StoredState::Archiving, count),
                State::Acknowledged => (StoredState::Acknowledged, 0),
                State::Archived => (StoredState::Archived, 0),
            };
            ranges.push(StoredRange { first: offsets.start, last: offsets.end - 1, state, delivery_count });
        }
        Snapshot { start_offset: self.start_offset(), ranges }
    }

    pub fn start_offset(&self) -> i64 {
        *self.runs.first_key_value().expect("the last run is never removed").0
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// When [`expire`](Self::expire) is due. It is `u64::MAX` only if there are no locks.
    pub fn expiry_ms(&self) -> u64 {
        self.expiry_ms
    }

    /// The runs that overlap `offsets`, clipped to them.
    fn runs_in(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, State)> {
        let first = self.runs.range(..=offsets.start).next_back().map_or(offsets.start, |(first, _)| *first);
        let mut runs = self.runs.range(first..).peekable();
        std::iter::from_fn(move || {
            let (first, state) = runs.next()?;
            let end = runs.peek().map_or(offsets.end, |(next, _)| offsets.end.min(**next));
            Some((offsets.start.max(*first)..end, *state)).filter(|(run, _)| !run.is_empty())
        })
    }

    /// Overwrites offsets, merges equal neighbours, and advances the start offset.
    fn set(&mut self, offsets: Range<i64>, state: State) {
        assert!(self.start_offset() <= offsets.start && !offsets.is_empty(), "finished records never change");
        let state_at = |offset| self.runs.range(..=offset).next_back().map(|(_, state)| *state);
        let (before, after) = (state_at(offsets.start - 1), state_at(offsets.end));
        self.runs.extract_if(offsets.start..=offsets.end, |_, _| true).for_each(drop);
        if before != Some(state) {
            self.runs.insert(offsets.start, state);
        }
        self.runs.extend(after.filter(|after| *after != state).map(|after| (offsets.end, after)));
        while let Some(first) = self.runs.first_entry() {
            match first.get() {
                State::Acknowledged | State::Archived => first.remove(),
                State::Available { count: 1.. } if mutant::on(Mutant::StartPassesReleased) => first.remove(),
                _ => break,
            };
        }
    }

    /// Replaces the states for which `change` returns a new one. It also gets the run's length.
    fn update(&mut self, offsets: Range<i64>, mut change: impl FnMut(State, u64) -> Option<State>) {
        let changed = |(run, state)| change(state, len(&run)).map(|state| (run, state));
        for (run, state) in self.runs_in(offsets).filter_map(changed).collect::<Vec<_>>() {
            self.revision += u64::from(!matches!(state, State::Acquired { .. }));
            self.set(run, state);
        }
    }

    /// The first available run in `offsets`, and its delivery count. First deliveries end at `window_end`, but
    /// redeliveries do not: the start offset waits for them.
    fn available(&self, offsets: Range<i64>, window_end: i64) -> Option<(Range<i64>, i16)> {
        self.runs_in(offsets).find_map(|(run, state)| match state {
            State::Available { count: 0 } => {
                (run.start < window_end).then(|| (run.start..run.end.min(window_end), 0))
            }
            State::Available { count } => Some((run, count)),
            _ => None,
        })
    }

    fn window_end(&self, config: &GroupConfig) -> i64 {
        self.start_offset() + i64::from(config.delivery.max_record_locks)
    }

    /// The first of `offsets` that may be acquired.
    pub fn next_available(&self, offsets: Range<i64>, config: &GroupConfig) -> Option<i64> {
        self.available(offsets, self.window_end(config)).map(|(run, _)| run.start)
    }

    /// Whether only the lock limit keeps some of `offsets` from being acquired.
    pub fn is_full(&self, offsets: Range<i64>, config: &GroupConfig) -> bool {
        self.next_available(offsets.clone(), config).is_none() && self.available(offsets, i64::MAX).is_some()
    }

    /// Locks available offsets of one batch, and adds them to `acquired`. Returns their number.
    pub fn acquire(
        &mut self,
        mut batch: Range<i64>,
        lock: Lock,
        config: &GroupConfig,
        quota: &mut Quota,
        acquired: &mut Vec<Acquired>,
    ) -> u64 {
        let window_end = self.window_end(config) + if quota.is_strict { 0 } else { OVERSHOOT_MAX };
        let mut total = 0;
        while !(quota.is_strict && quota.is_full())
            && let Some((mut offsets, count)) = self.available(batch.clone(), window_end)
        {
            let limit = self.redelivery_limit(offsets.start, count, config);
            if let Some(limit) = limit.filter(|_| quota.is_empty) {
                (quota.records, quota.is_strict, quota.isolated_count) =
                    (quota.records.min(limit), true, Some(count));
            } else if quota.isolated_count != limit.map(|_| count) {
                break;
            }
            if quota.is_strict {
                offsets.end = offsets.end.min(offsets.start + quota.records);
            }
            let delivery_count = count.saturating_add(1);
            self.set(offsets.clone(), State::Acquired { count: delivery_count, lock });
            self.expiry_ms = self.expiry_ms.min(lock.deadline_ms);
            (quota.records, quota.is_empty) = (quota.records - (offsets.end - offsets.start), false);
            (batch.start, total) = (offsets.end, total + len(&offsets));
            match acquired.last_mut() {
                Some(last) if (last.offsets.end, last.delivery_count) == (offsets.start, delivery_count) => {
                    last.offsets.end = offsets.end;
                }
                _ => acquired.push(Acquired { offsets, delivery_count }),
            }
        }
        total
    }

    /// Records that have used half of their attempts get smaller responses of their own, and the last attempt is alone.
    /// Otherwise a record that crashes its consumer would exhaust its neighbours too (KAFKA-17541).
    fn redelivery_limit(&self, offset: i64, count: i16, config: &GroupConfig) -> Option<i64> {
        let attempts_left = config.delivery.delivery_count_limit - count;
        if count == 0 || attempts_left > count {
            return None;
        }
        let (run, _) = self.runs_in(offset..i64::MAX).next()?;
        Some(if attempts_left <= 1 { 1 } else { ((run.end - run.start) / 2).max(1) })
    }

    /// Applies all acknowledgements or none. A renewed record gets `lock`.
    pub fn acknowledge(
        &mut self,
        acks: &[Acknowledgement],
        lock: Lock,
        config: &GroupConfig,
        stats: &mut ShareStats,
    ) -> Result<(), ErrorCode> {
        if acks.iter().any(|ack| ack.offsets.is_empty())
            || !acks.is_sorted_by(|a, b| a.offsets.end <= b.offsets.start)
        {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let is_holder = |held: Lock| held.holder == lock.holder || mutant::on(Mutant::IgnoresHolder);
        let is_held = |(_, state)| matches!(state, State::Acquired { lock, .. } if is_holder(lock));
        let is_allowed = |ack: &Acknowledgement| {
            (ack.kind != AckKind::Renew || config.delivery.allows_renew)
                && ack.offsets.start >= self.start_offset()
                && self.runs_in(ack.offsets.clone()).all(is_held)
        };
        if !acks.iter().all(is_allowed) {
            return Err(ErrorCode::INVALID_RECORD_STATE);
        }
        let outcomes = Outcomes { config, revision: self.revision + 1 };
        for Acknowledgement { offsets, kind } in acks {
            match kind {
                AckKind::Gap => {}
                AckKind::Accept => stats.accepted += len(offsets),
                AckKind::Release => stats.released += len(offsets),
                AckKind::Reject => stats.rejected += len(offsets),
                AckKind::Renew => self.expiry_ms = self.expiry_ms.min(lock.deadline_ms),
            }
            self.update(offsets.clone(), |state, records| {
                let State::Acquired { count, .. } = state else { unreachable!("the offsets are held") };
                Some(match kind {
                    AckKind::Gap => State::Archived,
                    AckKind::Accept => State::Acknowledged,
                    AckKind::Release => outcomes.released(count, records, stats),
                    AckKind::Reject => outcomes.failed(count, Cause::Rejected),
                    AckKind::Renew => State::Acquired { count, lock },
                })
            });
        }
        Ok(())
    }

    /// Releases the records of a closed session. Returns whether it had any.
    pub fn release(&mut self, holder: Holder, config: &GroupConfig, stats: &mut ShareStats) -> bool {
        let records = self.unlock(
            |lock| lock.holder == holder || mutant::on(Mutant::ReleasesOthersLocks),
            config,
            stats,
        );
        stats.released += records;
        records > 0
    }

    /// Releases the records whose locks have timed out.
    pub fn expire(&mut self, now_ms: u64, config: &GroupConfig, stats: &mut ShareStats) {
        if mutant::on(Mutant::LocksNeverExpire) {
            self.expiry_ms = u64::MAX;
        } else if now_ms >= self.expiry_ms {
            let records = self.unlock(|lock| lock.deadline_ms <= now_ms, config, stats);
            stats.expired += records;
        }
    }

    fn unlock(
        &mut self,
        selects: impl Fn(Lock) -> bool,
        config: &GroupConfig,
        stats: &mut ShareStats,
    ) -> u64 {
        let outcomes = Outcomes { config, revision: self.revision + 1 };
        let (mut total, mut expiry_ms) = (0, u64::MAX);
        self.update(0..i64::MAX, |state, records| {
            let State::Acquired { count, lock } = state else { return None };
            if !selects(lock) {
                expiry_ms = expiry_ms.min(lock.deadline_ms);
                return None;
            }
            total += records;
            Some(outcomes.released(count, records, stats))
        });
        self.expiry_ms = expiry_ms;
        total
    }

    /// Archives offsets that have nothing to deliver. Their holders may still acknowledge those that are locked.
    pub fn skip(&mut self, offsets: Range<i64>) {
        self.update(offsets, |state, _| matches!(state, State::Available { .. }).then_some(State::Archived));
    }

    /// The records that wait for their dead letters in revision `committed`, ascending.
    pub fn failed(&self, committed: u64) -> impl Iterator<Item = Failed> {
        let records = move |(run, state): (Range<i64>, State)| match state {
            State::Archiving { count, cause, revision } if revision <= committed => {
                Some(run.map(move |offset| Failed { offset, delivery_count: count, cause }))
            }
            _ => None,
        };
        self.runs_in(0..i64::MAX).filter_map(records).flatten()
    }

    /// Archives those of the [`failed`](Self::failed) records that are below `end`.
    pub fn archive_failed(&mut self, committed: u64, end: i64) {
        self.update(0..end, |state, _| {
            matches!(state, State::Archiving { revision, .. } if revision <= committed)
                .then_some(State::Archived)
        });
    }

    pub fn add_gauges(&self, stats: &mut ShareStats) {
        for (run, state) in self.runs_in(0..i64::MAX) {
            match state {
                State::Acquired { .. } => stats.records_locked += len(&run),
                State::Archiving { .. } => stats.dead_letters_pending += len(&run),
                _ => {}
            }
        }
    }

    pub fn check(&self) {
        assert_eq!(self.runs.values().next_back(), Some(&UNDELIVERED));
        assert!(!matches!(self.runs.values().next(), Some(State::Acknowledged | State::Archived)));
        assert!(self.runs.values().is_sorted_by(|a, b| a != b), "equal neighbours are merged");
        assert!(self.snapshot().is_valid());
    }
}

/// The states in which an unsuccessful delivery ends.
struct Outcomes<'a> {
    config: &'a GroupConfig,
    revision: u64,
}

impl Outcomes<'_> {
    fn released(&self, count: i16, records: u64, stats: &mut ShareStats) -> State {
        if count < self.config.delivery.delivery_count_limit {
            return State::Available { count };
        }
        stats.exhausted += records;
        self.failed(count, Cause::Exhausted)
    }

    fn failed(&self, count: i16, cause: Cause) -> State {
        match self.config.dead_letters {
            Some(_) => State::Archiving { count, cause, revision: self.revision },
            None => State::Archived,
        }
    }
}

#[cfg(test)]
mod tests;
