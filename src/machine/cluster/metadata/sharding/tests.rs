//! How keys spread partitions, and what they outlast, on a small cluster of decided commands.

use super::*;
use crate::base::capacity::Capacity;
use crate::cluster::metadata::decide::fixture::{Cluster, registration, topic};
use crate::cluster::metadata::{
    Batch, BrokerFeatures, Command, ConfigResource, FeatureUpdate, MorePartitions, NewTopic, Reassign,
    Record, Registration, Reply, TopicRef, UpgradeType, supported_features,
};
use proptest::prelude::*;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The shard on which release 0.1.0 has stored a partition.
fn shard_of(key: &PartitionKey, shards: usize) -> usize {
    (hash(key) >> 32) as usize % shards
}

/// Brokers 1, 2 and so on with these numbers of shards.
fn keyed(shards: &[usize]) -> Cluster {
    let mut cluster = Cluster::of(0);
    (1..).zip(shards).for_each(|(id, shards)| register(&mut cluster, id, Sharding::new(*shards)));
    cluster
}

/// Creates a topic without shard keys, as release 0.1.0 did.
fn hashed_topic(cluster: &mut Cluster, name: &str, partitions: i32, factor: i16) -> Uuid {
    let topics = vec![topic(name, partitions, factor)];
    let mut records = cluster.decide(&Command::CreateTopics { topics, validate_only: false }).records;
    records.retain(|record| !matches!(record, Record::ShardKeys { .. }));
    cluster.record(|_, _| Ok(records)).unwrap();
    cluster.image.topic_id(name).unwrap()
}

fn finalize(cluster: &mut Cluster, name: &str, level: i16) -> bool {
    let updates = vec![FeatureUpdate { name: name.into(), level, upgrade: UpgradeType::Upgrade }];
    cluster.run(&Command::UpdateFeatures { updates, validate_only: false }) == Reply::FeaturesUpdated(Ok(()))
}

fn restart(cluster: &mut Cluster, id: i32, shards: usize) {
    let sharding = Sharding::for_start(&cluster.image, id, shards);
    register(cluster, id, sharding);
}

fn register(cluster: &mut Cluster, id: i32, sharding: Sharding) {
    let registration = Registration {
        incarnation: Uuid::from_u128(5_000 + cluster.log.len() as u128),
        features: BrokerFeatures { hash_base: sharding.stated_hash_base(), ..supported_features().into() },
        capacity: Capacity { cores: sharding.shards() as u32, ..Capacity::default() },
        ..registration(id)
    };
    assert!(matches!(cluster.run(&Command::RegisterBroker(registration)), Reply::Registered(Ok(_))));
    assert_eq!(Sharding::of(cluster.image.broker(id).unwrap()), sharding);
}

fn grow(cluster: &mut Cluster, name: &str, count: i32, assignments: Option<Vec<Vec<i32>>>) {
    let topics = vec![MorePartitions { name: name.into(), count, assignments }];
    let reply = cluster.run(&Command::CreatePartitions { topics, validate_only: false });
    assert_eq!(reply, Reply::Partitions(vec![(name.to_owned(), Ok(()))]));
}

fn shard(image: &Image, id: i32, topic: Uuid, partition: i32) -> usize {
    Sharding::of(image.broker(id).unwrap()).shard_of(image, &PartitionKey { topic, partition })
}

/// The largest difference between two shards of a broker: in preferred leaders, and in replicas.
fn imbalance(image: &Image) -> (u64, u64) {
    let of = |count: fn(&crate::cluster::metadata::Load) -> u64| {
        let spreads = image.shards.loads.values().map(|broker| {
            let counts = broker.loads.iter().map(count);
            counts.clone().max().unwrap() - counts.min().unwrap()
        });
        spreads.max().unwrap()
    };
    (of(|load| load.leaders), of(|load| load.replicas))
}

/// The number of pairs of shards of two brokers that share a partition.
fn pairs(image: &Image, a: i32, b: i32) -> usize {
    let pair = |(topic, index, _): (&std::sync::Arc<crate::cluster::metadata::Topic>, i32, _)| {
        [a, b].map(|id| shard(image, id, topic.id, index))
    };
    image.partitions().map(pair).collect::<BTreeSet<_>>().len()
}

