//! What time and size delete, down to the files, and what they leave alone.

use bytes::Bytes;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::files::segments;
use ringlog_tests::requests::{Resource, batch, is_coordinator_coming, topic};
use std::path::Path;

const HOUR_MS: i64 = 3_600_000;
const OUT_OF_RANGE: i16 = 1;
const GROUP: &str = "readers";
const OFFSETS: &str = "__consumer_offsets";
/// Two records fit a segment.
const SEGMENT: (&str, &str) = ("segment.bytes", "1048576");
const VALUE: &[u8] = &[7; 400_000];

/// One shard, which looks every second: a pass goes over all topics.
fn start(data: &Path) -> Broker {
    let start = Start::new(data).shards(1).set("log.retention.check.interval.ms", 1000);
    start.set("offsets.topic.num.partitions", 1).ready()
}

/// Appends this many records of that age, each a batch of its own.
fn append(client: &mut Client, topic: &str, records: usize, age_ms: i64) {
    for _ in 0..records {
        let timestamp = ringlog_platform::clock::wall_ms() - age_ms;
        assert_eq!(client.produce(topic, 0, batch(&[VALUE], timestamp, None)).0, 0);
    }
}

/// Waits until the log starts there, no file of what is before it is left, and those of the full segments behind it
/// are there. The segment that is written to has its file with its first full chunk only.
fn starts_at(broker: &Broker, topic: &str, start: i64, full: &[i64]) {
    let mut client = broker.client();
    let id = client.topic_id(topic);
    eventually("the log starts behind what was deleted", || client.log_start(topic, 0) == start);
    eventually("the files of what was deleted are gone, and no others", || {
        let found = segments(&broker.data, id, 0);
        found.starts_with(full) && found.iter().all(|base| *base >= start)
    });
    if start > 0 {
        assert_eq!(client.fetch(topic, 0, start - 1).error_code, OUT_OF_RANGE);
    }
}

/// Waits until retention has gone over everything that is there now: a topic that is made for it loses its records.
fn a_pass_is_over(broker: &Broker, witness: &str) {
    let mut client = broker.client();
    client.create_topic(witness, 1, &[("retention.ms", "1")]);
    append(&mut client, witness, 1, HOUR_MS);
    eventually("retention deletes an old record", || client.log_start(witness, 0) == 1);
}

#[test]
fn time_deletes_segments_and_their_files() {
    let data = folder();
    let broker = start(data.path());
    let mut client = broker.client();
    client.create_topic("aged", 1, &[("retention.ms", "3600000"), SEGMENT]);
    client.create_topic("all", 1, &[("retention.ms", "3600000"), SEGMENT]);
    client.create_topic("kept", 1, &[("retention.ms", "-1"), SEGMENT]);
    append(&mut client, "kept", 4, 2 * HOUR_MS);
    append(&mut client, "aged", 6, 2 * HOUR_MS);
    append(&mut client, "aged", 3, 0);
    append(&mut client, "all", 5, 2 * HOUR_MS);
    starts_at(&broker, "aged", 6, &[6]);
    // Where all of it is old the segment that is written to goes too, and the next record has the next offset.
    starts_at(&broker, "all", 5, &[]);
    append(&mut client, "all", 1, 0);
    assert_eq!(client.read_all("all", 0, 5).len(), 1);
    assert_eq!(client.read_all("aged", 0, 6).len(), 3);
    a_pass_is_over(&broker, "witness");
    assert_eq!(client.read_all("kept", 0, 0).len(), 4);
    // Retention that is given to a topic later counts from then on.
    assert_eq!(client.alter(Resource::Topic, "kept", &[("retention.ms", Some("3600000"))]), 0);
    starts_at(&broker, "kept", 4, &[]);
    broker.kill();
    let broker = start(data.path());
    starts_at(&broker, "aged", 6, &[6]);
    assert_eq!(broker.client().read_all("aged", 0, 6).len(), 3);
    broker.stop();
}

#[test]
fn size_deletes_the_oldest_segments_and_their_files() {
    let data = folder();
    let broker = start(data.path());
    let mut client = broker.client();
    client.create_topic("t", 1, &[("retention.bytes", "2097152"), ("retention.ms", "-1"), SEGMENT]);
    client.create_topic("kept", 1, &[("retention.bytes", "-1"), ("retention.ms", "-1"), SEGMENT]);
    append(&mut client, "kept", 8, 0);
    append(&mut client, "t", 20, 0);
    // Ten segments of 0.8 MB: the oldest go while what is left is at least as large as was asked for.
    starts_at(&broker, "t", 14, &[14, 16]);
    a_pass_is_over(&broker, "witness");
    assert_eq!(client.log_start("t", 0), 14, "no more than that");
    assert_eq!(client.read_all("t", 0, 14).len(), 6);
    assert_eq!(client.read_all("kept", 0, 0).len(), 8);
    broker.stop();
}

