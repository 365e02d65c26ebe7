//! Direct writes: when they start, and which commits wait for them.
//!
//! A *run* is the direct batches that one segment has waiting. A job writes it durably. The commit with its frames is written
//! beside it, so that both share a cache flush, and counts as durable once both are done. Recovery therefore checks the batches
//! that no later commit states as durable. [`partition::direct`](crate::partition) decides which batches go direct.
//!
//! ```text
//! appended --due--> run and commit submitted --both done--> durable
//! ```
//!
//! Runs are due as soon as no direct write is in progress, or one of them is large. Until then they grow.

use super::PartitionIx;
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use crate::disk::block_ceil;
use crate::job::Work;
use crate::layout;
use crate::partition::{DIRECT_BATCH_BYTES_MIN, PartitionLog};
use crate::wal::Lsn;
use crate::wal::mutant::{self, Mutant};
use crate::wal::writer::{CommitBuffer, WalWriter};
use std::collections::VecDeque;

/// The size from which a run is cheaper to write directly, with a sync of its own, than to write twice.
pub const DIRECT_RUN_BYTES: u64 = 128 << 10;
/// A run this many times as large gains little by growing, and starts beside those in progress.
const LARGE_RUN_FACTOR: u64 = 8;
/// Direct writes in progress at once.
pub const DIRECT_WRITES_MAX: usize = 32;
/// A checkpoint is due after this many times as many direct bytes as logged bytes.
const CHECKPOINT_FACTOR: u64 = 4;

/// A run whose write has not started.
struct Run {
    first_lsn: Lsn,
    partition: PartitionIx,
    segment: i64,
}

/// The direct writes of a volume.
pub(super) struct DirectWrites {
    /// The size from which a run is written directly.
    pub run_bytes: u64,
    /// In LSN order, one at most for each segment.
    waiting: VecDeque<Run>,
    /// Runs that begin at or before this frame start as soon as they can.
    due_lsn: Lsn,
    /// More appends may follow at once, so small runs are not due yet.
    pub runs_may_grow: bool,
    /// The first frame of each write in progress.
    in_progress: Vec<Lsn>,
    /// A run is due, and its segment is being written in the background.
    waits_for_flush: bool,
    /// Partitions that share the space for preallocation. Idle partitions must not keep busy ones from direct writes.
    shares: usize,
    bytes_total: u64,
    /// `bytes_total` when the last checkpoint began.
    bytes_checkpointed: u64,
}

impl DirectWrites {
    pub fn new() -> DirectWrites {
        DirectWrites {
            run_bytes: DIRECT_RUN_BYTES,
            waiting: VecDeque::new(),
            due_lsn: 0,
            runs_may_grow: false,
            in_progress: Vec::new(),
            waits_for_flush: false,
            shares: 0,
            bytes_total: 0,
            bytes_checkpointed: 0,
        }
    }

    pub fn partition_deleted(&mut self, log: &PartitionLog) {
        self.shares -= usize::from(log.direct.has_share);
    }

    pub fn checkpoint_begins(&mut self) {
        self.bytes_checkpointed = self.bytes_total;
    }

    /// The first frame whose batch is not synced.
    fn first_unsynced(&self) -> Option<Lsn> {
        let waiting = self.waiting.front().map(|run| run.first_lsn);
        let in_progress = self.in_progress.iter().filter(|_| !mutant::on(Mutant::CommitBeforeDirectWrite));
        in_progress.copied().chain(waiting).min()
    }

    fn hold_commits<B: CommitBuffer>(&self, wal: &mut WalWriter<B>) {
        wal.hold_from(self.waiting.front().map(|run| run.first_lsn), self.first_unsynced());
    }

    pub fn bytes_total(&self) -> u64 {
        self.bytes_total
    }

    pub fn shares(&self) -> usize {
        self.shares
    }

    /// Counts the next batch of a log, and returns whether it may go direct. The log then has a share of the preallocation.
    #[inline]
    pub fn admit(&mut self, log: &mut PartitionLog, size: u64) -> bool {
        // Overwriting beside the commit needs neither a metadata write nor a flush of its own, so smaller runs pay.
        let is_cheap = log.active.reused_bytes > 0;
        let run_bytes = if is_cheap { (3 * self.run_bytes).div_ceil(8) } else { self.run_bytes };
        let is_large = size >= DIRECT_BATCH_BYTES_MIN && log.has_large_runs(size, run_bytes);
        if is_large {
            self.give_share(log);
        }
        is_large
    }

