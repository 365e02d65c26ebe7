//! The shard's blocking jobs: what is due becomes one, what is done moves the store on.

use super::pace::WRITE_BYTES_MAX;
use super::removal::Step;
use super::{Event, FLUSHES_MAX, PartitionIx, Store};
use crate::job::{First, Job, JobId, Output, SegmentWrite, Work, use_id};
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::{Capture, FlushStep, PartitionLog};
use crate::snapshot;
use crate::transactions::AbortedFile;
use crate::wal::Lsn;
use crate::wal::writer::{CommitBuffer, FileRequest};
use std::collections::VecDeque;

/// Bytes that one job writes to several segments at most.
const TOGETHER_BYTES_MAX: u64 = 1 << 20;

/// A write that is out.
pub(super) struct Write {
    partition: PartitionIx,
    base: i64,
    to: u64,
    allocate: u64,
}

/// A job that is out.
pub(super) enum Out {
    PrepareWal(FileRequest),
    PrepareChunks,
    Writes(Vec<Write>),
    /// A direct write, by the first frame of its run.
    Direct(Lsn),
    Allocate {
        partition: PartitionIx,
        base: i64,
        to: u64,
    },
    Seal {
        partition: PartitionIx,
        base: i64,
    },
    KeepIndex(PartitionIx),
    WriteAborted(PartitionIx, AbortedFile),
    Cycle,
    Remove(Step),
    ReadBlock {
        partition: PartitionIx,
        base: i64,
    },
    FindCut(PartitionIx),
    Cut(PartitionIx),
    RemoveWal(u32),
}

impl Out {
    /// Whether it counts among the flushes: those have a limit of their own, and so does what cuts files.
    fn is_flush(&self) -> bool {
        use Out::{Allocate, Cut, FindCut, KeepIndex, Seal, Writes};
        matches!(self, Writes(_) | Allocate { .. } | Seal { .. } | KeepIndex(_) | FindCut(_) | Cut(_))
    }

    /// Whether it is one of those that cut logs.
    fn is_cut(&self) -> bool {
        matches!(self, Out::FindCut(_) | Out::Cut(_))
    }

    fn is_removal(&self) -> bool {
        matches!(self, Out::Remove(_) | Out::RemoveWal(_))
    }
}

impl<B: CommitBuffer> Store<B> {
    pub(super) fn enqueue_flush(&mut self, ix: PartitionIx) {
        let log = self.log_mut(ix);
        if !std::mem::replace(&mut log.queued, true) {
            self.flush.push_back(ix);
        }
    }

    pub(super) fn start(&mut self, work: Work, out: Out) {
        let id = self.next_job;
        self.next_job += 1;
        self.flushes_out += usize::from(out.is_flush());
        self.cuts_out += usize::from(out.is_cut());
        self.removals_out += usize::from(out.is_removal());
        self.out.insert(id, out);
        self.jobs.push_back((id, Job(work)));
    }

    /// The next blocking job to do.
    pub fn next_job(&mut self) -> Option<(JobId, Job)> {
        self.plan_jobs();
        self.jobs.pop_front()
    }

    /// Turns what is due into jobs, within the limits.
    fn plan_jobs(&mut self) {
        self.plan_direct_writes();
        if let Some(request) = self.wants_wal_file() {
            let path = layout::wal_file(self.wal.generation(), self.shard, request.file);
            self.start(Work::PrepareWal { path, request }, Out::PrepareWal(request));
        }
        while let Some((capacity, count)) = self.spares.ask() {
            self.start(Work::PrepareChunks { capacity, count }, Out::PrepareChunks);
        }
        if self.full_since.is_none() {
            self.plan_flushes();
        }
        self.plan_cycle();
        // There is one at a time.
        if let Some(file) = self.wal.surplus_file() {
            let path = layout::wal_file(self.wal.generation(), self.shard, file);
            self.start(Work::RemoveWal { path, file }, Out::RemoveWal(file));
        }
        self.plan_removals();
        self.plan_truncations();
    }

