//! Replicas in several data directories.

use super::fixture::{A, B, Broker, Reach};
use super::{Effect, MoveEvent};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::directories::DirectoryChange;
use crate::cluster::metadata::{Command, ConfigResource, Reassign, Reply};
use crate::data_plane::partition::fixture::batch;
use crate::data_plane::partition::{Ask, FetchFrom, Head, Leader, Mark, Tell};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_storage::store::VolumeIx;
use std::sync::Arc;

const STORAGE_ERROR: Result<i64, ErrorCode> = Err(ErrorCode::KAFKA_STORAGE_ERROR);

/// A broker that leads a partition in `A`, with two records.
fn leader(replicas: &[i32]) -> (Broker, PartitionKey) {
    let mut broker = Broker::new();
    let key = broker.create("t", replicas);
    (0..2).for_each(|_| broker.produce(key, &batch(0, 100)));
    assert_eq!((std::mem::take(&mut broker.results), broker.copies(key)), (vec![Ok(0), Ok(1)], vec![A]));
    (broker, key)
}

fn configure(broker: &mut Broker, resource: ConfigResource, name: &str, value: &str) {
    let resources = vec![(resource.clone(), vec![(name.to_owned(), Some(value.to_owned()))])];
    let reply = broker.cluster.run(&Command::AlterConfigs { resources, validate_only: false });
    assert_eq!(reply, Reply::Altered(vec![(resource, Ok(()))]));
    broker.settle();
}

fn reassign(broker: &mut Broker, replicas: &[i32]) {
    let change = Reassign { topic: "t".to_owned(), index: 0, replicas: Some(replicas.to_vec()) };
    broker
        .cluster
        .run(&Command::AlterPartitionReassignments { partitions: vec![change], allow_factor_change: true });
}

fn finished(broker: &Broker) -> usize {
    broker.events.iter().filter(|event| matches!(event, MoveEvent::Finished { .. })).count()
}

fn last_fetch(broker: &Broker, key: PartitionKey) -> (Leader, FetchFrom) {
    let fetch = broker.sent.iter().rev().find_map(|(leader, message)| match message {
        Ask::Fetch(fetches) => Some((*leader, *fetches.iter().find(|fetch| fetch.key == key)?)),
        _ => None,
    });
    fetch.expect("the follower has fetched")
}

/// The leader sends the record at `offset`. Returns the size of its batch.
fn replicate(broker: &mut Broker, key: PartitionKey, offset: i64, log_start: i64) -> u64 {
    let (leader, FetchFrom { slot, leader_epoch, .. }) = last_fetch(broker, key);
    let (head, records) =
        (Head { slot, mark: Mark { high_watermark: offset, log_start } }, keyed(offset, leader_epoch));
    broker.manager.peers().on_leader_records(broker.now, leader, head, &records);
    broker.settle();
    records.len() as u64
}

fn keyed(offset: i64, epoch: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(1, Some(b"key"), Some(b"value"), &[]);
    builder.build(offset, epoch)
}

#[test]
fn requests_wait_until_the_image_shows_the_outcome_of_a_move() {
    for outcome in [A, B] {
        let (mut broker, key) = leader(&[1]);
        let end_move = broker.pause(key);
        broker.manager.delete_records(broker.now, (&key, -1), 1, 1_000, ());
        (0..2).for_each(|_| broker.produce(key, &batch(0, 100)));
        broker.run_for(2_000);
        assert!(
            broker.results.is_empty() && broker.timed_out.contains(&end_move),
            "the proposal is repeated"
        );
        assert_eq!(broker.offsets(key), 0..2);

        broker.request_move(key, outcome);
        broker.cluster.run(&end_move);
        broker.settle();
        broker.results.sort_by_key(|result| result.ok());
        assert_eq!(broker.results, [Ok(1), Ok(2), Ok(3)]);
        broker.restart(&[A, B]);
        broker.settle();
        assert_eq!((broker.copies(key), broker.offsets(key)), (vec![outcome], 1..4));
    }
}

