//! Legacy: the released, frozen views of the options and their parsed values.

use super::{Check, CleanupPolicy, Compression, Kind, Layers, Settings, TimestampType, Unit, Update};
use crate::cluster::metadata::{Image, Topic};
use ringlog_storage::batch::Rules;
use std::sync::LazyLock;

/// Legacy: one option.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OptionDef {
    /// Kafka's name where Kafka has one.
    pub name: &'static str,
    /// Type of the value.
    pub kind: Kind,
    /// What a number counts.
    pub unit: Unit,
    /// Value without a setting; none where Kafka's is null.
    pub default: Option<&'static str>,
    /// What values it takes.
    pub check: Check,
    /// When it may change. Topic options always may.
    pub update: Update,
    /// For a topic option: the broker option that gives its default.
    pub synonym: Option<&'static str>,
    /// The option of `ringlog start` that says it, where file and `--set` must not.
    pub flag: Option<&'static str>,
    /// What it does, for DescribeConfigs and the reference.
    pub doc: &'static str,
}

impl OptionDef {
    const fn of(def: &super::OptionDef) -> OptionDef {
        let super::OptionDef { name, kind, unit, default, check, update, synonym, flag, doc, .. } = *def;
        OptionDef { name, kind, unit, default, check, update, synonym, flag, doc }
    }

    /// Checks a value against type and bounds.
    ///
    /// # Errors
    /// One line in Kafka's words that names the value, the option and what is allowed.
    pub fn validate(&self, value: &str) -> Result<(), String> {
        let OptionDef { name, kind, default, check, doc, .. } = *self;
        super::OptionDef { default, check, ..super::OptionDef::new(name, kind, "", doc) }.validate(value)
    }
}

const fn view<const N: usize>(table: &[super::OptionDef]) -> [OptionDef; N] {
    let (mut options, mut at) = ([OptionDef::of(&table[0]); N], 1);
    while at < N {
        options[at] = OptionDef::of(&table[at]);
        at += 1;
    }
    options
}

/// Legacy: the general broker options, by subject.
pub const BROKER_OPTIONS: &[OptionDef] = &view::<{ super::BROKER_OPTIONS.len() }>(super::BROKER_OPTIONS);
/// Legacy: the topic options, by name.
pub const TOPIC_OPTIONS: &[OptionDef] = &view::<{ super::TOPIC_OPTIONS.len() }>(super::TOPIC_OPTIONS);
const UNLISTED: &[OptionDef] =
    &view::<{ super::UNLISTED_TOPIC_OPTIONS.len() }>(super::UNLISTED_TOPIC_OPTIONS);

/// Legacy: the broker option of this name.
#[must_use]
pub fn broker_option(name: &str) -> Option<&'static OptionDef> {
    static ALL: LazyLock<Vec<OptionDef>> =
        LazyLock::new(|| super::broker_options().map(OptionDef::of).collect());
    ALL.iter().find(|def| def.name == name)
}

/// Legacy: the topic option of this name.
#[must_use]
pub fn topic_option(name: &str) -> Option<&'static OptionDef> {
    TOPIC_OPTIONS.iter().chain(UNLISTED).find(|def| def.name == name)
}

static NONE: Settings = Settings::new();

/// Converts in both directions. The listed fields are common to both types, and the braces supply the others.
macro_rules! convert {
    ($name:ident, |$from:ident| frozen { $($frozen:tt)* } internal { $($internal:tt)* } $($field:ident),*) => {
        impl From<super::$name> for $name {
            fn from($from: super::$name) -> $name {
                $name { $($field: $from.$field,)* $($frozen)* }
            }
        }

        impl From<$name> for super::$name {
            fn from($from: $name) -> super::$name {
                super::$name { $($field: $from.$field,)* $($internal)* }
            }
        }
    };
}

