//! The planner and the operator's changes, on real images. The cluster simulator adds faults.

mod directories;
mod leader_racks;
mod topics;
mod waits;

use super::plan::BrokerView;
use super::presence::Presence;
use super::*;
use crate::base::capacity::Capacity;
use crate::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use crate::base::topics::OFFSETS_TOPIC;
use crate::cluster::config::BalanceMode;
use crate::cluster::metadata::balancing::{BrokerMode, Reason};
use crate::cluster::metadata::fixture::{Cluster, registration};
use crate::cluster::metadata::{
    ApiError, BrokerFeatures, Command, ConfigResource, Image, IsrChange, Partition, Record, Registration,
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const GB: u64 = 1_000_000_000;

/// A cluster whose moves end at once.
struct Lab {
    cluster: Cluster,
    /// The size and the bytes per second of each partition that has any.
    loads: BTreeMap<PartitionId, (u64, u64)>,
    disk_bytes: u64,
    overloaded: Overloaded,
}

impl Lab {
    fn new(brokers: i32, racks: i32) -> Lab {
        let cluster = Cluster::unformed();
        let mut lab = Lab { cluster, loads: BTreeMap::new(), disk_bytes: 0, overloaded: Overloaded::new() };
        (1..=brokers).for_each(|id| lab.join(id, racks));
        let level = Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_MAX };
        lab.cluster.record(|_, _| Ok(vec![level])).unwrap();
        lab
    }

    fn join(&mut self, id: i32, racks: i32) {
        self.register(id, id.checked_rem(racks), 1);
    }

    /// Starts a broker, or restarts it.
    fn register(&mut self, id: i32, rack: Option<i32>, cores: u32) {
        let (rack, capacity) = (rack.map(|rack| rack.to_string()), Capacity { cores, ..Capacity::default() });
        let start = self.image().broker(id).map_or(1, |broker| broker.start + 1);
        let incarnation = uuid::Uuid::from_u64_pair(start, id as u64);
        let features = BrokerFeatures::from(crate::cluster::metadata::supported_features());
        self.cluster.run(&Command::RegisterBroker(Registration {
            rack,
            features,
            capacity,
            start,
            incarnation,
            ..registration(id)
        }));
    }

    fn image(&self) -> &Image {
        &self.cluster.image
    }

    fn change(&mut self, change: Change) -> Result<(), ApiError> {
        self.cluster.record(|image, context| admin::decide(image, context, &change))
    }

    /// The message of a refusal, which must have changed nothing.
    fn refusal(&mut self, change: Change) -> String {
        let before = self.image().clone();
        let error = self.change(change).unwrap_err();
        assert_eq!(*self.image(), before);
        error.message
    }

    fn used_bytes(&self, node: i32) -> u64 {
        let holds = |(topic, index): PartitionId| {
            self.image().partition(topic, index).unwrap().replicas.contains(&node)
        };
        self.loads.iter().filter(|(id, _)| holds(**id)).map(|(_, (bytes, _))| bytes).sum()
    }

    fn situation(&self) -> Situation {
        let mut situation = Situation::of(Arc::new(self.image().clone()));
        let loads = Arc::make_mut(&mut situation.loads);
        for (&(topic, partition), &(bytes, bytes_per_s)) in &self.loads {
            let Some(leader) = self.image().partition(topic, partition).unwrap().leader else { continue };
            for (now_ms, start_offset) in [(0, 0), (1_000, bytes_per_s as i64)] {
                let sample = LogSample {
                    topic,
                    partition,
                    bytes,
                    start_offset,
                    end_offset: start_offset + bytes as i64,
                };
                loads.on_report(now_ms, self.image(), leader, &[sample], 1_000);
            }
        }
        for (id, view) in &mut situation.brokers {
            *view =
                BrokerView { disk_bytes: self.disk_bytes, disk_used_bytes: self.used_bytes(*id), ..*view };
        }
        Situation { overloaded: self.overloaded.clone(), ..situation }
    }

    /// Plans, and starts what is ready.
    fn start(&mut self) -> Plan {
        let plan = plan(&self.situation());
        self.overloaded = plan.overloaded.clone();
        let start = |image: &Image, context: &crate::cluster::metadata::Context<'_>| {
            let mut records = Vec::new();
            plan.ready
                .iter()
                .for_each(|step| assert!(admin::start(image, context, step, &mut records), "{step:?}"));
            Ok(records)
        };
        self.cluster.record(start).unwrap();
        assert_eq!(Image::from_snapshot(&self.image().to_snapshot().unwrap()), *self.image());
        plan
    }

    /// Lets this many moves catch up.
    fn finish(&mut self, count: usize) {
        let image = self.image().clone();
        image.moving().take(count).for_each(|(id, partition)| self.catch_up(id, partition));
    }

    fn catch_up(&mut self, (topic, index): PartitionId, partition: &Partition) {
        let in_service = partition.replicas.iter().filter(|id| self.image().is_unfenced(**id));
        let isr = in_service.map(|id| (*id, self.cluster.epoch(*id))).collect();
        let (leader_epoch, partition_epoch) = (partition.leader_epoch, partition.partition_epoch);
        let changes = vec![IsrChange { topic, index, leader_epoch, partition_epoch, isr }];
        let broker = partition.leader.unwrap();
        self.cluster.run(&Command::ChangeIsr { broker, epoch: self.cluster.epoch(broker), changes });
    }

    /// Runs until the plan is empty, planning again while moves are in progress. Returns the steps.
    fn converge(&mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        for _ in 0..1_000 {
            let plan = self.start();
            if plan.is_finished() {
                return steps;
            }
            steps.extend(plan.ready);
            self.finish(7);
        }
        panic!("the plan does not end: {:?}", &steps[steps.len().saturating_sub(6)..]);
    }

    /// The difference between the most and the fewest replicas, and leaders, of the brokers that can get any.
    fn spread(&self) -> [u64; 2] {
        let image = self.image();
        let ids = image
            .brokers()
            .map(|broker| broker.id)
            .filter(|id| image.is_unfenced(*id) && !image.is_cordoned(*id));
        let loads: Vec<_> = ids.map(|id| image.load(id)).map(|load| [load.replicas, load.leaders]).collect();
        let counts = |kind: usize| loads.iter().map(move |load| load[kind]);
        [0, 1].map(|kind| counts(kind).max().unwrap() - counts(kind).min().unwrap())
    }

    fn replicas(&self, topic: uuid::Uuid, index: i32) -> &[i32] {
        &self.image().partition(topic, index).unwrap().replicas
    }
}

