//! How a leader appends and acknowledges an [import](crate::data_plane::import).
//!
//! ```text
//! import -> [queue] -> write batch by batch -> high watermark -> advance the log start -> low watermark -> Effect::Imported
//! ```
//!
//! Every log starts at 0 and only grows, so replication has no special case. A source that starts later gets fillers, which
//! the log start then passes.

#[cfg(test)]
mod tests;

use super::append::{Failure, admit};
use super::effect::Outbox;
use super::logs::Logs;
use super::metadata::Metadata;
use super::moves::Moves;
use super::queue::Queued;
use super::waits::{Waiter, WalWaiter};
use super::{AppendError, Effect, Host, Partition, PartitionTable, ReplicaManager, Until};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::{ApiError, Image};
use crate::data_plane::import::batches::{self, Step};
use crate::data_plane::import::mutant::{self, Mutant};
use crate::data_plane::import::request::{Action, ImportPartition, Imported, Phase};
use bytes::Buf;
use ringlog_storage::batch::Checked;
use ringlog_storage::store::PartitionIx;
use ringlog_storage::transactions::{Outcome, marker_batch};
use std::collections::VecDeque;

/// The error of every other write to an importing topic. Kafka uses it for writes to internal topics.
pub(super) const REFUSAL: ErrorCode = ErrorCode::INVALID_TOPIC_EXCEPTION;
/// A request holds produce memory until its response.
const TIMEOUT_MS_MAX: u64 = 60_000;
/// Imports yield to the shard's other work after this many bytes.
const SLICE_BYTES: usize = 2 << 20;
/// A batch counts as this much larger, for the fixed cost of an append.
const BATCH_COST_BYTES: usize = 2 << 10;
/// A long gap is filled in steps of this many offsets, which are 16 segments.
const UNCOMMITTED_OFFSETS_MAX: i64 = 1 << 36;

/// Divides the work of all imports of a shard into slices.
#[derive(Default)]
pub(super) struct Slices {
    used_bytes: usize,
    /// An [`Effect::ResumeImports`] is outstanding while this is not empty.
    paused: VecDeque<PartitionIx>,
}

impl Slices {
    /// Continues a partition's queue in a later slice.
    pub fn resume_later<H: Host>(&mut self, ix: PartitionIx, out: &mut Outbox<H>) {
        if self.paused.is_empty() {
            out.push(Effect::ResumeImports);
        }
        self.paused.push_back(ix);
    }
}

/// A request that is not written completely.
pub(super) struct Import<H: Host> {
    pub token: H::WaitToken,
    run: u32,
    action: Action,
    deadline_ms: u64,
}

/// How far the batches of a request were written.
enum Progress {
    Done,
    /// The queue will be resumed.
    Blocked,
    /// Too many fillers are not committed yet.
    Gap {
        high_watermark: i64,
    },
}

/// A request whose batches are in the log.
pub(super) struct Written<H: Host> {
    pub token: H::WaitToken,
    end_offset: i64,
    log_start: i64,
    deadline_ms: u64,
    /// A retry may find a log start that its first attempt has advanced, and that is not durable yet.
    may_be_retry: bool,
    next: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    AdvanceStart,
    AwaitFollowers,
    Respond,
}

pub(super) fn failed<H: Host>(token: H::WaitToken, code: ErrorCode) -> Effect<H> {
    let code = if code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION { ErrorCode::UNKNOWN_TOPIC_ID } else { code };
    Effect::Imported(token, Err(ApiError::bare(code)))
}

pub(super) fn refusal(partition: &Partition) -> AppendError {
    let message = if partition.is_restoring() {
        "The topic is being restored. It accepts records once `ringlog restore` has finished."
    } else {
        "The topic is a read-only mirror of another cluster until `ringlog migrate cutover`."
    };
    AppendError::new(REFUSAL, message)
}

fn paused_by_move() -> ApiError {
    ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, "The partition is moving to another data directory.")
}

impl<H: Host> ReplicaManager<H> {
    /// Handles one partition of an Import request, behind all earlier ones. `token` comes back in an [`Effect::Imported`].
    pub fn import(
        &mut self,
        now: Time,
        ImportPartition { key, run, action }: ImportPartition,
        timeout_ms: u64,
        token: H::WaitToken,
    ) {
        let ix = match self.table.find_leader(&key, -1) {
            Ok(partition) => partition.ix,
            Err(code) => return self.out.push(failed(token, code)),
        };
        let import = Import { token, run, action, deadline_ms: now.ms() + timeout_ms.min(TIMEOUT_MS_MAX) };
        if self.queues.len(ix) > 0 {
            self.queues.push_back(ix, Queued::Import(import));
        } else {
            import.proceed(self, now, ix);
        }
    }

