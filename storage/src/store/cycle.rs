//! The checkpoint cycle: capture what changed, have the captured bytes written, sync them, write the checkpoint,
//! free the WAL files that it covers.
//!
//! A cycle holds nobody up: appends go on meanwhile and belong to the next one. Every so often it captures all
//! partitions and writes a new base, which replaces the files before it.
//!
//! Each phase visits the logs in steps, so that requests run in between. Logs are captured independently, each as of its
//! own last frame.

mod chain;
mod incoming;
mod pass;
mod syncs;

use super::flush::{Flushes, is_flush_due};
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use super::removal::Removals;
use super::{PartitionIx, RETRY_FULL_AFTER_MS, ShardState, StoreSettings, StoreState, VolumeIx};
use crate::PartitionKey;
use crate::checkpoint::{Checkpoint, Entry, Kind, PartitionState};
use crate::job::Work;
use crate::mutant::{self, Mutant};
use crate::partition::PartitionLog;
use crate::wal::Lsn;
use crate::wal::writer::{CommitBuffer, WalWriter};
use chain::Chain;
use pass::Pass;
use std::collections::{BTreeMap, BTreeSet};
use syncs::Syncs;

/// Delta files before the next base, as brokers have it.
pub const DELTAS_MAX: u64 = 32;
/// A clean stop leaves at most about this many bytes of deltas for the next start to read.
const DELTA_BYTES_AT_STOP: usize = 1 << 20;
/// The longest time between two checkpoints while segments that compaction has replaced wait for one.
const REPLACED_WAIT_MS: u64 = 2_000;
/// A checkpoint of few partitions is cheap, and comes after this time for each.
const REPLACED_WAIT_MS_PER_PARTITION: u64 = 100;

/// In the order of a cycle.
#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    /// A pass over these candidates captures them.
    Capturing(Vec<PartitionIx>),
    /// A pass over the captured logs waits until their bytes are written.
    Writing,
    /// A pass over the captured logs lists what to sync.
    Listing(Syncs),
    Syncing(Syncs),
    /// The checkpoint waits for disk space, or for a move's checkpoint file.
    Synced,
    /// A pass over the dirty logs lowers this LSN to the last frame that the checkpoint covers. Later phases keep it.
    Covering(Lsn),
    /// A pass over the captured logs collects their entries.
    Collecting(Lsn, Vec<Entry>),
    /// The checkpoint file is being written.
    Saving(Lsn),
    /// A pass over the captured logs releases them.
    Releasing(Lsn),
    /// A pass over the dirty logs drops those that are clean now.
    Pruning(Lsn),
}

/// See the module's documentation.
pub(super) struct Cycle {
    volume: VolumeIx,
    phase: Phase,
    dirty: Vec<PartitionIx>,
    /// It keeps the handles of removed logs, so that a pass keeps its position.
    captured: Vec<PartitionIx>,
    pub pass: Pass,
    /// The number of deleted logs that still have files.
    deleting: usize,
    /// Partitions that were captured and found unchanged when the cycle ended, with their last LSN.
    quiet: Vec<(PartitionIx, Lsn)>,
    /// Partitions whose files are gone, named by every checkpoint until the WAL need not hold any of their frames.
    removed: Vec<(PartitionKey, Lsn)>,
    /// Deleted partitions whose frames a recovery could replay. That would remove the files of a new log with the same key.
    deleted: BTreeSet<PartitionKey>,
    /// Whether deletions are checkpointed early, because their keys may come back from another volume.
    pub expects_reopening: bool,
    /// Partitions that recovery found and that are not open. Every base names them.
    unopened: BTreeMap<PartitionKey, PartitionState>,
    /// The targets of moves, each with its state once it is complete, and the logs that are changing their shard. Every
    /// base names them.
    incoming: BTreeMap<PartitionKey, Option<PartitionState>>,
    kind: Kind,
    chain: Chain,
    covered: Lsn,
    /// The last frame at the last capture.
    captured_lsn: Lsn,
    begun_ms: u64,
    interval_ms: u64,
    /// Compaction has replaced segments since the last checkpoint began.
    pub has_replaced: bool,
    /// From this many files on, one job syncs the whole file system.
    pub bulk_sync_files_min: Option<usize>,
}

