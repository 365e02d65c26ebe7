//! The planner. It is greedy, and pursues its goals in the order of their rank. No step harms a higher goal.
//!
//! | rank | goal | pursued |
//! |---|---|---|
//! | 1 | no replicas on draining brokers, no leaders in maintenance, requested replication factors | always |
//! | 1 | no replicas on dead brokers or directories, three replicas of internal topics | in the modes repair and full |
//! | 2 | replicas on as many racks as possible | the same |
//! | 3 | no disk over its limit | the same |
//! | 4 | leaders in their racks; replica counts, then leader counts, in proportion to capacity: each in total, then per topic | in the mode full, while no broker comes or goes |
//! | 5 | even bytes and traffic | the same, when nothing else moves |
//! | 6 | even traffic on the shards of each broker | the same |
//!
//! An operator's rebalance pursues them all. Every move or swap of goals 4 and 5 strictly reduces one imbalance and raises
//! none that comes before it, so under constant load the plan ends empty.

use super::PlanSummary;
use super::directories::{self, DirectoryStep, Timeouts};
use super::goals::{counts, disk, leader_racks, leaders, load, repair};
use super::loads::Loads;
use super::model::{Freedom, Model, REPLICAS};
use super::moves::Rest;
use super::presence::Presence;
use super::topology::{self, RecentChanges, Wait};
use crate::cluster::config::{BalanceConfig, BalanceMode, Settings};
use crate::cluster::metadata::Image;
use crate::cluster::metadata::balancing::{BrokerMode, PartitionId, Reason};
use crate::cluster::metadata::sharding::ShardMove;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// A replica above this size is large.
pub(super) const LARGE_BYTES: u64 = 64 << 20;
/// So is one that gets this many bytes per second: the throttle lets every copy outrun its producers.
const LARGE_BYTES_PER_S: u64 = 1 << 20;
/// The most large replicas that one broker copies at once.
const LARGE_COPIES_MAX: usize = 4;
/// The most replicas of any size that one broker copies at once.
const COPIES_MAX: usize = 32;
/// The most steps that start together. They are one entry of the metadata log.
const STARTED_MAX: usize = 500;
/// The most steps that a dry run lists.
const LISTED_MAX: usize = 10_000;
/// The most brokers that one message names.
const NAMED_MAX: usize = 5;

/// Brokers that have passed the limit of a goal, and are not yet back at its lower mark.
pub(crate) type Overloaded = BTreeSet<(Reason, i32)>;

/// What the controller knows of a broker besides the image.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BrokerView {
    pub presence: Presence,
    /// Whether it leads only as a last resort.
    pub is_behind: bool,
    /// The size of its disk, or 0 if that is unknown.
    pub disk_bytes: u64,
    pub disk_used_bytes: u64,
    /// The part of that which may belong to removed replicas.
    pub deleting_bytes: u64,
}

/// Everything that a plan depends on.
#[derive(Clone, Debug)]
pub struct Situation {
    pub(crate) image: Arc<Image>,
    pub(crate) config: BalanceConfig,
    /// Every registered broker.
    pub(crate) brokers: BTreeMap<i32, BrokerView>,
    pub(crate) loads: Arc<Loads>,
    pub(crate) rests: BTreeMap<PartitionId, Rest>,
    pub(crate) directories: Timeouts,
    /// From the last plan.
    pub(crate) overloaded: Overloaded,
    /// Whether an operator has requested a rebalance.
    pub(crate) is_requested: bool,
    pub(crate) include_manual: bool,
    pub(crate) recent_changes: RecentChanges,
    /// Whether traffic has been measured for a whole window.
    pub(crate) knows_traffic: bool,
}

impl Situation {
    /// A requested rebalance of a cluster without data, whose fenced brokers are dead.
    #[must_use]
    pub fn of(image: Arc<Image>) -> Situation {
        let view = |id: i32| BrokerView {
            presence: if image.is_active(id) { Presence::Serving } else { Presence::Dead },
            is_behind: false,
            disk_bytes: 0,
            disk_used_bytes: 0,
            deleting_bytes: 0,
        };
        Situation {
            config: image.balance_config(0, &Settings::new()),
            brokers: image.brokers().map(|broker| (broker.id, view(broker.id))).collect(),
            loads: Arc::default(),
            rests: BTreeMap::new(),
            directories: Timeouts::default(),
            overloaded: Overloaded::new(),
            is_requested: true,
            include_manual: false,
            recent_changes: RecentChanges::default(),
            knows_traffic: true,
            image,
        }
    }

