//! What a shard keeps for one data directory. An LSN has a meaning only within its volume.
//!
//! Each part owns its queue and its rules. [`Volume`] runs the parts in order and passes results between them.

mod completion;
mod handover;
mod runs;
mod shard_moves;

pub use shard_moves::ClosedLog;

use super::cycle::Cycle;
use super::direct::DirectWrites;
use super::flush::{Flushes, Pressure};
use super::gather::Gather;
use super::index_scans::IndexScans;
use super::jobs::{Jobs, Out};
use super::last_block::LastBlocks;
use super::logs::Logs;
use super::removal::{Conditions, Removals};
use super::reuse::{Reuse, StartCause};
use super::space::Space;
use super::truncate::Truncations;
use super::{Event, PartitionIx, ShardState, StoreSettings, StoreState, VolumeIx};
use crate::PartitionKey;
use crate::background::Debt;
use crate::batch::{BatchInfo, Checked};
use crate::checkpoint::PartitionState;
use crate::job::{Work, use_id};
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::{Appended, DirectLimits, FrameSink, LogSettings, PartitionLog, Route};
use crate::random::SplitMix;
use crate::wal::files::FileRequest;
use crate::wal::writer::{CommitBuffer, Submission, WalWriter};
use crate::wal::{Frame, Lsn, mutant as wal_mutant};
use shard_moves::ShardMoves;
use std::collections::VecDeque;

/// Bytes of a segment of which nothing is left to be read, from which on its room is given back at once. Less can wait for the next
/// check of retention: a stream processor deletes what it has read every few seconds.
const ROOM_AT_ONCE: u64 = 1 << 20;

/// After how long an idle WAL states its durable LSN, ms. That costs a commit, which under a light load would otherwise
/// follow every record.
const STATE_DURABLE_AFTER_MS: u64 = 100;

/// An append whose commit is not durable.
struct Pending {
    lsn: Lsn,
    partition: PartitionIx,
    segment: i64,
    position: u64,
    end: i64,
    max_timestamp: i64,
    /// The size of its batches if they are written directly, otherwise 0.
    direct_bytes: u64,
}

pub(super) struct Volume<B> {
    pub ix: VolumeIx,
    shard_id: u32,
    /// Its logs that are not deleted.
    log_count: usize,
    pub wal: WalWriter<B>,
    /// In LSN order.
    pending: VecDeque<Pending>,
    /// Since when the WAL has been idle with a durable LSN that is not on the disk.
    idle_since: Option<u64>,
    pub cycle: Cycle,
    pub space: Space,
    pub jobs: Jobs,
    pub flushes: Flushes,
    index_scans: IndexScans,
    pub direct: DirectWrites,
    pub gather: Gather,
    pub truncations: Truncations,
    pub removals: Removals,
    pub reuse: Reuse,
    pub last_blocks: LastBlocks,
    pub shard_moves: ShardMoves,
    /// A paused log waits for this volume's segment writes or for its checkpoint file.
    pub delays_move: bool,
}

impl<B: CommitBuffer> Volume<B> {
    pub fn new(ix: VolumeIx, settings: &StoreSettings, state: StoreState) -> Volume<B> {
        Volume {
            ix,
            shard_id: state.shard,
            log_count: 0,
            wal: WalWriter::new(settings.wal, state.first_file),
            pending: VecDeque::new(),
            idle_since: None,
            cycle: Cycle::new(ix, settings, state),
            space: Space::new(settings),
            jobs: Jobs::new(ix),
            flushes: Flushes::new(settings.write_bytes),
            index_scans: IndexScans::default(),
            direct: DirectWrites::new(),
            gather: Gather::default(),
            truncations: Truncations::default(),
            removals: Removals::default(),
            reuse: Reuse::default(),
            last_blocks: LastBlocks::default(),
            shard_moves: ShardMoves::default(),
            delays_move: false,
        }
    }

    pub fn wal_path(&self, file: u32) -> String {
        layout::wal_file(self.wal.generation(), self.shard_id, file)
    }

    /// Opens what recovery found of a partition, or an empty log.
    pub fn open(&mut self, shard: &mut ShardState, key: PartitionKey, settings: LogSettings) -> PartitionIx {
        let stored = self.cycle.take_unopened(&key);
        let ix = self.insert_log(shard, key, stored, settings);
        shard.logs.insert_key(key, ix);
        ix
    }

