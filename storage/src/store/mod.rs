//! All the storage of one shard: its WAL, its partitions, their segments and checkpoints.
//!
//! Contract of [`Store`], a pure machine:
//! - in: [`open`](Store::open), [`append`](Store::append), [`advance_start`](Store::advance_start),
//!   [`delete`](Store::delete); completions by [`commit_written`](Store::commit_written) and
//!   [`job_done`](Store::job_done); time by [`tick`](Store::tick);
//! - out: commits to write ([`next_commit`](Store::next_commit)), blocking jobs ([`next_job`](Store::next_job)),
//!   events ([`next_event`](Store::next_event)), the [`next_deadline`](Store::next_deadline);
//! - [`check`](Store::check) asserts every invariant.
//!
//! Commits and jobs may complete in any order. A job that returns an error must stop the process: what is on the
//! disk is unknowable. Write-ahead: only a direct write reaches a segment before its commit is durable, nothing is
//! removed before the frame that says so is durable, no WAL file is used again before all it holds is in synced segments
//! and in a checkpoint.

mod cache;
mod compaction;
mod cycle;
#[cfg(test)]
mod damage_tests;
mod direct;
mod eviction;
#[cfg(test)]
pub(crate) mod fixture;
mod format;
mod jobs;
#[cfg(test)]
pub(crate) mod life;
mod pace;
mod read;
mod removal;
mod search;
mod space;
mod transactions;
mod truncate;

use crate::PartitionKey;
use crate::batch::{BatchInfo, Checked};
use crate::checkpoint::PartitionState;
pub use crate::compat::read::{ColdRead, ReadPlan, Unsearched};
use crate::job::{Job, JobId, Work};
use crate::layout;
use crate::mutant::{self, Mutant};
pub use crate::partition::{Appended, LogSettings, TailRead};
use crate::partition::{PartitionLog, Spares};
use crate::producer;
use crate::random::SplitMix;
use crate::wal::format::FileUse;
use crate::wal::writer::{CommitBuffer, Submission, WalSettings, WalWriter};
use crate::wal::{Frame, Lsn};
#[doc(hidden)]
pub use cache::{BacklogCache, Resize};
use compaction::Compaction;
use cycle::Cycle;
pub use cycle::DELTAS_MAX;
#[doc(hidden)]
pub use direct::DIRECT_RUN_BYTES;
use direct::DirectWrites;
use format::FormatGate;
use hashbrown::HashMap;
use jobs::Out;
use pace::Pace;
use removal::Removals;
#[doc(hidden)]
pub use search::SearchError;
pub use search::TimeSearch;
#[doc(hidden)]
pub use space::DiskUsage;
use space::Space;
use std::collections::{BTreeMap, VecDeque};

/// Jobs that write, seal, index or cut segments and may be out at once.
pub const FLUSHES_MAX: usize = 8;
/// Removals that may be out at once, apart from those: one step of what is deleted, and one file of the WAL. Fewer than a
/// shard has helper threads.
pub const REMOVALS_MAX: usize = 2;
/// Jobs that may sync files for a checkpoint at once, apart from those: there may be thousands of files.
pub const SYNCS_MAX: usize = 6;
/// After how long an idle log states its durable LSN, ms.
const STATE_DURABLE_AFTER_MS: u64 = 5;
/// After how long a job that found the disk full is tried again, ms.
const RETRY_FULL_AFTER_MS: u64 = 250;
/// Bytes of a segment of which nothing is left to be read, from which on its room is given back at once. Less can wait for the next
/// check of retention: a stream processor deletes what it has read every few seconds.
const ROOM_AT_ONCE: u64 = 1 << 20;

/// Handle of a partition in its shard's store. Not used again after the partition is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionIx(pub(crate) u32);

