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
//!
//! | Scope | File | Owns |
//! |---|---|---|
//! | shard | `logs` | the open partitions and their handles |
//! | | `memory`, `cache` | tail memory and its eviction; the backlog cache |
//! | | `moves`, `shard_moves` | moves of logs between volumes, and between shards |
//! | data directory | `volume` | the WAL, the appends in flight, and all parts below |
//! | | `jobs` | blocking jobs and their limits; the pause after a full disk |
//! | | `flush`, `direct` | background and direct writes of segments |
//! | | `gather` | batches that wait for their partition's turn, while the drive is short of time |
//! | | `cycle` | checkpoints |
//! | | `truncate`, `removal` | truncation and removal of files |
//! | | `reuse` | expired segments that wait to be overwritten |
//! | | `last_block` | reads that an append waits for; offline logs |
//! | | `space`, `format` | the share of the disk; the directory's format |
//!
//! This file has the methods that drive a store. Those on one log are in `write`, `read` (with `search`), `compaction`, `repair` and
//! `transactions`. A store has one *volume* for each data directory, and `view` has the methods on one of them. `open` and the
//! methods of `Store` that expose a WAL mean the first volume.

mod cache;
mod compaction;
mod cycle;
#[cfg(test)]
mod damage_tests;
mod direct;
#[cfg(test)]
pub(crate) mod fixture;
mod flush;
mod gather;
mod index_scans;
mod jobs;
mod last_block;
#[cfg(test)]
pub(crate) mod life;
mod logs;
mod memory;
mod moves;
mod read;
mod removal;
mod repair;
mod reuse;
mod search;
mod shard_moves;
mod space;
mod transactions;
mod truncate;
mod view;
mod volume;
mod write;

use crate::PartitionKey;
use crate::checkpoint::PartitionState;
use crate::job::{Job, JobId, Output};
use crate::partition::PartitionLog;
pub use crate::partition::ReusePolicy;
pub use crate::partition::{Appended, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, LogSettings, TailRead};
use crate::random::SplitMix;
pub use crate::volume_ix::VolumeIx;
use crate::wal::format::FileUse;
use crate::wal::writer::{CommitBuffer, Submission, WalSettings, WalWriter};
pub use cache::BacklogCache;
pub use cycle::DELTAS_MAX;
pub use direct::{DIRECT_RUN_BYTES, DIRECT_WRITES_MAX};
pub use gather::{AppendTotals, Pace, TURN_RUNS_MAX, TurnSize};
use logs::Logs;
pub use logs::PRODUCERS_KEPT_MS;
use memory::TailMemory;
use moves::Moves;
pub use moves::{MOVE_PIECE_BYTES, MovePhase, MoveStatus};
pub use reuse::StartCause;
pub use search::SearchError;
pub use search::TimeSearch;
pub use shard_moves::MovingLogs;
pub use space::DiskUsage;
use std::collections::{BTreeSet, VecDeque};
pub use view::{VolumeMut, VolumeRef};
pub use volume::ClosedLog;
use volume::Volume;

/// Jobs that write, seal, index or cut segments and may be out at once.
pub const FLUSHES_MAX: usize = 8;
/// Removals that may be out at once, apart from those: one step of what is deleted, and one file of the WAL. Fewer than a
/// shard has helper threads.
pub const REMOVALS_MAX: usize = 2;
/// Jobs that may sync files for a checkpoint at once, apart from those: there may be thousands of files.
pub const SYNCS_MAX: usize = 6;
/// After how long a job that found the disk full is tried again, ms.
const RETRY_FULL_AFTER_MS: u64 = 250;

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
    /// The unit of segment writes, in whole blocks. A job writes a few units, and more if flushes lag.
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
    /// The block that appending waited for is there, or the state of the log's move has changed.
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

/// The state that belongs to no data directory.
struct ShardState {
    logs: Logs,
    memory: TailMemory,
    events: VecDeque<Event>,
    now_ms: u64,
    random: SplitMix,
}

impl ShardState {
    fn evict(&mut self, changed: PartitionIx) {
        self.memory.evict(&mut self.logs, changed);
    }
}

/// See the module's documentation.
pub struct Store<B> {
    shard: ShardState,
    volumes: Vec<Volume<B>>,
    /// The volumes take turns at [`next_job`](Self::next_job).
    last_polled: usize,
    moves: Moves,
    /// The logs that may have segments on the disk that compaction has replaced.
    with_replaced: BTreeSet<PartitionIx>,
    aborted_ranges_per_file: usize,
}