    /// Full chunks first, one job at a time and at the [pace](super::pace) of commits, as long as that keeps up and memory lasts.
    /// What only the checkpoint wants has time while the WAL has much room and no log waits to be cut, and there may be thousands
    /// of it.
    fn plan_flushes(&mut self) {
        let mut queue = std::mem::take(&mut self.flush);
        let is_over = self.memory > self.memory_limit();
        while !queue.is_empty() {
            let are_many = self.is_disk_free() && queue.len() > FLUSHES_MAX;
            let Some(most) = self.next_write(is_over || are_many || self.pace.is_behind()) else { break };
            self.start_next(&mut queue, most);
        }
        self.flush = queue;
        let mut queue = std::mem::take(&mut self.captured);
        let is_awaited = !self.truncating.is_empty();
        let is_urgent = is_awaited || self.wal.used_bytes() > self.checkpoint_due_bytes() / 2 * 3;
        while !queue.is_empty() {
            let Some(most) = self.next_write(is_urgent) else { break };
            self.start_next(&mut queue, most);
        }
        self.captured = queue;
        if self.flush.is_empty() && self.captured.is_empty() && self.flushes_out == self.cuts_out {
            self.pace.rest();
        }
    }

    /// Whether no commit has come for a while, or none can: there is none to make way for, nor to wait for.
    fn is_disk_free(&self) -> bool {
        (self.wal.is_idle() && !self.wal.has_unstated()) || self.wal.is_stalled()
    }

    /// Bytes that one more job may write now, if there may be one.
    fn next_write(&self, is_urgent: bool) -> Option<u64> {
        let most = if is_urgent || self.is_disk_free() { Some(WRITE_BYTES_MAX) } else { self.pace.allows() };
        most.filter(|_| self.may_write(is_urgent))
    }

    /// Starts a queue's next job: a seal, an index, or writes of `most` bytes at most. Small writes of several partitions are one
    /// job: a thousand partitions write 128 KiB each, and every job wakes a helper thread, and the shard after it.
    fn start_next(&mut self, queue: &mut VecDeque<PartitionIx>, most: u64) {
        let (mut writes, mut out, mut bytes) = (Vec::new(), Vec::new(), 0);
        let step_max = self.preallocation_max();
        while let Some(ix) = queue.pop_front() {
            let Some(log) = self.partitions[ix.0 as usize].as_mut() else { continue };
            let more = log.unwritten();
            let fits = more > 0 && bytes + more <= most.min(TOGETHER_BYTES_MAX);
            if !writes.is_empty() && !fits && log.wants_flush() {
                queue.push_front(ix);
                break;
            }
            log.queued = false;
            let Some(step) = log.next_flush(most, step_max) else { continue };
            match flush_work(ix, log, step) {
                (Work::Writes(write), Out::Writes(what)) => {
                    writes.extend(write);
                    out.extend(what);
                    bytes += more.min(most);
                }
                (work, what) => return self.start(work, what),
            }
        }
        if !writes.is_empty() {
            self.pace.written(bytes);
            self.start(Work::Writes(writes), Out::Writes(out));
        }
    }

    /// Whether one more job may write or seal: while nothing is urgent, only one at a time.
    ///
    /// As long as there are logs to cut and none is being cut, one place is left to them: on a full disk the writes would take
    /// all places at each new try, in vain, and what a cut removes may be the room that they lack. Other places go to writes
    /// first: there may be hundreds of logs to cut, and the WAL would fill up meanwhile.
    fn may_write(&self, is_urgent: bool) -> bool {
        let left = usize::from(!self.truncating.is_empty() && self.cuts_out == 0);
        self.flushes_out + left < FLUSHES_MAX && (is_urgent || self.flushes_out == self.cuts_out)
    }

    fn wants_wal_file(&mut self) -> Option<FileRequest> {
        if self.full_since.is_some() {
            return None;
        }
        let beyond_limit = self.checkpoint_waits_for_wal() || self.direct_batches_wait_for_wal();
        self.wal.wants_file(use_id(self.random.draw()), beyond_limit)
    }

