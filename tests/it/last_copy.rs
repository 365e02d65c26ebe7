//! An acknowledged record stays readable while one intact copy exists, with two replicas and with min ISR 1.

use crate::replication::{state, values};
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::split;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{files, flip, partition_folder};
use ringlog_tests::requests::{batch, batches, create_topic};
use serde_json::Value;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

pub(crate) const PATCHED: &str = "patched a damaged segment";
const BATCH_RECORDS: i64 = 50;
/// Bytes of a batch.
const EPOCH: usize = 15;
const VALUE: usize = 500;

fn start() -> Cluster {
    Cluster::start_with(3, &["replica.lag.time.max.ms=30000", "ringlog.demotion.enable=false"])
}

pub(crate) fn create(cluster: &Cluster, name: &str, replicas: &[i32], min_isr: &str) {
    let mut request =
        create_topic(name, -1, &[("segment.bytes", "1048576"), ("min.insync.replicas", min_isr)]);
    let brokers = replicas.iter().copied().map(BrokerId).collect();
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment::default().with_broker_ids(brokers)];
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
}

/// Waits for a running leader with an ISR of this size.
pub(crate) fn leader(cluster: &Cluster, name: &str, in_sync: usize) -> i32 {
    let mut found = (0, Vec::new());
    eventually("a running broker leads", || {
        found = state(cluster, cluster.ids()[0], name);
        cluster.ids().contains(&found.0)
            && found.1.len() == in_sync
            && cluster.client(found.0).list_offset(name, 0, -2).0 == 0
    });
    found.0
}

fn value(offset: i64) -> Vec<u8> {
    format!("{offset:01000}").into_bytes()
}

fn batch_at(base: i64) -> bytes::Bytes {
    let values: Vec<_> = (base..base + BATCH_RECORDS).map(value).collect();
    batch(&values.iter().map(Vec::as_slice).collect::<Vec<_>>(), wall_ms(), None)
}

fn write(cluster: &Cluster, name: &str, in_sync: usize, offsets: Range<i64>) {
    let mut client = cluster.client(leader(cluster, name, in_sync));
    for base in offsets.step_by(BATCH_RECORDS as usize) {
        assert_eq!(client.produce(name, 0, batch_at(base)), (0, base));
    }
}

/// Reads like a consumer, which retries and follows the leader. Returns the leader epochs of the batches.
fn consume(cluster: &Cluster, name: &str, offsets: Range<i64>) -> Vec<i32> {
    let (mut next, mut epochs) = (offsets.start, Vec::new());
    eventually("all records are read", || {
        let leader = state(cluster, cluster.ids()[0], name).0;
        if cluster.ids().contains(&leader) {
            let records = cluster.client(leader).fetch(name, 0, next).records.unwrap_or_default();
            epochs.extend(split(&records).map(|(info, _)| info.leader_epoch));
            for found in values(&batches(records)) {
                assert!(found == value(next), "offset {next}");
                next += 1;
            }
        }
        next >= offsets.end
    });
    epochs
}

fn segments(cluster: &Cluster, id: i32) -> Vec<PathBuf> {
    files(&partition_folder(&cluster.broker(id).data, cluster.client(id).topic_id("t"), 0), "log")
}

/// Flips a bit in the batch with this offset, while its broker is stopped.
fn damage(cluster: &mut Cluster, id: i32, offset: i64, byte: usize) {
    let directory = partition_folder(&cluster.broker(id).data, cluster.client(id).topic_id("t"), 0);
    cluster.take(id).stop();
    for segment in files(&directory, "log") {
        let contents = std::fs::read(&segment).unwrap();
        if let Some((_, batch)) = split(&contents).find(|(info, _)| info.contains(offset)) {
            flip(&segment, (batch.as_ptr().addr() - contents.as_ptr().addr() + byte) as u64);
        }
    }
    cluster.start_again(&[id]);
}

fn has_no_files(directory: &Path) -> bool {
    directory
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .all(|entry| entry.path().is_dir() && has_no_files(&entry.path()))
}

fn scrub_until_intact(cluster: &Cluster) {
    eventually("all replicas are intact", || cluster.broker(1).cli(&["disk", "scrub"]).status == Some(0));
    eventually("the repairs are over", || {
        cluster.ids().iter().all(|id| has_no_files(&cluster.broker(*id).data.join("repair")))
    });
}

fn segment_inodes(cluster: &Cluster, id: i32) -> Vec<u64> {
    segments(cluster, id).iter().map(|segment| segment.metadata().unwrap().ino()).collect()
}

