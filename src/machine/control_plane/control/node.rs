//! The node: its inputs, and the routing between its parts.

use super::broker::heartbeat::HeartbeatRequest;
use super::broker::lifecycle::BrokerLifecycle;
use super::broker::load_reports::{LoadReports, REPORT_TIMEOUT_MS};
use super::broker::rejections::Rejections;
use super::changes;
use super::context::{Context, Message};
use super::controller::queries::{Queries, Sender};
use super::controller::{Controller, Waiter};
use super::floor::Floor;
use super::lookahead::{self, Lookahead};
use super::proposals::{self, Caller, Proposals};
use super::quorum::membership::Membership;
use super::quorum::stability::{self, Instability};
use super::quorum::{QuorumAdmin, ReplyTo};
use super::reads::{Reader, Reads};
use super::rpc::{self, Code, Entries, JoinRequest, Purpose};
use super::snapshots::Snapshots;
use super::ticks::TickSchedule;
use super::{
    Call, Config, Description, Effect, Event, Exit, Planned, QuorumRequest, Rejection, Request, Sample,
    Stage, Token,
};
use crate::cluster::metadata::{Command, Image, Registration};
use crate::control_plane::balance::{LogSample, Query};
use crate::control_plane::consensus::formation::Answer;
use crate::control_plane::consensus::log::{Snapshot, Stored};
use crate::control_plane::consensus::{
    Action, Actions, Committed, Consensus, Peer, Role, SnapshotPoint, TICK_MS,
};
use crate::control_plane::peer::Identity;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use uuid::Uuid;

/// One node of the control plane: a Raft member, the controller, the broker lifecycle and the metadata loader.
///
/// Contract:
/// - Every input takes the time of a monotonic clock.
/// - After one or more inputs, call [`poll`](Self::poll) until it returns `None`, and carry out the effects in order.
///   Inputs that are passed together share one log write, one entry and one image. An input may also be passed between two
///   calls of `poll`.
/// - Call [`tick`](Self::tick) at [`next_deadline`](Self::next_deadline), which any input can move forward. Raft counts
///   ticks, so do not make up for late ones: a process that was paused must not start an election because of it.
/// - Every [`Token`] comes back in exactly one effect.
/// - Frames, requests and responses may be lost, duplicated or reordered. A response must reach only the process that sent
///   the request.
/// - [`check`](Self::check) asserts every invariant. Call it only after `poll` has returned `None`.
pub struct ControlNode {
    cx: Context,
    /// Actions of consensus that are not handled yet.
    actions: VecDeque<Action>,
    reads: Reads,
    proposals: Proposals,
    controller: Controller,
    lifecycle: BrokerLifecycle,
    floor: Floor,
    lookahead: Lookahead,
    snapshots: Snapshots,
    membership: Membership,
    quorum: QuorumAdmin,
    queries: Queries,
    load_reports: LoadReports,
    rejections: Rejections,
    ticks: TickSchedule,
}

impl ControlNode {
    /// Starts a node on the contents of its Raft log, whose file has `log_bytes`. The run counter in `stored` must have been
    /// raised durably.
    #[must_use]
    pub fn new(now_ms: u64, config: Config, stored: Stored, log_bytes: u64) -> ControlNode {
        let (mut cx, mut reads) = (Context::new(now_ms, config, stored), Reads::default());
        reads.begin(&mut cx, Reader::CatchUp);
        ControlNode {
            actions: VecDeque::new(),
            reads,
            proposals: Proposals::default(),
            controller: Controller::new(&cx),
            lifecycle: BrokerLifecycle::new(&cx),
            floor: Floor::default(),
            lookahead: Lookahead::default(),
            snapshots: Snapshots::new(&cx, log_bytes),
            membership: Membership::new(&cx),
            quorum: QuorumAdmin::default(),
            queries: Queries::default(),
            load_reports: LoadReports::default(),
            rejections: Rejections::new(&cx),
            ticks: TickSchedule::new(now_ms),
            cx,
        }
    }

    // Inputs from the broker.

