//! Moves of logs between volumes.
//!
//! ```text
//! begin --> Copying <--> CaughtUp --pause--> Pausing --> Ready --finish--> the log is in the target
//! ```
//!
//! | A crash comes | Recovery finds in the target | And in the source |
//! |---|---|---|
//! | before the move is announced in a checkpoint | no files | the log |
//! | before a checkpoint has the log's state | files, which it removes | the log |
//! | before the source's deletion is durable | the log | the log as of the pause |
//! | later | the log | nothing |
//!
//! The caller records durably which copy counts, between `Ready` and the finish. After a start it discards the other one.
//!
//! `mover` has the steps of one move, and `copier` chooses the bytes.

mod copier;
mod mover;

pub use copier::PIECE_BYTES as MOVE_PIECE_BYTES;

use super::volume::Volume;
use super::{Event, PartitionIx, ShardState, VolumeIx};
use crate::job::JobId;
use crate::wal::writer::CommitBuffer;
use mover::Mover;
use std::collections::BTreeMap;

/// Further moves wait while this many have a job, unless they are paused. That bounds the memory for copies.
const COPYING_MAX: usize = 4;

/// How far a move has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MovePhase {
    /// Files are being copied, or the move waits until they can be.
    Copying,
    /// Little is left, so the log may be paused. Otherwise it may fall behind again.
    CaughtUp,
    /// The log is paused, and the rest is being copied.
    Pausing,
    /// The log is paused. Both copies are durable and equal.
    Ready,
    /// The move can only be cancelled, for this reason. It was never ready, so the log is not paused.
    Failed(String),
}

/// The progress of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    /// The volume that the log moves to.
    pub target: VolumeIx,
    /// How far it has come.
    pub phase: MovePhase,
    /// Bytes of the log that the target has. Retention and a restart lower it.
    pub copied_bytes: u64,
    /// Bytes of the log.
    pub total_bytes: u64,
    /// The offset that the copy has reached. Within a segment it is an estimate.
    pub copied_offset: i64,
    /// If damage has failed the move: the first offset of its segment.
    pub corrupt_offset: Option<i64>,
}

#[derive(Default)]
pub(super) struct Moves {
    active: BTreeMap<PartitionIx, Mover>,
    /// Cancelled moves that wait for their last job.
    cancelled: Vec<Mover>,
    /// The process is about to end, so only paused moves continue.
    pub is_stopping: bool,
}

impl Moves {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.cancelled.is_empty()
    }

    pub fn begin<B: CommitBuffer>(
        &mut self,
        shard: &mut ShardState,
        target: &mut Volume<B>,
        ix: PartitionIx,
    ) {
        let log = shard.logs.live(ix).expect("a deleted log does not move");
        assert_ne!(log.directory.volume, target.ix, "a log moves to another volume");
        let key = log.key;
        assert!(
            self.active.insert(ix, Mover::new(ix, key, target.ix)).is_none(),
            "a log has one move at a time"
        );
        target.discard(shard, &key);
    }

    #[inline]
    pub fn status(&self, shard: &ShardState, ix: PartitionIx) -> Option<MoveStatus> {
        self.active.get(&ix).map(|mover| mover.status(&shard.logs[ix]))
    }

    pub fn set_budget(&mut self, ix: PartitionIx, bytes: u64) {
        self.active.get_mut(&ix).expect("the log is moving").budget = bytes;
    }

    pub fn pause(&mut self, shard: &mut ShardState, ix: PartitionIx) {
        self.active.get_mut(&ix).expect("the log is moving").pause(shard);
    }

    /// A truncation or a compaction pass is about to change the log's files.
    pub fn restart(&mut self, shard: &mut ShardState, ix: PartitionIx) {
        if let Some(mover) = self.active.get_mut(&ix) {
            mover.restart(shard);
        }
    }

    pub fn finish<B: CommitBuffer>(
        &mut self,
        shard: &mut ShardState,
        volumes: &mut [Volume<B>],
        ix: PartitionIx,
    ) {
        let mover = self.active.remove(&ix).expect("the log is moving");
        assert_eq!(*mover.phase(), MovePhase::Ready, "a move finishes once it is ready");
        let old = volumes[mover.target.index()].adopt(ix, &mut shard.logs[ix]);
        volumes[old.directory.volume.index()].release(shard, ix, old);
        mover.resume_log(shard, volumes);
        shard.events.push_back(Event::BlockLoaded(ix));
    }

    pub fn cancel<B: CommitBuffer>(
        &mut self,
        shard: &mut ShardState,
        volumes: &mut [Volume<B>],
        ix: PartitionIx,
    ) {
        let Some(mover) = self.active.remove(&ix) else { return };
        mover.resume_log(shard, volumes);
        shard.events.push_back(Event::BlockLoaded(ix));
        if mover.job().is_some() {
            self.cancelled.push(mover);
        } else {
            mover.delete_target(shard, volumes, false);
        }
        // No further plan follows the last move.
        volumes.iter_mut().for_each(|volume| volume.delays_move = false);
    }

    /// Advances every move as far as it can go.
    pub fn plan<B: CommitBuffer>(&mut self, shard: &mut ShardState, volumes: &mut [Volume<B>]) {
        volumes.iter_mut().for_each(|volume| volume.delays_move = false);
        let mut busy = self.cancelled.len() + self.active.values().filter_map(Mover::job).count();
        for mover in self.active.values_mut() {
            let may_copy = mover.job().is_none() && busy < COPYING_MAX && !self.is_stopping;
            match mover.phase() {
                MovePhase::Pausing => mover.plan_pausing(shard, volumes),
                MovePhase::Copying | MovePhase::CaughtUp if may_copy => {
                    mover.plan_copying(shard, volumes);
                    busy += usize::from(mover.job().is_some());
                }
                _ => {}
            }
        }
    }

    /// Any job of the store is done, or has found the disk full.
    pub fn on_job_done<B: CommitBuffer>(
        &mut self,
        shard: &mut ShardState,
        volumes: &mut [Volume<B>],
        id: JobId,
        is_full: bool,
    ) {
        if let Some(mover) = self.active.values_mut().find(|mover| mover.job() == Some(id)) {
            mover.on_job_done(shard, volumes, is_full);
        } else if let Some(at) = self.cancelled.iter().position(|mover| mover.job() == Some(id)) {
            self.cancelled.swap_remove(at).delete_target(shard, volumes, is_full);
        }
        self.plan(shard, volumes);
    }

    pub fn check(&self, shard: &ShardState) {
        for (ix, mover) in &self.active {
            let is_paused = matches!(mover.phase(), MovePhase::Pausing | MovePhase::Ready);
            assert_eq!(shard.logs[*ix].directory.is_paused, is_paused, "the pause follows the move's phase");
        }
    }
}
