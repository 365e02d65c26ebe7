//! Background writes of segments: which log is next, and how many jobs run at once. The I/O scheduler paces them.

use super::index_scans::IndexScans;
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use super::{FLUSHES_MAX, PartitionIx};
use crate::background::Debt;
use crate::job::{First, SegmentWrite, Work};
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::{Capture, FlushStep, PartitionLog};
use crate::snapshot;
use std::collections::VecDeque;

/// Bytes of one partition that an urgent job writes at most.
const WRITE_BYTES_MAX: u64 = 4 << 20;
/// Other jobs, and those for several segments, write this many units at most. A direct write of the same segment has to wait
/// for the whole job.
const JOB_UNITS: u64 = 4;

/// An outstanding write to one segment.
pub(super) struct Write {
    pub partition: PartitionIx,
    pub base: i64,
    pub to: u64,
    pub allocate: u64,
}

/// What decides how many jobs write segments.
pub(super) struct Pressure {
    pub debt: Debt,
    /// No commit has come for a while, or none can.
    pub is_disk_idle: bool,
    pub has_truncations: bool,
    /// Batches are gathered. A partition's runs are logged while a job writes its segment, so jobs must be few and short.
    pub is_gathering: bool,
    /// Bytes that one segment may preallocate at a time.
    pub preallocation_max: u64,
}

pub(super) struct Flushes {
    /// Logs with full chunks or rolled segments.
    due: VecDeque<PartitionIx>,
    /// Logs that have to be written only for a checkpoint.
    captured: VecDeque<PartitionIx>,
    job_bytes: u64,
}

impl Flushes {
    pub fn new(write_bytes: u64) -> Flushes {
        Flushes { due: VecDeque::new(), captured: VecDeque::new(), job_bytes: JOB_UNITS * write_bytes }
    }

    pub fn enqueue(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        let is_queued = std::mem::replace(&mut log.queues.flush, true);
        if is_urgent(log) {
            if is_queued && let Some(at) = self.due.iter().position(|queued| *queued == ix) {
                self.due.remove(at);
            }
            self.due.push_front(ix);
        } else if !is_queued {
            self.due.push_back(ix);
        }
    }

    /// Queues the log if it has anything to flush.
    pub fn resume(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        if log.wants_flush() {
            self.enqueue(ix, log);
        }
    }

    pub fn enqueue_captured(&mut self, ix: PartitionIx) {
        self.captured.push_back(ix);
    }

    /// The log has moved to another volume.
    pub fn forget(&mut self, ix: PartitionIx) {
        self.due.retain(|other| *other != ix);
        self.captured.retain(|other| *other != ix);
    }

    pub fn has_waiting(&self) -> bool {
        !self.due.is_empty() || !self.captured.is_empty()
    }

    /// Starts jobs, for full chunks first. They run one at a time for as long as that keeps up.
    pub fn plan(&mut self, logs: &mut Logs, jobs: &mut Jobs, scans: &mut IndexScans, pressure: &Pressure) {
        assert!(!jobs.is_disk_full(), "writes pause while the disk is full");
        let slots = if pressure.is_gathering { pressure.debt.ratio() * FLUSHES_MAX as f64 } else { f64::MAX };
        let lags = |jobs: &Jobs| {
            pressure.debt > Debt::NONE && ((FLUSHES_MAX - jobs.free_flush_slots()) as f64) < slots
        };
        while let Some(&next) = self.due.front() {
            let is_awaited = logs.get(next).is_some_and(is_urgent);
            let are_many = pressure.is_disk_idle && self.due.len() > FLUSHES_MAX;
            let Some(most) = self.allowance(jobs, pressure, lags(jobs) || are_many || is_awaited) else {
                break;
            };
            start_next(&mut self.due, logs, jobs, scans, (most, self.job_bytes), pressure);
        }
        while !self.captured.is_empty() {
            let Some(most) = self.allowance(jobs, pressure, lags(jobs)) else { break };
            start_next(&mut self.captured, logs, jobs, scans, (most, self.job_bytes), pressure);
        }
    }

