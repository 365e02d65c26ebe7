//! The topic policy: the rules in `ringlog.topic.policy.*`.
//!
//! A change is refused if its result breaks a rule and is worse than the state before. So a topic that is older than a
//! rule can still be changed. Internal topics are exempt and are not counted, because the brokers cannot work without them.
//!
//! The rules come from the image alone. The default retention also comes from the controller's file, which stands for those
//! of all brokers. Only the resulting records are replicated, so a replay evaluates no rule.

#[cfg(test)]
mod tests;

use super::command::ApiError;
use super::image::Image;
use super::record::Topic;
use crate::config::policy::{self, PolicyConfig};
use crate::config::{Layers, Settings, min_insync};
use crate::error::ErrorCode;
use crate::pattern::Pattern;
use crate::topics::{INTERNAL, SCHEMAS_TOPIC, is_internal};
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;

/// The most violations that a status lists.
const LISTED_MAX: usize = 1_000;

/// A rule that a topic or the cluster breaks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Violation {
    /// `None` for a limit on the whole cluster.
    pub topic: Option<String>,
    /// The name of the setting.
    pub rule: String,
    /// One line with both, and the values.
    pub message: String,
}

/// The values of a topic that the rules limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    partitions: usize,
    factor: usize,
    min_isr: usize,
    retention: Option<[u64; 2]>,
}

impl Shape {
    pub fn new(partitions: usize, factor: usize, settings: &Settings, layers: Layers<'_>) -> Shape {
        let min_isr = min_insync(settings, layers.cluster, factor);
        Shape { partitions, factor, min_isr, retention: policy::retention(settings, layers) }
    }

    /// A topic with these settings. The partition with the fewest replicas gives the factor.
    pub fn of(topic: &Topic, settings: &Settings, layers: Layers<'_>) -> Shape {
        let factor = topic.partitions.iter().map(|partition| partition.replication_factor()).min();
        Shape::new(topic.partitions.len(), factor.unwrap_or(0), settings, layers)
    }
}

/// One value and the rule for it.
#[derive(Clone, Copy)]
struct Measure {
    rule: &'static str,
    limit: Option<u64>,
    is_minimum: bool,
    label: &'static str,
    value: u64,
}

impl Measure {
    fn at_least(rule: &'static str, limit: Option<u64>, label: &'static str, value: u64) -> Measure {
        Measure { rule, limit, is_minimum: true, label, value }
    }

    fn at_most(rule: &'static str, limit: Option<u64>, label: &'static str, value: u64) -> Measure {
        Measure { rule, limit, is_minimum: false, label, value }
    }

    fn is_worse_than(self, other: u64) -> bool {
        if self.is_minimum { self.value < other } else { self.value > other }
    }

    /// The value and the rule, if the value breaks it.
    fn breach(self) -> Option<String> {
        let Measure { rule, label, value, .. } = self;
        let limit = self.limit.filter(|limit| self.is_worse_than(*limit))?;
        Some(match value {
            u64::MAX => format!("unlimited {label}, but {rule} is {limit}"),
            _ => format!("{label} {value}, but {rule} is {limit}"),
        })
    }
}

/// The rules, and the totals that the accepted changes of one command have reached.
pub(crate) struct Policy {
    config: PolicyConfig,
    /// Compiled on first use: most commands create no topic.
    pattern: OnceCell<Option<Pattern>>,
    topics: usize,
    partitions: usize,
}

