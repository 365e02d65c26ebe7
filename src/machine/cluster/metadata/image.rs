//! The image: the whole metadata of the cluster at one offset of its log.
//!
//! Shards hold it as `Arc<Image>`. A copy shares all but what changes: a batch on an image of 100,000 partitions
//! copies the topics that it touches and a bucket of the map for each, nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_storage::PartitionKey;
use uuid::Uuid;

use super::archives::Archives;
use super::balancing::{Balancing, BrokerMode};
use super::command::ApiError;
use super::cow::CowMap;
use super::degraded::{Degradation, Subject};
use super::directories::DirectoryState;
use super::directories::table::Tables;
use super::durability::DurabilityState;
use super::groups::GroupSettings;
use super::imports::Transfers;
use super::leader_racks::LeaderRacks;
use super::names::TopicNames;
use super::origin::{Origin, Standing, Window};
use super::policy::protection_of;
use super::record::{Broker, BrokerState, Partition, Topic};
use super::replaced::{ReplacedDirectories, has_sole_copy};
use super::security::SecurityState;
use super::sharding::{ShardKey, ShardState};
use crate::base::error::ErrorCode;
use crate::base::levels::{LEVEL_15, LEVEL_MIN, METADATA_LEVEL};
use crate::base::topics::{SCHEMAS_TOPIC, is_internal};
use crate::cluster::config::policy::PolicyConfig;
use crate::cluster::config::{
    BalanceConfig, BrokerConfig, Durability, Layers, Settings, TopicConfig, min_insync, split_list,
};
use crate::data_plane::import::request::{Change, DescribeImports, Described, ImportState, Kind, Phase};

static NO_SETTINGS: Settings = Settings::new();

/// The option that keeps new replicas out of data directories (KIP-1066): their paths, or `*` for all.
pub(super) const CORDONED: &str = "cordoned.log.dirs";

/// How many replicas and leaders a broker has been given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Replicas placed on it.
    pub replicas: u64,
    /// Partitions it leads.
    pub leaders: u64,
}

/// The cluster's metadata at one offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    pub(super) offset: Option<i64>,
    pub(super) timestamp_ms: i64,
    pub(super) cluster_id: Option<Uuid>,
    pub(super) features: BTreeMap<String, i16>,
    pub(super) brokers: BTreeMap<i32, Arc<Broker>>,
    pub(super) topics: CowMap<Uuid, Arc<Topic>>,
    pub(super) shards: ShardState,
    pub(super) cluster_settings: Arc<Settings>,
    pub(super) broker_settings: BTreeMap<i32, Arc<Settings>>,
    pub(super) groups: Arc<GroupSettings>,
    pub(super) transfers: Arc<Transfers>,
    pub(super) archives: Arc<Archives>,
    pub(super) health: HealthState,
    pub(super) directories: Tables,
    pub(super) balancing: Balancing,
    pub(super) security: SecurityState,
    pub(super) next: NextIds,
    pub(super) windows: BTreeMap<i32, Arc<Window>>,
    // Derived from the above, kept so that nothing has to walk all topics.
    pub(super) names: TopicNames,
    pub(super) counts: Counts,
}

/// What elections must know about past and present faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HealthState {
    pub replaced: ReplacedDirectories,
    pub durability: DurabilityState,
    pub degraded: BTreeMap<Subject, Degradation>,
    /// See [`Image::failed_at_ms`].
    pub failed_at_ms: BTreeMap<i32, i64>,
}

/// The queries of an image about crashed and degraded replicas.
#[derive(Clone, Copy)]
pub struct Health<'a>(pub(super) &'a Image);

/// The first numbers that have not been handed out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NextIds {
    pub broker_epoch: i64,
    pub producer_id: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub loads: BTreeMap<i32, Load>,
    pub partitions: usize,
}

impl Image {
    /// The offset of the last batch applied; none before the first.
    #[must_use]
    pub fn offset(&self) -> Option<i64> {
        self.offset
    }

    /// When the last batch was made, by the wall clock of who made it.
    #[must_use]
    pub fn timestamp_ms(&self) -> i64 {
        self.timestamp_ms
    }

    /// The cluster's id; none before the cluster was formed.
    #[must_use]
    pub fn cluster_id(&self) -> Option<Uuid> {
        self.cluster_id
    }

    /// Finalized features and their levels.
    #[must_use]
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// The finalized level of [`METADATA_LEVEL`].
    pub fn metadata_level(&self) -> i16 {
        self.features.get(METADATA_LEVEL).copied().unwrap_or(LEVEL_MIN)
    }