fn copied(steps: &[Step]) -> usize {
    steps.iter().map(|step| step.added().count()).sum()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn brokers_that_join_get_their_share_with_the_fewest_moves(
        before in 3i32..7, joining in 1i32..4, topics in prop::collection::vec((1i32..25, 1i16..4), 1..5),
    ) {
        let mut lab = Lab::new(before, 0);
        for (at, (partitions, factor)) in topics.into_iter().enumerate() {
            lab.cluster.topic(&format!("t{at}"), partitions, factor);
        }
        lab.converge();
        (before + 1..=before + joining).for_each(|id| lab.join(id, 0));
        let planned = plan(&lab.situation()).summary().replicas_moved;
        let steps = lab.converge();
        let received: u64 = (before + 1..=before + joining).map(|id| lab.image().load(id).replicas).sum();
        // With several topics, their remainders may have to move between the other brokers too.
        let most = received + (lab.image().topic_count() as u64 - 1) * before as u64;
        prop_assert!(planned.max(copied(&steps) as u64) <= most, "{planned} planned for {received}: {steps:?}");
        prop_assert!(lab.spread()[0] <= 1, "{:?}", lab.spread());
    }

    /// Some of these clusters have all their disks over the limit.
    #[test]
    fn any_constant_load_ends_in_an_empty_plan(
        brokers in 4i32..8, racks in 0i32..4, disk_percent in 105u64..250,
        loads in prop::collection::vec((0u64..6, 0u64..6), 8..40),
    ) {
        let mut lab = Lab::new(brokers - 1, racks);
        let topic = lab.cluster.topic("t", loads.len() as i32, 2);
        lab.loads = (0..).zip(loads).map(|(index, (size, rate))| ((topic, index), (GB << size, 100_000 << rate))).collect();
        lab.disk_bytes = (1..brokers).map(|id| lab.used_bytes(id)).max().unwrap() * disk_percent / 100;
        lab.join(brokers, racks);
        lab.converge();
        prop_assert!(lab.converge().is_empty());
        for (_, _, partition) in lab.image().partitions().filter(|_| racks > 1) {
            prop_assert_ne!(partition.replicas[0] % racks, partition.replicas[1] % racks);
        }
    }
}