    /// Deletes what recovery found of a partition that is not open here.
    pub fn discard(&mut self, shard: &mut ShardState, key: &PartitionKey) {
        if let Some(stored) = self.cycle.take_unopened(key) {
            let ix = self.insert_log(shard, *key, Some(stored), LogSettings::default());
            self.delete(shard, ix);
        }
    }

    fn insert_log(
        &mut self,
        shard: &mut ShardState,
        key: PartitionKey,
        stored: Option<PartitionState>,
        settings: LogSettings,
    ) -> PartitionIx {
        let is_stored = stored.is_some();
        // A new log's checkpoint entry must exclude the frames of a deleted log with the same key.
        let fresh = || PartitionState { applied: self.cycle.covered(), ..PartitionState::fresh(key) };
        let state = stored.unwrap_or_else(fresh);
        let mut log = PartitionLog::new(self.ix, &state, settings, SplitMix::new(shard.random.draw()));
        log.coverage.last_lsn = state.applied.min(self.wal.durable());
        let ix = shard.logs.insert(log);
        self.log_count += 1;
        if is_stored {
            self.reopen(ix, &mut shard.logs[ix]);
            self.cycle.capture_opened(ix, &mut shard.logs[ix]);
        }
        ix
    }

    /// Applies a frame that changes no segment to a log, and appends it to the WAL.
    pub fn log_frame(&mut self, ix: PartitionIx, log: &mut PartitionLog, frame: &Frame<'_>) -> Lsn {
        self.cycle.note_dirty(ix, log);
        log.log_frame(&mut self.sink(ix), frame)
    }

    pub fn append(
        &mut self,
        shard: &mut ShardState,
        ix: PartitionIx,
        batch: &Checked<'_>,
        leader_epoch: i32,
        wall_ms: i64,
        may_gather: bool,
    ) -> Appended {
        let (log, size) = (&mut shard.logs[ix], batch.info.size as u64);
        if log.must_roll(&batch.info, wall_ms) {
            log.roll(&mut self.sink(ix));
        }
        if log.active.bytes == 0 {
            log.directory.spares.on_first_batch(shard.now_ms, wall_ms);
        }
        let route = self.route(ix, log, &batch.info, may_gather);
        let is_direct = route == Route::Direct;
        let (appended, taken) =
            log.append(&mut self.sink(ix), &mut shard.memory.sizes, batch, leader_epoch, wall_ms, route);
        self.space.appended(size);
        self.gather.totals.appended += size;
        self.gather.totals.logged += if route == Route::Logged { size } else { 0 };
        if route != Route::Gathered {
            self.pending.push_back(Pending {
                lsn: appended.lsn,
                partition: ix,
                segment: log.active.base,
                position: log.active.bytes,
                end: log.active.end,
                max_timestamp: batch.info.max_timestamp,
                direct_bytes: if is_direct { size } else { 0 },
            });
        }
        self.cycle.note_dirty(ix, log);
        if mutant::on(Mutant::AcknowledgeAtAppend) {
            log.durable_end = log.active.end;
            shard.events.push_back(Event::Durable(ix));
        }
        if is_direct {
            self.direct.on_appended(log, appended.lsn, size);
        }
        if taken > 0 {
            shard.memory.charge(ix, log, taken);
            shard.evict(ix);
        }
        appended
    }

    /// Decides how the next batch of a log reaches the disk, and queues the log or begins a run for it.
    #[inline]
    fn route(
        &mut self,
        ix: PartitionIx,
        log: &mut PartitionLog,
        info: &BatchInfo,
        may_gather: bool,
    ) -> Route {
        if may_gather && self.gathers(log, info) {
            if log.direct.gathered.bytes == 0 {
                self.gather.queue.push_back(ix);
            }
            return Route::Gathered;
        }
        // The route depends on how the batches before it are written.
        self.sink(ix).write_gathered(log);
        let size = info.size as u64;
        if !self.direct.admit(log, size) || !self.is_ready_for_direct(ix, log, size) {
            return Route::Logged;
        }
        if log.active.direct_run_bytes() == 0 {
            self.direct.begin_run(ix, log.active.base, &mut self.wal);
        }
        Route::Direct
    }

