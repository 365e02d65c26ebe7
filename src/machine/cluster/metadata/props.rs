//! Random sequences of commands, and what must hold after each.

use std::collections::BTreeMap;

use proptest::prelude::*;
use uuid::Uuid;

use super::decide::fixture::{Cluster, registration, topic};
use super::*;
use crate::base::error::ErrorCode;
use crate::base::levels::METADATA_LEVEL;

/// Small pools of names, so that commands meet each other's topics.
fn name() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "b", "a.b", "a_b", "__consumer_offsets", "bad name"])
        .prop_map(str::to_owned)
}

/// Mostly settings that a topic takes, so that sequences get somewhere.
fn setting() -> impl Strategy<Value = (String, Option<String>)> {
    let good = vec![
        ("retention.ms", Some("1")),
        ("retention.ms", Some("2")),
        ("cleanup.policy", Some("compact")),
        ("min.insync.replicas", Some("1")),
        ("min.insync.replicas", Some("2")),
        ("ringlog.durability", Some("async")),
        ("unclean.leader.election.enable", Some("true")),
    ];
    let bad = vec![("no.such", Some("1")), ("retention.ms", Some("soon")), ("retention.ms", None)];
    prop_oneof![9 => prop::sample::select(good), 1 => prop::sample::select(bad)]
        .prop_map(|(name, value)| (name.to_owned(), value.map(str::to_owned)))
}

fn register() -> impl Strategy<Value = Command> {
    (1..4i32, 0..6u128, 0..8u128, any::<(bool, bool)>(), prop::bool::weighted(0.7)).prop_map(
        |(id, incarnation, directory, (crashed, loses), unfenced)| {
            Command::RegisterBroker(Registration {
                incarnation: Uuid::from_u128(5000 + incarnation),
                // Most often the same disk.
                directory: Uuid::from_u128(if directory == 0 { 99 } else { 100 }),
                unfenced,
                lost: if loses { vec![(Uuid::from_u128(101), 0)] } else { Vec::new() },
                unsynced: if crashed { vec![(Uuid::from_u128(102), 0)] } else { Vec::new() },
                ..registration(id)
            })
        },
    )
}

fn create() -> impl Strategy<Value = Command> {
    let assignments = prop::collection::vec((0..3i32, prop::collection::vec(1..4i32, 0..4)), 0..3);
    let one = (name(), -1..5i32, -1..4i16, assignments, prop::collection::vec(setting(), 0..2), 0..3)
        .prop_map(|(name, partitions, factor, assignments, settings, assign)| {
            if assign == 0 {
                NewTopic { assignments, settings, ..topic(&name, -1, -1) }
            } else {
                NewTopic { settings, ..topic(&name, partitions, factor) }
            }
        });
    (prop::collection::vec(one, 1..4), prop::bool::weighted(0.1))
        .prop_map(|(topics, validate_only)| Command::CreateTopics { topics, validate_only })
}

fn delete() -> impl Strategy<Value = Command> {
    let by_name = name().prop_map(|name| TopicRef { name: Some(name), id: None });
    let by_id = (101..110u128).prop_map(|id| TopicRef { name: None, id: Some(Uuid::from_u128(id)) });
    prop::collection::vec(prop_oneof![by_name, by_id], 1..3)
        .prop_map(|topics| Command::DeleteTopics { topics })
}

fn grow() -> impl Strategy<Value = Command> {
    let assignments =
        prop::option::weighted(0.3, prop::collection::vec(prop::collection::vec(1..4i32, 0..4), 0..3));
    let one = (name(), -1..9i32, assignments).prop_map(|(name, count, assignments)| MorePartitions {
        name,
        count,
        assignments,
    });
    (prop::collection::vec(one, 1..3), any::<bool>())
        .prop_map(|(topics, validate_only)| Command::CreatePartitions { topics, validate_only })
}

fn resource() -> impl Strategy<Value = ConfigResource> {
    prop_oneof![
        name().prop_map(ConfigResource::Topic),
        Just(ConfigResource::Cluster),
        (1..5i32).prop_map(ConfigResource::Broker),
    ]
}

