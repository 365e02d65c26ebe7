//! The controller. It is active on the Raft leader, where it decides the commands of all nodes, keeps the brokers'
//! sessions and runs the balancer.
//!
//! One batch of commands is in the log at a time, and the commands that arrive meanwhile form the next. So many commands
//! share an entry, and no two entries are decided on the same image. A command gets its reply once its entry is applied.
//!
//! | file | what it does |
//! |---|---|
//! | `sessions` | which brokers are alive, and the commands that fence and unfence them |
//! | `outage` | the first decision after an outage of the cluster |
//! | `balancer`, `planning` | runs the balancer; when it plans |
//! | `preferred`, `retire` | preferred leader elections; removes a drained broker |
//! | `outliers`, `demotions` | which brokers are much worse than their peers; which are demoted |
//! | `queries` | on every node: read-only requests to the balancer |

mod balancer;
mod demotions;
mod outage;
pub(super) mod outliers;
pub(super) mod planning;
mod preferred;
pub(super) mod queries;
mod retire;
pub(super) mod sessions;
#[cfg(test)]
mod tests;

use super::broker::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use super::context::{Context, Message};
use super::reads::{Reader, Reads};
use super::rpc::{CommandResponse, Refused};
use super::{Event, Planned, Token};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::{self, ApiError, Asked, Command, Image, Origin, Reply, is_usable_id};
use crate::control_plane::balance::{BrokerLoad, LogSample, Query};
use crate::control_plane::consensus::{Committed, Part, Proposed, Refusal, Role};
use balancer::Balancer;
use bytes::Bytes;
use outage::Outage;
use queries::Sender;
use ringlog_storage::random::SplitMix;
use sessions::Sessions;
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

/// The most commands that wait to be decided. Any more are refused as busy, and their senders retry.
const QUEUE_MAX: usize = 4_096;
/// The most commands of one batch. The node does nothing else while it decides them.
const BATCH_MAX: usize = 256;
/// How long a batch without an entry waits for Raft to confirm the leadership.
const CONFIRM_TIMEOUT_MS: u64 = 1_000;

const _: () = assert!(BATCH_MAX <= QUEUE_MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Standby,
    /// The node leads, but has applied no entry of its term. Its image may lack committed entries.
    Elected {
        term: u64,
    },
    Active {
        term: u64,
    },
}

/// Receives the result of a command.
pub(super) enum Waiter {
    /// This node's proposals.
    Local,
    /// A peer's request. A retried command is answered on its latest request.
    Peer(Token),
    Balancer,
    /// The fencing after an outage, which needs no result.
    Outage,
}

/// Decided commands, and the replies that wait for the log.
struct Batch {
    awaits: Awaits,
    replies: Vec<(Origin, Reply)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaits {
    Entry(Proposed),
    /// The batch changes nothing and has no entry. A deposed leader must not reply, so a read confirms the leadership.
    Read {
        number: u64,
        until_ms: u64,
    },
}

/// Every command that is passed in gets exactly one result, however often it arrives meanwhile.
pub(super) struct Controller {
    state: State,
    leader: Option<i32>,
    queue: VecDeque<Asked>,
    /// At most one, except under a deliberate bug.
    batches: VecDeque<Batch>,
    /// One for each command in `queue` or `batches`.
    waiters: BTreeMap<(i32, Uuid, u64), Waiter>,
    last_read: u64,
    /// The sequence number of the last anonymous origin.
    last_anonymous: u64,
    topic_ids: [SplitMix; 2],
    sessions: Sessions,
    outage: Outage,
    /// Exists only while the controller is active.
    balancer: Option<Balancer>,
}

/// Identifies a command across its retries.
fn key(origin: &Origin) -> (i32, Uuid, u64) {
    (origin.node, origin.incarnation, origin.sequence)
}

impl Controller {
    pub(super) fn new(cx: &Context) -> Controller {
        let (high, low) = cx.config.incarnation.as_u64_pair();
        Controller {
            state: State::Standby,
            leader: None,
            queue: VecDeque::new(),
            batches: VecDeque::new(),
            waiters: BTreeMap::new(),
            last_read: 0,
            last_anonymous: 0,
            topic_ids: [high ^ cx.config.seed, low].map(SplitMix::new),
            sessions: Sessions::new(cx.config.quorum.broker_session_ms),
            outage: Outage::default(),
            balancer: None,
        }
    }

