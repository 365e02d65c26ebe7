//! The log cleaner of one shard: chooses the logs to compact, and runs one pass at a time.
//!
//! ```text
//! scan all logs -> queue those that are due, dirtiest first -> wait for the broker's turn -> run a pass -> next log
//! ```
//!
//! [`ringlog_storage::compaction`] rewrites the segments, and `machine/partition/purge.rs` protects the followers.

mod debt;
pub(super) mod leases;
mod limits;
mod policy;
mod running;
mod status;

pub use debt::cpu_slice_ns;
pub use limits::CleanerLimits;
pub use policy::Backlog;
pub use status::CompactionStatus;

use super::effect::Outbox;
use super::logs::Logs;
use super::{Effect, Host, LogEvent, Partition, PartitionTable, Until};
use crate::base::limits::MESSAGE_BYTES_MAX;
use crate::base::time::Time;
use crate::cluster::config::{CleanerConfig, CompactionConfig};
use debt::Growth;
use leases::Leases;
use ringlog_storage::PartitionKey;
use ringlog_storage::background::Debt;
use ringlog_storage::compaction::mutant::{self, Mutant};
use ringlog_storage::compaction::{Failure, Pass, PassOptions, PassStatus};
use ringlog_storage::store::PartitionIx;
use ringlog_storage::wal::writer::CommitBuffer;
use running::Running;
use std::collections::{BTreeMap, VecDeque};

/// The time until the next scan after a pass or a roll, and the lowest `log.cleaner.backoff.ms`.
const RESCAN_MS: u64 = 100;
/// How often a shard asks again for its turn.
const TURN_RETRY_MS: u64 = 10;
/// A failed pass is repeated after the backoff, which doubles with each failure, at most this often.
const RETRY_DOUBLINGS_MAX: u32 = 5;

/// What the cleaner can reach during one input.
pub(super) struct Context<'a, H: Host> {
    pub now: Time,
    pub host: &'a H,
    pub table: &'a PartitionTable,
    pub logs: &'a mut Logs<H::Buffer>,
    pub out: &'a mut Outbox<H>,
}

impl<'a, H: Host> Context<'a, H> {
    /// A partition that may be compacted now.
    fn cleanable(&self, ix: PartitionIx) -> Option<(&'a Partition, CompactionConfig)> {
        let (partition, Logs { store, replication, .. }) = (self.table.get(ix)?, &*self.logs);
        let config = partition.compaction?;
        let is_blocked = store.volume(store.volume_of(ix)).is_full() || store.move_status(ix).is_some();
        (!is_blocked && !store.is_truncating(ix) && !replication.is_corrupt(ix))
            .then_some((partition, config))
    }
}

/// The backlog of a compacted partition, below `limit`.
pub(super) fn backlog<B: CommitBuffer>(
    logs: &Logs<B>,
    partition: &Partition,
    wall_ms: i64,
    limit: i64,
) -> Option<Backlog> {
    let (store, ix, config) = (&logs.store, partition.ix, partition.compaction?);
    let committed = if mutant::on(Mutant::CleansUncommitted) {
        i64::MAX
    } else {
        store.last_stable_offset(ix, logs.offset(partition, Until::HighWatermark))
    };
    Some(Backlog::of(
        store.sealed_segments(ix),
        store.compaction_state(ix).clean_offset,
        committed.min(limit),
        &config,
        wall_ms,
    ))
}

/// What a cleaner has done since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub struct CleanerTotals {
    /// Passes that have succeeded.
    pub passes: u64,
    /// The duration of the passes that have ended, with their pauses.
    pub pass_ns: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

/// A log whose last pass left work undone. It stays due, whatever its dirty ratio is.
enum Unfinished {
    MapWasFull,
    Failed { failure: Failure, count: u32, retry_ms: u64 },
}

/// A pass that is due.
struct Plan {
    backlog: Backlog,
    purge_offset: i64,
    tombstones_kept_from: i64,
}

#[derive(Default)]
pub struct Cleaner {
    shard: usize,
    config: CleanerConfig,
    is_stopped: bool,
    scanned_ms: u64,
    rescans_soon: bool,
    queue: VecDeque<PartitionIx>,
    next_turn_ms: u64,
    running: Option<Running>,
    /// Passes whose step met a hung drive, at most one for each volume. They continue once it has returned.
    suspended: Vec<Running>,
    unfinished: BTreeMap<PartitionIx, Unfinished>,
    totals: CleanerTotals,
    growth: Growth,
    pub(super) leases: Leases,
    /// For the logs with a pass that is not covered by their clean offset: its leader epoch and its end offset.
    pass_ends: BTreeMap<PartitionKey, (i32, i64)>,
}