    /// Submits a command to the active controller, and retries it until the deadline. Ends in [`Effect::Complete`].
    pub fn submit(&mut self, now_ms: u64, token: Token, command: Command, deadline_ms: u64) {
        self.cx.advance(now_ms);
        self.proposals.submit(&mut self.cx, Caller::Host(token), command, deadline_ms);
    }

    /// Makes one attempt at a linearizable read. Ends in [`Effect::CompleteRead`].
    pub fn read(&mut self, now_ms: u64, token: Token) {
        self.cx.advance(now_ms);
        self.reads.begin(&mut self.cx, Reader::Host(token));
    }

    /// Sends an admin request to the Raft leader, and retries it until the deadline. Ends in [`Effect::CompleteQuorum`].
    pub fn request_quorum(&mut self, now_ms: u64, token: Token, request: QuorumRequest, deadline_ms: u64) {
        self.cx.advance(now_ms);
        self.ticks.tick_soon(&self.cx);
        self.quorum.submit(&mut self.cx, &mut self.reads, token, request, deadline_ms);
    }

    /// Makes one attempt to query the balancer. Ends in [`Effect::CompleteBalance`].
    pub fn query_balance(&mut self, now_ms: u64, token: Token, query: Query, deadline_ms: u64) {
        self.cx.advance(now_ms);
        self.queries.submit(&mut self.cx, &mut self.controller, token, query, deadline_ms);
    }

    /// Completes [`Effect::Plan`].
    pub fn on_planned(&mut self, now_ms: u64, planned: Planned) {
        self.cx.advance(now_ms);
        self.controller.on_planned(&mut self.cx, planned);
    }

    /// Completes [`Effect::SampleLoad`].
    pub fn on_load_sampled(&mut self, now_ms: u64, samples: Vec<LogSample>) {
        let cx = &mut self.cx;
        cx.advance(now_ms);
        match cx.consensus.role().leader.filter(|leader| *leader != cx.node_id()) {
            Some(leader) => cx.request(leader, Purpose::LoadReport, rpc::encode(&samples), REPORT_TIMEOUT_MS),
            None => {
                self.load_reports.on_response(cx, self.controller.on_load_report(cx, cx.node_id(), &samples))
            }
        }
    }

    /// Completes [`Effect::Describe`].
    pub fn on_described(&mut self, now_ms: u64, description: Description) {
        self.cx.advance(now_ms);
        self.quorum.on_described(&mut self.cx, description);
    }

    /// Completes [`Effect::Recover`]. The node fills in the registration's `start` and `unfenced`.
    pub fn on_recovered(&mut self, now_ms: u64, mut registration: Registration) {
        self.cx.advance(now_ms);
        Floor::on_recovered(&self.cx, &mut registration);
        self.lifecycle.on_recovered(&mut self.cx, registration);
    }

    /// A shard has applied the image with this offset.
    pub fn on_shard_applied(&mut self, now_ms: u64, shard: usize, offset: Option<i64>) {
        self.cx.advance(now_ms);
        self.cx.loader.on_shard_applied(shard, offset);
    }

    /// Begins a controlled shutdown. Ends in [`Effect::ShutdownComplete`].
    pub fn begin_shutdown(&mut self, now_ms: u64) {
        self.cx.advance(now_ms);
        self.lifecycle.begin_shutdown(&mut self.cx);
    }

    /// This broker or another one leaves service, and those that stay may become the only ones that can lead. Raises the
    /// run counter while peers can still record it, so that an earlier snapshot of this broker's directory is refused.
    pub fn on_broker_leaving(&mut self) {
        self.cx.consensus.count_early();
    }

    /// Begins no more snapshots, because the process is about to end.
    pub fn stop_snapshots(&mut self) {
        self.snapshots.stop();
    }

    // Inputs from the disk.

    /// This write and all earlier ones are durable, and the log file now has `log_bytes`.
    pub fn on_persisted(&mut self, now_ms: u64, number: u64, log_bytes: u64) {
        self.cx.advance(now_ms);
        self.snapshots.on_persisted(&self.cx, number, log_bytes);
        self.cx.consensus.persisted(number, &mut self.cx.actions);
    }