    // Leadership.

    pub(super) fn on_role(&mut self, cx: &mut Context, role: Role) {
        self.leader = role.leader;
        self.outage.on_leader(cx, role.leader);
        let is_leader = role.part == Part::Leader;
        if is_leader
            && matches!(self.state, State::Elected { term } | State::Active { term } if term == role.term)
        {
            return;
        }
        self.state = if is_leader { State::Elected { term: role.term } } else { State::Standby };
        // An entry of the old term may still commit. The sender retries, and then gets the stored outcome.
        while let Some(batch) = self.batches.pop_front() {
            self.finish(cx, batch.replies, Err(self.not_controller()));
        }
        while let Some(asked) = self.queue.pop_front() {
            self.respond(cx, &asked.origin, Err(self.not_controller()));
        }
        self.activate_or_resign(cx);
    }

    fn activate_or_resign(&mut self, cx: &mut Context) {
        match self.active_term() {
            Some(term) if self.balancer.is_none() => {
                self.sessions.lead(cx.now_ms, cx.image());
                self.outage.on_active(cx);
                self.balancer = Some(Balancer::new(cx, term));
            }
            Some(_) => {}
            None => {
                if let Some(balancer) = self.balancer.take() {
                    self.sessions.resign();
                    balancer.resign(cx);
                    cx.messages
                        .retain(|message| !matches!(message, Message::Submit(_) | Message::ChangeVoters(_)));
                }
            }
        }
    }

    pub(super) fn active_term(&self) -> Option<u64> {
        match self.state {
            State::Active { term } => Some(term),
            State::Elected { term } if mutant::on(Mutant::DecidesEarly) => Some(term),
            State::Elected { .. } | State::Standby => None,
        }
    }

    fn not_controller(&self) -> Refused {
        Refused::NotController { leader: self.leader }
    }

    // Commands.

    /// A command has arrived from any node.
    pub(super) fn on_command(&mut self, cx: &mut Context, waiter: Waiter, asked: Asked) {
        if let Some(balancer) = &mut self.balancer {
            balancer.on_command(cx, &asked.command);
        }
        match self.waiters.insert(key(&asked.origin), waiter) {
            Some(Waiter::Peer(superseded)) => cx.drop_request(superseded),
            Some(_) => {}
            None if self.state == State::Standby => {
                self.respond(cx, &asked.origin, Err(self.not_controller()))
            }
            None if self.queue.len() >= QUEUE_MAX => self.respond(cx, &asked.origin, Err(Refused::Busy)),
            None => self.queue.push_back(asked),
        }
    }

    /// Queues a command once, without retries.
    fn queue_anonymous(&mut self, cx: &mut Context, waiter: Waiter, command: Command) {
        self.last_anonymous += 1;
        self.on_command(cx, waiter, Asked { origin: Origin::anonymous(self.last_anonymous), command });
    }