fn alter() -> impl Strategy<Value = Command> {
    let op = prop::sample::select(vec![
        AlterOp::Set,
        AlterOp::Set,
        AlterOp::Delete,
        AlterOp::Append,
        AlterOp::Subtract,
    ]);
    let change = (setting(), op).prop_map(|((name, value), op)| SettingChange { name, op, value });
    let changes = prop::collection::vec((resource(), prop::collection::vec(change, 0..3)), 1..3);
    let settings = prop::collection::vec((resource(), prop::collection::vec(setting(), 0..3)), 1..3);
    let cordon = (1..4i32, prop::sample::select(vec!["*", ""])).prop_map(|(id, folders)| {
        let settings = vec![("cordoned.log.dirs".to_owned(), Some(folders.to_owned()))];
        let resources = vec![(ConfigResource::Broker(id), settings)];
        Command::AlterConfigs { resources, validate_only: false }
    });
    prop_oneof![
        changes.prop_map(|resources| Command::IncrementalAlterConfigs { resources, validate_only: false }),
        settings.prop_map(|resources| Command::AlterConfigs { resources, validate_only: false }),
        cordon,
    ]
}

/// What becomes of brokers. An epoch is a distance to the right one here: [`aimed`] puts it right.
fn life() -> impl Strategy<Value = Command> {
    let epoch = || prop_oneof![9 => Just(0i64), 1 => -1..2i64];
    prop_oneof![
        (1..4i32, epoch()).prop_map(|(id, epoch)| Command::FenceBroker { id, epoch }),
        (1..4i32, epoch()).prop_map(|(id, epoch)| Command::UnfenceBroker { id, epoch }),
        (1..4i32, epoch(), any::<bool>()).prop_map(|(id, epoch, comes_back)| Command::StopBroker {
            id,
            epoch,
            comes_back
        }),
        (1..5i32).prop_map(|id| Command::UnregisterBroker { id }),
    ]
}

/// The command with the epoch that its broker has now, give or take.
pub(super) fn aimed(image: &Image, mut command: Command) -> Command {
    if let Command::FenceBroker { id, epoch }
    | Command::UnfenceBroker { id, epoch }
    | Command::StopBroker { id, epoch, .. } = &mut command
    {
        *epoch += image.broker(*id).map_or(0, |broker| broker.epoch);
    }
    command
}

fn update_features() -> impl Strategy<Value = Command> {
    let upgrade = prop::sample::select(vec![
        UpgradeType::Upgrade,
        UpgradeType::SafeDowngrade,
        UpgradeType::UnsafeDowngrade,
        UpgradeType::Unknown,
    ]);
    let feature = prop::sample::select(vec![METADATA_LEVEL, "example.version"]);
    let one = (feature, prop_oneof![-1..4i16, 13..17i16], upgrade)
        .prop_map(|(name, level, upgrade)| FeatureUpdate { name: name.to_owned(), level, upgrade });
    (prop::collection::vec(one, 1..3), any::<bool>())
        .prop_map(|(updates, validate_only)| Command::UpdateFeatures { updates, validate_only })
}

fn elections() -> impl Strategy<Value = Command> {
    let partitions = prop::collection::vec((name(), prop::collection::vec(-1..4i32, 0..3)), 0..3);
    (any::<bool>(), prop::option::of(partitions))
        .prop_map(|(unclean, partitions)| Command::ElectLeaders { unclean, partitions })
}

fn reassignments() -> impl Strategy<Value = Command> {
    let replicas = prop::option::weighted(0.8, prop::collection::vec(1..5i32, 0..4));
    let one =
        (name(), -1..3i32, replicas).prop_map(|(topic, index, replicas)| Reassign { topic, index, replicas });
    (prop::collection::vec(one, 1..4), any::<bool>()).prop_map(|(partitions, allow_factor_change)| {
        Command::AlterPartitionReassignments { partitions, allow_factor_change }
    })
}

