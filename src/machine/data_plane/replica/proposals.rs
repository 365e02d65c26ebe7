//! A shard's requests to the controller.
//!
//! **Confirming leadership.** A leader may have been replaced without knowing it, after a pause or a network partition.
//! Its acknowledgements stay safe, because they need the followers. But a non-retriable error that is based on its stale
//! log would make a client give up or reset. Such an error is held back until a barrier has passed through the
//! controller; after that, the image is at least as new as the request. So is the acknowledgement of a transactional
//! duplicate: the followers have its original already, and the stale log may lack the marker that followed it.

mod archive;

use super::effect::Outbox;
use super::{
    Ack, AppendError, Effect, Host, Origin, PartitionTable, Peers, ReplicaManager, TIMEOUT_RESOLUTION_MS,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::directories::DirectoryChange;
use crate::cluster::metadata::{Command, IsrChange, Reply};
pub(super) use archive::ArchiveProposals;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

/// The timeout of a proposal whose request has none. It is the default request timeout of Kafka's clients.
pub const PROPOSAL_TIMEOUT_MS: u64 = 30_000;
const ISR_RETRY_MS: u64 = 100;
const REPORT_INTERVAL_MS: u64 = 1_000;
/// Finding out that there is nothing to report can take a scan.
const REPORT_CHECK_MS: u64 = 50;
const BARRIER_TIMEOUT_MS: u64 = 1_000;
/// After a failed barrier, confirmations fail at once for this long: a consumer has other partitions to read.
const BARRIER_BACKOFF_MS: u64 = 5_000;

/// A command that is repeated until an image makes it unnecessary.
#[derive(Clone, Copy)]
pub(super) enum Report {
    Corruption,
    Fullness,
    Comparison,
}

enum Proposal<H: Host> {
    ChangeIsr(Vec<IsrChange>),
    Report(Report),
    Barrier(Vec<Unconfirmed<H>>),
    MoveBarrier,
    EndMove(Uuid),
    AlterArchives,
}

/// What waits for a barrier.
enum Unconfirmed<H: Host> {
    Append {
        ix: PartitionIx,
        leader_epoch: i32,
        origin: Origin<H::AppendToken>,
        result: Result<Ack, AppendError>,
    },
    Host(H::WaitToken),
}

impl<H: Host> Unconfirmed<H> {
    fn resolve(self, has_passed: bool, table: &PartitionTable, out: &mut Outbox<H>) {
        let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        match self {
            Unconfirmed::Host(token) => {
                out.push(Effect::Completed(token, has_passed.then_some(-1).ok_or(not_leader)))
            }
            Unconfirmed::Append { ix, leader_epoch, origin, result } => {
                let is_leader =
                    table.leader(ix).is_ok_and(|partition| partition.leader_epoch == leader_epoch);
                // That coordinator is gone, and its successor reuses the append ids.
                if !is_leader && matches!(origin, Origin::Coordinator(_)) {
                    return;
                }
                out.respond(
                    ix,
                    origin,
                    if has_passed && is_leader { result } else { Err(not_leader.into()) },
                );
            }
        }
    }
}

pub(super) struct Proposals<H: Host> {
    last_id: u64,
    in_flight: BTreeMap<u64, Proposal<H>>,
    /// ISR changes with an unknown result, by the time of their retry.
    isr_retries: VecDeque<(u64, Vec<IsrChange>)>,
    /// By [`Report`]. `u64::MAX` while one is in flight.
    next_report_ms: [u64; 3],
    /// What came after the barrier in flight was sent, and so needs the next one. `None` if none is in flight.
    next_barrier: Option<Vec<Unconfirmed<H>>>,
    barrier_backoff_until_ms: u64,
    pub archive: ArchiveProposals,
}

impl<H: Host> Default for Proposals<H> {
    fn default() -> Proposals<H> {
        Proposals {
            last_id: 0,
            in_flight: BTreeMap::new(),
            isr_retries: VecDeque::new(),
            next_report_ms: [0; 3],
            next_barrier: None,
            barrier_backoff_until_ms: 0,
            archive: ArchiveProposals::default(),
        }
    }
}

impl<H: Host> Proposals<H> {
    fn start(&mut self, proposal: Proposal<H>, command: Command, timeout_ms: u64) -> Effect<H> {
        self.last_id += 1;
        self.in_flight.insert(self.last_id, proposal);
        Effect::Propose { id: self.last_id, command, timeout_ms }
    }

    fn start_barrier(&mut self, waiting: Vec<Unconfirmed<H>>) -> Effect<H> {
        assert!(self.next_barrier.is_none(), "one barrier is in flight at a time");
        assert!(!waiting.is_empty(), "a barrier confirms at least one request");
        self.next_barrier = Some(Vec::new());
        self.start(Proposal::Barrier(waiting), barrier(), BARRIER_TIMEOUT_MS)
    }

    fn await_barrier(
        &mut self,
        now: Time,
        unconfirmed: Unconfirmed<H>,
        table: &PartitionTable,
        out: &mut Outbox<H>,
    ) {
        if now.ms() < self.barrier_backoff_until_ms {
            unconfirmed.resolve(false, table, out);
        } else if let Some(next) = &mut self.next_barrier {
            next.push(unconfirmed);
        } else {
            out.push(self.start_barrier(vec![unconfirmed]));
        }
    }

    /// Responds to an append, once it is certain that no other broker has continued the log.
    pub fn confirm_result(
        &mut self,
        now: Time,
        (ix, origin): (PartitionIx, Origin<H::AppendToken>),
        result: Result<Ack, AppendError>,
        table: &PartitionTable,
        out: &mut Outbox<H>,
    ) {
        // The end of an import raises the leader epoch too.
        match table.get(ix).filter(|partition| partition.is_replicated || partition.is_importing()) {
            Some(partition) => {
                let append = Unconfirmed::Append { ix, leader_epoch: partition.leader_epoch, origin, result };
                self.await_barrier(now, append, table, out)
            }
            None => out.respond(ix, origin, result),
        }
    }

    fn on_barrier(
        &mut self,
        now: Time,
        mut waiting: Vec<Unconfirmed<H>>,
        has_passed: bool,
        table: &PartitionTable,
        out: &mut Outbox<H>,
    ) {
        let mut next = self.next_barrier.take().expect("one barrier is in flight");
        if !has_passed {
            self.barrier_backoff_until_ms = now.ms() + BARRIER_BACKOFF_MS;
            waiting.append(&mut next);
        }
        waiting.into_iter().for_each(|unconfirmed| unconfirmed.resolve(has_passed, table, out));
        if !next.is_empty() {
            out.push(self.start_barrier(next));
        }
    }

    /// Sends a report if one is due, and `command` returns one.
    pub fn report(
        &mut self,
        now: Time,
        report: Report,
        out: &mut Outbox<H>,
        command: impl FnOnce() -> Option<Command>,
    ) {
        if now.ms() < self.next_report_ms[report as usize] {
            return;
        }
        self.next_report_ms[report as usize] = now.ms() + REPORT_CHECK_MS;
        if let Some(command) = command() {
            self.next_report_ms[report as usize] = u64::MAX;
            out.push(self.start(Proposal::Report(report), command, PROPOSAL_TIMEOUT_MS));
        }
    }

    fn on_reported(&mut self, now: Time, report: Report) {
        // Partitions are offline until their logs are compared.
        let pause_ms =
            if matches!(report, Report::Comparison) { TIMEOUT_RESOLUTION_MS } else { REPORT_INTERVAL_MS };
        let before = std::mem::replace(&mut self.next_report_ms[report as usize], now.ms() + pause_ms);
        assert_eq!(before, u64::MAX, "one report of a kind is in flight at a time");
    }

    pub fn start_move_barrier(&mut self) -> Effect<H> {
        self.start(Proposal::MoveBarrier, barrier(), BARRIER_TIMEOUT_MS)
    }

    pub fn start_end_move(&mut self, id: Uuid, change: DirectoryChange) -> Effect<H> {
        self.start(Proposal::EndMove(id), Command::AlterDirectories(vec![change]), PROPOSAL_TIMEOUT_MS)
    }

    /// The next batch of changes to archives, if one is due.
    pub fn next_archive_effect(&mut self, now_ms: u64) -> Option<Effect<H>> {
        let command = self.archive.next_command(now_ms)?;
        Some(self.start(Proposal::AlterArchives, command, PROPOSAL_TIMEOUT_MS))
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.isr_retries
            .front()
            .map(|(at_ms, _)| *at_ms)
            .into_iter()
            .chain(self.archive.next_deadline())
            .min()
    }
}

/// The controller serves a command without records by a Raft ReadIndex, and only for a registered process. This one is
/// understood by every released controller.
fn barrier() -> Command {
    Command::CreateTopics { topics: Vec::new(), validate_only: true }
}

fn key_of(change: &IsrChange) -> PartitionKey {
    PartitionKey { topic: change.topic, partition: change.index }
}

impl<H: Host> ReplicaManager<H> {
    /// An [`Effect::Propose`] has its result.
    pub fn on_proposal(&mut self, now: Time, id: u64, result: Result<Reply, ErrorCode>) {
        match self.proposals.in_flight.remove(&id).expect("a proposal has one result") {
            Proposal::ChangeIsr(changes) => self.peers().on_isr_result(now, changes, result),
            // The next image shows what the controller has decided.
            Proposal::Report(report) => self.proposals.on_reported(now, report),
            Proposal::Barrier(waiting) => {
                let has_passed = matches!(result, Ok(Reply::Created(_)));
                self.proposals.on_barrier(now, waiting, has_passed, &self.table, &mut self.out)
            }

            Proposal::MoveBarrier => self
                .with_moves(now, |moves, cx| moves.on_barrier(cx, matches!(result, Ok(Reply::Created(_))))),
            Proposal::EndMove(id) => self.moves.on_end_move(now.ms(), id, &result),
            Proposal::AlterArchives => {
                self.proposals.archive.on_reply(now.ms(), result);
                if self.proposals.archive.next_deadline().is_some() {
                    self.out.push(Effect::Reschedule);
                }
            }
        }
    }

    /// Completes `token` once every shard's image is at least as new as this call, or with NOT_LEADER_OR_FOLLOWER if the
    /// controller cannot be reached. The offset in the result has no meaning.
    pub fn confirm_leadership(&mut self, now: Time, token: H::WaitToken) {
        self.proposals.await_barrier(now, Unconfirmed::Host(token), &self.table, &mut self.out);
    }

    /// Fails an append with a non-retriable error, once it is certain that no other broker has continued the log.
    pub fn reject_if_still_leader(
        &mut self,
        now: Time,
        ix: PartitionIx,
        origin: Origin<H::AppendToken>,
        error: AppendError,
    ) {
        self.proposals.confirm_result(now, (ix, origin), Err(error), &self.table, &mut self.out);
    }
}

impl<H: Host> Peers<'_, H> {
    /// Proposes those changes whose leader epoch is still current.
    pub(super) fn propose_isr_changes(&mut self, mut changes: Vec<IsrChange>) {
        changes.retain(|change| self.table.find_leader(&key_of(change), change.leader_epoch).is_ok());
        if !changes.is_empty()
            && let Some(epoch) = self.metadata.broker_epoch(&self.metadata.image)
        {
            let command = Command::ChangeIsr {
                broker: self.metadata.identity.node_id,
                epoch,
                changes: changes.clone(),
            };
            self.out.push(self.proposals.start(Proposal::ChangeIsr(changes), command, PROPOSAL_TIMEOUT_MS));
        }
    }

    fn on_isr_result(&mut self, now: Time, changes: Vec<IsrChange>, result: Result<Reply, ErrorCode>) {
        let Ok(Reply::IsrChanged(Ok(results))) = result else {
            // The change may have been committed. Until that is known, both the old and the new ISR count.
            self.proposals.isr_retries.push_back((now.ms() + ISR_RETRY_MS, changes));
            return self.out.push(Effect::Reschedule);
        };
        for (change, result) in changes.iter().zip(results) {
            // A stale epoch means that a newer image is on its way, and it may contain this very change.
            let is_stale =
                |code| matches!(code, ErrorCode::INVALID_UPDATE_VERSION | ErrorCode::FENCED_LEADER_EPOCH);
            if result.is_err_and(|error| !is_stale(error.code))
                && let Ok(partition) = self.table.find(&key_of(change))
            {
                let logs = &mut *self.logs;
                logs.replication.refused(
                    partition.ix,
                    change.partition_epoch,
                    &logs.store,
                    &mut logs.actions,
                );
            }
        }
    }

    pub(super) fn retry_isr_changes(&mut self, now: Time) {
        while let Some((_, changes)) =
            self.proposals.isr_retries.pop_front_if(|(at_ms, _)| *at_ms <= now.ms())
        {
            self.propose_isr_changes(changes);
        }
    }
}
