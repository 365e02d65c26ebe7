//! The steps of one move. It has one job in progress at most.

use super::copier::{Copier, Piece};
use super::{MovePhase, MoveStatus};
use crate::job::JobId;
use crate::job::moving::{MoveWork, Transfer};
use crate::partition::PartitionLog;
use crate::store::volume::Volume;
use crate::store::{Event, PartitionIx, ShardState, VolumeIx};
use crate::wal::writer::CommitBuffer;
use crate::{PartitionKey, layout};
use std::sync::Arc;

/// The last step that was started to prepare the target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    None,
    Announced,
    Created,
}

/// What follows a job.
enum Task {
    Announce,
    Read(Piece, Arc<Transfer>),
    Complete,
    /// Nothing but the next step.
    Other,
}

pub(super) struct Mover {
    ix: PartitionIx,
    key: PartitionKey,
    pub target: VolumeIx,
    phase: MovePhase,
    pub budget: u64,
    /// The first offset of the segment whose damage has failed the move.
    corrupt_offset: Option<i64>,
    setup: Setup,
    copier: Copier,
    job: Option<(JobId, Task)>,
}

impl Mover {
    pub fn new(ix: PartitionIx, key: PartitionKey, target: VolumeIx) -> Mover {
        Mover {
            ix,
            key,
            target,
            phase: MovePhase::Copying,
            budget: u64::MAX,
            corrupt_offset: None,
            setup: Setup::None,
            copier: Copier::default(),
            job: None,
        }
    }

    pub fn phase(&self) -> &MovePhase {
        &self.phase
    }

    pub fn job(&self) -> Option<JobId> {
        self.job.as_ref().map(|(id, _)| *id)
    }

    pub fn status(&self, log: &PartitionLog) -> MoveStatus {
        let (copied_bytes, copied_offset) = self.copier.progress(log);
        MoveStatus {
            target: self.target,
            phase: self.phase.clone(),
            copied_bytes,
            total_bytes: log.bytes(),
            corrupt_offset: self.corrupt_offset,
            copied_offset,
        }
    }

    fn set_phase(&mut self, shard: &mut ShardState, phase: MovePhase) {
        if self.phase != phase {
            self.phase = phase;
            shard.events.push_back(Event::BlockLoaded(self.ix));
        }
    }

    pub fn pause(&mut self, shard: &mut ShardState) {
        assert_eq!(self.phase, MovePhase::CaughtUp, "a move pauses once it has caught up");
        shard.logs[self.ix].directory.is_paused = true;
        self.set_phase(shard, MovePhase::Pausing);
    }

    /// Ends the pause, if there is one.
    pub fn resume_log<B>(&self, shard: &mut ShardState, volumes: &mut [Volume<B>]) {
        let log = &mut shard.logs[self.ix];
        if std::mem::take(&mut log.directory.is_paused) {
            volumes[log.directory.volume.index()].flushes.resume(self.ix, log);
        }
    }

    pub fn restart(&mut self, shard: &mut ShardState) {
        assert!(!shard.logs[self.ix].directory.is_paused, "a paused log does not change");
        self.copier.restart(&self.key);
        self.corrupt_offset = None;
        if let Some((_, task @ Task::Read(..))) = &mut self.job {
            *task = Task::Other;
        }
        if self.phase == MovePhase::CaughtUp {
            self.set_phase(shard, MovePhase::Copying);
        }
    }

    fn fail<B>(&mut self, shard: &mut ShardState, volumes: &mut [Volume<B>], cause: &str) {
        self.resume_log(shard, volumes);
        self.set_phase(shard, MovePhase::Failed(cause.to_owned()));
    }

    fn start<B>(&mut self, volume: &mut Volume<B>, work: MoveWork, task: Task) {
        let is_urgent = self.phase == MovePhase::Pausing || matches!(task, Task::Announce);
        self.job = Some((volume.jobs.start_move(work, is_urgent), task));
    }

    /// Takes the next step before the pause. A move that has caught up has no job, so no paced job delays its pause.
    pub fn plan_copying<B: CommitBuffer>(&mut self, shard: &mut ShardState, volumes: &mut [Volume<B>]) {
        let (target, log) = (&mut volumes[self.target.index()], &shard.logs[self.ix]);
        if self.setup != Setup::Created {
            return self.prepare_target(log, target);
        }
        let must_wait = log.truncation.is_some() || log.cleaning.pass_cuts.is_some();
        let is_behind = must_wait || self.copy(log, volumes, false);
        self.set_phase(shard, if is_behind { MovePhase::Copying } else { MovePhase::CaughtUp });
    }

