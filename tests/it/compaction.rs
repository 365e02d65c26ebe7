//! Compacted topics shrink to the last value of each key, and no deleted key comes back.

mod clients;
mod cost;

use crate::replication::{state, whole};
use bytes::Bytes;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::{BatchBuilder, records_of};
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::{Disk, RealDisk};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{files, flip, partition_folder};
use ringlog_tests::requests::{PREFERRED, Resource, create_topic};
use ringlog_tests::small_disk::{self, with_memory_disks};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// A topic whose records are compacted, and whose tombstones expire, at once.
const EAGER: &[(&str, &str)] =
    &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1"), ("delete.retention.ms", "0")];
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const PASSES: &str = "ringlog_compaction_passes_total";
const UNCLEANABLE: &str = "ringlog_compaction_uncleanable_partitions";

/// A key and its value.
type Entry = (u32, Option<String>);

fn start(data: &Path) -> Start {
    Start::new(data).set("log.cleaner.backoff.ms", 100).set("offsets.topic.num.partitions", 1)
}

fn keyed(mut builder: BatchBuilder, keys: Range<u32>, value: Option<&str>) -> Bytes {
    keys.for_each(|key| builder.push(wall_ms(), Some(&key.to_be_bytes()), value.map(str::as_bytes), &[]));
    builder.build(0, -1).into()
}

/// Appends one batch, and returns the offset after it.
fn put(client: &mut Client, topic: &str, keys: Range<u32>, value: Option<&str>) -> i64 {
    let (batch, mut result) = (keyed(BatchBuilder::new(Codec::None), keys.clone(), value), (0, 0));
    eventually("the batch is appended", || {
        result = client.produce(topic, 0, batch.clone());
        result.0 == 0
    });
    result.1 + keys.len() as i64
}

fn entries(keys: Range<u32>, value: &str) -> Vec<Entry> {
    keys.map(|key| (key, Some(value.to_owned()))).collect()
}

/// Reads a topic from its start. Any fetch error fails the test.
fn read(client: &mut Client, topic: &str) -> Vec<Entry> {
    let mut all = Vec::new();
    for batch in client.read_all(topic, 0, 0) {
        all.extend(records_of(&batch.bytes, 1 << 20).unwrap().iter().map(Result::unwrap).map(|record| {
            let value = record.value.map(|value| String::from_utf8(value.to_vec()).unwrap());
            (u32::from_be_bytes(record.key.unwrap().try_into().unwrap()), value)
        }));
    }
    all
}

/// The compaction status of a topic's first partition, by broker.
fn status(broker: &Broker, topic: &str) -> Value {
    broker.cli(&["topic", "describe", topic, "--json"]).json()["topics"][0]["partitions"][0]["compaction"]
        .take()
}

fn check(data: &Path) {
    let _ = run(&["check", "--data-dir", data.to_str().unwrap()]).done();
}

/// The JSON lines of all files of one kind below a directory.
fn dump(kind: &str, directory: &Path, extension: &str) -> Vec<Value> {
    files(directory, extension)
        .iter()
        .flat_map(|file| run(&["dump", kind, file.to_str().unwrap(), "--json"]).json_lines())
        .collect()
}

