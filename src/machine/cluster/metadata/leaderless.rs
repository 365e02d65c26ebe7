//! Partitions without a leader: which brokers they wait for, and which log an unclean election takes.
//!
//! While two or more of their replicas run, each reports the end of its log. An unclean election takes the highest last
//! epoch, and then the longest log. A replica that cannot report is fenced after a session, which ends the wait for it.

use super::durability::{LogEnd, WARNINGS_MAX};
use super::image::Image;
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn reported_end(image: &Image, key: PartitionKey, node: i32) -> Option<LogEnd> {
    image.health.durability.ends.get(&(key, node)).copied()
}

/// The replicas that report their ends.
pub(crate) fn reporters(image: &Image, key: PartitionKey) -> Vec<i32> {
    let partition = image.partition(key.topic, key.partition).filter(|it| it.leader.is_none());
    let replicas = partition.into_iter().flat_map(|it| it.replicas.iter().copied());
    let running: Vec<i32> =
        replicas.filter(|id| image.is_unfenced(*id) && !image.is_replica_offline(*id, &key)).collect();
    if running.len() > 1 { running } else { Vec::new() }
}

/// Whether an unclean election would have to do without the end of some running replica.
#[must_use]
pub fn awaits_ends(image: &Image) -> bool {
    image.partitions().filter(|(_, _, partition)| partition.leader.is_none()).any(|(topic, partition, _)| {
        let key = PartitionKey { topic: topic.id, partition };
        reporters(image, key).into_iter().any(|node| reported_end(image, key, node).is_none())
    })
}

/// What each replica gives up in the unclean election between two images.
#[must_use]
pub fn describe_election(before: &Image, after: &Image, topic: &str, partition: i32) -> Option<String> {
    let key = PartitionKey { topic: after.topic_id(topic)?, partition };
    let record = after.partition(key.topic, partition)?;
    let leader = record.leader?;
    let elected = reported_end(before, key, leader);
    let loss = |node: i32| match (reported_end(before, key, node), elected) {
        (Some(end), _) if end.offset == 0 => "is empty".to_owned(),
        (Some(end), Some(elected))
            if end.last_epoch == elected.last_epoch && end.offset <= elected.offset =>
        {
            format!("ends at offset {} and gives up nothing", end.offset)
        }
        (Some(LogEnd { offset, last_epoch }), _) => {
            format!(
                "ends at offset {offset} in epoch {last_epoch}, and gives up what differs from the leader's log"
            )
        }
        (None, _) => "has not reported its end, and gives up what the leader lacks".to_owned(),
    };
    let end = elected.map(|end| format!(" from offset {}, after epoch {}", end.offset, end.last_epoch));
    let mut parts = vec![format!("broker {leader} leads{}", end.unwrap_or_default())];
    parts.extend(
        record.replicas.iter().filter(|id| **id != leader).map(|id| format!("broker {id} {}", loss(*id))),
    );
    Some(parts.join("; "))
}

/// Names the brokers that the visible partitions wait for, apart from those that wait for a comparison.
pub fn warnings(image: &Image, is_visible: impl Fn(&str) -> bool) -> Vec<String> {
    let mut groups: BTreeMap<BTreeSet<i32>, Vec<(&str, i32)>> = BTreeMap::new();
    let leaderless =
        image.partitions().filter(|(_, _, it)| it.leader.is_none()).take(image.leaderless_count());
    for (topic, partition, record) in leaderless.filter(|(topic, ..)| is_visible(&topic.name)) {
        let key = PartitionKey { topic: topic.id, partition };
        let mut awaited: BTreeSet<i32> = record.isr.iter().chain(&record.elr).copied().collect();
        awaited.extend(record.last_known_leader.filter(|_| awaited.is_empty()));
        if !awaited.iter().any(|id| image.health().is_unverified(*id, &key)) {
            groups.entry(awaited).or_default().push((&topic.name, partition));
        }
    }
    let warnings = groups.into_iter().take(WARNINGS_MAX).map(|(awaited, partitions)| {
        let (topic, index) = partitions[0];
        let subject = match partitions.len() - 1 {
            0 => format!("{topic}-{index} has"),
            more => format!("{topic}-{index} and {more} more have"),
        };
        let awaited: Vec<String> = awaited.iter().map(i32::to_string).collect();
        match awaited.is_empty() {
            true => {
                format!("{subject} no leader and no complete replica: see `ringlog cluster elect --unclean`")
            }
            false => {
                format!("{subject} no leader until the replica on broker {} is back", awaited.join(" or "))
            }
        }
    });
    warnings.collect()
}