#[test]
fn eight_partitions_use_eight_shards_whatever_exists_already() {
    for brokers in [1, 3] {
        let mut cluster = keyed(&vec![8; brokers]);
        hashed_topic(&mut cluster, "hashed", 50, 1);
        for round in 0..10 {
            cluster.topic(&format!("small-{round}"), 3, 1);
            let id = cluster.topic(&format!("t-{round}"), 8, brokers as i16);
            for broker in 1..=brokers as i32 {
                let used: BTreeSet<_> =
                    (0..8).map(|index| shard(&cluster.image, broker, id, index)).collect();
                assert_eq!(used.len(), 8);
            }
        }
    }
}

/// With as many shards as brokers, keys that follow the partition index put all leaders of a broker on one shard.
#[test]
fn leaders_and_replicas_are_both_even() {
    for (brokers, shards) in [(3, 3), (3, 6), (2, 8), (4, 4), (3, 16)] {
        let partitions = brokers * shards as i32;
        let mut placed = keyed(&vec![shards; brokers as usize]);
        placed.topic("t", partitions, brokers as i16);
        assert_eq!(imbalance(&placed.image), (0, 0), "{brokers} brokers of {shards} shards");

        let replicas = |index: i32| (0..brokers).map(|rank| (index + rank) % brokers + 1).collect();
        let assignments = (0..partitions).map(|index| (index, replicas(index))).collect();
        let topics = vec![NewTopic { assignments, ..topic("t", -1, -1) }];
        let mut manual = keyed(&vec![shards; brokers as usize]);
        manual.run(&Command::CreateTopics { topics, validate_only: false });
        grow(&mut manual, "t", 2 * partitions, Some((0..partitions).map(replicas).collect()));
        assert_eq!(imbalance(&manual.image), (0, 0), "{brokers} brokers of {shards} shards, assigned");
    }
}

#[test]
fn small_topics_spread_whether_they_come_alone_or_in_one_command() {
    for (shards, factor) in [(&[8][..], 1), (&[8, 8, 8], 3), (&[6, 6, 6, 6, 6], 3), (&[15, 16, 17], 3)] {
        let topics: Vec<_> = (0..100).map(|n| topic(&format!("t{n}"), 1, factor)).collect();
        for batch in [1, topics.len()] {
            let mut cluster = keyed(shards);
            for topics in topics.chunks(batch) {
                cluster.run(&Command::CreateTopics { topics: topics.to_vec(), validate_only: false });
            }
            let (leaders, replicas) = imbalance(&cluster.image);
            assert!(leaders <= 1 && replicas <= 3, "{shards:?}, {batch} at a time: {leaders}, {replicas}");
        }
    }
}

#[test]
fn added_partitions_fill_the_shards_that_their_topic_left_out() {
    let mut cluster = keyed(&[6]);
    let id = cluster.topic("t", 1, 1);
    for count in 2..=6 {
        cluster.topic(&format!("other-{count}"), 2, 1);
        grow(&mut cluster, "t", count, None);
    }
    assert_eq!((0..6).map(|index| shard(&cluster.image, 1, id, index)).collect::<BTreeSet<_>>().len(), 6);
}

#[test]
fn partitions_stay_spread_when_the_number_of_shards_changes() {
    for (before, after) in [(1, 8), (2, 8), (16, 4), (8, 2)] {
        let mut cluster = keyed(&[before]);
        cluster.topic("t", 8, 1);
        restart(&mut cluster, 1, after);
        assert_eq!(imbalance(&cluster.image), (0, 0), "from {before} to {after} shards");
    }
}

#[test]
fn partitions_without_a_key_keep_their_hash() {
    let mut cluster = keyed(&[5, 5]);
    let topic = hashed_topic(&mut cluster, "t", 6, 2);
    grow(&mut cluster, "t", 9, None);
    restart(&mut cluster, 1, 5);
    for partition in 0..9 {
        let key = PartitionKey { topic, partition };
        assert_eq!(cluster.image.shard_key(&key).is_some(), partition >= 6);
        assert!(partition >= 6 || shard(&cluster.image, 1, topic, partition) == shard_of(&key, 5));
    }
}

