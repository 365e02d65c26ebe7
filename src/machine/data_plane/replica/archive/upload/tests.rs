//! Uploads of a leader with a real log and controller.

use super::*;
use crate::cluster::metadata::{Command, ConfigResource, Reply};
use crate::data_plane::import::request::{Action, Append, Change, ImportPartition, Kind, Source};
use crate::tiered::archive::marker;
use crate::tiered::archive::names::{self, Prefix};
use crate::tiered::archive::starts;

use crate::data_plane::partition::fixture::batch;
use crate::data_plane::replica::fixture::{A, B, Broker, Reach, tiered_topic};
use crate::tiered::objects::{
    Contents, Footer, ObjectId, Step, StoreRequest, Walk, check_batches, read_object,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::{Disk, Open};
use ringlog_storage::layout::segment_file;
use ringlog_storage::store::StartCause;
use ringlog_storage::transactions::{Outcome, Producer, marker_batch};

/// Uploads are due after a second.
const SOON: &[(&str, &str)] = &[("local.retention.ms", "1000")];

fn leader(partitions: i32, settings: &[(&str, &str)]) -> (Broker, PartitionKey) {
    let mut broker = Broker::tiered();
    let key = broker.create_topic(tiered_topic("t", partitions, &[1], settings));
    broker.run_until(|broker| broker.cluster.image.archives().marker().is_some());
    broker.remote.requests.clear();
    (broker, key)
}

/// Two of these batches fit in an object.
fn produce(broker: &mut Broker, key: PartitionKey, batches: usize) {
    (0..batches).for_each(|_| broker.produce(key, &batch(0, 800)));
}

fn prefix(broker: &Broker, key: PartitionKey) -> Prefix {
    Prefix { archive: broker.pointer(key).archive, partition: key.partition }
}

/// Waits for an archive end, and verifies the archive.
#[track_caller]
fn archived(broker: &mut Broker, key: PartitionKey, end: i64) -> Vec<Footer> {
    broker.run_until(|broker| broker.pointer(key).end == end);
    let (pointer, mut footers) = (broker.pointer(key), Vec::new());
    let get = |id| &broker.remote.store.objects[&prefix(broker, key).name(id)];
    let mut walk = Walk::new(pointer.manifest.unwrap(), pointer.log_start..end);
    loop {
        match walk.step() {
            Step::Load(id, _) => walk.loaded(get(id)).unwrap(),
            Step::Object(entry) => {
                let (footer, records) = read_object(&entry, get(entry.id)).unwrap();
                assert_eq!(check_batches(&records, &entry.offsets), Ok(()));
                footers.push(footer);
            }
            Step::Done => return footers,
        }
    }
}

fn status(broker: &Broker, key: PartitionKey) -> UploadStatus {
    broker.manager.uploads().status(broker.ix(key), broker.now).unwrap()
}

#[track_caller]
fn await_error(broker: &mut Broker, key: PartitionKey, text: &str) {
    broker.run_until(|broker| status(broker, key).error.is_some_and(|error| error.contains(text)));
}

fn puts(broker: &Broker) -> usize {
    broker
        .remote
        .requests
        .iter()
        .filter(|request| matches!(request, StoreRequest::Put { name, .. } if starts::parse(name).is_none()))
        .count()
}

/// Runs jobs until only writes of objects are left, and returns those.
fn held_puts(broker: &mut Broker) -> Vec<(u64, ArchiveJob)> {
    broker.remote.held = Some(Vec::new());
    broker.run_until(|broker| !broker.manager.uploads().jobs.is_empty());
    let is_put = |job: &ArchiveJob| matches!(job, ArchiveJob::Upload(UploadJob { work: Work::Put(_), .. }));
    loop {
        let held = broker.remote.held.as_mut().unwrap();
        let Some(at) = held.iter().position(|(_, job)| !is_put(job)) else {
            return broker.remote.held.take().unwrap();
        };
        let (id, job) = held.remove(at);
        broker.run_archive_job(id, job);
        broker.settle();
    }
}

fn release(broker: &mut Broker, jobs: Vec<(u64, ArchiveJob)>) {
    jobs.into_iter().rev().for_each(|(id, job)| broker.run_archive_job(id, job));
    broker.settle();
}

#[test]
fn less_than_an_object_waits_for_the_interval_or_a_closed_segment() {
    let (mut broker, key) = leader(1, &[]);
    produce(&mut broker, key, 1);
    broker.run_for(3_000);
    assert_eq!((puts(&broker), status(&broker, key).lag_ms / 1_000), (0, 2));
    broker.now.monotonic_ns += 600_000_000_000;
    archived(&mut broker, key, 1);
    assert_eq!(
        (status(&broker, key), broker.pointer(key).bytes),
        (UploadStatus::default(), batch(0, 800).len() as u64)
    );

    produce(&mut broker, key, 1);
    let ix = broker.ix(key);
    broker.manager.store_mut().roll(ix);
    assert_eq!(archived(&mut broker, key, 2).len(), 2);
}

#[test]
fn objects_are_written_in_parallel_within_the_budget_and_a_listing_finds_the_root() {
    let (mut broker, key) = leader(2, SOON);
    produce(&mut broker, key, 20);
    broker.produce(key, &batch(0, 20_000));
    let jobs = held_puts(&mut broker);
    assert_eq!(jobs.len(), 4);
    release(&mut broker, jobs);
    assert_eq!(archived(&mut broker, key, 21).len(), 11);
    assert_eq!(broker.manager.uploads().reserved_bytes, 0);

    let roots = (broker.remote.store.objects.iter()).filter_map(|(name, bytes)| {
        match Contents::decode(names::parse(name)?.1, bytes.len() as u64, bytes).unwrap() {
            Contents::Root(root, _, info) => Some((root.start, root.end, info.partitions)),
            _ => None,
        }
    });
    assert_eq!(roots.collect::<Vec<_>>(), [(0, 21, 2)]);
}

#[test]
fn a_failed_write_commits_only_the_objects_before_it() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 8);
    let mut jobs = held_puts(&mut broker);
    broker.remote.fails = Some(Box::new(|_| true));
    release(&mut broker, vec![jobs.remove(1)]);
    broker.remote.fails = None;
    release(&mut broker, jobs);
    assert_eq!(broker.pointer(key).end, 2);
    assert_eq!(archived(&mut broker, key, 8).len(), 4);
}

