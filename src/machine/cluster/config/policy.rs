//! The settings of the topic policy. `metadata::policy` applies them.

use super::layers::{Layers, Settings, TopicLayers};
use super::option::Kind::{self, Boolean, Int, List, Long};
use super::option::Unit::{Bytes, Milliseconds};
use super::option::{OptionDef, split_list};
use super::table::settings;
use super::{Durability, TopicConfig, is_tiered};
use crate::base::levels::LEVEL_15;
use crate::base::pattern::{Pattern, PatternError};
use crate::base::topics::{SCHEMAS_TOPIC, check_topic_name};
use std::fmt;

/// The start of every rule's name.
pub(crate) const PREFIX: &str = "ringlog.topic.policy.";
pub(crate) const MIN_FACTOR: &str = "ringlog.topic.policy.min.replication.factor";
pub(crate) const MIN_ISR: &str = "ringlog.topic.policy.min.insync.replicas";
pub(crate) const MAX_TOPICS: &str = "ringlog.topic.policy.max.topics";
pub(crate) const MAX_PARTITIONS: &str = "ringlog.topic.policy.max.partitions.per.topic";
pub(crate) const MAX_TOTAL_PARTITIONS: &str = "ringlog.topic.policy.max.partitions.total";
pub(crate) const MAX_RETENTION_MS: &str = "ringlog.topic.policy.max.retention.ms";
pub(crate) const MAX_RETENTION_BYTES: &str = "ringlog.topic.policy.max.retention.bytes";
pub(crate) const NAME_PATTERN: &str = "ringlog.topic.policy.name.pattern";
pub(crate) const ALLOW_ASYNC: &str = "ringlog.topic.policy.allow.async";
pub(crate) const ALLOW_UNCLEAN: &str = "ringlog.topic.policy.allow.unclean.elections";
/// The setting that lists the topics which no request can make keep less.
pub const PROTECTED_TOPICS: &str = "ringlog.topic.policy.protected.topics";
/// The setting that lifts a protection.
pub const UNPROTECTED_TOPICS: &str = "ringlog.topic.policy.unprotected.topics";

const fn rule(name: &'static str, kind: Kind, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, "", doc).null().agreed()
}

settings! {
    /// The rules of the topic policy.
    pub(crate) const POLICY_OPTIONS;
    /// `None` means no rule.
    pub(crate) struct PolicyConfig {}
    fn resolve(Layers<'_>);

    rule(MIN_FACTOR, Int, "Lowest replication factor that a topic may have.").between(1, 32_767)
        => min_factor: Option<u64>,
    rule(MIN_ISR, Int, "Lowest min.insync.replicas that may be in effect for a topic.").between(1, 32_767)
        => min_isr: Option<u64>,
    rule(MAX_TOPICS, Int, "Most topics in the cluster, without internal ones.").at_least(1)
        => max_topics: Option<u64>,
    rule(MAX_PARTITIONS, Int, "Most partitions of one topic.").at_least(1)
        => max_partitions: Option<u64>,
    rule(MAX_TOTAL_PARTITIONS, Int, "Most partitions in the cluster, without those of internal topics.").at_least(1)
        => max_total_partitions: Option<u64>,
    rule(MAX_RETENTION_MS, Long, "Highest retention.ms. It forbids -1, and exempts topics that are only compacted.")
        .unit(Milliseconds).at_least(1)
        => max_retention_ms: Option<u64>,
    rule(MAX_RETENTION_BYTES, Long, "Highest retention.bytes. It forbids -1, and exempts topics that are only compacted.")
        .unit(Bytes).at_least(1)
        => max_retention_bytes: Option<u64>,
    rule(NAME_PATTERN, Kind::String, "Regular expression that the whole name of a new topic must match.")
        => name_pattern: Option<String>,
    rule(ALLOW_ASYNC, Boolean, "If false, no topic may get ringlog.durability=async.").since_level(LEVEL_15)
        => allows_async: Option<bool>,
    rule(ALLOW_UNCLEAN, Boolean, "If false, unclean elections can be neither enabled nor requested.").since_level(LEVEL_15)
        => allows_unclean: Option<bool>,
    rule(PROTECTED_TOPICS, List,
        "Topics that no request can make keep less, besides _schemas: names, or prefixes followed by *.")
        => protected_topics: Option<String>,
    rule(UNPROTECTED_TOPICS, List, "Topics whose protection is lifted: names, or prefixes followed by *.")
        .since_level(LEVEL_15)
        => unprotected_topics: Option<String>,
}

impl PolicyConfig {
    pub(crate) fn of(cluster: &Settings) -> PolicyConfig {
        PolicyConfig::resolve(Layers::agreed(cluster))
    }

    pub(crate) fn protection(&self, topic: &str) -> Option<Protection<'_>> {
        protection(self.protected_topics.as_deref(), self.unprotected_topics.as_deref(), topic)
    }
}