    /// Every registered broker, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// The broker with this id.
    #[must_use]
    pub fn broker(&self, id: i32) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// Whether this broker is registered and may lead.
    #[must_use]
    pub fn is_unfenced(&self, id: i32) -> bool {
        self.broker(id).is_some_and(|broker| broker.state == BrokerState::Unfenced)
    }

    /// Whether a broker other than this one is registered and not fenced.
    #[must_use]
    pub fn has_unfenced_but(&self, id: i32) -> bool {
        self.brokers().any(|broker| broker.id != id && broker.state == BrokerState::Unfenced)
    }

    /// Whether this broker is registered and not fenced; it may be about to stop.
    #[must_use]
    pub fn is_active(&self, id: i32) -> bool {
        self.broker(id).is_some_and(|broker| broker.state != BrokerState::Fenced)
    }

    /// The wall-clock time at which a broker was fenced without a controlled shutdown, while it stays fenced. It is kept
    /// from level 14 on.
    pub(crate) fn failed_at_ms(&self, id: i32) -> Option<i64> {
        self.health.failed_at_ms.get(&id).copied()
    }

    /// Whether this broker gets no new replicas: it is draining, or each of its directories is cordoned, draining or offline.
    #[must_use]
    pub fn is_cordoned(&self, id: i32) -> bool {
        let is_closed = match self.directories(id) {
            [] => {
                self.broker_settings(id).get(CORDONED).is_some_and(|paths| split_list(paths).next().is_some())
            }
            directories => !directories.iter().any(|directory| self.is_directory_open(id, directory)),
        };
        is_closed || self.broker_mode(id) == BrokerMode::Draining
    }

    /// All partitions: (topic, index, partition), in the order of [`Image::topics`].
    pub fn partitions(&self) -> impl Iterator<Item = (&Arc<Topic>, i32, &Arc<Partition>)> {
        self.topics().flat_map(|topic| (0..).zip(&topic.partitions).map(move |(i, p)| (topic, i, p)))
    }

    /// Those whose reassignment is under way.
    pub fn reassignments(&self) -> impl Iterator<Item = (&Arc<Topic>, i32, &Arc<Partition>)> {
        self.partitions().filter(|(_, _, partition)| partition.is_reassigning())
    }

    /// The partitions for which an election has something to do, by topic name and index.
    pub fn needing_election(&self, unclean: bool) -> Vec<(&str, i32)> {
        LeaderRacks::partitions_where(self, |racks, _, _, partition| racks.needs_election(partition, unclean))
    }

    /// What a broker has been given.
    #[must_use]
    pub fn load(&self, broker: i32) -> Load {
        self.counts.loads.get(&broker).copied().unwrap_or_default()
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// How many partitions all topics have together.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.counts.partitions
    }

    /// How many of them nobody leads.
    #[must_use]
    pub fn leaderless_count(&self) -> usize {
        let led: u64 = self.counts.loads.values().map(|load| load.leaders).sum();
        self.counts.partitions - usize::try_from(led).expect("no more are led than there are")
    }

