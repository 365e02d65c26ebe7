//! Brokers with several data directories.

use crate::base::error::ErrorCode;
use crate::cluster::metadata::directories::{self, DirectoryChange as Change, DirectoryState as State};
use crate::cluster::metadata::fixture::{Cluster, dir};
use crate::cluster::metadata::survivors::{EPOCH_GAP, for_survivors};
use crate::cluster::metadata::*;
use crate::control_plane::control::is_awaited;
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;
use uuid::Uuid;

fn key(topic: Uuid) -> PartitionKey {
    PartitionKey { topic, partition: 0 }
}

/// Three brokers with directories 0 and 1, and a partition whose replicas are all in directory 0.
fn cluster_with(replicas: &[i32]) -> (Cluster, Uuid) {
    let mut cluster = Cluster::with_directories(3, &[0, 1]);
    let topic = cluster.on("t", replicas);
    (cluster, topic)
}

#[track_caller]
fn refused(cluster: &mut Cluster, change: Change) -> ApiError {
    let before = cluster.image.clone();
    let error = cluster.alter(change).expect_err("it is refused");
    assert_eq!(cluster.image, before);
    error
}

fn drop_of(node: i32, number: u64, accept_data_loss: bool) -> Change {
    Change::Drop { node, directory: dir(node, number), accept_data_loss }
}

fn move_to(topic: Uuid, number: u64) -> Change {
    Change::Move { node: 1, topic, index: 0, target: dir(1, number) }
}

fn end_of(cluster: &Cluster, topic: Uuid, is_complete: bool) -> Change {
    let id = cluster.image.directory_move(1, &key(topic)).expect("it is moving").id;
    Change::EndMove { node: 1, epoch: cluster.epoch(1), topic, index: 0, id, is_complete }
}

fn set(cluster: &mut Cluster, resource: ConfigResource, name: &str, value: &str) {
    let resources = vec![(resource.clone(), vec![(name.to_owned(), Some(value.to_owned()))])];
    let reply = cluster.run(&Command::AlterConfigs { resources, validate_only: false });
    assert_eq!(reply, Reply::Altered(vec![(resource, Ok(()))]));
}