    /// Whether writes to the Raft log are waiting for disk space.
    pub fn set_log_full(&mut self, is_full: bool) {
        self.cx.consensus.set_room(!is_full);
    }

    /// Completes [`Effect::EncodeSnapshot`].
    pub fn on_snapshot(&mut self, now_ms: u64, point: SnapshotPoint, data: Bytes) {
        self.cx.advance(now_ms);
        self.snapshots.on_encoded(&mut self.cx, point, data);
    }

    // Inputs from peers.

    /// A Raft frame has arrived, on either connection.
    pub fn on_raft(&mut self, now_ms: u64, from: Peer, frame: &Bytes) {
        self.cx.advance(now_ms);
        if self.cx.consensus.step(from, frame, &mut self.cx.actions).is_err() {
            self.cx.report(Event::InvalidRaftMessage(from.node));
        }
        self.controller.on_contact(&self.cx, from.node);
        self.quorum.on_contact(&self.cx, from.node);
    }

    /// A request has arrived. Ends in [`Effect::Respond`].
    pub fn on_request(&mut self, now_ms: u64, token: Token, from: &Identity, request: &Request) {
        self.cx.advance(now_ms);
        if self.serve(token, from, request).is_none() {
            self.cx.drop_request(token);
        }
    }

    /// Returns `None` if the request gets no response. That is safe for an unknown one: a newer version also sends the older
    /// form. A non-member may only identify the cluster and join it.
    fn serve(&mut self, token: Token, from: &Identity, request: &Request) -> Option<()> {
        let (cx, body) = (&mut self.cx, &request.body[..]);
        let (code, sender) = (Code::of(request.code), Peer { node: from.node_id, directory: from.directory });
        match code {
            Some(Code::Identify) => cx.respond(token, &Answer::of(cx.consensus.members())),
            Some(Code::Join) => {
                let join = rpc::decode::<JoinRequest>(body).filter(|join| join.peer == sender)?;
                let response = self.membership.on_join_request(cx, join);
                cx.respond(token, &response);
            }
            _ if !cx.consensus.members().knows(sender) => {
                cx.report(Event::RequestFromNonMember { peer: sender.node, code: request.code });
                return None;
            }
            Some(Code::Command) => {
                let asked = request.command()?;
                let is_senders =
                    (asked.origin.node, asked.origin.incarnation) == (from.node_id, from.incarnation);
                is_senders.then(|| self.controller.on_command(cx, Waiter::Peer(token), asked))?;
            }
            Some(Code::Heartbeat) => {
                let request = rpc::decode::<HeartbeatRequest>(body).filter(|it| it.id == sender.node)?;
                let response = self.controller.on_heartbeat(cx, request);
                cx.respond(token, &response);
            }
            Some(Code::Quorum) => {
                let reply_to = ReplyTo::Remote(token);
                self.quorum.serve(cx, &mut self.reads, reply_to, rpc::decode(body)?, request.timeout_ms);
            }
            Some(Code::Fetch) => lookahead::serve(cx, token, rpc::decode(body)?),
            Some(Code::Balance) => self.controller.on_query(cx, Sender::Remote(token), rpc::decode(body)?),
            Some(Code::LoadReport) => {
                let is_taken =
                    self.controller.on_load_report(cx, sender.node, &rpc::decode::<Vec<LogSample>>(body)?);
                cx.respond(token, &is_taken);
            }
            None => {
                cx.report(Event::UnknownRequest { peer: sender.node, code: request.code });
                return None;
            }
        }
        Some(())
    }

