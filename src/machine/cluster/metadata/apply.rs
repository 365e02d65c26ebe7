//! Records to an image and back: applying them, which is the only way an image changes, and making a snapshot.

use std::sync::Arc;

use super::batch::Batch;
use super::degraded::HealthChange;
use super::image::Image;
use super::mutant::{self, Mutant};
use super::record::{Broker, BrokerState, Partition, Record, Topic};
use super::sharding::loads::ShardLoads;
use crate::base::levels::LEVEL_14;
use crate::cluster::config::Settings;
use ringlog_storage::PartitionKey;
use uuid::Uuid;

impl Image {
    /// Applies a batch: all its records, then its offset. For a snapshot see [`Image::from_snapshot`].
    ///
    /// # Panics
    /// Where the batch does not follow what the image holds, that is, where the log is not the one that the image
    /// was made from: see [`Image::apply_record`].
    pub fn replay(&mut self, batch: &Batch) {
        assert_eq!(batch.base, self.offset, "a batch applies to the image that it was decided on");
        assert!(
            self.offset.is_none_or(|last| last < batch.offset),
            "batches are applied in order, each once"
        );
        self.apply_records(batch);
    }

    fn apply_records(&mut self, batch: &Batch) {
        // First, because it is also the time of a broker's failure.
        self.timestamp_ms = batch.timestamp_ms;
        for record in &batch.records {
            self.apply_record(record);
        }
        self.offset = Some(batch.offset);
    }

    /// Applies one record.
    ///
    /// # Panics
    /// Where the record cannot follow what the image holds (a partition of a topic that is not there, an epoch
    /// that goes back). Records come from `decide` through a log with checksums, so that would be a bug.
    pub fn apply_record(&mut self, record: &Record) {
        match record {
            Record::Cluster { id } => {
                assert!(self.cluster_id.is_none_or(|known| known == *id), "a cluster keeps its id");
                self.cluster_id = Some(*id);
            }
            Record::Feature { name, level: 0 } => {
                self.features.remove(name);
            }
            Record::Feature { name, level } => {
                self.features.insert(name.clone(), *level);
            }
            Record::Broker(broker) => self.apply_broker(broker),
            Record::BrokerUnregistered { id } => self.apply_unregistration(*id),
            Record::BrokerFailed { id, at_ms } => _ = self.health.failed_at_ms.insert(*id, *at_ms),
            Record::BrokerEpochs { next } => {
                self.next.broker_epoch = self.next.broker_epoch.max(*next);
            }
            Record::Topic { id, name } => self.apply_topic(*id, name),
            Record::Partition { topic, index, partition } => self.apply_partition(*topic, *index, partition),
            Record::TopicDeleted { id } => self.apply_deletion(*id),
            Record::TopicSetting { topic, name, value } => {
                let topic = self.topics.get_mut(topic).expect("settings follow their topic");
                set(&mut Arc::make_mut(topic).settings, name, value.as_deref());
            }
            Record::BrokerSetting { broker: None, name, value } => {
                set(Arc::make_mut(&mut self.cluster_settings), name, value.as_deref());
            }
            Record::BrokerSetting { broker: Some(id), name, value } => {
                self.apply_broker_setting(*id, name, value.as_deref());
            }
            Record::ProducerIds { next } => {
                assert!(self.next.producer_id <= *next, "a producer id is never handed out twice");
                self.next.producer_id = *next;
            }
            Record::Outcome { origin, reply } => {
                let window = self.windows.entry(origin.node).or_default();
                Arc::make_mut(window).note(origin, reply.clone());
            }
            Record::ShardKeys { topic, first, keys } => {
                let existing = self.topic(*topic).expect("shard keys follow their topic").partitions.len();
                assert!(*first >= existing, "an existing partition keeps its shard");
                self.shards.add_keys(*topic, *first, keys);
            }
            Record::ShardKeyChanged(key, shard_key) => {
                let replicas = self
                    .partition(key.topic, key.partition)
                    .expect("only a partition has a key")
                    .replicas
                    .clone();
                self.shards.change_key(key, &replicas, *shard_key);
            }
            Record::ReplacedDirectory { node, directory, claims } => {
                self.health.replaced.set(*node, *directory, claims)
            }
            Record::FoundedWithBalancer(is_set) => self.balancing.is_founded = *is_set,
            Record::Rebalancing(is_set) => self.balancing.is_rebalancing = *is_set,
            Record::BrokerMode { node, mode } => self.balancing.set_mode(*node, *mode),
            Record::Move { topic, index, reason, original } => {
                self.balancing.set_move((*topic, *index), *reason, original)
            }
            Record::ManualPartitions { topic, added } => {
                self.balancing.update_manual(*topic, added.as_deref())
            }
            Record::TargetFactor { topic, factor } => self.balancing.set_factor(*topic, *factor),
            Record::Acl { acl, exists } => self.security.set_acl(acl, *exists),
            Record::Role { role, member, exists } => self.security.set_role(role, member.as_deref(), *exists),
            Record::Credential { user, hash, credential } => {
                self.security.set_credential(user, *hash, credential.as_ref())
            }
            Record::Quota { entity, key, value } => self.security.set_quota(entity, *key, *value),
            Record::LoginSecret(secret) => self.security.set_login_secret(*secret),
            Record::Directory { node, record } => self.directories.apply(*node, record),
            Record::Archive(record) => Arc::make_mut(&mut self.archives).apply(record),
            Record::Durability(record) => self.health.durability.apply(record),
            Record::Health(HealthChange { subject, degradation: Some(it) }) => {
                _ = self.health.degraded.insert(*subject, *it)
            }
            Record::Health(HealthChange { subject, degradation: None }) => {
                _ = self.health.degraded.remove(subject)
            }
            Record::Transfer(record) => Arc::make_mut(&mut self.transfers).apply(record),
            Record::GroupSetting { group, name, value } => {
                Arc::make_mut(&mut self.groups).set(group, name, value.as_deref())
            }
        }
    }