    /// Every topic, in no particular order.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.iter().map(|(_, topic)| topic)
    }

    /// Every topic, by name.
    #[must_use]
    pub fn topics_by_name(&self) -> Vec<&Arc<Topic>> {
        let mut topics: Vec<_> = self.topics().collect();
        topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// The id of the topic with this name.
    #[must_use]
    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.names.ids.get(name).copied()
    }

    /// The topic with this name.
    #[must_use]
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topic_id(name).and_then(|id| self.topic(id))
    }

    /// A partition.
    #[must_use]
    pub fn partition(&self, topic: Uuid, index: i32) -> Option<&Arc<Partition>> {
        self.topic(topic)?.partitions.get(usize::try_from(index).ok()?)
    }

    /// A partition's shard key. `None` if the partition is unknown, or was created before its cluster had shard keys.
    #[must_use]
    pub fn shard_key(&self, partition: &PartitionKey) -> Option<ShardKey> {
        self.shards.key(partition)
    }

    /// Whether the metadata count on records in this directory: the node has registered with it, or it has claims.
    pub fn relies_on_directory(&self, node: i32, directory: Uuid) -> bool {
        let is_registered = match self.directory(node, directory) {
            Some(known) if known.state == DirectoryState::Dropped => return false,
            // One that has never been online may not be formatted completely.
            Some(known) => {
                known.is_online() || known.start > 0 || self.directory_replicas(node, directory) > 0
            }
            None => {
                self.directories(node).is_empty()
                    && self.broker(node).is_some_and(|broker| broker.directory == directory)
            }
        };
        is_registered || self.health.replaced.contains(node, directory)
    }

    /// The partitions, as `topic-index`, whose only known complete copy is in the node's registered directory. Users' topics
    /// come first.
    pub fn sole_copies(&self, node: i32) -> Vec<String> {
        let mut sole: Vec<_> =
            self.partitions().filter(|(_, _, partition)| has_sole_copy(partition, node)).collect();
        sole.sort_by_key(|(topic, index, _)| (is_internal(&topic.name), &topic.name, *index));
        sole.iter().map(|(topic, index, _)| format!("{}-{index}", topic.name)).collect()
    }

    /// What is set while running for all brokers.
    #[must_use]
    pub fn cluster_settings(&self) -> &Settings {
        &self.cluster_settings
    }

    /// What is set while running for one broker.
    #[must_use]
    pub fn broker_settings(&self, id: i32) -> &Settings {
        self.broker_settings.get(&id).map_or(&NO_SETTINGS, |settings| settings)
    }

    /// A group's own settings.
    pub fn group_settings(&self, group: &str) -> &Settings {
        self.groups.get(group).unwrap_or(&NO_SETTINGS)
    }

    /// The groups that have settings of their own, in no particular order.
    pub fn groups_with_settings(&self) -> impl Iterator<Item = &str> {
        self.groups.groups()
    }

    /// Refuses a change of imports that some broker of the cluster may not know.
    pub fn check_import_change_level(&self, change: &Change) -> Result<(), ApiError> {
        match change {
            Change::MarkAccess { .. } => self.check_level(LEVEL_15, "Marks of copied ACLs"),
            _ => Ok(()),
        }
    }

    /// Refuses `features` below the metadata level that they need.
    pub(crate) fn check_level(&self, needed: i16, features: &str) -> Result<(), ApiError> {
        let level = self.metadata_level();
        if level >= needed {
            return Ok(());
        }
        let message = format!(
            "{features} need {METADATA_LEVEL} {needed}, but the cluster is at \
             level {level}. Upgrade all brokers, then run `ringlog cluster features --set {METADATA_LEVEL}={needed}`; after \
             that the cluster cannot be rolled back."
        );
        Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message))
    }

    /// Whether a topic refuses the requests that would make it keep less.
    pub fn is_protected(&self, topic: &Topic) -> bool {
        protection_of(self, &PolicyConfig::of(&self.cluster_settings), topic).is_some()
    }

    /// Whether a topic has neither `async` nor unclean elections, whatever it sets or inherits. Leaders and the controller
    /// must agree on both, so this starts at level 15.
    pub fn is_protected_registry(&self, topic: &Topic) -> bool {
        &*topic.name == SCHEMAS_TOPIC && self.metadata_level() >= LEVEL_15 && self.is_protected(topic)
    }

    /// Whether a topic's options are those of every topic with the same settings.
    pub(crate) fn has_ordinary_config(&self, topic: &Topic) -> bool {
        !is_internal(&topic.name) && !self.is_protected_registry(topic)
    }

    /// A topic's import, whether or not it is finished.
    pub fn import(&self, topic: Uuid) -> Option<&ImportState> {
        self.transfers.imports.get(&topic).map(|import| &import.state)
    }

    pub(crate) fn import_or_error(&self, topic: Uuid) -> Result<&ImportState, ApiError> {
        self.import(topic).ok_or_else(|| match self.topic(topic) {
            Some(_) => ApiError::new(ErrorCode::INVALID_REQUEST, "The topic was not created by an import."),
            None => ApiError::new(ErrorCode::UNKNOWN_TOPIC_ID, "The topic has been deleted."),
        })
    }

    /// The kind of a topic's import, until it is finished.
    pub(crate) fn importing(&self, topic: Uuid) -> Option<Kind> {
        self.import(topic).filter(|state| state.phase != Phase::Open).map(|state| state.source.kind)
    }

    /// Whether a topic is being mirrored or restored.
    pub fn is_importing(&self, topic: Uuid) -> bool {
        self.importing(topic).is_some()
    }

    /// One page of the imports.
    pub fn describe_imports(&self, request: &DescribeImports) -> Described {
        self.transfers.describe(self, request)
    }

    /// The wall-clock time at which a backup last reported a restore point.
    pub fn last_backup_ms(&self) -> Option<i64> {
        self.transfers.last_backup_ms
    }

    /// The archives of tiered topics.
    pub fn archives(&self) -> &Archives {
        &self.archives
    }

    /// A broker that keeps topics from being tiered. A fenced one may never return, so it does not count.
    pub(super) fn broker_without_store(&self) -> Option<&Arc<Broker>> {
        self.brokers().find(|broker| self.is_active(broker.id) && !broker.has_remote_store())
    }

    /// Whether the archives have changed since `before`, and nothing else but the outcomes of commands.
    pub(crate) fn differs_only_in_archives(&self, before: &Image) -> bool {
        let Image { offset, timestamp_ms, ref archives, ref windows, .. } = *before;
        // Shared parts are compared by their addresses.
        !Arc::ptr_eq(archives, &self.archives)
            && *before
                == Image {
                    offset,
                    timestamp_ms,
                    archives: archives.clone(),
                    windows: windows.clone(),
                    ..self.clone()
                }
    }

    /// The first producer id that was not handed out.
    #[must_use]
    pub fn next_producer_id(&self) -> i64 {
        self.next.producer_id
    }

    /// What became of a command, or is to become of it. A node's registration begins a new window, and is the first that a
    /// process asks but for what is fenced by an epoch: see [`super::decide_all`].
    #[must_use]
    pub fn standing(&self, origin: &Origin) -> Standing {
        if origin.sequence < origin.low {
            return Standing::Settled;
        }
        self.windows.get(&origin.node).map_or(Standing::New, |window| window.standing(origin))
    }

    /// The layers of a broker's settings; `file` is what it was started with.
    #[must_use]
    pub fn layers<'a>(&'a self, broker: i32, file: &'a Settings) -> Layers<'a> {
        Layers { broker: self.broker_settings(broker), cluster: &self.cluster_settings, file }
    }

    /// A broker's options as they are now.
    #[must_use]
    pub fn resolve_broker_config(&self, broker: i32, file: &Settings) -> BrokerConfig {
        BrokerConfig::resolve(self.layers(broker, file))
    }

    /// The balancer's options as they are now on this broker.
    pub(crate) fn balance_config(&self, broker: i32, file: &Settings) -> BalanceConfig {
        BalanceConfig::resolve(self.layers(broker, file), self.is_founded_with_balancer())
    }

    /// The replication factor of a new topic where `default.replication.factor` is not set: 3 in a cluster of three or
    /// more, as far as cordoned brokers allow. Voters count before they have registered.
    pub fn automatic_replication_factor(&self, voters: usize) -> i16 {
        let brokers = self.brokers.len().max(voters);
        let cordoned = self.brokers.keys().filter(|id| self.is_cordoned(**id)).count();
        if brokers >= 3 { (brokers - cordoned).clamp(1, 3) as i16 } else { 1 }
    }

    pub fn health(&self) -> Health<'_> {
        Health(self)
    }

    /// The durability in effect for a topic, or the default for `None`.
    pub fn durability(&self, topic: Option<&Topic>, broker: Layers<'_>) -> Durability {
        let (is_internal, none) = (topic.is_some_and(|topic| is_internal(&topic.name)), Settings::new());
        let own = topic.filter(|_| !is_internal).map_or(&none, |topic| &topic.settings);
        match Durability::explicit(own, broker) {
            Some(Durability::Async) if topic.is_none_or(|it| self.has_ordinary_config(it)) => {
                Durability::Async
            }
            Some(Durability::Quorum) => Durability::Quorum,
            None if self.health.durability.defaults_to_quorum => Durability::Quorum,
            _ => Durability::Commit,
        }
    }

    /// A topic's options as they are now on this broker.
    #[must_use]
    pub fn resolve_topic_config(&self, topic: &Topic, broker: i32, file: &Settings) -> TopicConfig {
        let layers = self.layers(broker, file);
        let mut config = TopicConfig::resolve(&topic.settings, layers);
        config.durability = self.durability(Some(topic), layers);
        config.unclean_leader_election &= !self.is_protected_registry(topic);
        config
    }

    /// How many in-sync replicas `acks=all` needs for a partition of a topic. The leader acknowledges by it, and the
    /// controller knows by it who is eligible: both ask here.
    #[must_use]
    pub fn min_insync(&self, topic: &Topic, partition: &Partition) -> usize {
        min_insync(&topic.settings, &self.cluster_settings, partition.settled_replicas())
    }

    /// On how many disks what was acknowledged of a partition stays while it is moved: on as many as before, where it is to have
    /// so many replicas.
    #[must_use]
    pub(super) fn copies(&self, topic: &Topic, partition: &Partition) -> usize {
        let before = partition.replicas.len() - partition.adding.len();
        let copies = min_insync(&topic.settings, &self.cluster_settings, before);
        copies.min(partition.replication_factor())
    }
}