#[test]
fn a_log_does_not_pause_without_a_controller() {
    let (mut broker, key) = leader(&[1]);
    broker.reach = Reach::Nothing;
    broker.request_move(key, B);
    broker.run_until(|broker| broker.timed_out.len() > 2);
    broker.produce(key, &batch(0, 100));
    assert_eq!(broker.results, [Ok(2)]);
    broker.reach = Reach::All;
    broker.run_until(|broker| finished(broker) == 1);
}

#[test]
fn a_long_pause_releases_producers_and_defers_retention() {
    let (mut broker, key) = leader(&[1]);
    broker.pause(key);
    configure(&mut broker, ConfigResource::Topic("t".to_owned()), "retention.ms", "1");
    broker.produce(key, &batch(0, 100));
    broker.run_for(super::FIRST_RETENTION_MS);
    assert_eq!((&broker.results[..], broker.offsets(key)), (&[STORAGE_ERROR][..], 0..2));
    broker.reach = Reach::All;
    broker.run_until(|broker| broker.offsets(key) == (2..2));
}

#[test]
fn a_paused_leader_resigns_at_once() {
    let (mut broker, key) = leader(&[1, 2]);
    broker.pause(key);
    broker.manager.delete_records(broker.now, (&key, -1), 0, 1_000, ());
    broker.produce(key, &batch(0, 100));
    broker.cluster.fence(1);
    broker.settle();
    assert_eq!(broker.results, [Err(ErrorCode::NOT_LEADER_OR_FOLLOWER); 2]);
}

#[test]
fn a_replica_that_is_elected_while_paused_starts_its_epoch_afterwards() {
    let mut broker = Broker::new();
    let key = broker.create("t", &[2, 1]);
    replicate(&mut broker, key, 0, 0);
    broker.pause(key);
    broker.cluster.fence(2);
    broker.settle();
    let epoch = |broker: &Broker| broker.manager.store().epochs(broker.ix(key)).latest().unwrap().epoch;
    assert_eq!(epoch(&broker), 0);
    broker.reach = Reach::All;
    broker.run_until(|broker| finished(broker) == 1);
    assert_eq!(epoch(&broker), 1);
}

#[test]
fn a_paused_follower_fetches_again_what_it_could_not_apply() {
    for case in ["records", "log start", "truncation"] {
        let mut broker = Broker::new();
        let key = broker.create("t", &[2, 1]);
        (0..2).for_each(|offset| _ = replicate(&mut broker, key, offset, 0));
        let end_move = broker.pause(key);
        let (leader, FetchFrom { slot, .. }) = last_fetch(&broker, key);
        match case {
            "records" => _ = replicate(&mut broker, key, 2, 0),
            "log start" => broker.manager.peers().on_leader_message(
                leader,
                &Tell::Marks(vec![(slot, Mark { high_watermark: 2, log_start: 1 })]),
            ),
            _ => broker
                .manager
                .peers()
                .on_leader_message(leader, &Tell::Parted { slot, epoch: 0, end: 1, log: (0, 5) }),
        }
        broker.cluster.run(&end_move);
        broker.run_until(|broker| last_fetch(broker, key).1.slot > slot);
        assert_eq!(broker.offsets(key), 0..2, "{case}");
        replicate(&mut broker, key, 2, 1);
        assert_eq!((broker.copies(key), broker.offsets(key)), (vec![B], 1..3), "{case}");
        assert!(broker.sent.contains(&(leader, Ask::Starts(vec![(slot + 1, 1)]))), "{case}");
    }
}