fn reassign(cluster: &mut Cluster, replicas: &[i32]) {
    let partitions = vec![Reassign { topic: "t".into(), index: 0, replicas: Some(replicas.to_vec()) }];
    let reply = cluster.run(&Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
    assert!(matches!(&reply, Reply::Reassigned(results) if results[0].result.is_ok()), "{reply:?}");
}

fn elect(cluster: &mut Cluster, unclean: bool) {
    cluster.run(&Command::ElectLeaders { unclean, partitions: None });
}

/// Raises the leader epoch as a quorum recovery does.
fn skip_epochs(cluster: &mut Cluster, topic: Uuid) {
    let mut partition = Partition::clone(cluster.image.partition(topic, 0).unwrap());
    partition.leader_epoch += EPOCH_GAP;
    partition.partition_epoch += 1;
    cluster.record(|_, _| Ok(vec![Record::Partition { topic, index: 0, partition }])).unwrap();
}

fn counts(cluster: &Cluster) -> Vec<u64> {
    cluster.image.directories(1).iter().map(|it| cluster.image.directory_replicas(1, it.id)).collect()
}

#[test]
fn a_second_directory_makes_a_table_and_moves_nothing() {
    let mut cluster = Cluster::with_directories(1, &[0]);
    let topic = cluster.topic("t", 4, 1);
    assert_eq!(cluster.image.directory_of(1, &key(topic)), None);
    assert_eq!(cluster.alter(move_to(topic, 0)), Ok(()));
    assert_eq!(refused(&mut cluster, move_to(topic, 1)).code, ErrorCode::LOG_DIR_NOT_FOUND);
    let [one, other] =
        [[2, 1, 0], [1, 0, 2]].map(|order| Command::RegisterBroker(cluster.next_process(1, &order)));
    assert_eq!(cluster.decide(&one), cluster.decide(&other));
    cluster.run(&one);
    assert_eq!((counts(&cluster), cluster.led(topic).0), (vec![4, 0, 0], Some(1)));
    cluster.topic("u", 1, 1);
    cluster.topic("v", 1, 1);
    assert_eq!(counts(&cluster), [4, 1, 1]);
}

#[test]
fn new_partitions_spread_evenly_and_stay_with_their_shards() {
    for (shards, count) in [(1, 4), (2, 4), (2, 3), (3, 2), (4, 4), (8, 4), (7, 5)] {
        for partitions in [count, count + 1, 4 * shards * count] {
            let mut cluster = Cluster::with_directories(1, &[0]);
            let mut process = cluster.next_process(1, &Vec::from_iter(0..count));
            process.capacity.cores = shards as u32;
            cluster.register(process).unwrap();
            let is_even = |counts: Vec<u64>| counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1;
            let topic = cluster.topic("t", partitions as i32, 1);
            assert!(is_even(counts(&cluster)), "{shards} shards: {:?}", counts(&cluster));

            let (image, sharding) = (&cluster.image, sharding::Sharding::new(shards as usize));
            let keys = (0..partitions as i32).map(|partition| PartitionKey { topic, partition });
            let wals = BTreeSet::from_iter(
                keys.map(|key| (sharding.shard_of(image, &key), image.directory_of(1, &key))),
            );
            let divides = shards.max(count).is_multiple_of(shards.min(count));
            let most =
                if divides && partitions != count + 1 { shards.max(count) } else { shards + count + 1 };
            assert!(wals.len() as u64 <= most, "{shards} shards, {count} directories: {wals:?}");

            let topics =
                vec![MorePartitions { name: "t".into(), count: partitions as i32 + 6, assignments: None }];
            cluster.run(&Command::CreatePartitions { topics, validate_only: false });
            assert_eq!(counts(&cluster).iter().sum::<u64>(), partitions + 6);
            assert!(is_even(counts(&cluster)), "{shards} shards: {:?}", counts(&cluster));
        }
    }
}

#[test]
fn full_offline_draining_and_cordoned_directories_are_skipped() {
    let mut cluster = Cluster::with_directories(1, &[0, 1, 2, 3, 4]);
    cluster.restart(1, &[1, 2, 3, 4]);
    let drain = |number| Change::Drain { node: 1, directory: dir(1, number), is_draining: true };
    cluster
        .alter(Change::SetFull { node: 1, epoch: cluster.epoch(1), directory: dir(1, 1), is_full: true })
        .unwrap();
    cluster.alter(drain(2)).unwrap();
    set(&mut cluster, ConfigResource::Broker(1), "cordoned.log.dirs", "/d3/");
    let topic = cluster.topic("t", 3, 1);
    assert_eq!(counts(&cluster), [0, 0, 0, 0, 3]);
    for (number, why) in (0..).zip(["missing", "full", "draining", "cordoned"]) {
        assert!(refused(&mut cluster, move_to(topic, number)).message.contains(why));
    }
    cluster.alter(drain(4)).unwrap();
    assert_eq!(directories::choose(&cluster.image, 1, &key(topic)), None);
    cluster.topic("u", 2, 1);
    assert_eq!(counts(&cluster), [0, 2, 0, 0, 3], "a full directory is the last resort");
    assert!(refused(&mut cluster, drain(1)).message.starts_with("No other"));
    set(&mut cluster, ConfigResource::Broker(1), "cordoned.log.dirs", "/d1,/d3");
    assert!(cluster.image.is_cordoned(1));
}

#[test]
fn a_reassignment_uses_the_preferred_directory_once() {
    let (mut cluster, topic) = cluster_with(&[2]);
    assert_eq!(cluster.alter(move_to(topic, 1)).unwrap_err().code, ErrorCode::REPLICA_NOT_AVAILABLE);
    for (replicas, expected) in [(&[2, 1][..], [0, 1]), (&[2], [0, 0]), (&[2, 1], [1, 0])] {
        reassign(&mut cluster, replicas);
        assert_eq!(counts(&cluster), expected);
    }
}

#[test]
fn a_quorum_recovery_assigns_the_partitions_that_it_recreates() {
    let (mut cluster, topic) = cluster_with(&[2]);
    cluster.restart(1, &[1]);
    let (image, _) = for_survivors(&cluster.image, (Uuid::max(), 1), 1, &[1].into());
    assert_eq!(image.directory_of(1, &key(topic)), Some(dir(1, 1)));
    assert!(image.directories(2).is_empty());
}

#[test]
fn an_offline_replica_is_elected_on_no_path_until_it_is_back() {
    for is_eligible in [true, false] {
        let (mut cluster, topic) = cluster_with(&[1]);
        let healthy = cluster.on("u", &[1]);
        let unsynced = if is_eligible { vec![] } else { vec![(topic, 0)] };
        cluster
            .register(Registration { unsynced, unfenced: false, ..cluster.next_process(1, &[0, 1]) })
            .unwrap();
        cluster.restart(1, &[1]);
        assert!(!is_awaited(&cluster.image, 1));
        set(&mut cluster, ConfigResource::Topic("t".into()), "unclean.leader.election.enable", "true");
        elect(&mut cluster, true);
        elect(&mut cluster, false);
        cluster.fence(1);
        cluster.unfence(1);
        reassign(&mut cluster, &[1, 2]);
        reassign(&mut cluster, &[1]);
        assert_eq!(cluster.led(topic), (None, vec![], Vec::from_iter(is_eligible.then_some(1))));
        assert_eq!(cluster.led(healthy).0, Some(1));
        cluster.restart(1, &[0, 1]);
        assert_eq!(cluster.led(topic), (Some(1), vec![1], vec![]));
    }
}

#[test]
fn an_offline_replica_cannot_join_the_isr() {
    let (mut cluster, topic) = cluster_with(&[1, 2]);
    for (online, isr) in [(&[1][..], vec![2]), (&[0, 1], vec![2, 1])] {
        cluster.restart(1, online);
        cluster.run(&cluster.expand_isr(key(topic), 1).unwrap());
        assert_eq!(cluster.led(topic).1, isr);
    }
}

#[test]
fn reports_count_when_the_directory_is_back_and_losses_are_remembered() {
    for is_lost in [true, false] {
        let (mut cluster, topic) = cluster_with(&[1, 2]);
        set(&mut cluster, ConfigResource::Topic("t".into()), "min.insync.replicas", "2");
        cluster.fence(2);
        for (online, elr) in [(&[1][..], vec![2, 1]), (&[0, 1], vec![2])] {
            let mut process = cluster.next_process(1, online);
            let report = if is_lost { &mut process.lost } else { &mut process.unsynced };
            report.push((topic, 0));
            cluster.register(process).unwrap();
            assert_eq!(cluster.led(topic), (None, vec![], elr));
        }
        cluster.restart(1, &[1]);
        cluster.restart(1, &[0, 1]);
        elect(&mut cluster, true);
        assert_eq!(cluster.led(topic).0, (!is_lost).then_some(1));
    }
}

#[test]
fn the_end_of_a_move_is_fenced_by_its_id_and_the_broker_epoch() {
    let (mut cluster, topic) = cluster_with(&[1]);
    cluster.alter(move_to(topic, 1)).unwrap();
    let cancelled = end_of(&cluster, topic, true);
    cluster.alter(move_to(topic, 1)).unwrap();
    assert_eq!(end_of(&cluster, topic, true), cancelled, "a repeated request does not restart the move");
    cluster.alter(move_to(topic, 0)).unwrap();
    cluster.alter(move_to(topic, 1)).unwrap();
    assert_eq!(refused(&mut cluster, cancelled).code, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
    let late = end_of(&cluster, topic, true);
    cluster.restart(1, &[0, 1]);
    assert_eq!(refused(&mut cluster, late).code, ErrorCode::STALE_BROKER_EPOCH);
    for (is_complete, expected) in [(false, [1, 0]), (true, [0, 1])] {
        cluster.alter(move_to(topic, 1)).unwrap();
        cluster.alter(end_of(&cluster, topic, is_complete)).unwrap();
        assert_eq!((counts(&cluster), cluster.image.directory_moves().count()), (expected.to_vec(), 0));
    }
}

#[test]
fn a_move_is_cancelled_when_either_directory_goes_offline() {
    for online in [0, 1] {
        let (mut cluster, topic) = cluster_with(&[1]);
        cluster.alter(move_to(topic, 1)).unwrap();
        cluster.restart(1, &[online]);
        assert_eq!((counts(&cluster), cluster.image.directory_moves().count()), (vec![1, 0], 0));
        assert_eq!(refused(&mut cluster, move_to(topic, 1)).code, ErrorCode::KAFKA_STORAGE_ERROR);
    }
}

#[test]
fn a_full_directory_leads_only_as_a_last_resort() {
    let (mut cluster, topic) = cluster_with(&[1, 2, 3]);
    let (healthy, alone) = (cluster.on("u", &[1, 2]), cluster.on("v", &[1]));
    let epoch = cluster.epoch(1);
    let full = |is_full| Change::SetFull { node: 1, epoch, directory: dir(1, 0), is_full };
    cluster.alter(full(true)).unwrap();
    assert_eq!(restore_preferred_leaders(&cluster.image, &BTreeSet::new()), []);
    elect(&mut cluster, false);
    assert_eq!([topic, healthy, alone].map(|id| cluster.led(id).0), [Some(2), Some(1), Some(1)]);
    cluster.fence(2);
    assert_eq!(cluster.led(topic).0, Some(3));
    cluster.alter(full(false)).unwrap();
    elect(&mut cluster, false);
    assert_eq!(cluster.led(topic).0, Some(1));
}

#[test]
fn a_leftover_copy_does_not_count_after_a_drop() {
    let (mut cluster, topic) = cluster_with(&[1, 2]);
    set(&mut cluster, ConfigResource::Topic("t".into()), "min.insync.replicas", "2");
    cluster.alter(move_to(topic, 1)).unwrap();
    assert!(refused(&mut cluster, drop_of(1, 0, true)).message.contains("ringlog disk drain 1 /d0"));
    cluster.fence(2);
    cluster.fence(1);
    cluster.alter(drop_of(1, 0, false)).unwrap();
    cluster.restart(1, &[1]);
    elect(&mut cluster, true);
    assert_eq!((counts(&cluster), cluster.led(topic)), (vec![0, 1], (None, vec![], vec![2])));
    assert!(!cluster.image.relies_on_directory(1, dir(1, 0)));
    assert!(refused(&mut cluster, drop_of(1, 1, true)).message.contains("last online"));
}

#[test]
fn the_last_witness_is_kept_although_a_replica_leads() {
    let (mut cluster, topic) = cluster_with(&[3, 1, 2]);
    set(&mut cluster, ConfigResource::Topic("t".into()), "ringlog.durability", "quorum");
    (1..=2).for_each(|node| cluster.restart(node, &[1]));
    cluster.alter(drop_of(1, 0, false)).unwrap();
    assert_eq!(cluster.led(topic).0, Some(3));
    assert!(refused(&mut cluster, drop_of(2, 0, false)).message.contains("catching up"));
}

#[test]
fn dropping_the_last_complete_copy_needs_consent_and_the_partition_serves_again() {
    for (replicas, waits, leader) in
        [(&[1][..], false, 1), (&[1, 2], false, 2), (&[1, 2], true, 2), (&[1, 2], true, 1)]
    {
        let (mut cluster, topic) = cluster_with(replicas);
        set(&mut cluster, ConfigResource::Topic("t".into()), "min.insync.replicas", "1");
        cluster.fence(2);
        cluster.restart(1, &[1]);
        if !waits {
            cluster.unfence(2);
        }
        assert!(refused(&mut cluster, drop_of(1, 0, false)).message.contains("1 partition(s) (t-0)"));
        cluster.alter(drop_of(1, 0, true)).unwrap();
        assert_eq!(cluster.led(topic).0.is_none(), waits);
        if leader == 2 {
            cluster.unfence(2)
        } else {
            elect(&mut cluster, true)
        }
        assert_eq!(cluster.led(topic), (Some(leader), vec![leader], vec![]));
    }
}

#[test]
fn after_a_quorum_recovery_a_dropped_replica_waits_for_other_offline_directories() {
    for (is_recovered, comes_back) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::with_directories(1, &[0, 1, 2]);
        let topic = cluster.on("t", &[1]);
        if is_recovered {
            skip_epochs(&mut cluster, topic);
        }
        cluster.restart(1, &[2]);
        cluster.alter(drop_of(1, 0, true)).unwrap();
        let placed = |cluster: &Cluster| (cluster.image.directory_of(1, &key(topic)), cluster.led(topic).0);
        if is_recovered {
            assert_eq!(placed(&cluster), (Some(dir(1, 1)), None));
        }
        if comes_back {
            cluster.restart(1, &[1, 2]);
        } else {
            cluster.alter(drop_of(1, 1, is_recovered)).unwrap();
        }
        assert_eq!(placed(&cluster), (Some(dir(1, if comes_back { 1 } else { 2 })), Some(1)));
    }
}

#[test]
fn a_dropped_replica_goes_to_the_directory_that_had_its_log() {
    for (online, is_full) in [(&[2, 3][..], false), (&[2, 3], true), (&[3], false)] {
        let mut cluster = Cluster::with_directories(1, &[0, 1, 2, 3]);
        let topic = cluster.on("t", &[1]);
        skip_epochs(&mut cluster, topic);
        let mut process = cluster.next_process(1, &[2, 3]);
        process.directories[0].misplaced = vec![(topic, 0)];
        cluster.register(process).unwrap();
        cluster.restart(1, online);
        if is_full {
            let epoch = cluster.epoch(1);
            cluster.alter(Change::SetFull { node: 1, epoch, directory: dir(1, 2), is_full }).unwrap();
        }
        cluster.alter(drop_of(1, 0, true)).unwrap();
        assert_eq!(cluster.image.directory_of(1, &key(topic)), Some(dir(1, 2)));
    }
}

#[test]
fn a_replica_that_was_dropped_while_its_broker_was_down_does_not_open_empty() {
    let mut cluster = Cluster::with_directories(1, &[0, 1, 2, 3]);
    let topic = cluster.on("t", &[1]);
    skip_epochs(&mut cluster, topic);
    cluster.restart(1, &[3]);
    cluster.fence(1);
    let local_image = cluster.image.clone();
    cluster.alter(drop_of(1, 0, true)).unwrap();

    let mut process = cluster.next_process(1, &[0, 1, 2, 3]);
    for offline in [0, 2] {
        process.directories[offline].state = State::Missing;
    }
    let empty = crate::data_plane::replica::fixture::recovered(
        crate::data_plane::replica::fixture::MemoryDisk::empty(),
        1,
    );
    let online = [1, 3].map(|number| (dir(1, number), &empty));
    crate::control_plane::files::directories::report_misplaced(
        &mut process.directories,
        online.into_iter(),
        &local_image,
        1,
    );
    cluster.register(process).unwrap();
    assert_eq!(cluster.image.directory_of(1, &key(topic)), Some(dir(1, 2)));
}

#[test]
fn a_broker_whose_directories_were_all_dropped_starts_on_new_ones() {
    let (mut cluster, topic) = cluster_with(&[1]);
    cluster.fence(1);
    (0..2).for_each(|number| cluster.alter(drop_of(1, number, true)).unwrap());
    let unfence = Command::UnfenceBroker { id: 1, epoch: cluster.epoch(1) };
    assert!(matches!(cluster.run(&unfence), Reply::Unfenced(Err(_))));
    cluster.register(Registration { directory: dir(1, 2), ..cluster.next_process(1, &[2]) }).unwrap();
    assert_eq!((counts(&cluster), cluster.led(topic).0), (vec![0, 0, 1], Some(1)));
}

#[test]
fn wrong_directories_are_refused_and_change_nothing() {
    let mut cluster = Cluster::with_directories(2, &[0, 1, 2]);
    cluster.alter(drop_of(1, 2, false)).unwrap();
    let before = cluster.image.clone();
    for (id, why) in [
        (dir(1, 1), "is an old copy"),
        (dir(1, 2), "was dropped"),
        (dir(2, 1), "belongs to broker 2"),
        (dir(1, 0), "have the same id"),
    ] {
        let mut process = cluster.next_process(1, &[0, 1]);
        (process.directories[1].id, process.directories[1].start) = (id, 0);
        let message = cluster.register(process).unwrap_err().message;
        assert!(message.contains(&format!("/d1 {why}")) && !message.contains('\n'), "{message}");
        assert_eq!(cluster.image, before);
    }
}

#[test]
fn a_failure_lasts_until_a_retry_which_one_registration_consumes() {
    let mut cluster = Cluster::with_directories(1, &[0, 1]);
    let retry = Change::Retry { node: 1, directory: dir(1, 1) };
    let state = |cluster: &Cluster| {
        cluster.image.directory(1, dir(1, 1)).map(|it| (it.state, it.is_retry_requested, it.start))
    };
    assert!(refused(&mut cluster, retry.clone()).message.contains("is online"));
    let mut process = cluster.next_process(1, &[0, 1]);
    (process.directories[1].state, process.directories[1].start) = (State::Failed, 0);
    cluster.register(process).unwrap();
    cluster.restart(1, &[0]);
    cluster.alter(retry).unwrap();
    assert_eq!(state(&cluster), Some((State::Failed, true, 1)));
    cluster.restart(1, &[0]);
    assert_eq!(state(&cluster), Some((State::Missing, false, 1)));
}

#[test]
fn a_new_identity_keeps_the_replicas_of_known_directories() {
    for (before, after, leaders) in [(&[0, 1][..], 1, [None, Some(1)]), (&[0], 0, [Some(1); 2])] {
        let mut cluster = Cluster::with_directories(1, before);
        let topics = [cluster.on("t", &[1]), cluster.on("u", &[1])];
        cluster
            .register(Registration { directory: Uuid::max(), ..cluster.next_process(1, &[after]) })
            .unwrap();
        assert_eq!(topics.map(|id| cluster.led(id).0), leaders);
        assert!(cluster.image.broker(1).unwrap().lost.is_empty());
        assert!(
            cluster.image.relies_on_directory(1, dir(1, 0))
                && !cluster.image.relies_on_directory(1, Uuid::max())
        );
    }
}

#[test]
fn a_replaced_directory_takes_its_replicas_back_from_a_table() {
    for (mistake, corrected) in [(&[1, 2][..], &[0][..]), (&[1], &[0, 1]), (&[1], &[0, 2])] {
        let mut cluster = Cluster::with_directories(1, &[0]);
        let topic = cluster.on("t", &[1]);
        cluster.register(Registration { directory: dir(1, 1), ..cluster.next_process(1, mistake) }).unwrap();
        assert_eq!(cluster.led(topic), (None, vec![], vec![]));
        assert!(cluster.image.relies_on_directory(1, dir(1, 0)));
        cluster.restart(1, corrected);
        assert_eq!(
            (cluster.led(topic).0, cluster.image.directory_of(1, &key(topic))),
            (Some(1), Some(dir(1, 0)))
        );
    }
}

#[test]
fn unregistering_forgets_the_table_and_its_cordons() {
    let mut cluster = Cluster::with_directories(2, &[0, 1]);
    set(&mut cluster, ConfigResource::Broker(2), "cordoned.log.dirs", "/d1");
    cluster.fence(2);
    assert_eq!(cluster.run(&Command::UnregisterBroker { id: 2 }), Reply::Unregistered(Ok(())));
    cluster.restart(2, &[0]);
    assert!(cluster.image.directories(2).is_empty() && !cluster.image.is_cordoned(2));
}

#[test]
fn a_failover_copies_no_table() {
    let (mut cluster, _) = cluster_with(&[1, 2]);
    let before = cluster.image.clone();
    cluster.fence(1);
    assert!(std::ptr::eq(before.directories(1), cluster.image.directories(1)));
}
