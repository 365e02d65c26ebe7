//! Reads for reports. They return what is available, so that one broker or partition does not hide the others.

use std::collections::BTreeMap;

use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::offsets::{EARLIEST, LATEST, Offsets};
use ringlog_client::kafka::{Client, TopicInfo, TopicPartition};
use ringlog_client::output::warn;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;

/// How long a report waits for a new leader's high watermark. Under min ISR it never catches up.
const END_OFFSET_WAIT_MS: u64 = 2_000;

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

/// The start and end offsets of the partitions whose leaders report them at the first attempt.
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
        starts.extend(available(earliest));
        ends.extend(available(latest));
    }
    (starts, ends)
}

fn available(results: BTreeMap<TopicPartition, Result<i64>>) -> impl Iterator<Item = (TopicPartition, i64)> {
    results.into_iter().filter_map(|(at, offset)| Some((at, offset.ok()?)))
}

/// A topic and the start and end offsets of its partitions that have a leader. It retries during a failover, and warns
/// of the end offsets that remain unavailable.
pub fn topic_with_bounds(client: &mut Client, name: &str) -> Result<(TopicInfo, (Offsets, Offsets))> {
    // The remaining time is for the last attempt and the backoff before it.
    let deadline_ms = monotonic_ms() + END_OFFSET_WAIT_MS.min(client.timeout_ms() / 4);
    client.retry(|client| {
        let topic = client.topic(name, false)?;
        let led = topic.partitions.iter().filter(|partition| partition.leader >= 0);
        let led: Vec<TopicPartition> = led.map(|partition| TopicPartition::new(name, partition.index)).collect();
        let (starts, mut ends, mut unknown) = (client.earliest(&led)?, Offsets::new(), Vec::new());
        let is_last_attempt = monotonic_ms() >= deadline_ms;
        for (leader, partitions) in client.by_leader(&led)? {
            for (at, end) in client.offsets_on(leader, &partitions, LATEST)? {
                match end {
                    Err(error) if is_last_attempt && error.code() == Some(ErrorCode::OFFSET_NOT_AVAILABLE) => {
                        unknown.push(at.to_string());
                    }
                    end => ends.extend([(at, end?)]),
                }
            }
        }
        if !unknown.is_empty() {
            warn(format_args!(
                "the end offset is unknown for {}: the new leader waits for in-sync replicas; see `ringlog cluster status`",
                unknown.join(" ")
            ));
        }
        Ok((topic, (starts, ends)))
    })
}