    /// Gives a log with large runs a share of the preallocation.
    pub fn give_share(&mut self, log: &mut PartitionLog) {
        let had_share = std::mem::replace(&mut log.direct.has_share, true);
        self.shares += usize::from(!had_share);
    }

    /// Begins a run with the next frame.
    pub fn begin_run<B: CommitBuffer>(
        &mut self,
        partition: PartitionIx,
        segment: i64,
        wal: &mut WalWriter<B>,
    ) {
        // Earlier frames need not wait for this run, unless their own runs are still growing.
        if self.waiting.back().is_none_or(|run| run.first_lsn <= self.due_lsn) {
            wal.close_commit();
        }
        self.waiting.push_back(Run { first_lsn: wal.next_lsn(), partition, segment });
        self.hold_commits(wal);
    }

    /// The next frame holds gathered batches, which have waited already. Their write starts as soon as it can, together with
    /// those of the same commit.
    pub fn begin_due_run<B: CommitBuffer>(
        &mut self,
        partition: PartitionIx,
        log: &PartitionLog,
        wal: &mut WalWriter<B>,
    ) {
        self.due_lsn = wal.next_lsn();
        if log.active.direct_run_bytes() == 0 {
            self.waiting.push_back(Run { first_lsn: wal.next_lsn(), partition, segment: log.active.base });
            self.hold_commits(wal);
        }
    }

    /// Frame `lsn` is a direct batch of `size` bytes at the end of the log's active segment.
    pub fn on_appended(&mut self, log: &PartitionLog, lsn: Lsn, size: u64) {
        // Only once for each run: while a large run waits, each of its batches would make all small runs due.
        let large_bytes = LARGE_RUN_FACTOR * self.run_bytes;
        if (large_bytes..large_bytes + block_ceil(size)).contains(&log.active.direct_run_bytes()) {
            self.due_lsn = lsn;
        }
    }

    /// Starts the writes of the runs that are due.
    pub fn plan<B: CommitBuffer>(&mut self, logs: &mut Logs, wal: &mut WalWriter<B>, jobs: &mut Jobs) {
        if self.in_progress.is_empty() && !self.runs_may_grow {
            self.due_lsn = wal.next_lsn() - 1;
        }
        let mut at = 0;
        while self.in_progress.len() < DIRECT_WRITES_MAX
            && let Some(&Run { first_lsn, partition, segment }) = self.waiting.get(at)
            && first_lsn <= self.due_lsn
        {
            let log = &mut logs[partition];
            let Some((position, parts)) = log.start_direct_write(segment) else {
                at += 1;
                continue;
            };
            let path = layout::segment_file(&log.key, segment);
            self.waiting.remove(at);
            self.in_progress.push(first_lsn);
            self.bytes_total += parts.iter().map(|part| part.len() as u64).sum::<u64>();
            self.hold_commits(wal);
            jobs.start(Work::WriteDirect { path, position, parts }, Out::Direct(first_lsn));
        }
        self.waits_for_flush = at > 0;
    }

    #[inline]
    pub fn has_waiting_runs(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn waits_for_flush(&self) -> bool {
        self.waits_for_flush
    }

    /// The run that begins with this frame is synced.
    pub fn on_synced<B: CommitBuffer>(&mut self, first_lsn: Lsn, wal: &mut WalWriter<B>) {
        self.in_progress.retain(|lsn| *lsn != first_lsn);
        self.hold_commits(wal);
        wal.advance();
    }

    /// Whether a checkpoint is due for the direct writes since the last one. They need no room in the WAL, but the index of
    /// an open segment is saved only up to a checkpoint, and the first read after a crash scans the rest.
    pub fn wants_checkpoint(&self, checkpoint_bytes: u64) -> bool {
        let bytes = self.bytes_total - self.bytes_checkpointed;
        bytes / CHECKPOINT_FACTOR >= checkpoint_bytes
    }

    pub fn check<'a>(&self, logs: impl Iterator<Item = &'a PartitionLog>, durable: Lsn) {
        let DirectWrites { waiting, in_progress, .. } = self;
        assert!(in_progress.len() <= DIRECT_WRITES_MAX);
        assert!(waiting.iter().is_sorted_by_key(|run| run.first_lsn));
        let open = logs.flat_map(|log| log.rolled.iter().chain([&log.active]));
        assert_eq!(open.filter(|segment| segment.direct_run_bytes() > 0).count(), waiting.len());
        assert!(self.first_unsynced().is_none_or(|lsn| lsn > durable));
    }
}

#[cfg(test)]
mod tests;