#[test]
fn keys_outlast_reassignments_settings_and_snapshots_and_go_with_their_topic() {
    let mut cluster = keyed(&[2, 3, 4]);
    let topic = hashed_topic(&mut cluster, "t", 2, 2);
    grow(&mut cluster, "t", 4, None);
    grow(&mut cluster, "t", 7, None);
    let keys = |image: &Image| -> Vec<_> {
        (0..7).map(|partition| image.shard_key(&PartitionKey { topic, partition })).collect()
    };
    let before = keys(&cluster.image);
    assert!(cluster.image.topic(topic).unwrap().settings.is_empty());

    let reassign = |index| Reassign { topic: "t".into(), index, replicas: Some(vec![3, 1]) };
    let partitions = (0..7).map(reassign).collect();
    cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
    for settings in [vec![], vec![("ringlog.shard.keys".to_owned(), Some("7:1".to_owned()))]] {
        let resources = vec![(ConfigResource::Topic("t".into()), settings)];
        cluster.run(&Command::AlterConfigs { resources, validate_only: false });
    }
    assert_eq!(keys(&cluster.image), before);

    let snapshot = Batch::decode(&cluster.image.to_snapshot().unwrap().encode()).unwrap();
    assert_eq!(Image::from_snapshot(&snapshot), cluster.image);
    cluster.run(&Command::DeleteTopics { topics: vec![TopicRef { id: Some(topic), name: None }] });
    assert!(cluster.image.shards.keys.is_empty());
}

#[test]
fn a_client_cannot_create_a_topic_with_keys() {
    let mut cluster = keyed(&[2]);
    let settings = vec![("ringlog.shard.keys".to_owned(), Some("0:1".to_owned()))];
    let topics = vec![NewTopic { settings, ..topic("t", 1, 1) }];
    cluster.run(&Command::CreateTopics { topics, validate_only: false });
    assert_eq!(cluster.image.topic_count(), 0);
}

#[test]
fn a_restart_makes_the_pairs_of_hashed_partitions_linear() {
    for together in [false, true] {
        let mut cluster = keyed(&[15, 16, 17]);
        (0..30).for_each(|n| _ = hashed_topic(&mut cluster, &format!("t{n}"), 30, 3));
        assert!(pairs(&cluster.image, 1, 2) > 100);
        cluster.topic("keyed", 100, 3);
        let before = cluster.image.clone();
        for (id, shards) in [(1, 15), (2, 16), (3, 17)] {
            let image = if together { &before } else { &cluster.image };
            let sharding = Sharding::for_start(image, id, shards);
            register(&mut cluster, id, sharding);
        }
        for (a, b, most) in [(1, 2, 30), (1, 3, 31), (2, 3, 32)] {
            assert!(pairs(&cluster.image, a, b) <= most);
        }
    }
}

#[test]
fn the_hash_base_cannot_be_finalized() {
    let mut cluster = keyed(&[2, 2]);
    (1..=2).for_each(|id| restart(&mut cluster, id, 4));
    assert!(cluster.image.brokers().all(|broker| broker.hash_base() == Some(2)));
    assert!(!finalize(&mut cluster, "ringlog.shard.hash.base", 2));
}

proptest! {
    #[test]
    fn without_a_hash_base_a_hashed_partition_is_where_the_release_has_it(
        topic: u128, partition in 0..i32::MAX, shards in 1..=SHARDS_MAX,
    ) {
        let key = PartitionKey { topic: Uuid::from_u128(topic), partition };
        prop_assert_eq!(Sharding::new(shards).shard_of(&Image::default(), &key), shard_of(&key, shards));
    }

    #[test]
    fn a_key_lies_between_the_ends_of_its_shard(key: ShardKey, shards in 1..=SHARDS_MAX) {
        let sharding = Sharding::new(shards);
        let shard = sharding.shard_by_key(key);
        let start = shard.checked_sub(1).map_or(0, |before| sharding.end_of(before));
        prop_assert!(shard < shards && (start..sharding.end_of(shard)).contains(&key.into()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_topics_leaders_are_even_within_one_and_pairs_are_linear(
        shards in prop::collection::vec(1usize..20, 2..6), partitions in 1..200, factor in 1usize..4,
    ) {
        let mut cluster = keyed(&shards);
        cluster.topic("t", partitions, factor.min(shards.len()) as i16);
        prop_assert!(imbalance(&cluster.image).0 <= 1);
        prop_assert!(pairs(&cluster.image, 1, 2) < shards[0] + shards[1]);
    }
}

#[test]
fn equal_partition_indexes_of_equal_topics_use_different_shards() {
    let mut cluster = keyed(&[8]);
    let topics: Vec<Uuid> = (0..8).map(|name| cluster.topic(&name.to_string(), 8, 1)).collect();
    for index in 0..8 {
        let mut counts = [0; 8];
        topics.iter().for_each(|topic| counts[shard(&cluster.image, 1, *topic, index)] += 1);
        assert!(counts.iter().all(|count| *count <= 2), "partition {index}: {counts:?}");
    }
}
