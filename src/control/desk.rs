//! Commands: whoever wants one decided asks the controller, which is here or on another broker, and is answered once it
//! is applied and this broker's shards have its effect.

use super::calls::{self, Code, Decided};
use super::peers::Responder;
use super::{Control, Event, Reader, Tell, usable_id};
use crate::api::table::{FAILOVER_SLOT, METADATA_SLOT};
use crate::clock::{monotonic_ms, monotonic_ns, wall_ms};
use crate::machine::consensus::{Limits, Role};
use crate::machine::controller::decider::Action as ControllerAction;
use crate::machine::controller::requester::Action as RequesterAction;
use crate::machine::controller::{Controller, Failover, Refused, Requester, Sessions, Ticket};
use crate::machine::error::ErrorCode;
use crate::machine::latency::{Stage, Trace};
use crate::machine::metadata::{
    ApiError, Asked, Command, Context, Image, Origin, Reply, restore_preferred_leaders,
};
use crate::node::Node;
use crate::telemetry::cluster::ClusterCounters;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

/// Who wants a command.
pub(super) enum Caller {
    /// A request of a client, on a shard.
    Shard(Tell),
    /// This broker's registration.
    Registration,
    /// The controller itself: nobody waits.
    Nobody,
}

/// See the module's documentation.
pub(super) struct Desk {
    requester: Requester,
    controller: Controller,
    pub(super) sessions: Sessions,
    /// Each with the time of its command.
    callers: BTreeMap<Ticket, (Caller, Trace)>,
    /// Whom to answer on other brokers. A command that is asked again is answered where it was asked last.
    askers: BTreeMap<(i32, Uuid, u64), Responder>,
    asking: Vec<RequesterAction>,
    deciding: Vec<ControllerAction>,
    /// Answers of other controllers that follow from entries which are not applied here.
    early: Vec<(u64, Origin, i32, Reply)>,
    /// What the sessions want.
    wanted: Vec<Command>,
    is_leading: bool,
    /// When it is looked next which partitions could go back to the first of their replicas.
    next_balance_ms: u64,
    /// What takes them back, and is not asked for yet: each once the one before is applied.
    elections: Vec<Command>,
}

impl Desk {
    pub(super) fn new(node: &Node) -> Desk {
        let seed = Uuid::new_v4().as_u64_pair().0;
        Desk {
            requester: Requester::new(node.node_id, node.incarnation, seed),
            controller: Controller::new(Limits::default().proposal_bytes),
            sessions: Sessions::new(node.quorum.broker_session_ms),
            callers: BTreeMap::new(),
            askers: BTreeMap::new(),
            asking: Vec::new(),
            deciding: Vec::new(),
            early: Vec::new(),
            wanted: Vec::new(),
            is_leading: false,
            next_balance_ms: 0,
            elections: Vec::new(),
        }
    }

    /// Whether nothing is under way.
    pub(super) fn is_idle(&self) -> bool {
        self.callers.is_empty() && self.askers.is_empty()
    }

    pub(super) fn note_role(&mut self, now_ms: u64, role: Role) {
        self.controller.on_role(role, &mut self.deciding);
        self.requester.leader(now_ms, role.leader, &mut self.asking);
    }

    pub(super) fn note_image(&mut self, now_ms: u64, image: &Image, counters: &ClusterCounters) {
        self.sessions.observe(now_ms, image);
        for Failover { heard_ms, gone_ms, decided_ms } in self.sessions.take_failovers() {
            counters.failover_seconds.record(decided_ms.saturating_sub(heard_ms) * 1_000);
            let mut trace = Trace::new(heard_ms * 1_000_000);
            trace.mark(Stage::Notice, gone_ms * 1_000_000);
            trace.mark(Stage::Replicate, decided_ms * 1_000_000);
            counters.times.record(FAILOVER_SLOT, &trace);
        }
    }

    pub(super) fn applied(&mut self, index: u64, term: u64) {
        self.controller.applied(index, term, &mut self.deciding);
    }

    pub(super) fn installed(&mut self, index: u64) {
        self.controller.installed(index, &mut self.deciding);
    }

    pub(super) fn confirmed(&mut self, number: u64) {
        self.controller.confirmed(number, &mut self.deciding);
    }

    pub(super) fn unconfirmed(&mut self, number: u64) {
        self.controller.unconfirmed(number, &mut self.deciding);
    }

    pub(super) fn want(&mut self, commands: Vec<Command>) {
        self.wanted.extend(commands);
    }

