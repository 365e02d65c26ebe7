//! `ringlog.leader.racks`: which replicas of a topic should lead.
//!
//! A partition's preferred leaders are its replicas in those racks, in order. Without any, it is the first replica, as in
//! Kafka. So elections honour the setting whether or not the balancer has reordered the replicas. A failover ignores it.

use super::image::Image;
use super::record::{Partition, Topic};
use crate::cluster::config::{Settings, leader_racks};

/// The registered brokers in a topic's leader racks. Empty if it has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderRacks(Vec<i32>);

impl LeaderRacks {
    /// For a topic with these settings.
    pub fn of(image: &Image, topic: &Settings) -> LeaderRacks {
        let in_rack = |rack| image.brokers().filter(move |broker| broker.rack.as_deref() == Some(rack));
        LeaderRacks(leader_racks(topic, image.cluster_settings()).flat_map(in_rack).map(|it| it.id).collect())
    }

    pub fn brokers(&self) -> &[i32] {
        &self.0
    }

    pub fn has(&self, broker: i32) -> bool {
        self.0.contains(&broker)
    }

    /// The preferred leaders that rank above the current leader, best first. A replica that is being removed is none.
    pub fn better_leaders(&self, partition: &Partition) -> impl Iterator<Item = i32> {
        let staying = &partition.replicas[..partition.replication_factor()];
        let in_racks = staying.iter().copied().filter(|id| self.has(*id));
        let first = in_racks.clone().next().is_none().then(|| partition.replicas[0]);
        in_racks.chain(first).take_while(|id| partition.leader != Some(*id))
    }

    /// Whether an election has something to do.
    pub fn needs_election(&self, partition: &Partition, unclean: bool) -> bool {
        if unclean { partition.needs_election(true) } else { self.better_leaders(partition).next().is_some() }
    }

    /// The partitions that pass a test, which gets their topic's leader racks.
    pub fn partitions_where(
        image: &Image,
        test: impl Fn(&LeaderRacks, &Topic, i32, &Partition) -> bool,
    ) -> Vec<(&str, i32)> {
        let mut found = Vec::new();
        for topic in image.topics() {
            let racks = LeaderRacks::of(image, &topic.settings);
            let passing = (0..).zip(&topic.partitions).filter(|(index, it)| test(&racks, topic, *index, it));
            found.extend(passing.map(|(index, _)| (&*topic.name, index)));
        }
        found
    }
}
