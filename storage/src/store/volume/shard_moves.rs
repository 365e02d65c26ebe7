//! A volume's side of moving a log to another shard. Segments belong to no shard, so only the checkpoint entry moves.
//!
//! | Step | Shard | Its checkpoint | A crash after it leaves the entry |
//! |---|---|---|---|
//! | close | source | has the state as of the log's last frame, with all its bytes synced | in the source |
//! | receive | target | has the same state, as of the target's own LSN | in both, equal and without later frames |
//! | forget | source | drops the entry and its frames. No file is removed. | in the target |
//!
//! Only then may the target open the log. Each step inserts a delta into the chain, so it waits for no other log.

use super::Volume;
use crate::checkpoint::{Checkpoint, PartitionState};
use crate::disk::mutant::{self, Mutant};
use crate::index::SegmentIndex;
use crate::job::Work;
use crate::job::moving::MoveWork;
use crate::partition::PartitionLog;
use crate::store::jobs::Out;
use crate::store::{PartitionIx, ShardState, VolumeIx};
use crate::wal::Lsn;
use crate::wal::writer::CommitBuffer;
use crate::{PartitionKey, layout};
use std::collections::BTreeMap;

/// A log on its way to another shard.
pub struct ClosedLog {
    pub(in crate::store) volume: VolumeIx,
    state: PartitionState,
    volatile: Option<Volatile>,
}

/// What a closed log keeps besides its checkpoint entry.
struct Volatile {
    /// The readers' caches, which all shards share, are valid for one count.
    cuts: u64,
    /// Of the active segment. Without it, the first read would scan the file.
    index: SegmentIndex,
    indexed_from: u64,
    /// Files that compaction has replaced.
    replaced: Vec<String>,
}

enum Step {
    /// With the state that its checkpoint has. Producers can expire even in a paused log.
    Close(PartitionIx, Option<PartitionState>),
    Receive(PartitionState),
    /// With a durable LSN after the log's last frame.
    Forget(Lsn),
}

#[derive(Default)]
pub(in crate::store) struct ShardMoves {
    /// A step that finds the disk full stays here, and is repeated.
    steps: BTreeMap<PartitionKey, Step>,
    /// Of the logs that are not open.
    volatile: BTreeMap<PartitionKey, Volatile>,
}

impl ShardMoves {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.steps.is_empty()
    }

    pub fn has_step(&self, key: &PartitionKey) -> bool {
        self.steps.contains_key(key)
    }

    fn begin(&mut self, key: PartitionKey, step: Step) {
        assert!(self.steps.insert(key, step).is_none(), "{key} takes one step at a time");
    }

    pub fn close(&mut self, key: PartitionKey, ix: PartitionIx) {
        self.begin(key, Step::Close(ix, None));
    }

    pub fn receive(&mut self, ClosedLog { state, volatile, .. }: ClosedLog) {
        self.volatile.extend(volatile.map(|it| (state.key, it)));
        self.begin(state.key, Step::Receive(state));
    }
}

impl<B: CommitBuffer> Volume<B> {
    pub fn offer(&mut self, key: &PartitionKey) -> Option<ClosedLog> {
        let state = self.cycle.reserve_unopened(key)?;
        Some(ClosedLog { volume: self.ix, state, volatile: self.shard_moves.volatile.remove(key) })
    }

    pub fn forget(&mut self, shard: &mut ShardState, key: PartitionKey) {
        if !self.cycle.is_reserved(&key) {
            return;
        }
        if mutant::on(Mutant::SourceDeletesMovedLog) {
            return self.delete_incoming(shard, key);
        }
        self.shard_moves.begin(key, Step::Forget(self.wal.durable()));
    }

    /// Starts the next step that is ready.
    pub(super) fn plan_shard_moves(&mut self, shard: &mut ShardState) {
        let mut steps = std::mem::take(&mut self.shard_moves.steps);
        for (key, step) in &mut steps {
            let is_ready = match step {
                Step::Close(ix, _) => self.write_out_log(*ix, &mut shard.logs[*ix]),
                Step::Receive(_) => true,
                // The checkpoint may be about to sync a file that the target could remove.
                Step::Forget(_) => !self.cycle.is_syncing(),
            };
            if !is_ready || self.cycle.is_writing_file() || self.jobs.is_disk_full() {
                continue;
            }
            let write = |(path, checkpoint): (String, Checkpoint)| MoveWork::ChangeShard {
                path,
                checkpoint,
                segment: None,
                dirs: Vec::new(),
            };
            let work = match step {
                Step::Close(ix, state) => self.close_work(state.insert(shard.logs[*ix].closed_state())),
                // This WAL may still have frames from an earlier stay of the log.
                Step::Receive(state) => write(
                    self.cycle
                        .begin_receiving(PartitionState { applied: self.wal.durable(), ..state.clone() }),
                ),
                Step::Forget(applied) => write(self.cycle.begin_forgetting(*key, *applied)),
            };
            self.jobs.start(Work::Move { work, is_urgent: true }, Out::ShardMove(*key));
        }
        self.shard_moves.steps = steps;
    }