#[test]
fn two_damaged_replicas_patch_each_other() {
    let mut cluster = start();
    create(&cluster, "t", &[1, 2], "1");
    write(&cluster, "t", 2, 0..10_000);
    for (id, offset) in [(1, 1_500), (2, 4_600)] {
        damage(&mut cluster, id, offset, VALUE);
        leader(&cluster, "t", 2);
    }
    consume(&cluster, "t", 0..10_000);
    scrub_until_intact(&cluster);
    leader(&cluster, "t", 2);
}

#[test]
fn a_scrub_repairs_three_damaged_replicas_with_one_segment_each() {
    let mut cluster = start();
    create(&cluster, "t", &[1, 2, 3], "1");
    write(&cluster, "t", 3, 0..9_500);
    // The last one is in the active segment.
    for (id, offset) in [(1, 10), (2, 4_600), (3, 9_300)] {
        damage(&mut cluster, id, offset, VALUE);
        leader(&cluster, "t", 3);
    }
    let before = [1, 2, 3].map(|id| (id, segment_inodes(&cluster, id)));
    assert_eq!(cluster.broker(1).cli(&["disk", "scrub"]).status, Some(1));
    for (id, before) in before {
        cluster.broker(id).wait_stderr(PATCHED, 1);
        cluster.broker(id).wait_stderr(&format!("bytes={}", batch_at(0).len()), 1);
        let after = segment_inodes(&cluster, id);
        assert_eq!(before.iter().zip(&after).filter(|(old, new)| old != new).count(), 1, "broker {id}");
    }
    scrub_until_intact(&cluster);
    consume(&cluster, "t", 0..9_500);
}

#[test]
fn a_flipped_epoch_reaches_neither_a_consumer_nor_a_new_replica() {
    let mut cluster = start();
    create(&cluster, "t", &[1], "1");
    write(&cluster, "t", 1, 0..3_000);
    let epochs = consume(&cluster, "t", 0..3_000);
    damage(&mut cluster, 1, 500, EPOCH);
    assert_eq!(consume(&cluster, "t", 0..3_000), epochs);
    damage(&mut cluster, 1, 1_500, EPOCH);
    _ = cluster.broker(1).cli(&["cluster", "move", "t", "0", "--to", "2"]).done();
    eventually("the new replica leads", || state(&cluster, 1, "t") == (2, vec![2]));
    assert_eq!(consume(&cluster, "t", 0..3_000), epochs);
}

#[test]
fn a_truncated_batch_that_a_drive_has_not_overwritten_is_never_served() {
    let mut cluster = start();
    create(&cluster, "t", &[1, 2], "1");
    write(&cluster, "t", 2, 0..500);
    let segment = partition_folder(&cluster.broker(1).data, cluster.client(1).topic_id("t"), 0)
        .join("00000000000000000000.log");
    // Broker 2 leads in a new epoch, and broker 1 copies its records.
    cluster.take(1).stop();
    write(&cluster, "t", 1, 500..1_000);
    cluster.start_again(&[1]);
    leader(&cluster, "t", 2);
    let data = cluster.broker(1).data.clone();
    cluster.take(1).stop();
    // In their place, its drive has kept a batch of the old epoch that was never acknowledged.
    let contents = std::fs::read(&segment).unwrap();
    let (first, _) = split(&contents).next().unwrap();
    let mut stale = batch_at(7_000).to_vec();
    stale[..8].copy_from_slice(&500_i64.to_be_bytes());
    stale[12..16].copy_from_slice(&first.leader_epoch.to_be_bytes());
    let file = std::fs::File::options().write(true).open(&segment).unwrap();
    file.write_all_at(&stale, (500 / BATCH_RECORDS) as u64 * first.size as u64).unwrap();
    let checked = ringlog_tests::cli::run(&["check", "--data-dir", data.to_str().unwrap()]);
    assert!(checked.status != Some(0) && checked.out.contains("its leader epoch is wrong"), "{checked:?}");
    cluster.start_again(&[1]);
    leader(&cluster, "t", 2);

    // Only a replica that is down could tell.
    cluster.take(2).stop();
    assert_eq!(leader(&cluster, "t", 1), 1);
    eventually("the repair waits for the other replica", || {
        let served = cluster.client(1).fetch("t", 0, 500).records.unwrap_or_default();
        assert!(served.is_empty(), "records that were never acknowledged are served");
        cluster.broker(1).stderr().contains("no running replica can read these records")
    });
    cluster.start_again(&[2]);
    cluster.broker(1).wait_stderr(PATCHED, 1);
    leader(&cluster, "t", 2);
    cluster.take(2).stop();
    consume(&cluster, "t", 0..1_000);
}

