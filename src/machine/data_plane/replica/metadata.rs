//! The cluster's metadata as one shard sees it.

use super::Host;
use super::image_work::ImageWork;
use crate::cluster::config::{
    BrokerConfig, CleanerConfig, CompactionConfig, CoordinatorMemory, Settings, TopicConfig,
    TransactionConfig,
};
use crate::cluster::metadata::sharding::Sharding;
use crate::cluster::metadata::{Command, Image, Partition as PartitionRecord, Topic};
use crate::data_plane::partition::{Replication, Role, ThrottleRates, ThrottledPartitions};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

/// The most distinct sets of topic settings whose resolution is kept.
const TOPIC_CONFIGS_MAX: usize = 256;

/// Which shard of which broker process a manager belongs to.
#[derive(Clone, Debug)]
pub struct ShardIdentity {
    /// `node.id`.
    pub node_id: i32,
    /// Identifies the process.
    pub incarnation: Uuid,
    /// The shard's number.
    pub shard: usize,
    /// The broker's number of shards.
    pub shards: usize,
    /// Which shard owns which partition.
    pub sharding: Sharding,
    /// The settings that the process was started with.
    pub static_settings: Settings,
    /// The ids of the online data directories, by volume.
    pub directories: Arc<[Uuid]>,
}

/// The current image, and what follows from it for this broker.
pub(super) struct Metadata {
    pub identity: ShardIdentity,
    pub image: Arc<Image>,
    pub config: Rc<BrokerConfig>,
    /// What is left of applying the image.
    pub work: ImageWork,
    /// Of the current image, by the topics' own settings.
    topic_configs: BTreeMap<Settings, Rc<TopicConfig>>,
    pub transactions: TransactionConfig,
    pub coordinator_memory: CoordinatorMemory,
    /// Each topic's throttled leaders and followers. A list may name thousands of partitions, so it is parsed once per
    /// image.
    throttled: BTreeMap<Uuid, [ThrottledPartitions; 2]>,
}

impl Metadata {
    pub fn new(identity: ShardIdentity, config: BrokerConfig) -> Metadata {
        Metadata {
            identity,
            image: Arc::default(),
            config: Rc::new(config),
            transactions: TransactionConfig::default(),
            coordinator_memory: CoordinatorMemory::default(),
            throttled: BTreeMap::new(),
            work: ImageWork::default(),
            topic_configs: BTreeMap::new(),
        }
    }

    /// Returns the previous image.
    pub fn replace_image(&mut self, image: &Arc<Image>) -> Arc<Image> {
        self.throttled.clear();
        self.topic_configs.clear();
        std::mem::replace(&mut self.image, Arc::clone(image))
    }

    /// Whether this broker cannot tell that the archives exist: its store may be private, or lost.
    pub fn lacks_marker(&self, host: &impl Host) -> bool {
        self.image.archives().marker().is_some_and(|id| !host.has_found_marker(id))
    }

    /// The shard of this broker that owns a partition.
    #[inline]
    pub fn shard_of(&self, key: &PartitionKey) -> usize {
        self.identity.sharding.shard_of(&self.image, key)
    }

    pub fn reload_config(&mut self) {
        let layers = self.image.layers(self.identity.node_id, &self.identity.static_settings);
        self.transactions = TransactionConfig::resolve(layers);
        self.coordinator_memory = CoordinatorMemory::resolve(layers);
        self.config =
            Rc::new(self.image.resolve_broker_config(self.identity.node_id, &self.identity.static_settings));
    }

    pub fn topic_config(&self, topic: &Topic) -> Rc<TopicConfig> {
        Rc::new(self.image.resolve_topic_config(topic, self.identity.node_id, &self.identity.static_settings))
    }

