//! Describes, resets and deletes the start offsets of a group.

use super::change::Change;
use super::{OffsetsAction, OffsetsReply, PartitionOffsets, TopicOffsets};
use crate::base::error::ErrorCode;
use crate::data_plane::call::share::Stored;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

pub(super) fn handle(change: &mut Change<'_>, action: &OffsetsAction) -> OffsetsReply {
    match action {
        OffsetsAction::Describe(None) => Ok(describe_all(change)),
        OffsetsAction::Describe(Some(topics)) => Ok(describe(change, topics)),
        OffsetsAction::Alter(topics) => alter(change, topics),
        OffsetsAction::Delete(names) => Ok(names.iter().map(|name| delete(change, name)).collect()),
    }
}

fn topic_result(change: &Change<'_>, name: &str) -> TopicOffsets {
    let id = change.env.image.topic_id(name).unwrap_or_default();
    TopicOffsets { name: name.to_owned(), id, error: ErrorCode::NONE, partitions: Vec::new() }
}

fn partition_result(index: i32, stored: Option<&Stored>) -> PartitionOffsets {
    PartitionOffsets {
        index,
        error: ErrorCode::NONE,
        start_offset: stored.map_or(-1, |it| it.snapshot.start_offset),
        leader_epoch: stored.map_or(0, |it| it.version.leader_epoch),
        finished: stored.map_or(0, |it| it.snapshot.finished()),
    }
}

fn describe_all(change: &Change<'_>) -> Vec<TopicOffsets> {
    let states: Vec<_> = change.table.of_group(change.group).collect();
    let topics = states.chunk_by(|left, right| left.0.topic == right.0.topic).filter_map(|states| {
        let topic = change.env.image.topic(states[0].0.topic)?;
        let partitions = states.iter().map(|(key, stored)| partition_result(key.partition, Some(stored)));
        Some(TopicOffsets { partitions: partitions.collect(), ..topic_result(change, &topic.name) })
    });
    topics.collect()
}

fn describe(change: &Change<'_>, topics: &[(String, Vec<i32>)]) -> Vec<TopicOffsets> {
    // A request may repeat a partition, and each result walks all of its ranges.
    let (mut known, mut results) = (BTreeMap::new(), Vec::new());
    for (name, indexes) in topics {
        let mut result = topic_result(change, name);
        for &partition in indexes {
            let key = PartitionKey { topic: result.id, partition };
            let compute = || partition_result(partition, change.table.get(change.group, &key));
            result.partitions.push(*known.entry(key).or_insert_with(compute));
        }
        results.push(result);
    }
    results
}

fn alter(change: &mut Change<'_>, topics: &[(String, Vec<(i32, i64)>)]) -> OffsetsReply {
    if i16::try_from(change.group.len()).is_err() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let (image, mut resets, mut results) = (&change.env.image, BTreeMap::new(), Vec::new());
    for (name, offsets) in topics {
        let mut result = topic_result(change, name);
        for &(partition, offset) in offsets {
            let error = match image.partition(result.id, partition).and(image.topic(result.id)) {
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Some(_) if offset < -1 => ErrorCode::INVALID_REQUEST,
                Some(topic) => {
                    resets.insert(PartitionKey { topic: topic.id, partition }, (topic, offset));
                    ErrorCode::NONE
                }
            };
            result.partitions.push(PartitionOffsets { error, ..partition_result(partition, None) });
        }
        results.push(result);
    }
    let added = resets.keys().filter(|key| change.table.get(change.group, key).is_none()).count();
    change.admit(added, 0)?;
    resets.into_iter().for_each(|(key, (topic, offset))| change.reset(topic, key, offset));
    Ok(results)
}

fn delete(change: &mut Change<'_>, name: &str) -> TopicOffsets {
    let result = topic_result(change, name);
    let keys: Vec<_> = change.table.of_topic(change.group, result.id).map(|(key, _)| *key).collect();
    keys.iter().for_each(|key| change.delete(key));
    let error = if keys.is_empty() { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION } else { ErrorCode::NONE };
    TopicOffsets { error, ..result }
}
