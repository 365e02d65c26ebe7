//! The settings of the topic policy. `metadata::policy` applies them.

use super::TopicConfig;
use super::layers::{Layers, Settings, TopicLayers};
use super::option::Kind::{self, Int, List, Long};
use super::option::Unit::{Bytes, Milliseconds};
use super::option::{OptionDef, split_list};
use super::table::settings;
use crate::levels::LEVEL_14;
use crate::pattern::{Pattern, PatternError};
use crate::topics::check_topic_name;

pub(crate) const MIN_FACTOR: &str = "ringlog.topic.policy.min.replication.factor";
pub(crate) const MIN_ISR: &str = "ringlog.topic.policy.min.insync.replicas";
pub(crate) const MAX_TOPICS: &str = "ringlog.topic.policy.max.topics";
pub(crate) const MAX_PARTITIONS: &str = "ringlog.topic.policy.max.partitions.per.topic";
pub(crate) const MAX_TOTAL_PARTITIONS: &str = "ringlog.topic.policy.max.partitions.total";
pub(crate) const MAX_RETENTION_MS: &str = "ringlog.topic.policy.max.retention.ms";
pub(crate) const MAX_RETENTION_BYTES: &str = "ringlog.topic.policy.max.retention.bytes";
pub(crate) const NAME_PATTERN: &str = "ringlog.topic.policy.name.pattern";
/// The setting that lists the topics which cannot be deleted or trimmed.
#[doc(hidden)]
pub const PROTECTED_TOPICS: &str = "ringlog.topic.policy.protected.topics";

const fn rule(name: &'static str, kind: Kind, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, "", doc).null().agreed().since_level(LEVEL_14)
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
    rule(PROTECTED_TOPICS, List, "Topics that cannot be deleted or trimmed: names, or prefixes followed by *.")
        => protected_topics: Option<String>,
}

impl PolicyConfig {
    pub(crate) fn of(cluster: &Settings) -> PolicyConfig {
        PolicyConfig::resolve(Layers::agreed(cluster))
    }

    /// The entry of [`PROTECTED_TOPICS`] that covers a topic.
    pub(crate) fn protection(&self, topic: &str) -> Option<&str> {
        protection(self.protected_topics.as_deref()?, topic)
    }
}

/// The entry of a value of [`PROTECTED_TOPICS`] that covers a topic.
#[must_use]
pub fn protection<'a>(protected_topics: &'a str, topic: &str) -> Option<&'a str> {
    split_list(protected_topics)
        .find(|entry| entry.strip_suffix('*').map_or(*entry == topic, |prefix| topic.starts_with(prefix)))
}

/// A topic's retention by time and by size, with `u64::MAX` for no limit. `None` if it is only compacted.
pub(crate) fn retention(topic: &Settings, broker: Layers<'_>) -> Option<[u64; 2]> {
    let layers = TopicLayers { topic, broker };
    let cleanup = TopicConfig::cleanup_policy(layers);
    let limits = [TopicConfig::retention_ms(layers), TopicConfig::retention_bytes(layers)];
    (cleanup.delete || !cleanup.compact)
        .then(|| limits.map(|limit| limit.filter(|_| cleanup.delete).unwrap_or(u64::MAX)))
}

/// Checks the rules that have a syntax of their own.
pub(super) fn check_rule(name: &str, value: &str) -> Result<(), String> {
    let why = match name {
        NAME_PATTERN => Pattern::compile(value.trim()).err().map(|error| match error {
            PatternError::Invalid(cause) => format!("Not a regular expression: {cause}"),
            PatternError::Limit(_) => "The regular expression is too large".to_owned(),
        }),
        PROTECTED_TOPICS => split_list(value)
            .find(|entry| {
                *entry != "*" && check_topic_name(entry.strip_suffix('*').unwrap_or(entry)).is_err()
            })
            .map(|entry| format!("{entry} is neither a topic name nor a prefix followed by *")),
        _ => None,
    };
    why.map_or(Ok(()), |why| Err(format!("Invalid value {value} for configuration {name}: {why}")))
}
