//! The shell of a drive's [`Governor`] and [`Window`]: counts completions, and hands out turns.
//!
//! A shard takes the lock only while the drive is short of time, and once per period.

use super::Padded;
use ringlog_machine::base::io::{
    Governor, Headroom, PERIOD_NS, Received, Scheduler, Totals, Window, operations, queued_ns, shows_latency,
};
use ringlog_storage::store::{AppendTotals, Pace, VolumeIx};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A shard and its volume.
pub(crate) type Writer = (usize, VolumeIx);

/// A read or a write that has completed.
#[derive(Clone, Copy)]
pub(crate) struct Completion {
    pub bytes: u64,
    pub began_ns: u64,
    pub ended_ns: u64,
}

/// One part of the [`Totals`], on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Counts {
    bytes: AtomicU64,
    written_bytes: AtomicU64,
    indebted_bytes: AtomicU64,
    awaited_bytes: AtomicU64,
    operations: AtomicU64,
    queued_ns: AtomicU64,
    commits: AtomicU64,
    commit_ns: AtomicU64,
    /// Of this period's commits that show the latency; 0 if it has none yet.
    fastest_commit_ns: AtomicU64,
    appended: AtomicU64,
    logged: AtomicU64,
    passed: AtomicU64,
    received: AtomicU64,
    received_with_full_window: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Made at the first observation, when the settings are known.
    governor: Option<Governor>,
    window: Window<Writer>,
    /// The stored estimate, until the governor takes it.
    earlier_bytes_per_s: Option<u64>,
}

pub(crate) struct Meter {
    state: Mutex<State>,
    shards: Vec<Counts>,
    background: Counts,
    last_completion_ns: Padded,
    /// When the last period ended.
    observed_ns: AtomicU64,
    latency_ns: AtomicU64,
    appended_bytes_per_s: AtomicU64,
}

impl Meter {
    pub fn new(shards: usize) -> Meter {
        Meter {
            state: Mutex::default(),
            shards: (0..shards).map(|_| Counts::default()).collect(),
            background: Counts::default(),
            last_completion_ns: Padded::default(),
            observed_ns: AtomicU64::new(0),
            latency_ns: AtomicU64::new(0),
            appended_bytes_per_s: AtomicU64::new(0),
        }
    }

    pub fn on_direct_write(&self, shard: usize, write: Completion) {
        self.count(&self.shards[shard], write, true);
    }

    pub fn on_commit(&self, shard: usize, write: Completion) {
        let Completion { bytes, began_ns, ended_ns } = write;
        let (counts, took_ns) = (&self.shards[shard], ended_ns.saturating_sub(began_ns).max(1));
        let previous_ns = self.count(counts, write, true);
        counts.commits.fetch_add(1, Relaxed);
        counts.commit_ns.fetch_add(took_ns, Relaxed);
        let is_sample = shows_latency(bytes, began_ns, ended_ns, previous_ns, self.latency_ns.load(Relaxed));
        if is_sample && !(1..=took_ns).contains(&counts.fastest_commit_ns.load(Relaxed)) {
            counts.fastest_commit_ns.store(took_ns, Relaxed);
        }
    }

    pub fn on_background(&self, piece: Completion, is_write: bool, has_debt: bool) {
        self.count(&self.background, piece, is_write);
        self.background.indebted_bytes.fetch_add(if has_debt { piece.bytes } else { 0 }, Relaxed);
    }

    /// A background read had debt, and was for a consumer or a follower.
    pub fn on_awaited(&self, bytes: u64) {
        self.background.awaited_bytes.fetch_add(bytes, Relaxed);
    }

    /// Returns when the drive's previous operation ended.
    fn count(
        &self,
        counts: &Counts,
        Completion { bytes, began_ns, ended_ns }: Completion,
        is_write: bool,
    ) -> u64 {
        let previous_ns = self.last_completion_ns.0.fetch_max(ended_ns, Relaxed);
        counts
            .queued_ns
            .fetch_add(queued_ns(began_ns, ended_ns, previous_ns, self.latency_ns.load(Relaxed)), Relaxed);
        counts.bytes.fetch_add(bytes, Relaxed);
        counts.written_bytes.fetch_add(if is_write { bytes } else { 0 }, Relaxed);
        counts.operations.fetch_add(operations(bytes), Relaxed);
        previous_ns
    }

    /// The bytes of the commits and direct writes that have completed.
    pub fn foreground_bytes(&self) -> u64 {
        self.shards.iter().map(|counts| counts.written_bytes.load(Relaxed)).sum()
    }