    /// Completes [`Effect::Request`]. `body` is `None` if the request failed or timed out.
    pub fn on_response(&mut self, now_ms: u64, call: Call, body: Option<&[u8]>) {
        let cx = &mut self.cx;
        cx.advance(now_ms);
        match call.purpose {
            Purpose::Command { sequence } => {
                self.proposals.on_response(cx, call.to, sequence, body.and_then(rpc::decode));
            }
            Purpose::Heartbeat { number } => {
                self.lifecycle.on_heartbeat_response(cx, number, body.and_then(rpc::decode).flatten());
            }
            Purpose::Quorum { number } => self.quorum.on_response(cx, number, body.and_then(rpc::decode)),
            Purpose::Join => {
                if let Some(response) = body.and_then(rpc::decode) {
                    self.membership.on_join_response(cx, response);
                }
            }
            Purpose::Query(token) => self.queries.on_response(cx, token, body),
            Purpose::LoadReport => {
                self.load_reports.on_response(cx, body.and_then(rpc::decode) == Some(true))
            }
            Purpose::Fetch => {
                cx.loader.look_ahead(&body.and_then(rpc::decode::<Entries>).unwrap_or_default())
            }
        }
    }

    /// The last connection to this node has closed.
    pub fn on_disconnected(&mut self, now_ms: u64, node: i32) {
        self.cx.advance(now_ms);
        self.proposals.on_disconnected(&self.cx, node);
    }

    /// There is proof that a process of this node has ended. `None` stands for the registered process.
    pub fn on_process_gone(&mut self, now_ms: u64, node: i32, incarnation: Option<Uuid>) {
        let cx = &mut self.cx;
        cx.advance(now_ms);
        let Some(broker) = cx.loader.image().broker(node) else { return };
        // A newer process may have registered since.
        if incarnation.is_none_or(|gone| gone == broker.incarnation) {
            let epoch = broker.epoch;
            cx.consensus.leader_process_gone(node, &mut cx.actions);
            self.controller.on_process_gone(cx, node, epoch);
            self.lifecycle.on_process_gone(node);
        }
    }

    /// A peer has rejected this node's connection. `connected` is as in [`Sample`].
    pub fn on_rejected(&mut self, now_ms: u64, rejection: Rejection, connected: &[i32]) {
        self.cx.advance(now_ms);
        self.rejections.on_rejected(&mut self.cx, rejection, self.lifecycle.epoch().is_some(), connected);
    }

    /// Why another broker must not stop now, as far as this node's part in the control plane goes. `inbound` has the nodes
    /// whose Raft connections it has accepted.
    pub fn instability(&mut self, now_ms: u64, inbound: &[i32]) -> Option<Instability> {
        let cx = &mut self.cx;
        cx.advance(now_ms);
        if !self.lifecycle.is_serving() {
            return Some(Instability::NotServing);
        }
        if !self.lifecycle.is_in_touch(cx) {
            return Some(Instability::NoController);
        }
        let is_missing = |node| cx.image().is_unfenced(node) && !inbound.contains(&node);
        stability::of_member(cx.config.me, cx.consensus.members(), is_missing)
    }

    // Time.

    /// Advances Raft by one tick, and handles every timeout that is due.
    pub fn tick(&mut self, now_ms: u64, sample: &Sample<'_>) {
        let cx = &mut self.cx;
        // If the caller is early, this tick replaces the last deferred one.
        cx.deferred_ticks.end = cx.deferred_ticks.end.min((now_ms + 1).saturating_sub(TICK_MS));
        cx.advance(now_ms);
        cx.wall_offset_ms = sample.wall_ms.saturating_sub_unsigned(cx.now_ms);
        cx.consensus.set_reserve(sample.log_has_reserve);
        cx.consensus.tick(cx.now_ms, &mut cx.actions);
        self.reads.tick(cx);
        self.proposals.tick(cx);
        self.controller.tick(cx);
        self.lifecycle.tick(cx, sample);
        if let Some(raise) = self.floor.tick(cx, self.controller.active_term().is_some()) {
            self.proposals.submit_own(cx, raise);
        }
        self.membership.tick(cx, &self.lifecycle, sample.connected);
        self.lookahead.tick(cx, sample, &self.lifecycle);
        self.quorum.tick(cx, &mut self.reads);
        self.queries.tick(cx);
        self.load_reports.tick(cx);
        self.snapshots.tick(cx, sample.log_bytes);
        let idle_until_ms = self.idle_until_ms();
        self.ticks.plan(&mut self.cx, idle_until_ms);
    }