    /// The bytes that one more job may write, if one may start.
    ///
    /// One slot is reserved while truncations wait and none runs. On a full disk, failing writes would otherwise take all
    /// slots at each retry, although a truncation may free the space that they need. The other slots go to writes first:
    /// the WAL would fill up behind hundreds of truncations.
    fn allowance(&self, jobs: &Jobs, pressure: &Pressure, is_urgent: bool) -> Option<u64> {
        let reserved = usize::from(pressure.has_truncations && !jobs.is_truncating());
        let may_start = jobs.free_flush_slots() > reserved && (is_urgent || !jobs.is_writing());
        may_start.then_some(if is_urgent || pressure.is_disk_idle { WRITE_BYTES_MAX } else { self.job_bytes })
    }
}

/// Whether direct writes wait for the log's next jobs. Batches are logged meanwhile, and the first direct write has to
/// carry all of them. The appends of a paused log wait for these jobs too.
fn is_urgent(log: &PartitionLog) -> bool {
    log.next_to_reuse().is_some() || log.active.direct.wanted_allocation.is_some() || log.directory.is_paused
}

/// Starts a queue's next job: a seal, an index, or writes of `most` bytes at most. Small
/// writes of several partitions are one job of up to `together_bytes`, because every job wakes a helper thread, and then the shard.
fn start_next(
    queue: &mut VecDeque<PartitionIx>,
    logs: &mut Logs,
    jobs: &mut Jobs,
    scans: &mut IndexScans,
    (most, together_bytes): (u64, u64),
    pressure: &Pressure,
) {
    let (mut writes, mut out, mut bytes) = (Vec::new(), Vec::new(), 0);
    while let Some(ix) = queue.pop_front() {
        let Some(log) = logs.get_mut(ix) else { continue };
        let more = log.unwritten();
        let has_runs = pressure.is_gathering && log.direct.has_share;
        let fits = more > 0 && bytes + more <= together_bytes && !has_runs;
        if !writes.is_empty() && !fits && log.wants_flush() {
            queue.push_front(ix);
            break;
        }
        log.queues.flush = false;
        let Some(step) = log.next_flush(most, pressure.preallocation_max) else { continue };
        match flush_work(ix, log, step) {
            None => scans.request(ix, log),
            Some((Work::Writes(write), Out::Writes(what))) => {
                writes.extend(write);
                out.extend(what);
                bytes += more.min(most);
            }
            Some((work, what)) => {
                jobs.start(work, what);
                return;
            }
        }
    }
    if !writes.is_empty() {
        jobs.start(Work::Writes(writes), Out::Writes(out));
    }
}

/// Whether a partition should begin to flush. Full chunks alone wait until `bytes_min` are unwritten, or for the next
/// checkpoint: a small write costs nearly as much CPU as a large one. A flush that has begun does not wait again, because a
/// partly written batch stays in memory as a whole.
#[inline]
pub(super) fn is_flush_due(log: &PartitionLog, bytes_min: u64) -> bool {
    let active = &log.active;
    let is_captured = |capture: &Capture| capture.active.bytes > active.written;
    let can_wait = log.rolled.is_empty()
        && !active.wants_index
        && log.next_to_reuse().is_none()
        && active.durable < active.written + bytes_min
        && !log.coverage.capture.as_ref().is_some_and(is_captured);
    !can_wait && log.wants_flush()
}

fn snapshot_write(log: &PartitionLog, base: i64, producers: &[u8]) -> Option<First> {
    (!producers.is_empty() && !mutant::on(Mutant::NoSnapshot)).then(|| First {
        path: layout::snapshot_file(&log.key, base),
        bytes: snapshot::encode(base, producers),
    })
}