/// As in Kafka, a segment is deleted only if the rest still has `retention.bytes`.
#[test]
fn a_size_of_zero_empties_the_partition_and_any_other_keeps_the_active_segment() {
    let data = folder();
    let broker = start(data.path());
    let mut client = broker.client();
    for (name, bytes) in [("zero", "0"), ("one", "1")] {
        client.create_topic(name, 1, &[("retention.bytes", bytes), ("retention.ms", "-1"), SEGMENT]);
        append(&mut client, name, 3, 0);
    }
    a_pass_is_over(&broker, "witness");
    assert_eq!((client.log_start("zero", 0), client.log_start("one", 0)), (3, 2));
    starts_at(&broker, "zero", 3, &[]);
    assert_eq!(client.produce("zero", 0, batch(&[VALUE], ringlog_platform::clock::wall_ms(), None)), (0, 3));
    starts_at(&broker, "zero", 4, &[]);
    broker.stop();
}

/// One record with a key, an hour old.
fn keyed() -> Bytes {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(ringlog_platform::clock::wall_ms() - HOUR_MS, Some(b"key"), Some(VALUE), &[]);
    Bytes::from(batch.build(0, -1))
}

/// Kafka Streams creates the changelogs of its windows with both policies.
#[test]
fn retention_applies_to_compacted_topics_only_if_they_also_delete() {
    let data = folder();
    let broker = start(data.path());
    let mut client = broker.client();
    let limits =
        [("retention.ms", "1"), ("retention.bytes", "1"), ("min.cleanable.dirty.ratio", "1"), SEGMENT];
    for (name, policy) in [("kept", "compact"), ("both", "compact,delete"), ("either", "delete,compact")] {
        client.create_topic(name, 1, &[&limits[..], &[("cleanup.policy", policy)]].concat());
        (0..6).for_each(|offset| assert_eq!(client.produce(name, 0, keyed()), (0, offset)));
    }
    starts_at(&broker, "both", 6, &[]);
    starts_at(&broker, "either", 6, &[]);
    a_pass_is_over(&broker, "witness");
    assert_eq!((client.log_start("kept", 0), client.read_all("kept", 0, 0).len()), (0, 6));
    let id = client.topic_id("kept");
    eventually("its full segments are all there", || segments(data.path(), id, 0).starts_with(&[0, 2]));
    broker.stop();
}

fn commit_offset(client: &mut Client, offset: i64) {
    let part = OffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(offset);
    let topics = vec![OffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![part])];
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(GROUP)))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics);
    assert_eq!(client.call(&request, 8).topics[0].partitions[0].error_code, 0);
}

fn committed_offset(client: &mut Client) -> i64 {
    let parts = OffsetFetchRequestTopic::default().with_name(topic("t")).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(GROUP)))
        .with_topics(Some(vec![parts]));
    let response = loop {
        let response = client.call(&request, 7);
        if !is_coordinator_coming(response.error_code) {
            break response;
        }
    };
    assert_eq!(response.error_code, 0);
    response.topics[0].partitions[0].committed_offset
}

#[test]
fn group_state_is_never_deleted_by_time_or_size() {
    let data = folder();
    let broker = start(data.path());
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    append(&mut client, "t", 1, 0);
    client.find_coordinator(GROUP);
    commit_offset(&mut client, 1);
    let settings = [
        ("cleanup.policy", Some("delete")),
        ("retention.ms", Some("1")),
        ("retention.bytes", Some("1")),
        ("segment.bytes", Some("1048576")),
    ];
    assert_eq!(client.alter(Resource::Topic, OFFSETS, &settings), 0);
    // What was committed is older than a millisecond when the pass comes that deletes the witness.
    a_pass_is_over(&broker, "first");
    a_pass_is_over(&broker, "second");
    assert_eq!(client.log_start(OFFSETS, 0), 0);
    assert!(!client.read_all(OFFSETS, 0, 0).is_empty());
    broker.kill();
    let broker = start(data.path());
    let mut client = broker.client();
    client.find_coordinator(GROUP);
    assert_eq!(committed_offset(&mut client), 1);
    broker.stop();
}
