//! Carries out the image's moves of replicas between this broker's data directories.
//!
//! ```text
//! copy -> caught up -> barrier -> pause -> both copies equal -> EndMove -> the image lacks the move -> switch or cancel
//! ```
//!
//! A proposal that has timed out may still be committed. So only the image ends a pause, and until then neither copy
//! changes. The barrier keeps a log from pausing while no controller can end the pause.

use super::effect::Outbox;
use super::metadata::Metadata;
use super::proposals::Proposals;
use super::{Effect, Host, LogEvent, MoveEvent, MoveLog, PartitionTable};
use crate::base::error::ErrorCode;
use crate::base::io::gain::{self, Shortfall};
use crate::cluster::metadata::Reply;
use crate::cluster::metadata::directories::DirectoryChange;
use crate::data_plane::partition::directory_mutant::{self as mutant, Mutant};
use crate::data_plane::partition::{Share, Traffic};
use ringlog_storage::PartitionKey;
use ringlog_storage::background::Debt;
use ringlog_storage::store::{MOVE_PIECE_BYTES, MovePhase, PartitionIx, Store, VolumeIx};
use std::rc::Rc;
use uuid::Uuid;

/// The most moves that a shard runs at a time. The others wait in the image.
const MOVES_MAX: usize = 2;
/// The time between two grants of the throttle, and before a request to the controller is repeated.
const INTERVAL_MS: u64 = 100;
/// A log pauses only within this time after a barrier has passed.
const BARRIER_VALID_MS: u64 = 250;
/// After a pause of this length producers get a retriable error, because their queued requests hold memory that other
/// partitions need. The move is aborted if the copy is still incomplete.
const PAUSE_MS_MAX: u64 = 10_000;

/// What the moves can reach during one input.
pub(super) struct Context<'a, H: Host> {
    pub now_ms: u64,
    pub host: &'a H,
    pub metadata: &'a Metadata,
    pub table: &'a PartitionTable,
    pub store: &'a mut Store<H::Buffer>,
    pub proposals: &'a mut Proposals<H>,
    pub out: &'a mut Outbox<H>,
}

struct Move {
    id: Uuid,
    ix: PartitionIx,
    key: PartitionKey,
    topic: Rc<str>,
    source: VolumeIx,
    target: VolumeIx,
    began_ms: u64,
    paused_ms: Option<u64>,
    /// The copied bytes that the throttle has counted.
    charged_bytes: u64,
    /// The log's bytes and the copied bytes at the last observation.
    observed: Option<(u64, u64)>,
    shortfall: Shortfall,
    /// Why this broker aborts the move.
    failure: Option<String>,
    /// `u64::MAX` while an `EndMove` is in flight.
    next_proposal_ms: u64,
}

impl Move {
    fn log<H: Host>(&self, cx: &mut Context<'_, H>, event: MoveEvent) {
        let (topic, partition) = (Rc::clone(&self.topic), self.key.partition);
        let [source, target] = [self.source, self.target].map(|volume| cx.metadata.path_of(volume));
        cx.out.push(Effect::Log(LogEvent::Move(Box::new(MoveLog {
            topic,
            partition,
            source,
            target,
            event,
        }))));
    }

    fn is_overdue(&self, now_ms: u64) -> bool {
        self.paused_ms.is_some_and(|since_ms| now_ms >= since_ms + PAUSE_MS_MAX)
    }

    fn find_failure<H: Host>(&self, cx: &Context<'_, H>, phase: &MovePhase) -> Option<String> {
        match phase {
            MovePhase::Ready => None,
            MovePhase::Failed(cause) => Some(cause.clone()),
            _ if cx.host.is_disk_low(self.target) => Some("the target directory is full".to_owned()),
            _ => {
                self.is_overdue(cx.now_ms).then(|| "the last records could not be copied in time".to_owned())
            }
        }
    }