#[test]
fn a_commit_that_times_out_keeps_its_objects_and_may_succeed_later() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 1);
    broker.reach = Reach::Nothing;
    broker.run_for(5_000);
    broker.cluster.run(&broker.timed_out[0]);
    archived(&mut broker, key, 1);
    broker.reach = Reach::All;
    produce(&mut broker, key, 1);
    archived(&mut broker, key, 2);
    assert_eq!((broker.pointer(key).version, puts(&broker)), (2, 4));
}

#[test]
fn an_open_transaction_stops_uploads_and_every_footer_lists_its_abort() {
    let mut broker = Broker::tiered();
    // An import writes transactions without a coordinator.
    let source = Source { kind: Kind::Mirror, cluster_id: "c".into(), topic_id: A, point: String::new() };
    let create =
        Change::Create { topics: vec![(tiered_topic("t", 1, &[1], SOON), source)], validate_only: false };
    let Reply::ImportsAltered(Ok(mut runs)) = broker.cluster.run(&Command::AlterImports(create)) else {
        panic!()
    };
    let run = runs.remove(0).unwrap();
    let key = PartitionKey { topic: run.topic, partition: 0 };
    let append = |broker: &mut Broker, expected_end: i64, mut batch: Vec<u8>| {
        broker.settle();
        batch[..8].copy_from_slice(&expected_end.to_be_bytes());
        let action =
            Action::Append(Append { expected_end, log_start: 0, end_offset: 0, records: batch.into() });
        broker.manager.import(broker.now, ImportPartition { key, run: run.run, action }, 500, ());
    };
    append(&mut broker, 0, batch(0, 10));
    for sequence in 0..3 {
        let mut builder = BatchBuilder::new(Codec::None).producer(7, 0, sequence).transactional(true, false);
        builder.push(1, None, Some(&[0; 1_500]), &[]);
        append(&mut broker, i64::from(sequence) + 1, builder.build(0, 0));
    }
    broker.run_until(|broker| status(broker, key).lag_ms > 3_000);
    assert_eq!(broker.pointer(key).end, 1);

    append(&mut broker, 4, marker_batch(Producer { id: 7, epoch: 0 }, Outcome::Abort, 0, 1));
    let aborted: Vec<_> = archived(&mut broker, key, 5).iter().map(|footer| footer.aborted.len()).collect();
    assert_eq!(aborted, [0, 1, 1, 1]);
}