    /// The situation once an operator has requested a rebalance.
    pub(crate) fn into_requested(self, include_manual: bool) -> Situation {
        let directories = Timeouts { dead: self.directories.dead, ..Timeouts::default() };
        Situation { is_requested: true, include_manual, rests: BTreeMap::new(), directories, ..self }
    }

    pub(super) fn repairs(&self) -> bool {
        self.is_requested || self.config.mode >= BalanceMode::Repair
    }

    /// A cancel of a move for goals 4 or 5 pauses both: otherwise other partitions would move in its place.
    fn is_paused(&self) -> bool {
        let is_cancelled =
            |rest: &Rest| matches!(rest, Rest::Cancelled(reason) if *reason >= Reason::Replicas);
        !self.is_requested && self.config.mode == BalanceMode::Full && self.rests.values().any(is_cancelled)
    }
}

/// Whether goals 4 and 5 are pursued. If the counts are uneven, it also reports what holds them back.
fn optimizes(model: &mut Model<'_>, is_uneven: bool) -> bool {
    let situation = model.situation;
    if !situation.is_requested && situation.config.mode != BalanceMode::Full {
        return false;
    }
    let is_changing = !situation.is_requested && topology::are_capacities_changing(model);
    if is_uneven {
        // Even a requested rebalance cannot move a partition while one of its replicas is down.
        let is_awaited = |at: &usize| {
            let node = &model.nodes[*at];
            let is_out = matches!(node.presence, Presence::Absent | Presence::Dead)
                || (node.mode == BrokerMode::Maintenance && !situation.is_requested);
            is_out && node.evacuation.is_none() && node.counts[REPLICAS] > 0
        };
        model.blocked.awaited =
            (0..model.nodes.len()).filter(is_awaited).filter_map(|at| model.obstacle(at, 0)).collect();
        if is_changing {
            model.blocked.wait.get_or_insert(Wait::Capacities);
        }
    }
    situation.is_requested
        || (model.is_steady() && !situation.is_paused() && !is_changing && model.blocked.wait.is_none())
}

/// One change of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Step {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The goal that it serves.
    pub reason: Reason,
    /// The replicas before it.
    pub from: Vec<i32>,
    /// The replicas after it, the preferred leader first.
    pub to: Vec<i32>,
    /// The new leader, if the step moves only the leadership.
    pub leader: Option<i32>,
    /// The bytes that it copies.
    pub bytes: u64,
    /// The step is dropped if the topic id or the partition epoch has changed.
    #[serde(skip)]
    pub(crate) topic_id: Uuid,
    #[serde(skip)]
    pub(crate) partition_epoch: i32,
}

impl Step {
    /// The brokers that get a replica.
    pub fn added(&self) -> impl Iterator<Item = i32> + Clone {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// Why a broker takes no replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Maintenance,
    OutOfService,
    Cordoned,
    FullDisk,
}

/// The first few brokers, each with its obstacle and the fix. `None` if there are none.
fn describe(obstacles: &BTreeMap<i32, Obstacle>) -> Option<String> {
    let causes = obstacles.iter().take(NAMED_MAX).map(|(node, obstacle)| match obstacle {
        Obstacle::Maintenance => {
            format!("broker {node} is in maintenance (run `ringlog cluster recommission {node}`)")
        }
        Obstacle::OutOfService => format!("broker {node} is out of service (start or replace it)"),
        Obstacle::Cordoned => format!("broker {node} is cordoned (unset its cordoned.log.dirs)"),
        Obstacle::FullDisk => format!("broker {node} has a full disk (free space or add a broker)"),
    });
    causes.reduce(|all, next| format!("{all}; {next}"))
}

/// What keeps the balancer from its goals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blocked {
    pub(super) leaderless: u64,
    pub(super) cancelled: u64,
    pub(super) without_target: u64,
    /// The brokers that could otherwise take those partitions.
    pub(super) target_obstacles: BTreeMap<i32, Obstacle>,
    /// Only counted in a requested rebalance, which waits for them.
    pub(super) catching_up: u64,
    pub(super) is_paused: bool,
    pub(super) full_disks: Vec<i32>,
    /// The brokers that might otherwise relieve those disks.
    pub(super) disk_obstacles: BTreeMap<i32, Obstacle>,
    /// The brokers that goals 4 and 5 wait for.
    pub(super) awaited: BTreeMap<i32, Obstacle>,
    pub(super) wait: Option<Wait>,
    /// What holds back moves between directories.
    pub(super) directories: Vec<String>,
    pub(crate) is_repair_suspended: bool,
}

