//! Runs the [balancer](crate::balance) on the active controller: it serves the operator's requests, has plans made,
//! and turns both into batches of records, one at a time.
//!
//! It is created when the controller becomes active and dropped when it resigns. Whatever must outlive a term is in the
//! image.

use super::Event;
use super::context::Context;
use super::planning::{Actions, Outcome, Planned, Planning};
use super::preferred::PreferredLeaders;
use super::requests::{BalanceResult, Sender, not_controller};
use crate::balance::retire::{self, Retirement};
use crate::balance::{
    self, BalanceMode, BrokerMode, Change, Gauges, LogSample, Observations, Presence, Request, Response,
    Status, admin,
};
use crate::controller::{Sessions, VoterChange};
use crate::error::ErrorCode;
use crate::metadata::balancing::{StoredMode, factor_record, rebalance_record};
use crate::metadata::{self, ApiError, Command, Image, Record, Reply};
use std::collections::{BTreeSet, VecDeque};

/// The interval of the checks that no image triggers: timers, disks, and the next steps of retiring brokers.
const CHECK_MS: u64 = 500;
/// The most changes that wait for their turn.
const CHANGES_MAX: usize = 64;

/// Something for another part of the node to do.
pub(super) enum Output {
    Submit(Command),
    ChangeVoters(VoterChange),
    Respond(Sender, BalanceResult),
}

/// What one batch of records is for.
enum Work {
    Change(Sender, Change),
    Plan(Actions),
}

pub(super) struct Balancer {
    term: u64,
    observations: Observations,
    planning: Planning,
    preferred: PreferredLeaders,
    waiting: VecDeque<Work>,
    /// The work whose records are in the log.
    proposed: Option<Work>,
    /// Removed nodes that have left the quorum. If one joins again, it must be allowed to register.
    departed: BTreeSet<i32>,
    gauges: Gauges,
    next_check_ms: u64,
    outputs: Vec<Output>,
}

fn report(cx: &mut Context, event: balance::Event) {
    cx.report(Event::Balance(event));
}

impl Balancer {
    pub(super) fn new(cx: &Context, term: u64) -> Balancer {
        Balancer {
            term,
            observations: Observations::new(cx.now_ms, cx.image(), config(cx)),
            planning: Planning::default(),
            preferred: PreferredLeaders::new(cx),
            waiting: VecDeque::new(),
            proposed: None,
            departed: BTreeSet::new(),
            gauges: Gauges::default(),
            next_check_ms: 0,
            outputs: Vec::new(),
        }
    }

    /// Ends the term, and returns the last outputs.
    pub(super) fn resign(mut self, cx: &mut Context) -> Vec<Output> {
        self.set_gauges(cx, Gauges::default());
        self.outputs.retain(|output| matches!(output, Output::Respond(..)));
        for work in self.proposed.into_iter().chain(self.waiting) {
            if let Work::Change(sender, _) = work {
                self.outputs.push(Output::Respond(sender, not_controller()));
            }
        }
        self.outputs
    }

    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    pub(super) fn on_image(&mut self, cx: &mut Context) {
        self.planning.is_stale = true;
        let ended = self.observations.on_image(cx.now_ms, cx.image(), config(cx));
        ended.into_iter().for_each(|event| report(cx, event));
    }

    pub(super) fn on_load_report(&mut self, cx: &Context, from: i32, samples: &[LogSample]) {
        self.observations.on_report(cx.now_ms, cx.image(), from, samples);
    }

    /// The reply to any command of the controller's own.
    pub(super) fn on_reply(&mut self, reply: &Reply) {
        self.outputs.extend(self.preferred.on_reply(reply).map(Output::Submit));
    }