    /// The next timeout, if the node is idle.
    fn idle_until_ms(&self) -> Option<u64> {
        let is_idle = self.lifecycle.is_serving()
            && self.proposals.is_idle()
            && self.controller.is_idle()
            && self.quorum.is_idle()
            && !self.reads.has_unsent();
        is_idle.then(|| {
            let deadlines = [self.controller.next_deadline(&self.cx), self.lifecycle.next_deadline()];
            deadlines.into_iter().flatten().min().unwrap_or(u64::MAX)
        })
    }

    /// When to call [`tick`](Self::tick) next.
    #[must_use]
    pub fn next_deadline(&self) -> u64 {
        self.ticks.next_ms()
    }

    // Output.

    /// Returns the next effect, or `None` if there is nothing to do until the next input.
    #[inline]
    pub fn poll(&mut self) -> Option<Effect> {
        while self.cx.effects.is_empty() {
            if !self.step() {
                self.publish();
                let idle_until_ms = self.idle_until_ms();
                self.ticks.limit_deferred(&mut self.cx, idle_until_ms);
                break;
            }
        }
        self.cx.effects.pop_front()
    }

    /// Does the most urgent piece of pending work, and returns whether there was any. The order matters: the controller
    /// decides only after every committed entry is applied, and after every waiting command has joined its batch.
    fn step(&mut self) -> bool {
        self.actions.extend(self.cx.actions.drain(..));
        if let Some(action) = self.actions.pop_front() {
            self.on_consensus(action);
        } else if let Some((reader, is_current)) = self.reads.pop_finished(self.cx.loader.applied_index()) {
            self.on_read(reader, is_current);
        } else if let Some(message) = self.cx.messages.pop_front() {
            self.on_message(message);
        } else {
            let cx = &mut self.cx;
            return self.proposals.release_held(cx)
                || self.controller.step(cx, &mut self.reads)
                || self.lifecycle.step(cx, &mut self.proposals, &mut self.controller);
        }
        true
    }

    /// Runs after all other work, so that peers and shards get one update for many changes.
    fn publish(&mut self) {
        let cx = &mut self.cx;
        if std::mem::take(&mut cx.is_peer_view_stale) && cx.has_peer_listener() {
            let view = self.membership.peer_view(cx, &self.lifecycle);
            cx.emit(Effect::UpdatePeers(Box::new(view)));
        }
        cx.loader.publish(&mut cx.effects);
    }

    fn on_consensus(&mut self, action: Action) {
        let cx = &mut self.cx;
        match action {
            Action::Persist(persist) => {
                self.snapshots.on_write(&persist);
                cx.emit(Effect::Persist(persist));
            }
            Action::Send { to, frame } => cx.emit(Effect::SendRaft { to, frame }),
            Action::SendBulk { to, frame } => cx.emit(Effect::SendBulk { to, frame }),
            Action::Install(snapshot) => self.install(&snapshot),
            Action::Apply(entries) => self.apply(entries),
            Action::TakeSnapshot => {
                cx.report(Event::SnapshotRequested);
                self.snapshots.begin(cx);
            }
            Action::ReadReady { read, index } => self.reads.on_ready(read, index),
            Action::ReadLost { read } => self.reads.on_lost(read),
            Action::Role(role) => self.on_role(role),
            Action::Members(members) => {
                cx.is_peer_view_stale = true;
                cx.report(Event::MembersChanged(Box::new(members)));
            }
            Action::Refused(why) => cx.emit(Effect::Exit(Exit::StaleDirectory(why))),
        }
    }

    fn on_role(&mut self, role: Role) {
        let cx = &mut self.cx;
        cx.report(Event::RoleChanged(role));
        self.controller.on_role(cx, role);
        self.proposals.on_leader(cx, role.leader);
        self.lifecycle.on_leader(cx, role.leader);
        self.quorum.on_role(cx, &mut self.reads, role);
    }

    fn install(&mut self, snapshot: &Snapshot) {
        let before = self.cx.loader.install(snapshot);
        self.on_image(&before);
        self.controller.on_installed(&mut self.cx, snapshot.index);
        self.cx.consensus.applied(snapshot.index, &mut self.cx.actions);
        self.cx.report(Event::Installed(snapshot.index));
    }