impl Blocked {
    pub fn partitions(&self) -> u64 {
        self.leaderless + self.cancelled + self.without_target
    }

    /// One message for each cause, with its fix.
    #[must_use]
    pub fn messages(&self) -> Vec<String> {
        let (no_target, no_relief) = (describe(&self.target_obstacles), describe(&self.disk_obstacles));
        let no_relief = no_relief.as_deref().unwrap_or("add a broker or free space");
        let partitions = [
            (self.leaderless, "they have no leader; start a broker that holds them"),
            (self.cancelled, "their moves were cancelled; run `ringlog cluster rebalance` to resume"),
            (
                self.without_target,
                no_target
                    .as_deref()
                    .unwrap_or("no other broker is left for a replica; add or start a broker"),
            ),
            (self.catching_up, "a replica has to catch up first"),
        ];
        let partitions = partitions.into_iter().filter(|(count, _)| *count > 0);
        let partitions =
            partitions.map(|(count, why)| format!("{count} partition(s) cannot be moved: {why}"));
        let disks = self.full_disks.iter().map(|node| {
            format!("the disk of broker {node} is over its limit and no move can relieve it; {no_relief}")
        });
        let suspended = self.is_repair_suspended.then(|| {
            "a third or more of the brokers are down, so none is replaced; start them or decommission them".to_owned()
        });
        let paused = self.is_paused.then(|| {
            "balancing is paused after a cancel; run `ringlog cluster rebalance` to resume".to_owned()
        });
        let awaited = describe(&self.awaited).map(|causes| format!("balancing waits: {causes}"));
        let wait = self.wait.as_ref().map(Wait::message);
        let causes = partitions.chain(disks).chain(suspended).chain(paused).chain(awaited).chain(wait);
        causes.chain(self.directories.iter().cloned()).collect()
    }
}

/// All steps from a situation to a balanced cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The steps that may start now.
    pub ready: Vec<Step>,
    /// The others.
    pub queued: Vec<Step>,
    /// What is left undone.
    pub blocked: Blocked,
    /// The moves between directories that may start now.
    pub(crate) directory_steps: Vec<DirectoryStep>,
    /// Their number, with those in progress.
    pub(crate) directory_moves: u64,
    pub(crate) shard_moves: Vec<ShardMove>,
    /// Whether moves of the balancer are in progress.
    pub(crate) has_own_moves: bool,
    /// Topics that have reached their requested replication factor.
    pub(crate) resized_topics: Vec<Uuid>,
    pub(crate) overloaded: Overloaded,
    /// The largest distance of a broker from its share of the replicas and of the leaders, before these steps.
    pub(crate) imbalance: [u64; 2],
}

impl Plan {
    /// Whether nothing is left to do.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.ready.is_empty()
            && self.queued.is_empty()
            && !self.has_own_moves
            && self.directory_moves == 0
            && self.blocked.catching_up == 0
    }

    /// The response to a dry run.
    #[must_use]
    pub fn summary(&self) -> PlanSummary {
        let steps = || self.ready.iter().chain(&self.queued);
        PlanSummary {
            steps: steps().take(LISTED_MAX).cloned().collect(),
            step_count: steps().count() as u64,
            replicas_moved: steps().map(|step| step.added().count() as u64).sum(),
            bytes: steps().map(|step| step.bytes).sum(),
            has_directory_moves: self.directory_moves > 0,
            blocked: self.blocked.messages(),
        }
    }
}

