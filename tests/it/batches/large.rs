//! Batches of up to 100 MiB, from produce to recovery, replication and the offline tools.

use super::MESSAGE_TOO_LARGE;
use crate::replication::{replicated, whole};
use bytes::Bytes;
use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{files, partition_folder};
use ringlog_tests::requests::{KEPT_FROM, PRODUCE, batch, produce, produced, record};
use ringlog_tests::small_disk::with_small_disk;

const LARGEST: usize = 100 << 20;
/// More than release 0.1.0 accepts in a batch, in a WAL frame or in a replication frame.
const LARGE: usize = 37 << 20;
const KAFKA_STORAGE_ERROR: i16 = 56;
const ANY_SIZE: (&str, &str) = ("max.message.bytes", "2147483647");
/// Bytes of a batch with one large record, beyond its value.
const OVERHEAD: usize = 74;

/// A batch of exactly `bytes` bytes. The value's period is no power of two, so that a misplaced block shows.
fn batch_of(bytes: usize) -> Bytes {
    let period: Vec<u8> = (0..251).collect();
    let batch = batch(&[&period.repeat(bytes / period.len() + 1)[..bytes - OVERHEAD]], wall_ms(), None);
    assert_eq!(batch.len(), bytes);
    batch
}

/// Produces a batch that must be refused. Returns the error code and the message.
fn refusal(client: &mut Client, records: Bytes) -> (i16, String) {
    let mut response = client.call(&produce(-1, &[("t", 0, records)]), PRODUCE);
    let refused = response.responses.remove(0).partition_responses.remove(0);
    (refused.error_code, refused.error_message.expect("a refusal has a message").to_string())
}

#[track_caller]
fn assert_stored(client: &mut Client, sent: &[Bytes]) {
    let stored = client.read_all("t", 0, 0);
    assert_eq!(stored.len(), sent.len());
    assert!(stored.iter().zip(sent).all(|(stored, sent)| stored.bytes[KEPT_FROM..] == sent[KEPT_FROM..]));
}

#[test]
fn the_largest_batch_survives_a_kill_with_budgets_and_a_wal_smaller_than_itself() {
    let data = folder();
    let start = || {
        let start = Start::new(data.path()).shards(1).set("socket.request.max.bytes", 2 * LARGEST);
        let small = ["wal.max.bytes", "ringlog.budget.produce.bytes", "ringlog.budget.response.bytes"];
        small.into_iter().fold(start, |start, name| start.set(name, 16 << 20)).ready()
    };
    let broker = start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[ANY_SIZE]);
    let segments = partition_folder(data.path(), client.topic_id("t"), 0);
    assert_eq!(refusal(&mut client, batch_of(LARGEST + 1)).0, MESSAGE_TOO_LARGE);
    let sent = [record(b"before"), batch_of(LARGEST), record(b"after")];
    assert_eq!(client.produce("t", 0, sent[0].clone()), (0, 0));
    assert_eq!(client.produce("t", 0, sent[1].clone()), (0, 1));
    broker.kill();

    let broker = start();
    let mut client = broker.client();
    assert_eq!(client.produce("t", 0, sent[2].clone()), (0, 2));
    assert_stored(&mut client, &sent);
    assert_eq!(client.list_offset("t", 0, 0).2, 0);
    let consumed = broker.cli(&["consume", "t", "--exit-at-end", "--format", "%S "]).done();
    assert_eq!(consumed.out, format!("6 {} 5 ", LARGEST - OVERHEAD));
    broker.stop();

    drop(run(&["check", "--data-dir", data.path().to_str().unwrap()]).done());
    let dumped = run(&["dump", "segment", files(&segments, "log")[0].to_str().unwrap(), "--records"]).done();
    assert!(dumped.out.contains(&format!("({} bytes)", LARGEST - OVERHEAD)), "{}", dumped.out);
}

#[test]
fn followers_copy_large_batches_from_memory_and_from_files() {
    let mut cluster = Cluster::start_with(3, &["message.max.bytes=104857600"]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let late = leader % 3 + 1;
    cluster.take(late).stop();
    let sent = batch_of(LARGE);
    let mut client = cluster.client(leader);
    let topic = client.topic_id("t");
    // With acks=1: on a busy machine the follower may leave the ISR for a moment.
    let request = produce(1, &[("t", 0, sent.clone())]);
    assert_eq!(produced(&client.call(&request, PRODUCE)), [(0, 0)]);
    eventually("the follower has the batch", || client.list_offset("t", 0, -1).2 == 1);

    // After a restart the batch is only in files.
    for id in cluster.ids() {
        cluster.take(id).stop();
    }
    cluster.start_again(&[1, 2, 3]);
    whole(&cluster, "t");
    for id in cluster.ids() {
        cluster.take(id).stop();
        let data = cluster.change_folder(id, folder());
        let segment = std::fs::read(&files(&partition_folder(data.path(), topic, 0), "log")[0]).unwrap();
        assert!(segment[KEPT_FROM..LARGE] == sent[KEPT_FROM..], "the copy of broker {id}");
    }
}

#[test]
fn a_batch_that_the_disk_has_no_room_for_is_refused_and_blocks_nothing() {
    with_small_disk(|disk| {
        let broker = Start::new(&disk.data()).shards(1).ready();
        let mut client = broker.client();
        client.create_topic("t", 1, &[ANY_SIZE]);
        std::fs::write(disk.mount_point().join("other"), vec![1; 170 << 20]).unwrap();
        eventually("the broker has seen the file", || broker.metric("ringlog_disk_free_bytes") < 70e6);
        let (error, message) = refusal(&mut client, batch_of(LARGE));
        assert!(error == KAFKA_STORAGE_ERROR && message.contains("disk space"), "{error}: {message}");
        assert_eq!(client.produce("t", 0, record(b"small")), (0, 0));
    });
}

#[test]
fn a_batch_that_the_memory_cannot_hold_is_refused() {
    let data = folder();
    let broker = Start::new(data.path()).shards(2).set("ringlog.memory.total.bytes", 256 << 20).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[ANY_SIZE]);
    let (error, message) = refusal(&mut client, batch_of(LARGE));
    assert!(error == MESSAGE_TOO_LARGE && message.contains("ringlog.memory.total"), "{error}: {message}");
    // Larger than each budget of this broker.
    let sent = [batch_of(32 << 20)];
    assert_eq!(client.produce("t", 0, sent[0].clone()), (0, 0));
    assert_stored(&mut client, &sent);
}