/// Sizes and limits of a shard's storage.
#[derive(Clone, Copy, Debug)]
pub struct StoreSettings {
    /// The WAL's.
    pub wal: WalSettings,
    /// Bytes of tail chunks kept in memory for readers; what is not written yet counts but is never dropped.
    pub memory_bytes: usize,
    /// Beside commits, segments are written in pieces of so many bytes, whole blocks, as long as that keeps up.
    pub write_bytes: u64,
    /// A checkpoint begins once the WAL holds this many bytes, or more if many partitions changed...
    pub checkpoint_bytes: u64,
    /// ... or this long after the one before, if anything changed, ms.
    pub checkpoint_ms: u64,
    /// Checkpoints that hold what changed, before the next one that holds everything.
    pub deltas_max: u64,
}

/// What happened that others wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// More of the partition is durable.
    Durable(PartitionIx),
    /// The block that appending waited for is there.
    BlockLoaded(PartitionIx),
    /// The block that appending waited for cannot be read: see [`Store::is_offline`].
    Offline(PartitionIx),
    /// A truncation is durable and done: the log's end and all that follows from it are as they will stay.
    Truncated(PartitionIx),
    /// A truncation failed, because the segment to be cut is damaged before the place. Nothing was cut.
    TruncationFailed(PartitionIx),
}

/// What recovery hands to a shard's store.
pub struct StoreState {
    /// Shard number.
    pub shard: u32,
    /// Head of the prepared first WAL file of the new generation.
    pub first_file: FileUse,
    /// The shard's partitions.
    pub partitions: Vec<PartitionState>,
    /// Number of the next checkpoint file.
    pub next_checkpoint: u64,
}

struct Pending {
    lsn: Lsn,
    partition: PartitionIx,
    segment: i64,
    position: u64,
    end: i64,
    max_timestamp: i64,
    /// The batch's size if it is written directly, otherwise 0.
    direct_bytes: u64,
}

/// See the module's documentation.
pub struct Store<B> {
    shard: u32,
    settings: StoreSettings,
    wal: WalWriter<B>,
    /// By handle. Those that are deleted leave their place empty: it is given to no other, and takes little.
    pub(crate) partitions: Vec<Option<Box<PartitionLog>>>,
    by_key: HashMap<PartitionKey, PartitionIx, foldhash::fast::RandomState>,
    recovered: BTreeMap<PartitionKey, PartitionState>,
    pending: VecDeque<Pending>,
    events: VecDeque<Event>,
    jobs: VecDeque<(JobId, Job)>,
    out: HashMap<JobId, Out, foldhash::fast::RandomState>,
    next_job: JobId,
    flushes_out: usize,
    /// Those among them that cut logs.
    cuts_out: usize,
    removals_out: usize,
    /// Partitions with full chunks or segments to be written...
    flush: VecDeque<PartitionIx>,
    /// ... and those of which the checkpoint wants something to be.
    captured: VecDeque<PartitionIx>,
    pace: Pace,
    direct: DirectWrites,
    compaction: Compaction,
    format: FormatGate,
    aborted_ranges_per_file: usize,
    removals: Removals,
    space: Space,
    loading: Vec<PartitionIx>,
    /// Partitions that went offline.
    offline: Vec<PartitionIx>,
    truncating: Vec<PartitionIx>,
    cycle: Cycle,
    memory: usize,
    spares: Spares,
    cache: BacklogCache,
    /// Bytes that the tails may use beyond the configured memory, out of the backlog cache's limit.
    borrowed: usize,
    eviction: VecDeque<PartitionIx>,
    now_ms: u64,
    idle_since: Option<u64>,
    full_since: Option<u64>,
    random: SplitMix,
}

