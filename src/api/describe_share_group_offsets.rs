//! DescribeShareGroupOffsets (90): the start offsets of share groups, and since version 1 their lag (KIP-1226).

use crate::Api;
use crate::access::{self, Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{group_id, some_text, topic_name};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic as RequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::coordinators::membership::GroupError;
use ringlog_machine::coordinators::share::state::{OffsetsAction, OffsetsRequest, TopicOffsets};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeSet, HashMap, HashSet};

const LAG_SINCE: i16 = 1;

/// One request for each group. Only the first entry of a repeated group counts.
pub fn plan(request: &DescribeShareGroupOffsetsRequest) -> Vec<OffsetsRequest> {
    let mut seen = HashSet::new();
    let groups = request.groups.iter().filter(|group| seen.insert(group.group_id.as_str()));
    let topic = |topic: &RequestTopic| (topic.topic_name.to_string(), topic.partitions.clone());
    let requests = groups.map(|group| OffsetsRequest {
        group: group.group_id.to_string(),
        action: OffsetsAction::Describe(
            group.topics.as_ref().map(|topics| topics.iter().map(topic).collect()),
        ),
    });
    requests.collect()
}

/// The partitions whose high watermarks the response needs.
pub fn lag_partitions<'a>(version: i16, topics: impl Iterator<Item = &'a TopicOffsets>) -> Vec<PartitionKey> {
    let keys = topics.filter(|_| version >= LAG_SINCE).flat_map(|topic| {
        let started = topic.partitions.iter().filter(|it| it.start_offset >= 0);
        started.map(|it| PartitionKey { topic: topic.id, partition: it.index })
    });
    keys.collect::<BTreeSet<_>>().into_iter().collect()
}

/// One group of the response, without the topics that the client may not describe.
pub fn group(
    id: &str,
    result: Result<Vec<TopicOffsets>, GroupError>,
    high_watermark: impl Fn(PartitionKey) -> Option<i64>,
    access: Access<'_>,
) -> ResponseGroup {
    let topics = match result {
        Ok(topics) => topics,
        Err(error) => return refused_group(id, &error),
    };
    let topics = topics.iter().filter(|topic| access.shows(ResourceType::Topic, &topic.name)).map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            ResponsePartition::default()
                .with_partition_index(it.index)
                .with_start_offset(it.start_offset)
                .with_leader_epoch(it.leader_epoch)
                .with_lag(it.lag(high_watermark(PartitionKey { topic: topic.id, partition: it.index })))
        });
        ResponseTopic::default()
            .with_topic_name(topic_name(&topic.name))
            .with_topic_id(topic.id)
            .with_partitions(partitions.collect())
    });
    ResponseGroup::default().with_group_id(group_id(id)).with_topics(topics.collect())
}

pub fn reply(groups: Vec<ResponseGroup>) -> DescribeShareGroupOffsetsResponse {
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}

fn refused_group(id: &str, error: &GroupError) -> ResponseGroup {
    ResponseGroup::default()
        .with_group_id(group_id(id))
        .with_error_code(error.code.0)
        .with_error_message(some_text(error.message.as_deref()))
}

fn refused_topic(topic: &RequestTopic, error: ErrorCode) -> ResponseTopic {
    let refused = ResponsePartition::default().with_start_offset(-1).with_error_code(error.0);
    let partitions =
        topic.partitions.iter().map(|&partition_index| refused.clone().with_partition_index(partition_index));
    ResponseTopic::default().with_topic_name(topic.topic_name.clone()).with_partitions(partitions.collect())
}

impl Api for DescribeShareGroupOffsetsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeShareGroupOffsetsResponse> {
        let mut seen = HashSet::new();
        self.groups.retain(|group| seen.insert(group.group_id.clone()));
        let mut denied = access::remove_denied(
            &mut self.groups,
            |group| scope.access.check_group(&group.group_id),
            |group, error| refused_group(&group.group_id, &error.into()),
        );
        for group in &mut self.groups {
            let Some(topics) = &mut group.topics else { continue };
            let topics = access::remove_denied(
                topics,
                |topic| scope.access.check_topic(&topic.topic_name),
                refused_topic,
            );
            denied.push(ResponseGroup::default().with_group_id(group.group_id.clone()).with_topics(topics));
        }
        Restricted::Partly(reply(denied))
    }

    fn merge(response: &mut DescribeShareGroupOffsetsResponse, denied: DescribeShareGroupOffsetsResponse) {
        let (allowed, refused): (Vec<_>, Vec<_>) =
            denied.groups.into_iter().partition(|group| group.error_code == ErrorCode::NONE.0);
        let mut topics: HashMap<_, _> =
            allowed.into_iter().map(|group| (group.group_id, group.topics)).collect();
        // The error of a group replaces those of its topics.
        for group in response.groups.iter_mut().filter(|group| group.error_code == ErrorCode::NONE.0) {
            group.topics.extend(topics.remove(&group.group_id).unwrap_or_default());
        }
        response.groups.extend(refused);
    }

    fn set_throttle_ms(response: &mut DescribeShareGroupOffsetsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeShareGroupOffsetsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: groups [code topics [partitions [code]]]);
    }
}
