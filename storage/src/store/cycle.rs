//! The checkpoint cycle: capture what changed, have the captured bytes written, sync them, write the checkpoint,
//! free the WAL files that it covers.
//!
//! A cycle holds nobody up: appends go on meanwhile and belong to the next one. Every so often it captures all
//! partitions and writes a new base, which replaces the files before it.

use super::jobs::{Out, is_flush_due};
use super::{PartitionIx, RETRY_FULL_AFTER_MS, SYNCS_MAX, Store, StoreState};
use crate::PartitionKey;
use crate::checkpoint::{Checkpoint, Entry, Kind};
use crate::disk::mutant as bulk_mutant;
use crate::job::Work;
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::{CHUNK_BYTES_MIN, PartitionLog};
use crate::wal::Lsn;
use crate::wal::writer::CommitBuffer;

/// Delta files before the next base, as brokers have it.
pub const DELTAS_MAX: u64 = 32;
/// The longest time between two checkpoints while segments that compaction has replaced wait for one.
const REPLACED_WAIT_MS: u64 = 2_000;
/// Files synced by one job.
const SYNC_FILES_MAX: usize = 32;
/// A checkpoint costs each changed partition a write, an entry and a block image. So it waits until the WAL holds this many
/// bytes for each of them, up to half of the WAL's limit.
const WAL_BYTES_PER_PARTITION: u64 = 128 << 10;
/// Idempotent producers that all partitions together remember for as long as they may: a checkpoint captures those of every
/// partition that changed in one go, and nothing else is done meanwhile.
const PRODUCERS_TOGETHER_MAX: usize = 100_000;
/// For how long they remember them at least where there are more, ms. Clients send a batch again for two minutes by default.
const PRODUCERS_KEPT_MS: u64 = 600_000;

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

/// See the module's documentation.
pub(super) struct Cycle {
    phase: Phase,
    dirty: Vec<PartitionIx>,
    captured: Vec<PartitionIx>,
    /// Where in `captured` the last search found something unwritten: the next one begins there.
    waits_for: usize,
    /// Partitions that were captured and found unchanged when the cycle ended, with their last LSN.
    quiet: Vec<(PartitionIx, Lsn)>,
    /// Partitions whose files are gone, named by every checkpoint until the WAL need not hold any of their frames.
    removed: Vec<(PartitionKey, Lsn)>,
    kind: Kind,
    sequence: u64,
    deltas: u64,
    /// The checkpoints that there are: the next base replaces them.
    files: Vec<String>,
    covered: Lsn,
    /// The last frame when the cycle began.
    captured_lsn: Lsn,
    begun_ms: u64,
    /// From this many files on, one job syncs the whole file system.
    bulk_sync_files_min: Option<usize>,
}

impl Cycle {
    pub fn new(state: &StoreState) -> Cycle {
        let generation = state.first_file.generation;
        let file = |sequence| layout::checkpoint_file(generation, state.shard, sequence);
        Cycle {
            phase: Phase::Idle,
            dirty: Vec::new(),
            captured: Vec::new(),
            waits_for: 0,
            quiet: Vec::new(),
            removed: Vec::new(),
            kind: Kind::Delta,
            sequence: state.next_checkpoint,
            deltas: 0,
            files: (0..state.next_checkpoint).map(file).collect(),
            covered: 0,
            captured_lsn: 0,
            begun_ms: 0,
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

    pub fn note_dirty(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        if !std::mem::replace(&mut log.listed, true) {
            self.dirty.push(ix);
        }
    }

    /// A deleted partition's files are gone.
    pub fn removed(&mut self, key: PartitionKey, deleted: Lsn) {
        self.removed.push((key, deleted));
    }

    pub fn note_removed(&mut self, ix: PartitionIx) {
        self.dirty.retain(|other| *other != ix);
        self.captured.retain(|other| *other != ix);
    }
}

impl<B: CommitBuffer> Store<B> {
    /// Lets checkpoints sync many files with one call. The argument is the disk's
    /// [`bulk_sync_files_min`](crate::disk::Disk::bulk_sync_files_min).
    #[doc(hidden)]
    pub fn set_bulk_sync(&mut self, files_min: Option<usize>) {
        self.cycle.bulk_sync_files_min = files_min;
    }

    /// The size of the WAL at which a checkpoint is due.
    pub(super) fn checkpoint_due_bytes(&self) -> u64 {
        let for_partitions = self.cycle.dirty.len() as u64 * WAL_BYTES_PER_PARTITION;
        for_partitions.min(self.settings.wal.max_bytes / 2).max(self.settings.checkpoint_bytes)
    }

    /// Whether a checkpoint is under way.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.cycle.phase != Phase::Idle
    }

    /// Whether a checkpoint has something to do.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        !self.cycle.dirty.is_empty() || !self.cycle.removed.is_empty()
    }