#[test]
fn a_join_evens_out_leaders_and_every_topic() {
    let mut lab = Lab::new(3, 0);
    let topics = ["a", "b", "c"].map(|name| lab.cluster.topic(name, 20, 3));
    lab.join(4, 0);
    assert_eq!(copied(&lab.converge()), 45);
    assert_eq!(lab.spread(), [0, 0]);
    for topic in topics {
        let held = (0..20).filter(|index| lab.replicas(topic, *index).contains(&4)).count();
        assert!((14..=16).contains(&held), "{held}");
    }
}

#[test]
fn four_large_or_busy_replicas_enter_a_broker_at_once() {
    for load in [(GB, 0), (10_000_000, 2_000_000)] {
        let mut lab = Lab::new(2, 0);
        let topic = lab.cluster.topic("t", 30, 1);
        lab.loads = (0..30).map(|index| ((topic, index), load)).collect();
        lab.join(3, 0);
        assert_eq!([lab.start().ready.len(), lab.start().ready.len()], [4, 0]);
        lab.finish(1);
        assert_eq!(lab.start().ready.len(), 1);
    }
}

#[test]
fn nothing_is_balanced_by_itself_while_a_broker_comes_or_goes() {
    let mut lab = Lab::new(3, 0);
    lab.cluster.topic("t", 12, 1);
    lab.join(4, 0);
    let steps = |mode, node: i32, presence| {
        let mut situation = Situation { is_requested: false, ..lab.situation() };
        situation.config.mode = mode;
        situation.brokers.get_mut(&node).unwrap().presence = presence;
        plan(&situation).ready.len()
    };
    assert_eq!(steps(BalanceMode::Full, 4, Presence::Serving), 3);
    assert_eq!(steps(BalanceMode::Repair, 4, Presence::Serving), 0);
    assert_eq!(steps(BalanceMode::Full, 4, Presence::New), 0);
    assert_eq!(steps(BalanceMode::Full, 1, Presence::Away), 0);
}

#[test]
fn a_dead_broker_is_replaced_unless_a_third_are_down() {
    let mut lab = Lab::new(6, 0);
    lab.cluster.topic("t", 12, 3);
    let sole = lab.cluster.on("sole", &[6]);
    [5, 6].into_iter().for_each(|id| lab.cluster.fence(id));
    assert!(lab.start().blocked.is_repair_suspended);
    assert!(lab.image().moving().all(|(_, partition)| partition.removing.iter().all(|id| *id < 5)));

    lab.change(Change::Decommission { node: 5, force: false }).unwrap();
    lab.converge();
    assert_eq!([5, 6].map(|id| lab.image().load(id).replicas), [0, 1]);
    assert_eq!(lab.start().blocked.leaderless, 1);
    assert_eq!(lab.replicas(sole, 0), [6]);
}

#[test]
fn a_move_to_a_broker_that_fails_returns_to_its_replicas() {
    let mut lab = Lab::new(3, 0);
    let topic = lab.cluster.topic("t", 4, 3);
    let before: Vec<_> = (0..4).map(|index| lab.replicas(topic, index).to_vec()).collect();
    lab.join(4, 0);
    assert_eq!(lab.start().ready.len(), 3);
    lab.cluster.fence(4);
    lab.start();
    assert_eq!((0..4).map(|index| lab.replicas(topic, index).to_vec()).collect::<Vec<_>>(), before);
}

