//! Clusters that an older release has left below the lowest supported metadata level, and new ones, under crashes.

use crate::control_host::{ControlHost, Message, Output, config, registration};
use crate::counts::Counts;
use crate::rng::Rng;
use crate::seeds::{self, Simulated};
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::base::levels::{LEVEL_FLOOR, LEVEL_MAX, METADATA_LEVEL};
use ringlog_machine::cluster::metadata::{Batch, Broker, BrokerState, Image, Partition, Record};
use ringlog_machine::control_plane::consensus::log::Stored;
use ringlog_machine::control_plane::consensus::{Members, Peer};
use ringlog_machine::control_plane::control::{Effect, Exit, encode_snapshot};
use std::collections::BTreeSet;
use uuid::Uuid;

const CLUSTER: Uuid = Uuid::from_u128(1);
const TOPIC: Uuid = Uuid::from_u128(2);
/// Brokers crash at random until this time.
const CRASHES_UNTIL_MS: u64 = 3_000;
const DEADLINE_MS: u64 = 30_000;

#[derive(Clone, Copy, PartialEq)]
enum Start {
    New,
    Refused,
    Upgrade,
}

struct World {
    rng: Rng,
    start: Start,
    /// A crash can leave a stopped broker as the only one in an ISR, as it can without an upgrade.
    has_crashes: bool,
    hosts: Vec<ControlHost>,
    network: Vec<Message>,
    now_ms: u64,
    serving: BTreeSet<usize>,
    exited: BTreeSet<usize>,
}

