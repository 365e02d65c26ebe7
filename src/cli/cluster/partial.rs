//! Reads that try each broker once and return what they got, so that a dead broker does not hide the others.

use std::collections::BTreeMap;

use ringlog_client::client::error::Result;
use ringlog_client::client::offsets::{EARLIEST, LATEST, Offsets};
use ringlog_client::client::{Client, TopicInfo, TopicPartition};

/// Runs `call` for all brokers in service at once. Returns the results, and a warning for each broker that is unavailable.
pub fn each_broker<T: Send>(
    client: &mut Client,
    call: impl Fn(&mut Client, i32) -> Result<T> + Sync,
) -> Result<(Vec<T>, Vec<String>)> {
    let (nodes, mut results, mut warnings) = (client.retry(Client::nodes)?, Vec::new(), Vec::new());
    for (node, result) in client.on_each(&nodes, call) {
        match result {
            Err(error) if error.is_retriable() => {
                warnings.push(format!("broker {node} is unavailable: {}", error.problem()));
            }
            result => results.push(result?),
        }
    }
    Ok((results, warnings))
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
    let leaders: Vec<i32> = by_leader.keys().copied().collect();
    let found = client.on_each(&leaders, |client, leader| {
        let mut offsets = |timestamp| client.offsets_on(leader, &by_leader[&leader], timestamp).ok();
        Some((offsets(EARLIEST)?, offsets(LATEST).unwrap_or_default()))
    });
    let (mut starts, mut ends) = (Offsets::new(), Offsets::new());
    for (earliest, latest) in found.into_iter().filter_map(|(_, bounds)| bounds) {
        starts.extend(earliest);
        ends.extend(latest);
    }
    (starts, ends)
}
