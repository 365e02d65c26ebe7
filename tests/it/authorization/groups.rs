//! The ACLs of consumer groups, share groups, and offsets that are addressed by topic id.

use super::*;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use uuid::Uuid;

const UNKNOWN_TOPIC_ID: i16 = 100;

pub(super) fn join_consumer(group: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(topics.iter().map(|name| topic(name)).collect()))
        .with_topic_partitions(Some(Vec::new()))
}

pub(super) fn join_share(group: &str, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text("m"))
        .with_subscribed_topic_names(Some(topics.iter().map(|name| topic(name)).collect()))
}

pub(super) fn describe_offsets(group: &str, topics: Option<&[&str]>) -> DescribeShareGroupOffsetsRequest {
    let of = |name: &&str| {
        DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic(name)).with_partitions(vec![0])
    };
    let group = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(text(group).into())
        .with_topics(topics.map(|topics| topics.iter().map(of).collect()));
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
}

pub(super) fn alter_offsets(group: &str, topics: &[&str], offset: i64) -> AlterShareGroupOffsetsRequest {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(offset);
    let of = |name: &&str| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic(name))
            .with_partitions(vec![partition.clone()])
    };
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(text(group).into())
        .with_topics(topics.iter().map(of).collect())
}

pub(super) fn delete_offsets(group: &str, topics: &[&str]) -> DeleteShareGroupOffsetsRequest {
    let of = |name: &&str| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic(name));
    DeleteShareGroupOffsetsRequest::default()
        .with_group_id(text(group).into())
        .with_topics(topics.iter().map(of).collect())
}

/// Alice may read every group and the topic `a`, but not `b`. The group `classic` has offset 1 in both.
fn start() -> (Secured, Client) {
    let mut secured = Secured::start(&["a", "b"]);
    secured.commit("classic", &["a", "b"]);
    secured.allow("alice", Read, on_group("*"));
    secured.allow("alice", Read, on_topic("a"));
    let alice = secured.login("alice");
    (secured, alice)
}

/// Repeats a join until the member has partitions. Returns their topics.
fn assigned(client: &mut Client, join: &ConsumerGroupHeartbeatRequest) -> Vec<Uuid> {
    let mut ids = Vec::new();
    eventually("the member has partitions", || {
        let response = client.call(join, 1);
        assert_eq!(response.error_code, 0, "{response:?}");
        ids.extend(response.assignment.iter().flat_map(|it| &it.topic_partitions).map(|it| it.topic_id));
        !ids.is_empty()
    });
    ids
}

#[test]
fn a_forbidden_topic_fails_a_subscription_and_does_not_match_a_pattern() {
    let (mut secured, mut alice) = start();
    for other in ["b", "missing"] {
        assert_eq!(codes(&alice.call(&join_consumer("c", &["a", other]), 1)), [TOPIC_DENIED]);
        assert_eq!(codes(&alice.call(&join_share("s", &["a", other]), 1)), [TOPIC_DENIED]);
    }
    let by_pattern = join_consumer("c", &[]).with_subscribed_topic_regex(Some(text("a|b")));
    assert_eq!(assigned(&mut alice, &by_pattern), [secured.admin.topic_id("a")]);
}

#[test]
fn a_description_with_a_forbidden_topic_fails_as_a_whole() {
    let (mut secured, mut alice) = start();
    assigned(&mut secured.admin, &join_consumer("c", &["a", "b"]));
    eventually("the share member has partitions", || {
        secured
            .admin
            .call(&join_share("s", &["a", "b"]), 1)
            .assignment
            .is_some_and(|it| !it.topic_partitions.is_empty())
    });
    let consumer = ConsumerGroupDescribeRequest::default()
        .with_group_ids(vec![text("c").into()])
        .with_include_authorized_operations(true);
    let share = ShareGroupDescribeRequest::default().with_group_ids(vec![text("s").into()]);
    let mut describe = |version| {
        let (consumer, share) =
            (alice.call(&consumer, version).groups.remove(0), alice.call(&share, 1).groups.remove(0));
        (
            [consumer.error_code, share.error_code],
            consumer.members.len() + share.members.len(),
            consumer.authorized_operations,
        )
    };
    assert_eq!(describe(1), ([TOPIC_DENIED; 2], 0, i32::MIN));
    secured.allow("alice", Describe, on_topic("b"));
    assert_eq!([0, 1].map(describe), [([0; 2], 2, bits(&[Read, Describe])); 2]);
}