    fn apply(&mut self, entries: Vec<Committed>) {
        if let Some(before) = self.cx.loader.apply(&entries) {
            self.on_image(&before);
            self.snapshots.on_image_changed(&self.cx);
        }
        let cx = &mut self.cx;
        // Observers get the entries before the events that they cause.
        cx.report(Event::Applied(entries.clone()));
        self.controller.on_applied(cx, &entries);
        cx.consensus.applied(cx.loader.applied_index(), &mut cx.actions);
        self.snapshots.bound_log(cx);
    }

    fn on_image(&mut self, before: &Image) {
        self.cx.is_peer_view_stale = true;
        changes::report(&mut self.cx, before);
        self.controller.on_image(&mut self.cx, before);
        if let Some((sequence, result)) = self.floor.on_image(&self.cx) {
            self.lifecycle.on_registered(&mut self.cx, sequence, result);
        }
    }

    fn on_read(&mut self, reader: Reader, is_current: bool) {
        let cx = &mut self.cx;
        match reader {
            Reader::CatchUp => {
                if self.floor.on_caught_up(cx) {
                    self.lifecycle.on_caught_up(cx);
                } else {
                    self.reads.retry_or_fail(reader);
                }
            }
            Reader::Describe(reply_to) => {
                self.quorum.describe(cx, &self.controller, &self.membership, reply_to)
            }
            Reader::Controller(number) => self.controller.on_read(cx, number, is_current),
            Reader::Host(token) => cx.emit(Effect::CompleteRead { token, is_current }),
        }
    }

    fn on_message(&mut self, message: Message) {
        let cx = &mut self.cx;
        match message {
            Message::Command(asked) => self.controller.on_command(cx, Waiter::Local, asked),
            Message::Result { sequence, result } => {
                self.proposals.on_result(cx, cx.node_id(), sequence, result)
            }
            Message::Done { caller, sequence, result } => match caller {
                Caller::Host(token) => proposals::complete(cx, token, sequence, result),
                Caller::Lifecycle => {
                    if let Some((sequence, result)) = self.floor.on_registered(cx, (sequence, result)) {
                        self.lifecycle.on_registered(cx, sequence, result);
                    }
                }
                Caller::Controller => self.controller.on_own_result(cx, result),
            },
            Message::Submit(command) => self.proposals.submit_own(cx, command),
            Message::ChangeVoters(change) => self.quorum.begin_own_change(cx, change),
            Message::QueryResult(sender, result) => self.queries.respond(cx, sender, result),
        }
    }

    // State.

    /// The image after the last applied entry.
    #[must_use]
    pub fn image(&self) -> &Arc<Image> {
        self.cx.image()
    }

    /// The index of the last applied entry.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.cx.loader.applied_index()
    }

    /// The Raft member.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.cx.consensus
    }

    /// The Raft member and its output queue, so that a simulator can force leadership and membership changes.
    pub fn consensus_mut(&mut self) -> (&mut Consensus, &mut Actions) {
        (&mut self.cx.consensus, &mut self.cx.actions)
    }

    /// The term in which this node is the active controller, if it is.
    #[must_use]
    pub fn active_term(&self) -> Option<u64> {
        self.controller.active_term()
    }

    /// The broker's lifecycle stage.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.lifecycle.stage()
    }

    /// The epoch of the broker's current registration.
    #[must_use]
    pub fn broker_epoch(&self) -> Option<i64> {
        self.lifecycle.epoch()
    }

    /// Whether a snapshot is being encoded or written.
    #[must_use]
    pub fn is_snapshotting(&self) -> bool {
        self.snapshots.is_in_progress()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        let cx = &self.cx;
        assert!(
            cx.effects.is_empty()
                && cx.messages.is_empty()
                && cx.actions.is_empty()
                && self.actions.is_empty(),
            "the node is drained"
        );
        cx.consensus.check();
        cx.loader.check();
        self.proposals.check(cx);
        self.controller.check(cx);
        self.lifecycle.check();
        self.floor.check(cx);
        self.quorum.check(cx);
    }
}