/// Why a topic is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection<'a> {
    /// It is the default topic of a schema registry.
    Registry,
    /// This entry of [`PROTECTED_TOPICS`] covers it.
    Listed(&'a str),
}

impl fmt::Display for Protection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Protection::Registry => f.write_str("it holds a schema registry's ids"),
            Protection::Listed(entry) => write!(f, "{PROTECTED_TOPICS} has {entry}"),
        }
    }
}

/// Whether an entry of a list of topics covers a topic. It is a name, or a prefix followed by `*`.
#[inline]
pub(super) fn covers(entry: &str, topic: &str) -> bool {
    entry.strip_suffix('*').map_or(entry == topic, |prefix| topic.starts_with(prefix))
}

/// A topic's protection under these values of [`PROTECTED_TOPICS`] and [`UNPROTECTED_TOPICS`].
#[must_use]
pub fn protection<'a>(
    protected: Option<&'a str>,
    lifted: Option<&str>,
    topic: &str,
) -> Option<Protection<'a>> {
    let covers = |entry: &str| covers(entry, topic);
    if split_list(lifted.unwrap_or_default()).any(covers) {
        None
    } else if topic == SCHEMAS_TOPIC {
        Some(Protection::Registry)
    } else {
        split_list(protected?).find(|entry| covers(entry)).map(Protection::Listed)
    }
}

/// The settings in effect that decide which records a topic keeps. The others change only when a deletion happens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keeping {
    /// `retention.ms` and `retention.bytes`, with `u64::MAX` for no limit. `None` if the topic is only compacted.
    pub retention: Option<[u64; 2]>,
    /// `min.compaction.lag.ms` and `delete.retention.ms`, if the topic is compacted.
    pub compaction: Option<[u64; 2]>,
    pub is_tiered: bool,
}

impl Keeping {
    pub fn of(topic: &Settings, broker: Layers<'_>) -> Keeping {
        let layers = TopicLayers { topic, broker };
        let cleanup = TopicConfig::cleanup_policy(layers);
        let limits = [TopicConfig::retention_ms(layers), TopicConfig::retention_bytes(layers)];
        let delays =
            || [TopicConfig::min_compaction_lag_ms(layers), TopicConfig::delete_retention_ms(layers)];
        Keeping {
            retention: (cleanup.delete || !cleanup.compact)
                .then(|| limits.map(|limit| limit.filter(|_| cleanup.delete).unwrap_or(u64::MAX))),
            compaction: cleanup.compact.then(|| delays().map(|ms| u64::try_from(ms).unwrap_or(0))),
            is_tiered: is_tiered(topic),
        }
    }
}

/// The settings with which a failure can lose acknowledged records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Risks {
    pub is_async: bool,
    pub is_unclean: bool,
}

impl Risks {
    pub fn of(topic: &Settings, broker: Layers<'_>) -> Risks {
        let layers = TopicLayers { topic, broker };
        Risks {
            is_async: TopicConfig::durability(layers) == Durability::Async,
            is_unclean: TopicConfig::unclean_leader_election(layers),
        }
    }

    /// Without the brokers' defaults.
    pub fn own(topic: &Settings) -> Risks {
        Risks::of(topic, Layers::agreed(&Settings::new()))
    }
}

/// Checks the rules that have a syntax of their own.
pub(super) fn check_rule(name: &str, value: &str) -> Result<(), String> {
    let why = match name {
        NAME_PATTERN => Pattern::compile(value.trim()).err().map(|error| match error {
            PatternError::Invalid(cause) => format!("Not a regular expression: {cause}"),
            PatternError::Limit(_) => "The regular expression is too large".to_owned(),
        }),
        PROTECTED_TOPICS | UNPROTECTED_TOPICS => split_list(value)
            .find(|entry| {
                *entry != "*" && check_topic_name(entry.strip_suffix('*').unwrap_or(entry)).is_err()
            })
            .map(|entry| format!("{entry} is neither a topic name nor a prefix followed by *")),
        _ => None,
    };
    why.map_or(Ok(()), |why| Err(format!("Invalid value {value} for configuration {name}: {why}")))
}