impl Cleaner {
    pub(super) fn new(shard: usize) -> Cleaner {
        Cleaner { shard, ..Cleaner::default() }
    }

    pub(super) fn configure(&mut self, config: CleanerConfig) {
        self.config = if self.is_stopped { CleanerConfig { passes_max: 0, ..config } } else { config };
    }

    /// Cancels the pass, and begins no other.
    pub(super) fn stop(&mut self) {
        (self.is_stopped, self.config.passes_max) = (true, 0);
    }

    pub fn totals(&self) -> CleanerTotals {
        self.totals
    }

    /// How far the cleaner has fallen behind the producers.
    pub fn debt(&self) -> Debt {
        if self.is_idle() { Debt::NONE } else { self.growth.debt }
    }

    /// Why a log's last pass has failed, if it has.
    pub fn failure(&self, ix: PartitionIx) -> Option<&Failure> {
        match self.unfinished.get(&ix)? {
            Unfinished::Failed { failure, .. } => Some(failure),
            Unfinished::MapWasFull => None,
        }
    }

    /// The offset below which records may have replaced earlier ones in this leader epoch. The clean offset moves only when
    /// a pass has succeeded, but its outputs are read before that.
    pub(super) fn pass_end(&self, partition: &Partition) -> i64 {
        self.pass_ends
            .get(&partition.key)
            .filter(|(epoch, _)| *epoch == partition.leader_epoch)
            .map_or(0, |(_, end)| *end)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.queue.is_empty() && self.suspended.iter().all(Running::is_on_worker)
    }

    /// Scans have no deadline: the regular ticks are frequent enough.
    #[inline]
    pub(super) fn next_deadline(&self) -> Option<u64> {
        match &self.running {
            Some(running) => running.next_deadline(),
            None => self.queue.front().map(|_| self.next_turn_ms),
        }
    }

