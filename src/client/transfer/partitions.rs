//! Kafka's requests for leaders, records and offsets.

use std::collections::{BTreeMap, HashMap};

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest, OffsetForLeaderEpochRequest,
    TopicName,
};
use uuid::Uuid;

use super::cluster::{in_order, malformed};
use crate::kafka::error::Result;
use crate::kafka::offsets::{EARLIEST, LATEST};
use crate::kafka::{Client, caps, check, topic_name};
use ringlog_machine::base::error::ErrorCode;
use ringlog_transfer::contract::Reply;
use ringlog_transfer::contract::kafka::{
    EpochEnd, EpochQuery, Fetch, Fetched, ListOffsets, Metadata, PartitionMetadata, PerPartition, Position,
    TopicMetadata, TopicPartition,
};

const CONSUMER: BrokerId = BrokerId(-1);
/// Brokers without this version of Metadata can report stale leader epochs.
const RELIABLE_EPOCHS: i16 = 9;

pub fn metadata(client: &mut Client, names: Option<&[String]>) -> Result<Metadata> {
    let wanted = |name: &String| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    let request = MetadataRequest::default()
        .with_topics(names.map(|names| names.iter().map(wanted).collect()))
        .with_allow_auto_topic_creation(false);
    let response = client.call_any(&request, caps::ANY)?;
    let has_epochs = client.highest::<MetadataRequest>()? >= RELIABLE_EPOCHS;
    Ok(Metadata {
        cluster_id: response.cluster_id.unwrap_or_default().to_string(),
        brokers: response.brokers.iter().map(|broker| broker.node_id.0).collect(),
        topics: response
            .topics
            .into_iter()
            .map(|it| topic_metadata(it, has_epochs))
            .collect::<Result<_>>()?,
    })
}

fn topic_metadata(topic: MetadataResponseTopic, has_epochs: bool) -> Result<TopicMetadata> {
    let name = topic.name.unwrap_or_default().to_string();
    let mut partitions =
        vec![PartitionMetadata { leader: None, leader_epoch: -1, replicas: 0 }; topic.partitions.len()];
    for it in topic.partitions {
        let slot = usize::try_from(it.partition_index).ok().and_then(|index| partitions.get_mut(index));
        *slot.ok_or_else(|| malformed(format!("topic `{name}` lacks a partition")))? = PartitionMetadata {
            leader: (it.leader_id.0 >= 0).then_some(it.leader_id.0),
            leader_epoch: if has_epochs { it.leader_epoch } else { -1 },
            replicas: it.replica_nodes.len(),
        };
    }
    let error = ErrorCode(topic.error_code);
    Ok(TopicMetadata { name, id: topic.topic_id, error, is_internal: topic.is_internal, partitions })
}

pub(super) fn fetch(client: &mut Client, node: i32, fetch: &Fetch) -> Result<Reply> {
    // A topic may occur several times, because the order decides which partitions fill the response.
    let topics = fetch.partitions.chunk_by(|a, b| a.at.topic == b.at.topic).map(|run| {
        let partitions = run.iter().map(|it| {
            FetchPartition::default()
                .with_partition(it.at.partition)
                .with_current_leader_epoch(it.current_leader_epoch)
                .with_fetch_offset(it.offset)
                .with_partition_max_bytes(it.max_bytes)
        });
        let topic = FetchTopic::default().with_topic(topic_name(&run[0].at.topic));
        topic.with_topic_id(run[0].topic_id).with_partitions(partitions.collect())
    });
    let request = FetchRequest::default()
        .with_max_wait_ms(fetch.max_wait_ms)
        .with_min_bytes(1)
        .with_isolation_level(fetch.read_committed.into())
        .with_max_bytes(fetch.max_bytes)
        .with_topics(topics.collect());
    let cap = caps::fetch(&request);
    let timeout_ms = client.silence_ms() + u64::try_from(fetch.max_wait_ms).unwrap_or(0);
    let peer = client.peer_of(node)?;
    let response = client.connection(&peer)?.call(&request, cap, timeout_ms);
    let response = response.inspect_err(|error| client.drop_if_broken(&peer, error))?;
    client.connection(&peer)?.throttle(response.throttle_time_ms);
    check(response.error_code, || format!("fetch from broker {node}"), None)?;
    Ok(Reply::Fetch(fetched(fetch, &response)))
}

fn fetched(fetch: &Fetch, response: &FetchResponse) -> PerPartition<Fetched> {
    // Depending on the version, a topic has either an id or a name.
    let mut found = HashMap::new();
    for topic in &response.responses {
        found.extend(
            topic
                .partitions
                .iter()
                .map(|it| ((topic.topic_id, topic.topic.as_str(), it.partition_index), it)),
        );
    }
    let results = fetch.partitions.iter().map(|wanted| {
        let by_name = || found.get(&(Uuid::nil(), &*wanted.at.topic, wanted.at.partition));
        let it = found.get(&(wanted.topic_id, "", wanted.at.partition)).or_else(by_name);
        let it = it.ok_or(ErrorCode::THROTTLING_QUOTA_EXCEEDED)?;
        let aborted = it.aborted_transactions.iter().flatten();
        let fetched = Fetched {
            log_start: it.log_start_offset,
            last_stable: it.last_stable_offset,
            high_watermark: it.high_watermark,
            aborted: aborted.map(|it| (it.producer_id.0, it.first_offset)).collect(),
            records: it.records.clone().unwrap_or_default(),
        };
        unless(it.error_code, fetched)
    });
    results.collect()
}