#[test]
fn replicas_spread_to_a_new_rack() {
    let mut lab = Lab::new(4, 2);
    lab.cluster.topic("t", 6, 3);
    lab.join(5, 3);
    lab.converge();
    assert_eq!(lab.image().load(5).replicas, 6);
    assert!(lab.refusal(Change::Decommission { node: 5, force: false }).contains("is on 3 racks"));
    lab.change(Change::Decommission { node: 5, force: true }).unwrap();
}

#[test]
fn a_full_disk_is_relieved_to_seventy_percent() {
    let mut lab = Lab::new(2, 0);
    let topics: Vec<_> = (0..17).map(|at| lab.cluster.on(&format!("t{at}"), &[1])).collect();
    (lab.loads, lab.disk_bytes) = (topics.iter().map(|topic| ((*topic, 0), (5 * GB, 0))).collect(), 100 * GB);
    let mut unreported = lab.situation();
    unreported.brokers.get_mut(&2).unwrap().disk_bytes = 0;
    assert!(plan(&unreported).ready.is_empty(), "an unknown disk is not an empty one");
    assert!(lab.converge().iter().all(|step| step.reason == Reason::Disk));
    assert_eq!(lab.used_bytes(1), 70 * GB, "manual assignments move for nothing else");
    lab.disk_bytes = 18 * GB;
    assert_eq!(lab.start().blocked.full_disks, [1, 2]);

    lab.disk_bytes = 100 * GB;
    lab.change(Change::Rebalance { include_manual: true }).unwrap();
    lab.converge();
    assert_eq!(lab.spread(), [1, 1]);
}

#[test]
fn bytes_and_traffic_are_evened_out_by_swaps() {
    for (heavy, reason, factor, copies) in
        [((10 * GB, 0), Reason::Bytes, 1, true), ((GB, 10_000_000), Reason::Traffic, 3, false)]
    {
        let mut lab = Lab::new(3, 0);
        let topic = lab.cluster.topic("t", 18, factor);
        let on_first: BTreeSet<i32> = (0..18).filter(|index| lab.replicas(topic, *index)[0] == 1).collect();
        lab.loads = (0..18)
            .map(|index| ((topic, index), if on_first.contains(&index) { heavy } else { (GB, 0) }))
            .collect();
        let steps = lab.converge();
        assert!(steps.iter().all(|step| step.reason == reason), "{steps:?}");
        assert_eq!(on_first.iter().filter(|index| lab.replicas(topic, **index)[0] == 1).count(), 2);
        assert_eq!((lab.spread(), copied(&steps) > 0), ([0, 0], copies));
    }
}

#[test]
fn the_offsets_topic_grows_and_shrinks_with_the_cluster() {
    let mut lab = Lab::new(1, 0);
    let topic = lab.cluster.topic(OFFSETS_TOPIC, 4, -1);
    let mut factors = Vec::new();
    for id in 2..=4 {
        lab.join(id, 0);
        lab.converge();
        factors.push(lab.replicas(topic, 3).len());
    }
    for node in [1, 2] {
        lab.change(Change::Decommission { node, force: false }).unwrap();
        lab.converge();
        factors.push(lab.replicas(topic, 3).len());
    }
    assert_eq!(factors, [2, 3, 3, 3, 2]);
}

#[test]
fn new_topics_get_three_replicas_on_three_brokers() {
    for (brokers, factor) in [(1, 1), (2, 1), (3, 3), (5, 3)] {
        let mut lab = Lab::new(brokers, 0);
        let topic = lab.cluster.topic("t", 1, -1);
        assert_eq!(lab.replicas(topic, 0).len(), factor);
    }
    let mut cluster = Cluster::of(3).set("default.replication.factor", "1");
    let topic = cluster.topic("t", 1, -1);
    assert_eq!(cluster.image.topic(topic).unwrap().replication_factor(), 1);
}