    pub(super) fn on_request(
        &mut self,
        cx: &mut Context,
        sessions: &Sessions,
        sender: Sender,
        request: Request,
    ) {
        let busy =
            || Err(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, "The balancer is busy. Retry later."));
        let has_loads = self.observations.has_loads(cx.now_ms, cx.image());
        let result = match request {
            Request::Describe => Ok(Response::Status(self.status(cx, sessions))),
            _ if !cx.image().has_balancer() => admin::check_level(cx.image()).map(|()| Response::Done),
            Request::DryRun { .. } if self.planning.has_dry_run || !has_loads => busy(),
            Request::DryRun { include_manual } => {
                let situation = self.observations.situation(
                    cx.now_ms,
                    cx.image(),
                    sessions,
                    &self.planning.outlook.overloaded,
                );
                return self.planning.begin_dry_run(cx, situation.into_requested(include_manual), sender);
            }
            Request::Change(_) if self.waiting.len() >= CHANGES_MAX => busy(),
            Request::Change(change) => return self.waiting.push_back(Work::Change(sender, change)),
        };
        self.outputs.push(Output::Respond(sender, result));
    }

    /// Handles the result of a job, of this term or an earlier one. Returns the response to a dry run.
    pub(super) fn on_planned(
        balancer: Option<&mut Balancer>,
        cx: &mut Context,
        planned: Planned,
    ) -> Option<Output> {
        match (balancer.filter(|balancer| balancer.term == planned.term), planned.outcome) {
            (balancer, Outcome::DryRun(sender, summary)) => {
                balancer.into_iter().for_each(|balancer| balancer.planning.has_dry_run = false);
                return Some(Output::Respond(sender, Ok(Response::Plan(summary))));
            }
            (Some(balancer), Outcome::Act(actions, outlook)) => {
                if outlook.blocked != balancer.planning.outlook.blocked {
                    report(cx, balance::Event::Blocked(outlook.blocked.messages()));
                }
                balancer.planning.end(cx.now_ms, actions.generation, *outlook);
                balancer.waiting.push_back(Work::Plan(actions));
            }
            (None, Outcome::Act(..)) => {}
        }
        None
    }

    pub(super) fn tick(&mut self, cx: &mut Context, sessions: &Sessions) {
        self.outputs.extend(self.preferred.tick(cx, sessions).map(Output::Submit));
        if cx.now_ms >= self.next_check_ms {
            self.next_check_ms = cx.now_ms + CHECK_MS;
            self.planning.is_stale |= self.observations.refresh(cx.now_ms, sessions);
            self.retire(cx);
            hand_over_if_in_maintenance(cx);
            self.refresh_gauges(cx);
        }
        // A plan must see the result of the one before.
        let is_idle = self.waiting.is_empty() && self.proposed.is_none();
        let is_due = is_idle && self.planning.is_due(cx.now_ms, self.observations.config().interval_ms());
        if is_due && needs_plans(cx.image()) && self.observations.has_loads(cx.now_ms, cx.image()) {
            let situation = self.observations.situation(
                cx.now_ms,
                cx.image(),
                sessions,
                &self.planning.outlook.overloaded,
            );
            self.planning.begin(cx, situation);
        }
    }

    fn retire(&mut self, cx: &Context) {
        let (image, members) = (cx.image(), cx.consensus.members());
        self.departed.retain(|node| image.broker(*node).is_none());
        let is_dead =
            |node| self.observations.brokers_that_are(cx.now_ms, Presence::Dead).any(|dead| dead == node);
        // The quorum lets a voter that is up go only after those that are down.
        let mut modes: Vec<_> = image.stored_modes().iter().collect();
        modes.sort_by_key(|(node, _)| image.is_active(**node));
        for (node, mode) in modes {
            match retire::next_step(image, members, *node, *mode, is_dead) {
                Some(_) if self.departed.contains(node) => {}
                Some(Retirement::Members(change)) => self.outputs.push(Output::ChangeVoters(change)),
                Some(Retirement::Unregister(id)) => {
                    self.outputs.push(Output::Submit(Command::UnregisterBroker { id }))
                }
                None if matches!(mode, StoredMode::Removed { .. }) => _ = self.departed.insert(*node),
                None => {}
            }
        }
    }

    pub(super) fn has_work(&self) -> bool {
        self.proposed.is_none() && !self.waiting.is_empty()
    }

    /// Decides the next work on the newest image. If it returns records, they must be proposed, and
    /// [`on_outcome`](Self::on_outcome) must follow.
    pub(super) fn decide(
        &mut self,
        now_ms: u64,
        image: &Image,
        context: &metadata::Context<'_>,
    ) -> Vec<Record> {
        let mut work = self.waiting.pop_front().expect("there is work");
        let mut records = Vec::new();
        match &mut work {
            Work::Change(sender, change) => match admin::decide(image, context, change) {
                Ok(decided) if !decided.is_empty() => records = decided,
                result => self.outputs.push(Output::Respond(*sender, result.map(|_| Response::Done))),
            },
            Work::Plan(actions) if actions.generation == self.planning.generation => {
                actions.steps.retain(|step| admin::start(image, context, step, &mut records));
                actions.steps.iter().for_each(|step| self.observations.moves.on_step(now_ms, step));
                let resized = actions.resized_topics.iter().filter(|topic| image.topic(**topic).is_some());
                records.extend(resized.map(|topic| factor_record(*topic, None)));
                records.extend(actions.ends_rebalance.then(|| rebalance_record(false)));
            }
            Work::Plan(_) => {}
        }
        self.proposed = (!records.is_empty()).then_some(work);
        records
    }

    pub(super) fn on_outcome(&mut self, cx: &mut Context, is_applied: bool) {
        self.planning.is_stale = true;
        match self.proposed.take() {
            Some(Work::Change(sender, change)) if is_applied => {
                self.planning.generation += 1;
                match change {
                    Change::Rebalance { .. }
                    | Change::Decommission { .. }
                    | Change::SetReplicationFactor { .. } => {
                        self.observations.moves.end_rests();
                    }
                    Change::Recommission { .. } => self.preferred.check_soon(),
                    _ => {}
                }
                self.outputs.push(Output::Respond(sender, Ok(Response::Done)));
                report(cx, balance::Event::Changed(change));
            }
            Some(Work::Change(sender, _)) => self.outputs.push(Output::Respond(sender, not_controller())),
            Some(Work::Plan(actions)) if is_applied => {
                for step in actions.steps {
                    self.planning.outlook.steps -= 1;
                    self.planning.outlook.bytes -= step.bytes;
                    report(cx, balance::Event::Started(step));
                }
            }
            Some(Work::Plan(_)) | None => {}
        }
    }

    fn status(&self, cx: &Context, sessions: &Sessions) -> Status {
        let (image, outlook) = (cx.image(), &self.planning.outlook);
        let voters: BTreeSet<i32> = cx.consensus.members().voting().map(|peer| peer.node).collect();
        let topics = image.target_factors().keys().filter_map(|id| image.topic(*id));
        let has_new_brokers = self.observations.brokers_that_are(cx.now_ms, Presence::New).next().is_some();
        let mode = self.observations.config().mode;
        Status {
            mode,
            controller: cx.node_id(),
            is_rebalancing: image.is_rebalancing(),
            is_planning: needs_plans(image) && !self.planning.is_current(),
            is_delayed: needs_plans(image)
                && mode == BalanceMode::Full
                && (has_new_brokers || outlook.has_new_brokers),
            brokers: balance::status::brokers(image, &voters, &sessions.reports(cx.now_ms, image).behind),
            moves: self.observations.moves_in_progress(image),
            queued_steps: outlook.steps,
            queued_bytes: outlook.bytes,
            changing_factor: topics.map(|topic| topic.name.to_string()).collect(),
            blocked: outlook
                .blocked
                .messages()
                .into_iter()
                .chain(retire::obstacle(image, cx.consensus.members()))
                .collect(),
            warnings: balance::status::warnings(image, &voters),
        }
    }

    fn refresh_gauges(&mut self, cx: &mut Context) {
        let (moves, outlook) = (self.observations.moves_in_progress(cx.image()), &self.planning.outlook);
        let gauges = Gauges {
            moves: moves.len() as u64,
            queued_steps: outlook.steps,
            bytes_left: outlook.bytes + moves.iter().map(|it| it.bytes_left).sum::<u64>(),
            blocked_partitions: outlook.blocked.partitions(),
            replica_imbalance: outlook.imbalance[0],
            leader_imbalance: outlook.imbalance[1],
            is_repair_suspended: outlook.blocked.is_repair_suspended,
        };
        self.set_gauges(cx, gauges);
    }

    fn set_gauges(&mut self, cx: &mut Context, gauges: Gauges) {
        if std::mem::replace(&mut self.gauges, gauges) != gauges {
            report(cx, balance::Event::Gauges(gauges));
        }
    }
}

fn config(cx: &Context) -> crate::config::BalanceConfig {
    cx.image().balance_config(cx.node_id(), &cx.config.settings)
}

/// A single broker has nothing to move, but its requests must end too.
fn needs_plans(image: &Image) -> bool {
    let has_requests = image.is_rebalancing() || !image.target_factors().is_empty();
    image.has_balancer() && (image.brokers().nth(1).is_some() || has_requests)
}

/// Offers the controller role to each active voter in turn. A transfer that fails changes nothing.
fn hand_over_if_in_maintenance(cx: &mut Context) {
    let image = cx.image();
    if image.broker_mode(cx.node_id()) != BrokerMode::Maintenance {
        return;
    }
    let is_active = |id: &i32| image.is_unfenced(*id) && image.broker_mode(*id) == BrokerMode::Active;
    let voters: Vec<i32> = cx.consensus.members().voters.iter().copied().filter(is_active).collect();
    if let Some(turn) = ((cx.now_ms / CHECK_MS) as usize).checked_rem(voters.len()) {
        let _ = cx.consensus.transfer_leader(Some(voters[turn]), &mut cx.actions);
    }
}