    fn prepare_target<B>(&mut self, log: &PartitionLog, target: &mut Volume<B>) {
        if self.setup == Setup::Announced {
            self.setup = Setup::Created;
            return self.start(
                target,
                MoveWork::CreateDirectory(layout::partition_dir(&self.key)),
                Task::Other,
            );
        }
        if !target.cycle.can_open(&self.key) {
            target.removals.prefer_deletions();
        } else if !target.cycle.is_writing_file() {
            let (path, checkpoint) = target.cycle.begin_insertion(self.key, None);
            let (dir, cuts) = (layout::partition_dir(&self.key), log.cuts);
            self.setup = Setup::Announced;
            self.start(target, MoveWork::Announce { path, checkpoint, dir, cuts }, Task::Announce);
        }
    }

    /// Takes the next step of the pause.
    pub fn plan_pausing<B: CommitBuffer>(&mut self, shard: &mut ShardState, volumes: &mut [Volume<B>]) {
        let log = &mut shard.logs[self.ix];
        let source = &mut volumes[log.directory.volume.index()];
        let is_final = source.is_written_out(self.ix, log);
        if !is_final {
            // Retention may be what frees the space, and it cannot run during the pause.
            if source.jobs.is_disk_full() && self.job.is_none() {
                return self.fail(
                    shard,
                    volumes,
                    "the source directory has no space for the log's last records",
                );
            }
            source.delays_move = true;
            source.flushes.resume(self.ix, log);
        }
        if self.job.is_some() || self.copy(log, volumes, is_final) || !is_final {
            return;
        }
        let target = &mut volumes[self.target.index()];
        if target.cycle.is_writing_file() {
            target.delays_move = true;
        } else {
            let state = log.copied_state(target.cycle.covered());
            let (path, checkpoint) = target.cycle.begin_insertion(self.key, Some(state));
            let dir = layout::partition_dir(&self.key);
            self.start(target, MoveWork::Complete { path, checkpoint, dir }, Task::Complete);
        }
    }

    /// Starts the next removal or read, within the budget. Returns whether there is one to do.
    fn copy<B>(&mut self, log: &PartitionLog, volumes: &mut [Volume<B>], is_final: bool) -> bool {
        let stale = self.copier.take_stale(log);
        if !stale.is_empty() {
            self.start(&mut volumes[self.target.index()], MoveWork::Remove(stale), Task::Other);
            return true;
        }
        let budget = if log.directory.is_paused { u64::MAX } else { self.budget };
        let Some(piece) = self.copier.next_piece(log, budget, is_final) else { return false };
        if budget > 0 {
            self.budget = self.budget.saturating_sub(piece.record_bytes());
            let transfer = Transfer::new(piece.parts(&self.key, &self.copier));
            let work = MoveWork::Read(Arc::clone(&transfer));
            self.start(&mut volumes[log.directory.volume.index()], work, Task::Read(piece, transfer));
        }
        true
    }

    fn end_job<B>(&mut self, volumes: &mut [Volume<B>], is_full: bool) -> Option<Task> {
        let (_, task) = self.job.take()?;
        if matches!(task, Task::Announce | Task::Complete) {
            volumes[self.target.index()].cycle.end_insertion(self.key, !is_full);
        }
        Some(task)
    }

    pub fn on_job_done<B>(&mut self, shard: &mut ShardState, volumes: &mut [Volume<B>], is_full: bool) {
        match self.end_job(volumes, is_full) {
            _ if is_full => self.fail(shard, volumes, "the target directory is full"),
            Some(Task::Complete) => self.set_phase(shard, MovePhase::Ready),
            Some(Task::Read(piece, transfer)) if !piece.is_expired(&shard.logs[self.ix]) => {
                if let Some(error) = transfer.error() {
                    if let Piece::Segment { id, .. } = piece {
                        self.corrupt_offset = Some(id.base.max(shard.logs[self.ix].state.start));
                    }
                    return self.fail(shard, volumes, error);
                }
                self.copier.advance(&piece, transfer.verifier());
                self.start(&mut volumes[self.target.index()], MoveWork::Write(transfer), Task::Other);
            }
            _ => {}
        }
    }

    /// Deletes the target of a cancelled move. Its last job, if it had one, has just ended.
    pub fn delete_target<B: CommitBuffer>(
        mut self,
        shard: &mut ShardState,
        volumes: &mut [Volume<B>],
        is_full: bool,
    ) {
        self.end_job(volumes, is_full);
        if self.setup != Setup::None {
            volumes[self.target.index()].delete_incoming(shard, self.key);
        }
    }
}