    pub(super) fn next_deadline(&self, image: &Image) -> Option<u64> {
        let deadlines = [
            self.requester.next_deadline(),
            self.controller.next_deadline(),
            self.sessions.next_deadline(image),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// The connection to a node is lost.
    pub(super) fn note_gone(&mut self, now_ms: u64, node: i32) {
        self.requester.lost(now_ms, node);
    }

    /// Another broker asks for something.
    pub(super) fn asked(&mut self, from: i32, asked: Asked, answer: Responder) {
        let Origin { node, incarnation, sequence, .. } = asked.origin;
        self.askers.insert((node, incarnation, sequence), answer);
        self.controller.on_request(asked, from, &mut self.deciding);
    }
}

impl Control {
    /// Asks the controller for something.
    pub(super) fn submit(&mut self, command: Command, deadline_ms: u64, caller: Caller) {
        let (desk, trace) = (&mut self.desk, Trace::new(monotonic_ns()));
        let submitted = desk.requester.submit(monotonic_ms(), command, deadline_ms, &mut desk.asking);
        self.note_submitted(submitted, caller, trace);
    }

    /// Asks this broker's own controller for what that wants itself.
    fn submit_own(&mut self, command: Command) {
        let (desk, trace) = (&mut self.desk, Trace::new(monotonic_ns()));
        let submitted = desk.requester.submit_own(monotonic_ms(), command, &mut desk.asking);
        self.note_submitted(submitted, Caller::Nobody, trace);
    }

    /// The ticket is told to `carry_desk` after this returns, also where it is over already.
    fn note_submitted(&mut self, submitted: Result<Ticket, ApiError>, caller: Caller, trace: Trace) {
        match submitted {
            Ok(ticket) => drop(self.desk.callers.insert(ticket, (caller, trace))),
            Err(error) => self.finish(caller, trace, Err(error)),
        }
    }

    pub(super) fn tick_desk(&mut self, now_ms: u64) {
        let (desk, image) = (&mut self.desk, self.state.image());
        desk.requester.tick(now_ms, &mut desk.asking);
        desk.controller.tick(now_ms, &mut desk.deciding);
        desk.sessions.tick(now_ms, image, &mut desk.wanted);
        if desk.is_leading && now_ms >= desk.next_balance_ms {
            let config = image.broker_config(self.node.node_id, &self.node.file);
            let is_first = std::mem::take(&mut desk.next_balance_ms) == 0;
            desk.next_balance_ms = now_ms.saturating_add(config.leader_check_interval_ms);
            if config.auto_leader_rebalance && !is_first {
                let behind = desk.sessions.reports(now_ms, image).behind;
                desk.elections = restore_preferred_leaders(image, &behind);
                desk.wanted.extend(desk.elections.pop());
            }
        }
    }

    /// Moves commands on until nothing is left to do. Returns whether there was anything.
    pub(super) fn carry_desk(&mut self) -> bool {
        let mut any = false;
        loop {
            self.watch_office();
            let now_ms = monotonic_ms();
            for command in std::mem::take(&mut self.desk.wanted) {
                self.submit_own(command);
            }
            self.decide(now_ms);
            let (asking, deciding) =
                (std::mem::take(&mut self.desk.asking), std::mem::take(&mut self.desk.deciding));
            if asking.is_empty() && deciding.is_empty() && !self.take_early(now_ms) {
                return any;
            }
            any = true;
            asking.into_iter().for_each(|action| self.carry_request(now_ms, action));
            deciding.into_iter().for_each(|action| self.carry_decision(now_ms, action));
        }
    }

    /// Sessions are kept where the controller is active.
    fn watch_office(&mut self) {
        let is_leading = self.desk.controller.active_term().is_some();
        if std::mem::replace(&mut self.desk.is_leading, is_leading) != is_leading {
            if is_leading {
                self.desk.sessions.lead(monotonic_ms(), self.state.image());
                self.desk.next_balance_ms = 0;
            } else {
                self.desk.sessions.resign();
                self.desk.elections = Vec::new();
            }
        }
    }

    fn decide(&mut self, now_ms: u64) {
        let (desk, image) = (&mut self.desk, self.state.image());
        if desk.controller.queued() == 0 {
            return;
        }
        let reports = desk.sessions.reports(now_ms, image);
        let voters = self.machine.members().voting().map(|peer| peer.node).collect();
        let mut new_id = usable_id;
        let mut context = Context {
            node_id: self.node.node_id,
            settings: &self.node.file,
            reports: &reports,
            voters: &voters,
            new_id: &mut new_id,
        };
        desk.controller.decide(now_ms, image, &mut context, wall_ms(), &mut desk.deciding);
    }

    fn carry_request(&mut self, now_ms: u64, action: RequesterAction) {
        match action {
            RequesterAction::Local(asked) => {
                let desk = &mut self.desk;
                desk.controller.on_request(asked, self.me.node, &mut desk.deciding);
            }
            RequesterAction::Forward { to, asked, timeout_ms } => {
                self.forward(to, asked, now_ms + timeout_ms);
            }
            RequesterAction::Done { ticket, result } => {
                let (caller, trace) = self.desk.callers.remove(&ticket).expect("every ticket has its caller");
                self.finish(caller, trace, result);
            }
        }
    }

    fn forward(&mut self, to: i32, asked: Asked, deadline_ms: u64) {
        let events = Rc::clone(&self.events);
        let origin = asked.origin;
        let Some(peers) = self.peers.clone() else {
            return events.push(Event::Decided { from: to, origin, decided: None });
        };
        glommio::spawn_local(async move {
            let request = calls::request_of(Code::Decide, asked.encode());
            let answer = peers.request(to, request, deadline_ms).await.ok();
            let decided = answer.and_then(|answer| calls::decode::<Decided>(&answer.body));
            events.push(Event::Decided { from: to, origin, decided });
        })
        .detach();
    }

    /// Another node's controller has answered, or nobody has.
    pub(super) fn note_decided(&mut self, from: i32, origin: &Origin, decided: Option<Decided>) {
        let (now_ms, reached) = (monotonic_ms(), self.reached());
        let desk = &mut self.desk;
        match decided {
            // Whoever was told finds it here, too.
            Some(Decided { result: Ok(reply), index }) if index > reached => {
                desk.early.push((index, *origin, from, reply));
            }
            Some(Decided { result, .. }) => {
                desk.requester.answered(now_ms, from, origin, result, &mut desk.asking);
            }
            None => desk.requester.answered(now_ms, from, origin, Err(Refused::Busy), &mut desk.asking),
        }
    }

    /// Up to which entry the shards know the metadata: also from others, while this broker's own log stands still.
    fn reached(&self) -> u64 {
        self.applied.max(self.state.known())
    }

    fn take_early(&mut self, now_ms: u64) -> bool {
        let (reached, desk) = (self.reached(), &mut self.desk);
        let there: Vec<_> = desk.early.extract_if(.., |(index, ..)| *index <= reached).collect();
        let any = !there.is_empty();
        for (_, origin, from, reply) in there {
            desk.requester.answered(now_ms, from, &origin, Ok(reply), &mut desk.asking);
        }
        any
    }

    fn carry_decision(&mut self, now_ms: u64, action: ControllerAction) {
        match action {
            ControllerAction::Propose(entry) => {
                let desk = &mut self.desk;
                let proposed = self.machine.propose(entry, Bytes::new(), &mut self.out);
                self.published.note_proposed(proposed.ok());
                match proposed {
                    Ok(proposed) => desk.controller.proposed(proposed, &mut desk.deciding),
                    Err(refusal) => desk.controller.refused(refusal, &mut desk.deciding),
                }
            }
            ControllerAction::Confirm { number } => match self.machine.read(&mut self.out) {
                Ok(read) => drop(self.reads.insert(read, (now_ms, Reader::Confirm(number)))),
                Err(_) => self.desk.unconfirmed(number),
            },
            ControllerAction::Answer { to, origin, result } if to == self.me.node => {
                let desk = &mut self.desk;
                desk.requester.answered(now_ms, to, &origin, result, &mut desk.asking);
            }
            ControllerAction::Answer { origin, result, .. } => {
                let key = (origin.node, origin.incarnation, origin.sequence);
                if let Some(responder) = self.desk.askers.remove(&key) {
                    responder.answer(calls::answer(&Decided { result, index: self.applied }));
                }
            }
        }
    }

    /// A command is over: whoever wanted it is told, once the shards have its effect.
    fn finish(&mut self, caller: Caller, mut trace: Trace, result: Result<Reply, ApiError>) {
        trace.mark(Stage::Replicate, monotonic_ns());
        match caller {
            Caller::Shard(tell) => {
                let outcome = match result {
                    Ok(Reply::Refused(error)) | Err(error) => Err(error.code),
                    Ok(reply) => Ok(reply),
                };
                let counters = Arc::clone(&self.node.cluster);
                self.state.when_taken(move || {
                    trace.mark(Stage::Forward, monotonic_ns());
                    counters.times.record(METADATA_SLOT, &trace);
                    drop(tell.send(outcome));
                });
            }
            Caller::Registration => self.note_registered(result),
            Caller::Nobody => match result {
                Ok(Reply::Elected(_)) => self.desk.wanted.extend(self.desk.elections.pop()),
                Ok(Reply::Refused(error)) | Err(error) if error.code != ErrorCode::REQUEST_TIMED_OUT => {
                    tracing::debug!(error = error.message, "internal controller command rejected");
                }
                _ => {}
            },
        }
    }

    /// When the next tick is wanted.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        let desk = self.desk.next_deadline(self.state.image());
        [desk, self.service.next_deadline()].into_iter().flatten().min()
    }
}
