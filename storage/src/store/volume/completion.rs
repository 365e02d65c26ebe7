//! Passes each completed commit and job to the parts of the volume that wait for it.

use super::{Pending, Volume};
use crate::disk::block_floor;
use crate::job::{JobId, Output};
use crate::store::flush::{Write, is_flush_due};
use crate::store::jobs::Out;
use crate::store::logs::Logs;
use crate::store::removal::Step;
use crate::store::truncate::{self, Progress};
use crate::store::{Event, PartitionIx, ShardState};
use crate::wal::writer::CommitBuffer;

impl<B: CommitBuffer> Volume<B> {
    pub fn commit_written(&mut self, shard: &mut ShardState, commit: u64) {
        self.wal.written(commit);
        self.complete_appends(shard);
    }

    fn complete_appends(&mut self, shard: &mut ShardState) {
        let durable = self.wal.durable();
        while let Some(p) = self.pending.pop_front_if(|p| p.lsn <= durable) {
            if p.direct_bytes > 0 {
                self.on_direct_batch_durable(shard, &p);
            }
            // A direct batch stays in memory as a whole until its last partial block is written.
            let pins_memory = p.direct_bytes > 0 && shard.memory.is_over_limit();
            let Some(log) = shard.logs.live_mut(p.partition) else { continue };
            log.made_durable(p.segment, p.position, p.end, p.max_timestamp);
            log.coverage.durable_append = p.lsn;
            if shard.events.back() != Some(&Event::Durable(p.partition)) {
                shard.events.push_back(Event::Durable(p.partition));
            }
            if is_flush_due(log, if pins_memory { 0 } else { shard.memory.sizes.write_bytes_min() }) {
                self.flushes.enqueue(p.partition, log);
            }
        }
    }

    pub fn job_done(&mut self, shard: &mut ShardState, id: JobId, output: Output) {
        let out = self.jobs.finish(id, &output, shard.now_ms);
        let done = output != Output::Full;
        let logs = &mut shard.logs;
        match out {
            Out::PrepareWal(request) if done => self.wal.file_ready(&request),
            Out::PrepareWal(request) => self.wal.file_failed(&request),
            Out::RemoveWal(file) => {
                assert!(done, "removing needs no room");
                self.wal.file_removed(file);
            }
            Out::Writes(writes) => self.on_writes_done(shard, writes, &output),
            Out::Direct(first_lsn) => {
                self.direct.on_synced(first_lsn, &mut self.wal);
                self.complete_appends(shard);
            }
            Out::Allocate { partition: ix, base, to } => {
                logs[ix].allocation_done(base, done.then_some(to));
                self.flushes.resume(ix, &mut logs[ix]);
            }
            Out::Reuse { partition: ix, base, spare } => {
                logs[ix].flushing = false;
                match output {
                    Output::Done => self.reuse.on_reused(ix, &mut logs[ix], base, &spare),
                    _ => self.removals.remove_later(spare.lsn, ix, vec![spare.base]),
                }
                self.flushes.resume(ix, &mut logs[ix]);
            }
            Out::Seal { partition, base } => self.on_seal_done(shard, partition, base, done),
            Out::KeepIndex(ix) => {
                logs[ix].flushing = false;
                self.flushes.resume(ix, &mut logs[ix]);
            }
            Out::IndexScan => {
                if let Some(ix) = self.index_scans.on_job_done(logs, output) {
                    self.flushes.resume(ix, &mut logs[ix]);
                }
            }
            Out::WriteAborted(ix, file) => {
                logs[ix].flushing = false;
                if done {
                    logs[ix].state.transactions.aborted.on_file_durable(file);
                }
                self.flushes.resume(ix, &mut logs[ix]);
            }
            Out::SwapPatch(ix) => {
                let log = &mut logs[ix];
                (log.flushing, log.damage.is_swapping) = (false, false);
                if output == Output::Done {
                    log.cuts += 1;
                    log.directory.cuts_at_arrival = log.cuts;
                }
                self.flushes.resume(ix, log);
            }
            // A move spans two volumes, so the store passes the result on.
            Out::Move => {}
            Out::ShardMove(key) => self.on_shard_move_job(shard, key, done),
            Out::Cycle => self.on_cycle_job_done(shard, done),
            Out::Remove(step) => self.on_removal_done(logs, step, output),
            Out::ReadBlock { partition, base } => self.on_block_read(shard, partition, base, output),
            Out::FindCut(ix) => {
                let progress = truncate::on_search_done(&mut logs[ix], output, &mut self.sink(ix));
                if let Some(progress) = progress {
                    self.on_truncation(shard, ix, progress);
                }
            }
            Out::Cut(ix) => {
                if let Some(progress) = truncate::on_files_done(ix, &mut logs[ix], &output, self) {
                    self.on_truncation(shard, ix, progress);
                }
            }
        }
    }