#[test]
fn a_topic_shrinks_to_its_last_values_and_stays_so_after_a_kill() {
    let data = folder();
    let broker = start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, EAGER);
    let directory = partition_folder(data.path(), client.topic_id("t"), 0);
    let (id, epoch) = client.producer_id();
    let idempotent = keyed(BatchBuilder::new(Codec::Zstd).producer(id, epoch, 0), 0..10, Some("first"));
    assert_eq!(client.produce("t", 0, idempotent.clone()), (0, 0));
    put(&mut client, "t", 0..10, Some("old"));
    put(&mut client, "t", 0..10, Some("new"));
    let end = put(&mut client, "t", 5..10, None);
    eventually("only the last values are left", || read(&mut client, "t") == entries(0..5, "new"));
    eventually("the replaced segments are removed", || files(&directory, "log").len() == 1);
    eventually("no removed file is held open", || {
        let mut open = std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap().flatten();
        !open.any(|fd| fd.path().read_link().is_ok_and(|file| file.starts_with(&directory) && !file.exists()))
    });
    let found = &status(&broker, "t")["1"];
    assert!(
        found["clean_offset"] == end && found["backlog_bytes"] == 0 && found["error"].is_null(),
        "{found}"
    );
    for name in [
        "passes_total",
        "pass_seconds_total",
        "read_bytes_total",
        "written_bytes_total",
        "last_pass_age_seconds",
    ] {
        eventually(name, || broker.metric(&format!("ringlog_compaction_{name}")) > 0.0);
    }
    broker.kill();

    check(data.path());
    let batches = dump("segment", &directory, "log").into_iter().filter(|line| line["type"] == "batch");
    let batches: Vec<_> =
        batches.map(|line| (line["records"].as_i64().unwrap(), line["filler"] == true)).collect();
    assert_eq!(batches, [(0, false), (0, true), (5, false), (0, true)]);
    assert_eq!(dump("index", &directory, "idx")[0]["end_offset"], end);
    let saved = dump("checkpoint", data.path(), "ckpt")
        .into_iter()
        .rfind(|line| line["type"] == "partition")
        .unwrap();
    assert!(saved["compaction"]["purge_offset"] == end && saved["segments"][0]["revision"] != 0, "{saved}");

    let broker = start(data.path()).set("log.cleaner.enable", false).ready();
    let mut client = broker.client();
    assert_eq!(client.produce("t", 0, idempotent), (0, 0), "a retry is still recognized");
    assert_eq!(read(&mut client, "t"), entries(0..5, "new"));
    assert_eq!(client.read_all("t", 0, 0)[0].base, 20, "a response begins with records");
    broker.stop();
}

#[test]
fn keys_that_were_deleted_while_a_replica_was_down_stay_deleted_when_it_leads() {
    let mut cluster =
        Cluster::start_with(3, &["log.cleaner.backoff.ms=100", "ringlog.cleaner.replica.wait.ms=0"]);
    let mut request = create_topic("t", 1, EAGER);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    let absent = whole(&cluster, "t");
    put(&mut cluster.client(absent), "t", 0..150, Some("value"));
    let data = cluster.broker(absent).data.clone();
    cluster.take(absent).stop();

    let other = absent % 3 + 1;
    eventually("another replica leads", || cluster.ids().contains(&state(&cluster, other, "t").0));
    let mut client = cluster.client(state(&cluster, other, "t").0);
    let end = put(&mut client, "t", 0..100, None);
    eventually("the tombstones are gone", || read(&mut client, "t") == entries(100..150, "value"));

    cluster.start_again(&[absent]);
    eventually("the replica that was down leads", || {
        cluster.client(absent).elect("t", 0..1, PREFERRED);
        cluster.client(absent).list_offset("t", 0, -1).2 == end
    });
    assert_eq!(read(&mut cluster.client(absent), "t"), entries(100..150, "value"));
    cluster.broker(absent).wait_stderr("copying the log again", 1);
    cluster.take(absent).kill();
    check(&data);
    let frames = dump("wal", &data, "wal");
    assert!(frames.iter().any(|frame| frame["kind"] == "purge_offset" && frame["purge_offset"] == end));
}

#[test]
fn a_consumer_gets_every_key_and_no_error_while_segments_are_replaced() {
    let data = folder();
    let broker = start(data.path()).ready();
    let (mut producer, mut consumer) = (broker.client(), broker.client());
    producer.create_topic("t", 1, EAGER);
    put(&mut producer, "t", 0..200, Some("first"));
    let first = partition_folder(data.path(), producer.topic_id("t"), 0).join(FIRST_SEGMENT);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            eventually("many passes have run, and their inputs are removed", || {
                put(&mut producer, "t", 50..150, Some("later"));
                broker.metric(PASSES) >= 8.0 && !first.exists()
            });
        });
        while !writer.is_finished() {
            assert_eq!(BTreeMap::from_iter(read(&mut consumer, "t")).len(), 200);
            assert_eq!(consumer.list_offset("t", 0, 1).2, 0);
        }
    });
    assert!(!broker.stderr().contains("ERROR"), "{}", broker.stderr());
    broker.stop();
}