    /// Carries out an [`Effect::ResumeImports`].
    pub fn resume_imports(&mut self, now: Time) {
        self.queues.imports.used_bytes = 0;
        // The entry is removed last, so that `resume_later` adds no second effect.
        while let Some(&ix) = self.queues.imports.paused.front() {
            if self.queues.imports.used_bytes >= SLICE_BYTES {
                return self.out.push(Effect::ResumeImports);
            }
            self.resume_queue(now, ix);
            self.queues.imports.paused.pop_front();
        }
    }
}

impl<H: Host> Import<H> {
    /// Handles a request that has no other ahead of it. Returns false if it blocks the queue.
    pub fn proceed(mut self, manager: &mut ReplicaManager<H>, now: Time, ix: PartitionIx) -> bool {
        let end_before = manager.logs.store.end_offset(ix);
        let ReplicaManager { host, metadata, table, logs, queues, moves, out, .. } = manager;
        let mut cx = Context { host, metadata, table, logs, slices: &mut queues.imports, moves, out };
        let is_written = self.write(&mut cx, now, ix).and_then(|progress| match progress {
            Progress::Done => Ok(true),
            Progress::Blocked => Ok(false),
            Progress::Gap { high_watermark } => {
                self.await_gap(manager, now, ix, high_watermark).map(|()| false)
            }
        });
        match is_written {
            Ok(true) => {
                let end_offset = manager.logs.store.end_offset(ix);
                let (log_start, may_be_retry) = (self.log_start().min(end_offset), end_offset == end_before);
                let Import { token, deadline_ms, .. } = self;
                let written = Written {
                    token,
                    end_offset,
                    log_start,
                    deadline_ms,
                    may_be_retry,
                    next: Stage::AdvanceStart,
                };
                manager.wait(
                    now,
                    ix,
                    (Until::HighWatermark, end_offset),
                    Some(deadline_ms),
                    Waiter::Import(written),
                );
            }
            Ok(false) => {
                manager.queues.push_front(ix, Queued::Import(self));
                return false;
            }
            Err(error) => manager.out.push(Effect::Imported(self.token, Err(error))),
        }
        true
    }

    fn log_start(&self) -> i64 {
        if let Action::Append(append) = &self.action { append.log_start } else { 0 }
    }

    fn check_run(&self, image: &Image, partition: &Partition) -> Result<(), ApiError> {
        let state = image.import_or_error(partition.key.topic)?;
        let phases = match self.action {
            Action::Probe => Phase::Copying..Phase::Open,
            Action::Append(_) => Phase::Copying..Phase::Stopped,
            Action::Abort => Phase::Sealed..Phase::Open,
        };
        if (state.run, state.phase) < (self.run, phases.start) {
            let message = "The leader has not received the latest state of the import yet.";
            return Err(ApiError::new(ErrorCode::UNKNOWN_LEADER_EPOCH, message));
        }
        if mutant::on(Mutant::StaleRunAccepted) { Ok(()) } else { state.check(self.run, phases) }
    }

    fn write(&mut self, cx: &mut Context<'_, H>, now: Time, ix: PartitionIx) -> Result<Progress, ApiError> {
        let partition = cx.table.leader(ix).map_err(ApiError::bare)?;
        self.check_run(&cx.metadata.image, partition)?;
        if !cx.logs.has_min_isr(partition) {
            return Err(ApiError::bare(ErrorCode::NOT_ENOUGH_REPLICAS));
        }
        let high_watermark = cx.logs.offset(partition, Until::HighWatermark);
        while cx.slices.used_bytes < SLICE_BYTES {
            let (end, transactions) = (cx.logs.store.end_offset(ix), cx.logs.store.transactions(ix));
            if end - high_watermark >= UNCOMMITTED_OFFSETS_MAX {
                return Ok(Progress::Gap { high_watermark });
            }
            let step = match &self.action {
                Action::Append(append) => batches::next_step(append, end, transactions)?,
                Action::Abort if !mutant::on(Mutant::TransactionsLeftOpen) => {
                    let producer = transactions.open().next().map(|open| open.producer);
                    let marker =
                        producer.map(|producer| marker_batch(producer, Outcome::Abort, 0, now.wall_ms));
                    marker.map_or(Step::Done, |marker| batches::insert(&marker))
                }
                Action::Abort | Action::Probe => Step::Done,
            };
            let (batch, taken_bytes) = match &step {
                Step::Done => return Ok(Progress::Done),
                Step::Skip(bytes) => (None, *bytes),
                Step::Insert(batch) => (Some(batch), 0),
                Step::Copy(batch) => (Some(batch), batch.info.size),
            };
            if let Some(batch) = batch
                && !cx.append(now, ix, batch)?
            {
                return Ok(Progress::Blocked);
            }
            drop(step);
            cx.slices.used_bytes += taken_bytes + BATCH_COST_BYTES;
            if let Action::Append(append) = &mut self.action {
                append.records.advance(taken_bytes);
            }
        }
        cx.slices.resume_later(ix, cx.out);
        Ok(Progress::Blocked)
    }