#[test]
fn nothing_is_uploaded_to_a_store_that_no_other_broker_sees() {
    let mut broker = Broker::tiered();
    let shared = std::mem::take(&mut broker.remote.store);
    let key = broker.create_topic(tiered_topic("t", 1, &[1], SOON));
    produce(&mut broker, key, 1);
    await_error(&mut broker, key, NOT_SHARED);
    assert_eq!((broker.pointer(key).end, broker.remote.warnings.len()), (0, 1));
    broker.remote.store = shared;
    archived(&mut broker, key, 1);
}

#[test]
fn nothing_is_written_without_the_marker_or_with_an_outdated_pointer() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 1);
    archived(&mut broker, key, 1);
    // The checks also apply to an empty archive.
    broker.manager.delete_records(broker.now, (&key, -1), 1, 1_000, ());
    produce(&mut broker, key, 1);
    let (intact, prefix) = (broker.remote.store.clone(), prefix(&broker, key));
    for (name, error) in [
        (marker::name(broker.cluster.image.archives().marker().unwrap()), "lacks this cluster's marker"),
        (prefix.name(ObjectId { version: 2, random: 0 }), "is newer"),
    ] {
        if broker.remote.store.objects.remove(&name).is_none() {
            broker.remote.store.objects.insert(name, "later".into());
        }
        await_error(&mut broker, key, error);
        broker.remote.store = intact.clone();
    }
    assert_eq!(puts(&broker), 2);
    archived(&mut broker, key, 2);
}

#[test]
fn an_outage_is_probed_by_one_round_and_a_large_backlog_does_not_starve_small_ones() {
    let (mut broker, large) = leader(ROUNDS_MAX as i32 + 3, SOON);
    let small = || (1..ROUNDS_MAX as i32 + 3).map(|partition| PartitionKey { partition, ..large });
    broker.remote.fails = Some(Box::new(|_| true));
    produce(&mut broker, large, 40);
    small().for_each(|key| produce(&mut broker, key, 1));
    broker.run_for(2_000);
    assert!(broker.manager.uploads().totals().errors < 8 && puts(&broker) == 0);
    assert!(small().all(|key| status(&broker, key).error.is_some()));

    broker.remote.fails = None;
    archived(&mut broker, large, 40);
    let written = broker.remote.requests.iter().filter_map(|request| match request {
        StoreRequest::Put { name, .. } => Some(names::parse(name)?.0.partition),
        _ => None,
    });
    assert!(written.rev().take(15).all(|partition| partition == 0));
    assert!(small().all(|key| broker.pointer(key).end == 1));
}

#[test]
fn copying_obeys_its_switch_and_its_rate() {
    let (mut broker, key) = leader(1, &[("remote.log.copy.disable", "true")]);
    produce(&mut broker, key, 40);
    broker.run_for(1_000);
    assert_eq!((puts(&broker), status(&broker, key)), (0, UploadStatus::default()));
    broker.set(ConfigResource::Cluster, &[("remote.log.manager.copy.max.bytes.per.second", "4000")]);
    broker.set(ConfigResource::Topic("t".into()), &[("remote.log.copy.disable", "false")]);
    broker.run_for(6_000);
    assert!(broker.pointer(key).bytes.abs_diff(20_000) < 2_000, "{:?}", broker.pointer(key));
}