    /// Whether the log's segment can take `size` direct bytes. Queues the allocation that later ones need.
    fn is_ready_for_direct(&mut self, ix: PartitionIx, log: &mut PartitionLog, size: u64) -> bool {
        let limits = DirectLimits {
            preallocation_max: self.space.preallocation_max(self.direct.shares()),
            covered: self.cycle.covered(),
            durable: self.wal.durable(),
        };
        let is_direct = log.prepare_direct(size, &limits);
        if log.active.direct.wanted_allocation.is_some() {
            self.flushes.resume(ix, log);
        }
        is_direct
    }

    pub fn roll(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        if log.active.bytes > 0 && log.truncation.is_none() && !log.rejects_changes() {
            log.roll_now(&mut self.sink(ix));
            self.cycle.note_dirty(ix, log);
            self.flushes.enqueue(ix, log);
        }
    }

    pub fn advance_start(
        &mut self,
        shard: &mut ShardState,
        ix: PartitionIx,
        start: i64,
        cause: StartCause,
    ) -> Lsn {
        let log = &mut shard.logs[ix];
        if start >= log.end() && (log.active.bytes >= ROOM_AT_ONCE || log.is_offline()) {
            self.roll(ix, log);
        }
        let (lsn, gone, freed) = log.advance_start(&mut self.sink(ix), start);
        shard.memory.release(freed);
        self.cycle.note_dirty(ix, log);
        if self.has_room_for_spare_files() {
            self.reuse.on_dropped(ix, log, gone.len(), cause, shard.now_ms);
        } else {
            log.directory.spares.suspend();
        }
        self.removals.remove_later(lsn, ix, gone);
        lsn
    }

    fn has_room_for_spare_files(&self) -> bool {
        self.space.has_room_for_spare_files() && !self.jobs.is_disk_full()
    }

    pub fn delete(&mut self, shard: &mut ShardState, ix: PartitionIx) -> Lsn {
        let log = &mut shard.logs[ix];
        let lsn = self.log_frame(ix, log, &Frame::Delete);
        self.space.settled(log.pending_bytes());
        log.deleted = Some(lsn);
        self.log_count -= 1;
        self.cycle.on_log_deleted(log.key);
        // Direct writes still need the tail: a crash may keep their frames and lose the deletion.
        if !log.has_direct_batches() {
            shard.memory.release(log.tail.clear());
        }
        self.direct.partition_deleted(log);
        self.removals.delete_later(lsn, ix);
        lsn
    }

    /// The next commit to write.
    pub fn next_commit(&mut self) -> Option<Submission<B>> {
        let submission = self.wal.submit()?;
        self.idle_since = None;
        Some(submission)
    }

    /// Turns what is due into jobs, within the limits.
    pub fn plan_jobs(&mut self, shard: &mut ShardState) {
        self.direct.plan(&mut shard.logs, &mut self.wal, &mut self.jobs);
        self.plan_wal_file(shard);
        if !self.shard_moves.is_idle() {
            self.plan_shard_moves(shard);
        }
        self.plan_index_scans(&mut shard.logs);
        self.plan_flushes(shard);
        // The flushes may have requested the first scan.
        self.plan_index_scans(&mut shard.logs);
        self.cycle.plan(&mut shard.logs, &mut self.wal, &mut self.jobs, self.truncations.partitions());
        // There is one at a time.
        if let Some(file) = self.wal.surplus_file() {
            self.jobs.start(Work::RemoveWal { path: self.wal_path(file), file }, Out::RemoveWal(file));
        }
        self.plan_removals(&mut shard.logs);
        if !self.truncations.partitions().is_empty() {
            self.plan_truncations(shard);
        }
    }

    fn plan_index_scans(&mut self, logs: &mut Logs) {
        if let Some(ix) = self.index_scans.plan(logs, &mut self.jobs) {
            self.flushes.resume(ix, &mut logs[ix]);
        }
    }

    fn plan_truncations(&mut self, shard: &mut ShardState) {
        let mut truncations = std::mem::take(&mut self.truncations);
        let progress = truncations.plan(&mut shard.logs, self);
        self.truncations = truncations;
        for (ix, step) in progress {
            self.on_truncation(shard, ix, step);
        }
    }