impl<B: CommitBuffer> Store<B> {
    /// The store of a shard after recovery. `seed` is random: use ids and the jitter of
    /// segments' age are drawn from it.
    #[must_use]
    pub fn new(settings: StoreSettings, state: StoreState, seed: u64) -> Store<B> {
        let cycle = Cycle::new(&state);
        Store {
            shard: state.shard,
            settings,
            wal: WalWriter::new(settings.wal, state.first_file),
            partitions: Vec::new(),
            by_key: HashMap::default(),
            recovered: state.partitions.into_iter().map(|p| (p.key, p)).collect(),
            pending: VecDeque::new(),
            events: VecDeque::new(),
            jobs: VecDeque::new(),
            out: HashMap::default(),
            next_job: 0,
            flushes_out: 0,
            cuts_out: 0,
            removals_out: 0,
            flush: VecDeque::new(),
            captured: VecDeque::new(),
            pace: Pace::new(settings.write_bytes),
            direct: DirectWrites::new(),
            compaction: Compaction::default(),
            format: FormatGate::default(),
            aborted_ranges_per_file: transactions::ABORTED_RANGES_PER_FILE,
            removals: Removals::default(),
            space: Space::new(&settings),
            loading: Vec::new(),
            offline: Vec::new(),
            truncating: Vec::new(),
            cycle,
            memory: 0,
            spares: Spares::new(),
            cache: BacklogCache::default(),
            borrowed: 0,
            eviction: VecDeque::new(),
            now_ms: 0,
            idle_since: None,
            full_since: None,
            random: SplitMix::new(seed),
        }
    }

    /// Opens a partition of this shard: what recovery found of it, or an empty one. No I/O.
    pub fn open(&mut self, key: PartitionKey, settings: LogSettings) -> PartitionIx {
        if let Some(ix) = self.by_key.get(&key) {
            return *ix;
        }
        let recovered = self.recovered.remove(&key);
        let was_recovered = recovered.is_some();
        let state = recovered.unwrap_or_else(|| PartitionState::fresh(key));
        let ix =
            PartitionIx(u32::try_from(self.partitions.len()).expect("partitions of a shard are bounded"));
        let log = PartitionLog::new(&state, settings, SplitMix::new(self.random.draw()));
        self.partitions.push(Some(Box::new(log)));
        self.by_key.insert(key, ix);
        if was_recovered {
            self.capture_opened(ix);
        }
        ix
    }

    /// Whether there is anything of a partition: it is open, or recovery found it.
    #[must_use]
    pub fn holds(&self, key: &PartitionKey) -> bool {
        self.by_key.contains_key(key) || self.recovered.contains_key(key)
    }

    /// Changes a partition's settings, from the next append on.
    pub fn configure(&mut self, ix: PartitionIx, settings: LogSettings) {
        self.log_mut(ix).settings = settings;
    }

    pub(crate) fn log(&self, ix: PartitionIx) -> &PartitionLog {
        self.partitions[ix.0 as usize].as_ref().expect("the handle of a partition that is there")
    }

    fn log_mut(&mut self, ix: PartitionIx) -> &mut PartitionLog {
        self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there")
    }

    /// First offset that may be read.
    #[must_use]
    pub fn start_offset(&self, ix: PartitionIx) -> i64 {
        self.log(ix).state.start
    }

    /// The first offset of the segment that holds an offset.
    #[must_use]
    pub fn segment_start(&self, ix: PartitionIx, offset: i64) -> i64 {
        let log = self.log(ix);
        let sealed = log.sealed.iter().find(|segment| segment.end > offset).map(|segment| segment.base);
        let rolled = || log.rolled.iter().find(|segment| segment.end > offset).map(|segment| segment.base);
        sealed.or_else(rolled).unwrap_or(log.active.base)
    }

    /// Offset after the last record.
    #[must_use]
    pub fn end_offset(&self, ix: PartitionIx) -> i64 {
        self.log(ix).end()
    }

    /// Offset after the last record that is durable.
    #[must_use]
    pub fn durable_offset(&self, ix: PartitionIx) -> i64 {
        self.log(ix).durable_end
    }

    /// The high watermark last noted, which survives restarts. Never below the log start.
    #[must_use]
    pub fn high_watermark(&self, ix: PartitionIx) -> i64 {
        self.log(ix).state.high_watermark
    }

    /// The frame from which on records may count before they are durable, once it is itself; none where they may not.
    #[must_use]
    pub fn in_memory_since(&self, ix: PartitionIx) -> Option<Lsn> {
        self.log(ix).state.in_memory
    }

