//! The controller. It is active on the Raft leader, where it decides the commands of all nodes, keeps the brokers'
//! sessions and runs the balancer.

use super::balancer::{self, Balancer};
use super::context::Context;
use super::reads::{Reader, Reads};
use super::requests::{BalanceResult, SecurityResult, Sender, not_controller};
use super::rpc::CommandResponse;
use super::security::SecurityChanges;
use super::{Event, Planned, Token};
use crate::balance::{self, LogSample};
use crate::consensus::{Committed, Role};
use crate::controller::decider::Action;
use crate::controller::{Beaten, BrokerLoad, Controller, Heartbeat, Refused, Sessions, VoterChange};
use crate::error::ErrorCode;
use crate::metadata::{self, ApiError, Asked, Command, Origin, Reply, is_usable_id};
use crate::security::request as security;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

pub(super) enum Output {
    /// Submit these commands of the controller's own.
    Submit(Vec<Command>),
    /// The result of a command from this node.
    Result(Origin, Result<Reply, Refused>),
    /// The response to a request to the balancer.
    Respond(Sender, BalanceResult),
    /// The response to a security change.
    RespondSecurity(Sender, SecurityResult),
    /// The balancer wants this change of the quorum.
    ChangeVoters(VoterChange),
}

pub(super) struct ActiveController {
    decider: Controller,
    /// The output queue of `decider`.
    actions: Vec<Action>,
    sessions: Sessions,
    /// Exists only while the controller is active.
    balancer: Option<Balancer>,
    /// Outputs of the balancer that are not collected yet.
    balancer_outputs: VecDeque<balancer::Output>,
    security: SecurityChanges,
    /// Whether the last batch was the balancer's or a security change. Those take turns with the commands.
    was_own_turn: bool,
    /// Commands of `sessions` that are not submitted yet.
    commands: Vec<Command>,
    /// The open request of each remote command. A retried command is answered on its latest request.
    requests: BTreeMap<(i32, Uuid, u64), Token>,
    /// Results for this node's commands that are not collected yet.
    results: VecDeque<(Origin, Result<Reply, Refused>)>,
    topic_ids: TopicIds,
}

fn key(origin: &Origin) -> (i32, Uuid, u64) {
    (origin.node, origin.incarnation, origin.sequence)
}

impl ActiveController {
    pub(super) fn new(cx: &Context) -> ActiveController {
        let (high, low) = cx.config.incarnation.as_u64_pair();
        ActiveController {
            decider: Controller::new(cx.config.limits.proposal_bytes),
            actions: Vec::new(),
            sessions: Sessions::new(cx.config.quorum.broker_session_ms),
            balancer: None,
            balancer_outputs: VecDeque::new(),
            security: SecurityChanges::default(),
            was_own_turn: false,
            commands: Vec::new(),
            requests: BTreeMap::new(),
            results: VecDeque::new(),
            topic_ids: TopicIds([high ^ cx.config.seed, low]),
        }
    }

    pub(super) fn on_role(&mut self, cx: &mut Context, role: Role) {
        self.decider.on_role(role, &mut self.actions);
        self.activate_or_resign(cx);
    }

    pub(super) fn on_applied(&mut self, cx: &mut Context, entries: &[Committed]) {
        for entry in entries {
            self.decider.applied(entry.index, entry.term, &mut self.actions);
        }
        self.activate_or_resign(cx);
    }

    pub(super) fn on_installed(&mut self, index: u64) {
        self.decider.installed(index, &mut self.actions);
    }

    fn activate_or_resign(&mut self, cx: &mut Context) {
        match self.active_term() {
            Some(term) if self.balancer.is_none() => {
                self.sessions.lead(cx.now_ms, cx.image());
                self.balancer = Some(Balancer::new(cx, term));
            }
            Some(_) => {}
            None => {
                if let Some(balancer) = self.balancer.take() {
                    self.sessions.resign();
                    self.security.resign();
                    self.balancer_outputs.extend(balancer.resign(cx));
                }
            }
        }
    }