#[test]
fn a_cancel_restores_the_order_of_the_replicas() {
    let mut lab = Lab::new(5, 0);
    let topic = lab.cluster.on("t", &[1, 2, 3]);
    for replicas in [vec![2, 4, 3], vec![5, 3, 2]] {
        lab.change(Change::Move { topic: "t".into(), partition: 0, replicas, force: false }).unwrap();
    }
    lab.change(Change::Cancel { topic: None, partition: None }).unwrap();
    assert_eq!(lab.replicas(topic, 0), [1, 2, 3]);
}

#[test]
fn a_cancel_pauses_balancing_but_not_repair() {
    let mut lab = Lab::new(3, 0);
    let topic = lab.cluster.topic("t", 4, 3);
    lab.join(4, 0);
    let plan_after_cancel = |lab: &Lab| {
        let rests = (0..4).map(|index| ((topic, index), moves::Rest::Cancelled(Reason::Replicas))).collect();
        let mut situation = Situation { is_requested: false, rests, ..lab.situation() };
        situation.config.mode = BalanceMode::Full;
        plan(&situation)
    };
    let paused = plan_after_cancel(&lab);
    assert!(paused.is_finished() && paused.blocked.is_paused);
    lab.cluster.fence(1);
    assert_eq!(plan_after_cancel(&lab).ready.len(), 4);
}

#[test]
fn a_requested_rebalance_waits_for_replicas_that_catch_up() {
    let mut lab = Lab::new(3, 0);
    lab.cluster.topic("t", 4, 3);
    lab.join(4, 0);
    lab.cluster.fence(1);
    lab.cluster.unfence(1);
    let plan = lab.start();
    assert_eq!((plan.is_finished(), plan.blocked.catching_up), (false, 4));
}

#[test]
fn what_cannot_be_met_is_refused() {
    let mut lab = Lab::new(3, 0);
    lab.cluster.voters = [1, 2, 3].into();
    let topic = lab.cluster.topic("t", 3, 3);
    let factor = |factor| Change::SetReplicationFactor { topic: "t".into(), factor };
    assert!(lab.refusal(Change::Decommission { node: 3, force: true }).contains("only 2 broker(s)"));
    assert!(lab.refusal(Change::Decommission { node: 9, force: true }).contains("not currently registered"));
    assert!(lab.refusal(factor(4)).contains("between 1 and 3"));

    lab.change(Change::Maintenance { node: 1, force: false }).unwrap();
    assert!(lab.converge().iter().all(|step| step.reason == Reason::Maintenance && step.from == step.to));
    assert_eq!(lab.image().load(1).leaders, 0);
    assert!(lab.refusal(Change::Maintenance { node: 2, force: false }).contains("no majority"));
    lab.cluster.voters = [3].into();
    assert!(lab.refusal(Change::Maintenance { node: 2, force: false }).contains("min.insync.replicas is 2"));

    let settings = vec![("min.insync.replicas".to_owned(), Some("2".to_owned()))];
    let resources = vec![(ConfigResource::Topic("t".into()), settings)];
    lab.cluster.run(&Command::AlterConfigs { resources, validate_only: false });
    assert!(lab.refusal(factor(1)).contains("min.insync.replicas=2"));
    lab.change(factor(2)).unwrap();
    lab.converge();
    assert_eq!(lab.start().resized_topics, [topic]);
}

#[test]
fn a_removed_broker_that_restarts_is_still_draining() {
    let mut lab = Lab::new(2, 0);
    lab.change(Change::Decommission { node: 2, force: false }).unwrap();
    let features = BrokerFeatures::from(crate::cluster::metadata::supported_features());
    for (at, directory, mode) in
        [(1, registration(2).directory, BrokerMode::Draining), (2, uuid::Uuid::max(), BrokerMode::Active)]
    {
        lab.cluster.fence(2);
        lab.cluster.run(&Command::UnregisterBroker { id: 2 });
        let (incarnation, features) = (uuid::Uuid::from_u128(at), features.clone());
        lab.cluster.run(&Command::RegisterBroker(Registration {
            directory,
            incarnation,
            features,
            ..registration(2)
        }));
        assert_eq!((lab.image().is_unfenced(2), lab.image().broker_mode(2)), (true, mode));
    }
}