#[test]
fn a_batch_without_an_intact_copy_is_named_and_nothing_is_deleted() {
    let mut cluster = start();
    create(&cluster, "t", &[1, 2], "1");
    write(&cluster, "t", 2, 0..5_000);
    for (id, offset) in [(1, 1_500), (2, 1_500), (1, 3_500)] {
        damage(&mut cluster, id, offset, VALUE);
        leader(&cluster, "t", 2);
    }
    let before = [1, 2].map(|id| segments(&cluster, id));
    let scrub = cluster.broker(1).cli(&["disk", "scrub", "1"]).out;
    assert!(scrub.contains("offset 1500 to 1549") && scrub.contains("offset 3500 to 3549"), "{scrub}");
    let trim = "topic trim t --partition 0 --before 1550";
    [1, 2].into_iter().for_each(|id| cluster.broker(id).wait_stderr(trim, 1));
    cluster.broker(1).wait_stderr(PATCHED, 1);
    consume(&cluster, "t", 0..1_500);
    consume(&cluster, "t", 1_550..5_000);
    assert_eq!([1, 2].map(|id| segments(&cluster, id)), before);
    _ = cluster.broker(1).cli(&trim.split(' ').collect::<Vec<_>>()).done();
    scrub_until_intact(&cluster);
}

#[test]
fn a_scrub_accounts_for_every_byte() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    (0..100).for_each(|_| assert_eq!(client.produce("t", 0, batch_at(0)).0, 0));
    let total = 100 * batch_at(0).len() as u64;
    eventually("the scrub verifies the records that are in memory too", || {
        let report: Value =
            serde_json::from_str(&broker.cli(&["disk", "scrub", "--json"]).done().out).unwrap();
        let [verified, unwritten] =
            ["verified_bytes", "unwritten_bytes"].map(|key| report["brokers"][0][key].as_u64().unwrap_or(0));
        assert_eq!(verified + unwritten, total);
        verified > total / 2
    });
}

const TOPICS: [(&str, &[i32], &str); 3] =
    [("two", &[3, 1], "1"), ("three", &[3, 1, 2], "1"), ("default", &[3, 2, 1], "2")];

/// All brokers end at once, and the leader of all [`TOPICS`] does not return.
fn after_an_outage() -> Cluster {
    let mut cluster = start();
    for (name, replicas, min_isr) in TOPICS {
        create(&cluster, name, replicas, min_isr);
        write(&cluster, name, replicas.len(), 0..300);
    }
    cluster.ids().iter().for_each(|id| cluster.broker(*id).signal("STOP"));
    cluster.ids().iter().for_each(|id| cluster.take(*id).kill());
    // A host without power refuses no connection.
    let mut silent = None;
    eventually("the killed broker's port is free", || {
        silent = std::net::TcpListener::bind(cluster.peer_address(3)).ok();
        silent.is_some()
    });
    cluster.start_again(&[1, 2]);
    cluster
}

#[test]
fn the_brokers_that_return_from_an_outage_lead() {
    let cluster = after_an_outage();
    TOPICS.into_iter().for_each(|(name, ..)| drop(consume(&cluster, name, 0..300)));
}

#[test]
fn a_new_disk_after_an_outage_needs_no_unclean_election() {
    let mut cluster = after_an_outage();
    cluster.change_folder(3, folder());
    cluster.start_again(&[3]);
    for (name, replicas, _) in TOPICS {
        leader(&cluster, name, replicas.len());
        consume(&cluster, name, 0..300);
    }
}

#[test]
fn an_unclean_election_takes_the_longest_log_and_says_what_is_given_up() {
    let mut cluster = start();
    [4, 5].into_iter().for_each(|id| cluster.join(id));
    cluster.agreed();
    create(&cluster, "t", &[3, 4, 5], "1");
    for (in_sync, offsets, stopped) in [(3, 0..200, 4), (2, 200..300, 5), (1, 300..300, 3)] {
        write(&cluster, "t", in_sync, offsets);
        cluster.take(stopped).stop();
    }
    cluster.start_again(&[4, 5]);
    eventually("no broker leads", || state(&cluster, 1, "t").0 < 0);
    let status = cluster.broker(1).cli(&["cluster", "status"]).out;
    let elected = cluster
        .broker(1)
        .cli(&["cluster", "elect", "--all-topics", "--unclean", "--accept-data-loss"])
        .done()
        .out;
    consume(&cluster, "t", 0..300);
    assert!(status.contains("t-0 has no leader until the replica on broker 3 is back"), "{status}");
    assert!(elected.contains("broker 5 leads from offset 300"), "{elected}");
    assert!(elected.contains("broker 4 ends at offset 200 and gives up nothing"), "{elected}");
}