impl Cycle {
    pub fn new(volume: VolumeIx, settings: &StoreSettings, state: StoreState) -> Cycle {
        Cycle {
            volume,
            phase: Phase::Idle,
            dirty: Vec::new(),
            captured: Vec::new(),
            pass: Pass::new(),
            deleting: 0,
            quiet: Vec::new(),
            removed: Vec::new(),
            deleted: BTreeSet::new(),
            expects_reopening: false,
            unopened: state.partitions.into_iter().map(|partition| (partition.key, partition)).collect(),
            incoming: BTreeMap::new(),
            kind: Kind::Delta,
            chain: Chain {
                generation: state.first_file.generation,
                shard: state.shard,
                first: 0,
                next: state.next_checkpoint,
                deltas: 0,
                deltas_max: settings.deltas_max,
                delta_bytes: 0,
                is_lent: false,
            },
            covered: 0,
            captured_lsn: 0,
            begun_ms: 0,
            interval_ms: settings.checkpoint_ms,
            has_replaced: false,
            bulk_sync_files_min: None,
        }
    }

    /// Everything up to here is in checkpoints.
    pub fn covered(&self) -> Lsn {
        self.covered
    }

    /// Partitions with changes that no checkpoint covers.
    pub fn dirty(&self) -> &[PartitionIx] {
        &self.dirty
    }

    #[inline]
    pub fn note_dirty(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        if !std::mem::replace(&mut log.queues.checkpoint, true) {
            self.dirty.push(ix);
        }
    }

    pub fn on_log_deleted(&mut self, key: PartitionKey) {
        self.deleted.insert(key);
        self.deleting += 1;
    }

    pub fn can_open(&self, key: &PartitionKey) -> bool {
        !self.deleted.contains(key) && !self.incoming.contains_key(key)
    }

    pub fn unopened(&self) -> Vec<PartitionKey> {
        self.unopened.keys().copied().collect()
    }

    /// A deleted partition's files are gone.
    pub fn on_log_removed(&mut self, ix: PartitionIx, log: &PartitionLog) {
        self.incoming.remove(&log.key);
        self.removed.push((log.key, log.deleted.expect("only deleted partitions are removed")));
        self.deleting -= 1;
        self.forget_dirty(ix);
    }

    fn forget_dirty(&mut self, ix: PartitionIx) {
        let Some(at) = self.dirty.iter().position(|other| *other == ix) else { return };
        self.dirty.remove(at);
        if at < self.pass.next && matches!(self.phase, Phase::Covering(_) | Phase::Pruning(_)) {
            self.pass.next -= 1;
        }
    }

    pub fn has_unopened(&self, key: &PartitionKey) -> bool {
        self.unopened.contains_key(key)
    }

    /// Takes what recovery found of a partition. The caller opens it, and then calls [`capture_opened`](Self::capture_opened).
    pub fn take_unopened(&mut self, key: &PartitionKey) -> Option<PartitionState> {
        self.unopened.remove(key)
    }

    /// Keeps a recovered partition in the base in progress. Even one that is being written is built again if the disk is full.
    pub fn capture_opened(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        if self.kind == Kind::Base
            && !matches!(self.phase, Phase::Idle | Phase::Releasing(_) | Phase::Pruning(_))
        {
            log.take_capture();
            self.captured.push(ix);
        }
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        !matches!(self.phase, Phase::Idle)
    }