fn refuse(message: String) -> Result<(), ApiError> {
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

impl Policy {
    pub fn of(image: &Image) -> Policy {
        Policy::with_rules(image, image.cluster_settings())
    }

    fn with_rules(image: &Image, cluster: &Settings) -> Policy {
        let internal = || INTERNAL.iter().filter_map(|name| image.topic_named(name));
        Policy {
            config: PolicyConfig::of(cluster),
            pattern: OnceCell::new(),
            topics: image.topic_count() - internal().count(),
            partitions: image.partition_count() - internal().map(|it| it.partitions.len()).sum::<usize>(),
        }
    }

    fn measures(&self, shape: Shape) -> [Measure; 5] {
        let (config, [ms, bytes]) = (&self.config, shape.retention.unwrap_or_default());
        [
            Measure::at_least(
                policy::MIN_FACTOR,
                config.min_factor,
                "replication factor",
                shape.factor as u64,
            ),
            Measure::at_least(policy::MIN_ISR, config.min_isr, "effective min ISR", shape.min_isr as u64),
            Measure::at_most(
                policy::MAX_PARTITIONS,
                config.max_partitions,
                "partition count",
                shape.partitions as u64,
            ),
            Measure::at_most(policy::MAX_RETENTION_MS, config.max_retention_ms, "retention.ms", ms),
            Measure::at_most(
                policy::MAX_RETENTION_BYTES,
                config.max_retention_bytes,
                "retention.bytes",
                bytes,
            ),
        ]
    }

    fn totals(&self, topics: usize, partitions: usize) -> [Measure; 2] {
        let PolicyConfig { max_topics, max_total_partitions, .. } = self.config;
        [
            Measure::at_most(policy::MAX_TOPICS, max_topics, "topic count", topics as u64),
            Measure::at_most(
                policy::MAX_TOTAL_PARTITIONS,
                max_total_partitions,
                "partition count",
                partitions as u64,
            ),
        ]
    }

    fn name_breach(&self, name: &str) -> Option<String> {
        let text =
            self.config.name_pattern.as_deref().filter(|text| !text.is_empty() && name != SCHEMAS_TOPIC)?;
        let pattern = self.pattern.get_or_init(|| Pattern::compile(text).ok()).as_ref()?;
        (!pattern.matches(name))
            .then(|| format!("a name that does not match {} ({text})", policy::NAME_PATTERN))
    }

    /// Checks a change of a topic, or a new topic if there is no `before`. The refusal names every rule that it breaks.
    pub fn check(&self, name: &str, before: Option<Shape>, after: Shape) -> Result<(), ApiError> {
        if is_internal(name) {
            return Ok(());
        }
        let before = before.map(|shape| self.measures(shape));
        let mut breaches = Vec::from_iter(before.is_none().then(|| self.name_breach(name)).flatten());
        for (at, measure) in self.measures(after).into_iter().enumerate() {
            if before.is_none_or(|before| measure.is_worse_than(before[at].value)) {
                breaches.extend(measure.breach());
            }
        }
        if breaches.is_empty() {
            return Ok(());
        }
        refuse(format!("Topic '{name}' would have {}.", breaches.join("; and ")))
    }

    /// Checks a new topic or new partitions, and adds them to the totals. Nothing may refuse them afterwards.
    pub fn admit(&mut self, name: &str, before: Option<Shape>, after: Shape) -> Result<(), ApiError> {
        if is_internal(name) {
            return Ok(());
        }
        self.check(name, before, after)?;
        let topics = self.topics + usize::from(before.is_none());
        let partitions = self.partitions + after.partitions - before.map_or(0, |shape| shape.partitions);
        let mut totals =
            self.totals(topics, partitions).into_iter().zip(self.totals(self.topics, self.partitions));
        if let Some(breach) =
            totals.find_map(|(new, old)| new.breach().filter(|_| new.is_worse_than(old.value)))
        {
            return refuse(format!("With topic '{name}', the cluster would have {breach}."));
        }
        (self.topics, self.partitions) = (topics, partitions);
        Ok(())
    }

    /// Checks a change of the replication factor of some of a topic's partitions.
    pub fn check_factor(
        &self,
        topic: &Topic,
        layers: Layers<'_>,
        from: usize,
        to: usize,
    ) -> Result<(), ApiError> {
        let shape = |factor| Shape::new(topic.partitions.len(), factor, &topic.settings, layers);
        self.check(&topic.name, Some(shape(from)), shape(to))
    }

    pub fn check_delete(&self, name: &str) -> Result<(), ApiError> {
        let Some(entry) = self.config.protection(name) else { return Ok(()) };
        refuse(format!("Topic '{name}' cannot be deleted, because {} has {entry}.", policy::PROTECTED_TOPICS))
    }
}

/// Checks the topics that inherit changed broker settings, by the rules in effect after the change.
pub(super) fn check_defaults(image: &Image, before: Layers<'_>, after: Layers<'_>) -> Result<(), ApiError> {
    let policy = Policy::with_rules(image, after.cluster);
    let PolicyConfig { min_isr, max_retention_ms, max_retention_bytes, .. } = policy.config;
    if [min_isr, max_retention_ms, max_retention_bytes] == [None; 3] {
        return Ok(());
    }
    image.topics_by_name().into_iter().try_for_each(|topic| {
        let shape = |layers: Layers<'_>| Shape::of(topic, &topic.settings, layers);
        policy.check(&topic.name, Some(shape(before)), shape(after))
    })
}

/// The first violations, those of the cluster first and then by topic, and the number of all.
pub(crate) fn violations(image: &Image, layers: Layers<'_>) -> (Vec<Violation>, u64) {
    if policy::POLICY_OPTIONS.iter().all(|def| !image.cluster_settings().contains_key(def.name)) {
        return (Vec::new(), 0);
    }
    let policy = Policy::of(image);
    let of_cluster = policy.totals(policy.topics, policy.partitions).into_iter().filter_map(|it| {
        let message = format!("the cluster has {}", it.breach()?);
        Some(Violation { topic: None, rule: it.rule.to_owned(), message })
    });
    let topics = image.topics_by_name().into_iter().filter(|topic| !is_internal(&topic.name));
    let of_topics = topics.flat_map(|topic| {
        let measures =
            policy.measures(Shape::of(topic, &topic.settings, layers)).map(|it| (it.rule, it.breach()));
        let all = [(policy::NAME_PATTERN, policy.name_breach(&topic.name))].into_iter().chain(measures);
        all.filter_map(move |(rule, breach)| {
            let message = format!("topic {} has {}", topic.name, breach?);
            Some(Violation { topic: Some(topic.name.to_string()), rule: rule.to_owned(), message })
        })
    });
    let mut all = of_cluster.chain(of_topics);
    let listed: Vec<Violation> = all.by_ref().take(LISTED_MAX).collect();
    let count = listed.len() + all.count();
    (listed, count as u64)
}
