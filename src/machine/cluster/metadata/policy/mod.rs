//! The topic policy: the rules in `ringlog.topic.policy.*`.
//!
//! A change is refused if its result breaks a rule and is worse than the state before. So a topic that is older than a
//! rule can still be changed. Internal topics are exempt and are not counted, because the brokers cannot work without them.
//!
//! A protected topic also refuses what would make it keep less than before: see `protected`.
//!
//! The rules come from the image alone. The default retention also comes from the controller's file, which stands for those
//! of all brokers. Only the resulting records are replicated, so a replay evaluates no rule.

mod protected;
#[cfg(test)]
mod tests;

pub(super) use protected::protection_of;

use super::command::ApiError;
use super::image::Image;
use super::record::Topic;
use crate::base::error::ErrorCode;
use crate::base::pattern::Pattern;
use crate::base::topics::{INTERNAL, SCHEMAS_TOPIC, is_internal};
use crate::cluster::config::policy::{self, Keeping, PolicyConfig, Risks};
use crate::cluster::config::{Layers, Settings, min_insync};
use protected::Loss;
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
    keeping: Keeping,
    risks: Risks,
}

impl Shape {
    pub fn new(partitions: usize, factor: usize, settings: &Settings, layers: Layers<'_>) -> Shape {
        let min_isr = min_insync(settings, layers.cluster, factor);
        Shape {
            partitions,
            factor,
            min_isr,
            keeping: Keeping::of(settings, layers),
            risks: Risks::of(settings, layers),
        }
    }

