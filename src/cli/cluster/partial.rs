//! Reads that try each broker once and return what they got, so that a dead broker does not hide the others.

use std::collections::BTreeMap;

use ringlog_client::client::error::Result;
use ringlog_client::client::offsets::Offsets;
use ringlog_client::client::{Client, TopicInfo, TopicPartition};

/// Runs `call` for each broker in service, and returns a warning for each one that is unavailable.
pub fn each_broker(
    client: &mut Client,
    call: &mut dyn FnMut(&mut Client, i32) -> Result<()>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for node in client.retry(Client::nodes)? {
        match call(client, node) {
            Err(error) if error.is_retriable() => {
                warnings.push(format!("broker {node} is unavailable: {}", error.problem()));
            }
            result => result?,
        }
    }
    Ok(warnings)
}

/// The start and end offsets of the partitions whose leaders respond.
pub fn bounds(client: &mut Client, topics: &[TopicInfo]) -> (Offsets, Offsets) {
    let mut by_leader = BTreeMap::<i32, Vec<TopicPartition>>::new();
    for topic in topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader >= 0) {
            by_leader
                .entry(partition.leader)
                .or_default()
                .push(TopicPartition::new(&topic.name, partition.index));
        }
    }
    let (mut starts, mut ends) = (Offsets::new(), Offsets::new());
    for partitions in by_leader.values() {
        if let Ok(found) = client.earliest(partitions) {
            starts.extend(found);
            ends.extend(client.latest(partitions).unwrap_or_default());
        }
    }
    (starts, ends)
}
