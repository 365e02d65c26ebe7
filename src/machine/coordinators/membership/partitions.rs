//! A set of partitions.

use std::sync::Arc;
use uuid::Uuid;

/// A topic id and a partition index.
pub type TopicPartition = (Uuid, i32);

/// An immutable, sorted set of partitions. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions(Arc<[TopicPartition]>);

impl Partitions {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = TopicPartition> {
        self.0.iter().copied()
    }

    /// The partition indexes of each topic.
    pub fn by_topic(&self) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
        let topics = self.0.chunk_by(|left, right| left.0 == right.0);
        topics.map(|topic| (topic[0].0, topic.iter().map(|(_, index)| *index).collect()))
    }

    pub fn contains(&self, partition: TopicPartition) -> bool {
        self.position(partition).is_some()
    }

    pub(super) fn position(&self, partition: TopicPartition) -> Option<usize> {
        self.0.binary_search(&partition).ok()
    }

    pub(super) fn is_subset(&self, other: &Partitions) -> bool {
        self.iter().all(|partition| other.contains(partition))
    }

    pub(super) fn is_disjoint(&self, other: &Partitions) -> bool {
        !self.iter().any(|partition| other.contains(partition))
    }

    /// Calls `keeps` once for each topic.
    pub(super) fn filter_topics(&self, keeps: impl Fn(Uuid) -> bool) -> Partitions {
        let mut last = None;
        self.filter(|(topic, _)| match last {
            Some((previous, is_kept)) if previous == topic => is_kept,
            _ => last.insert((topic, keeps(topic))).1,
        })
    }

    pub(super) fn filter(&self, mut keeps: impl FnMut(TopicPartition) -> bool) -> Partitions {
        let kept: Vec<TopicPartition> = self.iter().filter(|partition| keeps(*partition)).collect();
        if kept.len() == self.len() { self.clone() } else { Partitions(kept.into()) }
    }
}

impl FromIterator<TopicPartition> for Partitions {
    fn from_iter<I: IntoIterator<Item = TopicPartition>>(partitions: I) -> Partitions {
        let mut partitions: Vec<TopicPartition> = partitions.into_iter().collect();
        partitions.sort_unstable();
        partitions.dedup();
        Partitions(partitions.into())
    }
}
