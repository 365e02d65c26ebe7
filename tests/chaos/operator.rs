//! Drives a cluster that grows and shrinks: runs `ringlog` commands, starts and kills brokers, and waits for states.

use crate::check::{Partition, ask, connect, serving};
use crate::cluster::Cluster;
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{PATIENCE, eventually};
use ringlog_tests::cli::Running;
use ringlog_tests::rng::Rng;
use ringlog_tests::small_disk::SmallDisk;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most brokers that the cluster has.
pub(crate) const NODES: usize = 5;
/// The topic that the client writes to.
pub(crate) const TOPIC: &str = "load";
pub(crate) const PARTITIONS: usize = 12;
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// Time between two checks. Many checks start a process.
const POLL: Duration = Duration::from_millis(100);

/// A partition as Metadata describes it.
#[derive(Debug)]
pub(crate) struct State {
    pub leader: Option<usize>,
    pub replicas: Vec<usize>,
    pub isr: Vec<usize>,
}

/// A move of a partition of [`TOPIC`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub partition: i32,
    /// The leader, from which the target copies.
    pub source: usize,
    pub target: usize,
    /// The replicas before the move.
    pub from: Vec<usize>,
}

/// A cluster as its operator sees it: the brokers' disks, and which brokers are up.
pub(crate) struct Operator<'a> {
    name: String,
    pub cluster: Cluster,
    /// One for each node.
    pub disks: &'a [SmallDisk],
    /// The brokers that run and have current metadata. Requests go to them.
    pub up: BTreeSet<usize>,
    rng: Rng,
}

fn nodes(ids: &[BrokerId]) -> Vec<usize> {
    ids.iter().map(|id| usize::try_from(id.0).unwrap()).collect()
}

impl<'a> Operator<'a> {
    /// No broker runs yet.
    pub(crate) fn new(name: &str, disks: &'a [SmallDisk]) -> Operator<'a> {
        let cluster = Cluster::growing(&disks.iter().map(SmallDisk::data).collect::<Vec<_>>());
        Operator { name: name.to_owned(), cluster, disks, up: BTreeSet::new(), rng: Rng::from_env(name) }
    }

    pub(crate) fn choose(&mut self, nodes: impl IntoIterator<Item = usize>) -> usize {
        let nodes: Vec<usize> = nodes.into_iter().collect();
        nodes[self.rng.below(nodes.len())]
    }

    pub(crate) fn start(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| self.cluster.spawn(*id));
        ids.iter().for_each(|id| self.cluster.wait_ready(*id));
        self.up.extend(ids);
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.cluster.kill(id);
        self.up.remove(&id);
    }

    /// The client address of a broker that is up.
    pub(crate) fn address(&self) -> String {
        self.cluster.address(*self.up.first().expect("a broker is up"))
    }

    /// Starts a `ringlog` command.
    pub(crate) fn spawn(&self, command: &str) -> Running {
        let addresses: Vec<String> = self.up.iter().map(|id| self.cluster.address(*id)).collect();
        let bootstrap = addresses.join(",");
        Running::start(&command.split_whitespace().chain(["--bootstrap", &bootstrap]).collect::<Vec<_>>())
    }

    /// Runs a `ringlog` command that must succeed, and returns its JSON document.
    #[track_caller]
    pub(crate) fn run(&self, command: &str) -> Value {
        self.spawn(&format!("{command} --json")).end().done().json()
    }