    /// Deletes the committed fillers below the source's log start, and waits for the others.
    fn await_gap(
        &self,
        manager: &mut ReplicaManager<H>,
        now: Time,
        ix: PartitionIx,
        high_watermark: i64,
    ) -> Result<(), ApiError> {
        if now.ms() >= self.deadline_ms {
            return Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT));
        }
        if !manager.logs.store.is_paused(ix) {
            manager.advance_start(ix, self.log_start().min(high_watermark));
        }
        let until = (Until::HighWatermark, manager.logs.store.end_offset(ix));
        manager.wait(now, ix, until, Some(self.deadline_ms), Waiter::ImportGap);
        Ok(())
    }
}

/// The part of the manager that writing the batches uses.
struct Context<'a, H: Host> {
    host: &'a H,
    metadata: &'a Metadata,
    table: &'a PartitionTable,
    logs: &'a mut Logs<H::Buffer>,
    slices: &'a mut Slices,
    moves: &'a Moves,
    out: &'a mut Outbox<H>,
}

impl<H: Host> Context<'_, H> {
    /// Returns false if the store is not ready. An event of the store then resumes the queue.
    fn append(&mut self, now: Time, ix: PartitionIx, batch: &Checked<'_>) -> Result<bool, ApiError> {
        let partition = self.table.get(ix).expect("a led partition is open");
        if let Err(Failure::Retriable(error) | Failure::Fatal(error)) =
            admit(self.host, self.metadata, self.logs, partition, None, &batch.info)
        {
            return Err(ApiError::new(error.code, error.message.unwrap_or_default()));
        }
        if self.logs.store.must_wait(ix) {
            let is_overdue = self.moves.overdue(now.ms()).any(|overdue| overdue == ix);
            return if is_overdue { Err(paused_by_move()) } else { Ok(false) };
        }
        self.logs.append(now, partition, batch);
        self.out.count_produced(partition, &batch.info);
        Ok(true)
    }
}

impl<H: Host> Written<H> {
    /// Its wait is over.
    pub fn proceed(self, manager: &mut ReplicaManager<H>, now: Time, ix: PartitionIx) {
        let advances = match manager.table.leader(ix) {
            Ok(partition) => self.log_start > manager.view().log_start(partition),
            Err(code) => return manager.out.push(failed(self.token, code)),
        };
        match self.next {
            Stage::AdvanceStart if advances && manager.logs.store.is_paused(ix) => {
                manager.out.push(Effect::Imported(self.token, Err(paused_by_move())));
            }
            Stage::AdvanceStart if advances || self.may_be_retry => {
                let frame = manager.advance_start(ix, self.log_start);
                manager.waits.insert_wal(
                    frame,
                    WalWaiter::Import(ix, Written { next: Stage::AwaitFollowers, ..self }),
                );
                manager.complete_wal_waits(now, frame.volume);
            }
            Stage::AdvanceStart | Stage::AwaitFollowers => {
                let (until, deadline_ms) = ((Until::LowWatermark, self.log_start), self.deadline_ms);
                manager.wait(
                    now,
                    ix,
                    until,
                    Some(deadline_ms),
                    Waiter::Import(Written { next: Stage::Respond, ..self }),
                );
            }
            Stage::Respond => {
                manager.out.push(Effect::Imported(self.token, Ok(Imported { end_offset: self.end_offset })));
            }
        }
    }
}