#[test]
fn a_full_directory_does_not_hold_a_followers_window() {
    let mut broker = Broker::new();
    let [full, healthy] = ["t", "u"].map(|name| broker.create(name, &[2, 1]));
    let mut bytes = replicate(&mut broker, full, 0, 0);
    broker.manager.host().full.set(Some(VolumeIx::FIRST));
    broker.run_for(20);
    bytes += replicate(&mut broker, full, 1, 0)
        + replicate(&mut broker, full, 2, 1)
        + replicate(&mut broker, healthy, 0, 0);
    assert!(matches!(broker.sent.last(), Some((_, Ask::Ends { taken, .. })) if *taken == bytes));
    assert_eq!(broker.offsets(full), 1..1, "the leader's retention still frees space");
    broker.manager.host().full.set(None);
    broker.run_until(|broker| last_fetch(broker, full).1.offset == 1);
    replicate(&mut broker, full, 1, 1);
    assert_eq!(broker.offsets(full), 1..2);
}

#[test]
fn a_full_directory_rejects_only_its_own_appends_and_is_reported() {
    let (mut broker, healthy) = leader(&[1]);
    let full = broker.create("u", &[1]);
    broker.manager.host().full.set(Some(VolumeIx(1)));
    broker.request_move(healthy, B);
    [healthy, full].into_iter().for_each(|key| broker.produce(key, &batch(0, 100)));
    assert_eq!(broker.results, [Ok(2), STORAGE_ERROR]);
    assert!(matches!(broker.events[..], [MoveEvent::Started { .. }, MoveEvent::Failed(_)]));
    broker.run_until(|broker| !broker.cluster.image.accepts_replicas(1, B));
    broker.manager.host().full.set(None);
    broker.run_until(|broker| broker.cluster.image.accepts_replicas(1, B));
}

#[test]
fn a_deletion_waits_for_the_wal_of_its_own_volume() {
    let (mut broker, busy) = leader(&[1]);
    let key = broker.create("u", &[1]);
    [busy; 8].into_iter().chain([key]).for_each(|key| broker.produce(key, &batch(0, 100)));
    broker.manager.delete_records(broker.now, (&key, -1), 1, 1_000, ());
    assert!(
        !std::iter::from_fn(|| broker.manager.poll(broker.now))
            .any(|effect| matches!(effect, Effect::Completed(..)))
    );
    broker.settle();
    assert_eq!(broker.results.last(), Some(&Ok(1)));
}

#[test]
fn a_move_that_commits_during_a_restart_keeps_both_copies_until_the_assigned_one_opens() {
    let (mut broker, key) = leader(&[1]);
    let end_move = broker.pause(key);
    let stale = Arc::new(broker.cluster.image.clone());
    broker.cluster.run(&end_move);

    broker.restart(&[A]);
    broker.settle();
    broker.produce(key, &batch(0, 100));
    assert_eq!((&broker.results[..], broker.copies(key)), (&[STORAGE_ERROR][..], vec![A]));

    broker.restart(&[B, A]);
    broker.manager.apply_image(broker.now, &stale);
    assert_eq!((broker.manager.table().partitions().len(), broker.copies(key)), (0, vec![B, A]));
    broker.settle();
    assert_eq!((broker.copies(key), broker.offsets(key)), (vec![B], 0..2));
}

#[test]
fn every_copy_of_a_removed_replica_is_deleted() {
    let (mut broker, key) = leader(&[1, 2]);
    broker.pause(key);
    reassign(&mut broker, &[2]);
    broker.restart(&[A, B]);
    assert_eq!(broker.copies(key), [A, B]);
    broker.settle();
    assert!(broker.copies(key).is_empty());
}

