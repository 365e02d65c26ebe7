//! The controller. It is active on the Raft leader, where it decides the commands of all nodes, keeps the brokers'
//! sessions and runs the balancer.

mod balancer;
pub(super) mod decider;
mod demotions;
mod outage;
pub(super) mod outliers;
pub(super) mod planning;
mod preferred;
pub(super) mod queries;
mod retire;
pub(super) mod sessions;

use crate::base::error::ErrorCode;
use crate::cluster::metadata::{self, ApiError, Asked, Command, Image, Origin, Reply, is_usable_id};
use crate::control_plane::balance::BrokerLoad;
use crate::control_plane::balance::{LogSample, Query};
use crate::control_plane::consensus::{Committed, Role};
use crate::control_plane::control::broker::health::HeartbeatRequest;
use crate::control_plane::control::context::Context;
use crate::control_plane::control::controller::decider::Action;
use crate::control_plane::control::forwarding::Format;
use crate::control_plane::control::reads::{Reader, Reads};
use crate::control_plane::control::rpc::CommandResponse;
use crate::control_plane::control::{Beaten, Controller, Refused, Sessions, VoterChange};
use crate::control_plane::control::{Effect, Event, Planned, Token};
use balancer::Balancer;
use bytes::Bytes;
use outage::Outage;
use queries::{BalanceResult, Sender, not_controller};
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

pub(crate) enum Output {
    /// Submit these commands of the controller's own.
    Submit(Vec<Command>),
    /// The result of a command from this node.
    Result(Origin, Result<Reply, Refused>),
    /// The response to a query.
    Respond(Sender, BalanceResult),
    /// The balancer wants this change of the quorum.
    ChangeVoters(VoterChange),
}

/// Receives the result of a command that is not one of this node's proposals.
enum Waiter {
    Peer(Token, Format),
    Balancer,
}

pub(crate) struct ActiveController {
    decider: Controller,
    /// The output queue of `decider`.
    actions: Vec<Action>,
    sessions: Sessions,
    outage: Outage,
    /// Exists only while the controller is active.
    balancer: Option<Balancer>,
    /// Outputs of the balancer that are not collected yet.
    balancer_outputs: VecDeque<balancer::Output>,
    /// Commands of `sessions` that are not submitted yet.
    commands: Vec<Command>,
    /// A retried command is answered on its latest request.
    waiters: BTreeMap<(i32, Uuid, u64), Waiter>,
    /// The sequence number of the last anonymous origin.
    last_anonymous: u64,
    /// Results for this node's commands that are not collected yet.
    results: VecDeque<(Origin, Result<Reply, Refused>)>,
    topic_ids: TopicIds,
}

fn key(origin: &Origin) -> (i32, Uuid, u64) {
    (origin.node, origin.incarnation, origin.sequence)
}

impl ActiveController {
    pub(crate) fn new(cx: &Context) -> ActiveController {
        let (high, low) = cx.config.incarnation.as_u64_pair();
        ActiveController {
            decider: Controller::new(cx.config.limits.proposal_bytes),
            actions: Vec::new(),
            sessions: Sessions::new(cx.config.quorum.broker_session_ms),
            outage: Outage::default(),
            balancer: None,
            balancer_outputs: VecDeque::new(),
            last_anonymous: 0,
            commands: Vec::new(),
            waiters: BTreeMap::new(),
            results: VecDeque::new(),
            topic_ids: TopicIds([high ^ cx.config.seed, low]),
        }
    }

    pub(crate) fn on_role(&mut self, cx: &mut Context, role: Role) {
        self.outage.on_leader(cx, role.leader);
        self.decider.on_role(role, &mut self.actions);
        self.activate_or_resign(cx);
    }

    pub(crate) fn on_applied(&mut self, cx: &mut Context, entries: &[Committed]) {
        for entry in entries {
            self.decider.applied(entry.index, entry.term, &mut self.actions);
        }
        self.activate_or_resign(cx);
    }