    /// The batch that makes an equal image out of an empty one; none while nothing was applied yet.
    #[must_use]
    pub fn to_snapshot(&self) -> Option<Batch> {
        let offset = self.offset?;
        let mut records =
            Vec::with_capacity(self.counts.partitions + 2 * self.topic_count() + self.brokers.len() + 8);
        records.extend(self.cluster_id.map(|id| Record::Cluster { id }));
        records.extend(
            self.features.iter().map(|(name, level)| Record::Feature { name: name.clone(), level: *level }),
        );
        records.extend(self.brokers.values().map(|broker| Record::Broker((**broker).clone())));
        records
            .extend(self.health.failed_at_ms.iter().map(|(&id, &at_ms)| Record::BrokerFailed { id, at_ms }));
        let derived = self.brokers.values().map(|broker| broker.epoch + 1).max().unwrap_or(0);
        if self.next.broker_epoch > derived {
            records.push(Record::BrokerEpochs { next: self.next.broker_epoch });
        }
        records.extend(broker_settings(None, &self.cluster_settings));
        for (id, settings) in &self.broker_settings {
            records.extend(broker_settings(Some(*id), settings));
        }
        self.health.replaced.snapshot(&mut records);
        for topic in self.topics_by_name() {
            topic_records(self, topic, &mut records);
        }
        self.directories.snapshot(&mut records);
        self.balancing.snapshot(&mut records);
        self.security.snapshot(&mut records);
        self.groups.snapshot(&mut records);
        self.transfers.snapshot(&mut records);
        self.archives.snapshot(&mut records);
        self.health.durability.snapshot(&mut records);
        for (&subject, &it) in self.health().degraded() {
            records.push(Record::Health(HealthChange { subject, degradation: Some(it) }));
        }
        for (node, window) in self.windows.iter().filter(|_| !mutant::on(Mutant::WindowNotInSnapshot)) {
            records.extend(window.records(*node));
        }
        if self.next.producer_id > 0 {
            records.push(Record::ProducerIds { next: self.next.producer_id });
        }
        Some(Batch { offset, base: None, timestamp_ms: self.timestamp_ms, records })
    }

    /// The image that a snapshot was made of.
    ///
    /// # Panics
    /// As [`Image::replay`] does, where the batch is no snapshot.
    #[must_use]
    pub fn from_snapshot(snapshot: &Batch) -> Image {
        let mut image = Image::default();
        // Snapshots of old do not say that they were decided on nothing: the base is that of a batch in a log there.
        image.apply_records(snapshot);
        image
    }

    fn apply_broker(&mut self, broker: &Broker) {
        self.next.broker_epoch = self.next.broker_epoch.max(broker.epoch + 1);
        if broker.state != BrokerState::Fenced {
            self.health.failed_at_ms.remove(&broker.id);
        } else if self.is_unfenced(broker.id) && self.metadata_level() >= LEVEL_14 {
            self.health.failed_at_ms.insert(broker.id, self.timestamp_ms);
        }
        let before = self.brokers.insert(broker.id, Arc::new(broker.clone()));
        assert!(before.is_none_or(|before| before.epoch <= broker.epoch), "broker epochs never go back");
        if broker.state == BrokerState::Fenced {
            self.health.durability.forget_ends_of(broker.id);
        }
        if self.shards.needs_recount(broker) {
            self.shards.loads.insert(broker.id, Arc::new(ShardLoads::count(self, broker)));
        }
    }

    fn apply_unregistration(&mut self, id: i32) {
        assert!(!self.counts.loads.contains_key(&id), "who holds replicas is not forgotten");
        self.brokers.remove(&id).expect("only a registered broker is forgotten");
        self.shards.loads.remove(&id);
        self.directories.on_unregistered(id);
        self.health.failed_at_ms.remove(&id);
        self.health.degraded.retain(|subject, _| subject.node != id);
        if let Some(window) = self.windows.get_mut(&id) {
            Arc::make_mut(window).retire();
        }
    }

    fn apply_broker_setting(&mut self, id: i32, name: &str, value: Option<&str>) {
        let settings = self.broker_settings.entry(id).or_default();
        set(Arc::make_mut(settings), name, value);
        if settings.is_empty() {
            self.broker_settings.remove(&id);
        }
    }