/// The job for a step. A scan has a queue of its own.
fn flush_work(ix: PartitionIx, log: &PartitionLog, step: FlushStep) -> Option<(Work, Out)> {
    Some(match step {
        FlushStep::ScanIndex => return None,
        FlushStep::Reuse { base, spare, snapshot } => (
            Work::Reuse {
                spare: layout::spare_file(&log.key, spare.base),
                bytes: spare.bytes,
                path: layout::segment_file(&log.key, base),
                first: snapshot_write(log, base, &snapshot),
            },
            Out::Reuse { partition: ix, base, spare },
        ),
        FlushStep::Write { base, to, snapshot, pieces, reserved, allocate } => {
            let write = SegmentWrite {
                path: layout::segment_file(&log.key, base),
                make_dir: !log.directory.exists,
                first: snapshot_write(log, base, &snapshot),
                pieces,
                reserved,
                allocate,
            };
            let out = Write { partition: ix, base, to, allocate };
            (Work::Writes(vec![write]), Out::Writes(vec![out]))
        }
        FlushStep::Seal { base, bytes, index } => (
            Work::Seal {
                log: layout::segment_file(&log.key, base),
                idx: layout::index_file(&log.key, base),
                bytes,
                index,
            },
            Out::Seal { partition: ix, base },
        ),
        FlushStep::Allocate { base, from, to, links } => {
            let dirs = || {
                vec![
                    layout::partition_dir(&log.key),
                    layout::topic_dir(log.key.topic),
                    layout::TOPICS.to_owned(),
                ]
            };
            let dirs = if links { dirs() } else { Vec::new() };
            let path = layout::segment_file(&log.key, base);
            (Work::Allocate { path, blocks: from..to, dirs }, Out::Allocate { partition: ix, base, to })
        }
        FlushStep::Sync { base } => {
            let files = vec![layout::segment_file(&log.key, base)];
            (Work::Sync { files, dirs: Vec::new() }, Out::Seal { partition: ix, base })
        }
        FlushStep::KeepIndex { base, index } => {
            let idx = layout::index_file(&log.key, base);
            (Work::WriteIndex { idx, index, is_sealed: false }, Out::KeepIndex(ix))
        }
    })
}

#[cfg(test)]
mod tests {
    use crate::PartitionKey;
    use crate::background::Debt;
    use crate::disk::faulty::{Broken, Fault, FaultyDisk};
    use crate::job::{Output, Work};
    use crate::layout::segment_file;
    use crate::store::fixture::{batch, commit_all, commit_last, open, store, take_jobs};
    use crate::store::life::Life;
    use crate::store::{FLUSHES_MAX, LogSettings, VolumeIx};
    use uuid::Uuid;

    #[test]
    fn a_full_chunk_is_written_before_what_only_the_checkpoint_wants() {
        let mut store = store();
        let partitions: Vec<_> = (0..20).map(|at| open(&mut store, at, LogSettings::default())).collect();
        for (at, ix) in partitions.iter().enumerate() {
            assert!(!store.must_wait(*ix));
            // More than the first chunk holds, of the last partition alone.
            store.append(*ix, &batch(1, if at == 19 { 20 << 10 } else { 10 }), 0, 1);
        }
        commit_all(&mut store);
        store.begin_checkpoint();
        let jobs = std::iter::from_fn(|| store.next_job());
        let writes = jobs.filter_map(|(_, job)| match job.0 {
            Work::Writes(writes) => Some(writes),
            _ => None,
        });
        let written: Vec<String> = writes.flatten().map(|write| write.path).collect();
        assert_eq!(written.len(), 1, "one job at a time, however many there are: {written:?}");
        assert!(written[0].contains("/19/"), "{written:?}");
    }