    fn plan_wal_file(&mut self, shard: &mut ShardState) {
        if self.jobs.is_disk_full() {
            return;
        }
        // Only a checkpoint frees room in the WAL, so the frames that it waits for get room beyond the limit. They are
        // bounded by what was appended when it began.
        let beyond_limit = self.wal.is_out_of_room()
            && (self.cycle.waits_for_commit(self.wal.durable())
                || self.awaits_direct_batches(&shard.logs)
                || self.awaits_gathered_batches(&shard.logs));
        if let Some(request) = self.wal.wants_file(use_id(shard.random.draw()), beyond_limit) {
            self.prepare_wal_file(request);
        }
    }

    fn prepare_wal_file(&mut self, request: FileRequest) {
        let path = self.wal_path(request.file);
        self.jobs.start(Work::PrepareWal { path, request }, Out::PrepareWal(request));
    }

    /// Whether a checkpoint or a truncation waits for the commit of a direct batch. No checkpoint covers a partition that
    /// waits for its truncation.
    fn awaits_direct_batches(&self, logs: &Logs) -> bool {
        let is_awaited = |ix: PartitionIx| {
            let log = &logs[ix];
            log.deleted.is_none() && (log.is_before_cut() || !log.capture_is_written())
        };
        self.pending.iter().any(|append| append.direct_bytes > 0 && is_awaited(append.partition))
            && !wal_mutant::on(wal_mutant::Mutant::NoRoomForDirectFrames)
    }

    /// A flush that a commit, an urgent truncation or a paused log waits for has full debt.
    pub fn flush_debt(&self, shard: &ShardState) -> Debt {
        if self.direct.waits_for_flush()
            || self.delays_move
            || !self.shard_moves.is_idle()
            || self.truncations.has_urgent()
        {
            return Debt::FULL;
        }
        let space = self.space.flush_debt(&self.wal, self.cycle.dirty().len());
        space.max(self.memory_debt(shard))
    }

    pub fn memory_debt(&self, shard: &ShardState) -> Debt {
        shard.memory.flush_debt(self.wal.backlog_bytes(), self.space.unwritten())
    }

    fn plan_flushes(&mut self, shard: &mut ShardState) {
        if self.jobs.is_disk_full() {
            return;
        }
        if self.flushes.has_waiting() {
            let pressure = Pressure {
                debt: self.flush_debt(shard),
                is_disk_idle: (self.wal.is_idle() && !self.wal.has_unstated()) || self.wal.is_out_of_room(),
                is_gathering: self.gather.pace().gathering.is_some(),
                has_truncations: !self.truncations.partitions().is_empty(),
                preallocation_max: self.space.preallocation_max(self.log_count),
            };
            self.flushes.plan(&mut shard.logs, &mut self.jobs, &mut self.index_scans, &pressure);
        }
    }

    pub fn removal_debt(&self) -> Debt {
        // Urgent or not: no checkpoint covers a log that waits for its truncation, so it holds the WAL.
        let blocks_truncation =
            self.truncations.partitions().iter().any(|ix| self.removals.has_segments_of(*ix));
        if blocks_truncation
            || !self.shard_moves.is_idle()
            || (self.jobs.is_disk_full() && !self.removals.is_empty())
        {
            return Debt::FULL;
        }
        let due_bytes = self.checkpoint_due_bytes();
        let wal_debt = Debt::between(self.wal.used_bytes(), due_bytes, due_bytes.saturating_mul(2));
        self.removals.debt(if self.wal.is_out_of_room() { Debt::FULL } else { wal_debt })
    }

    fn plan_removals(&mut self, logs: &mut Logs) {
        if self.removals.is_empty() || self.cycle.is_syncing() {
            return;
        }
        let conditions = Conditions {
            durable: self.wal.durable(),
            wal_wants_room: self.wal.is_out_of_room()
                || self.wal.used_bytes() >= self.space.checkpoint_bytes(),
            last_blocks: &self.last_blocks,
            index_write: self.index_scans.writing(),
        };
        self.removals.plan(logs, &mut self.jobs, &conditions);
    }

    /// Begins a checkpoint, unless one is in progress.
    pub fn begin_checkpoint(&mut self, shard: &mut ShardState) {
        if self.cycle.is_active() {
            return;
        }
        self.direct.checkpoint_begins();
        self.cycle.begin(&shard.logs, self.truncations.partitions(), shard.now_ms);
        self.cycle.capture(shard, &mut self.flushes, &mut self.jobs, self.wal.next_lsn() - 1);
    }