    /// Proposes the outcome once there is one. Returns whether the log should pause.
    fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>, epoch: i64) -> bool {
        let Some(status) = cx.store.move_status(self.ix) else { return false };
        // The store resumes a log whose copy has failed.
        self.paused_ms = self.paused_ms.filter(|_| cx.store.is_paused(self.ix));
        if self.failure.is_none() {
            self.failure = self.find_failure(cx, &status.phase);
        }
        let is_complete = self.failure.is_none();
        if is_complete && !matches!(status.phase, MovePhase::Ready) {
            return matches!(status.phase, MovePhase::CaughtUp) && !cx.store.is_truncating(self.ix);
        }
        if cx.now_ms >= self.next_proposal_ms {
            self.next_proposal_ms = u64::MAX;
            let (node, PartitionKey { topic, partition: index }) = (cx.metadata.identity.node_id, self.key);
            let change = DirectoryChange::EndMove { node, epoch, topic, index, id: self.id, is_complete };
            cx.out.push(cx.proposals.start_end_move(self.id, change));
        } else if mutant::on(Mutant::ResumesOnTimeout) {
            cx.store.cancel_move(self.ix);
        }
        false
    }

    /// Counts the bytes that were copied since the last call.
    fn charge<H: Host>(&mut self, cx: &Context<'_, H>, copied_bytes: u64, share: &mut Share) {
        // A truncation restarts the count.
        let bytes = copied_bytes.saturating_sub(std::mem::replace(&mut self.charged_bytes, copied_bytes));
        share.charge(Traffic::Throttled, bytes);
        cx.host.take_disk_headroom(self.target, bytes);
    }

    /// Retention and truncation lower both counts. Only their growth matters.
    fn observe(&mut self, total_bytes: u64, copied_bytes: u64) {
        if let Some((total, copied)) = self.observed.replace((total_bytes, copied_bytes)) {
            let due_bytes = gain::due_bytes(total_bytes.saturating_sub(total));
            self.shortfall.settle(due_bytes, copied_bytes.saturating_sub(copied), MOVE_PIECE_BYTES);
        }
    }

    /// Switches to the target if the image assigns it, and else deletes the target's copy.
    fn end<H: Host>(mut self, cx: &mut Context<'_, H>, share: &mut Share) {
        let Some(status) = cx.table.get(self.ix).and_then(|_| cx.store.move_status(self.ix)) else {
            return self.log(cx, MoveEvent::Cancelled);
        };
        self.charge(cx, status.copied_bytes, share);
        // Dropping the source can assign the target before the copy is complete. The replica is then opened again.
        let is_moved = matches!(status.phase, MovePhase::Ready)
            && cx.metadata.assigned_volume(&self.key) == Some(self.target);
        let event = if is_moved {
            cx.store.finish_move(self.ix);
            MoveEvent::Finished {
                bytes: status.total_bytes,
                duration_ms: cx.now_ms.saturating_sub(self.began_ms),
                paused_ms: self.paused_ms.map_or(0, |since_ms| cx.now_ms.saturating_sub(since_ms)),
            }
        } else {
            cx.store.cancel_move(self.ix);
            self.failure.take().map_or(MoveEvent::Cancelled, MoveEvent::Failed)
        };
        self.log(cx, event);
    }
}

/// The moves that one shard is running.
#[derive(Default)]
pub(super) struct Moves {
    running: Vec<Move>,
    /// This shard's part of `replica.alter.log.dirs.io.max.bytes.per.second`.
    share: Share,
    next_grant_ms: u64,
    /// `u64::MAX` while a barrier is in flight.
    next_barrier_ms: u64,
    may_pause_until_ms: u64,
    is_stopped: bool,
}

