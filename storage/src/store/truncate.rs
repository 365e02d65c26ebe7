//! The truncations in progress. [`partition::truncate`](crate::partition) describes their steps.

use super::PartitionIx;
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use super::volume::Volume;
use crate::cut::CutFiles;
use crate::job::{Output, Work};
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::{FrameSink, PartitionLog, Target, Truncation};
use crate::wal::writer::CommitBuffer;
use crate::wal::{Frame, Lsn};

/// A step of a truncation that the rest of the volume has to follow.
pub(super) enum Progress {
    /// The frame is logged, and the log is truncated in memory.
    Logged {
        /// The new log end offset, or `None` if the log was truncated fully.
        end: Option<i64>,
        /// Bytes of tail memory.
        freed: usize,
    },
    /// The segment is damaged before the target. Nothing was truncated.
    Failed,
    /// The files are truncated too.
    Done {
        /// The last segment could not be shortened, so a roll was logged.
        has_rolled: bool,
    },
}

#[derive(Default)]
pub(super) struct Truncations {
    /// Oldest first. A log stays here until the next [`plan`](Self::plan) after its truncation has ended.
    queue: Vec<PartitionIx>,
    /// Those of the queue that give the volume's flushes full debt.
    urgent: Vec<PartitionIx>,
}

impl Truncations {
    pub fn request(&mut self, ix: PartitionIx, log: &mut PartitionLog, target: Target, is_urgent: bool) {
        assert!(log.truncation.is_none(), "one truncation of a partition at a time");
        assert!(log.deleted.is_none(), "a deleted partition is not truncated");
        log.truncation = Some(Truncation::Asked(target));
        self.queue.push(ix);
        self.urgent.extend(is_urgent.then_some(ix));
    }

    pub fn partitions(&self) -> &[PartitionIx] {
        &self.queue
    }

    pub fn has_urgent(&self) -> bool {
        !self.urgent.is_empty()
    }

    /// Advances every truncation as far as it can go.
    pub fn plan<B: CommitBuffer>(
        &mut self,
        logs: &mut Logs,
        volume: &mut Volume<B>,
    ) -> Vec<(PartitionIx, Progress)> {
        let is_pending = |ix: &PartitionIx| logs.live(*ix).is_some_and(|log| log.truncation.is_some());
        self.queue.retain(is_pending);
        self.urgent.retain(is_pending);
        let mut progress = Vec::new();
        for &ix in &self.queue {
            let log = &mut logs[ix];
            let is_in_use = volume.last_blocks.is_loading(ix) || volume.removals.has_segments_of(ix);
            let is_busy = log.flushing || log.has_direct_batches() || is_in_use;
            let is_settled =
                (log.coverage.capture.is_none() && !is_busy) || mutant::on(Mutant::TruncateUnsettled);
            match log.truncation {
                Some(Truncation::Asked(ref target)) if is_settled => {
                    let target = target.clone();
                    progress.extend(begin(ix, log, target, volume).map(|step| (ix, step)));
                }
                Some(Truncation::Logged(lsn, ref files)) => {
                    let is_durable = lsn <= volume.wal.durable() || mutant::on(Mutant::TruncateEarly);
                    let jobs = &mut volume.jobs;
                    if is_durable && !jobs.is_disk_full() && jobs.free_flush_slots() > 0 {
                        let files = files.clone();
                        truncate_files(ix, log, lsn, files, jobs);
                    }
                }
                _ => {}
            }
        }
        progress
    }
}

/// The search for the position to truncate at has ended.
pub(super) fn on_search_done(
    log: &mut PartitionLog,
    output: Output,
    sink: &mut impl FrameSink,
) -> Option<Progress> {
    assert!(matches!(log.truncation, Some(Truncation::Searching)), "the search was started");
    log.flushing = false;
    if log.deleted.is_some() {
        return None;
    }
    Some(match output {
        Output::Cut(point) if point.end < log.state.start => restart(log, log.state.start, sink),
        Output::Cut(point) => {
            let end = Some(point.end);
            let (lsn, files, freed) = log.cut(sink, point);
            set_logged(log, lsn, files);
            Progress::Logged { end, freed }
        }
        Output::Damaged(_) => {
            log.truncation = None;
            Progress::Failed
        }
        output => unreachable!("a search returns a position, not {output:?}"),
    })
}

/// The files are truncated, or the disk was full, or the rest of a sealed segment could not be copied.
pub(super) fn on_files_done<B: CommitBuffer>(
    ix: PartitionIx,
    log: &mut PartitionLog,
    output: &Output,
    volume: &mut Volume<B>,
) -> Option<Progress> {
    log.flushing = false;
    let Some(Truncation::Cutting(lsn, files)) = log.truncation.take() else {
        unreachable!("files are cut once the cut is logged")
    };
    if *output == Output::Full {
        log.truncation = Some(Truncation::Logged(lsn, files));
        return None;
    }
    if log.deleted.is_some() {
        return None;
    }
    let has_rolled = matches!(output, Output::Damaged(_) | Output::Uncut(_));
    if has_rolled {
        let (base, index) = log.roll_uncut(&mut volume.sink(ix));
        // All else of a seal is done: its file may be mapped, and is not touched again.
        let work = Work::WriteIndex { idx: layout::index_file(&log.key, base), index, is_sealed: false };
        volume.jobs.start(work, Out::Seal { partition: ix, base });
    }
    Some(Progress::Done { has_rolled })
}

fn begin<B: CommitBuffer>(
    ix: PartitionIx,
    log: &mut PartitionLog,
    target: Target,
    volume: &mut Volume<B>,
) -> Option<Progress> {
    match target {
        Target::Restart(start) => Some(restart(log, start, &mut volume.sink(ix))),
        Target::Seed(seed) => Some(log_restart(log, &seed.frame(), &mut volume.sink(ix))),
        // The log start may have moved meanwhile. A rewritten segment is never truncated.
        Target::Below(to) if to < log.state.start.max(log.state.compaction.rewritten_end) => {
            Some(restart(log, log.state.start, &mut volume.sink(ix)))
        }
        Target::Below(_) if volume.jobs.free_flush_slots() == 0 => None,
        Target::Below(to) => {
            volume.jobs.start(Work::FindCut(log.search(to)), Out::FindCut(ix));
            log.flushing = true;
            log.truncation = Some(Truncation::Searching);
            None
        }
    }
}

fn restart(log: &mut PartitionLog, start: i64, sink: &mut impl FrameSink) -> Progress {
    log_restart(log, &Frame::Restart { start }, sink)
}

fn log_restart(log: &mut PartitionLog, frame: &Frame<'_>, sink: &mut impl FrameSink) -> Progress {
    let (lsn, files, freed) = log.restart(sink, frame);
    set_logged(log, lsn, files);
    Progress::Logged { end: None, freed }
}

fn set_logged(log: &mut PartitionLog, lsn: Lsn, files: CutFiles) {
    log.truncation = Some(Truncation::Logged(lsn, files));
    log.direct.paused_until = lsn;
}

fn truncate_files(ix: PartitionIx, log: &mut PartitionLog, lsn: Lsn, files: CutFiles, jobs: &mut Jobs) {
    let mut work = files.clone();
    if mutant::on(Mutant::CutFilesKept) {
        work.remove.clear();
    }
    log.flushing = true;
    log.truncation = Some(Truncation::Cutting(lsn, files));
    jobs.start(Work::Cut(work), Out::Cut(ix));
}