/// Legacy: the options of one broker. Sizes are bytes, times milliseconds unless the name says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// `node.id`
    pub node_id: i32,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `metadata.log.dir`; none for the data folder
    pub metadata_log_dir: Option<String>,
    /// `auto.create.topics.enable`
    pub auto_create_topics: bool,
    /// `delete.topic.enable`
    pub delete_topics: bool,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`
    pub default_replication_factor: i16,
    /// `log.retention.check.interval.ms`
    pub retention_check_interval_ms: u64,
    /// `socket.request.max.bytes`
    pub request_max_bytes: u32,
    /// `ringlog.request.max.bytes`: for requests that carry no records
    pub small_request_max_bytes: u32,
    /// `max.connections`
    pub max_connections: u32,
    /// `max.connections.per.ip`
    pub max_connections_per_ip: u32,
    /// `connections.max.idle.ms`; none for never
    pub connections_max_idle_ms: Option<u64>,
    /// `ringlog.client.read.timeout.ms`
    pub client_read_timeout_ms: u64,
    /// `ringlog.client.write.timeout.ms`
    pub client_write_timeout_ms: u64,
    /// `ringlog.connection.requests.max`
    pub connection_requests_max: u32,
    /// `ringlog.connection.response.bytes.max`
    pub connection_response_bytes_max: u32,
    /// `max.incremental.fetch.session.cache.slots`
    pub fetch_session_slots: u32,
    /// `fetch.max.bytes`
    pub fetch_max_bytes: u32,
    /// `ringlog.memory.bytes`, each shard
    pub memory_bytes: u64,
    /// `ringlog.budget.produce.bytes`, each shard
    pub budget_produce_bytes: u64,
    /// `ringlog.budget.response.bytes`, each shard
    pub budget_response_bytes: u64,
    /// `ringlog.budget.peer.bytes`, each shard
    pub budget_peer_bytes: u64,
    /// `ringlog.budget.request.bytes`, each shard
    pub budget_request_bytes: u64,
    /// `wal.max.bytes`, each shard
    pub wal_max_bytes: u64,
    /// `wal.commits.in.flight`
    pub wal_commits_in_flight: u32,
    /// `ringlog.stall.ms`
    pub stall_ms: u64,
    /// `replica.lag.time.max.ms`
    pub replica_lag_time_max_ms: u64,
    /// `replica.fetch.max.bytes`
    pub replica_fetch_max_bytes: u32,
    /// The lower of `follower.replication.throttled.rate` and `leader.replication.throttled.rate`
    pub catch_up_bytes_per_s: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`
    pub watermark_interval_ms: u64,
    /// `replica.selector.class`: whether consumers are sent to a replica in their rack
    pub reads_from_nearest: bool,
    /// `producer.id.expiration.ms`
    pub producer_id_expiration_ms: u64,
    /// `group.initial.rebalance.delay.ms`
    pub group_initial_rebalance_delay_ms: u64,
    /// `group.min.session.timeout.ms`
    pub group_min_session_timeout_ms: u64,
    /// `group.max.session.timeout.ms`
    pub group_max_session_timeout_ms: u64,
    /// `group.max.size`
    pub group_max_size: u32,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_max_bytes: u32,
    /// `offsets.commit.timeout.ms`
    pub offsets_commit_timeout_ms: u64,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval_ms: u64,
    /// `offsets.retention.minutes`, in milliseconds
    pub offsets_retention_ms: u64,
    /// `offsets.topic.num.partitions`
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`
    pub offsets_topic_replication_factor: Option<i16>,
    /// `auto.leader.rebalance.enable`
    pub auto_leader_rebalance: bool,
    /// `leader.imbalance.check.interval.seconds`, in milliseconds
    pub leader_check_interval_ms: u64,
    /// `offsets.topic.segment.bytes`
    pub offsets_topic_segment_bytes: u32,
}

convert! {
    BrokerConfig, |config|
    frozen {
        catch_up_bytes_per_s: [config.leader_throttled_rate, config.follower_throttled_rate]
            .into_iter().flatten().min().unwrap_or(i64::MAX as u64)
    }
    internal {
        follower_throttled_rate: Some(config.catch_up_bytes_per_s).filter(|rate| *rate != i64::MAX as u64),
        ..super::BrokerConfig::resolve(Layers::agreed(&NONE))
    }
    node_id, rack, metadata_log_dir, auto_create_topics, delete_topics, num_partitions, default_replication_factor,
    retention_check_interval_ms, request_max_bytes, small_request_max_bytes, max_connections, max_connections_per_ip,
    connections_max_idle_ms, client_read_timeout_ms, client_write_timeout_ms, connection_requests_max,
    connection_response_bytes_max, fetch_session_slots, fetch_max_bytes, memory_bytes, budget_produce_bytes,
    budget_response_bytes, budget_peer_bytes, budget_request_bytes, wal_max_bytes, wal_commits_in_flight, stall_ms,
    replica_lag_time_max_ms, replica_fetch_max_bytes, watermark_interval_ms, reads_from_nearest,
    producer_id_expiration_ms, group_initial_rebalance_delay_ms, group_min_session_timeout_ms,
    group_max_session_timeout_ms, group_max_size, offset_metadata_max_bytes, offsets_commit_timeout_ms,
    offsets_retention_check_interval_ms, offsets_retention_ms, offsets_topic_partitions,
    offsets_topic_replication_factor, auto_leader_rebalance, leader_check_interval_ms, offsets_topic_segment_bytes
}

impl BrokerConfig {
    /// Resolves a broker's options.
    #[must_use]
    pub fn resolve(layers: Layers<'_>) -> BrokerConfig {
        super::BrokerConfig::resolve(layers).into()
    }

    /// The replication factor of a new `__consumer_offsets`. Unless it is set, it is the number of voters, at most 3.
    #[must_use]
    pub fn offsets_replicas(&self, voters: usize) -> i16 {
        super::BrokerConfig::from(self.clone()).offsets_replicas(voters)
    }
}

/// Legacy: when a record is acknowledged (`ringlog.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once it is synced: `commit` or `quorum`.
    Commit,
    /// From memory; synced within `flush_ms`.
    Async,
}