    /// Whether a checkpoint has something to do.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || !self.removed.is_empty()
    }

    /// Whether files or directories are being synced: nothing may be removed meanwhile.
    pub fn is_syncing(&self) -> bool {
        matches!(self.phase, Phase::Listing(_) | Phase::Syncing(_))
    }

    /// A captured batch that was gathered has got this frame.
    pub fn on_captured_frame(&mut self, lsn: Lsn) {
        self.captured_lsn = lsn;
    }

    /// Whether the checkpoint in progress has captured frames beyond `durable`.
    pub fn waits_for_commit(&self, durable: Lsn) -> bool {
        self.phase == Phase::Writing && self.captured_lsn > durable
    }

    /// When the next checkpoint is due. `is_large` is true if enough has been written for one.
    #[inline]
    pub fn due_ms(&self, is_large: bool) -> u64 {
        let wait_ms_max = if is_large {
            RETRY_FULL_AFTER_MS
        } else if self.has_replaced {
            REPLACED_WAIT_MS.min(REPLACED_WAIT_MS_PER_PARTITION * self.dirty().len() as u64)
        } else if self.expects_reopening && !self.removed.is_empty() {
            REPLACED_WAIT_MS.min(REPLACED_WAIT_MS_PER_PARTITION * (self.dirty().len() as u64 + 1))
        } else {
            u64::MAX
        };
        self.begun_ms + self.interval_ms.min(wait_ms_max)
    }

    /// Makes a base due if the deltas would slow down the next start. Returns whether it did.
    pub fn request_base_if_large(&mut self) -> bool {
        let is_large = self.chain.delta_bytes > DELTA_BYTES_AT_STOP;
        if is_large {
            (self.chain.deltas, self.chain.delta_bytes) = (self.chain.deltas_max, 0);
        }
        is_large
    }

    /// Chooses the kind of the checkpoint and its logs. [`capture`](Self::capture) follows.
    pub fn begin(&mut self, logs: &Logs, truncating: &[PartitionIx], now_ms: u64) {
        assert!(!self.is_active() && self.captured.is_empty(), "one checkpoint at a time");
        (self.has_replaced, self.begun_ms) = (false, now_ms);
        // A base has all logs. One that awaits a truncation is not captured, nor is a deleted one. The WAL still has their
        // frames, which continue from an earlier checkpoint.
        let is_truncating = truncating.iter().filter_map(|ix| logs.get(*ix)).any(PartitionLog::is_before_cut);
        let is_due = self.chain.deltas >= self.chain.deltas_max;
        self.kind = if is_due && !is_truncating && self.deleting == 0 { Kind::Base } else { Kind::Delta };
        self.phase = Phase::Capturing(match self.kind {
            Kind::Delta => self.dirty.clone(),
            Kind::Base => logs.handles().collect(),
        });
    }

    /// If logs are being captured, captures the next ones as of frame `last_lsn` and queues their writes. The same pass frees
    /// the tails of quiet logs.
    pub fn capture(&mut self, shard: &mut ShardState, flushes: &mut Flushes, jobs: &mut Jobs, last_lsn: Lsn) {
        let Phase::Capturing(candidates) = &self.phase else { return };
        self.captured_lsn = last_lsn;
        let len = candidates.len().max(self.pass.next + self.quiet.len());
        let step = self.pass.step(len);
        shard.memory.release_quiet(&mut shard.logs, self.quiet.drain(..step.len().min(self.quiet.len())));
        for &ix in candidates.iter().take(step.end).skip(step.start) {
            let Some(log) = shard.logs.get_mut(ix) else { continue };
            // A log that has moved here since the cycle began is captured already.
            if log.directory.volume != self.volume || log.coverage.capture.is_some() {
                continue;
            }
            if log.deleted.is_some() || log.is_before_cut() {
                self.kind = Kind::Delta;
                continue;
            }
            log.take_capture();
            self.captured.push(ix);
            if log.wants_flush() {
                flushes.enqueue_captured(ix);
            }
        }
        if self.pass.end_step(len, jobs) {
            self.phase = Phase::Writing;
        }
    }

    /// Advances the checkpoint from its capture to the write of its file, as far as it can go in this turn.
    #[inline]
    pub fn plan<B: CommitBuffer>(
        &mut self,
        logs: &mut Logs,
        wal: &mut WalWriter<B>,
        jobs: &mut Jobs,
        truncating: &[PartitionIx],
    ) {
        if !self.is_active() || self.pass.is_paused {
            return;
        }
        if jobs.is_disk_full() {
            self.leave_out_cuts(logs, truncating);
        }
        self.await_writes(logs, jobs);
        self.list_syncs(logs, jobs);
        // Each attempt starts here, because logs may have been left out since the last one.
        if self.phase == Phase::Synced && !jobs.is_disk_full() && !self.chain.is_lent {
            self.phase = Phase::Covering(wal.durable());
        }
        self.find_covered(logs, jobs);
        if let Some(covered) = self.collect_entries(logs, jobs, wal.durable())
            && mutant::on(Mutant::RecycleEarly)
        {
            wal.recycle(covered);
        }
    }

    /// A checkpoint that waits for room leaves out what is to be cut, for a cut may make that room and waits until nothing has
    /// captured its partition. What earlier checkpoints and the log say of it goes on to count, so this one replaces none.
    fn leave_out_cuts(&mut self, logs: &mut Logs, truncating: &[PartitionIx]) {
        if !matches!(self.phase, Phase::Writing | Phase::Synced) {
            return;
        }
        for &ix in truncating {
            let log = logs.get_mut(ix).filter(|log| log.is_before_cut());
            if log.is_some_and(|log| log.coverage.capture.take().is_some()) {
                self.kind = Kind::Delta;
            }
        }
    }

    /// A capture that is written stays so, because truncations wait for its release.
    fn await_writes(&mut self, logs: &Logs, jobs: &mut Jobs) {
        let Phase::Writing = self.phase else { return };
        let is_unwritten =
            |at: &usize| logs.live(self.captured[*at]).is_some_and(|log| !log.capture_is_written());
        if let Some(at) = self.pass.step(self.captured.len()).find(is_unwritten) {
            self.pass.next = at;
        } else if self.pass.end_step(self.captured.len(), jobs) {
            self.phase = Phase::Listing(Syncs::default());
        }
    }

    fn list_syncs(&mut self, logs: &mut Logs, jobs: &mut Jobs) {
        let Phase::Listing(syncs) = &mut self.phase else { return };
        for &ix in &self.captured[self.pass.step(self.captured.len())] {
            let Some(log) = logs.get_mut(ix) else { continue };
            if log.deleted.is_some() {
                // Its bytes may not all be written, so it gets no entry before that of its deletion.
                (log.coverage.capture, self.kind) = (None, Kind::Delta);
            }
            assert!(log.capture_is_written(), "{} is synced after its captured bytes are written", log.key);
            if !mutant::on(Mutant::CheckpointBeforeSync) {
                syncs.add(log);
            }
        }
        if self.pass.end_step(self.captured.len(), jobs) {
            syncs.try_bulk(self.bulk_sync_files_min, jobs);
            self.phase =
                if syncs.advance(jobs) { Phase::Synced } else { Phase::Syncing(std::mem::take(syncs)) };
        }
    }

    /// Frames that are appended during the pass are above the durable LSN at which it began.
    fn find_covered(&mut self, logs: &Logs, jobs: &mut Jobs) {
        let Phase::Covering(covered) = &mut self.phase else { return };
        let step = self.dirty[self.pass.step(self.dirty.len())].iter();
        let uncovered = step.filter_map(|&ix| logs.get(ix)?.coverage.dirty_after_checkpoint());
        *covered = uncovered.fold(*covered, |covered, lsn| covered.min(lsn - 1));
        if self.pass.end_step(self.dirty.len(), jobs) {
            let count = self.captured.len() + self.unopened.len() + self.incoming.len() + self.removed.len();
            self.phase = Phase::Collecting(*covered, Vec::with_capacity(count));
        }
    }

    /// The last step starts the write of the checkpoint file, and returns the last frame that it covers.
    fn collect_entries(&mut self, logs: &Logs, jobs: &mut Jobs, durable: Lsn) -> Option<Lsn> {
        let Phase::Collecting(covered, ref mut entries) = self.phase else { return None };
        let (first, step) = (entries.len(), &self.captured[self.pass.step(self.captured.len())]);
        entries.extend(step.iter().filter_map(|&ix| logs.get(ix)?.captured_state().map(Entry::State)));
        let is_last = self.pass.end_step(self.captured.len(), jobs);
        if is_last {
            if self.kind == Kind::Base {
                entries.extend(self.unopened.values().cloned().map(Entry::State));
                entries.extend(self.incoming.iter().map(|(key, state)| incoming::entry(*key, state.clone())));
            }
            // Recovery applies entries in order, so these override the states of logs that were removed during the pass.
            entries.extend(self.removed.iter().map(|&(key, applied)| Entry::Deleted { key, applied }));
        }
        self.chain.delta_bytes += entries[first..].iter().map(Entry::estimated_bytes).sum::<usize>();
        if !is_last {
            return None;
        }
        let checkpoint = Checkpoint {
            kind: self.kind,
            generation: self.chain.generation,
            shard: self.chain.shard,
            sequence: self.chain.next,
            covered,
            durable,
            entries: std::mem::take(entries),
        };
        let (path, remove) = (self.chain.path(self.chain.next), self.chain.replaced_by(self.kind));
        self.phase = Phase::Saving(covered);
        jobs.start(Work::Checkpoint { path, checkpoint, remove }, Out::Cycle);
        Some(covered)
    }

    /// A job is done, or found the disk full. [`capture`](Self::capture) and [`finish`](Self::finish) follow.
    pub fn on_job_done(&mut self, jobs: &mut Jobs, done: bool) {
        match &mut self.phase {
            Phase::Syncing(syncs) => {
                assert!(done, "a sync that fails is fatal, whatever the reason");
                syncs.jobs_out -= 1;
                if syncs.advance(jobs) {
                    self.phase = Phase::Synced;
                }
            }
            Phase::Saving(covered) if done => self.phase = Phase::Releasing(*covered),
            Phase::Saving(_) => self.phase = Phase::Synced,
            _ => assert!(std::mem::take(&mut self.pass.is_paused), "the job is that of a pass"),
        }
    }

    /// If the checkpoint is durable, releases the next logs, and queues the writes and removals that have waited for it.
    /// Returns whether the cycle has ended.
    pub fn finish(
        &mut self,
        shard: &mut ShardState,
        flushes: &mut Flushes,
        removals: &mut Removals,
        jobs: &mut Jobs,
    ) -> bool {
        if let Phase::Releasing(covered) = self.phase {
            for &ix in &self.captured[self.pass.step(self.captured.len())] {
                let Some(log) = shard.logs.get_mut(ix) else { continue };
                let Some(capture) = &log.coverage.capture else { continue };
                if capture.lsn == log.coverage.last_lsn {
                    self.quiet.push((ix, log.coverage.last_lsn));
                }
                if log.cleaning.on_checkpoint(capture.cleaning_changes) {
                    removals.remove_replaced(ix);
                }
                log.capture_is_safe();
                if is_flush_due(log, shard.memory.sizes.write_bytes_min()) {
                    flushes.enqueue_captured(ix);
                }
            }
            if self.pass.end_step(self.captured.len(), jobs) {
                (self.phase, self.captured) = (Phase::Pruning(covered), Vec::new());
            }
        }
        let Phase::Pruning(covered) = self.phase else { return false };
        let clean = self.dirty.extract_if(self.pass.step(self.dirty.len()), |ix| {
            let Some(log) = shard.logs.get_mut(*ix) else { return true };
            log.queues.checkpoint = log.coverage.dirty.is_some() || !log.cleaning.is_saved();
            !log.queues.checkpoint
        });
        self.pass.next -= clean.count();
        if !self.pass.end_step(self.dirty.len(), jobs) {
            return false;
        }
        self.chain.push(self.kind);
        for (key, _) in self.removed.extract_if(.., |(_, deleted)| *deleted <= covered) {
            self.deleted.remove(&key);
        }
        (self.phase, self.covered) = (Phase::Idle, covered);
        true
    }
}

#[cfg(test)]
mod tests;
