//! A consumer that does not read, or a file that cannot be read, delays no other client.

mod replaced;

use crate::replication::{addresses, append, replicated, whole};
use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_storage::disk::{Disk, Open, RealDisk};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{files, partition_folder};
use ringlog_tests::requests::{FETCH, KEPT_FROM, Resource, batches, fetch, fetched, record};
use ringlog_tests::writer::Writer;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

const STORAGE_ERROR: i16 = 56;
const SPLICED: &str = "ringlog_spliced_bytes_total";

fn large_batch() -> Bytes {
    static BATCH: LazyLock<Bytes> = LazyLock::new(|| record(&vec![7; 600_000]));
    BATCH.clone()
}

/// Creates a topic whose partitions have these many large batches, each in a segment of its own.
fn fill(client: &mut Client, topic: &str, partitions: i32, count: i64) {
    client.create_topic(topic, partitions, &[("retention.ms", "-1"), ("segment.bytes", "1048576")]);
    for partition in 0..partitions {
        (0..count)
            .for_each(|offset| assert_eq!(client.produce(topic, partition, large_batch()), (0, offset)));
    }
}

fn fetch_all(topic: &str, partitions: i32) -> FetchRequest {
    fetch(0, 1, &(0..partitions).map(|partition| (topic, partition, 0)).collect::<Vec<_>>())
}

/// The error code of each partition, and whether it has a batch, which must be intact.
fn results(response: &FetchResponse) -> Vec<(i16, bool)> {
    let sent = large_batch();
    let has_batch = |records| {
        let batches = batches(records);
        assert!(batches.iter().all(|it| it.bytes[KEPT_FROM..] == sent[KEPT_FROM..]), "a batch is damaged");
        !batches.is_empty()
    };
    fetched(response)
        .map(|(_, data)| (data.error_code, data.records.clone().is_some_and(has_batch)))
        .collect()
}

/// Sends a request, and returns its id once the response has begun.
fn begin_response(client: &mut Client, request: &FetchRequest) -> i32 {
    let id = client.send(request, FETCH);
    client.stream.peek(&mut [0]).expect("the response begins");
    id
}

fn first_segment(client: &mut Client, topic: &str, partition: i32) -> PathBuf {
    let dir = client.log_dir_of(topic, partition).expect("the partition has a directory");
    files(&partition_folder(&dir, client.topic_id(topic), partition), "log").remove(0)
}

/// A broker that has the first batch of each partition of `t` only in a sealed segment.
fn with_backlog(data: &Path, partitions: i32) -> Broker {
    let broker = Start::new(data).shards(1).ready();
    fill(&mut broker.client(), "t", partitions, 2);
    broker.stop();
    Start::new(data).shards(1).ready()
}

/// The kernel drops the file's pages, and cannot read them again.
fn lose_pages(segment: &Path) {
    File::options().write(true).open(segment).unwrap().set_len(0).unwrap();
}

#[test]
fn consumers_that_do_not_read_their_responses_leave_memory_to_one_that_does() {
    const PARTITIONS: i32 = 60;
    let data = folder();
    let start = Start::new(data.path()).shards(1).set("ringlog.budget.response.bytes", 64 << 20);
    let broker = start.set("ringlog.client.write.timeout.ms", 1_000_000).ready();
    let (mut fast, request) = (broker.client(), fetch_all("t", PARTITIONS));
    fill(&mut fast, "t", PARTITIONS, 1);
    let mut slow: Vec<Client> = (0..30).map(|_| broker.client()).collect();
    slow.iter_mut().for_each(|client| _ = begin_response(client, &request));
    assert_eq!(results(&fast.call(&request, FETCH))[0], (0, true));
}

/// A shard that sent from a file's pages would fault on them here, and block if their drive hung.
#[test]
fn a_slow_consumer_does_not_depend_on_the_pages_of_a_file() {
    const PARTITIONS: i32 = 30;
    let data = folder();
    let broker = with_backlog(data.path(), PARTITIONS);
    let (mut slow, mut other) = (broker.client(), broker.client());
    let id = begin_response(&mut slow, &fetch_all("t", PARTITIONS));
    (0..PARTITIONS).for_each(|partition| lose_pages(&first_segment(&mut other, "t", partition)));
    let results = results(&slow.receive::<FetchRequest>(FETCH, id));
    assert!(results[0].1 && results.iter().all(|(error, _)| *error == 0), "{results:?}");
    assert_eq!(other.produce("t", 0, record(b"x")), (0, 2));
}

/// Whether the file system of the tests lets a broker splice this file.
fn can_splice(segment: &Path) -> bool {
    let disk = RealDisk::new(segment.parent().unwrap());
    let file = disk.open(segment.file_name().unwrap().to_str().unwrap(), Open::Read).unwrap();
    file.splice_to(0, 1, &mut *disk.pipe(4096).unwrap()).is_ok()
}

#[test]
fn a_slow_consumer_gets_its_records_from_pipes_while_their_segments_are_deleted() {
    const PARTITIONS: i32 = 30;
    let data = folder();
    let broker = with_backlog(data.path(), PARTITIONS);
    let (mut slow, mut other) = (broker.client(), broker.client());
    let can_splice = can_splice(&first_segment(&mut other, "t", 0));
    let id = begin_response(&mut slow, &fetch_all("t", PARTITIONS));
    assert_eq!(broker.metric(SPLICED) > 0.0, can_splice);
    assert_eq!(other.delete_topic("t"), 0);
    eventually("the segments are freed", || {
        fs::read_dir(data.path().join("topics")).unwrap().count() == 0
            && broker.metric("ringlog_trash_bytes") == 0.0
    });
    let results = results(&slow.receive::<FetchRequest>(FETCH, id));
    assert!(results[0].1 && results.iter().all(|(error, _)| *error == 0), "{results:?}");
}