pub(super) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        6 => life(),
        1 => update_features(),
        2 => elections(),
        3 => reassignments(),
        3 => register(),
        4 => create(),
        2 => delete(),
        2 => grow(),
        3 => alter(),
        1 => Just(Command::AllocateProducerIds),
        1 => (1..3u128).prop_map(|id| Command::FormCluster { cluster_id: Uuid::from_u128(id) }),
    ]
}

/// What may only grow, per partition: (leader epoch, partition epoch).
fn epochs(image: &Image) -> BTreeMap<(Uuid, i32), (i32, i32)> {
    let mut epochs = BTreeMap::new();
    for topic in image.topics() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            epochs.insert((topic.id, index), (partition.leader_epoch, partition.partition_epoch));
        }
    }
    epochs
}

/// A leader has an epoch of its own, and is in service or was when it became one.
pub(super) fn check_leaders(before: &Image, after: &Image) {
    for topic in after.topics() {
        for (index, new) in (0..).zip(&topic.partitions) {
            let old = before.partition(topic.id, index);
            let Some(leader) = new.leader.filter(|leader| old.is_none_or(|old| old.leader != Some(*leader)))
            else {
                continue;
            };
            assert!(after.is_unfenced(leader), "who is about to stop begins nothing: {new:?}");
            assert!(
                old.is_none_or(|old| new.leader_epoch > old.leader_epoch),
                "a new leader has a new epoch"
            );
        }
    }
}

/// Leadership that a process gave up never goes on in the same epoch.
fn check_restart(before: &Image, after: &Image, command: &Command) {
    let Command::RegisterBroker(registration) = command else { return };
    let restarted = before.broker(registration.id).map(|b| b.incarnation) != Some(registration.incarnation);
    for topic in before.topics() {
        for (index, old) in (0..).zip(&topic.partitions) {
            let new = after.partition(topic.id, index).expect("registration deletes nothing");
            let led = old.leader == Some(registration.id);
            assert!(
                !(led && restarted) || new.leader_epoch == old.leader_epoch + 1,
                "no second leadership in an epoch"
            );
        }
    }
}

/// A partition whose in-sync or eligible replica is in service has a leader.
pub(super) fn check_led(image: &Image) {
    for (topic, index, partition) in image.partitions() {
        let eligible =
            partition.isr.iter().chain(&partition.elr).any(|id| image.can_lead(*id, topic.id, index));
        assert!(!eligible || partition.leader.is_some(), "someone could lead: {partition:?}");
    }
}

/// Who is a replica no more has deleted its log: nothing that it told counts in the epoch that follows. A reassignment that
/// can be done is.
pub(super) fn check_replicas(before: &Image, after: &Image) {
    for topic in after.topics() {
        for (index, new) in (0..).zip(&topic.partitions) {
            let old = before.partition(topic.id, index);
            let is_smaller = old.is_some_and(|old| old.replicas.iter().any(|id| !new.replicas.contains(id)));
            let is_new_epoch = old.is_none_or(|old| new.leader_epoch > old.leader_epoch);
            assert!(!is_smaller || is_new_epoch, "a replica is gone: {old:?} becomes {new:?}");
            let stays = |id: &i32| new.isr.contains(id) && !new.removing.contains(id);
            let has_copies = new.replicas.iter().filter(|id| stays(id)).count() >= after.copies(topic, new);
            // A partition that leaves `quorum` also waits for an ISR change from its leader.
            let is_done = !new.is_leaving_quorum()
                && new.adding.iter().all(stays)
                && has_copies
                && new.replicas.iter().any(|id| stays(id) && after.is_unfenced(*id));
            assert!(!(new.is_reassigning() && is_done), "nothing is left to wait for: {new:?}");
        }
    }
}

#[test]
fn a_reassignment_that_leaves_quorum_may_wait_with_a_whole_isr() {
    let mut cluster = Cluster::with_directories(3, &[0]);
    let (id, before) = (cluster.topic("t", 1, 3), cluster.image.clone());
    let partitions = vec![Reassign { topic: "t".into(), index: 0, replicas: Some(vec![1]) }];
    cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
    assert!(cluster.image.partition(id, 0).unwrap().is_reassigning());
    check_replicas(&before, &cluster.image);
}