impl<B: CommitBuffer> Store<B> {
    /// The store of a shard after recovery. `seed` is random: use ids and the jitter of
    /// segments' age are drawn from it.
    #[must_use]
    pub fn new(settings: StoreSettings, state: StoreState, seed: u64) -> Store<B> {
        let shard = ShardState {
            logs: Logs::default(),
            memory: TailMemory::new(settings.memory_bytes),
            events: VecDeque::new(),
            now_ms: 0,
            random: SplitMix::new(seed),
        };
        Store {
            shard,
            volumes: vec![Volume::new(VolumeIx::FIRST, &settings, state)],
            last_polled: 0,
            moves: Moves::default(),
            with_replaced: BTreeSet::new(),
            aborted_ranges_per_file: transactions::ABORTED_RANGES_PER_FILE,
        }
    }

    /// Adds a recovered data directory. The memory stays that of [`new`](Self::new), for all volumes together.
    pub fn add_volume(&mut self, settings: StoreSettings, state: StoreState) -> VolumeIx {
        let ix = VolumeIx(u16::try_from(self.volumes.len()).expect("data directories are bounded"));
        self.volumes.push(Volume::new(ix, &settings, state));
        self.volumes.iter_mut().for_each(|volume| volume.cycle.expects_reopening = true);
        self.shard.memory.volumes = self.volumes.len();
        ix
    }

    /// All volumes.
    pub fn volumes(&self) -> impl ExactSizeIterator<Item = VolumeIx> + Clone + use<B> {
        (0..self.volumes.len() as u16).map(VolumeIx)
    }

