//! The start offsets of share groups. Every function retries.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
};

use super::error::Result;
use super::offsets::Offsets;
use super::{Client, TopicPartition, caps, check, topic_name, wire_text};

/// A share group's progress in one partition.
#[derive(Clone, Copy, Debug)]
pub struct ShareOffset {
    /// All records below it are finished.
    pub start: i64,
    /// The unfinished records, if the broker knows their number.
    pub lag: Option<i64>,
}

/// The partitions in which the group has a start offset.
pub fn describe(client: &mut Client, group: &str) -> Result<BTreeMap<TopicPartition, ShareOffset>> {
    let wanted = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(wire_text(group).into());
    let mut request = DescribeShareGroupOffsetsRequest::default();
    request.groups.push(wanted.with_topics(None));
    client.retry(|client| {
        let mut offsets = BTreeMap::new();
        for found in client.call_coordinator(group, &request, caps::ANY)?.groups {
            check(found.error_code, || format!("offsets of group `{group}`"), found.error_message.as_ref())?;
            for topic in found.topics {
                for partition in topic.partitions {
                    let at = TopicPartition::new(&topic.topic_name, partition.partition_index);
                    let what = || format!("offset of group `{group}` in {at}");
                    check(partition.error_code, what, partition.error_message.as_ref())?;
                    if partition.start_offset >= 0 {
                        let lag = (partition.lag >= 0).then_some(partition.lag);
                        offsets.insert(at, ShareOffset { start: partition.start_offset, lag });
                    }
                }
            }
        }
        Ok(offsets)
    })
}

/// The request of [`alter`].
pub fn alter_request(group: &str, offsets: &Offsets) -> AlterShareGroupOffsetsRequest {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (at, offset) in offsets {
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(at.partition);
        topics.entry(&at.topic).or_default().push(partition.with_start_offset(*offset));
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic_name(name))
            .with_partitions(partitions)
    });
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(wire_text(group).into())
        .with_topics(topics.collect())
}

/// Sets start offsets. Every record from there on is delivered again.
pub fn alter(client: &mut Client, group: &str, offsets: &Offsets) -> Result<()> {
    let request = alter_request(group, offsets);
    client.retry(|client| {
        let response = client.call_coordinator(group, &request, caps::ANY)?;
        check(response.error_code, || format!("group `{group}`"), response.error_message.as_ref())?;
        for topic in response.responses {
            for partition in topic.partitions {
                let what = || format!("reset of {}-{}", topic.topic_name.as_str(), partition.partition_index);
                check(partition.error_code, what, partition.error_message.as_ref())?;
            }
        }
        Ok(())
    })
}

/// Deletes the group's state in these topics.
pub fn delete(client: &mut Client, group: &str, topics: &[String]) -> Result<()> {
    let topics = topics
        .iter()
        .map(|name| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)));
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(wire_text(group).into())
        .with_topics(topics.collect());
    client.retry(|client| {
        let response = client.call_coordinator(group, &request, caps::ANY)?;
        check(response.error_code, || format!("group `{group}`"), response.error_message.as_ref())?;
        response.responses.iter().try_for_each(|topic| {
            let what = || format!("offsets of group `{group}` in {}", topic.topic_name.as_str());
            check(topic.error_code, what, topic.error_message.as_ref())
        })
    })
}