    pub(super) fn on_image(&mut self, cx: &mut Context) {
        self.sessions.observe(cx.now_ms, cx.image());
        for failover in self.sessions.take_failovers() {
            cx.report(Event::Failover(failover));
        }
        if let Some(balancer) = &mut self.balancer {
            balancer.on_image(cx);
        }
    }

    pub(super) fn on_balance_request(&mut self, cx: &mut Context, sender: Sender, request: balance::Request) {
        match &mut self.balancer {
            Some(balancer) => balancer.on_request(cx, &self.sessions, sender, request),
            None => self.balancer_outputs.push_back(balancer::Output::Respond(sender, not_controller())),
        }
    }

    pub(super) fn on_security_request(&mut self, sender: Sender, request: security::Request) {
        self.security.on_request(self.active_term().is_some(), sender, request);
    }

    /// Returns whether the controller is active, and has taken the report.
    pub(super) fn on_load_report(&mut self, cx: &Context, from: i32, samples: &[LogSample]) -> bool {
        self.balancer.as_mut().map(|balancer| balancer.on_load_report(cx, from, samples)).is_some()
    }

    pub(super) fn on_planned(&mut self, cx: &mut Context, planned: Planned) {
        self.balancer_outputs.extend(Balancer::on_planned(self.balancer.as_mut(), cx, planned));
    }

    /// The outcome of the read that the controller began to confirm its leadership.
    pub(super) fn on_read(&mut self, number: u64, is_confirmed: bool) {
        if is_confirmed {
            self.decider.confirmed(number, &mut self.actions);
        } else {
            self.decider.unconfirmed(number, &mut self.actions);
        }
    }

    pub(super) fn on_local_command(&mut self, cx: &Context, asked: Asked) {
        self.decider.on_request(asked, cx.node_id(), &mut self.actions);
    }

    pub(super) fn on_remote_command(&mut self, cx: &mut Context, token: Token, asked: Asked) {
        if let Some(superseded) = self.requests.insert(key(&asked.origin), token) {
            cx.drop_request(superseded);
        }
        let from = asked.origin.node;
        self.decider.on_request(asked, from, &mut self.actions);
    }