    /// Rolls the active segments that are due, and queues logs once the previous queue is done.
    pub(super) fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let interval_ms = if self.rescans_soon && self.is_idle() { 0 } else { self.config.backoff_ms };
        if self.config.passes_max == 0
            || cx.now.ms() < self.scanned_ms.saturating_add(interval_ms.max(RESCAN_MS))
        {
            return;
        }
        (self.scanned_ms, self.rescans_soon) = (cx.now.ms(), false);
        self.unfinished
            .retain(|ix, _| cx.table.get(*ix).is_some_and(|partition| partition.compaction.is_some()));
        self.pass_ends.retain(|key, _| cx.table.find(key).is_ok());
        let (mut due, mut due_bytes) = (Vec::new(), 0);
        for partition in cx.table.compacted() {
            let (ix, wall_ms) = (partition.ix, cx.now.wall_ms);
            let Some((config, backlog)) =
                partition.compaction.zip(backlog(cx.logs, partition, wall_ms, i64::MAX))
            else {
                continue;
            };
            let (active, state) = (cx.logs.store.active_segment(ix), cx.logs.store.compaction_state(ix));
            if backlog.rolls(&active, &config, partition.has_coordinator(), state.last_pass_ms, wall_ms)
                && cx.cleanable(ix).is_some()
            {
                cx.logs.store.roll(ix);
            }
            // A rolled segment can be compacted as soon as it is sealed.
            self.rescans_soon |= cx.logs.store.is_sealing(ix);
            if backlog.is_due(&config) && self.failure(ix).is_none() {
                due_bytes += backlog.dirty_bytes;
            }
            if self.is_idle() && self.plan(cx, ix).is_some() {
                due.push((backlog.dirty_ratio(), ix));
            }
        }
        self.growth.observe(due_bytes);
        due.sort_by(|a, b| b.0.total_cmp(&a.0));
        self.queue.extend(due.into_iter().map(|(_, ix)| ix));
    }

    fn plan<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) -> Option<Plan> {
        let (partition, config) = cx.cleanable(ix).filter(|_| self.config.passes_max > 0)?;
        if matches!(self.unfinished.get(&ix), Some(Unfinished::Failed { retry_ms, .. }) if cx.now.ms() < *retry_ms)
        {
            return None;
        }
        let volume = cx.logs.store.volume_of(ix);
        if cx.host.is_hung(volume) || self.suspended.iter().any(|pass| pass.volume == volume || pass.ix == ix)
        {
            return None;
        }
        let leased = self.leases.bounds(cx.now.ms(), partition, cx.host.is_disk_low(volume));
        let backlog = backlog(cx.logs, partition, cx.now.wall_ms, leased.stable)?;
        let Logs { store, replication, .. } = &mut *cx.logs;
        let state = store.compaction_state(ix);
        let removes_tombstone = |offset: i64| state.first_tombstone.is_some_and(|first| first < offset);
        let expired = state.expired_offset(cx.now.wall_ms, config.delete_retention_ms);
        // A coordinator replays every marker in its log, so there they expire as soon as they are clean.
        let purges_markers = partition.has_coordinator() && store.transactions(ix).is_used();
        let tombstones_kept_from = if purges_markers { expired } else { i64::MAX };
        // A loading coordinator may have read a value, and not yet its tombstone.
        let mut allow = |offset: i64, wait_ms: u64| {
            (removes_tombstone(offset) && !partition.is_loading)
                .then(|| offset.min(leased.uncopied).min(replication.purge_limit(ix, cx.now.ms(), wait_ms)))
        };
        let wait_ms = self.config.replica_wait_ms;
        let mut allowed = allow(expired, wait_ms);
        if purges_markers {
            // That is no reason to make an absent follower start over sooner.
            allowed = allowed
                .max(allow(state.clean_offset, wait_ms.max(config.delete_retention_ms.unsigned_abs())));
        }
        // A higher offset without a tombstone below it would make absent followers start over for nothing.
        let purge_offset = allowed.filter(|offset| removes_tombstone(*offset)).unwrap_or(0);
        let purges = purge_offset > state.purge_offset
            || removes_tombstone(state.purge_offset.min(tombstones_kept_from));
        let is_due = backlog.is_due(&config)
            || (backlog.dirty_bytes > 0 && self.unfinished.contains_key(&ix))
            || (backlog.end_offset > 0 && purges);
        if !is_due {
            self.unfinished.remove(&ix);
        }
        is_due.then_some(Plan { backlog, purge_offset, tombstones_kept_from })
    }

    /// Continues the pass, or begins the next one. Every change pushes an effect.
    pub(super) fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        if let Some(hung) = self.running.take_if(|pass| pass.is_on_worker() && cx.host.is_hung(pass.volume)) {
            // The logs of other drives must not wait for it, on this shard or on another.
            self.suspended.push(hung);
            cx.host.with_cleaner_limits(|limits| limits.release(self.shard));
        }
        if self.running.is_none() {
            // It may exceed `log.cleaner.threads` until it ends: it has its key map already.
            self.running = self.suspended.extract_if(.., |pass| !pass.is_on_worker()).next();
        }
        if self.running.is_none() && cx.now.ms() >= self.next_turn_ms {
            self.begin_next(cx);
        }
        let debt = self.debt();
        if let Some(pass) = self.running.as_mut().and_then(|running| running.advance(cx, &self.config, debt))
        {
            self.end(cx, &pass);
        }
    }

    fn begin_next<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while let Some(ix) = self.queue.pop_front() {
            let Some(plan) = self.plan(cx, ix) else { continue };
            let acquire = |limits: &mut CleanerLimits| limits.acquire(self.shard, self.config.passes_max);
            if cx.host.with_cleaner_limits(acquire) == Some(true) {
                return self.begin(cx, ix, &plan);
            }
            self.queue.push_front(ix);
            self.next_turn_ms = cx.now.ms() + TURN_RETRY_MS;
            return cx.out.push(Effect::Reschedule);
        }
        cx.host.with_cleaner_limits(|limits| limits.release(self.shard));
    }

    fn begin<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx, plan: &Plan) {
        assert!(self.running.is_none(), "a shard runs one pass at a time");
        assert!(!self.is_stopped, "no pass begins during a shutdown");
        assert!(cx.logs.actions.is_empty(), "earlier records leave before a higher purge offset");
        let (partition, config) = cx.cleanable(ix).expect("it has a plan");
        let pass_end = self.pass_end(partition).max(plan.backlog.end_offset);
        self.pass_ends.insert(partition.key, (partition.leader_epoch, pass_end));
        let retention_ms = partition.config.retention_ms.filter(|_| partition.config.cleanup_policy.delete);
        let options = PassOptions {
            end_offset: plan.backlog.end_offset,
            high_watermark: cx.logs.offset(partition, Until::HighWatermark),
            purge_offset: plan.purge_offset,
            delete_retention_ms: config.delete_retention_ms,
            merge_span_ms: retention_ms.map_or(i64::MAX, |ms| (ms / 2).cast_signed()),
            map_bytes: self.config.map_bytes,
            map_load_factor: self.config.map_load_factor,
            batch_bytes_max: MESSAGE_BYTES_MAX as usize,
        };
        let Logs { store, replication, actions, .. } = &mut *cx.logs;
        if plan.purge_offset > store.compaction_state(ix).purge_offset {
            replication.announce_purge_offset(ix, plan.purge_offset, actions);
        }
        let pass = store.begin_pass(ix, options).keeping_tombstones_from(plan.tombstones_kept_from);
        self.running = Some(Running::new(ix, pass, cx.now.monotonic_ns));
    }

    /// An [`Effect::Clean`] is done.
    pub(super) fn on_step<H: Host>(&mut self, cx: &mut Context<'_, H>, pass: Box<Pass>) {
        let running =
            self.running.iter_mut().chain(&mut self.suspended).find(|it| it.volume == pass.volume());
        let (read, written) = running.expect("a step was running").on_step(cx, &self.config, pass);
        self.totals.read_bytes += read;
        self.totals.written_bytes += written;
    }

    fn end<H: Host>(&mut self, cx: &mut Context<'_, H>, pass: &Pass) {
        let Running { ix, began_ns, io_bytes: (read_bytes, written_bytes), .. } =
            self.running.take().expect("a pass was running");
        assert!(matches!(pass.status(), PassStatus::Ended(_)), "a pass ends after its last step");
        let known_undecodable = cx.logs.store.compaction_state(ix).undecodable_batches;
        cx.logs.store.end_pass(ix, pass, cx.now.wall_ms);
        cx.host.with_cleaner_limits(|limits| limits.release(self.shard));
        cx.out.push(Effect::Reschedule);
        let duration_ns = cx.now.monotonic_ns.saturating_sub(began_ns);
        self.totals.pass_ns += duration_ns;
        self.rescans_soon = true;
        let (Some(found), PassStatus::Ended(result)) = (cx.table.get(ix), pass.status()) else { return };
        let mut log = |event| {
            let (topic, partition) = (found.topic.clone(), found.key.partition);
            cx.out.push(Effect::Log(LogEvent::Compaction { topic, partition, event }));
        };
        match result {
            Ok(()) => {
                self.totals.passes += 1;
                if self.pass_end(found) <= cx.logs.store.compaction_state(ix).clean_offset {
                    self.pass_ends.remove(&found.key);
                }
                self.unfinished.remove(&ix);
                self.unfinished.extend(pass.is_partial().then_some((ix, Unfinished::MapWasFull)));
                let state = cx.logs.store.compaction_state(ix);
                if let Some(first_offset) =
                    pass.first_undecodable().filter(|_| state.undecodable_batches > known_undecodable)
                {
                    log(CompactionEvent::Undecodable { batches: state.undecodable_batches, first_offset });
                }
                log(CompactionEvent::Cleaned {
                    clean_offset: state.clean_offset,
                    read_bytes,
                    written_bytes,
                    duration_ms: duration_ns / 1_000_000,
                });
            }
            Err(Failure::Cancelled) => {}
            Err(failure) => {
                if self.failure(ix) != Some(failure) {
                    log(CompactionEvent::Failed(failure.clone()));
                }
                if let Failure::Corrupt { offset, .. } = failure {
                    cx.logs.on_corrupt(ix, (*offset).max(cx.logs.store.start_offset(ix)));
                }
                self.retry_later(cx.now, ix, failure.clone());
            }
        }
    }

    fn retry_later(&mut self, now: Time, ix: PartitionIx, failure: Failure) {
        let count = match self.unfinished.get(&ix) {
            Some(Unfinished::Failed { count, .. }) => RETRY_DOUBLINGS_MAX.min(count + 1),
            _ => 0,
        };
        let retry_ms =
            now.ms().saturating_add(self.config.backoff_ms.max(RESCAN_MS).saturating_mul(1 << count));
        self.unfinished.insert(ix, Unfinished::Failed { failure, count, retry_ms });
    }
}

/// An event of compaction that operators should see.
#[derive(Debug)]
pub enum CompactionEvent {
    /// A pass has succeeded.
    Cleaned {
        /// The new clean offset.
        clean_offset: i64,
        /// The bytes that it has read.
        read_bytes: u64,
        /// The bytes that it has written.
        written_bytes: u64,
        /// Its duration.
        duration_ms: u64,
    },
    /// A pass has kept more undecodable batches than the one before.
    Undecodable {
        /// Their number.
        batches: u32,
        /// The base offset of the first.
        first_offset: i64,
    },
    /// A pass has failed, and not for the same cause as the one before.
    Failed(Failure),
    /// This follower may have missed removed tombstones, and copies the leader's log again.
    StartedOver,
}
