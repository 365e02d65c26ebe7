//! The checkpoint cycle: capture what changed, have the captured bytes written, sync them, write the checkpoint,
//! free the WAL files that it covers.
//!
//! A cycle holds nobody up: appends go on meanwhile and belong to the next one. Every so often it captures all
//! partitions and writes a new base, which replaces the files before it.

mod incoming;

use super::flush::{Flushes, is_flush_due};
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use super::removal::Removals;
use super::{PartitionIx, RETRY_FULL_AFTER_MS, SYNCS_MAX, StoreSettings, StoreState, VolumeIx};
use crate::PartitionKey;
use crate::checkpoint::{Checkpoint, Entry, Kind, PartitionState};
use crate::disk::mutant as bulk_mutant;
use crate::job::Work;
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::PartitionLog;
use crate::wal::Lsn;
use crate::wal::writer::{CommitBuffer, WalWriter};
use std::collections::{BTreeMap, BTreeSet};

/// Delta files before the next base, as brokers have it.
pub const DELTAS_MAX: u64 = 32;
/// A clean stop leaves at most about this many bytes of deltas for the next start to read.
const DELTA_BYTES_AT_STOP: usize = 1 << 20;
/// The longest time between two checkpoints while segments that compaction has replaced wait for one.
const REPLACED_WAIT_MS: u64 = 2_000;
/// A checkpoint of few partitions is cheap, and comes after this time for each.
const REPLACED_WAIT_MS_PER_PARTITION: u64 = 100;
/// Files synced by one job.
const SYNC_FILES_MAX: usize = 32;

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    /// Captured bytes are being written.
    Writing,
    /// Files and folders are being synced.
    Syncing {
        /// Those that no job is out for yet...
        files: Vec<String>,
        /// ... and the folders, which come after all files.
        dirs: Vec<String>,
        jobs_out: usize,
    },
    /// The checkpoint itself is being written, and covers everything up to this frame; or it is to be written, also anew.
    Checkpoint(Option<Lsn>),
}

/// The checkpoint files: a base, and the deltas after it.
struct Chain {
    generation: u64,
    shard: u32,
    /// The number of the oldest file. The next base replaces all files.
    first: u64,
    /// The number of the next file.
    next: u64,
    deltas: u64,
    deltas_max: u64,
    /// An estimate for all deltas since the base.
    delta_bytes: usize,
    /// A move is writing the next file.
    is_lent: bool,
}

impl Chain {
    fn path(&self, sequence: u64) -> String {
        layout::checkpoint_file(self.generation, self.shard, sequence)
    }

    /// The files that the next checkpoint makes obsolete.
    fn replaced_by(&self, kind: Kind) -> Vec<String> {
        match kind {
            Kind::Base => (self.first..self.next).map(|sequence| self.path(sequence)).collect(),
            Kind::Delta => Vec::new(),
        }
    }

    fn push(&mut self, kind: Kind) {
        match kind {
            Kind::Base => (self.first, self.deltas, self.delta_bytes) = (self.next, 0, 0),
            Kind::Delta => self.deltas += 1,
        }
        self.next += 1;
    }
}