/// Legacy: the options of one topic on one broker. Sizes are bytes, times milliseconds; none means no limit.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy`
    pub cleanup_policy: CleanupPolicy,
    /// `compression.type` and the level that goes with it
    pub compression: Compression,
    /// `max.message.bytes`, capped at the largest batch that Ringlog stores
    pub max_message_bytes: u32,
    /// `message.timestamp.type`
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: i64,
    /// `retention.ms`
    pub retention_ms: Option<u64>,
    /// `retention.bytes`
    pub retention_bytes: Option<u64>,
    /// `segment.bytes`
    pub segment_bytes: u32,
    /// `segment.ms`
    pub segment_ms: u64,
    /// `segment.jitter.ms`
    pub segment_jitter_ms: u64,
    /// `segment.index.bytes`
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`
    pub index_interval_bytes: u32,
    /// `ringlog.durability`
    pub durability: Durability,
    /// `flush.ms`; none where it is Kafka's "never" (the largest number).
    pub flush_ms: Option<u64>,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election: bool,
}

convert! {
    TopicConfig, |config|
    frozen {
        durability: if config.durability == super::Durability::Async { Durability::Async } else { Durability::Commit }
    }
    internal {
        durability: if config.durability == Durability::Async { super::Durability::Async } else { super::Durability::Commit },
        ..super::TopicConfig::resolve(&NONE, Layers::agreed(&NONE))
    }
    cleanup_policy, compression, max_message_bytes, timestamp_type, timestamp_before_max_ms, timestamp_after_max_ms,
    retention_ms, retention_bytes, segment_bytes, segment_ms, segment_jitter_ms, segment_index_bytes,
    index_interval_bytes, flush_ms, unclean_leader_election
}

impl TopicConfig {
    /// Resolves a topic's own settings over those of its broker.
    #[must_use]
    pub fn resolve(topic: &Settings, broker: Layers<'_>) -> TopicConfig {
        super::TopicConfig::resolve(topic, broker).into()
    }
}

/// Legacy: the rules by which a topic's batches are validated.
#[must_use]
pub fn rules(config: &TopicConfig) -> Rules {
    crate::data_plane::replica::rules(&config.clone().into())
}

impl Image {
    /// Legacy: a broker's current options.
    #[must_use]
    pub fn broker_config(&self, broker: i32, file: &Settings) -> BrokerConfig {
        self.resolve_broker_config(broker, file).into()
    }

    /// Legacy: a topic's current options on this broker. Internal topics always have the durability `commit`.
    #[must_use]
    pub fn topic_config(&self, topic: &Topic, broker: i32, file: &Settings) -> TopicConfig {
        self.resolve_topic_config(topic, broker, file).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config;

    #[test]
    fn configurations_round_trip() {
        let mut file: Settings = BROKER_OPTIONS
            .iter()
            .zip(2_000_000..)
            .map(|(def, n)| (def.name.into(), format!("{n}")))
            .collect();
        file.insert("leader.replication.throttled.rate".into(), "7".into());
        for (file, rate) in [(&NONE, i64::MAX as u64), (&file, 7)] {
            let layers = Layers { broker: &NONE, cluster: &NONE, file };
            let (broker, topic) = (BrokerConfig::resolve(layers), TopicConfig::resolve(&NONE, layers));
            assert_eq!(broker.catch_up_bytes_per_s, rate);
            assert_eq!(BrokerConfig::from(config::BrokerConfig::from(broker.clone())), broker);
            assert_eq!(TopicConfig::from(config::TopicConfig::from(topic.clone())), topic);
        }
    }

    #[test]
    fn every_option_has_a_view_that_validates_alike() {
        let broker = config::broker_options().map(|def| (def, broker_option(def.name)));
        let topic = config::TOPIC_OPTIONS.iter().chain(config::UNLISTED_TOPIC_OPTIONS);
        for (def, view) in broker.chain(topic.map(|def| (def, topic_option(def.name)))) {
            for value in ["", "-5", "1", "false", "true"] {
                assert_eq!(view.unwrap().validate(value), def.validate(value));
            }
        }
    }
}
