//! An elastic cluster: the balancer is on, and an operator adds, drains and loses brokers under constant load and random
//! faults. Then the faults end, and the cluster must become balanced and stay so.

use super::moves::MoveChecker;
use super::{CALM_US, Event, Fault, Promise, World};
use crate::counts::Counts;
use crate::rng::Rng;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::{ApiError, NewTopic, Reply};
use ringlog_machine::control_plane::balance::Response;
use ringlog_machine::control_plane::consensus::Members;
use ringlog_machine::control_plane::control::Token;

/// Everything that a run of the default size meets.
pub const ELASTIC_EXPECTED: &[&str] = &[
    "brokers joined",
    "brokers drained and unregistered",
    "retired brokers started again",
    "voters replaced",
    "brokers that died",
    "dead brokers that were replaced",
    "dead brokers that had to return",
    "maintenances that handed everything over",
    "replication factors changed",
    "rebalances requested",
    "requests refused",
    "disks filled",
    "brokers with a full disk",
    "moves completed",
    "moves cancelled",
    "moves whose source failed",
    "moves whose target failed",
    "moves whose controller failed",
    "moves whose link was cut",
    "moves that outlived their controller",
    "manual assignments evacuated",
    "internal topics grown",
    "steps off dead brokers",
    "steps off draining brokers",
    "steps to another target",
    "steps for maintenance",
    "steps for the replication factor",
    "steps for racks",
    "steps for disks",
    "steps for replica counts",
    "steps for leader counts",
    "steps for bytes",
    "steps for traffic",
];

/// `ringlog.balance.dead.timeout.ms`.
pub(super) const DEAD_MS: u64 = 3_000;
/// `ringlog.balance.rest.ms`.
pub(super) const REST_MS: u64 = 3_000;
/// The topic whose partitions are assigned by hand.
pub(super) const MANUAL_TOPIC: &str = "manual";
/// The topic whose replication factor changes.
pub(super) const RESIZED_TOPIC: &str = "resized";
const SURVEY_US: u64 = 100_000;

/// The random faults. Disks lose nothing that was synced, so that topics may have a single replica.
const FAULTS: [Fault; 12] = [
    Fault::PowerLoss,
    Fault::PowerLoss,
    Fault::Crash,
    Fault::Stop,
    Fault::CutLink,
    Fault::CutOff,
    Fault::ChangeController,
    Fault::Freeze,
    Fault::SlowDisk,
    Fault::Mend,
    Fault::Mend,
    Fault::Mend,
];

/// The part of a world that only elastic clusters use.
pub(super) struct Elastic {
    pub is_enabled: bool,
    pub counts: Counts,
    pub checker: MoveChecker,
    /// The newest members of the Raft group that a survey has found, and the index at which it did.
    pub members: Members,
    members_index: u64,
    /// The operator's request in flight, and its response.
    pub request: Option<Token>,
    pub response: Option<Result<Response, ApiError>>,
    /// The time between two requests of the clients, until they stop.
    load_every_us: Option<u64>,
}

impl Elastic {
    pub fn disabled() -> Elastic {
        Elastic {
            is_enabled: false,
            counts: Counts::new(ELASTIC_EXPECTED),
            checker: MoveChecker::default(),
            members: Members::default(),
            members_index: 0,
            request: None,
            response: None,
            load_every_us: None,
        }
    }

    pub fn on_reply(&mut self, token: Token, result: Result<Reply, ErrorCode>) {
        let result = result.map_err(ApiError::bare).and_then(|reply| match reply {
            Reply::BalanceAltered(result) => result.map(|_| Response::Done),
            other => panic!("a balance change gets {other:?}"),
        });
        self.on_response(token, result);
    }

    pub fn on_response(&mut self, token: Token, result: Result<Response, ApiError>) {
        if self.request == Some(token) {
            self.response = Some(result);
        }
    }
}

/// Runs a cluster that starts with one to six brokers, and has up to eight.
pub fn an_elastic_cluster(seed: u64, counts: &mut Counts) -> u64 {
    let mut rng = Rng::new(seed);
    let voters = rng.pick(&[1, 3, 3, 3, 5]);
    let first = voters + rng.index(2);
    let all = (first + rng.between(1, 3) as usize).clamp(4, 8);
    World::elastic(rng, all, voters, first).run_elastic(counts)
}

/// Runs a cluster of 100 brokers for the first of every four seeds, and otherwise of 12 to 40.
pub fn a_large_elastic_cluster(seed: u64, counts: &mut Counts) -> u64 {
    let mut rng = Rng::new(seed);
    let all = if seed % 4 == 1 { 100 } else { rng.between(12, 40) as usize };
    World::elastic(rng, all, 5, all - all.div_ceil(10)).run_elastic(counts)
}