    /// Decides the next batch if one is due, and returns whether one was. Every committed entry that consensus has handed
    /// out must be applied first.
    pub(super) fn step(&mut self, cx: &mut Context, reads: &mut Reads) -> bool {
        let Some(balancer) = &self.balancer else { return false };
        let is_busy = !self.batches.is_empty() && !mutant::on(Mutant::DecidesTwice);
        if self.queue.is_empty() || is_busy || balancer.awaits_result() {
            return false;
        }
        let Some(failed) = self.outage.take_failed(cx, &self.sessions, &self.queue) else { return false };
        if failed.len() > 1 {
            // It goes ahead of the other commands.
            let queued = self.queue.len();
            self.queue_anonymous(cx, Waiter::Outage, Command::FenceBrokers(failed));
            self.queue.rotate_right(self.queue.len() - queued);
        }
        let is_obsolete =
            |asked: &mut Asked| self.balancer.as_ref().is_some_and(|it| it.is_obsolete(&asked.command));
        if let Some(asked) = self.queue.pop_front_if(is_obsolete) {
            self.respond(cx, &asked.origin, Err(Refused::Busy));
            return true;
        }
        let (entry, replies) = self.decide(cx);
        let commands: Vec<Asked> = self.queue.drain(..replies.len()).collect();
        let replies: Vec<_> = commands.iter().map(|asked| asked.origin).zip(replies).collect();
        match entry {
            Some(entry) if entry.len() > cx.config.limits.proposal_bytes => {
                self.finish(cx, replies, Err(Refused::TooLarge));
            }
            Some(entry) => {
                if let (Some(balancer), [asked]) = (&mut self.balancer, &commands[..]) {
                    balancer.on_decided(cx.now_ms, asked, &replies[0].1);
                }
                self.append(cx, entry, replies);
            }
            None => self.confirm_leadership(cx, reads, replies),
        }
        true
    }

    /// Decides commands from the front of the queue. Returns their entry, unless they change nothing, and one reply for
    /// each. The entry is too large only if it has a single command.
    fn decide(&mut self, cx: &Context) -> (Option<Bytes>, Vec<Reply>) {
        let mut context = metadata::Context {
            node_id: cx.node_id(),
            settings: &cx.config.settings,
            reports: &self.sessions.reports(cx.now_ms, cx.image()),
            voters: &cx.consensus.members().voting().map(|peer| peer.node).collect(),
            new_id: &mut || next_topic_id(&mut self.topic_ids),
        };
        // This leader's clock may be behind that of the previous one.
        let timestamp_ms = cx.wall_ms().max(cx.image().timestamp_ms());
        let mut count = self.queue.len().min(BATCH_MAX);
        loop {
            let commands = &self.queue.make_contiguous()[..count];
            let decided = metadata::decide_all(cx.image(), &mut context, timestamp_ms, commands);
            let entry = decided.batch.map(|batch| Bytes::from(batch.encode()));
            count = decided.replies.len() / 2;
            if count == 0 || entry.as_ref().is_none_or(|entry| entry.len() <= cx.config.limits.proposal_bytes)
            {
                return (entry, decided.replies);
            }
        }
    }

    fn append(&mut self, cx: &mut Context, entry: Bytes, mut replies: Vec<(Origin, Reply)>) {
        let proposed = cx.consensus.propose(entry, Bytes::new(), &mut cx.actions);
        cx.report(Event::Proposed(proposed.ok()));
        match proposed {
            Ok(proposed) => {
                if mutant::on(Mutant::AnswersEarly) {
                    self.finish(cx, std::mem::take(&mut replies), Ok(()));
                }
                self.batches.push_back(Batch { awaits: Awaits::Entry(proposed), replies });
            }
            Err(refusal) => self.finish(cx, replies, Err(refused(refusal))),
        }
    }

    fn confirm_leadership(&mut self, cx: &mut Context, reads: &mut Reads, replies: Vec<(Origin, Reply)>) {
        self.last_read += 1;
        let (number, until_ms) = (self.last_read, cx.now_ms + CONFIRM_TIMEOUT_MS);
        reads.begin(cx, Reader::Controller(number));
        self.batches.push_back(Batch { awaits: Awaits::Read { number, until_ms }, replies });
        if mutant::on(Mutant::AnswersUnconfirmed) {
            self.on_read(cx, number, true);
        }
    }