/// See the module's documentation.
pub(super) struct Cycle {
    volume: VolumeIx,
    phase: Phase,
    dirty: Vec<PartitionIx>,
    captured: Vec<PartitionIx>,
    /// Where in `captured` the last search found something unwritten: the next one begins there.
    waits_for: usize,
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
    /// The last frame when the cycle began.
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
            waits_for: 0,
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
        self.dirty.retain(|other| *other != ix);
        self.captured.retain(|other| *other != ix);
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
        if self.kind == Kind::Base && self.phase != Phase::Idle {
            log.take_capture();
            self.captured.push(ix);
        }
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        self.phase != Phase::Idle
    }

    /// Whether a checkpoint has something to do.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || !self.removed.is_empty()
    }

    /// Whether files or directories are being synced: nothing may be removed meanwhile.
    pub fn is_syncing(&self) -> bool {
        matches!(self.phase, Phase::Syncing { .. })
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

    /// Takes the partitions that did not change during the last checkpoint, each with its last LSN.
    pub fn take_quiet(&mut self) -> Vec<(PartitionIx, Lsn)> {
        std::mem::take(&mut self.quiet)
    }

    /// Captures the logs as of frame `last_lsn`, and queues their writes.
    pub fn begin(
        &mut self,
        logs: &mut Logs,
        flushes: &mut Flushes,
        truncating: &[PartitionIx],
        last_lsn: Lsn,
        now_ms: u64,
    ) {
        assert!(!self.is_active() && self.captured.is_empty(), "one checkpoint at a time");
        (self.has_replaced, self.begun_ms, self.captured_lsn) = (false, now_ms, last_lsn);
        // A base has all partitions. One that is about to be cut is not captured, nor is one that was deleted; but of that the
        // log still has frames until its files are gone, and those go on from what an earlier checkpoint says.
        let log_of = |ix: &PartitionIx| logs.get(*ix);
        let is_cutting = truncating.iter().filter_map(log_of).any(PartitionLog::is_before_cut);
        let is_deleting = self.dirty.iter().filter_map(log_of).any(|log| log.deleted.is_some());
        let is_whole = !is_cutting && !is_deleting;
        let is_due = self.chain.deltas >= self.chain.deltas_max;
        self.kind = if is_due && is_whole { Kind::Base } else { Kind::Delta };
        let candidates = match self.kind {
            Kind::Delta => self.dirty.clone(),
            Kind::Base => logs.handles(self.volume).collect(),
        };
        for ix in candidates {
            let Some(log) = logs.get_mut(ix) else { continue };
            if log.deleted.is_none() && !log.is_before_cut() {
                log.take_capture();
                self.captured.push(ix);
                if log.wants_flush() {
                    flushes.enqueue_captured(ix);
                }
            }
        }
        self.phase = Phase::Writing;
    }

    /// Advances the checkpoint as far as it can go, starting jobs.
    #[inline]
    pub fn plan<B: CommitBuffer>(
        &mut self,
        logs: &mut Logs,
        wal: &mut WalWriter<B>,
        jobs: &mut Jobs,
        truncating: &[PartitionIx],
    ) {
        if jobs.is_disk_full() {
            self.leave_out_cuts(logs, truncating);
        }
        if self.phase == Phase::Writing {
            // Each request comes here, and there may be thousands of partitions: mostly only the one found last is looked at.
            match self.unwritten_from(logs, self.waits_for).or_else(|| self.unwritten_from(logs, 0)) {
                Some(at) => self.waits_for = at,
                None => self.begin_sync(logs, jobs),
            }
        }
        if self.phase == Phase::Checkpoint(None) && !jobs.is_disk_full() && !self.chain.is_lent {
            let covered = self.write_checkpoint(logs, jobs, wal.durable());
            if mutant::on(Mutant::RecycleEarly) {
                wal.recycle(covered);
            }
        }
    }

    /// The first place, from this one on, of a captured partition of which something is not written.
    fn unwritten_from(&self, logs: &Logs, from: usize) -> Option<usize> {
        let captured = &self.captured;
        (from..captured.len()).find(|at| {
            let log = logs.get(captured[*at]);
            log.is_some_and(|log| log.deleted.is_none() && !log.capture_is_written())
        })
    }

    /// A checkpoint that waits for room leaves out what is to be cut, for a cut may make that room and waits until nothing has
    /// captured its partition. What earlier checkpoints and the log say of it goes on to count, so this one replaces none.
    fn leave_out_cuts(&mut self, logs: &mut Logs, truncating: &[PartitionIx]) {
        if !matches!(self.phase, Phase::Writing | Phase::Checkpoint(None)) {
            return;
        }
        for &ix in truncating {
            let log = logs.get_mut(ix).filter(|log| log.is_before_cut());
            if log.is_some_and(|log| log.coverage.capture.take().is_some()) {
                self.kind = Kind::Delta;
            }
        }
    }

    fn begin_sync(&mut self, logs: &mut Logs, jobs: &mut Jobs) {
        let mut files = Vec::new();
        // The same where it was deleted since the checkpoint began.
        let log_of = |ix: &PartitionIx| logs.get(*ix);
        if self.captured.iter().filter_map(log_of).any(|log| log.deleted.is_some()) {
            self.kind = Kind::Delta;
        }
        let (mut partition_dirs, mut topic_dirs) = (Vec::new(), Vec::new());
        for &ix in &self.captured {
            let Some(log) = logs.get_mut(ix) else { continue };
            if log.deleted.is_some() {
                // Its bytes may not all be written: nothing is said of it before its deletion is.
                log.coverage.capture = None;
                continue;
            }
            // It may have been left out.
            let Some(capture) = &log.coverage.capture else { continue };
            let base = capture.active.base;
            let mut open = log.rolled.iter_mut().chain([&mut log.active]);
            if let Some(segment) = open.find(|s| s.base == base && s.written > s.synced) {
                segment.synced = segment.written;
                files.push(layout::segment_file(&log.key, base));
            }
            if std::mem::take(&mut log.directory.has_new_files) {
                partition_dirs.push(layout::partition_dir(&log.key));
                if !std::mem::replace(&mut log.directory.is_durable, true) {
                    topic_dirs.push(layout::topic_dir(log.key.topic));
                }
            }
        }
        topic_dirs.sort();
        topic_dirs.dedup();
        if !topic_dirs.is_empty() {
            topic_dirs.push(layout::TOPICS.to_owned());
        }
        partition_dirs.append(&mut topic_dirs);
        if mutant::on(Mutant::NoSegmentDirSync) {
            partition_dirs.clear();
        }
        if mutant::on(Mutant::CheckpointBeforeSync) {
            self.phase = Phase::Checkpoint(None);
            return;
        }
        if self.bulk_sync_files_min.is_some_and(|min| files.len() >= min)
            && let Some(segment) = files.pop()
        {
            let work = if bulk_mutant::on(bulk_mutant::Mutant::CheckpointWithoutBulkSync) {
                Work::Sync { files: vec![segment], dirs: Vec::new() }
            } else {
                Work::SyncTopics { segment }
            };
            self.phase = Phase::Syncing { files: Vec::new(), dirs: Vec::new(), jobs_out: 1 };
            return jobs.start(work, Out::Cycle);
        }
        self.phase = Phase::Syncing { files, dirs: partition_dirs, jobs_out: 0 };
        self.sync_next(jobs);
    }

    /// Has the next files synced, and the folders once all files are.
    fn sync_next(&mut self, jobs: &mut Jobs) {
        while let Phase::Syncing { files, jobs_out, .. } = &mut self.phase
            && !files.is_empty()
            && *jobs_out < SYNCS_MAX
        {
            let next = files.split_off(files.len().saturating_sub(SYNC_FILES_MAX));
            *jobs_out += 1;
            jobs.start(Work::Sync { files: next, dirs: Vec::new() }, Out::Cycle);
        }
        let Phase::Syncing { jobs_out: 0, dirs, .. } = &mut self.phase else { return };
        let dirs = std::mem::take(dirs);
        if dirs.is_empty() {
            self.phase = Phase::Checkpoint(None);
        } else {
            self.phase = Phase::Syncing { files: Vec::new(), dirs: Vec::new(), jobs_out: 1 };
            jobs.start(Work::Sync { files: Vec::new(), dirs }, Out::Cycle);
        }
    }

    /// Everything below the first frame that will not be in checkpoints, once this one is written.
    fn coverable(&self, logs: &Logs, durable: Lsn) -> Lsn {
        let first = self.dirty.iter().filter_map(|&ix| logs.get(ix)?.coverage.dirty_after_checkpoint());
        first.min().map_or(durable, |lsn| (lsn - 1).min(durable))
    }

    /// Starts the write of the checkpoint file. Returns the last frame that it covers.
    fn write_checkpoint(&mut self, logs: &Logs, jobs: &mut Jobs, durable: Lsn) -> Lsn {
        // At each try anew: what was left out since the last one is covered no further than before.
        let covered = self.coverable(logs, durable);
        let logs = self.captured.iter().filter_map(|&ix| logs.get(ix));
        let mut entries: Vec<Entry> = logs.filter_map(|log| log.captured_state().map(Entry::State)).collect();
        if self.kind == Kind::Base {
            entries.extend(self.unopened.values().cloned().map(Entry::State));
            entries.extend(self.incoming.iter().map(|(key, state)| incoming::entry(*key, state.clone())));
        }
        let removed = self.removed.iter();
        entries.extend(removed.map(|(key, applied)| Entry::Deleted { key: *key, applied: *applied }));
        self.chain.delta_bytes += entries.iter().map(Entry::estimated_bytes).sum::<usize>();
        let checkpoint = Checkpoint {
            kind: self.kind,
            generation: self.chain.generation,
            shard: self.chain.shard,
            sequence: self.chain.next,
            covered,
            durable,
            entries,
        };
        let (path, remove) = (self.chain.path(self.chain.next), self.chain.replaced_by(self.kind));
        self.phase = Phase::Checkpoint(Some(covered));
        jobs.start(Work::Checkpoint { path, checkpoint, remove }, Out::Cycle);
        covered
    }

    /// A job is done, or found the disk full. Returns whether the checkpoint is durable: [`finish`](Self::finish) follows then.
    pub fn on_job_done(&mut self, jobs: &mut Jobs, done: bool) -> bool {
        match &mut self.phase {
            Phase::Syncing { jobs_out, .. } => {
                assert!(done, "a sync that fails is fatal, whatever the reason");
                *jobs_out -= 1;
                self.sync_next(jobs);
            }
            Phase::Checkpoint(Some(_)) if done => return true,
            Phase::Checkpoint(Some(_)) => self.phase = Phase::Checkpoint(None),
            phase => unreachable!("no job of the cycle is out in {phase:?}"),
        }
        false
    }

    /// Releases the captured logs, and queues the writes and removals that have waited for the checkpoint.
    pub fn finish(
        &mut self,
        logs: &mut Logs,
        flushes: &mut Flushes,
        removals: &mut Removals,
        write_bytes_min: u64,
    ) {
        let Phase::Checkpoint(Some(covered)) = self.phase else { unreachable!("the checkpoint was written") };
        self.chain.push(self.kind);
        for (key, _) in self.removed.extract_if(.., |(_, deleted)| *deleted <= covered) {
            self.deleted.remove(&key);
        }
        for ix in std::mem::take(&mut self.captured) {
            let Some(log) = logs.get_mut(ix) else { continue };
            let Some(capture) = &log.coverage.capture else { continue };
            if capture.lsn == log.coverage.last_lsn {
                self.quiet.push((ix, log.coverage.last_lsn));
            }
            if log.cleaning.on_checkpoint(capture.cleaning_changes) {
                removals.remove_replaced(ix);
            }
            log.capture_is_safe();
            if is_flush_due(log, write_bytes_min) {
                flushes.enqueue_captured(ix);
            }
        }
        self.dirty.retain(|ix| {
            let Some(log) = logs.get_mut(*ix) else { return false };
            log.queues.checkpoint = log.coverage.dirty.is_some() || !log.cleaning.is_saved();
            log.queues.checkpoint
        });
        self.covered = covered;
        self.phase = Phase::Idle;
    }
}

#[cfg(test)]
#[path = "cycle_tests.rs"]
mod tests;
