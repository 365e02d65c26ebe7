//! Completes the indexes of segments that an earlier process began.
//!
//! The index file of such a segment covers only a prefix of it, so the headers behind that have to be read. That can be
//! gigabytes for a volume. Scans therefore run one at a time, at a low priority, and nothing waits for them: a segment is
//! sealed without its index if need be. A scan only reads, and its result is dropped if the log's files have changed.

use super::PartitionIx;
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use crate::index::SegmentIndex;
use crate::job::{Output, Work};
use crate::layout;
use crate::partition::{OpenSegment, PartitionLog};
use hashbrown::HashMap;
use std::collections::VecDeque;

struct Scan {
    base: i64,
    /// The bytes that the earlier process wrote.
    bytes: u64,
    /// The log's count of truncations at the request.
    cuts: u64,
    /// The index of the other bytes, once the segment is sealed.
    sealed_rest: Option<SegmentIndex>,
}

/// The progress of the first scan in the queue.
#[derive(Default)]
enum Phase {
    #[default]
    Queued,
    Reading,
    /// The result waits until no job uses the log's files.
    Read(SegmentIndex),
    /// The index file of a sealed segment is being written.
    Writing,
}

#[derive(Default)]
pub(super) struct IndexScans {
    queue: VecDeque<PartitionIx>,
    scans: HashMap<PartitionIx, Scan, foldhash::fast::RandomState>,
    phase: Phase,
}

impl IndexScans {
    /// Queues the scan of the active segment, unless the log has one.
    pub fn request(&mut self, ix: PartitionIx, log: &PartitionLog) {
        self.entry(ix, log.cuts, &log.active);
    }

    /// Queues the scan of a segment that was sealed without its index.
    pub fn on_sealed(&mut self, ix: PartitionIx, cuts: u64, segment: OpenSegment) {
        let scan = self.entry(ix, cuts, &segment);
        scan.sealed_rest = Some(segment.index);
    }

    fn entry(&mut self, ix: PartitionIx, cuts: u64, segment: &OpenSegment) -> &mut Scan {
        self.scans.entry(ix).or_insert_with(|| {
            self.queue.push_back(ix);
            Scan { base: segment.base, bytes: segment.indexed_from, cuts, sealed_rest: None }
        })
    }

    /// Drops the scans that have not begun. Readers index those segments as far as they need.
    pub fn cancel_queued(&mut self) {
        for ix in self.queue.drain(self.queue.len().min(1)..) {
            self.scans.remove(&ix);
        }
    }

    /// The log whose index file is being written. Its segments must not be removed meanwhile.
    pub fn writing(&self) -> Option<PartitionIx> {
        self.queue.front().copied().filter(|_| matches!(self.phase, Phase::Writing))
    }

    /// Applies a result, and starts the next job. Returns the log whose open segment has got its index.
    pub fn plan(&mut self, logs: &mut Logs, jobs: &mut Jobs) -> Option<PartitionIx> {
        let mut indexed = None;
        while let (Some(&ix), Phase::Queued | Phase::Read(_)) = (self.queue.front(), &self.phase) {
            let scan = &self.scans[&ix];
            let Some(log) = logs.live_mut(ix).filter(|log| scan.is_current(log)) else {
                self.finish();
                continue;
            };
            let (base, bytes, idx) = (scan.base, scan.bytes, layout::index_file(&log.key, scan.base));
            match std::mem::replace(&mut self.phase, Phase::Reading) {
                Phase::Read(prefix) if log.flushing || log.holds_files_still() || log.directory.is_paused => {
                    self.phase = Phase::Read(prefix);
                    break;
                }
                Phase::Read(prefix) => match &scan.sealed_rest {
                    None => {
                        log.complete_index(base, prefix);
                        indexed = Some(ix);
                        self.finish();
                    }
                    Some(rest) => match prefix.continued(rest) {
                        Some(index) => {
                            (log.flushing, self.phase) = (true, Phase::Writing);
                            jobs.start(Work::WriteIndex { idx, index, is_sealed: true }, Out::IndexScan);
                        }
                        None => self.finish(),
                    },
                },
                _ => {
                    let log = layout::segment_file(&log.key, base);
                    jobs.start(Work::ScanIndex { log, idx, base, bytes }, Out::IndexScan);
                }
            }
        }
        indexed
    }

    /// Returns the log whose files the job has released.
    pub fn on_job_done(&mut self, logs: &mut Logs, output: Output) -> Option<PartitionIx> {
        if let Output::Index(prefix) = output {
            self.phase = Phase::Read(prefix);
            return None;
        }
        let released = self.writing();
        self.finish();
        released.inspect(|ix| logs[*ix].flushing = false)
    }