    /// The outcome of the read that confirms the leadership.
    pub(super) fn on_read(&mut self, cx: &mut Context, read: u64, is_confirmed: bool) {
        let awaits_it = |batch: &Batch| matches!(batch.awaits, Awaits::Read { number, .. } if number == read);
        if let Some(batch) = self.batches.iter().position(awaits_it).and_then(|at| self.batches.remove(at)) {
            self.finish(cx, batch.replies, is_confirmed.ok_or(Refused::Busy));
        }
    }

    /// The image holds these entries.
    pub(super) fn on_applied(&mut self, cx: &mut Context, entries: &[Committed]) {
        for &Committed { index, term, .. } in entries {
            while let Some(batch) = self.pop_batch_up_to(index) {
                // Another leader's entry may have replaced it.
                let is_applied = batch.awaits == Awaits::Entry(Proposed { index, term });
                self.finish(cx, batch.replies, is_applied.ok_or(self.not_controller()));
            }
            if self.state == (State::Elected { term }) {
                self.state = State::Active { term };
            }
        }
        self.activate_or_resign(cx);
    }

    /// A snapshot has replaced the entries up to `index`. It does not show whether a batch was among them.
    pub(super) fn on_installed(&mut self, cx: &mut Context, index: u64) {
        while let Some(batch) = self.pop_batch_up_to(index) {
            self.finish(cx, batch.replies, Err(self.not_controller()));
        }
    }

    fn pop_batch_up_to(&mut self, index: u64) -> Option<Batch> {
        self.batches
            .pop_front_if(|batch| matches!(batch.awaits, Awaits::Entry(entry) if entry.index <= index))
    }

    /// Sends the replies of a batch, or refuses all its commands.
    fn finish(&mut self, cx: &mut Context, replies: Vec<(Origin, Reply)>, outcome: Result<(), Refused>) {
        for (origin, reply) in replies {
            self.respond(cx, &origin, outcome.map(|()| reply));
        }
    }

    fn respond(&mut self, cx: &mut Context, origin: &Origin, result: Result<Reply, Refused>) {
        if let Some(balancer) = &mut self.balancer {
            balancer.on_result(cx, origin, result.is_ok());
        }
        match self.waiters.remove(&key(origin)).expect("every command has a waiter") {
            Waiter::Local => cx.send(Message::Result { sequence: origin.sequence, result }),
            Waiter::Peer(token) => {
                cx.respond(token, &CommandResponse { result, index: cx.loader.applied_index() })
            }
            Waiter::Balancer => self.balancer.iter_mut().for_each(Balancer::on_plan_done),
            Waiter::Outage => {}
        }
    }

    /// The result of a [`Message::Submit`].
    pub(super) fn on_own_result(&mut self, cx: &mut Context, result: Result<Reply, ApiError>) {
        match result {
            Ok(Reply::Refused(error)) | Err(error) => {
                if error.code != ErrorCode::REQUEST_TIMED_OUT {
                    cx.report(Event::ControllerCommandRejected(error));
                }
            }
            Ok(reply) => self.balancer.iter_mut().for_each(|balancer| balancer.on_reply(cx, &reply)),
        }
    }

    // Sessions.

    pub(super) fn on_image(&mut self, cx: &mut Context, before: &Image) {
        self.sessions.observe(cx.now_ms, cx.image());
        for failover in self.sessions.take_failovers() {
            cx.report(Event::Failover(failover));
        }
        if let Some(balancer) = &mut self.balancer {
            balancer.on_image(cx, before);
        }
    }

    /// Returns `None` unless the controller is active.
    pub(super) fn on_heartbeat(
        &mut self,
        cx: &mut Context,
        request: HeartbeatRequest,
    ) -> Option<HeartbeatResponse> {
        let mut commands = Vec::new();
        let response = self.sessions.heartbeat(cx.now_ms, &request, cx.image(), &mut commands);
        cx.submit(commands);
        self.balancer.as_mut()?.demotions.on_report(request.id, request.health);
        response
    }

