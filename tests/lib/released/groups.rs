//! Consumer groups (KIP-848) and share groups, which releases store from 0.3.0 on.
//!
//! | group | type | topic | state |
//! |---|---|---|---|
//! | `readers` | consumer | `jobs` | a static member with an assignment and a committed offset |
//! | `workers` | share | `jobs` | a member, and accepted, released and rejected records |
//! | `runners` | share | `tasks` | one accepted record for each round |

use super::contents::{Contents, TIMESTAMP, text};
use super::features::{accepted, cli};
use crate::broker::{Broker, eventually};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::requests::{batch, topic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, OffsetCommitRequest, OffsetFetchRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use serde_json::{Value, json};

/// Members get their assignments without delay. Neither members nor locks expire during a test.
pub(super) const SETTINGS: &[&str] = &[
    "group.consumer.assignment.interval.ms=0",
    "group.consumer.max.session.timeout.ms=86400000",
    "group.consumer.session.timeout.ms=86400000",
    "group.share.assignment.interval.ms=0",
    "group.share.min.heartbeat.interval.ms=200",
    "group.share.heartbeat.interval.ms=200",
    "group.share.max.session.timeout.ms=86400000",
    "group.share.session.timeout.ms=86400000",
    "group.share.max.record.lock.duration.ms=3600000",
    "group.share.record.lock.duration.ms=3600000",
];
pub(super) const MEMBER: &str = "member";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
/// How `workers` has acknowledged each record of `jobs`.
const OUTCOMES: [i8; 6] = [ACCEPT, RELEASE, ACCEPT, REJECT, RELEASE, ACCEPT];

fn reader_heartbeat() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("readers").into())
        .with_member_id(text(MEMBER))
        .with_instance_id(Some(text("instance")))
}

fn create_readers(cluster: &Cluster) {
    let mut join = reader_heartbeat()
        .with_rebalance_timeout_ms(600_000)
        .with_subscribed_topic_names(Some(vec![topic("jobs")]))
        .with_topic_partitions(Some(Vec::new()));
    eventually("the reader has the partition", || {
        let response = accepted(cluster, &join, 1, |it| it.error_code);
        join.member_epoch = response.member_epoch;
        response.assignment.is_some_and(|it| !it.topic_partitions.is_empty())
    });
    commit_with_epoch(cluster, "readers", join.member_epoch);
}

/// Commits offset 3 of `jobs` as the group's member. The metadata keep the member's epoch for [`committed_epoch`].
pub(super) fn commit_with_epoch(cluster: &Cluster, group: &str, epoch: i32) {
    let offset = OffsetCommitRequestPartition::default()
        .with_committed_offset(3)
        .with_committed_metadata(Some(text(&epoch.to_string())));
    let offsets = OffsetCommitRequestTopic::default().with_name(topic("jobs")).with_partitions(vec![offset]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text(MEMBER))
        .with_generation_id_or_member_epoch(epoch)
        .with_topics(vec![offsets]);
    accepted(cluster, &commit, 9, |it| it.topics[0].partitions[0].error_code);
}

/// The epoch with which the group's member has committed.
pub(super) fn committed_epoch(cluster: &Cluster, group: &str) -> i32 {
    let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(None);
    let offsets = accepted(cluster, &request, 7, |it| it.error_code);
    let epoch = offsets.topics[0].partitions[0].metadata.as_ref().and_then(|it| it.parse().ok());
    epoch.expect("the metadata hold the epoch")
}

/// Fetches as the member of `workers`, in a new share session. Returns the session's connection, and the offset and
/// delivery count of each acquired record.
fn acquire(cluster: &Cluster) -> (Client, Vec<(i64, i16)>) {
    let jobs = FetchTopic::default().with_topic_id(cluster.client(1).topic_id("jobs"));
    let request = ShareFetchRequest::default()
        .with_group_id(Some(text("workers").into()))
        .with_member_id(Some(text(MEMBER)))
        .with_max_wait_ms(500)
        .with_max_records(100)
        .with_batch_size(100)
        .with_topics(vec![jobs.with_partitions(vec![FetchPartition::default()])]);
    let (mut leader, mut records) = (None, Vec::new());
    eventually("the worker acquires records", || {
        leader = Contents(&cluster.broker(1).address).leader("jobs", 0);
        let Some(leader) = &mut leader else { return false };
        let response = leader.call(&request, 2);
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        for range in partitions.flat_map(|it| &it.acquired_records) {
            records.extend((range.first_offset..=range.last_offset).map(|at| (at, range.delivery_count)));
        }
        !records.is_empty()
    });
    (leader.expect("the leader responded"), records)
}

