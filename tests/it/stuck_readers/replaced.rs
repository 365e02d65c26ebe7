//! A consumer has not read its response yet, and the broker changes the segment whose pages its socket holds.
//!
//! The trash frees these small files in one step. The fetch simulator covers truncations in several.

use super::{SPLICED, begin_response, can_splice, fetch_all, first_segment};
use crate::last_copy::{PATCHED, create, leader};
use crate::replication::state;
use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, eventually};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::flip;
use ringlog_tests::requests::{FETCH, Resource, batches, fetched};
use std::ops::Range;

/// A segment has three batches.
const VALUE_BYTES: usize = 300_000;

fn start(replicas: &[i32]) -> Cluster {
    let settings = [
        "log.cleaner.backoff.ms=100",
        "replica.lag.time.max.ms=30000",
        "ringlog.client.write.timeout.ms=1000000",
        "ringlog.demotion.enable=false",
    ];
    let cluster = Cluster::start_with(3, &settings);
    create(&cluster, "t", replicas, "1");
    cluster
}

/// All records have one key, and values of this byte.
fn write(cluster: &Cluster, in_sync: usize, offsets: Range<i64>, byte: u8) {
    let mut client = cluster.client(leader(cluster, "t", in_sync));
    for offset in offsets {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(wall_ms(), Some(b"key"), Some(&vec![byte; VALUE_BYTES]), &[]);
        assert_eq!(client.produce("t", 0, batch.build(0, -1).into()), (0, offset));
    }
}

fn first_records(broker: &Broker) -> Bytes {
    broker.client().fetch("t", 0, 0).records.unwrap_or_default()
}

struct SlowConsumer {
    client: Client,
    request_id: i32,
    expected: Bytes,
}

impl SlowConsumer {
    /// The broker must have restarted, so that it reads the segment's file.
    fn begin(broker: &Broker, batch_count: usize) -> SlowConsumer {
        let (mut client, expected) = (broker.client(), first_records(broker));
        assert_eq!(batches(expected.clone()).len(), batch_count);
        let (can_splice, before) = (can_splice(&first_segment(&mut client, "t", 0)), broker.metric(SPLICED));
        let request_id = begin_response(&mut client, &fetch_all("t", 1));
        assert_eq!(broker.metric(SPLICED) > before, can_splice);
        SlowConsumer { client, request_id, expected }
    }

    fn finish(mut self, broker: &Broker) {
        eventually("the old file is freed", || broker.metric("ringlog_trash_bytes") == 0.0);
        let response = self.client.receive::<FetchRequest>(FETCH, self.request_id);
        assert!(
            fetched(&response).next().unwrap().1.records == Some(self.expected),
            "the records have changed"
        );
    }
}

fn restart_only_replica(cluster: &mut Cluster) {
    cluster.take(1).stop();
    cluster.start_again(&[1]);
    leader(cluster, "t", 1);
}

#[test]
fn a_compaction_changes_no_byte_of_the_response() {
    let mut cluster = start(&[1]);
    write(&cluster, 1, 0..7, 7);
    restart_only_replica(&mut cluster);
    let slow = SlowConsumer::begin(cluster.broker(1), 3);
    let compacted = [("cleanup.policy", Some("compact")), ("max.compaction.lag.ms", Some("1"))];
    assert_eq!(cluster.client(1).alter(Resource::Topic, "t", &compacted), 0);
    eventually("one value is left", || first_records(cluster.broker(1)).len() < 2 * VALUE_BYTES);
    slow.finish(cluster.broker(1));
}

#[test]
fn a_truncation_inside_the_segment_changes_no_byte_of_the_response() {
    let mut cluster = start(&[1, 2]);
    write(&cluster, 2, 0..1, 7);
    cluster.take(2).stop();
    write(&cluster, 1, 1..4, 7);
    restart_only_replica(&mut cluster);
    let slow = SlowConsumer::begin(cluster.broker(1), 3);
    cluster.broker(1).signal("STOP");
    cluster.start_again(&[2]);
    eventually("no broker leads", || state(&cluster, 3, "t").0 < 0);
    _ = cluster
        .broker(3)
        .cli(&["cluster", "elect", "--all-topics", "--unclean", "--accept-data-loss"])
        .done();
    cluster.broker(1).signal("CONT");
    write(&cluster, 2, 1..7, 9);
    let segment = first_segment(&mut cluster.client(1), "t", 0);
    eventually("the file has the new leader's records", || {
        std::fs::read(&segment).is_ok_and(|bytes| bytes.get(5 * VALUE_BYTES / 2) == Some(&9))
    });
    slow.finish(cluster.broker(1));
}

#[test]
fn a_patch_changes_no_byte_of_the_response() {
    let mut cluster = start(&[1, 2]);
    write(&cluster, 2, 0..4, 7);
    let segment = first_segment(&mut cluster.client(1), "t", 0);
    cluster.take(1).stop();
    flip(&segment, 5 * VALUE_BYTES as u64 / 2);
    cluster.start_again(&[1]);
    eventually("the damaged replica leads", || {
        cluster.client(1).elect("t", 0..1, 0);
        leader(&cluster, "t", 2) == 1
    });
    let slow = SlowConsumer::begin(cluster.broker(1), 2);
    eventually("the segment is patched", || {
        cluster.client(1).fetch("t", 0, 2);
        cluster.broker(1).stderr().contains(PATCHED)
    });
    slow.finish(cluster.broker(1));
}
