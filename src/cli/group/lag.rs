//! The lag of a group, by partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::partial;
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::groups::{Group, GroupType};
use ringlog_client::kafka::offsets::Offsets;
use ringlog_client::kafka::{Client, TopicInfo, TopicPartition, share_offsets};
use ringlog_client::output::{counted, warn};
use ringlog_client::units::Position;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::check_topic_name;

/// A group's position in one partition.
#[derive(Debug, Default, Clone)]
pub(super) struct PartitionLag {
    /// In a share group, the start offset.
    pub committed: Option<i64>,
    /// The log start offset and the high watermark; none if no leader reports both.
    pub bounds: Option<(i64, i64)>,
    /// The members that the partition is assigned to, as indexes into the group's members.
    pub members: Vec<usize>,
    /// `None` if unknown.
    pub lag: Option<i64>,
}

impl PartitionLag {
    /// Records that the group has not committed; without a commit, all that the log holds. A commit beyond the end, as
    /// after an unclean election, does not show what was consumed, so the lag is unknown.
    fn uncommitted(&self) -> Option<i64> {
        let (start, end) = self.bounds?;
        Some(end - self.committed.unwrap_or(start)).filter(|lag| *lag >= 0)
    }
}

/// Every partition of the topics in which a group has a commit or an assignment.
#[derive(Debug)]
pub(super) struct GroupLag(pub BTreeMap<TopicPartition, PartitionLag>);

impl GroupLag {
    /// Fetches the committed offsets of a group and the bounds of its partitions.
    pub fn fetch(client: &mut Client, name: &str, group: &Group) -> Result<GroupLag> {
        let mut lag = GroupLag::fetch_commits(client, name, group)?;
        let mut leaderless = Vec::new();
        // A commit or an assignment can outlive its topic, and a classic group's leader can assign any text.
        for topic in lag.topics().iter().filter(|name| check_topic_name(name).is_ok()) {
            let (topic, (starts, ends)) = match partial::topic_with_bounds(client, topic) {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    warn(format_args!("lag is unknown for topic {topic}: it needs the permission Describe"));
                    continue;
                }
                found => found?,
            };
            let offline = topic.partitions.iter().filter(|partition| partition.leader < 0);
            leaderless.extend(offline.map(|it| TopicPartition::new(&topic.name, it.index).to_string()));
            lag.set_bounds(group.kind, &topic, &starts, &ends);
        }
        if !leaderless.is_empty() {
            warn(format_args!("lag is unknown for partitions without leader: {}", leaderless.join(" ")));
        }
        Ok(lag)
    }

    /// Fetches only the committed offsets.
    pub fn fetch_commits(client: &mut Client, name: &str, group: &Group) -> Result<GroupLag> {
        if group.kind != GroupType::Share {
            return Ok(GroupLag::of_commits(group, client.committed(name)?));
        }
        let mut lag = GroupLag::of_commits(group, Offsets::new());
        // Records finish out of order, so only the coordinator can count them.
        for (at, offset) in share_offsets::describe(client, name)? {
            let partition = lag.0.entry(at).or_default();
            (partition.committed, partition.lag) = (Some(offset.start), offset.lag);
        }
        Ok(lag)
    }

    /// The commits and assignments, without bounds.
    pub fn of_commits(group: &Group, commits: Offsets) -> GroupLag {
        let mut partitions = BTreeMap::<TopicPartition, PartitionLag>::new();
        for (at, offset) in commits {
            partitions.entry(at).or_default().committed = Some(offset);
        }
        for (index, member) in group.members.iter().enumerate() {
            for at in &member.assignment {
                partitions.entry(at.clone()).or_default().members.push(index);
            }
        }
        GroupLag(partitions)
    }

    /// Adds the bounds from the leaders that respond. Each topic is requested once, however many groups read it.
    pub fn add_available_bounds(client: &mut Client, groups: Vec<(GroupType, &mut GroupLag)>) -> Result<()> {
        let names: BTreeSet<String> = groups.iter().flat_map(|(_, lag)| lag.topics()).collect();
        let topics = client.topics_named(&names.iter().map(String::as_str).collect::<Vec<_>>())?;
        let (starts, ends) = partial::bounds(client, &topics);
        let by_name: BTreeMap<_, _> = topics.iter().map(|topic| (&topic.name, topic)).collect();
        for (kind, lag) in groups {
            for topic in lag.topics().iter().filter_map(|name| by_name.get(name)) {
                lag.set_bounds(kind, topic, &starts, &ends);
            }
        }
        Ok(())
    }

    fn set_bounds(&mut self, kind: GroupType, topic: &TopicInfo, starts: &Offsets, ends: &Offsets) {
        for at in topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index)) {
            let bounds = starts.get(&at).copied().zip(ends.get(&at).copied());
            let partition = self.0.entry(at).or_default();
            partition.bounds = bounds;
            if kind != GroupType::Share {
                partition.lag = partition.uncommitted();
            }
        }
    }

    pub fn topics(&self) -> BTreeSet<String> {
        self.0.keys().map(|at| at.topic.clone()).collect()
    }

    /// The sum of the lags that are known.
    pub fn total(&self) -> i64 {
        self.0.values().filter_map(|partition| partition.lag).sum()
    }

    /// The number of partitions whose lag is unknown.
    pub fn unknown(&self) -> usize {
        self.0.values().filter(|partition| partition.lag.is_none()).count()
    }

    /// The total, qualified where the number alone would mislead.
    pub fn summary(&self) -> String {
        let unknown = self.unknown();
        if unknown == self.0.len() {
            return "lag unknown".to_owned();
        }
        let mut text = format!("lag {}", self.total());
        let uncommitted = self.0.values().filter(|partition| partition.committed.is_none());
        let lags: Vec<i64> =
            uncommitted.filter_map(|partition| partition.lag).filter(|lag| *lag > 0).collect();
        if !lags.is_empty() {
            let (sum, partitions) = (lags.iter().sum::<i64>(), counted(lags.len(), "partition"));
            text.push_str(&format!(" ({sum} in {partitions} without a commit)"));
        }
        if unknown > 0 {
            text.push_str(&format!(", unknown for {}", counted(unknown, "partition")));
        }
        text
    }
}