    fn apply_topic(&mut self, id: Uuid, name: &str) {
        let name: Arc<str> = name.into();
        let topic = Topic { id, name: name.clone(), partitions: Vec::new(), settings: Settings::new() };
        assert!(self.topics.insert(id, Arc::new(topic)).is_none(), "a topic id is used once");
        self.names.insert(name, id);
    }

    fn apply_partition(&mut self, id: Uuid, index: i32, partition: &Partition) {
        let topic = Arc::make_mut(self.topics.get_mut(&id).expect("partitions follow their topic"));
        let at = usize::try_from(index).expect("indexes start at 0");
        let after = Arc::new(partition.clone());
        let before = match topic.partitions.get_mut(at) {
            Some(slot) => Some(std::mem::replace(slot, after)),
            None => {
                assert_eq!(topic.partitions.len(), at, "partitions of a topic come in order");
                topic.partitions.push(after);
                None
            }
        };
        let replicas_before = before.as_ref().map_or(&[][..], |before| &before.replicas);
        let key = PartitionKey { topic: id, partition: index };
        let removed = replicas_before.iter().filter(|node| !partition.replicas.contains(node));
        self.health.durability.clear(key, removed.chain(&partition.isr));
        if partition.leader.is_some() || replicas_before != partition.replicas {
            self.health.durability.forget_ends(key);
        }
        if replicas_before != partition.replicas {
            self.shards.count_replicas(&key, replicas_before, -1);
            self.shards.count_replicas(&key, &partition.replicas, 1);
            self.directories.on_replicas(&key, replicas_before, &partition.replicas);
        }
        if let Some(before) = before {
            assert!(before.leader_epoch <= partition.leader_epoch, "leader epochs never go back");
            assert!(
                before.partition_epoch < partition.partition_epoch,
                "every change has its partition epoch"
            );
            self.count(&before, -1);
        }
        self.count(partition, 1);
        self.balancing.on_partition((id, index), partition);
        self.note_copied((id, index), &partition.isr);
    }

    /// Who is in sync has copied what it had lost. The partition's record alone says so: one of the broker for each partition
    /// would name all others that it has yet to copy.
    fn note_copied(&mut self, partition: (Uuid, i32), isr: &[i32]) {
        for id in isr {
            if let Some(broker) = self.brokers.get_mut(id)
                && broker.lost.contains(&partition)
            {
                Arc::make_mut(broker).lost.remove(&partition);
            }
        }
    }

    fn apply_deletion(&mut self, id: Uuid) {
        let topic = self.topics.remove(&id).expect("only a topic that exists is deleted");
        self.names.remove(&topic.name);
        for (index, partition) in (0..).zip(&topic.partitions) {
            self.count(partition, -1);
            let key = PartitionKey { topic: id, partition: index };
            self.shards.count_replicas(&key, &partition.replicas, -1);
            self.health.durability.clear(key, partition.replicas.iter());
            self.health.durability.forget_ends(key);
        }
        self.shards.keys.remove(&id);
        self.balancing.on_topic_deleted(id);
        self.directories.on_topic_deleted(id);
        Arc::make_mut(&mut self.transfers).imports.remove(&id);
    }

    /// Adds a partition to what its brokers carry, or takes it away.
    fn count(&mut self, partition: &Partition, sign: i64) {
        let add = |count: &mut u64| *count = count.checked_add_signed(sign).expect("counted before");
        for replica in &partition.replicas {
            add(&mut self.counts.loads.entry(*replica).or_default().replicas);
        }
        if let Some(leader) = partition.leader {
            add(&mut self.counts.loads.entry(leader).or_default().leaders);
        }
        if sign < 0 {
            self.counts.loads.retain(|_, load| *load != super::Load::default());
        }
        self.counts.partitions =
            self.counts.partitions.checked_add_signed(sign as isize).expect("counted before");
    }
}

pub(super) fn set(settings: &mut Settings, name: &str, value: Option<&str>) {
    match value {
        Some(value) => settings.insert(name.to_owned(), value.to_owned()),
        None => settings.remove(name),
    };
}

fn broker_settings(broker: Option<i32>, settings: &Settings) -> impl Iterator<Item = Record> {
    settings.iter().map(move |(name, value)| Record::BrokerSetting {
        broker,
        name: name.clone(),
        value: Some(value.clone()),
    })
}

fn topic_records(image: &Image, topic: &Topic, records: &mut Vec<Record>) {
    records.push(Record::Topic { id: topic.id, name: topic.name.to_string() });
    records.extend(topic.settings.iter().map(|(name, value)| Record::TopicSetting {
        topic: topic.id,
        name: name.clone(),
        value: Some(value.clone()),
    }));
    records.extend(image.shards.keys_record(topic.id));
    records.extend((0..).zip(&topic.partitions).map(|(index, partition)| Record::Partition {
        topic: topic.id,
        index,
        partition: (**partition).clone(),
    }));
}