/// The delta turns what shards knew before into what they must know after.
fn check_delta(before: &Image, after: &Image) {
    let delta = Delta::between(before, after);
    let mut topics: BTreeMap<Uuid, Topic> =
        before.topics().map(|topic| (topic.id, (**topic).clone())).collect();
    for topic in &delta.deleted {
        assert!(topics.remove(&topic.id).is_some());
    }
    for topic in &delta.created {
        assert!(topics.insert(topic.id, (**topic).clone()).is_none());
    }
    for changed in &delta.changed {
        let topic = topics.get_mut(&changed.topic.id).expect("what changed was there");
        assert!(changed.settings || !changed.partitions.is_empty(), "a delta says something");
        for partition in &changed.partitions {
            let index = partition.index as usize;
            assert_eq!(topic.partitions.get(index).cloned(), partition.before);
            topic.partitions.truncate(topic.partitions.len().max(index));
            if index < topic.partitions.len() {
                topic.partitions[index] = partition.after.clone();
            } else {
                topic.partitions.push(partition.after.clone());
            }
        }
        if changed.settings {
            topic.settings = changed.topic.settings.clone();
        }
    }
    let expected: BTreeMap<Uuid, Topic> = after.topics().map(|topic| (topic.id, (**topic).clone())).collect();
    assert_eq!(topics, expected);
    assert_eq!(delta.cluster_settings, before.cluster_settings() != after.cluster_settings());
    assert!(Delta::between(after, after).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn any_sequence_of_commands_keeps_every_invariant(brokers in 0..4i32, commands in prop::collection::vec(command(), 1..25)) {
        let mut cluster = Cluster::of(brokers);
        let mut used: BTreeMap<Uuid, String> = BTreeMap::new();
        for command in commands {
            let before = cluster.image.clone();
            let command = &aimed(&before, command);
            let reply = cluster.run(command);
            let after = &cluster.image;
            let old = epochs(&before);
            for (partition, (leader_epoch, partition_epoch)) in epochs(after) {
                let was = old.get(&partition).copied().unwrap_or((0, 0));
                prop_assert!(was.0 <= leader_epoch && was.1 <= partition_epoch, "epochs never go back");
            }
            for topic in after.topics() {
                let name = used.entry(topic.id).or_insert_with(|| topic.name.to_string());
                prop_assert_eq!(&**name, &*topic.name, "an id names one topic for ever");
            }
            check_restart(&before, after, command);
            check_leaders(&before, after);
            check_led(after);
            check_replicas(&before, after);
            check_delta(&before, after);
            check_reply(&reply, after);
        }
        replay(&cluster)?;
    }
}

/// What the answer says is what the image holds.
fn check_reply(reply: &Reply, after: &Image) {
    match reply {
        Reply::Deleted(results) => {
            for deleted in results.iter().filter(|deleted| deleted.result.is_ok()) {
                assert!(after.topic(deleted.id.expect("what was deleted was found")).is_none());
            }
        }
        Reply::Created(results) => {
            for (name, result) in results {
                let exists = matches!(result, Err(error) if error.code == ErrorCode::TOPIC_ALREADY_EXISTS);
                assert!(!exists || after.topic_named(name).is_some());
            }
        }
        _ => {}
    }
}

/// The log read back from bytes makes the same image, and so does a snapshot of it.
pub(super) fn replay(cluster: &Cluster) -> Result<(), TestCaseError> {
    let mut again = Image::default();
    for batch in &cluster.log {
        again.replay(&Batch::decode(&batch.encode()).expect("what was written can be read"));
    }
    prop_assert_eq!(&again, &cluster.image);
    check_restored(&cluster.image)
}

/// A snapshot makes the image again, all of it.
pub(super) fn check_restored(image: &Image) -> Result<(), TestCaseError> {
    let mut restored = Image::default();
    if let Some(snapshot) = image.to_snapshot() {
        restored =
            Image::from_snapshot(&Batch::decode(&snapshot.encode()).expect("what was written can be read"));
    }
    restored.check();
    prop_assert_eq!(&restored, image);
    Ok(())
}