    pub(super) fn on_truncation(&mut self, shard: &mut ShardState, ix: PartitionIx, progress: Progress) {
        let log = &mut shard.logs[ix];
        match progress {
            Progress::Logged { end, freed } => {
                if end.is_none() {
                    self.removals.forget_segments_of(ix);
                }
                shard.memory.release(freed);
                // A full truncation removes every append, also those below the new log start.
                self.pending.retain(|p| p.partition != ix || end.is_some_and(|end| p.end <= end));
                self.cycle.note_dirty(ix, log);
            }
            Progress::Failed => {
                shard.events.push_back(Event::TruncationFailed(ix));
                self.flushes.resume(ix, log);
            }
            Progress::Done { has_rolled } => {
                if has_rolled {
                    self.cycle.note_dirty(ix, log);
                }
                shard.events.push_back(Event::Truncated(ix));
                self.flushes.resume(ix, log);
            }
        }
    }

    fn on_direct_batch_durable(&mut self, shard: &mut ShardState, append: &Pending) {
        let log = shard.logs.get_mut(append.partition).expect("its deletion comes later in the WAL");
        let before = log.pending_bytes();
        log.direct_batch_durable(append.segment, append.position);
        self.space.settled(before - log.pending_bytes());
        if log.deleted.is_some() && !log.has_direct_batches() {
            shard.memory.release(log.tail.clear());
        }
        shard.evict(append.partition);
    }

    fn on_writes_done(&mut self, shard: &mut ShardState, writes: Vec<Write>, output: &Output) {
        let full: &[usize] = match output {
            Output::Done => &[],
            Output::FullFor(full) => full,
            _ => unreachable!("each write is done or finds no room"),
        };
        for (at, Write { partition, base, to, allocate }) in writes.into_iter().enumerate() {
            let log = &mut shard.logs[partition];
            let before = log.pending_bytes();
            log.write_done(base, to, allocate, !full.contains(&at));
            let written = before.saturating_sub(log.pending_bytes());
            self.space.settled(written);
            self.flushes.resume(partition, log);
            shard.evict(partition);
        }
    }

    fn on_seal_done(&mut self, shard: &mut ShardState, ix: PartitionIx, base: i64, done: bool) {
        let log = &mut shard.logs[ix];
        if done {
            let segment = log.seal_done(base);
            if segment.indexed_from > 0 {
                self.index_scans.on_sealed(ix, log.cuts, segment);
            }
            // The log start may have passed it while it was being sealed.
            let gone = log.drop_below_start();
            self.removals.remove_later(log.coverage.last_lsn, ix, gone);
        } else {
            log.flushing = false;
        }
        self.flushes.resume(ix, log);
        shard.evict(ix);
    }

    fn on_cycle_job_done(&mut self, shard: &mut ShardState, done: bool) {
        self.cycle.on_job_done(&mut self.jobs, done);
        self.cycle.capture(shard, &mut self.flushes, &mut self.jobs, self.wal.next_lsn() - 1);
        if self.cycle.finish(shard, &mut self.flushes, &mut self.removals, &mut self.jobs) {
            self.space.recount(&shard.logs, self.cycle.dirty());
            self.wal.recycle(self.cycle.covered());
        }
    }

    fn on_removal_done(&mut self, logs: &mut Logs, step: Step, output: Output) {
        assert!(output != Output::Full, "removing needs no room");
        if let Output::Names(files) = output {
            return self.removals.directory_listed(files);
        }
        for ix in self.removals.step_done(logs, step) {
            self.cycle.on_log_removed(ix, &logs[ix]);
            self.last_blocks.on_log_removed(ix);
            logs.remove(ix);
        }
    }

    fn on_block_read(&mut self, shard: &mut ShardState, ix: PartitionIx, base: i64, output: Output) {
        self.last_blocks.on_read(ix);
        let Some(log) = shard.logs.live_mut(ix) else { return };
        match output {
            // The log has rolled meanwhile.
            _ if log.active.base != base || !log.needs_block() => {}
            Output::Bytes(bytes) => {
                shard.memory.release(log.tail.memory());
                log.tail.load_block(base, block_floor(log.active.bytes), &bytes);
                shard.memory.charge(ix, log, log.tail.memory());
            }
            // An empty log would stay offline, because its start cannot advance any further.
            Output::Damaged(_) if log.state.start == log.end() => self.roll(ix, log),
            Output::Damaged(_) => {
                self.last_blocks.set_offline(ix, log);
                return shard.events.push_back(Event::Offline(ix));
            }
            _ => unreachable!("a read returns bytes or damage"),
        }
        shard.events.push_back(Event::BlockLoaded(ix));
    }
}
