//! Runs the [balancer](crate::control_plane::balance) on the active controller: it serves the operator's queries, has plans made,
//! and submits their next steps as a command, one plan at a time.
//!
//! It is created when the controller becomes active and dropped when it resigns. Whatever must outlive a term is in the
//! image.

use super::demotions::Demotions;
use super::planning::{Actions, Outcome, Planned, Planning};
use super::preferred::PreferredLeaders;
use super::queries::Sender;
use super::retire::{self, Retirement};
use super::sessions::Sessions;
use crate::base::error::ErrorCode;
use crate::cluster::config::BalanceMode;
use crate::cluster::metadata::balancing::{BrokerMode, StoredMode};
use crate::cluster::metadata::directories::DirectoryChange;
use crate::cluster::metadata::{ApiError, Asked, Command, Image, Origin, Reply, policy};
use crate::control_plane::balance::{
    self, Change, Gauges, LogSample, Observations, PlannedMoves, Presence, Query, Response, Situation,
    Status, Step,
};
use crate::control_plane::control::Event;
use crate::control_plane::control::context::{Context, Message};
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;

/// The interval of the checks that no image triggers: timers, disks, and the next steps of retiring brokers.
const CHECK_MS: u64 = 500;
/// How long a change of health may take before the next is decided without it.
const HEALTH_TIMEOUT_MS: u64 = 5_000;

/// What one batch of records is for.
enum Work {
    Change(Change),
    Steps(Vec<Step>),
}

pub(crate) struct Balancer {
    term: u64,
    observations: Observations,
    planning: Planning,
    preferred: PreferredLeaders,
    pub demotions: Demotions,
    /// No outliers are checked before this time, unless the last change has its reply.
    next_health_ms: u64,
    /// The generation of the plan whose command has no result yet.
    submitted_plan: Option<u64>,
    /// The work whose records are in the log.
    proposed: Option<(Origin, Work)>,
    /// Removed nodes that have left the quorum. If one joins again, it must be allowed to register.
    departed: BTreeSet<i32>,
    gauges: Gauges,
    next_check_ms: u64,
}

fn report(cx: &mut Context, event: balance::Event) {
    cx.report(Event::Balance(event));
}

impl Balancer {
    pub(crate) fn new(cx: &Context, term: u64) -> Balancer {
        Balancer {
            term,
            observations: Observations::new(cx.now_ms, cx.image(), config(cx)),
            planning: Planning::default(),
            preferred: PreferredLeaders::new(cx),
            demotions: Demotions::default(),
            next_health_ms: 0,
            submitted_plan: None,
            proposed: None,
            departed: BTreeSet::new(),
            gauges: Gauges::default(),
            next_check_ms: 0,
        }
    }

    pub(crate) fn resign(mut self, cx: &mut Context) {
        self.set_gauges(cx, Gauges::default());
    }

    pub(crate) fn on_image(&mut self, cx: &mut Context, before: &Image) {
        if cx.image().differs_only_in_archives(before) {
            return;
        }
        self.planning.is_stale = true;
        if before.health().degraded().len() > cx.image().health().degraded().len() {
            self.preferred.check_after_rejoin(cx);
        }
        let ended = self.observations.on_image(cx.now_ms, cx.image(), config(cx));
        ended.into_iter().for_each(|event| report(cx, event));
    }

    pub(crate) fn on_load_report(&mut self, cx: &Context, from: i32, samples: &[LogSample]) {
        self.observations.on_report(cx.now_ms, cx.image(), from, samples);
    }

    /// A command has arrived from any node.
    pub(crate) fn on_command(&mut self, cx: &Context, command: &Command) {
        let Command::AlterDirectories(changes) = command else { return };
        for change in changes {
            if let DirectoryChange::Move { node, topic, index: partition, .. } = *change {
                self.observations.directories.on_requested(
                    cx.now_ms,
                    cx.image(),
                    node,
                    PartitionKey { topic, partition },
                );
                self.planning.generation += 1;
            }
        }
    }

    /// The reply to any command of the controller's own.
    pub(crate) fn on_reply(&mut self, cx: &mut Context, reply: &Reply) {
        if let Reply::HealthSet(_) = reply {
            self.next_health_ms = 0;
        }
        cx.submit(self.preferred.on_reply(reply));
    }