#[test]
fn a_slow_consumer_gets_its_records_while_their_segments_are_reused() {
    let data = folder();
    let start = || Start::new(data.path()).shards(1).set("log.retention.check.interval.ms", 100).ready();
    let broker = start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[("segment.bytes", "2097152"), ("retention.bytes", "8388608")]);
    (0..9).for_each(|offset| assert_eq!(client.produce("t", 0, large_batch()), (0, offset)));
    broker.stop();
    let broker = start();
    let (mut slow, mut client) = (broker.client(), broker.client());
    let id = begin_response(&mut slow, &fetch_all("t", 1));
    let other = record(&vec![9; 600_000]);
    eventually("the old segments are overwritten", || {
        assert_eq!(client.produce("t", 0, other.clone()).0, 0);
        broker.metric("ringlog_segments_reused_total") >= 4.0
    });
    assert_eq!(results(&slow.receive::<FetchRequest>(FETCH, id)), [(0, true)]);
}

#[test]
fn a_follower_copies_sealed_segments_from_pipes() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    assert_eq!(cluster.client(1).alter(Resource::Topic, "t", &[("segment.bytes", Some("1048576"))]), 0);
    let leader = whole(&cluster, "t");
    let (follower, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.take(follower).stop();
    let mut client = cluster.client(leader);
    (0..8).for_each(|_| _ = append(&mut client, "t", &[7; 600_000]));
    let can_splice = can_splice(&first_segment(&mut client, "t", 0));
    [leader, third].into_iter().for_each(|id| cluster.take(id).kill());
    cluster.start_again(&[leader, third, follower]);
    whole(&cluster, "t");
    assert_eq!([leader, third].iter().any(|id| cluster.broker(*id).metric(SPLICED) > 0.0), can_splice);
    let segment = first_segment(&mut cluster.client(follower), "t", 0);
    cluster.take(follower).stop();
    let stored = Bytes::from(fs::read(segment).unwrap()).slice(..large_batch().len());
    assert!(batches(stored)[0].bytes.ends_with(&large_batch()[100..]));
}

#[test]
fn a_page_that_is_evicted_and_then_unreadable_is_an_error() {
    let data = folder();
    let broker = with_backlog(data.path(), 2);
    let (mut client, request) = (broker.client(), fetch_all("t", 2));
    assert_eq!(results(&client.call(&request, FETCH)), [(0, true); 2]);
    let segment = first_segment(&mut client, "t", 0);
    let contents = fs::read(&segment).unwrap();
    // Some reads lose their pages between the load and the checksum.
    thread::scope(|scope| {
        let reader = scope.spawn(|| (0..300).all(|_| results(&client.call(&request, FETCH))[1] == (0, true)));
        while !reader.is_finished() {
            fs::write(&segment, &contents).unwrap();
            thread::sleep(Duration::from_micros(500));
            lose_pages(&segment);
        }
        assert!(reader.join().unwrap());
    });
    assert_eq!(results(&client.call(&request, FETCH)), [(STORAGE_ERROR, false), (0, true)]);
}

/// The open of a FIFO blocks like a read of a hung drive.
#[test]
fn a_hung_read_does_not_withhold_the_records_of_another_drive() {
    let (first, second) = (folder(), folder());
    let start = || Start::new(first.path()).data_dir(second.path()).shards(1).ready();
    let broker = start();
    ["hung", "healthy"].into_iter().for_each(|topic| fill(&mut broker.client(), topic, 1, 2));
    broker.stop();
    let broker = start();
    let mut client = broker.client();
    assert_ne!(client.log_dir_of("hung", 0), client.log_dir_of("healthy", 0));
    let segment = first_segment(&mut client, "hung", 0);
    fs::remove_file(&segment).unwrap();
    assert!(Command::new("mkfifo").arg(&segment).status().unwrap().success());
    let response = client.call(&fetch(0, 1, &[("hung", 0, 0), ("healthy", 0, 0)]), FETCH);
    assert!(matches!(results(&response)[..], [(_, false), (0, true)]));
}

/// The first append after a restart reads the last block of the log.
#[test]
fn a_leader_whose_drive_hangs_in_a_read_hands_over() {
    let mut cluster = Cluster::start_with_dirs(3, 2, &[]);
    replicated(&mut cluster.client(1), "t", 1);
    let (leader, mut writer) = (whole(&cluster, "t"), Writer::new(&addresses(&cluster), "t", 0));
    eventually("a record is acknowledged", || writer.write(after(Duration::from_secs(1))));
    cluster.take(leader).stop();
    cluster.start_again(&[leader]);
    eventually("the broker leads again", || {
        cluster.client(leader).elect("t", 0..1, 0);
        whole(&cluster, "t") == leader
    });
    let segment = first_segment(&mut cluster.client(leader), "t", 0);
    fs::remove_file(&segment).unwrap();
    assert!(Command::new("mkfifo").arg(&segment).status().unwrap().success());
    eventually("another leader acknowledges", || writer.write(after(Duration::from_secs(1))));
    cluster.broker(leader % 3 + 1).wait_stderr("the drive hangs", 1);
}

fn after(time: Duration) -> impl Fn() -> bool {
    let deadline_ms = ringlog_platform::clock::monotonic_ms() + time.as_millis() as u64;
    move || ringlog_platform::clock::monotonic_ms() >= deadline_ms
}