impl Moves {
    /// Ends the moves that the image no longer has.
    pub fn end_decided<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let (Metadata { image, identity, .. }, table) = (cx.metadata, cx.table);
        let is_registered = cx.metadata.is_registered(image);
        let is_over = |running: &mut Move| {
            let current = image.directory_move(identity.node_id, &running.key);
            table.get(running.ix).is_none()
                || (is_registered && current.is_none_or(|current| current.id != running.id))
        };
        for ended in self.running.extract_if(.., is_over) {
            ended.end(cx, &mut self.share);
        }
    }

    /// Starts moves of the image, up to the limit.
    pub fn start_next<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let (metadata, table) = (cx.metadata, cx.table);
        // A replica may have been closed since the image was applied.
        self.end_decided(cx);
        if self.is_stopped || !metadata.is_registered(&metadata.image) {
            return;
        }
        for (_, key, wanted) in
            metadata.image.directory_moves().filter(|(node, ..)| *node == metadata.identity.node_id)
        {
            if self.running.len() == MOVES_MAX {
                break;
            }
            let (Ok(partition), Some(target)) = (table.find(&key), metadata.volume_of(wanted.target)) else {
                continue;
            };
            let (ix, source) = (partition.ix, cx.store.volume_of(partition.ix));
            if source == target || self.running.iter().any(|running| running.ix == ix) {
                continue;
            }
            cx.store.begin_move(ix, target);
            if metadata.config.directory_move_rate.is_some() {
                cx.store.set_move_budget(ix, 0);
            }
            let started = Move {
                id: wanted.id,
                ix,
                key: partition.key,
                topic: Rc::clone(&partition.topic),
                source,
                target,
                began_ms: cx.now_ms,
                paused_ms: None,
                charged_bytes: 0,
                observed: None,
                shortfall: Shortfall::default(),
                failure: None,
                next_proposal_ms: 0,
            };
            let bytes = cx.store.move_status(ix).map_or(0, |status| status.total_bytes);
            started.log(cx, MoveEvent::Started { bytes });
            cx.out.push(Effect::Reschedule);
            self.running.push(started);
        }
        self.advance(cx);
    }

    /// Takes the next step of each move.
    pub fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let image = &cx.metadata.image;
        let Some(epoch) = cx.metadata.broker_epoch(image).filter(|_| cx.metadata.is_registered(image)) else {
            return;
        };
        for running in &mut self.running {
            if !running.advance(cx, epoch) {
                continue;
            }
            if cx.now_ms < self.may_pause_until_ms {
                cx.store.pause_move(running.ix);
                running.paused_ms = Some(cx.now_ms);
            } else if cx.now_ms >= self.next_barrier_ms {
                self.next_barrier_ms = u64::MAX;
                cx.out.push(cx.proposals.start_move_barrier());
            }
        }
    }

    pub fn on_barrier<H: Host>(&mut self, cx: &mut Context<'_, H>, has_passed: bool) {
        self.next_barrier_ms = cx.now_ms + INTERVAL_MS;
        if has_passed {
            self.may_pause_until_ms = cx.now_ms + BARRIER_VALID_MS;
            self.advance(cx);
        }
    }

    /// An `EndMove` has its result. It is repeated if the move is still running, and as an abort if it was refused.
    pub fn on_end_move(&mut self, now_ms: u64, id: Uuid, result: &Result<Reply, ErrorCode>) {
        let Some(running) = self.running.iter_mut().find(|running| running.id == id) else { return };
        running.next_proposal_ms = now_ms + INTERVAL_MS;
        if let Ok(Reply::DirectoriesAltered(results)) = result
            && let [Err(error)] = &results[..]
            && error.code != ErrorCode::STALE_BROKER_EPOCH
        {
            running.failure.get_or_insert_with(|| format!("the controller refused it: {}", error.message));
        }
    }

    /// Grants the throttle's credit, and repeats requests.
    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        if self.next_deadline().is_none_or(|due_ms| cx.now_ms < due_ms) {
            return;
        }
        self.next_grant_ms = cx.now_ms + INTERVAL_MS;
        let mut copying = Vec::new();
        for running in &mut self.running {
            let Some(status) = cx.store.move_status(running.ix) else { continue };
            running.charge(cx, status.copied_bytes, &mut self.share);
            running.observe(status.total_bytes, status.copied_bytes);
            if running.failure.is_some() {
                cx.store.set_move_budget(running.ix, 0);
            } else if running.paused_ms.is_none() {
                self.share.request();
                copying.push(running.ix);
            }
        }
        self.share.rate = cx.metadata.config.directory_move_rate;
        cx.host.with_quotas(|quotas| quotas.settle_moves(cx.now_ms, &mut self.share));
        for ix in &copying {
            let credit = self.share.request().div_ceil(copying.len() as u64);
            cx.store.set_move_budget(*ix, if self.share.rate.is_some() { credit } else { u64::MAX });
        }
        self.advance(cx);
    }

    #[inline]
    pub fn next_deadline(&self) -> Option<u64> {
        (!self.running.is_empty() || !self.share.is_settled()).then_some(self.next_grant_ms)
    }

    /// The highest debt of the moves from or to a volume.
    #[inline]
    pub fn debt(&self, volume: VolumeIx) -> Debt {
        let moves = self.running.iter().filter(|running| [running.source, running.target].contains(&volume));
        moves.map(|running| running.shortfall.debt(MOVE_PIECE_BYTES)).max().unwrap_or_default()
    }

    /// The logs that have been paused for too long.
    pub fn overdue(&self, now_ms: u64) -> impl Iterator<Item = PartitionIx> {
        self.running.iter().filter(move |running| running.is_overdue(now_ms)).map(|running| running.ix)
    }

    /// Cancels the copies, so that a shutdown does not wait for them. The next process starts them again.
    pub fn stop<H: Host>(&mut self, store: &mut Store<H::Buffer>) {
        self.is_stopped = true;
        for copying in self.running.extract_if(.., |running| running.paused_ms.is_none()) {
            store.cancel_move(copying.ix);
        }
    }

    pub fn check(&self, table: &PartitionTable) {
        assert!(self.running.len() <= MOVES_MAX);
        assert!(self.running.iter().all(|running| table.get(running.ix).is_some()), "only an open log moves");
    }
}