#[test]
fn a_replica_that_returns_is_opened_in_its_new_directory() {
    let (mut broker, key) = leader(&[1, 2]);
    for (closed, open) in [(A, B), (B, A)] {
        reassign(&mut broker, &[2]);
        broker.alter(DirectoryChange::Drain { node: 1, directory: open, is_draining: false });
        broker.alter(DirectoryChange::Drain { node: 1, directory: closed, is_draining: true });
        reassign(&mut broker, &[2, 1]);
        broker.manager.apply_image(broker.now, &Arc::new(broker.cluster.image.clone()));
        assert_eq!(
            broker.manager.table().find(&key).is_ok(),
            open == B,
            "the first copy is still being deleted"
        );
    }
    broker.run_until(|broker| broker.manager.table().find(&key).is_ok());
    assert_eq!((broker.copies(key), broker.offsets(key)), (vec![A], 0..0));
    assert!(broker.manager.replication().is_following(broker.ix(key)));
}

#[test]
fn dropping_the_source_of_a_move_does_not_complete_it() {
    let (mut broker, key) = leader(&[1, 2]);
    broker.reach = Reach::Nothing;
    broker.request_move(key, B);
    broker.run_until(|broker| !broker.timed_out.is_empty());
    broker.cluster.fence(1);
    broker.alter(DirectoryChange::Drop { node: 1, directory: A, accept_data_loss: false });
    broker.run_until(|broker| broker.manager.table().find(&key).is_ok());
    assert_eq!((broker.copies(key), broker.offsets(key), finished(&broker)), (vec![B], 0..0, 0));
}

#[test]
fn compaction_stops_for_a_move_and_resumes_after_it() {
    for outcome in [A, B] {
        let mut broker = Broker::new();
        let key = broker.create("t", &[1]);
        configure(&mut broker, ConfigResource::Topic("t".to_owned()), "cleanup.policy", "compact");
        (0..3).for_each(|_| broker.produce(key, &keyed(0, 0)));
        let ix = broker.ix(key);
        broker.manager.store_mut().roll(ix);
        broker.reach = Reach::Nothing;
        broker.request_move(key, B);
        broker.run_for(20_000);
        assert_eq!(broker.manager.view().cleaner().totals().passes, 0);
        broker.reach = Reach::All;
        broker.request_move(key, outcome);
        broker.run_until(|broker| broker.manager.view().cleaner().totals().passes == 1);
        assert_eq!(broker.copies(key), [outcome]);
    }
}

#[test]
fn moves_run_two_at_a_time_and_share_the_throttle() {
    let mut broker = Broker::new();
    let keys = ["t", "u", "v"].map(|name| broker.create(name, &[1]));
    configure(
        &mut broker,
        ConfigResource::Broker(1),
        "replica.alter.log.dirs.io.max.bytes.per.second",
        "1000000",
    );
    keys.repeat(12).into_iter().for_each(|key| broker.produce(key, &batch(0, 500_000)));
    keys.into_iter().zip([B, A, B]).for_each(|(key, target)| broker.request_move(key, target));
    broker.run_for(1_000);
    assert_eq!(broker.events.len(), 2);
    broker.run_until(|broker| finished(broker) == 3);
    // The test's own clock, for 18 MB. The last part of a log is copied without a limit.
    assert!((12_000..22_000).contains(&broker.now.ms()), "{:?}", broker.events);
}

#[test]
fn a_marker_that_is_resent_while_it_replicates_is_appended_once() {
    use crate::data_plane::call::{Marker, Stamp};
    use ringlog_storage::transactions::{Outcome, Producer};
    let (mut broker, key) = leader(&[1, 2]);
    let (from, leader_epoch) =
        (broker.manager.view().address(), broker.manager.table.find(&key).unwrap().leader_epoch);
    let (producer, stamp) = (Producer { id: 1, epoch: 0 }, Stamp { coordinator_epoch: 0, append: 1 });
    let marker = Marker {
        from,
        coordinator: 0,
        id: "x".into(),
        producer,
        key,
        leader_epoch,
        outcome: Outcome::Commit,
        stamp,
    };
    for _ in 0..6 {
        broker.manager.on_marker(broker.now, marker.clone());
        broker.settle();
    }
    assert_eq!(broker.offsets(key), 0..3);
}