    /// A job is done.
    pub fn job_done(&mut self, id: JobId, output: Output) {
        let out = self.out.remove(&id).expect("a job that is out");
        self.flushes_out -= usize::from(out.is_flush());
        self.cuts_out -= usize::from(out.is_cut());
        self.removals_out -= usize::from(out.is_removal());
        // An allocation for direct writes is optional, and far larger than what has to be written.
        if matches!(output, Output::Full | Output::FullFor(_)) && !matches!(out, Out::Allocate { .. }) {
            self.full_since = Some(self.now_ms);
        }
        let done = output != Output::Full;
        if done && out.is_flush() {
            self.removals.write_done();
        }
        match (out, output) {
            (Out::PrepareWal(request), _) if done => self.wal.file_ready(&request),
            (Out::PrepareWal(request), _) => self.wal.file_failed(&request),
            (Out::PrepareChunks, Output::Chunks(chunks)) => self.spares.made(chunks),
            (Out::PrepareChunks, _) => unreachable!("it needs no disk and gives chunks"),
            (Out::Writes(writes), Output::Done) => self.writes_done(writes, &[]),
            (Out::Writes(writes), Output::FullFor(full)) => self.writes_done(writes, &full),
            (Out::Writes(_), _) => unreachable!("each write is done or finds no room"),
            (Out::Direct(first_lsn), _) => self.direct_write_done(first_lsn),
            (Out::Allocate { partition, base, to }, _) => {
                self.log_mut(partition).allocation_done(base, done.then_some(to));
                self.after_flush(partition);
            }
            (Out::Seal { partition, base }, _) => self.sealed(partition, base, done),
            (Out::KeepIndex(ix), _) => {
                self.log_mut(ix).flushing = false;
                self.after_flush(ix);
            }
            (Out::WriteAborted(ix, file), _) => self.aborted_file_written(ix, file, done),
            (Out::Cycle, _) => self.cycle_job_done(done),
            (Out::Remove(_), Output::Names(files)) => self.folder_listed(files),
            (Out::Remove(step), _) => {
                assert!(done, "removing needs no room");
                self.step_done(step);
            }
            (Out::RemoveWal(file), _) => {
                assert!(done, "removing needs no room");
                self.wal.file_removed(file);
            }
            (Out::ReadBlock { partition, base }, Output::Bytes(bytes)) => {
                self.block_loaded(partition, base, &bytes);
            }
            (Out::ReadBlock { partition, base }, Output::Damaged(_)) => self.block_lost(partition, base),
            (Out::ReadBlock { .. }, _) => unreachable!("reading needs no room and gives bytes"),
            (Out::FindCut(ix), output) => self.cut_found(ix, output),
            (Out::Cut(ix), output) => self.cut_done(ix, &output),
        }
    }

    /// Writes are done, but for those at the places in `full`, which found no room.
    fn writes_done(&mut self, writes: Vec<Write>, full: &[usize]) {
        for (at, Write { partition, base, to, allocate }) in writes.into_iter().enumerate() {
            let log = self.log_mut(partition);
            let before = log.pending_bytes();
            log.write_done(base, to, allocate, !full.contains(&at));
            let written = before.saturating_sub(log.pending_bytes());
            self.space.settled(written);
            self.after_flush(partition);
            self.evict(partition);
        }
    }

    fn block_loaded(&mut self, ix: PartitionIx, base: i64, bytes: &[u8]) {
        self.loading.retain(|other| *other != ix);
        let Some(log) = self.partitions[ix.0 as usize].as_mut().filter(|log| log.deleted.is_none()) else {
            return;
        };
        // Rolled meanwhile, the log goes on in another segment.
        if log.active.base == base && log.needs_block() {
            let position = crate::disk::block_floor(log.active.bytes);
            self.memory -= log.tail.memory();
            log.tail.load_block(base, position, bytes);
            self.memory += log.tail.memory();
            self.make_evictable(ix);
        }
        self.events.push_back(Event::BlockLoaded(ix));
    }