/// Whether a group has yet to commit records of a topic that are older than a time. As in the brokers' metrics, only
/// partitions with a commit count, and a lag of one offset does not, because it may be a transaction marker.
pub fn lags_before(client: &mut Client, name: &str, topic: &str, time_ms: i64) -> Result<bool> {
    let Some(group) = Group::find(client, name)? else { return Ok(false) };
    let GroupLag(mut partitions) = GroupLag::fetch_commits(client, name, &group)?;
    partitions.retain(|at, partition| at.topic == topic && partition.committed.is_some());
    let (led, _) = client.led(&Vec::from_iter(partitions.keys().cloned()))?;
    let newer = client.resolve(&led, Position::Time(time_ms))?;
    Ok(newer
        .iter()
        .any(|(at, first)| partitions[at].committed.is_some_and(|committed| committed < first - 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(committed: Option<i64>, bounds: Option<(i64, i64)>) -> PartitionLag {
        let partition = PartitionLag { committed, bounds, ..PartitionLag::default() };
        PartitionLag { lag: partition.uncommitted(), ..partition }
    }

    fn group(partitions: &[&PartitionLag]) -> GroupLag {
        GroupLag(
            (0..)
                .zip(partitions)
                .map(|(index, &lag)| (TopicPartition::new("t", index), lag.clone()))
                .collect(),
        )
    }

    #[test]
    fn lag_counts_from_the_commit_or_else_from_the_log_start() {
        assert_eq!(partition(Some(3), Some((0, 5))).lag, Some(2));
        assert_eq!(partition(Some(3), Some((4, 5))).lag, Some(2), "as Kafka's tools count it");
        assert_eq!(partition(None, Some((100, 600))).lag, Some(500));
        assert_eq!(partition(None, Some((7, 7))).lag, Some(0));
        assert_eq!(partition(Some(3), None).lag, None);
        assert_eq!(partition(Some(9), Some((0, 5))).lag, None);
    }

    #[test]
    fn the_summary_names_what_the_total_assumes_or_omits() {
        let (known, offline) = &(partition(Some(3), Some((0, 5))), partition(Some(3), None));
        let (unread, empty) = &(partition(None, Some((0, 500))), partition(None, Some((0, 0))));
        assert_eq!(group(&[known, known, empty]).summary(), "lag 4");
        assert_eq!(group(&[known, unread]).summary(), "lag 502 (500 in 1 partition without a commit)");
        assert_eq!(group(&[known, offline, offline]).summary(), "lag 2, unknown for 2 partitions");
        assert_eq!(group(&[offline]).summary(), "lag unknown");
        assert_eq!(group(&[]).summary(), "lag unknown");
    }
}