#[test]
fn share_offsets_change_and_appear_only_for_allowed_topics() {
    let (mut secured, mut alice) = start();
    for _ in 0..3 {
        secured.admin.produce("a", 0, record(b"x"));
    }
    let offsets_and_lag = |client: &mut Client| {
        let topics = client.call(&describe_offsets("s", None), 1).groups.remove(0).topics;
        let mut found: Vec<_> = topics
            .iter()
            .map(|it| (it.topic_name.to_string(), it.partitions[0].start_offset, it.partitions[0].lag))
            .collect();
        found.sort();
        found
    };
    assert_eq!(codes(&secured.admin.call(&alter_offsets("s", &["a", "b"], 0), 0)), [0; 0]);
    assert_eq!(codes(&alice.call(&alter_offsets("s", &["b", "a"], 1), 0)), [TOPIC_DENIED]);
    assert_eq!(offsets_and_lag(&mut alice), [("a".into(), 1, 2)]);
    let named = alice.call(&describe_offsets("s", Some(&["b", "a"])), 0);
    assert_eq!((named.groups[0].topics.len(), codes(&named)), (2, vec![TOPIC_DENIED]));

    let delete = delete_offsets("s", &["a", "b"]);
    assert_eq!(codes(&alice.call(&delete, 0)), [GROUP_DENIED]);
    secured.allow("alice", Delete, on_group("s"));
    assert_eq!(codes(&alice.call(&delete, 0)), [TOPIC_DENIED]);
    assert_eq!(offsets_and_lag(&mut secured.admin), [("b".into(), 0, 0)]);
}

#[test]
fn a_topic_id_is_authorized_by_the_topics_name() {
    let (mut secured, mut alice) = start();
    let ids @ [a, b, unknown] = [secured.admin.topic_id("a"), secured.admin.topic_id("b"), Uuid::max()];
    let mut request = commit("classic", &[""; 3], 7);
    request.topics.iter_mut().zip(ids).for_each(|(topic, id)| topic.topic_id = id);
    let results: Vec<_> =
        alice.call(&request, 10).topics.iter().map(|it| (it.topic_id, it.partitions[0].error_code)).collect();
    assert_eq!(results, [(a, 0), (b, TOPIC_DENIED), (unknown, UNKNOWN_TOPIC_ID)]);

    let mut fetch = |ids: Option<[Uuid; 3]>| -> Vec<_> {
        let of = |id| OffsetFetchRequestTopics::default().with_topic_id(id).with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(text("classic").into())
            .with_topics(ids.map(|ids| ids.map(of).into()));
        let request = OffsetFetchRequest::default().with_groups(vec![group]);
        let topics = alice.call(&request, 10).groups.remove(0).topics;
        topics
            .iter()
            .map(|it| (it.topic_id, it.partitions[0].committed_offset, it.partitions[0].error_code))
            .collect()
    };
    assert_eq!(fetch(None), [(a, 7, 0)]);
    assert_eq!(fetch(Some(ids)), [(a, 7, 0), (b, -1, TOPIC_DENIED), (unknown, -1, UNKNOWN_TOPIC_ID)]);
    assert_eq!(secured.admin.alter(Resource::Broker, "", &[(MODE, Some("off"))]), 0);
    assert_eq!(fetch(Some(ids)), [(a, 7, 0), (b, 1, 0), (unknown, -1, UNKNOWN_TOPIC_ID)]);
}