    /// The block to append behind cannot be read: the partition is offline. Where nothing of the log is left anyway, it
    /// goes on in a new segment instead: nobody could move its start any further to bring it back.
    fn block_lost(&mut self, ix: PartitionIx, base: i64) {
        self.loading.retain(|other| *other != ix);
        let Some(log) = self.partitions[ix.0 as usize].as_mut().filter(|log| log.deleted.is_none()) else {
            return;
        };
        // Rolled meanwhile, the log goes on in another segment.
        let is_lost = log.active.base == base && log.needs_block();
        if is_lost && log.state.start == log.end() {
            self.roll(ix);
            self.events.push_back(Event::BlockLoaded(ix));
        } else if is_lost {
            log.lost_block = Some((base, log.active.bytes));
            if !self.offline.contains(&ix) {
                self.offline.push(ix);
            }
            self.events.push_back(Event::Offline(ix));
        } else {
            self.events.push_back(Event::BlockLoaded(ix));
        }
    }

    fn sealed(&mut self, ix: PartitionIx, base: i64, done: bool) {
        let log = self.log_mut(ix);
        if done {
            log.seal_done(base);
            // The log start may have passed it while it was being sealed.
            let gone = log.drop_below_start();
            let lsn = log.last_lsn;
            self.remove_later(lsn, ix, gone);
        } else {
            log.flushing = false;
        }
        self.after_flush(ix);
        self.evict(ix);
    }

    pub(super) fn after_flush(&mut self, ix: PartitionIx) {
        if self.log(ix).wants_flush() {
            self.enqueue_flush(ix);
        }
    }
}

/// Whether a partition should begin to flush. Full chunks alone wait until `bytes_min` are unwritten, or for the next
/// checkpoint: a small write costs nearly as much CPU as a large one. A flush that has begun does not wait again, because a
/// partly written batch stays in memory as a whole.
pub(super) fn is_flush_due(log: &PartitionLog, bytes_min: u64) -> bool {
    let active = &log.active;
    let is_captured = |capture: &Capture| capture.active.bytes > active.written;
    let can_wait = log.rolled.is_empty()
        && !active.wants_index
        && active.durable < active.written + bytes_min
        && !log.capture.as_ref().is_some_and(is_captured);
    !can_wait && log.wants_flush()
}

fn flush_work(ix: PartitionIx, log: &PartitionLog, step: FlushStep) -> (Work, Out) {
    match step {
        FlushStep::Write { base, to, snapshot, pieces, reserved, allocate } => {
            let write = SegmentWrite {
                path: layout::segment_file(&log.key, base),
                make_dir: !log.has_folder,
                first: (!snapshot.is_empty() && !mutant::on(Mutant::NoSnapshot)).then(|| First {
                    path: layout::snapshot_file(&log.key, base),
                    bytes: snapshot::encode(base, &snapshot),
                }),
                pieces,
                reserved,
                allocate,
            };
            let out = Write { partition: ix, base, to, allocate };
            (Work::Writes(vec![write]), Out::Writes(vec![out]))
        }
        FlushStep::Seal { base, bytes, index, indexed_from } => (
            Work::Seal {
                log: layout::segment_file(&log.key, base),
                idx: layout::index_file(&log.key, base),
                base,
                bytes,
                index,
                indexed_from,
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
        FlushStep::KeepIndex { base, index, indexed_from } => {
            let (log, idx) = (layout::segment_file(&log.key, base), layout::index_file(&log.key, base));
            (Work::KeepIndex { log, idx, base, index, indexed_from }, Out::KeepIndex(ix))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::PartitionKey;
    use crate::disk::faulty::{Broken, Fault, FaultyDisk};
    use crate::job::{Output, Work};
    use crate::layout::segment_file;
    use crate::store::fixture::{batch, commit_all, commit_last, open, store, take_jobs};
    use crate::store::life::Life;
    use crate::store::{FLUSHES_MAX, LogSettings};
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
            life.store.settings.memory_bytes = memory_bytes;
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