    /// A Raft frame has arrived from this node.
    pub(super) fn on_contact(&mut self, cx: &Context, node: i32) {
        if cx.image().broker(node).is_some() {
            self.sessions.heard(cx.now_ms, node);
        }
    }

    /// The process that registered with this broker epoch has ended.
    pub(super) fn on_process_gone(&mut self, cx: &mut Context, node: i32, epoch: i64) {
        let mut commands = Vec::new();
        self.sessions.gone(cx.now_ms, node, epoch, cx.image(), &mut commands);
        cx.submit(commands);
    }

    /// The load in each broker's last heartbeat, while its session lasts.
    pub(super) fn loads(&self, cx: &Context) -> BTreeMap<i32, BrokerLoad> {
        self.sessions.loads(cx.now_ms)
    }

    // The balancer.

    pub(super) fn on_query(&mut self, cx: &mut Context, sender: Sender, query: Query) {
        match &mut self.balancer {
            Some(balancer) => balancer.on_query(cx, &self.sessions, sender, query),
            None => cx.send(Message::QueryResult(sender, queries::not_controller())),
        }
    }

    /// Returns whether the controller is active, and has taken the report.
    pub(super) fn on_load_report(&mut self, cx: &Context, from: i32, samples: &[LogSample]) -> bool {
        self.balancer.as_mut().map(|balancer| balancer.on_load_report(cx, from, samples)).is_some()
    }

    pub(super) fn on_planned(&mut self, cx: &mut Context, planned: Planned) {
        if let Some(moves) = Balancer::on_planned(self.balancer.as_mut(), cx, planned) {
            self.queue_anonymous(cx, Waiter::Balancer, Command::StartMoves(moves));
        }
    }

    // Time.

    pub(super) fn tick(&mut self, cx: &mut Context) {
        if let Some(&Batch { awaits: Awaits::Read { number, until_ms }, .. }) = self.batches.front()
            && until_ms <= cx.now_ms
        {
            self.on_read(cx, number, false);
        }
        let mut commands = Vec::new();
        self.sessions.tick(cx.now_ms, cx.image(), &mut commands);
        cx.submit(commands);
        if let Some(balancer) = &mut self.balancer {
            balancer.tick(cx, &self.sessions);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiters.is_empty()
    }

    /// The next timeout of an idle controller.
    pub(super) fn next_deadline(&self, cx: &Context) -> Option<u64> {
        self.sessions.next_deadline(cx.image())
    }

    pub(super) fn check(&self, cx: &Context) {
        self.sessions.check(cx.image());
        let decided: usize = self.batches.iter().map(|batch| batch.replies.len()).sum();
        assert_eq!(self.waiters.len(), self.queue.len() + decided, "every command has a waiter");
        assert!(self.queue.len() <= QUEUE_MAX, "the queue is bounded");
        assert!(self.batches.len() <= 1 || mutant::on(Mutant::DecidesTwice), "one batch at a time");
        let is_active = self.active_term().is_some();
        assert_eq!(self.balancer.is_some(), is_active, "the balancer runs exactly on the active controller");
        assert!(!is_active || cx.is_leader(), "only the Raft leader is the active controller");
        assert!(cx.is_leader() || self.waiters.is_empty(), "a follower keeps no request waiting");
    }
}

fn refused(refusal: Refusal) -> Refused {
    match refusal {
        Refusal::NotLeader { leader } => Refused::NotController { leader },
        Refusal::HandingOver | Refusal::NoPart => Refused::NotController { leader: None },
        Refusal::Busy | Refusal::NoRoom => Refused::Busy,
        Refusal::Size => Refused::TooLarge,
    }
}

/// Generates a version 4 UUID.
fn next_topic_id(random: &mut [SplitMix; 2]) -> Uuid {
    loop {
        let [high, low] = random.each_mut().map(SplitMix::draw);
        let id = uuid::Builder::from_random_bytes(Uuid::from_u64_pair(high, low).into_bytes()).into_uuid();
        if is_usable_id(id) {
            return id;
        }
    }
}