    /// Has all that was appended put in checkpoints, before the process ends. One that is under way lacks what came after it
    /// began, so another one may follow. Returns whether that is done; it is asked again until then.
    pub fn write_out(&mut self) -> bool {
        let is_at_rest = !self.is_checkpointing() && !self.has_jobs_out();
        if is_at_rest && self.is_dirty() {
            self.begin_checkpoint();
            return false;
        }
        is_at_rest
    }

    /// Forgets producers that have written nothing for so long, see [`expire`](crate::producer::Producers::expire). Where too
    /// many are left, those go that were silent for half as long, and so on down to ten minutes.
    pub fn expire_producers(&mut self, expiration_ms: u64) {
        let mut silent_ms = expiration_ms;
        loop {
            for log in self.partitions.iter_mut().flatten() {
                log.state.keep_transactional_producers();
                log.state.producers.expire(self.now_ms, silent_ms);
            }
            let left: usize = self.partitions.iter().flatten().map(|log| log.state.producers.len()).sum();
            if left <= PRODUCERS_TOGETHER_MAX || silent_ms <= PRODUCERS_KEPT_MS {
                return;
            }
            silent_ms = (silent_ms / 2).max(PRODUCERS_KEPT_MS);
        }
    }

    /// When the next checkpoint is due.
    pub(super) fn cycle_deadline(&self) -> Option<u64> {
        if self.cycle.phase != Phase::Idle || !self.is_dirty() {
            return None;
        }
        let wait = if self.wal.is_stalled() {
            return Some(self.now_ms);
        } else if self.wal.used_bytes() >= self.checkpoint_due_bytes() || self.direct_writes_want_checkpoint()
        {
            self.settings.checkpoint_ms.min(RETRY_FULL_AFTER_MS)
        } else if self.compaction.wants_checkpoint {
            self.settings.checkpoint_ms.min(REPLACED_WAIT_MS)
        } else {
            self.settings.checkpoint_ms
        };
        Some(self.cycle.begun_ms + wait)
    }

    pub(super) fn cycle_tick(&mut self) {
        if self.cycle_deadline().is_some_and(|due| self.now_ms >= due) {
            self.begin_checkpoint();
        }
    }

    /// Whether files or folders are being synced: nothing may be removed meanwhile.
    pub(super) fn is_syncing(&self) -> bool {
        matches!(self.cycle.phase, Phase::Syncing { .. })
    }

    /// Whether the checkpoint under way names frames that the WAL has no room for. They are bounded by what was
    /// appended when it began, and only it can make room: so they get room beyond the limit.
    pub(super) fn checkpoint_waits_for_wal(&self) -> bool {
        self.cycle.phase == Phase::Writing
            && self.cycle.captured_lsn > self.wal.durable()
            && self.wal.is_stalled()
    }