impl World {
    /// A world of `all` hosts. The `first` of them start together.
    fn elastic(rng: Rng, all: usize, voters: usize, first: usize) -> World {
        let mut world = World::with_nodes(rng, all, 0..voters).promising(Promise::Disks);
        let World { rng, nodes, .. } = &mut world;
        let (racks, is_mixed) = (rng.pick(&[0, 0, 2, 3, 4]), rng.percent(15));
        let shards = if all > 8 { 1 } else { rng.pick(&[1, 1, 2]) };
        for (at, node) in nodes.iter_mut().enumerate() {
            node.is_absent = at >= first;
            node.rack = (racks > 0).then(|| format!("rack-{}", rng.below(racks)));
            node.control.config.shards = if is_mixed { rng.pick(&[1, 2]) } else { shards };
            node.control.connected.retain(|other| (*other as usize) < voters);
        }
        let only_repairs = all <= 8 && rng.percent(20);
        let settings = [
            ("ringlog.balance.mode", if only_repairs { "repair" } else { "full" }.to_owned()),
            ("ringlog.balance.delay.ms", "1000".to_owned()),
            ("ringlog.balance.dead.timeout.ms", DEAD_MS.to_string()),
            ("ringlog.balance.rest.ms", REST_MS.to_string()),
            ("leader.imbalance.check.interval.seconds", "2".to_owned()),
        ];
        world.settings.extend(settings.map(|(name, value)| (name.to_owned(), value)));
        world.faults = FAULTS.to_vec();
        world.faults.extend(world.rng.percent(20).then_some(Fault::PowerLossOfAll));
        world.fault_every_us = world.rng.pick(&[1_000_000, 3_000_000, 10_000_000]);
        world.elastic.is_enabled = true;
        world.elastic.checker.voters = voters;
        world
    }

    fn run_elastic(mut self, counts: &mut Counts) -> u64 {
        self.after(0, Event::Survey);
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.await_brokers();
        self.create_elastic_topics();
        self.elastic.load_every_us = Some(if self.nodes.len() > 8 { 5_000 } else { 25_000 });
        self.after(0, Event::Load);
        self.until(1_000_000, |_| false);
        if self.nodes.len() > 8 {
            (0..self.nodes.len()).for_each(|at| self.bring_in(at));
            self.await_brokers();
        }
        self.is_calm = false;
        self.after(500_000, Event::Fault);
        for _ in 0..self.rng.between(4, 10) {
            self.operate();
            let pause_us = self.rng.pick(&[10_000, 300_000, 1_500_000, 4_000_000]);
            self.until(pause_us, |_| false);
        }
        self.calm();
        self.until_balanced();
        self.check_records();
        counts.merge(&self.elastic.counts);
        self.finish(counts)
    }

    fn await_brokers(&mut self) {
        let serves =
            |world: &World, at: usize| world.nodes[at].is_absent || world.image.is_unfenced(at as i32);
        let all_serve = self.until(CALM_US, |world| (0..world.nodes.len()).all(|at| serves(world, at)));
        assert!(all_serve, "not all brokers serve: {:?}", self.elastic.members);
    }

    fn create_elastic_topics(&mut self) {
        let brokers = self.present();
        let (most, scale) = (brokers.len().min(3), self.nodes.len().div_ceil(8) as i32);
        let topic = |name: &str, partitions: i32, factor: usize, settings: &[(&str, &str)]| NewTopic {
            name: name.to_owned(),
            partitions,
            replication_factor: factor as i16,
            assignments: Vec::new(),
            settings: settings
                .iter()
                .map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())))
                .collect(),
        };
        let any_factor = 1 + self.rng.index(most);
        self.create(topic("plain", 12 * scale, most, &[("retention.bytes", "40000")]));
        self.create(topic(RESIZED_TOPIC, 6 * scale, any_factor, &[]));
        self.create(topic(OFFSETS_TOPIC, 2, 1, &[]));
        if most == 3 {
            self.create(topic("strict", 4 * scale, 3, &[("min.insync.replicas", "3")]));
        }
        let factor = most.min(self.rng.pick(&[2, 3]));
        let assignments = (0..4).map(|index| (index, self.some_of(&brokers, factor))).collect();
        self.create(NewTopic { replication_factor: -1, assignments, ..topic(MANUAL_TOPIC, -1, 0, &[]) });
        self.await_commands();
        self.note_manual_topic();
    }

    /// The nodes that run, or will be restarted.
    pub(super) fn present(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| !self.nodes[*at].is_absent).collect()
    }

    /// The ids of up to `count` of these brokers, in random order.
    pub(super) fn some_of(&mut self, brokers: &[usize], count: usize) -> Vec<i32> {
        let mut left = brokers.to_vec();
        (0..count.min(brokers.len())).map(|_| left.swap_remove(self.rng.index(left.len())) as i32).collect()
    }

    pub(super) fn constant_load(&mut self) {
        if let Some(pause_us) = self.elastic.load_every_us {
            self.after(pause_us, Event::Load);
            self.client_request();
        }
    }

    pub(super) fn survey(&mut self) {
        self.after(SURVEY_US, Event::Survey);
        let processes = self.nodes.iter().filter_map(|node| node.control.process());
        let newest = processes.map(|process| &process.node).max_by_key(|node| node.applied_index());
        if let Some(node) = newest.filter(|node| node.applied_index() > self.elastic.members_index) {
            self.elastic.members_index = node.applied_index();
            self.elastic.members = node.consensus().members().clone();
            for (id, node) in (0..).zip(&mut self.nodes) {
                let voters = self.elastic.members.voting().map(|peer| peer.node);
                node.control.connected = voters.filter(|voter| *voter != id).collect();
            }
        }
        self.measure_disks();
        self.watch_brokers();
        self.stop_drained();
    }

    /// The clients stop. Every partition accepts a write, and all its replicas hold all that was acknowledged.
    fn check_records(&mut self) {
        self.elastic.load_every_us = None;
        self.write_everywhere();
        let ail = |world: &World| world.keys.iter().find_map(|key| world.ail(key));
        let is_equal =
            self.until_every(SURVEY_US, CALM_US, |world| world.is_all_answered() && ail(world).is_none());
        assert!(is_equal, "the replicas of a balanced cluster do not converge: {:?}", ail(self));
        self.compare();
        self.check_shards();
        self.check_commits_are_kept();
        self.consume_everything();
    }
}