    #[test]
    fn one_job_writes_for_several_partitions_and_one_without_room_holds_up_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        let key = |partition| PartitionKey { topic: Uuid::from_u128(1), partition };
        let parts = [0, 1, 2].map(|partition| life.open(key(partition), LogSettings::default()));
        // It fills a partition's first chunk, which is then to be written.
        parts.iter().for_each(|ix| assert!(life.append(*ix, 20 << 10)));
        life.commit();
        disk.broken(&[Broken::full(Fault::Write, &segment_file(&key(1), 0))]);
        let mut jobs = 0;
        while let Some((id, job)) = life.store.next_job() {
            jobs += usize::from(job.name() == "write segments");
            life.run(id, job);
        }
        let written = |life: &Life<'_>| parts.map(|ix| life.store.log(ix).active.written > 0);
        assert_eq!((jobs, written(&life)), (1, [true, false, true]));
        assert!(life.store.is_full());
        disk.broken(&[]);
        life.settle();
        assert_eq!(written(&life), [true; 3]);
    }

    #[test]
    fn full_chunks_wait_for_a_larger_write_unless_memory_is_short() {
        for (memory_bytes, written_kib) in [(16 << 20, [0, 0, 240]), (0, [16, 128, 288])] {
            let folder = tempfile::tempdir().unwrap();
            let disk = FaultyDisk::new(folder.path());
            let mut life = Life::start(&disk);
            life.store.shard.memory.configured = memory_bytes;
            let ix =
                life.open(PartitionKey { topic: Uuid::from_u128(1), partition: 0 }, LogSettings::default());
            let written = [2, 11, 16].map(|batches| {
                (0..batches).for_each(|_| assert!(life.append(ix, 10 << 10)));
                life.commit();
                while let Some((id, job)) = life.store.next_job() {
                    life.run(id, job);
                }
                life.store.log(ix).active.written >> 10
            });
            assert_eq!(written, written_kib, "with {memory_bytes} bytes of memory");
        }
    }

    #[test]
    fn a_job_writes_no_more_than_a_mebibyte_for_several_partitions() {
        let mut store = store();
        for partition in 0..300 {
            let ix = open(&mut store, partition, LogSettings::default());
            store.append(ix, &batch(1, 10), 0, 1);
        }
        commit_last(&mut store);
        store.begin_checkpoint();
        let mut writes = Vec::new();
        while let Some((id, job)) = store.next_job() {
            if let Work::Writes(together) = &job.0 {
                writes.push(together.len());
            }
            store.job_done(id, Output::Done);
        }
        assert_eq!(writes, [256, 44], "a block each");
    }

    #[test]
    fn flushes_inherit_the_priority_of_a_truncation() {
        let mut store = store();
        let ix = open(&mut store, 0, LogSettings::default());
        store.append(ix, &batch(1, 10), 0, 1);
        commit_all(&mut store);
        store.begin_checkpoint();
        assert_eq!(store.volume(VolumeIx::FIRST).flush_debt(), Debt::NONE);
        assert!(store.truncate(ix, 0));
        assert_eq!(store.volume(VolumeIx::FIRST).flush_debt(), Debt::FULL);
    }

    #[test]
    fn seals_and_cuts_leave_places_to_each_other() {
        const FIND: &str = "find where to truncate";
        // One that is not urgent, and more than there are places.
        for seals in [1, 3 * FLUSHES_MAX] {
            let mut store = store();
            let parts: Vec<_> =
                (0..20 + seals).map(|at| open(&mut store, at as i32, LogSettings::default())).collect();
            let (cut, rolled) = parts.split_at(20);
            for ix in cut {
                store.append(*ix, &batch(1, 10), 0, 1);
                assert!(store.truncate(*ix, 0));
            }
            let mut out = take_jobs(&mut store);
            for ix in rolled {
                store.append(*ix, &batch(1, 10), 0, 1);
                store.roll(*ix);
            }
            commit_last(&mut store);
            out.extend(take_jobs(&mut store));
            // One job writes all of them. Each is sealed by one of its own.
            for name in [FIND, "write segments"].into_iter().chain([FIND; FLUSHES_MAX]) {
                let at = out.iter().position(|job| job.1 == name).unwrap();
                let output = if name == FIND { Output::Damaged(String::new()) } else { Output::Done };
                store.job_done(out.remove(at).0, output);
                out.extend(take_jobs(&mut store));
            }
            store.check();
            let count = |name: &str| out.iter().filter(|job| job.1 == name).count();
            let expected = seals.min(FLUSHES_MAX - 1);
            assert_eq!(count("seal segment"), expected, "{out:?}");
            assert_eq!(count(FIND), FLUSHES_MAX - expected, "{out:?}");
        }
    }
}