    /// The result of a command that [`Output::Submit`] returned.
    pub(super) fn on_own_result(&mut self, cx: &mut Context, result: Result<Reply, ApiError>) {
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
    pub(super) fn on_heartbeat(&mut self, cx: &Context, heartbeat: &Heartbeat) -> Option<Beaten> {
        self.sessions.heartbeat(cx.now_ms, heartbeat, cx.image(), &mut self.commands)
    }

    /// A Raft frame has arrived from this node.
    pub(super) fn on_contact(&mut self, cx: &Context, node: i32) {
        if cx.image().broker(node).is_some() {
            self.sessions.heard(cx.now_ms, node);
        }
    }

    /// The process that registered with this broker epoch has ended.
    pub(super) fn on_process_gone(&mut self, cx: &Context, node: i32, epoch: i64) {
        self.sessions.gone(cx.now_ms, node, epoch, cx.image(), &mut self.commands);
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        self.decider.tick(cx.now_ms, &mut self.actions);
        self.sessions.tick(cx.now_ms, cx.image(), &mut self.commands);
        if let Some(balancer) = &mut self.balancer {
            balancer.tick(cx, &self.sessions);
        }
    }

    /// Returns the next thing for another part to handle.
    pub(super) fn poll(&mut self) -> Option<Output> {
        if !self.commands.is_empty() {
            return Some(Output::Submit(std::mem::take(&mut self.commands)));
        }
        self.balancer_outputs.extend(self.balancer.iter_mut().flat_map(Balancer::take_outputs));
        if let Some(output) = self.balancer_outputs.pop_front() {
            return Some(match output {
                balancer::Output::Submit(command) => Output::Submit(vec![command]),
                balancer::Output::ChangeVoters(change) => Output::ChangeVoters(change),
                balancer::Output::Respond(sender, result) => Output::Respond(sender, result),
            });
        }
        if let Some((sender, result)) = self.security.poll() {
            return Some(Output::RespondSecurity(sender, result));
        }
        self.results.pop_front().map(|(origin, result)| Output::Result(origin, result))
    }

    /// Decides the next batch if one is due, and carries out the decider's actions. Returns whether there were any. Every
    /// committed entry that consensus has handed out must be applied first.
    pub(super) fn step(&mut self, cx: &mut Context, reads: &mut Reads) -> bool {
        if let (Some(is_applied), Some(balancer)) = (self.decider.take_records_outcome(), &mut self.balancer)
        {
            if !self.security.on_outcome(is_applied) {
                balancer.on_outcome(cx, is_applied);
            }
            return true;
        }
        let has_decided = self.decide(cx);
        let actions = std::mem::take(&mut self.actions);
        let has_actions = has_decided || !actions.is_empty();
        for action in actions {
            match action {
                Action::Propose(entry) => self.propose(cx, entry),
                Action::Confirm { number } => reads.begin(cx, Reader::Controller(number)),
                Action::Answer { to, origin, result } if to == cx.node_id() => {
                    self.results.push_back((origin, result));
                }
                Action::Answer { origin, result, .. } => {
                    if let Some(token) = self.requests.remove(&key(&origin)) {
                        let index = cx.loader.applied_index();
                        cx.respond(token, &CommandResponse { result, index });
                    }
                }
            }
        }
        has_actions
    }

    /// Returns whether anything was due.
    fn decide(&mut self, cx: &Context) -> bool {
        let has_commands = self.decider.can_decide();
        let is_own_turn = self.decider.is_free() && !(has_commands && self.was_own_turn);
        let balancer = self.balancer.as_mut().filter(|balancer| is_own_turn && balancer.has_work());
        if balancer.is_none() && is_own_turn && self.security.has_work() {
            self.was_own_turn = true;
            if let Some(records) = self.security.decide(cx.image()) {
                self.decider.propose_records(cx.now_ms, cx.image(), cx.wall_ms(), records, &mut self.actions);
            }
            return true;
        }
        if balancer.is_none() && !has_commands {
            return false;
        }
        self.was_own_turn = balancer.is_some();
        let mut context = metadata::Context {
            node_id: cx.node_id(),
            settings: &cx.config.settings,
            reports: &self.sessions.reports(cx.now_ms, cx.image()),
            voters: &cx.consensus.members().voting().map(|peer| peer.node).collect(),
            new_id: &mut || self.topic_ids.next(),
        };
        let (now_ms, image) = (cx.now_ms, cx.image());
        match balancer.map(|balancer| balancer.decide(now_ms, image, &context)) {
            Some(records) if records.is_empty() => {}
            Some(records) => {
                self.decider.propose_records(now_ms, image, cx.wall_ms(), records, &mut self.actions)
            }
            None => self.decider.decide(now_ms, image, &mut context, cx.wall_ms(), &mut self.actions),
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

    pub(super) fn active_term(&self) -> Option<u64> {
        self.decider.active_term()
    }

    /// The load in a broker's last heartbeat, while its session lasts.
    pub(super) fn load_of(&self, cx: &Context, node: i32) -> Option<BrokerLoad> {
        self.sessions.load(cx.now_ms, node)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.security.is_idle()
    }

    pub(super) fn next_deadline(&self, cx: &Context) -> Option<u64> {
        self.decider.next_deadline().into_iter().chain(self.sessions.next_deadline(cx.image())).min()
    }

    pub(super) fn check(&self, cx: &Context) {
        self.decider.check();
        self.sessions.check(cx.image());
        let is_active = self.active_term().is_some();
        assert_eq!(self.balancer.is_some(), is_active, "the balancer runs exactly on the active controller");
        assert!(is_active || self.security.is_idle(), "only the active controller queues security changes");
        assert!(!is_active || cx.is_leader(), "only the Raft leader is the active controller");
        assert!(cx.is_leader() || self.requests.is_empty(), "a follower keeps no request waiting");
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