    /// Pauses a log. Returns whether all of it is in its files, and no job uses those.
    fn write_out_log(&mut self, ix: PartitionIx, log: &mut PartitionLog) -> bool {
        // Whichever shard opens the log removes its expired segments.
        log.directory.spares.clear();
        self.removals.forget_segments_of(ix);
        if log.truncation.is_some() || log.cleaning.pass_cuts.is_some() {
            return false;
        }
        if log.active.has_stale_tail() {
            // The seal truncates the expired records in a reused file.
            log.directory.is_paused = false;
            self.roll(ix, log);
        }
        log.directory.is_paused = true;
        self.flushes.resume(ix, log);
        self.is_written_out(ix, log) && !self.removals.has_segments_of(ix)
    }

    fn close_work(&mut self, log: &PartitionState) -> MoveWork {
        let (path, checkpoint) = self.cycle.begin_closing(log.clone());
        let needs_sync = log.active().bytes > 0 && !mutant::on(Mutant::MovedLogNotSynced);
        let segment = needs_sync.then(|| layout::segment_file(&log.key, log.active().base));
        let dirs = vec![
            layout::partition_dir(&log.key),
            layout::topic_dir(log.key.topic),
            layout::TOPICS.to_owned(),
        ];
        MoveWork::ChangeShard { path, checkpoint, segment, dirs }
    }

    /// A step's checkpoint is durable, or the disk was full.
    pub(super) fn on_shard_move_job(&mut self, shard: &mut ShardState, key: PartitionKey, is_written: bool) {
        self.cycle.return_chain(is_written);
        if !is_written {
            return;
        }
        match self.shard_moves.steps.remove(&key).expect("the job belongs to a step") {
            Step::Close(ix, state) => self.finish_closing(shard, ix, state.expect("it was written")),
            Step::Receive(_) => {}
            Step::Forget(applied) => self.cycle.on_forgotten(key, applied),
        }
    }

    fn finish_closing(&mut self, shard: &mut ShardState, ix: PartitionIx, state: PartitionState) {
        let log = &mut shard.logs[ix];
        let (key, index, indexed_from) = (log.key, log.active.index.clone(), log.active.indexed_from);
        self.cycle.on_closed(ix, state);
        let volatile = Volatile { cuts: log.cuts, index, indexed_from, replaced: log.cleaning.take_all() };
        self.shard_moves.volatile.insert(key, volatile);
        self.direct.partition_deleted(log);
        self.last_blocks.on_log_removed(ix);
        self.log_count -= 1;
        shard.memory.release(log.tail.clear());
        shard.logs.remove_key(&key);
        shard.logs.remove(ix);
    }

    /// Restores what a log had when it was closed, and resumes its removals.
    pub(super) fn reopen(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        let Some(Volatile { cuts, index, indexed_from, replaced }) =
            self.shard_moves.volatile.remove(&log.key)
        else {
            return;
        };
        (log.cuts, log.active.index, log.active.indexed_from) = (cuts, index, indexed_from);
        self.removals.remove_later(0, ix, log.drop_below_start());
        log.cleaning.on_replaced(replaced, 0);
        if log.cleaning.on_checkpoint(0) {
            self.removals.remove_replaced(ix);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::batch::BatchInfo;
    use crate::job::Output;
    use crate::store::fixture::{batch, open, store};
    use crate::store::{LogSettings, MovingLogs};

    #[test]
    fn the_target_gets_the_state_that_the_source_has_written() {
        let mut store = store();
        let ix = open(&mut store, 0, LogSettings::default());
        let sent = BatchInfo { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..batch(1, 10).info };
        store.log_mut(ix).state.producers.apply(&sent, 0);
        store.expire_producers(0, 1, usize::MAX);
        let written = store.log(ix).closed_state();
        MovingLogs::close(&mut store, ix);
        let (id, _) = std::iter::from_fn(|| store.next_job())
            .find(|(_, job)| job.name() == "checkpoint shard move")
            .unwrap();
        store.expire_producers(10, 1, usize::MAX);
        assert!(!store.producers(ix).knows(7));
        store.job_done(id, Output::Done);
        assert_eq!(MovingLogs::of(&mut store, written.key).offer().unwrap()[0].state, written);
    }
}
