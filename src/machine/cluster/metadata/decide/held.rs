//! Partitions that something bears on, one after the other: mostly those that a broker holds.

use super::Context;
use super::reassign::complete;
use super::unclean::UncleanElection;
use crate::cluster::config::{Settings, TopicConfig};
use crate::cluster::metadata::election::{elect, trim_eligible, with_epochs};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::{Partition, Record, Topic};
use ringlog_storage::PartitionKey;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// A partition and what holds for it.
pub(super) struct Held<'a> {
    pub(super) image: &'a Image,
    pub(super) topic: &'a Topic,
    pub(super) index: i32,
    pub(super) partition: &'a Partition,
    pub(super) config: &'a TopicConfig,
    behind: &'a BTreeSet<i32>,
}

impl<'a> Held<'a> {
    pub(super) fn new(
        image: &'a Image,
        context: &'a Context<'_>,
        (topic, index): (&'a Topic, i32),
        config: &'a TopicConfig,
    ) -> Held<'a> {
        Held {
            image,
            topic,
            index,
            partition: &topic.partitions[index as usize],
            config,
            behind: &context.reports.behind,
        }
    }

    pub(super) fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.topic.id, partition: self.index }
    }

    /// The replicas that lead only if no other can: they are behind, full or demoted.
    pub(super) fn last_resorts(&self) -> Cow<'_, BTreeSet<i32>> {
        let mut last = Cow::Borrowed(self.behind);
        for id in
            self.partition.replicas.iter().filter(|id| self.image.health().is_last_resort(**id, &self.key()))
        {
            last.to_mut().insert(*id);
        }
        last
    }

    /// In-sync replicas from which on records are acknowledged.
    pub(super) fn min_isr(&self) -> usize {
        self.image.min_insync(self.topic, self.partition)
    }

    /// What the partition is once it has a leader among the brokers that may be used, where it had none and one can. A
    /// reassignment that waited for that is done.
    pub(super) fn with_leader(&self, mut partition: Partition, usable: impl Fn(i32) -> bool) -> Partition {
        let is_electable = |id| match self.config.unclean_leader_election {
            true => !self.image.is_replica_offline(id, &self.key()),
            false => self.image.is_electable(id, &self.key()),
        };
        let usable = |id| usable(id) && is_electable(id);
        let last = self.last_resorts();
        if partition.leader.is_none() {
            self.elect(&mut partition, usable, |broker| !self.has_lost(broker));
        }
        complete((self.image, self.topic), &mut partition, &last, usable);
        partition
    }

    /// Elects a `usable` replica. If the topic allows unclean elections, it may be an incomplete one that `is_intact`.
    pub(super) fn elect(
        &self,
        partition: &mut Partition,
        usable: impl Fn(i32) -> bool,
        is_intact: impl Fn(i32) -> bool,
    ) {
        let behind = &self.last_resorts();
        if self.config.unclean_leader_election {
            UncleanElection { image: self.image, key: self.key(), behind, waits: true }
                .elect(partition, usable, is_intact);
        } else {
            elect(partition, behind, usable, |_| false);
        }
    }

    pub(super) fn has_lost(&self, broker: i32) -> bool {
        has_lost(self.image, self.topic, self.index, broker)
    }
}

/// Whether a broker registered without acknowledged records of a partition, and has yet to copy them.
pub(super) fn has_lost(image: &Image, topic: &Topic, index: i32, broker: i32) -> bool {
    image.broker(broker).is_some_and(|broker| broker.has_lost(topic.id, index))
}

/// Looks at every partition that a broker holds, and records what it becomes; `change` says also whether its leader
/// gave up, so that it leads in a new epoch if it leads again.
pub(super) fn each_held(
    image: &Image,
    context: &Context<'_>,
    broker: i32,
    records: &mut Vec<Record>,
    change: impl FnMut(&Held<'_>) -> (Partition, bool),
) {
    if image.load(broker).replicas > 0 {
        each_where(image, context, |partition| partition.replicas.contains(&broker), records, change);
    }
}

/// The same for every partition that `concerns` picks.
pub(super) fn each_where(
    image: &Image,
    context: &Context<'_>,
    concerns: impl Fn(&Partition) -> bool,
    records: &mut Vec<Record>,
    mut change: impl FnMut(&Held<'_>) -> (Partition, bool),
) {
    // Most topics set nothing of their own: their options are resolved once.
    let plain = TopicConfig::resolve(&Settings::new(), image.layers(context.node_id, context.settings));
    for topic in image.topics() {
        let mut concerned =
            (0..).zip(&topic.partitions).filter(|(_, partition)| concerns(partition)).peekable();
        if concerned.peek().is_none() {
            continue;
        }
        let is_plain = topic.settings.is_empty() && !image.is_protected_registry(topic);
        let own = (!is_plain).then(|| context.topic_config(image, topic));
        let config = own.as_ref().unwrap_or(&plain);
        for (index, partition) in concerned {
            let held = Held::new(image, context, (topic, index), config);
            let (after, gave_up) = change(&held);
            records.extend(partition_record(image, (topic, index), partition, after, gave_up));
        }
    }
}

/// The record of a partition that differs, or whose leader gave up and leads again.
pub(super) fn partition_record(
    image: &Image,
    (topic, index): (&Topic, i32),
    before: &Partition,
    mut after: Partition,
    gave_up: bool,
) -> Option<Record> {
    let min_isr = image.min_insync(topic, &after);
    trim_eligible(&mut after, min_isr);
    let partition = with_epochs(before, after, gave_up)?;
    Some(Record::Partition { topic: topic.id, index, partition })
}