    /// A partition was opened that was only known from recovery: a base must name it nevertheless, also one that is being
    /// written, for it is made anew where it finds no room.
    pub(super) fn capture_opened(&mut self, ix: PartitionIx) {
        if self.cycle.kind == Kind::Base && self.cycle.phase != Phase::Idle {
            self.log_mut(ix).take_capture();
            self.cycle.captured.push(ix);
        }
    }

    /// Begins a checkpoint now, unless one is under way.
    pub fn begin_checkpoint(&mut self) {
        if self.cycle.phase != Phase::Idle {
            return;
        }
        self.release_quiet();
        self.direct.checkpoint_begins();
        self.compaction.wants_checkpoint = false;
        self.cycle.begun_ms = self.now_ms;
        self.cycle.captured_lsn = self.wal.next_lsn() - 1;
        // A base has all partitions. One that is about to be cut is not captured, nor is one that was deleted; but of that the
        // log still has frames until its files are gone, and those go on from what an earlier checkpoint says.
        let log_of = |ix: &PartitionIx| self.partitions[ix.0 as usize].as_deref();
        let is_cutting = self.truncating.iter().filter_map(log_of).any(PartitionLog::is_before_cut);
        let is_deleting = self.cycle.dirty.iter().filter_map(log_of).any(|log| log.deleted.is_some());
        let is_whole = !is_cutting && !is_deleting;
        let is_due = self.cycle.deltas >= self.settings.deltas_max;
        self.cycle.kind = if is_due && is_whole { Kind::Base } else { Kind::Delta };
        let candidates = match self.cycle.kind {
            Kind::Delta => self.cycle.dirty.clone(),
            Kind::Base => (0..self.partitions.len()).map(|i| PartitionIx(i as u32)).collect(),
        };
        for ix in candidates {
            let Some(log) = self.partitions[ix.0 as usize].as_mut() else { continue };
            if log.deleted.is_none() && !log.is_before_cut() {
                log.take_capture();
                self.cycle.captured.push(ix);
                if log.wants_flush() {
                    self.captured.push_back(ix);
                }
            }
        }
        self.cycle.phase = Phase::Writing;
    }

    /// Gives the memory of tails back that nobody appended to for a whole cycle: of small ones always, of others where there is
    /// too little of it. An active segment's last chunk goes in no other way.
    fn release_quiet(&mut self) {
        let limit = self.memory_limit();
        for (ix, lsn) in std::mem::take(&mut self.cycle.quiet) {
            let Some(log) = self.partitions[ix.0 as usize].as_mut() else { continue };
            let gives = log.tail.memory() <= CHUNK_BYTES_MIN || self.memory > limit;
            let written = log.rolled.is_empty()
                && log.active.written == log.active.bytes
                && !log.flushing
                && log.truncation.is_none();
            if log.last_lsn == lsn && gives && written && log.deleted.is_none() {
                self.memory -= log.tail.clear();
            }
        }
    }

    /// Moves the cycle on as far as it can go, making jobs.
    pub(super) fn plan_cycle(&mut self) {
        if self.full_since.is_some() {
            self.leave_out_cuts();
        }
        if self.cycle.phase == Phase::Writing {
            // Each request comes here, and there may be thousands of partitions: mostly only the one found last is looked at.
            match self.unwritten_from(self.cycle.waits_for).or_else(|| self.unwritten_from(0)) {
                Some(at) => self.cycle.waits_for = at,
                None => self.begin_sync(),
            }
        }
        if self.cycle.phase == Phase::Checkpoint(None) && self.full_since.is_none() {
            self.write_checkpoint();
        }
    }

    /// The first place, from this one on, of a captured partition of which something is not written.
    fn unwritten_from(&self, from: usize) -> Option<usize> {
        let captured = &self.cycle.captured;
        (from..captured.len()).find(|at| {
            let log = self.partitions[captured[*at].0 as usize].as_ref();
            log.is_some_and(|log| log.deleted.is_none() && !log.capture_is_written())
        })
    }