pub(super) fn list_offsets(client: &mut Client, node: i32, list: &ListOffsets) -> Result<Reply> {
    let timestamp = if list.position == Position::LogStart { EARLIEST } else { LATEST };
    offsets_at(client, node, &list.partitions, timestamp, list.position == Position::LastStable)
        .map(Reply::Offsets)
}

/// ListOffsets for partitions with their current leader epochs.
pub fn offsets_at(
    client: &mut Client,
    node: i32,
    partitions: &[(TopicPartition, i32)],
    timestamp: i64,
    read_committed: bool,
) -> Result<PerPartition<i64>> {
    let topics = by_topic(partitions.iter().map(|(at, epoch)| {
        let wanted = ListOffsetsPartition::default().with_partition_index(at.partition);
        (at, wanted.with_current_leader_epoch(*epoch).with_timestamp(timestamp))
    }));
    let topics = topics.map(|(name, list)| ListOffsetsTopic::default().with_name(name).with_partitions(list));
    let request = ListOffsetsRequest::default()
        .with_replica_id(CONSUMER)
        .with_isolation_level(read_committed.into())
        .with_topics(topics.collect());
    let response = client.call_node(node, &request, caps::LIST_OFFSETS)?;
    let results = response.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| ((topic.name.as_str(), it.partition_index), unless(it.error_code, it.offset)))
    });
    in_order(partitions.iter().map(|(at, _)| key(at)), results)
}

pub(super) fn epoch_ends(client: &mut Client, node: i32, queries: &[EpochQuery]) -> Result<Reply> {
    let topics = by_topic(queries.iter().map(|it| {
        let wanted = OffsetForLeaderPartition::default().with_partition(it.at.partition);
        (&it.at, wanted.with_current_leader_epoch(it.current_leader_epoch).with_leader_epoch(it.leader_epoch))
    }));
    let topics =
        topics.map(|(name, list)| OffsetForLeaderTopic::default().with_topic(name).with_partitions(list));
    let request =
        OffsetForLeaderEpochRequest::default().with_replica_id(CONSUMER).with_topics(topics.collect());
    let response = client.call_node(node, &request, caps::ANY)?;
    let results = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            let end = EpochEnd { leader_epoch: it.leader_epoch, end_offset: it.end_offset };
            ((topic.topic.as_str(), it.partition), unless(it.error_code, end))
        })
    });
    in_order(queries.iter().map(|it| key(&it.at)), results).map(Reply::EpochEnds)
}

/// Groups the partitions of a request.
pub(super) fn by_topic<'a, T>(
    partitions: impl Iterator<Item = (&'a TopicPartition, T)>,
) -> impl Iterator<Item = (TopicName, Vec<T>)> {
    let mut topics: BTreeMap<&str, Vec<T>> = BTreeMap::new();
    partitions.for_each(|(at, item)| topics.entry(&at.topic).or_default().push(item));
    topics.into_iter().map(|(name, items)| (topic_name(name), items))
}

pub(super) fn key(at: &TopicPartition) -> (&str, i32) {
    (&at.topic, at.partition)
}

fn unless<T>(error_code: i16, value: T) -> std::result::Result<T, ErrorCode> {
    if error_code == 0 { Ok(value) } else { Err(ErrorCode(error_code)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use ringlog_transfer::contract::kafka;

    #[test]
    fn fetch_results_follow_the_request_whether_topics_have_names_or_ids() {
        let topic_id = Uuid::from_u128(7);
        let partitions = [2, 1, 0].map(|partition| {
            let at = TopicPartition { topic: "t".into(), partition };
            kafka::FetchPartition { at, topic_id, current_leader_epoch: -1, offset: 0, max_bytes: 1 }
        });
        let fetch =
            Fetch { max_wait_ms: 0, max_bytes: 1, read_committed: false, partitions: partitions.into() };
        let data = [0, 2].map(|index| {
            PartitionData::default().with_partition_index(index).with_high_watermark(index.into())
        });
        let topic = FetchableTopicResponse::default().with_partitions(data.into());
        for topic in [topic.clone().with_topic(topic_name("t")), topic.with_topic_id(topic_id)] {
            let results = fetched(&fetch, &FetchResponse::default().with_responses(vec![topic]));
            let ends: Vec<_> = results.into_iter().map(|it| it.map(|it| it.high_watermark)).collect();
            assert_eq!(ends, [Ok(2), Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED), Ok(0)]);
        }
    }
}