    /// One volume.
    #[must_use]
    pub fn volume(&self, volume: VolumeIx) -> VolumeRef<'_, B> {
        VolumeRef { volume: &self.volumes[volume.index()], shard: &self.shard }
    }

    /// One volume, for changing it.
    pub fn volume_mut(&mut self, volume: VolumeIx) -> VolumeMut<'_, B> {
        VolumeMut { volume: &mut self.volumes[volume.index()], shard: &mut self.shard }
    }

    /// Opens a partition of this shard: what recovery found of it, or an empty one. No I/O.
    pub fn open(&mut self, key: PartitionKey, settings: LogSettings) -> PartitionIx {
        self.shard.logs.find(&key).unwrap_or_else(|| self.volumes[0].open(&mut self.shard, key, settings))
    }

    /// Whether there is anything of a partition: it is open, or recovery found it.
    #[must_use]
    pub fn holds(&self, key: &PartitionKey) -> bool {
        self.shard.logs.find(key).is_some()
            || self.volumes.iter().any(|volume| volume.cycle.has_unopened(key))
    }

    /// The next commit to write.
    pub fn next_commit(&mut self) -> Option<Submission<B>> {
        self.volumes[0].next_commit()
    }

    /// The path of a file of the WAL.
    #[must_use]
    pub fn wal_path(&self, file: u32) -> String {
        self.volumes[0].wal_path(file)
    }

    /// The disk has a commit.
    pub fn commit_written(&mut self, commit: u64) {
        self.volumes[0].commit_written(&mut self.shard, commit);
    }

    /// The next blocking job to do.
    pub fn next_job(&mut self) -> Option<(JobId, Job)> {
        if !self.moves.is_empty() {
            self.moves.plan(&mut self.shard, &mut self.volumes);
        }
        for _ in 0..self.volumes.len() {
            self.last_polled =
                if self.last_polled + 1 < self.volumes.len() { self.last_polled + 1 } else { 0 };
            let volume = &mut self.volumes[self.last_polled];
            volume.plan_jobs(&mut self.shard);
            if let Some(job) = volume.jobs.pop() {
                return Some(job);
            }
        }
        None
    }

    /// A job is done.
    pub fn job_done(&mut self, id: JobId, output: Output) {
        let is_full = matches!(output, Output::Full);
        self.volumes[VolumeIx::of_job(id).index()].job_done(&mut self.shard, id, output);
        if !self.moves.is_empty() {
            self.moves.on_job_done(&mut self.shard, &mut self.volumes, id, is_full);
        }
    }

    /// The next event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.shard.events.pop_front()
    }

    /// Time passed. `now_ms` is monotone.
    pub fn tick(&mut self, now_ms: u64) {
        assert!(now_ms >= self.shard.now_ms, "the clock is monotone");
        self.shard.now_ms = now_ms;
        self.volumes.iter_mut().for_each(|volume| volume.tick(&mut self.shard));
    }

    /// When [`tick`](Self::tick) is wanted next, if nothing else happens before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        // A move can change its phase in `next_job`, after the caller has taken the events.
        if !self.moves.is_empty() && !self.shard.events.is_empty() {
            return Some(self.shard.now_ms);
        }
        self.volumes.iter().filter_map(|volume| volume.next_deadline(self.shard.now_ms)).min()
    }

    /// Begins a checkpoint now, unless one is under way.
    pub fn begin_checkpoint(&mut self) {
        self.volumes.iter_mut().for_each(|volume| volume.begin_checkpoint(&mut self.shard));
    }

    /// Whether a checkpoint is under way.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.volumes.iter().any(|volume| volume.cycle.is_active())
    }

    /// Whether a checkpoint has something to do.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.volumes.iter().any(|volume| volume.cycle.is_dirty())
    }

    /// Has all that was appended put in checkpoints, before the process ends. One that is under way lacks what came after it
    /// began, so another one may follow. Returns whether that is done; it is asked again until then.
    pub fn write_out(&mut self) -> bool {
        self.moves.is_stopping = true;
        let mut is_done = true;
        for volume in &mut self.volumes {
            is_done &= volume.write_out(&mut self.shard);
        }
        is_done
    }

    /// After [`write_out`](Self::write_out): ends each WAL so that the next start reads almost none of it. Call it until it
    /// returns true, and carry out commits and jobs meanwhile. It leaves out a full volume. Appends remain safe at any time.
    pub fn close_wals(&mut self) -> bool {
        let mut is_done = true;
        for volume in &mut self.volumes {
            is_done &= volume.close_wal(&mut self.shard);
        }
        is_done
    }

    /// Forgets the producers that have written nothing for `expiration_ms`. While more than `wanted` are left, it halves that
    /// time, down to [`PRODUCERS_KEPT_MS`].
    pub fn expire_producers(&mut self, wall_ms: i64, expiration_ms: u64, wanted: usize) {
        self.shard.logs.expire_producers(wall_ms, expiration_ms, wanted);
    }

    /// Bounds the producers of a replica that catches up. It copies those of a log's whole history within minutes, and only
    /// their records' timestamps tell when they wrote.
    #[inline]
    pub fn expire_copied_producers(&mut self, ix: PartitionIx, wall_ms: i64) {
        if self.producers(ix).len() > logs::COPIED_PRODUCERS_MAX {
            let state = &mut self.log_mut(ix).state;
            state.keep_transactional_producers();
            let timestamp = wall_ms.saturating_sub_unsigned(PRODUCERS_KEPT_MS);
            state.producers.expire_by_records(logs::COPIED_PRODUCERS_MAX, timestamp);
        }
    }

    /// The wall clock has jumped ahead by `ms`. No producer expires earlier for that.
    pub fn postpone_producers(&mut self, ms: i64) {
        self.shard.logs.postpone_producers(ms);
    }

    /// The WAL's machine, for its figures.
    #[must_use]
    pub fn wal(&self) -> &WalWriter<B> {
        &self.volumes[0].wal
    }

    /// Bytes of memory that tail chunks use.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.shard.memory.used()
    }

    /// Whether blocking jobs are out or waiting.
    #[must_use]
    pub fn has_jobs_out(&self) -> bool {
        self.volumes.iter().any(|volume| !volume.jobs.is_idle())
    }

    /// Whether any disk has no room for something that must be written.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.volumes.iter().any(|volume| volume.jobs.is_disk_full())
    }

    /// How many partitions are offline.
    #[must_use]
    pub fn offline(&self) -> usize {
        self.volumes.iter().map(|volume| volume.last_blocks.offline_count(&self.shard.logs)).sum()
    }

    /// The cache that takes the evicted chunks.
    #[must_use]
    pub fn backlog_cache(&self) -> &BacklogCache {
        &self.shard.memory.cache
    }

    /// The same, for resizing it.
    pub fn backlog_cache_mut(&mut self) -> &mut BacklogCache {
        &mut self.shard.memory.cache
    }

    /// While this is set, runs grow instead of starting on an idle disk. Ask for jobs again after clearing it.
    pub fn let_runs_grow(&mut self, may_grow: bool) {
        self.volumes.iter_mut().for_each(|volume| volume.direct.runs_may_grow = may_grow);
    }

    /// Whether a run waits for its direct write.
    #[must_use]
    #[inline]
    pub fn has_waiting_runs(&self) -> bool {
        self.volumes.iter().any(|volume| volume.direct.has_waiting_runs())
    }

    /// Bytes of all direct writes so far.
    #[must_use]
    pub fn direct_bytes(&self) -> u64 {
        self.volumes.iter().map(|volume| volume.direct.bytes_total()).sum()
    }

    /// How many segments have taken the file of an expired one.
    #[must_use]
    pub fn segments_reused(&self) -> u64 {
        self.volumes.iter().map(|volume| volume.reuse.segments_total).sum()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.moves.check(&self.shard);
        self.shard.memory.check(&self.shard.logs);
        self.volumes.iter().for_each(|volume| volume.check(&self.shard.logs));
    }

    pub(crate) fn log(&self, ix: PartitionIx) -> &PartitionLog {
        &self.shard.logs[ix]
    }

    pub(crate) fn log_mut(&mut self, ix: PartitionIx) -> &mut PartitionLog {
        &mut self.shard.logs[ix]
    }

    fn volume_and_log(&mut self, ix: PartitionIx) -> (&mut Volume<B>, &mut PartitionLog) {
        let log = &mut self.shard.logs[ix];
        (&mut self.volumes[log.directory.volume.index()], log)
    }
}