/// Plans. It takes time in proportion to the number of partitions, so it belongs on a worker thread.
#[must_use]
pub fn plan(situation: &Situation) -> Plan {
    let mut model = Model::new(situation);
    let imbalance = model.imbalance();
    let mut overloaded = situation.overloaded.clone();
    model.blocked.is_paused = situation.is_paused();
    model.blocked.catching_up = if situation.is_requested { catching_up(&model) } else { 0 };
    // First, because it takes no time, and an operator waits for it.
    leaders::leave_maintenance(&mut model);
    repair::evacuate(&mut model);
    let resized_topics = repair::resize(&mut model);
    if situation.repairs() {
        repair::spread_over_racks(&mut model);
        disk::relieve(&mut model, &mut overloaded);
    }
    let optimizes = optimizes(&mut model, imbalance != [0, 0]);
    if optimizes {
        leader_racks::place_replicas(&mut model);
    }
    let for_topics = if optimizes { counts::even_out(&mut model) } else { BTreeSet::new() };
    // Steps for a topic wait until those for the totals have started: by then, many are no longer needed.
    let (mut later, mut steps): (Vec<Step>, Vec<Step>) = model
        .take_steps()
        .into_iter()
        .partition(|step| for_topics.contains(&(step.topic_id, step.partition)));
    if !steps.iter().any(|step| step.reason == Reason::Replicas) {
        steps.append(&mut later);
    }
    if optimizes {
        // Leaders are planned on the final replicas, so they wait until those are in place.
        let is_in_place = steps.is_empty() && !model.has_own_moves;
        leaders::even_out(&mut model);
        if is_in_place && !model.has_steps() {
            load::even_out(&mut model, &mut overloaded);
        }
        (if is_in_place { &mut steps } else { &mut later }).extend(model.take_steps());
    }
    model.check();
    assert!(!model.has_steps(), "every change is in a step");
    let (ready, mut queued) = admit(situation, steps);
    assert!(ready.len() <= STARTED_MAX, "the ready steps fit one entry of the metadata log");
    queued.append(&mut later);
    let mut local = directories::plan(situation);
    local.steps.truncate(STARTED_MAX);
    model.blocked.directories = local.blocked;
    let Model { blocked, has_own_moves, .. } = model;
    let is_settled = optimizes && ready.is_empty() && !has_own_moves && local.moves == 0;
    Plan {
        ready,
        queued,
        blocked,
        shard_moves: if is_settled { super::shards::plan(situation) } else { Vec::new() },
        directory_steps: local.steps,
        directory_moves: local.moves,
        has_own_moves,
        resized_topics,
        overloaded,
        imbalance,
    }
}

/// The partitions that cannot be balanced until an online replica on a broker in service has caught up.
fn catching_up(model: &Model<'_>) -> u64 {
    let is_behind = |part: usize, at: usize| {
        let node = &model.nodes[at];
        node.is_target && !model.parts[part].state.isr.contains(&node.id) && !model.is_offline(part, at)
    };
    let parts = model.parts.iter().enumerate().filter(|(_, part)| part.freedom == Freedom::Disk);
    parts.filter(|(at, part)| part.replicas.iter().any(|node| is_behind(*at, *node))).count() as u64
}

/// Splits steps into those that may start now, and the rest.
fn admit(situation: &Situation, steps: Vec<Step>) -> (Vec<Step>, Vec<Step>) {
    // For each broker: its copies in progress, and the large ones among them.
    let mut copies: BTreeMap<i32, (usize, usize)> = BTreeMap::new();
    let count = |copies: &mut BTreeMap<i32, (usize, usize)>, node: i32, is_large: bool| {
        let (all, large) = copies.entry(node).or_default();
        (*all, *large) = (*all + 1, *large + usize::from(is_large));
    };
    let is_large = |id: PartitionId| {
        let load = situation.loads.of(id);
        load.bytes > LARGE_BYTES || load.bytes_per_s > LARGE_BYTES_PER_S
    };
    for (id, partition) in situation.image.moving().filter(|(_, partition)| partition.leader.is_some()) {
        for node in partition.adding.iter().filter(|node| !partition.isr.contains(node)) {
            count(&mut copies, *node, is_large(id));
        }
    }
    let mut started = 0;
    steps.into_iter().partition(|step| {
        let is_large = is_large((step.topic_id, step.partition));
        let has_room = |node: i32| {
            let (all, large) = copies.get(&node).copied().unwrap_or_default();
            all < COPIES_MAX && !(is_large && large >= LARGE_COPIES_MAX)
        };
        let is_ready = started < STARTED_MAX && step.added().all(has_room);
        if is_ready {
            started += 1;
            step.added().for_each(|node| count(&mut copies, node, is_large));
        }
        is_ready
    })
}
