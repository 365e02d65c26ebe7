//! A volume's blocking jobs: those that wait for the shell, those in progress, and the pause after a full disk.

use super::flush::Write;
use super::removal::Step;
use super::{FLUSHES_MAX, PartitionIx, REMOVALS_MAX, RETRY_FULL_AFTER_MS, VolumeIx};
use crate::PartitionKey;
use crate::job::moving::MoveWork;
use crate::job::{Job, JobId, Output, Work};
use crate::partition::SpareFile;
use crate::transactions::AbortedFile;
use crate::wal::Lsn;
use crate::wal::files::FileRequest;
use hashbrown::HashMap;
use std::collections::VecDeque;

/// What an outstanding job is for.
pub(super) enum Out {
    PrepareWal(FileRequest),
    Writes(Vec<Write>),
    /// A direct write, by the first frame of its run.
    Direct(Lsn),
    Allocate {
        partition: PartitionIx,
        base: i64,
        to: u64,
    },
    Reuse {
        partition: PartitionIx,
        base: i64,
        spare: SpareFile,
    },
    Seal {
        partition: PartitionIx,
        base: i64,
    },
    KeepIndex(PartitionIx),
    IndexScan,
    WriteAborted(PartitionIx, AbortedFile),
    SwapPatch(PartitionIx),
    Cycle,
    Remove(Step),
    ReadBlock {
        partition: PartitionIx,
        base: i64,
    },
    FindCut(PartitionIx),
    Cut(PartitionIx),
    RemoveWal(u32),
    Move,
    ShardMove(PartitionKey),
}

impl Out {
    /// Whether it counts among the flushes: those have a limit of their own, and so does what cuts files.
    pub fn is_flush(&self) -> bool {
        use Out::{Allocate, Cut, FindCut, KeepIndex, Reuse, Seal, Writes};
        matches!(
            self,
            Writes(_) | Allocate { .. } | Reuse { .. } | Seal { .. } | KeepIndex(_) | FindCut(_) | Cut(_)
        )
    }

    /// Whether it is one of those that cut logs.
    fn is_cut(&self) -> bool {
        matches!(self, Out::FindCut(_) | Out::Cut(_))
    }

    fn is_removal(&self) -> bool {
        matches!(self, Out::Remove(_) | Out::RemoveWal(_))
    }
}

#[derive(Default)]
pub(super) struct Jobs {
    /// Started, and not yet taken by the shell.
    queue: VecDeque<(JobId, Job)>,
    /// Started, and not yet done.
    outstanding: HashMap<JobId, Out, foldhash::fast::RandomState>,
    next_id: JobId,
    /// Outstanding jobs that count against [`FLUSHES_MAX`].
    flushes: usize,
    /// Those among them that truncate logs.
    truncations: usize,
    removals: usize,
    /// When jobs that need disk space resume, if one has found the disk full.
    retry_ms: Option<u64>,
}

impl Jobs {
    pub fn new(volume: VolumeIx) -> Jobs {
        Jobs { next_id: volume.first_job(), ..Jobs::default() }
    }

    pub fn start(&mut self, work: Work, out: Out) {
        let id = self.next_id;
        self.next_id += 1;
        self.flushes += usize::from(out.is_flush());
        self.truncations += usize::from(out.is_cut());
        self.removals += usize::from(out.is_removal());
        self.outstanding.insert(id, out);
        self.queue.push_back((id, Job(work)));
    }

    pub fn start_move(&mut self, work: MoveWork, is_urgent: bool) -> JobId {
        self.start(Work::Move { work, is_urgent }, Out::Move);
        self.next_id - 1
    }

    #[inline]
    pub fn pop(&mut self) -> Option<(JobId, Job)> {
        self.queue.pop_front()
    }

    /// Ends a job, and returns what it was for.
    pub fn finish(&mut self, id: JobId, output: &Output, now_ms: u64) -> Out {
        let out = self.outstanding.remove(&id).expect("a job that is out");
        self.flushes -= usize::from(out.is_flush());
        self.truncations -= usize::from(out.is_cut());
        self.removals -= usize::from(out.is_removal());
        // An allocation for direct writes is optional, and far larger than what has to be written. A move fails instead.
        if matches!(output, Output::Full | Output::FullFor(_))
            && !matches!(out, Out::Allocate { .. } | Out::Move)
        {
            self.retry_ms = Some(now_ms + RETRY_FULL_AFTER_MS);
        }
        out
    }

    pub fn is_idle(&self) -> bool {
        self.outstanding.is_empty()
    }

    /// Whether a job writes, allocates, seals or indexes a segment.
    pub fn is_writing(&self) -> bool {
        self.flushes > self.truncations
    }

    pub fn is_truncating(&self) -> bool {
        self.truncations > 0
    }

    /// How many more jobs may write or truncate segments.
    pub fn free_flush_slots(&self) -> usize {
        FLUSHES_MAX.saturating_sub(self.flushes)
    }

    pub fn is_disk_full(&self) -> bool {
        self.retry_ms.is_some()
    }

    #[inline]
    pub fn tick(&mut self, now_ms: u64) {
        self.retry_ms = self.retry_ms.filter(|retry_ms| now_ms < *retry_ms);
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.retry_ms
    }

    pub fn check(&self) {
        assert!(self.flushes <= FLUSHES_MAX && self.removals <= REMOVALS_MAX);
        assert!(self.truncations <= self.flushes);
        assert!(self.queue.iter().all(|(id, _)| self.outstanding.contains_key(id)));
    }
}
