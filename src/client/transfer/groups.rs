//! Kafka's requests for groups and their offsets.

use kafka_protocol::messages::ListConfigResourcesRequest;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest};

use super::cluster::{in_order, item};
use super::partitions::{by_topic, key};
use crate::kafka::error::Result;
use crate::kafka::{self, Client, caps, check, share_offsets, wire_text};
use ringlog_transfer::contract::Reply;
use ringlog_transfer::contract::kafka::{GroupOffset, ListedGroup, TopicPartition};

/// The first version of OffsetFetch with `require_stable`, from Kafka 2.5.
const STABLE_OFFSET_FETCH: i16 = 7;

pub(super) fn list(client: &mut Client, node: i32) -> Result<Reply> {
    let response = client.call_node(node, &ListGroupsRequest::default(), caps::ANY)?;
    check(response.error_code, || format!("groups of broker {node}"), None)?;
    let groups = response.groups.iter().map(|group| ListedGroup {
        name: group.group_id.to_string(),
        protocol_type: group.protocol_type.to_string(),
    });
    Ok(Reply::Groups(groups.collect()))
}

pub(super) fn list_configured(client: &mut Client) -> Result<Reply> {
    if !client.highest::<ListConfigResourcesRequest>().is_ok_and(|version| version >= 1) {
        return Ok(Reply::Groups(Vec::new()));
    }
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![crate::settings::GROUP]);
    let response = client.call_any(&request, caps::ANY)?;
    check(response.error_code, || "the groups that have settings".to_owned(), None)?;
    let groups = response
        .config_resources
        .iter()
        .map(|it| ListedGroup { name: it.resource_name.to_string(), protocol_type: String::new() });
    Ok(Reply::Groups(groups.collect()))
}

pub(super) fn committed(client: &mut Client, group: &str, require_stable: bool) -> Result<Reply> {
    let peer = client.coordinator(group)?;
    let version = client.connection(&peer)?.version::<OffsetFetchRequest>(caps::OFFSET_FETCH)?;
    let request = OffsetFetchRequest::default()
        .with_group_id(wire_text(group).into())
        .with_topics(None)
        .with_require_stable(require_stable && version >= STABLE_OFFSET_FETCH);
    let response = client.call_peer(&peer, &request, version)?;
    let what = || format!("offsets of group `{group}`");
    check(response.error_code, what, None)?;
    let mut offsets = Vec::new();
    for topic in response.topics {
        for it in topic.partitions {
            check(it.error_code, what, None)?;
            offsets.extend((it.committed_offset >= 0).then(|| GroupOffset {
                at: TopicPartition { topic: topic.name.as_str().into(), partition: it.partition_index },
                offset: it.committed_offset,
                metadata: it.metadata.unwrap_or_default().to_string(),
            }));
        }
    }
    Ok(Reply::GroupOffsets(offsets))
}

pub(super) fn commit(client: &mut Client, group: &str, offsets: &[GroupOffset]) -> Result<Reply> {
    let topics = by_topic(offsets.iter().map(|it| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(it.at.partition)
            .with_committed_offset(it.offset)
            .with_committed_leader_epoch(-1)
            .with_committed_metadata(Some(wire_text(&it.metadata)));
        (&it.at, partition)
    }));
    let topics =
        topics.map(|(name, list)| OffsetCommitRequestTopic::default().with_name(name).with_partitions(list));
    let request = OffsetCommitRequest::default()
        .with_group_id(wire_text(group).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect());
    let response = client.call_coordinator(group, &request, caps::OFFSET_COMMIT)?;
    let results = response.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| ((topic.name.as_str(), it.partition_index), item(it.error_code, None)))
    });
    in_order(offsets.iter().map(|it| key(&it.at)), results).map(Reply::Altered)
}

pub(super) fn start_offsets(client: &mut Client, group: &str) -> Result<Reply> {
    let offsets = share_offsets::describe(client, group)?.into_iter().map(|(at, offset)| GroupOffset {
        at: TopicPartition { topic: at.topic.into(), partition: at.partition },
        offset: offset.start,
        metadata: String::new(),
    });
    Ok(Reply::GroupOffsets(offsets.collect()))
}

pub(super) fn set_start(client: &mut Client, group: &str, offsets: &[GroupOffset]) -> Result<Reply> {
    let starts =
        offsets.iter().map(|it| (kafka::TopicPartition::new(&it.at.topic, it.at.partition), it.offset));
    let request = share_offsets::alter_request(group, &starts.collect());
    let response = client.call_coordinator(group, &request, caps::ANY)?;
    check(response.error_code, || format!("group `{group}`"), response.error_message.as_ref())?;
    let results = response.responses.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            ((topic.topic_name.as_str(), it.partition_index), item(it.error_code, it.error_message.as_ref()))
        })
    });
    in_order(offsets.iter().map(|it| key(&it.at)), results).map(Reply::Altered)
}