fn create_workers(cluster: &Cluster) {
    let mut join = ShareGroupHeartbeatRequest::default()
        .with_group_id(text("workers").into())
        .with_member_id(text(MEMBER))
        .with_subscribed_topic_names(Some(vec![topic("jobs")]));
    eventually("the worker has the partition", || {
        let response = accepted(cluster, &join, 1, |it| it.error_code);
        join.member_epoch = response.member_epoch;
        response.assignment.is_some_and(|it| !it.topic_partitions.is_empty())
    });
    let (mut leader, records) = acquire(cluster);
    assert_eq!(records.len(), OUTCOMES.len(), "{records:?}");
    let outcomes = AcknowledgementBatch::default()
        .with_last_offset(OUTCOMES.len() as i64 - 1)
        .with_acknowledge_types(OUTCOMES.into());
    let jobs = AcknowledgeTopic::default()
        .with_topic_id(leader.topic_id("jobs"))
        .with_partitions(vec![AcknowledgePartition::default().with_acknowledgement_batches(vec![outcomes])]);
    let request = ShareAcknowledgeRequest::default()
        .with_group_id(Some(join.group_id))
        .with_member_id(Some(join.member_id))
        .with_share_session_epoch(1)
        .with_topics(vec![jobs]);
    let response = leader.call(&request, 2);
    assert!(response.error_code == 0 && response.responses[0].partitions[0].error_code == 0, "{response:?}");
}

/// Creates the groups and their topics.
pub(super) fn create(cluster: &Cluster) {
    let broker = cluster.broker(1);
    let contents = Contents(&broker.address);
    for (name, group) in [("jobs", "workers"), ("tasks", "runners")] {
        contents.create_topic(name, 1, &[]);
        cli(broker, &format!("group config set {group} share.auto.offset.reset=earliest"), "");
    }
    contents.produce("jobs", 0, &batch(&OUTCOMES.map(|_| &b"job"[..]), TIMESTAMP, None));
    broker.client().find_coordinator("readers");
    cluster.agreed();
    create_readers(cluster);
    create_workers(cluster);
}

/// Passes one record through `runners`, which must not receive those of earlier rounds again.
pub(super) fn write(cluster: &Cluster, round: i32) {
    let (broker, value) = (cluster.broker(1), format!("task {round}"));
    Contents(&broker.address).produce("tasks", 0, &batch(&[value.as_bytes()], TIMESTAMP, None));
    let printed = cli(broker, "consume tasks --share-group runners --exit-at-end", "").out;
    let mut delivered: Vec<&str> = printed.lines().collect();
    // A change of leader can repeat a delivery.
    delivered.dedup();
    assert_eq!(delivered, [value]);
}

pub(super) fn describe(broker: &Broker, group: &str) -> Value {
    cli(broker, &format!("group describe {group} --json"), "").json()["groups"][0].take()
}

/// Checks the part of the state that a backup holds too: offsets and settings.
pub(super) fn verify_offsets(broker: &Broker) {
    for (group, offset) in [("readers", 3), ("workers", 1)] {
        eventually(&format!("{group} is at offset {offset}"), || {
            describe(broker, group)["partitions"][0]["committed_offset"] == offset
        });
    }
    assert!(cli(broker, "group config get workers --json", "").out.contains("\"earliest\""));
}

/// Checks that `readers` and `workers` are as [`create`] left them.
pub(super) fn verify(cluster: &Cluster) {
    verify_offsets(cluster.broker(1));
    for (group, kind, lag) in [("readers", "consumer", 3), ("workers", "share", 2)] {
        eventually(&format!("{group} is a {kind} group with its member and a lag of {lag}"), || {
            let found = describe(cluster.broker(1), group);
            found["type"] == kind
                && found["lag"] == lag
                && found["partitions"][0]["member_ids"] == json!([MEMBER])
        });
    }
}

/// Both members continue without joining again. The worker receives only the records that it has released.
pub(super) fn resume(cluster: &Cluster) {
    let heartbeat = reader_heartbeat().with_member_epoch(committed_epoch(cluster, "readers"));
    accepted(cluster, &heartbeat, 1, |it| it.error_code);
    assert_eq!(acquire(cluster).1, [(1, 2), (4, 2)], "offsets and delivery counts");
}