    pub(crate) fn on_installed(&mut self, index: u64) {
        self.decider.installed(index, &mut self.actions);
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
                    self.balancer_outputs.extend(balancer.resign(cx));
                }
            }
        }
    }

    pub(crate) fn on_image(&mut self, cx: &mut Context, before: &Image) {
        self.sessions.observe(cx.now_ms, cx.image());
        for failover in self.sessions.take_failovers() {
            cx.report(Event::Failover(failover));
        }
        if let Some(balancer) = &mut self.balancer {
            balancer.on_image(cx, before);
        }
    }

    pub(crate) fn on_query(&mut self, cx: &mut Context, sender: Sender, query: Query) {
        match &mut self.balancer {
            Some(balancer) => balancer.on_query(cx, &self.sessions, sender, query),
            None => self.balancer_outputs.push_back(balancer::Output::Respond(sender, not_controller())),
        }
    }

    /// Returns whether the controller is active, and has taken the report.
    pub(crate) fn on_load_report(&mut self, cx: &Context, from: i32, samples: &[LogSample]) -> bool {
        self.balancer.as_mut().map(|balancer| balancer.on_load_report(cx, from, samples)).is_some()
    }

    pub(crate) fn on_planned(&mut self, cx: &mut Context, planned: Planned) {
        self.balancer_outputs.extend(Balancer::on_planned(self.balancer.as_mut(), cx, planned));
    }

    /// The outcome of the read that the controller began to confirm its leadership.
    pub(crate) fn on_read(&mut self, number: u64, is_confirmed: bool) {
        if is_confirmed {
            self.decider.confirmed(number, &mut self.actions);
        } else {
            self.decider.unconfirmed(number, &mut self.actions);
        }
    }

    pub(crate) fn on_local_command(&mut self, cx: &Context, asked: Asked) {
        self.balancer.iter_mut().for_each(|balancer| balancer.on_command(cx, &asked.command));
        self.decider.on_request(asked, cx.node_id(), &mut self.actions);
    }

    pub(crate) fn on_remote_command(&mut self, cx: &mut Context, token: Token, asked: Asked) {
        let waiter = Waiter::Peer(token, Format::Command);
        if let Some(Waiter::Peer(superseded, _)) = self.waiters.insert(key(&asked.origin), waiter) {
            cx.drop_request(superseded);
        }
        self.balancer.iter_mut().for_each(|balancer| balancer.on_command(cx, &asked.command));
        let from = asked.origin.node;
        self.decider.on_request(asked, from, &mut self.actions);
    }

    /// A command has arrived in a request that has no origin.
    pub(crate) fn on_legacy_command(&mut self, token: Token, format: Format, command: Command) {
        self.queue_anonymous(Waiter::Peer(token, format), command);
    }

    fn queue_anonymous(&mut self, waiter: Waiter, command: Command) {
        self.last_anonymous += 1;
        let origin = Origin::anonymous(self.last_anonymous);
        self.waiters.insert(key(&origin), waiter);
        self.decider.on_request(Asked { origin, command }, origin.node, &mut self.actions);
    }

    /// The result of a command that [`Output::Submit`] returned.
    pub(crate) fn on_own_result(&mut self, cx: &mut Context, result: Result<Reply, ApiError>) {
        match result {
            Ok(Reply::Refused(error)) | Err(error) => {
                if error.code != ErrorCode::REQUEST_TIMED_OUT {
                    cx.report(Event::ControllerCommandRejected(error));
                }
            }
            Ok(reply) => self.balancer.iter_mut().for_each(|balancer| balancer.on_reply(&reply)),
        }
    }

    /// Returns `None` unless the controller is active.
    pub(crate) fn on_heartbeat(&mut self, cx: &Context, request: HeartbeatRequest) -> Option<Beaten> {
        let heartbeat = request.heartbeat();
        if let Some(balancer) = &mut self.balancer {
            balancer.demotions.on_report(heartbeat.id, request.health);
        }
        self.sessions.heartbeat(cx.now_ms, &heartbeat, cx.image(), &mut self.commands)
    }

    /// A Raft frame has arrived from this node.
    pub(crate) fn on_contact(&mut self, cx: &Context, node: i32) {
        if cx.image().broker(node).is_some() {
            self.sessions.heard(cx.now_ms, node);
        }
    }

    /// The process that registered with this broker epoch has ended.
    pub(crate) fn on_process_gone(&mut self, cx: &Context, node: i32, epoch: i64) {
        self.sessions.gone(cx.now_ms, node, epoch, cx.image(), &mut self.commands);
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        self.decider.tick(cx.now_ms, &mut self.actions);
        self.sessions.tick(cx.now_ms, cx.image(), &mut self.commands);
        if let Some(balancer) = &mut self.balancer {
            balancer.tick(cx, &self.sessions);
        }
    }

    /// Returns the next thing for another part to handle.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        if !self.commands.is_empty() {
            return Some(Output::Submit(std::mem::take(&mut self.commands)));
        }
        self.balancer_outputs.extend(self.balancer.iter_mut().flat_map(Balancer::take_outputs));
        while let Some(output) = self.balancer_outputs.pop_front() {
            return Some(match output {
                balancer::Output::Submit(command) => Output::Submit(vec![command]),
                balancer::Output::StartMoves(moves) => {
                    self.queue_anonymous(Waiter::Balancer, Command::StartMoves(moves));
                    continue;
                }
                balancer::Output::ChangeVoters(change) => Output::ChangeVoters(change),
                balancer::Output::Respond(sender, result) => Output::Respond(sender, result),
            });
        }
        self.results.pop_front().map(|(origin, result)| Output::Result(origin, result))
    }

    /// Decides the next batch if one is due, and carries out the decider's actions. Returns whether there were any. Every
    /// committed entry that consensus has handed out must be applied first.
    pub(crate) fn step(&mut self, cx: &mut Context, reads: &mut Reads) -> bool {
        let has_decided = self.decide(cx);
        let actions = std::mem::take(&mut self.actions);
        let has_actions = has_decided || !actions.is_empty();
        for action in actions {
            match action {
                Action::Propose(entry) => self.propose(cx, entry),
                Action::Confirm { number } => reads.begin(cx, Reader::Controller(number)),
                Action::Answer { to, origin, result } => self.respond(cx, to, origin, result),
            }
        }
        has_actions
    }

    fn respond(&mut self, cx: &mut Context, to: i32, origin: Origin, result: Result<Reply, Refused>) {
        if let Some(balancer) = &mut self.balancer {
            balancer.on_result(cx, &origin, result.is_ok());
        }
        match self.waiters.remove(&key(&origin)) {
            Some(Waiter::Peer(token, format)) => {
                let body =
                    format.encode_response(CommandResponse { result, index: cx.loader.applied_index() });
                cx.emit(Effect::Respond { token, body: Some(body) });
            }
            Some(Waiter::Balancer) => self.balancer.iter_mut().for_each(Balancer::on_plan_done),
            None if to == cx.node_id() => self.results.push_back((origin, result)),
            None => {}
        }
    }

    /// Returns whether anything was due.
    fn decide(&mut self, cx: &Context) -> bool {
        let Some(balancer) = &mut self.balancer else { return false };
        if !self.decider.can_decide() || balancer.awaits_result() {
            return false;
        }
        let Some(failed) = self.outage.take_failed(cx, &self.sessions, &self.decider) else { return false };
        if failed.len() > 1 {
            self.last_anonymous += 1;
            let asked = Asked {
                origin: Origin::anonymous(self.last_anonymous),
                command: Command::FenceBrokers(failed),
            };
            self.decider.push_first(asked, &mut self.actions);
        }
        let alone = self.decider.next_alone().cloned();
        if alone.as_ref().is_some_and(|asked| balancer.is_obsolete(&asked.command)) {
            self.decider.refuse_next(&mut self.actions);
            return true;
        }
        let mut context = metadata::Context {
            node_id: cx.node_id(),
            settings: &cx.config.settings,
            reports: &self.sessions.reports(cx.now_ms, cx.image()),
            voters: &cx.consensus.members().voting().map(|peer| peer.node).collect(),
            new_id: &mut || self.topic_ids.next(),
        };
        self.decider.decide(cx.now_ms, cx.image(), &mut context, cx.wall_ms(), &mut self.actions);
        if let Some(asked) = alone
            && let Some(reply) = self.decider.pending_reply(&asked.origin)
        {
            balancer.on_decided(cx.now_ms, asked, reply);
        }
        true
    }

    fn propose(&mut self, cx: &mut Context, entry: Bytes) {
        let proposed = cx.consensus.propose(entry, Bytes::new(), &mut cx.actions);
        cx.report(Event::Proposed(proposed.ok()));
        match proposed {
            Ok(proposed) => self.decider.proposed(proposed, &mut self.actions),
            Err(refusal) => self.decider.refused(refusal, &mut self.actions),
        }
    }

    pub(crate) fn active_term(&self) -> Option<u64> {
        self.decider.active_term()
    }

    /// The load in a broker's last heartbeat, while its session lasts.
    pub(crate) fn load_of(&self, cx: &Context, node: i32) -> Option<BrokerLoad> {
        self.sessions.loads(cx.now_ms).remove(&node)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiters.is_empty()
    }

    pub(crate) fn next_deadline(&self, cx: &Context) -> Option<u64> {
        self.decider.next_deadline().into_iter().chain(self.sessions.next_deadline(cx.image())).min()
    }

    pub(crate) fn check(&self, cx: &Context) {
        self.decider.check();
        self.sessions.check(cx.image());
        let is_active = self.active_term().is_some();
        assert_eq!(self.balancer.is_some(), is_active, "the balancer runs exactly on the active controller");
        assert!(!is_active || cx.is_leader(), "only the Raft leader is the active controller");
        assert!(cx.is_leader() || self.waiters.is_empty(), "a follower keeps no request waiting");
    }
}

/// Generates version 4 UUIDs from two SplitMix64 sequences.
struct TopicIds([u64; 2]);

impl TopicIds {
    fn next(&mut self) -> Uuid {
        loop {
            let [high, low] = self.0.each_mut().map(|state| {
                *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
                let z = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                z ^ (z >> 31)
            });
            let id =
                uuid::Builder::from_random_bytes(Uuid::from_u64_pair(high, low).into_bytes()).into_uuid();
            if is_usable_id(id) {
                return id;
            }
        }
    }
}