    fn finish(&mut self) {
        let ix = self.queue.pop_front().expect("a scan is in progress");
        self.scans.remove(&ix);
        self.phase = Phase::Queued;
    }
}

impl Scan {
    /// Whether the log still has the file: it was not truncated, moved, patched, compacted or expired.
    fn is_current(&self, log: &PartitionLog) -> bool {
        let is_open = log.rolled.iter().chain([&log.active]).any(|segment| segment.base == self.base);
        let is_sealed = log.sealed.binary_search_by_key(&self.base, |segment| segment.base).is_ok();
        log.cuts == self.cuts
            && (is_open || is_sealed)
            && log.state.compaction.segment(self.base).revision == 0
    }
}

#[cfg(test)]
mod tests {
    use crate::PartitionKey;
    use crate::disk::faulty::FaultyDisk;
    use crate::index::SegmentIndex;
    use crate::job::{Job, JobId};
    use crate::layout::index_file;
    use crate::store::life::Life;
    use crate::store::{LogSettings, PartitionIx};
    use std::path::Path;
    use uuid::Uuid;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic: Uuid::from_u128(1), partition }
    }

    /// Restarts three logs of 5 batches, just before their first index file is due, and appends 5 more.
    fn restart(disk: &FaultyDisk) -> (Life<'_>, [PartitionIx; 3]) {
        let start = |batch_bytes: usize| {
            let mut life = Life::start(disk);
            let settings = LogSettings { segment_bytes: 4 << 20, ..LogSettings::default() };
            let logs = [0, 1, 2].map(|partition| life.open(key(partition), settings));
            logs.iter().for_each(|ix| _ = life.store.must_wait(*ix));
            life.settle();
            (0..5).for_each(|_| logs.iter().for_each(|ix| assert!(life.append(*ix, batch_bytes))));
            (life, logs)
        };
        start(26_000).0.settle();
        start(500)
    }

    /// Runs everything else, and returns the scans that were started.
    fn hold_scans(life: &mut Life<'_>) -> Vec<(JobId, Job)> {
        let mut scans = Vec::new();
        life.store.begin_checkpoint();
        loop {
            let has_committed = life.commit();
            match life.store.next_job() {
                Some((id, job)) if job.name() == "scan index" => scans.push((id, job)),
                Some((id, job)) => life.run(id, job),
                None if has_committed => {}
                None => return scans,
            }
        }
    }

    /// The end offset of the first segment's index file, and whether that is a sealed segment's.
    fn stored(directory: &Path, partition: i32) -> Option<(i64, bool)> {
        let bytes = std::fs::read(directory.join(index_file(&key(partition), 0))).ok()?;
        SegmentIndex::decode_any(&bytes).ok().map(|(index, is_sealed)| (index.end_offset(), is_sealed))
    }

    #[test]
    fn writes_seals_and_checkpoints_do_not_wait_for_a_scan() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let (mut life, logs) = restart(&disk);
        let mut scans = hold_scans(&mut life);
        for ix in &logs[..2] {
            life.store.roll(*ix);
            assert!(life.append(*ix, 500));
        }
        scans.extend(hold_scans(&mut life));
        assert_eq!(scans.len(), 1, "one at a time");
        assert!(!life.store.is_dirty() && !life.store.is_checkpointing());
        assert_eq!(logs.map(|ix| life.store.log(ix).sealed.len()), [1, 1, 0]);
        assert_eq!(life.read(logs[1], 7, 1).unwrap(), 8);
        scans.into_iter().for_each(|(id, job)| life.run(id, job));
        life.settle();
        let files = [0, 1, 2].map(|partition| stored(directory.path(), partition));
        assert!(matches!(files, [Some((10, true)), Some((10, true)), Some((9.., false))]), "{files:?}");
    }

    #[test]
    fn a_stop_waits_for_one_scan_at_most() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let (mut life, _) = restart(&disk);
        let (id, scan) = hold_scans(&mut life).pop().unwrap();
        assert!(!life.store.write_out());
        life.run(id, scan);
        assert!(hold_scans(&mut life).is_empty() && life.store.write_out());
    }

    #[test]
    fn the_scan_of_a_truncated_or_expired_segment_leaves_no_index() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let (mut life, logs) = restart(&disk);
        logs.iter().for_each(|ix| life.store.roll(*ix));
        let (id, scan) = hold_scans(&mut life).pop().unwrap();
        life.run(id, scan);
        assert!(life.store.truncate(logs[0], 2));
        life.store.advance_start(logs[1], 10);
        life.settle();
        let files = [0, 1, 2].map(|partition| stored(directory.path(), partition));
        assert!(matches!(files, [None | Some((..=2, false)), None, Some((10, true))]), "{files:?}");
    }
}
