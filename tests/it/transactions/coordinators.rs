//! What coordinators write, what their markers do to a log, and how they recover from a failed append.

use super::producer::{Brokers, Producer, list, text};
use super::{ABORT, COMMIT, start, wait_committed};
use kafka_protocol::messages::*;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::{peek, records_of};
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::files::{files, partition_folder};
use ringlog_tests::requests::{PRODUCE, Resource, batch, produce, produced};
use std::path::Path;

/// A broker with one shard, and one coordinator of each kind.
pub(super) fn single(data: &Path) -> Start {
    let start = Start::new(data).shards(1).set("transaction.state.log.num.partitions", 1);
    start.set("offsets.topic.num.partitions", 1)
}

#[test]
fn a_fenced_producer_cannot_write_outside_of_a_transaction_even_after_a_restart() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let fenced = Producer::init(&mut client, "x");
    fenced.write(&mut client, 0, "aborted");
    let successor = Producer::init(&mut client, "x");
    let write = |client: &mut Client, epoch, sequence| {
        let records = batch(&[b"plain"], wall_ms(), Some((fenced.id.0, epoch, sequence)));
        client.retry(&produce(-1, &[("t", 0, records)]), PRODUCE, |it| produced(it)[0].0).0
    };
    let check = |client: &mut Client| {
        assert_eq!(write(client, fenced.epoch, 1), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(write(client, fenced.epoch, 0), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(write(client, fenced.epoch + 1, i32::MAX), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    };
    check(&mut client);
    broker.kill();
    let (broker, mut client) = start(data.path());
    check(&mut client);
    broker.stop();
    let (_broker, mut client) = start(data.path());
    check(&mut client);
    assert_eq!(write(&mut client, successor.epoch, 0), ErrorCode::NONE);
}

#[test]
fn the_partitions_of_one_produce_request_share_their_state_records() {
    const PARTITIONS: usize = 500;
    let data = folder();
    let broker = single(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS as i32, &[]);
    let mut producer = Producer::init(&mut client, "x");
    let mut request = producer.produce(0, "a");
    let parts = &mut request.topic_data[0].partition_data;
    *parts = (0..PARTITIONS).map(|index| parts[0].clone().with_index(index as i32)).collect();
    let worst = client.retry(&request, PRODUCE, |it| produced(it).iter().max().unwrap().0).0;
    assert_eq!(worst, ErrorCode::NONE);
    let bytes: usize = client.read_all(TRANSACTION_TOPIC, 0, 0).iter().map(|it| it.bytes.len()).sum();
    assert!(bytes < 50_000, "{bytes} bytes of state");
    broker.kill();

    let broker = single(data.path()).ready();
    producer.end(&mut broker.client(), COMMIT);
    wait_committed(&broker, &["a"; PARTITIONS]);
}

fn commit_offset(client: &mut Client, producer: &Producer, group: &str, offset: i64) {
    client.find_coordinator(group);
    let request = producer.offset_commit(group, &["t"], offset);
    assert_eq!(client.retry(&request, 5, |it| it.topics[0].partitions[0].error_code).0, ErrorCode::NONE);
}

fn offset_of(client: &mut Client, group: &str) -> Option<i64> {
    let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(None);
    Some(client.retry(&request, 7, |it| it.error_code).1.topics.first()?.partitions[0].committed_offset)
}

#[test]
fn coordinators_whose_appends_fail_continue_once_their_logs_are_readable() {
    let data = folder();
    let broker = single(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "a");
    commit_offset(&mut client, &producer, "g", 7);
    broker.stop();

    let broker = single(data.path()).ready();
    let mut client = broker.client();
    assert_eq!((list(&mut client).transaction_states.len(), offset_of(&mut client, "g")), (1, None));
    // Both have loaded. The first append to each log reads its last block.
    let segments = [TRANSACTION_TOPIC, OFFSETS_TOPIC].map(|topic| {
        let id = client.topic_id(topic);
        let file = files(&partition_folder(data.path(), id, 0), "log").remove(0);
        std::fs::rename(&file, data.path().join(topic)).unwrap();
        (id, data.path().join(topic), file)
    });
    let failed = client.call(&producer.end_request(COMMIT), 5).error_code;
    assert_eq!(ErrorCode(failed), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    for (id, aside, file) in segments {
        eventually("the log is offline", || {
            broker.stderr().lines().any(|it| it.contains("last block") && it.contains(&id.to_string()))
        });
        std::fs::rename(aside, file).unwrap();
    }
    producer.end(&mut client, COMMIT);
    eventually("the offset takes effect", || offset_of(&mut client, "g") == Some(7));
    producer.write(&mut client, 0, "b");
    producer.end(&mut client, COMMIT);
    wait_committed(&broker, &["a", "b"]);
}

#[test]
fn a_group_coordinator_reloads_after_a_failed_append_once_its_log_is_readable() {
    let join = |member: &str| {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(text("q").into())
            .with_member_id(text(member))
            .with_subscribed_topic_names(Some(vec![text("t").into()]))
    };
    let members = |client: &mut Client| -> Vec<String> {
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text("q").into()]);
        let (_, response) = client.retry(&request, 1, |it| it.groups[0].error_code);
        response.groups[0].members.iter().map(|it| it.member_id.to_string()).collect()
    };
    let data = folder();
    let broker = single(data.path()).ready();
    let mut client = broker.client();
    client.find_coordinator("q");
    assert_eq!(client.retry(&join("before"), 1, |it| it.error_code).0, ErrorCode::NONE);
    broker.stop();

    let broker = single(data.path()).ready();
    let mut client = broker.client();
    assert_eq!(members(&mut client), ["before"]);
    let file = files(&partition_folder(data.path(), client.topic_id(OFFSETS_TOPIC), 0), "log").remove(0);
    let aside = data.path().join("aside");
    std::fs::rename(&file, &aside).unwrap();
    assert_eq!(ErrorCode(client.call(&join("failed"), 1).error_code), ErrorCode::NOT_COORDINATOR);
    eventually("the log is still offline when the reload is due", || {
        broker.stderr().lines().filter(|it| it.contains("last block")).count() >= 3
    });
    std::fs::rename(aside, file).unwrap();
    assert_eq!(client.retry(&join("after"), 1, |it| it.error_code).0, ErrorCode::NONE);
    assert_eq!(members(&mut client), ["after", "before"]);
}

/// The markers, values and tombstones that a group coordinator has to load.
fn to_load(client: &mut Client) -> [usize; 3] {
    let mut counts = [0; 3];
    for stored in client.read_all(OFFSETS_TOPIC, 0, 0) {
        let is_marker = peek(&stored.bytes).unwrap().is_control();
        for record in &records_of(&stored.bytes, 1 << 20).unwrap() {
            counts[if is_marker { 0 } else { 1 + usize::from(record.unwrap().value.is_none()) }] += 1;
        }
    }
    counts
}

#[test]
fn markers_leave_the_offsets_topic_long_before_its_tombstones() {
    let data = folder();
    let start = || single(data.path()).set("log.cleaner.backoff.ms", 100).ready();
    let broker = start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "x");
    for offset in 0..20 {
        commit_offset(&mut client, &producer, if offset == 0 { "deleted" } else { "g" }, offset);
        producer.end(&mut client, if offset % 2 == 0 { COMMIT } else { ABORT });
    }
    // This waits for the last marker.
    Producer::init(&mut client, "x");
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![text("deleted").into()]);
    assert_eq!(client.call(&delete, 2).results[0].error_code, 0);
    let [markers, _, tombstones] = to_load(&mut client);
    assert!(markers >= 20 && tombstones > 0);

    assert_eq!(client.alter(Resource::Topic, OFFSETS_TOPIC, &[("max.compaction.lag.ms", Some("1"))]), 0);
    eventually("the markers are removed", || to_load(&mut client) == [0, 1, tombstones]);
    broker.stop();
    let broker = start();
    let mut client = broker.client();
    assert_eq!(["g", "deleted"].map(|group| offset_of(&mut client, group)), [Some(18), None]);
    assert_eq!(to_load(&mut client), [0, 1, tombstones]);
    assert_eq!(client.alter(Resource::Topic, OFFSETS_TOPIC, &[("delete.retention.ms", Some("0"))]), 0);
    eventually("the tombstones expire", || to_load(&mut client) == [0, 1, 0]);
}