    /// Bytes of the partition's segments.
    #[must_use]
    pub fn bytes(&self, ix: PartitionIx) -> u64 {
        self.log(ix).bytes()
    }

    /// The partition's leader epoch history.
    #[must_use]
    pub fn epochs(&self, ix: PartitionIx) -> &crate::epochs::Epochs {
        &self.log(ix).state.epochs
    }

    /// The partition's idempotent producers.
    #[must_use]
    pub fn producers(&self, ix: PartitionIx) -> &producer::Producers {
        &self.log(ix).state.producers
    }

    /// What an idempotent producer's batch is: next in order, a duplicate, or wrong.
    #[must_use]
    pub fn judge(&self, ix: PartitionIx, info: &BatchInfo) -> producer::Verdict {
        self.log(ix).state.producers.check(info)
    }

    /// The WAL's machine, for its figures.
    #[must_use]
    pub fn wal(&self) -> &WalWriter<B> {
        &self.wal
    }

    /// Bytes of memory that tail chunks use.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Whether blocking jobs are out or waiting.
    #[must_use]
    pub fn has_jobs_out(&self) -> bool {
        !self.out.is_empty()
    }

    /// Whether the disk has no room for something that must be written.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full_since.is_some()
    }

    /// Whether nothing can be appended to the partition because the block to append behind cannot be read. It is so until
    /// the next start, or until the log goes on elsewhere: it was cut, or all of it deleted. Reading, retention,
    /// truncation, deletion and checkpoints go on: all of the log is in its files, and it holds no file of the WAL.
    #[must_use]
    pub fn is_offline(&self, ix: PartitionIx) -> bool {
        self.log(ix).is_offline()
    }

    /// How many partitions are offline.
    #[must_use]
    pub fn offline(&self) -> usize {
        let logs = self.offline.iter().filter_map(|ix| self.partitions[ix.0 as usize].as_ref());
        logs.filter(|log| log.deleted.is_none() && log.is_offline()).count()
    }

    /// Whether the next append must wait; starts reading the last block back where that is missing.
    /// [`Event::BlockLoaded`] follows then, or [`Event::Offline`]. Where it waits for a truncation, [`Event::Truncated`]
    /// follows, or [`Event::TruncationFailed`]. One to a partition that [is offline](Self::is_offline) waits for ever.
    pub fn must_wait(&mut self, ix: PartitionIx) -> bool {
        if self.log(ix).truncation.is_some() || self.log(ix).is_offline() {
            return true;
        }
        if !self.log(ix).needs_block() {
            return false;
        }
        self.read_last_block(ix);
        true
    }

    /// Reads the last block of an [offline](Self::is_offline) partition again. If that succeeds, it takes appends again.
    #[doc(hidden)]
    pub fn retry_offline(&mut self, ix: PartitionIx) {
        if self.log(ix).is_offline() && self.log(ix).truncation.is_none() {
            self.read_last_block(ix);
        }
    }

    fn read_last_block(&mut self, ix: PartitionIx) {
        if !self.loading.contains(&ix) {
            self.loading.push(ix);
            let log = self.log(ix);
            let position = crate::disk::block_floor(log.active.bytes);
            let work = Work::ReadBlock {
                path: layout::segment_file(&log.key, log.active.base),
                position,
                len: (log.active.bytes - position) as usize,
            };
            let base = log.active.base;
            self.start(work, Out::ReadBlock { partition: ix, base });
        }
    }

    /// Appends a batch. [`must_wait`](Self::must_wait) said no just before.
    pub fn append(
        &mut self,
        ix: PartitionIx,
        batch: &Checked<'_>,
        leader_epoch: i32,
        wall_ms: i64,
    ) -> Appended {
        let size = batch.info.size as u64;
        self.log_mut(ix).roll_for(&batch.info, wall_ms);
        let is_direct = self.goes_direct(ix, size);
        let log = self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
        let (appended, taken) =
            log.append(&mut self.wal, &mut self.spares, batch, leader_epoch, wall_ms, is_direct);
        self.space.appended(size);
        self.pending.push_back(Pending {
            lsn: appended.lsn,
            partition: ix,
            segment: log.active.base,
            position: log.active.bytes,
            end: log.active.end,
            max_timestamp: batch.info.max_timestamp,
            direct_bytes: if is_direct { size } else { 0 },
        });
        self.cycle.note_dirty(ix, log);
        if mutant::on(Mutant::AcknowledgeAtAppend) {
            log.durable_end = log.active.end;
            self.events.push_back(Event::Durable(ix));
        }
        if is_direct {
            self.direct_batch_appended(ix, appended.lsn);
        }
        if taken > 0 {
            self.memory += taken;
            self.make_evictable(ix);
            self.evict(ix);
        }
        appended
    }

    /// Notes that leader epoch `epoch` begins at the log's end, before it has a record. Returns the frame to wait for
    /// before anybody is told; none where the epoch has begun already. An epoch below the log's latest is never begun.
    pub fn start_epoch(&mut self, ix: PartitionIx, epoch: i32) -> Option<Lsn> {
        assert!(self.log(ix).truncation.is_none(), "a log that is being cut has no leader here");
        let log = self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
        let lsn = log.start_epoch(&mut self.wal, epoch)?;
        self.cycle.note_dirty(ix, log);
        Some(lsn)
    }

    /// Notes the high watermark, which lies in the log and only moves forward, but for a truncation, which lowers it to
    /// the log's new end. Each one noted is a frame in the log: the caller says how often. Returns that frame; none
    /// where the watermark is not above the one noted before.
    pub fn note_high_watermark(&mut self, ix: PartitionIx, offset: i64) -> Option<Lsn> {
        let log = self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
        let lsn = log.note_high_watermark(&mut self.wal, offset)?;
        self.cycle.note_dirty(ix, log);
        Some(lsn)
    }

    /// Notes whether records may count before they are durable. Until that is durable they may not, where they did not
    /// before; and as long as it is not, a crash leaves the log as one where they did. Nothing happens while the log is
    /// being cut.
    pub fn note_in_memory(&mut self, ix: PartitionIx, counts: bool) {
        let log = self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
        if log.state.in_memory.is_some() != counts && log.truncation.is_none() {
            log.log_frame(&mut self.wal, &Frame::InMemory { counts });
            self.cycle.note_dirty(ix, log);
        }
    }

    /// Starts a new segment, so that the old one can be deleted by retention. Nothing happens to an empty one, nor
    /// while the log is being cut.
    pub fn roll(&mut self, ix: PartitionIx) {
        if self.log(ix).active.bytes > 0 && self.log(ix).truncation.is_none() {
            let log =
                self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
            log.roll_now(&mut self.wal);
            self.cycle.note_dirty(ix, log);
            self.enqueue_flush(ix);
        }
    }

    /// Moves the log start offset forward and lets go of the segments below it. Returns the frame to wait for
    /// before anybody is told. A log of which nothing is left goes on in a new segment where the old one takes much room, or
    /// the log was [offline](Self::is_offline).
    pub fn advance_start(&mut self, ix: PartitionIx, start: i64) -> Lsn {
        let log = self.log(ix);
        if start >= log.end() && (log.active.bytes >= ROOM_AT_ONCE || log.is_offline()) {
            self.roll(ix);
        }
        let log = self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
        let (lsn, gone, freed) = log.advance_start(&mut self.wal, start);
        self.memory -= freed;
        self.cycle.note_dirty(ix, log);
        self.remove_later(lsn, ix, gone);
        lsn
    }

    /// Deletes a partition: logged first, removed once that is durable. The handle is dead from now on, and the key
    /// is never opened again.
    pub fn delete(&mut self, ix: PartitionIx) -> Lsn {
        let log = self.partitions[ix.0 as usize].as_mut().expect("the handle of a partition that is there");
        let lsn = log.log_frame(&mut self.wal, &Frame::Delete);
        self.space.settled(log.pending_bytes());
        log.deleted = Some(lsn);
        // Direct writes still need the tail: a crash may keep their frames and lose the deletion.
        if !log.has_direct_batches() {
            self.memory -= log.tail.clear();
        }
        self.direct.partition_deleted(log);
        self.by_key.remove(&log.key);
        self.cycle.note_dirty(ix, log);
        self.delete_later(lsn, ix);
        lsn
    }

    /// The next commit to write.
    pub fn next_commit(&mut self) -> Option<Submission<B>> {
        let submission = self.wal.submit()?;
        self.idle_since = None;
        Some(submission)
    }

    /// The path of a file of the WAL.
    #[must_use]
    pub fn wal_path(&self, file: u32) -> String {
        layout::wal_file(self.wal.generation(), self.shard, file)
    }

    /// The disk has a commit.
    pub fn commit_written(&mut self, commit: u64) {
        let backlog = self.wal.backlog_bytes();
        let durable = self.wal.written(commit);
        let mut logged_bytes = backlog - self.wal.backlog_bytes();
        while let Some(p) = self.pending.pop_front_if(|p| durable.is_some_and(|durable| p.lsn <= durable)) {
            if p.direct_bytes > 0 {
                logged_bytes -= p.direct_bytes;
                self.direct_batch_durable(p.partition, p.segment, p.position);
            }
            // A direct batch stays in memory as a whole until its last partial block is written.
            let pins_memory = p.direct_bytes > 0 && self.memory > self.memory_limit();
            let log = self.partitions[p.partition.0 as usize].as_mut();
            let Some(log) = log.filter(|log| log.deleted.is_none()) else { continue };
            log.made_durable(p.segment, p.position, p.end, p.max_timestamp);
            if self.events.back() != Some(&Event::Durable(p.partition)) {
                self.events.push_back(Event::Durable(p.partition));
            }
            if jobs::is_flush_due(log, if pins_memory { 0 } else { self.spares.write_bytes_min() }) {
                self.enqueue_flush(p.partition);
            }
        }
        self.pace.committed(logged_bytes);
    }

    /// The next event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Time passed. `now_ms` is monotone.
    pub fn tick(&mut self, now_ms: u64) {
        assert!(now_ms >= self.now_ms, "the clock is monotone");
        self.now_ms = now_ms;
        if self.full_since.is_some_and(|since| now_ms >= since + RETRY_FULL_AFTER_MS) {
            self.full_since = None;
        }
        if !self.wal.is_idle() || !self.wal.has_unstated() {
            self.idle_since = None;
        } else if now_ms >= *self.idle_since.get_or_insert(now_ms) + STATE_DURABLE_AFTER_MS {
            self.wal.state_durable();
        }
        self.cycle_tick();
    }

    /// When [`tick`](Self::tick) is wanted next, if nothing else happens before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let state = if self.wal.is_idle() && self.wal.has_unstated() {
            Some(self.idle_since.unwrap_or(self.now_ms) + STATE_DURABLE_AFTER_MS)
        } else {
            None
        };
        let retry = self.full_since.map(|since| since + RETRY_FULL_AFTER_MS);
        [state, retry, self.cycle_deadline()].into_iter().flatten().min()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.wal.check();
        let memory: usize = self.partitions.iter().flatten().map(|log| log.tail.memory()).sum();
        assert_eq!(memory, self.memory, "memory is accounted for");
        self.spares.check();
        self.cache.check();
        self.check_direct_writes();
        for log in self.partitions.iter().flatten().filter(|log| log.deleted.is_none()) {
            log.check();
            if let Some(dirty) = log.dirty {
                assert!(dirty > self.cycle.covered(), "what is covered is not dirty");
            }
        }
        assert!(self.flushes_out <= FLUSHES_MAX && self.removals_out <= REMOVALS_MAX);
        assert!(self.cuts_out <= self.flushes_out);
        assert!(self.pending.iter().zip(self.pending.iter().skip(1)).all(|(a, b)| a.lsn < b.lsn));
    }
}