    /// See [`Store::write_out`](super::Store::write_out).
    pub fn write_out(&mut self, shard: &mut ShardState) -> bool {
        self.write_all_gathered(&mut shard.logs);
        self.index_scans.cancel_queued();
        let is_at_rest = !self.cycle.is_active() && self.jobs.is_idle();
        if is_at_rest && self.cycle.is_dirty() {
            self.begin_checkpoint(shard);
            return false;
        }
        is_at_rest
    }

    /// See [`Store::close_wals`](super::Store::close_wals).
    pub fn close_wal(&mut self, shard: &mut ShardState) -> bool {
        if self.jobs.is_disk_full() {
            return true;
        }
        if !self.wal.is_idle() || !self.write_out(shard) {
            return false;
        }
        if self.wal.is_closed() {
            return true;
        }
        // A checkpoint can hold a frame that was not durable yet, and then does not cover it.
        if self.cycle.request_base_if_large() || self.cycle.covered() < self.wal.durable() {
            self.begin_checkpoint(shard);
        } else if let Some(request) = self.wal.close(use_id(shard.random.draw())) {
            self.prepare_wal_file(request);
        }
        false
    }

    fn checkpoint_due_bytes(&self) -> u64 {
        self.space.checkpoint_due_bytes(self.cycle.dirty().len())
    }

    fn checkpoint_deadline(&self, now_ms: u64) -> Option<u64> {
        if self.cycle.is_active() || !self.cycle.is_dirty() {
            return None;
        }
        if self.wal.is_out_of_room() {
            return Some(now_ms);
        }
        let is_large = self.wal.used_bytes() >= self.checkpoint_due_bytes()
            || self.direct.wants_checkpoint(self.space.checkpoint_bytes());
        Some(self.cycle.due_ms(is_large))
    }

    pub fn tick(&mut self, shard: &mut ShardState) {
        let now_ms = shard.now_ms;
        let has_room = self.has_room_for_spare_files();
        for ix in self.reuse.tick(&mut shard.logs, &mut self.removals, has_room, now_ms) {
            self.roll(ix, &mut shard.logs[ix]);
        }
        self.jobs.tick(now_ms);
        if !self.wal.is_idle() || !self.wal.has_unstated() {
            self.idle_since = None;
        } else if now_ms >= *self.idle_since.get_or_insert(now_ms) + STATE_DURABLE_AFTER_MS {
            self.wal.state_durable();
        }
        if self.checkpoint_deadline(now_ms).is_some_and(|due_ms| now_ms >= due_ms) {
            self.begin_checkpoint(shard);
        }
    }

    pub fn next_deadline(&self, now_ms: u64) -> Option<u64> {
        let state = if self.wal.is_idle() && self.wal.has_unstated() {
            Some(self.idle_since.unwrap_or(now_ms) + STATE_DURABLE_AFTER_MS)
        } else {
            None
        };
        [state, self.jobs.next_deadline(), self.checkpoint_deadline(now_ms)].into_iter().flatten().min()
    }

    pub fn check(&self, logs: &Logs) {
        self.wal.check();
        self.direct.check(logs.of_volume(self.ix), self.wal.durable());
        let live = || logs.of_volume(self.ix).filter(|log| log.deleted.is_none());
        assert_eq!(live().count(), self.log_count, "a volume counts its logs");
        for log in live() {
            log.check();
            if let Some(dirty) = log.coverage.dirty {
                assert!(dirty > self.cycle.covered(), "what is covered is not dirty");
            }
        }
        let gathering = || logs.of_volume(self.ix).filter(|log| log.direct.gathered.bytes > 0);
        assert_eq!(gathering().map(|log| log.direct.gathered.bytes).sum::<u64>(), self.wal.gathered_bytes());
        for log in gathering() {
            let is_queued = |ix: &PartitionIx| logs.get(*ix).is_some_and(|queued| std::ptr::eq(queued, log));
            assert!(self.gather.queue.iter().any(is_queued), "gathered batches wait for a turn");
        }
        self.jobs.check();
        assert!(self.pending.iter().zip(self.pending.iter().skip(1)).all(|(a, b)| a.lsn < b.lsn));
    }
}