#[test]
fn a_corrupt_partition_is_reported_and_does_not_stop_the_others() {
    let data = folder();
    let broker = start(data.path()).set("log.cleaner.enable", false).ready();
    let mut client = broker.client();
    for topic in ["bad", "good"] {
        client.create_topic(topic, 1, EAGER);
        put(&mut client, topic, 0..10, Some("old"));
    }
    let directory = partition_folder(data.path(), client.topic_id("bad"), 0);
    broker.stop();
    flip(&files(&directory, "log")[0], 100);

    let broker = start(data.path()).shards(1).ready();
    eventually("the pass fails", || broker.metric(UNCLEANABLE) == 1.0);
    let mut client = broker.client();
    put(&mut client, "good", 0..10, Some("new"));
    eventually("the other topic shrinks", || read(&mut client, "good") == entries(0..10, "new"));
    let shown = broker.cli(&["topic", "describe", "bad"]).done().out;
    assert!(
        shown.contains("partition 0 cannot be compacted on broker 1: corrupt records at offset 0"),
        "{shown}"
    );
    assert_eq!(broker.metric("ringlog_compaction_max_dirty_ratio"), 1.0);
    assert!(broker.metric("ringlog_compaction_backlog_bytes") > 0.0);
    assert_eq!(client.delete_topic("bad"), 0);
    eventually("nothing is left of it", || broker.metric(UNCLEANABLE) == 0.0 && !directory.exists());
    broker.stop();
}

#[test]
fn committed_offsets_shrink_and_are_loaded_again() {
    const OFFSETS: &str = "__consumer_offsets";
    const COMMITS: i64 = 150;
    let data = folder();
    let broker = start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator("idle");
    for offset in 0..=COMMITS {
        let mut request = crate::cluster::commit(if offset == 0 { "idle" } else { "busy" }, offset);
        request.topics[0].partitions[0].committed_metadata = Some("m".repeat(4_000).into());
        eventually("the offset is committed", || {
            client.call(&request, 7).topics[0].partitions[0].error_code == 0
        });
    }
    eventually("the log shrinks", || client.read_all(OFFSETS, 0, 0).len() < 30);
    broker.stop();

    let broker = start(data.path()).set("log.cleaner.enable", false).ready();
    let mut client = broker.client();
    for (group, offset) in [("idle", 0), ("busy", COMMITS)] {
        let request = OffsetFetchRequest::default().with_group_id(GroupId(group.into())).with_topics(None);
        eventually("the coordinator is loaded", || client.call(&request, 6).error_code == 0);
        assert_eq!(client.call(&request, 6).topics[0].partitions[0].committed_offset, offset);
    }
    assert!(client.read_all(OFFSETS, 0, 0).len() < 30);
    broker.stop();
}

#[test]
fn on_a_full_disk_a_pass_frees_space_if_its_output_is_small_and_waits_otherwise() {
    with_memory_disks(1, |disks| {
        let broker = start(&disks[0].data()).shards(1).set("log.cleaner.threads", 0).ready();
        let (mut client, value) = (broker.client(), "x".repeat(500_000));
        for (topic, keys) in [("large", 23), ("small", 1)] {
            client.create_topic(topic, 1, EAGER);
            for key in (0..24).map(|n| n % keys) {
                put(&mut client, topic, key..key + 1, Some(&value));
            }
        }
        let directory = partition_folder(&broker.data, client.topic_id("small"), 0);
        broker.stop();
        let broker = start(&disks[0].data()).shards(1).set("log.cleaner.threads", 0).ready();
        let free = || RealDisk::new(&broker.data).free_bytes().unwrap();
        // The freed 11.5 MB would hold the large output, but they belong to the disk's reserve.
        let ballast = disks[0].mount_point().join("ballast");
        small_disk::run("fallocate", &["-l", &(free() - (12 << 20)).to_string(), ballast.to_str().unwrap()])
            .unwrap();
        eventually("the disk is full", || broker.metric("ringlog_disk_full") == 1.0);

        assert_eq!(broker.client().alter(Resource::Broker, "", &[("log.cleaner.threads", Some("1"))]), 0);
        broker.wait_stderr("not enough free disk space for a rewritten segment", 1);
        eventually("the small output replaces its input", || !directory.join(FIRST_SEGMENT).exists());
        let mut client = broker.client();
        assert_eq!((read(&mut client, "small").len(), read(&mut client, "large").len()), (1, 24));

        std::fs::remove_file(ballast).unwrap();
        eventually("the pass is repeated", || {
            broker.metric(PASSES) >= 2.0 && broker.metric(UNCLEANABLE) == 0.0
        });
        assert_eq!(read(&mut client, "large").len(), 23);
        broker.stop();
    });
}