    /// Adds what a volume has appended between two of its totals.
    pub fn on_appended(&self, shard: usize, before: AppendTotals, after: AppendTotals) {
        let counts = &self.shards[shard];
        counts.appended.fetch_add(after.appended - before.appended, Relaxed);
        counts.logged.fetch_add(after.logged - before.logged, Relaxed);
        counts.passed.fetch_add(after.passed - before.passed, Relaxed);
    }

    pub fn set_received(&self, shard: usize, received: Received) {
        self.shards[shard].received.store(received.bytes, Relaxed);
        self.shards[shard].received_with_full_window.store(received.with_full_window, Relaxed);
    }

    /// Passes on the estimate that an earlier process has stored.
    pub fn resume(&self, produce_bytes_per_second_max: u64) {
        self.lock().earlier_bytes_per_s = Some(produce_bytes_per_second_max);
    }

    /// What leaders and followers have lately appended.
    pub fn appended_bytes_per_s(&self) -> u64 {
        self.appended_bytes_per_s.load(Relaxed)
    }

    /// Ends the period if that is due. Returns when the last one ended; the [`pace`](Self::pace) changes only then.
    pub(super) fn observe<T>(
        &self,
        scheduler: &Mutex<Scheduler<T>>,
        now_ns: u64,
        commits_in_flight: usize,
    ) -> u64 {
        let is_due = || now_ns >= self.observed_ns.load(Relaxed) + PERIOD_NS;
        if is_due()
            && let Ok(mut state) = self.state.try_lock()
            && is_due()
            && let Ok(mut scheduler) = scheduler.try_lock()
        {
            let State { governor, window, earlier_bytes_per_s } = &mut *state;
            let governor =
                governor.get_or_insert_with(|| Governor::new(self.shards.len(), commits_in_flight));
            earlier_bytes_per_s.take().into_iter().for_each(|rate| governor.resume(rate));
            let fastest = self.shards.iter().map(|counts| counts.fastest_commit_ns.swap(0, Relaxed));
            let model = scheduler.model_mut();
            governor.observe(model, now_ns, self.totals(), fastest.filter(|ns| *ns > 0).min());
            window.resize(governor.policy().window);
            self.latency_ns.store(model.latency_ns(), Relaxed);
            self.appended_bytes_per_s.store(governor.headroom().produce_bytes_per_second, Relaxed);
            self.observed_ns.store(now_ns, Relaxed);
        }
        self.observed_ns.load(Relaxed)
    }

    fn totals(&self) -> Totals {
        let sum = |of: fn(&Counts) -> &AtomicU64| {
            self.shards.iter().chain([&self.background]).map(|counts| of(counts).load(Relaxed)).sum()
        };
        Totals {
            bytes: sum(|it| &it.bytes),
            written_bytes: sum(|it| &it.written_bytes),
            indebted_bytes: sum(|it| &it.indebted_bytes),
            awaited_bytes: sum(|it| &it.awaited_bytes),
            received: Received {
                bytes: sum(|it| &it.received),
                with_full_window: sum(|it| &it.received_with_full_window),
            },
            operations: sum(|it| &it.operations),
            queued_ns: sum(|it| &it.queued_ns),
            commits: sum(|it| &it.commits),
            commit_ns: sum(|it| &it.commit_ns),
            appends: AppendTotals {
                appended: sum(|it| &it.appended),
                logged: sum(|it| &it.logged),
                passed: sum(|it| &it.passed),
            },
        }
    }

    pub fn pace(&self) -> Pace {
        self.lock().governor.as_ref().map(|governor| governor.policy().pace).unwrap_or_default()
    }

    pub fn headroom(&self) -> Headroom {
        let state = self.lock();
        let mut headroom = state.governor.as_ref().map(Governor::headroom).unwrap_or_default();
        headroom.produce_bytes_per_second_max =
            headroom.produce_bytes_per_second_max.or(state.earlier_bytes_per_s);
        headroom
    }

    /// Releases `finished` turns, and queues a request. Returns the writers that get a turn now.
    pub fn exchange_turns(&self, now_ns: u64, finished: usize, request: Option<Writer>) -> Vec<Writer> {
        let window = &mut self.lock().window;
        window.release(finished);
        request.into_iter().for_each(|writer| window.request(now_ns, writer));
        std::iter::from_fn(|| window.next_grant(now_ns)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