    /// A topic with these settings. The partition with the fewest replicas gives the factor.
    pub fn of(image: &Image, topic: &Topic, settings: &Settings, layers: Layers<'_>) -> Shape {
        let factor = topic.partitions.iter().map(|partition| partition.replication_factor()).min();
        let shape = Shape::new(topic.partitions.len(), factor.unwrap_or(0), settings, layers);
        // It ignores these defaults, so it is no reason to refuse them.
        if image.is_protected_registry(topic) {
            Shape { risks: Risks::own(settings), ..shape }
        } else {
            shape
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bound {
    Minimum,
    Maximum,
    /// The value is 1 if the topic has what the rule can forbid.
    Forbidden,
}

/// One value and the rule for it.
#[derive(Clone, Copy)]
struct Measure {
    rule: &'static str,
    limit: Option<u64>,
    bound: Bound,
    label: &'static str,
    value: u64,
}

impl Measure {
    fn at_least(rule: &'static str, limit: Option<u64>, label: &'static str, value: u64) -> Measure {
        Measure { rule, limit, bound: Bound::Minimum, label, value }
    }

    fn at_most(rule: &'static str, limit: Option<u64>, label: &'static str, value: u64) -> Measure {
        Measure { rule, limit, bound: Bound::Maximum, label, value }
    }

    fn allowed(rule: &'static str, allows: Option<bool>, label: &'static str, has: bool) -> Measure {
        let limit = (allows == Some(false)).then_some(0);
        Measure { rule, limit, bound: Bound::Forbidden, label, value: has.into() }
    }

    fn is_worse_than(self, other: u64) -> bool {
        if self.bound == Bound::Minimum { self.value < other } else { self.value > other }
    }

    /// The value and the rule, if the value breaks it.
    fn breach(self) -> Option<String> {
        let Measure { rule, label, value, .. } = self;
        let limit = self.limit.filter(|limit| self.is_worse_than(*limit))?;
        Some(match value {
            _ if self.bound == Bound::Forbidden => format!("{label}, but {rule} is false"),
            u64::MAX => format!("unlimited {label}, but {rule} is {limit}"),
            _ => format!("{label} {value}, but {rule} is {limit}"),
        })
    }
}

/// The rules, and the totals that the accepted changes of one command have reached.
pub(crate) struct Policy<'a> {
    image: &'a Image,
    config: PolicyConfig,
    /// Compiled on first use: most commands create no topic.
    pattern: OnceCell<Option<Pattern>>,
    topics: usize,
    partitions: usize,
}

fn refuse(message: String) -> Result<(), ApiError> {
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

impl<'a> Policy<'a> {
    pub fn of(image: &'a Image) -> Policy<'a> {
        Policy::with_rules(image, PolicyConfig::of(image.cluster_settings()))
    }

    fn with_rules(image: &'a Image, config: PolicyConfig) -> Policy<'a> {
        let internal = || INTERNAL.iter().filter_map(|name| image.topic_named(name));
        Policy {
            image,
            config,
            pattern: OnceCell::new(),
            topics: image.topic_count() - internal().count(),
            partitions: image.partition_count() - internal().map(|it| it.partitions.len()).sum::<usize>(),
        }
    }

    fn measures(&self, shape: Shape) -> [Measure; 7] {
        let (config, [ms, bytes]) = (&self.config, shape.keeping.retention.unwrap_or_default());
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
            Measure::allowed(
                policy::ALLOW_ASYNC,
                config.allows_async,
                "ringlog.durability=async",
                shape.risks.is_async,
            ),
            self.unclean_elections(shape.risks.is_unclean),
        ]
    }

    fn unclean_elections(&self, has: bool) -> Measure {
        Measure::allowed(policy::ALLOW_UNCLEAN, self.config.allows_unclean, "unclean elections", has)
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
        if let Some(before) = before {
            self.check_protection(name, Loss::Change(&before, &after))?;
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
        self.check_protection(name, Loss::Deletion)
    }

    /// Checks a request for an unclean election.
    pub fn check_unclean_election(&self, name: &str) -> Result<(), ApiError> {
        if is_internal(name) {
            return Ok(());
        }
        self.check_protection(name, Loss::UncleanElection)?;
        let breach = self.unclean_elections(true).breach();
        breach.map_or(Ok(()), |breach| refuse(format!("Topic '{name}' would have {breach}.")))
    }

    fn check_protection(&self, name: &str, loss: Loss<'_>) -> Result<(), ApiError> {
        let protection =
            self.image.topic_named(name).and_then(|it| protection_of(self.image, &self.config, it));
        protection.and_then(|protection| loss.refusal(name, protection)).map_or(Ok(()), refuse)
    }

    /// Checks the topics of `image` that inherit changed broker settings. The limits are those after the change. The
    /// protections are those before the command, because lifting one is a step of its own.
    pub fn check_defaults(
        &self,
        image: &Image,
        before: Layers<'_>,
        after: Layers<'_>,
    ) -> Result<(), ApiError> {
        let PolicyConfig { protected_topics, unprotected_topics, .. } = self.config.clone();
        let config = PolicyConfig { protected_topics, unprotected_topics, ..PolicyConfig::of(after.cluster) };
        let binds_all = [config.min_isr, config.max_retention_ms, config.max_retention_bytes] != [None; 3]
            || [config.allows_async, config.allows_unclean].contains(&Some(false));
        let is_bound = |name: &str| binds_all || config.protection(name).is_some();
        let mut topics: Vec<&Topic> =
            image.topics().map(|it| &**it).filter(|it| is_bound(&it.name)).collect();
        topics.sort_by_key(|topic| topic.name.clone());
        let policy = Policy::with_rules(image, config);
        topics.into_iter().try_for_each(|topic| {
            let shape = |layers: Layers<'_>| Shape::of(self.image, topic, &topic.settings, layers);
            policy.check(&topic.name, Some(shape(before)), shape(after)).map_err(|error| {
                let fix = "The topic inherits this default, unless it has a value of its own.";
                ApiError::new(error.code, format!("{} {fix}", error.message))
            })
        })
    }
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
        let measures = policy
            .measures(Shape::of(image, topic, &topic.settings, layers))
            .map(|it| (it.rule, it.breach()));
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