    pub(crate) fn on_query(&mut self, cx: &mut Context, sessions: &Sessions, sender: Sender, query: Query) {
        let busy =
            || Err(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, "The balancer is busy. Retry later."));
        let has_loads = self.observations.has_loads(cx.now_ms, cx.image());
        let result = match query {
            Query::Describe => Ok(Response::Status(self.status(cx, sessions))),
            Query::DryRun { .. } if self.planning.has_dry_run || !has_loads => busy(),
            Query::DryRun { include_manual } => {
                let situation = self.situation(cx, sessions);
                return self.planning.begin_dry_run(cx, situation.into_requested(include_manual), sender);
            }
        };
        cx.send(Message::QueryResult(sender, result));
    }

    /// Handles the result of a job, of this term or an earlier one. Returns the moves to start, after which
    /// [`on_plan_done`](Self::on_plan_done) must follow.
    pub(crate) fn on_planned(
        balancer: Option<&mut Balancer>,
        cx: &mut Context,
        planned: Planned,
    ) -> Option<PlannedMoves> {
        match (balancer.filter(|balancer| balancer.term == planned.term), planned.outcome) {
            (balancer, Outcome::DryRun(sender, summary)) => {
                balancer.into_iter().for_each(|balancer| balancer.planning.has_dry_run = false);
                cx.send(Message::QueryResult(sender, Ok(Response::Plan(summary))));
            }
            (Some(balancer), Outcome::Act(Actions { generation, moves, shard_moves }, outlook)) => {
                if outlook.blocked != balancer.planning.outlook.blocked {
                    report(cx, balance::Event::Blocked(outlook.blocked.messages()));
                }
                balancer.planning.end(cx.now_ms, generation, *outlook);
                if !shard_moves.is_empty() && generation == balancer.planning.generation {
                    balancer.observations.on_shard_moves(cx.now_ms, &shard_moves);
                    cx.submit([Command::MoveShards(shard_moves)]);
                }
                if moves != PlannedMoves::default() {
                    assert!(balancer.submitted_plan.is_none(), "one plan at a time");
                    balancer.submitted_plan = Some(generation);
                    return Some(moves);
                }
            }
            (None, Outcome::Act(..)) => {}
        }
        None
    }

    pub(crate) fn tick(&mut self, cx: &mut Context, sessions: &Sessions) {
        cx.submit(self.preferred.tick(cx, sessions));
        if cx.now_ms >= self.next_check_ms {
            self.next_check_ms = cx.now_ms + CHECK_MS;
            self.planning.is_stale |= self.observations.refresh(cx.now_ms, &sessions.loads(cx.now_ms));
            self.retire(cx);
            self.check_health(cx);
            hand_over_if_unfit(cx);
            self.refresh_gauges(cx);
        }
        // A plan must see the result of the one before.
        let is_idle = self.submitted_plan.is_none() && self.proposed.is_none();
        let is_due = is_idle && self.planning.is_due(cx.now_ms, self.observations.config().interval_ms());
        if is_due
            && (needs_plans(cx.image()) || self.observations.has_busy_shard())
            && self.observations.has_loads(cx.now_ms, cx.image())
        {
            let situation = self.situation(cx, sessions);
            self.planning.begin(cx, situation);
        }
    }

    fn situation(&self, cx: &Context, sessions: &Sessions) -> Situation {
        let (loads, behind) = (sessions.loads(cx.now_ms), sessions.reports(cx.now_ms, cx.image()).behind);
        self.observations.situation(cx.now_ms, cx.image(), &loads, &behind, &self.planning.outlook.overloaded)
    }

    fn check_health(&mut self, cx: &mut Context) {
        let image = cx.image();
        let demotes = || image.resolve_broker_config(cx.node_id(), &cx.config.settings).demotes;
        if cx.now_ms >= self.next_health_ms
            && let Some(change) = self.demotions.check((cx.now_ms, cx.wall_ms()), image, demotes)
        {
            self.next_health_ms = cx.now_ms + HEALTH_TIMEOUT_MS;
            cx.submit([Command::SetHealth(change)]);
        }
    }

    fn retire(&mut self, cx: &mut Context) {
        let (image, members) = (cx.loader.image(), cx.consensus.members());
        self.departed.retain(|node| image.broker(*node).is_none());
        let is_dead =
            |node| self.observations.brokers_that_are(cx.now_ms, Presence::Dead).any(|dead| dead == node);
        // The quorum lets a voter that is up go only after those that are down.
        let mut modes: Vec<_> = image.stored_modes().iter().collect();
        modes.sort_by_key(|(node, _)| image.is_active(**node));
        for (node, mode) in modes {
            match retire::next_step(image, members, *node, *mode, is_dead) {
                Some(_) if self.departed.contains(node) => {}
                Some(Retirement::Members(change)) => cx.messages.push_back(Message::ChangeVoters(change)),
                Some(Retirement::Unregister(id)) => {
                    cx.messages.push_back(Message::Submit(Command::UnregisterBroker { id }))
                }
                None if matches!(mode, StoredMode::Removed { .. }) => _ = self.departed.insert(*node),
                None => {}
            }
        }
    }

    /// Whether the command belongs to a plan from before the operator's last change.
    pub(crate) fn is_obsolete(&self, command: &Command) -> bool {
        matches!(command, Command::StartMoves(_)) && self.submitted_plan != Some(self.planning.generation)
    }

    /// Whether it waits for the result of an entry. No command may be decided meanwhile.
    pub(crate) fn awaits_result(&self) -> bool {
        self.proposed.is_some()
    }

    /// A command was decided for the first time, and its entry is about to be proposed.
    pub(crate) fn on_decided(&mut self, now_ms: u64, asked: &Asked, reply: &Reply) {
        assert!(!self.awaits_result(), "one entry at a time");
        let work = match (&asked.command, reply) {
            (Command::AlterBalance(change), Reply::BalanceAltered(Ok(true))) => Work::Change(change.clone()),
            (_, Reply::MovesStarted(steps)) => {
                steps.iter().for_each(|step| self.observations.moves.on_step(now_ms, step));
                Work::Steps(steps.clone())
            }
            _ => return,
        };
        self.proposed = Some((asked.origin, work));
    }

    /// The command that starts a plan's moves was applied or refused.
    pub(crate) fn on_plan_done(&mut self) {
        self.submitted_plan = None;
    }

    /// The controller has the result of any command.
    pub(crate) fn on_result(&mut self, cx: &mut Context, origin: &Origin, is_applied: bool) {
        let Some((_, work)) = self.proposed.take_if(|(proposed, _)| *proposed == *origin) else { return };
        self.planning.is_stale = true;
        match work {
            _ if !is_applied => {}
            Work::Change(change) => {
                self.planning.generation += 1;
                match change {
                    Change::Rebalance { .. } => {
                        self.observations.moves.end_rests();
                        self.observations.directories.end_rests();
                    }
                    Change::Directory { node, .. } => self.observations.directories.end_backoff(node),
                    Change::Decommission { .. } | Change::SetReplicationFactor { .. } => {
                        self.observations.moves.end_rests();
                    }
                    Change::Recommission { .. } => self.preferred.check_soon(),
                    _ => {}
                }
                report(cx, balance::Event::Changed(change));
            }
            Work::Steps(steps) => {
                for step in steps {
                    self.planning.outlook.steps -= 1;
                    self.planning.outlook.bytes -= step.bytes;
                    report(cx, balance::Event::Started(step));
                }
            }
        }
    }

    fn status(&self, cx: &Context, sessions: &Sessions) -> Status {
        let (image, outlook) = (cx.image(), &self.planning.outlook);
        let voters: BTreeSet<i32> = cx.consensus.members().voting().map(|peer| peer.node).collect();
        let topics = image.target_factors().keys().filter_map(|id| image.topic(*id));
        let has_new_brokers = self.observations.brokers_that_are(cx.now_ms, Presence::New).next().is_some();
        let mode = self.observations.config().mode;
        let (policy_violations, policy_violation_count) =
            policy::violations(image, image.layers(cx.node_id(), &cx.config.settings));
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
            warnings: [
                balance::status::offline_directories(image),
                balance::status::warnings(image, &voters),
                balance::status::leader_rack_warnings(image),
            ]
            .concat(),
            directories: balance::status::directories(image),
            directory_moves: outlook.directory_moves,
            policy_violations,
            policy_violation_count,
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

fn config(cx: &Context) -> crate::cluster::config::BalanceConfig {
    cx.image().balance_config(cx.node_id(), &cx.config.settings)
}

/// A single broker with one directory has nothing to move, but its requests must end too.
fn needs_plans(image: &Image) -> bool {
    let has_requests = image.is_rebalancing() || !image.target_factors().is_empty();
    balance::can_move_replicas(image) || has_requests
}

/// In maintenance or while demoted, offers the controller role to each active voter in turn. A transfer that fails changes nothing.
fn hand_over_if_unfit(cx: &mut Context) {
    let image = cx.image();
    // Any of its drives may hold the Raft log.
    let is_demoted =
        |node| image.health().degraded().iter().any(|(subject, it)| subject.node == node && it.is_demoted);
    if image.broker_mode(cx.node_id()) != BrokerMode::Maintenance && !is_demoted(cx.node_id()) {
        return;
    }
    let is_active =
        |id: &i32| image.is_unfenced(*id) && image.broker_mode(*id) == BrokerMode::Active && !is_demoted(*id);
    let voters: Vec<i32> = cx.consensus.members().voters.iter().copied().filter(is_active).collect();
    if let Some(turn) = ((cx.now_ms / CHECK_MS) as usize).checked_rem(voters.len()) {
        let _ = cx.consensus.transfer_leader(Some(voters[turn]), &mut cx.actions);
    }
}