    /// Waits for a condition. A failure shows the moves and the partitions.
    #[track_caller]
    pub(crate) fn wait(&self, what: &str, mut is_so: impl FnMut(&Self) -> bool) {
        let deadline_ms = monotonic_ms() + PATIENCE.as_secs() * 1000;
        while !is_so(self) {
            if monotonic_ms() > deadline_ms {
                let moves = self.spawn("cluster moves --json").end();
                panic!("{}: timed out until {what}\n{moves:?}\n{:?}", self.name, self.partitions());
            }
            std::thread::sleep(POLL);
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let (request, mut response) = (MetadataRequest::default().with_topics(None), None);
        eventually("a broker returns metadata", || {
            response = connect(&self.address()).and_then(|mut stream| ask(&mut stream, &request, 12)).ok();
            response.is_some()
        });
        response.unwrap()
    }

    /// The brokers that are not fenced.
    pub(crate) fn serving(&self) -> Vec<usize> {
        let mut ids = None;
        eventually("a broker describes the cluster", || {
            ids = connect(&self.address()).and_then(|mut stream| serving(&mut stream)).ok();
            ids.is_some()
        });
        ids.unwrap().into_iter().map(|id| usize::try_from(id).unwrap()).collect()
    }

    pub(crate) fn controller(&self) -> usize {
        serde_json::from_value(self.run("cluster status")["leader"].take()).unwrap()
    }

    pub(crate) fn partitions(&self) -> BTreeMap<Partition, State> {
        let mut states = BTreeMap::new();
        for topic in self.metadata().topics {
            let name = topic.name.unwrap().to_string();
            for partition in topic.partitions {
                let state = State {
                    leader: usize::try_from(partition.leader_id.0).ok(),
                    replicas: nodes(&partition.replica_nodes),
                    isr: nodes(&partition.isr_nodes),
                };
                states.insert((name.clone(), partition.partition_index), state);
            }
        }
        states
    }

    pub(crate) fn partition(&self, topic: &str, index: i32) -> State {
        self.partitions().remove(&(topic.to_owned(), index)).expect("the partition exists")
    }

    /// Throttles copies of [`TOPIC`] to a rate at which they never catch up. `scope` is `--node N`, or empty for all brokers.
    pub(crate) fn hold_moves(&self, scope: &str) {
        self.run(&format!("cluster config set {FOLLOWER_RATE}=1000 {scope}"));
    }

    pub(crate) fn release_moves(&self, scope: &str) {
        self.run(&format!("cluster config unset {FOLLOWER_RATE} {scope}"));
    }

    /// The moves that `cluster moves` lists and whose target is not in sync yet.
    fn moves(&self) -> Vec<Move> {
        let listed = self.run("cluster moves");
        let of_topic = listed["moves"].as_array().unwrap().iter().filter(|listed| listed["topic"] == TOPIC);
        let moves = of_topic.filter_map(|listed| {
            let [from, to] =
                ["from", "to"].map(|key| serde_json::from_value::<Vec<usize>>(listed[key].clone()).unwrap());
            let partition = serde_json::from_value(listed["partition"].clone()).unwrap();
            let (target, state) =
                (to.into_iter().find(|id| !from.contains(id))?, self.partition(TOPIC, partition));
            let is_copying = state.replicas.contains(&target) && !state.isr.contains(&target);
            is_copying.then_some(Move { partition, source: state.leader?, target, from })
        });
        moves.collect()
    }

    /// Waits for a move that the throttle holds. It must be seen twice, because a throttle lets its first records pass.
    pub(crate) fn move_in_progress(&self) -> Move {
        let (mut previous, mut found) = (Vec::new(), None);
        self.wait("a move is in progress", |operator| {
            let moves = operator.moves();
            found = moves.iter().find(|moving| previous.contains(*moving)).cloned();
            previous = moves;
            found.is_some()
        });
        found.unwrap()
    }

    /// Called after a fault, to show that the move had not completed before it.
    #[track_caller]
    pub(crate) fn assert_unfinished(&self, moving: &Move) {
        let state = self.partition(TOPIC, moving.partition);
        let has_old_replicas = moving.from.iter().all(|id| state.replicas.contains(id));
        assert!(
            has_old_replicas && !state.isr.contains(&moving.target),
            "the fault missed {moving:?}: {state:?}"
        );
    }

    #[track_caller]
    pub(crate) fn wait_copied(&self, moving: &Move) {
        self.wait("the move's target is in sync", |operator| {
            operator.partition(TOPIC, moving.partition).isr.contains(&moving.target)
        });
    }

    /// Waits until no replica is out of sync or being added.
    #[track_caller]
    pub(crate) fn wait_in_sync(&self) {
        self.wait("all replicas are in sync", |operator| {
            operator.partitions().values().all(|state| state.isr.len() == state.replicas.len())
        });
    }

    /// Waits until the brokers have equal shares, the plan is empty, and every partition has three in-sync replicas.
    #[track_caller]
    pub(crate) fn wait_balanced(&self) {
        self.wait("the cluster is balanced", |operator| {
            let states = operator.partitions();
            let count = |id: &usize| states.values().filter(|state| state.replicas.contains(id)).count();
            let counts: BTreeSet<usize> = operator.up.iter().map(count).collect();
            let is_even = counts.last().unwrap() - counts.first().unwrap() <= 2;
            is_even && states.values().all(|state| state.replicas.len() == 3 && state.isr.len() == 3) && {
                let listed = operator.run("cluster moves");
                listed["moves"].as_array().unwrap().is_empty() && listed["queued_steps"] == 0
            }
        });
    }

    /// Waits until every partition of [`TOPIC`] has committed another record.
    #[track_caller]
    pub(crate) fn wait_written(&self) {
        let ends = || -> Vec<Option<i64>> {
            let described = self.run(&format!("topic describe {TOPIC}"));
            let partitions = described["topics"][0]["partitions"].as_array().unwrap();
            partitions.iter().map(|partition| partition["end_offset"].as_i64()).collect()
        };
        let before = ends();
        self.wait("the client writes to all partitions", |_| {
            ends().iter().zip(&before).all(|(now, then)| now > then)
        });
    }
}