    /// A checkpoint that waits for room leaves out what is to be cut, for a cut may make that room and waits until nothing has
    /// captured its partition. What earlier checkpoints and the log say of it goes on to count, so this one replaces none.
    fn leave_out_cuts(&mut self) {
        if !matches!(self.cycle.phase, Phase::Writing | Phase::Checkpoint(None)) {
            return;
        }
        for ix in &self.truncating {
            let log = self.partitions[ix.0 as usize].as_mut().filter(|log| log.is_before_cut());
            if log.is_some_and(|log| log.capture.take().is_some()) {
                self.cycle.kind = Kind::Delta;
            }
        }
    }

    fn begin_sync(&mut self) {
        let mut files = Vec::new();
        // The same where it was deleted since the checkpoint began.
        let log_of = |ix: &PartitionIx| self.partitions[ix.0 as usize].as_ref();
        if self.cycle.captured.iter().filter_map(log_of).any(|log| log.deleted.is_some()) {
            self.cycle.kind = Kind::Delta;
        }
        let (mut partition_dirs, mut topic_dirs) = (Vec::new(), Vec::new());
        for ix in &self.cycle.captured {
            let Some(log) = self.partitions[ix.0 as usize].as_mut() else { continue };
            if log.deleted.is_some() {
                // Its bytes may not all be written: nothing is said of it before its deletion is.
                log.capture = None;
                continue;
            }
            // It may have been left out.
            let Some(capture) = &log.capture else { continue };
            let base = capture.active.base;
            let mut open = log.rolled.iter_mut().chain([&mut log.active]);
            if let Some(segment) = open.find(|s| s.base == base && s.written > s.synced) {
                segment.synced = segment.written;
                files.push(layout::segment_file(&log.key, base));
            }
            if std::mem::take(&mut log.new_files) {
                partition_dirs.push(layout::partition_dir(&log.key));
                if !std::mem::replace(&mut log.folder_synced, true) {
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
            self.cycle.phase = Phase::Checkpoint(None);
            return;
        }
        if self.cycle.bulk_sync_files_min.is_some_and(|min| files.len() >= min)
            && let Some(segment) = files.pop()
        {
            let work = if bulk_mutant::on(bulk_mutant::Mutant::CheckpointWithoutBulkSync) {
                Work::Sync { files: vec![segment], dirs: Vec::new() }
            } else {
                Work::SyncTopics { segment }
            };
            self.cycle.phase = Phase::Syncing { files: Vec::new(), dirs: Vec::new(), jobs_out: 1 };
            return self.start(work, Out::Cycle);
        }
        self.cycle.phase = Phase::Syncing { files, dirs: partition_dirs, jobs_out: 0 };
        self.sync_next();
    }

    /// Has the next files synced, and the folders once all files are.
    fn sync_next(&mut self) {
        while let Phase::Syncing { files, jobs_out, .. } = &mut self.cycle.phase
            && !files.is_empty()
            && *jobs_out < SYNCS_MAX
        {
            let next = files.split_off(files.len().saturating_sub(SYNC_FILES_MAX));
            *jobs_out += 1;
            self.start(Work::Sync { files: next, dirs: Vec::new() }, Out::Cycle);
        }
        let Phase::Syncing { jobs_out: 0, dirs, .. } = &mut self.cycle.phase else { return };
        let dirs = std::mem::take(dirs);
        if dirs.is_empty() {
            self.cycle.phase = Phase::Checkpoint(None);
        } else {
            self.cycle.phase = Phase::Syncing { files: Vec::new(), dirs: Vec::new(), jobs_out: 1 };
            self.start(Work::Sync { files: Vec::new(), dirs }, Out::Cycle);
        }
    }

    /// Everything below the first frame that will not be in checkpoints, once this one is written.
    fn coverable(&self) -> Lsn {
        let first = self.cycle.dirty.iter().filter_map(|ix| {
            let log = self.partitions[ix.0 as usize].as_ref()?;
            if log.capture.is_some() { log.after_capture } else { log.dirty }
        });
        first.min().map_or(self.wal.durable(), |lsn| (lsn - 1).min(self.wal.durable()))
    }

    fn write_checkpoint(&mut self) {
        // At each try anew: what was left out since the last one is covered no further than before.
        let covered = self.coverable();
        let logs = self.cycle.captured.iter().filter_map(|ix| self.partitions[ix.0 as usize].as_ref());
        let mut entries: Vec<Entry> = logs.filter_map(|log| log.captured_state().map(Entry::State)).collect();
        if self.cycle.kind == Kind::Base {
            entries.extend(self.recovered.values().cloned().map(Entry::State));
        }
        let removed = self.cycle.removed.iter();
        entries.extend(removed.map(|(key, applied)| Entry::Deleted { key: *key, applied: *applied }));
        let checkpoint = Checkpoint {
            kind: self.cycle.kind,
            generation: self.wal.generation(),
            shard: self.shard,
            sequence: self.cycle.sequence,
            covered,
            durable: self.wal.durable(),
            entries,
        };
        let path = layout::checkpoint_file(checkpoint.generation, self.shard, self.cycle.sequence);
        let remove = if checkpoint.kind == Kind::Base { self.cycle.files.clone() } else { Vec::new() };
        if mutant::on(Mutant::RecycleEarly) {
            self.wal.recycle(covered);
        }
        self.cycle.phase = Phase::Checkpoint(Some(covered));
        self.start(Work::Checkpoint { path, checkpoint, remove }, Out::Cycle);
    }

    /// A job of the cycle is done, or found the disk full.
    pub(super) fn cycle_job_done(&mut self, done: bool) {
        match &mut self.cycle.phase {
            Phase::Syncing { jobs_out, .. } => {
                assert!(done, "a sync that fails is fatal, whatever the reason");
                *jobs_out -= 1;
                self.sync_next();
            }
            Phase::Checkpoint(covered) => {
                let covered = covered.take().expect("it was being written");
                if done {
                    self.checkpoint_written(covered);
                }
            }
            phase => unreachable!("no job of the cycle is out in {phase:?}"),
        }
    }

    fn checkpoint_written(&mut self, covered: Lsn) {
        let path = layout::checkpoint_file(self.wal.generation(), self.shard, self.cycle.sequence);
        match self.cycle.kind {
            Kind::Base => {
                self.cycle.files = vec![path];
                self.cycle.deltas = 0;
            }
            Kind::Delta => {
                self.cycle.files.push(path);
                self.cycle.deltas += 1;
            }
        }
        self.cycle.sequence += 1;
        self.cycle.removed.retain(|(_, deleted)| *deleted > covered);
        for ix in std::mem::take(&mut self.cycle.captured) {
            let Some(log) = self.partitions[ix.0 as usize].as_mut() else { continue };
            let Some(capture) = &log.capture else { continue };
            if capture.lsn == log.last_lsn {
                self.cycle.quiet.push((ix, log.last_lsn));
            }
            if log.cleaning.on_checkpoint(capture.cleaning_changes) {
                self.removals.remove_replaced(ix);
            }
            log.capture_is_safe();
            if is_flush_due(log, self.spares.write_bytes_min()) {
                self.captured.push_back(ix);
            }
        }
        let partitions = &mut self.partitions;
        self.cycle.dirty.retain(|ix| {
            let Some(log) = partitions[ix.0 as usize].as_mut() else { return false };
            log.listed = log.dirty.is_some() || !log.cleaning.is_saved();
            log.listed
        });
        self.recount_unwritten();
        self.cycle.covered = covered;
        self.wal.recycle(covered);
        self.cycle.phase = Phase::Idle;
    }
}

#[cfg(test)]
#[path = "cycle_tests.rs"]
mod tests;
