//! Every invariant of an image, asserted.

use std::collections::BTreeMap;

use super::image::{Image, Load};
use super::names::fold;
use super::record::{Partition, Topic};

impl Image {
    /// Asserts every invariant. Walks the whole image: for tests, the simulator and recovery.
    ///
    /// # Panics
    /// Where one does not hold.
    pub fn check(&self) {
        assert_eq!(self.topics.len(), self.names.ids.len(), "names and ids are one to one");
        assert_eq!(self.topics.len(), self.names.folded.len(), "no two names collide");
        self.groups.check();
        self.transfers.check(self);
        self.archives.check(self);
        self.health.durability.check(self);
        let mut loads: BTreeMap<i32, Load> = BTreeMap::new();
        let mut partitions = 0;
        for topic in self.topics() {
            assert_eq!(self.topic_id(&topic.name), Some(topic.id), "every topic is found by name");
            assert_eq!(
                self.names.folded.get(&fold(&topic.name)),
                Some(&topic.name),
                "and by its folded name"
            );
            assert!(!topic.partitions.is_empty(), "a topic has partitions");
            partitions += topic.partitions.len();
            for partition in &topic.partitions {
                self.check_partition(topic, partition);
                for replica in &partition.replicas {
                    loads.entry(*replica).or_default().replicas += 1;
                }
                if let Some(leader) = partition.leader {
                    loads.entry(leader).or_default().leaders += 1;
                }
            }
        }
        assert_eq!(self.counts.loads, loads, "what brokers carry is counted right");
        assert_eq!(self.counts.partitions, partitions, "partitions are counted right");
        for (id, broker) in &self.brokers {
            assert_eq!(*id, broker.id, "brokers are found by id");
            assert!(broker.epoch < self.next.broker_epoch, "broker epochs are given once");
        }
        for id in self.health.failed_at_ms.keys() {
            assert!(self.broker(*id).is_some() && !self.is_active(*id), "a failed broker is fenced");
        }
        self.shards.check_keys(self);
        self.shards.check_loads(self);
        self.directories.check(self);
        self.check_balancing();
        self.check_security();
        self.windows.values().for_each(|window| window.check());
        assert!(
            self.broker_settings.values().all(|settings| !settings.is_empty()),
            "nothing set, nothing kept"
        );
    }

    fn check_partition(&self, topic: &Topic, partition: &Partition) {
        let Partition { replicas, isr, elr, last_known_leader, leader, .. } = partition;
        let Partition { adding, removing, leader_epoch, partition_epoch, .. } = partition;
        let distinct = |ids: &[i32]| ids.iter().enumerate().all(|(at, id)| !ids[..at].contains(id));
        let within = |ids: &[i32]| ids.iter().all(|id| replicas.contains(id));
        assert!(!replicas.is_empty() && distinct(replicas), "{}: replicas are distinct brokers", topic.name);
        assert!(
            replicas.iter().all(|id| self.brokers.contains_key(id)),
            "{}: replicas are known",
            topic.name
        );
        assert!(within(isr) && distinct(isr), "{}: in-sync replicas are replicas", topic.name);
        // Who is about to stop leads on where nobody else can.
        assert!(isr.iter().all(|id| self.is_active(*id)), "{}: who is in sync is not fenced", topic.name);
        assert!(within(elr) && distinct(elr), "{}: eligible leaders are replicas", topic.name);
        assert!(elr.iter().all(|id| !isr.contains(id)), "{}: who is in sync is not in the ELR", topic.name);
        assert!(within(adding) && distinct(adding), "{}: what is added is a replica", topic.name);
        assert!(within(removing) && distinct(removing), "{}: what is removed is one yet", topic.name);
        assert!(
            adding.iter().all(|id| !removing.contains(id)),
            "{}: nobody is added and removed at once",
            topic.name
        );
        if let Some(leader) = leader {
            assert!(isr.contains(leader), "{}: the leader is in sync", topic.name);
            assert!(last_known_leader.is_none(), "{}: last known leaders are for want of one", topic.name);
        }
        assert!(within(last_known_leader.as_slice()), "{}: the last known leader is a replica", topic.name);
        assert!(*leader_epoch >= 0 && *partition_epoch >= 0, "{}: epochs start at 0", topic.name);
    }
}