#[test]
fn a_gap_is_filled_and_reported_and_has_no_epoch() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 2);
    let ix = broker.ix(key);
    broker.manager.store_mut().advance_start_for(ix, 2, StartCause::Deletion);
    archived(&mut broker, key, 2);
    assert_eq!((broker.pointer(key).last_epoch, broker.manager.uploads().totals().gap_offsets), (-1, 2));
    assert!(broker.remote.warnings[0].starts_with("offsets 0 to 1 "));
    produce(&mut broker, key, 1);
    assert_eq!(archived(&mut broker, key, 3).len(), 2);
}

#[test]
fn the_log_start_may_overtake_a_round() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 14);
    let jobs = held_puts(&mut broker);
    broker.manager.delete_records(broker.now, (&key, -1), 11, 1_000, ());
    broker.run_until(|broker| broker.pointer(key).end == 11);
    release(&mut broker, jobs);
    archived(&mut broker, key, 14);
    assert_eq!((broker.pointer(key).manifest.unwrap().start, broker.remote.warnings.len()), (11, 0));
}

#[test]
fn a_round_of_an_earlier_archive_commits_nothing() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 14);
    let (jobs, topic) = (held_puts(&mut broker), ConfigResource::Topic("t".into()));
    broker
        .set(topic.clone(), &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]);
    broker.set(topic, &[("remote.storage.enable", "true")]);
    release(&mut broker, jobs);
    assert_eq!(archived(&mut broker, key, 14).len(), 7);
}

#[test]
fn uploads_stop_before_a_corrupt_batch() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 12);
    broker.restart(&[A, B]);
    let file = broker.drives[0].open(&segment_file(&key, 0), Open::Direct).unwrap();
    file.write_at(3 * batch(0, 800).len() as u64 + 100, b"corrupt").unwrap();
    await_error(&mut broker, key, "offset 3");
    broker.run_for(2_000);
    assert_eq!((archived(&mut broker, key, 3).len(), broker.remote.warnings.len()), (2, 1));
}

#[test]
fn a_lost_or_damaged_manifest_is_replaced() {
    for is_lost in [true, false] {
        let (mut broker, key) = leader(1, SOON);
        produce(&mut broker, key, 1);
        archived(&mut broker, key, 1);
        let root = prefix(&broker, key).name(broker.pointer(key).manifest.unwrap().id);
        let bytes = broker.remote.store.objects.remove(&root).unwrap();
        if !is_lost {
            broker.remote.store.objects.insert(root, vec![0; bytes.len()].into());
        }
        produce(&mut broker, key, 1);
        archived(&mut broker, key, 2);
    }
}

#[test]
fn a_trim_does_not_give_up_a_manifest_that_a_later_one_has_replaced() {
    let (mut broker, key) = leader(1, SOON);
    produce(&mut broker, key, 1);
    archived(&mut broker, key, 1);
    let pointer = broker.pointer(key);
    // One later manifest could be this leader's own, from a round that failed.
    for end in [2, 3] {
        produce(&mut broker, key, 1);
        archived(&mut broker, key, end);
    }
    let rollback = crate::cluster::metadata::ArchiveRecord::Pointer { key, pointer };
    broker.cluster.record(|_, _| Ok(vec![rollback.into()])).unwrap();
    let root = prefix(&broker, key).name(pointer.manifest.unwrap().id);
    broker.remote.store.objects.remove(&root).unwrap();
    await_error(&mut broker, key, "old copy");
    // A leader that was replaced during a pause sees the same store.
    await_error(&mut broker, key, "unless another broker has become leader");
    broker.manager.delete_records(broker.now, (&key, -1), 1, 1_000, ());
    broker.run_for(5_000);
    assert_eq!(broker.pointer(key).end, 1);
}