/// The metadata of a cluster whose brokers all ran a release with this highest level.
fn old_image(voters: &[Peer], level: i16) -> Image {
    let broker = |voter: &Peer| {
        Record::Broker(Broker {
            id: voter.node,
            directory: voter.directory,
            incarnation: Uuid::max(),
            start: 0,
            epoch: voter.node.into(),
            endpoints: Vec::new(),
            rack: None,
            features: [(METADATA_LEVEL.to_owned(), (1, level))].into(),
            capacity: Capacity::default(),
            state: BrokerState::Unfenced,
            lost: BTreeSet::new(),
        })
    };
    let founded =
        [Record::Cluster { id: CLUSTER }, Record::Feature { name: METADATA_LEVEL.to_owned(), level }];
    // The last voter is the first to stay stopped.
    let mut isr = vec![0, voters.len() as i32 - 1];
    isr.dedup();
    let partition = Partition { replicas: isr.clone(), isr, leader: Some(0), ..Partition::default() };
    let topic = [
        Record::Topic { id: TOPIC, name: "t".to_owned() },
        Record::Partition { topic: TOPIC, index: 0, partition },
    ];
    let records = founded.into_iter().chain(voters.iter().map(broker)).chain(topic).collect();
    let mut image = Image::default();
    image.replay(&Batch { offset: 1, base: None, timestamp_ms: 0, records });
    image
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let start = rng.pick(&[Start::New, Start::Refused, Start::Upgrade]);
        let peer = |node: i32| Peer { node, directory: Uuid::from_u128(10 + node as u128) };
        let voters: Vec<Peer> = (0..rng.pick(&[1, 3, 5])).map(peer).collect();
        let old = encode_snapshot(&old_image(&voters, rng.pick(&[2, 8, 12, 13])));
        // A minority of an existing cluster stays stopped.
        let stopped = if start == Start::New { 0 } else { rng.index(voters.len() / 2 + 1) };
        let hosts = voters[..voters.len() - stopped].iter().map(|me| {
            let mut host = ControlHost::founder(config(*me, 1), CLUSTER, &voters);
            host.config.upgrade = start == Start::Upgrade || (start == Start::New && rng.percent(50));
            host.write_ms = rng.between(1, 30);
            if start != Start::New {
                host.stored = Stored::founding(Members::founding(CLUSTER, &voters), old.clone());
            }
            host
        });
        let hosts = hosts.collect();
        let (serving, exited) = Default::default();
        World {
            has_crashes: rng.percent(50),
            rng,
            start,
            hosts,
            network: Vec::new(),
            now_ms: 0,
            serving,
            exited,
        }
    }

    fn step(&mut self, counts: &mut Counts) {
        self.now_ms += 1;
        for message in std::mem::take(&mut self.network) {
            if let Some(host) = self.hosts.get_mut(message.to as usize) {
                host.receive(self.now_ms, message);
            }
        }
        for at in 0..self.hosts.len() {
            // A supervisor restarts every process that has ended.
            if !self.hosts[at].is_running() && self.rng.below(50) == 0 {
                self.hosts[at].start(self.now_ms, Uuid::from_u64_pair(self.rng.next(), self.rng.next()));
            }
            self.hosts[at].tick(self.now_ms);
            self.carry_out(at);
            if self.has_crashes
                && self.now_ms < CRASHES_UNTIL_MS
                && self.hosts[at].is_running()
                && self.rng.below(700) == 0
            {
                let is_raised = self.hosts[at].node().image().metadata_level() >= LEVEL_FLOOR;
                counts.add(if is_raised { "crash after the raise" } else { "crash before the raise" }, 1);
                self.hosts[at].crash(self.rng.index(3));
                self.serving.remove(&at);
            }
        }
    }

    fn carry_out(&mut self, at: usize) {
        let (host, now_ms) = (&mut self.hosts[at], self.now_ms);
        let level = if self.start == Start::New { LEVEL_MAX } else { LEVEL_FLOOR };
        while let Some(output) = host.poll(now_ms) {
            match output {
                Output::Send(message) => self.network.push(message),
                Output::Effect(Effect::Recover(image)) => {
                    assert!(
                        self.start == Start::New || image.metadata_level() == level,
                        "recovery below the floor"
                    );
                    let registration = registration(&host.config);
                    host.node().on_recovered(now_ms, registration);
                }
                Output::Effect(Effect::StartShards(image) | Effect::PublishImage(image)) => {
                    assert_eq!(image.metadata_level(), level);
                    host.node().on_shard_applied(now_ms, 0, image.offset());
                }
                Output::Effect(Effect::Serving) => drop(self.serving.insert(at)),
                Output::Effect(Effect::Exit(why)) => {
                    assert!(self.start == Start::Refused && matches!(why, Exit::LevelTooOld(_)), "{why:?}");
                    self.exited.insert(at);
                    host.crash(0);
                }
                Output::Effect(_) => {}
            }
        }
        if let Some(process) = host.process() {
            process.node.check();
        }
    }

    /// Whether a running broker leads the partition.
    fn has_leader(&mut self) -> bool {
        let leader = self.hosts[0].node().image().partition(TOPIC, 0).expect("it is never deleted").leader;
        leader.is_some_and(|leader| self.serving.contains(&(leader as usize)))
    }

    /// The first record in each log of an existing cluster is the raise, and it comes only with `--upgrade`.
    fn check_logs(&self) {
        let raise = Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_FLOOR };
        for host in &self.hosts {
            let first = host.stored.proposed().find(|(_, data)| !data.is_empty());
            let first = first.map(|(_, data)| Batch::decode(data).expect("it is a batch").records);
            match self.start {
                Start::New => {}
                Start::Refused => assert_eq!(first, None),
                Start::Upgrade => assert_eq!(first, Some(vec![raise.clone()])),
            }
        }
    }
}

impl Simulated for World {
    const SEEDS: u64 = 60;
    const EXPECTED: &'static [&'static str] = &["crash before the raise", "crash after the raise", "refusal"];
    const REPEAT: &'static str = "cargo test --workspace --test sim floor::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut world = World::new(seed);
        while world.now_ms < CRASHES_UNTIL_MS
            || world.serving.len().max(world.exited.len()) < world.hosts.len()
        {
            world.step(counts);
            assert!(world.now_ms < DEADLINE_MS, "a broker neither serves nor exits");
        }
        world.check_logs();
        while world.start == Start::Upgrade && !world.has_crashes && !world.has_leader() {
            world.step(counts);
            assert!(world.now_ms < DEADLINE_MS, "a partition waits for a stopped broker");
        }
        counts.add("refusal", world.exited.len() as u64);
        world.now_ms ^ world.rng.next()
    }
}

#[test]
fn seeds() {
    seeds::run_all::<World>();
}

#[test]
fn catches_brokers_fenced_in_turn_after_the_raise() {
    use ringlog_machine::cluster::metadata::durability_mutant::{Mutant, set};
    seeds::must_be_caught::<World, _>(Mutant::FencedInTurn, set, "waits for a stopped broker", 1);
}