    /// The same for a topic of the image. Most topics have equal settings, which are resolved once.
    pub fn shared_topic_config(&mut self, id: Uuid) -> Rc<TopicConfig> {
        let topic = self.image.topic(id).expect("the topic is in the image");
        let is_shared = self.image.has_ordinary_config(topic);
        if let Some(config) = self.topic_configs.get(&topic.settings).filter(|_| is_shared) {
            return Rc::clone(config);
        }
        let config = self.topic_config(topic);
        if is_shared && self.topic_configs.len() < TOPIC_CONFIGS_MAX {
            self.topic_configs.insert(Settings::clone(&topic.settings), Rc::clone(&config));
        }
        config
    }

    /// `None` if the topic is not compacted.
    pub fn compaction_config(&self, config: &TopicConfig) -> Option<CompactionConfig> {
        config.cleanup_policy.compact.then(|| config.into())
    }

    pub fn cleaner_config(&self) -> CleanerConfig {
        let ShardIdentity { node_id, shards, ref static_settings, .. } = self.identity;
        CleanerConfig::resolve(self.image.layers(node_id, static_settings), shards)
    }

    pub fn throttle_rates(&self) -> ThrottleRates {
        ThrottleRates::of(&self.config)
    }

    /// Whether this broker's replica is throttled as a leader, and as a follower.
    pub fn is_throttled(&mut self, key: &PartitionKey) -> [bool; 2] {
        let Some(topic) = self.image.topic(key.topic) else { return [false; 2] };
        let resolve = || ThrottledPartitions::resolve(&topic.settings, self.identity.node_id);
        let lists = self.throttled.entry(topic.id).or_insert_with(resolve);
        lists.each_ref().map(|list| list.contains(key.partition))
    }

    /// The epoch of this broker's registration in an image.
    pub fn broker_epoch(&self, image: &Image) -> Option<i64> {
        image.broker(self.identity.node_id).map(|broker| broker.epoch)
    }

    /// Whether the registration in an image is this process's. Partitions given to another process with the same node
    /// id are not this one's to lead or delete.
    pub fn is_registered(&self, image: &Image) -> bool {
        image
            .broker(self.identity.node_id)
            .is_some_and(|broker| broker.incarnation == self.identity.incarnation)
    }

    /// Asks the controller to take this broker's corrupt replicas out of the ISR.
    pub fn corruption_report(&self, replication: &Replication) -> Option<Command> {
        let partitions: Vec<_> = replication.lost().map(|(_, key)| (key.topic, key.partition)).collect();
        let (broker, epoch) = (self.identity.node_id, self.broker_epoch(&self.image).unwrap_or(-1));
        (!partitions.is_empty()).then_some(Command::LoseRecords { broker, epoch, partitions })
    }

    /// The directories that have become full, or have room again. The first shard reports them for the broker.
    pub fn fullness_report(&self, host: &impl Host) -> Option<Command> {
        let changes =
            (self.identity.shard == 0).then(|| self.fullness_changes(|volume| host.is_disk_low(volume)))?;
        (!changes.is_empty()).then_some(Command::AlterDirectories(changes))
    }

    /// This broker's role in a partition.
    pub fn role<'a>(&self, key: &PartitionKey, record: &'a PartitionRecord) -> Role<'a> {
        let (image, me) = (&self.image, self.identity.node_id);
        let is_replica = record.replicas.contains(&me);
        match record.leader.and_then(|leader| image.broker(leader)) {
            Some(leader) if leader.id == me && self.is_registered(image) => {
                // From the same image as the ISR. The partition's own settings may not be updated yet.
                let min_isr =
                    image.topic(key.topic).map_or(usize::MAX, |topic| image.min_insync(topic, record));
                Role::Leader { record, min_isr }
            }
            Some(leader) if leader.id != me && is_replica => {
                let shard = Sharding::of(leader).shard_of(image, key);
                Role::follower(record, me, (leader.id, shard))
            }
            _ if !is_replica && self.is_registered(image) => Role::Removed,
            _ => Role::Idle,
        }
    }
}
