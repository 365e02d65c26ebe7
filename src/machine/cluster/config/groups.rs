//! The settings of consumer, share and streams groups. A group's own settings are in the metadata, and override the broker's defaults
//! within the broker's bounds.

mod broker;
mod options;
mod reset;
#[cfg(test)]
mod tests;

pub use broker::{
    CONSUMER_GROUP_OPTIONS, ConsumerGroupSettings, DELIVERY_OPTIONS, DeliverySettings, SHARE_GROUP_OPTIONS,
    STREAMS_GROUP_OPTIONS, ShareGroupSettings, StreamsGroupSettings, unsupported_assignors,
};
pub(crate) use options::check_group_settings;
pub use options::{GROUP_OPTIONS, group_option};
pub(super) use options::{RACK_TAGS, bounded};
pub use reset::OffsetReset;

use super::{BrokerConfig, Kind, OptionDef, Settings, split_list};
use crate::cluster::metadata::{Image, Topic};
use options::Bounded;
use std::sync::Arc;

/// The topic setting that allows dead letters in a topic.
pub const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";
pub(super) const DEAD_LETTERS_OPTION: OptionDef = OptionDef::new(
    DEAD_LETTERS_ENABLE,
    Kind::Boolean,
    "false",
    "Whether share groups may write dead letters to this topic.",
)
.dynamic();

/// The settings in effect for one group on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// Applies if it is a consumer group.
    pub consumer: MembershipConfig,
    /// Applies if it is a share group.
    pub share: MembershipConfig,
    /// Applies if it is a streams group.
    pub streams: MembershipConfig,
    pub tasks: TaskConfig,
    pub delivery: DeliveryConfig,
    /// `None` if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLetterConfig>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipConfig {
    pub session_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
    /// The minimum time between two assignments.
    pub assignment_interval_ms: u64,
    /// The maximum number of members.
    pub max_size: usize,
}

/// How a streams group's tasks are assigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskConfig {
    /// For each stateful task.
    pub standby_replicas: usize,
    /// From the first join of an empty group to its first assignment.
    pub initial_delay_ms: u64,
    /// The client tags that every member should have.
    pub rack_tags: Vec<String>,
}

/// How a share group's records are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryConfig {
    pub lock_duration_ms: u64,
    pub delivery_count_limit: i16,
    /// Per partition.
    pub max_record_locks: u32,
    pub offset_reset: OffsetReset,
    pub is_read_committed: bool,
    pub allows_renew: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterConfig {
    pub topic: Arc<str>,
    /// Whether a dead letter has the original key and value, or only the error headers.
    pub copies_records: bool,
}

/// Why a group's dead-letter topic cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterProblem {
    WrongPrefix,
    Missing,
    NotEnabled,
}

impl GroupConfig {
    /// The group need not exist. This is cheap enough for each request: it parses only what the group itself sets.
    pub fn of(image: &Image, broker: &BrokerConfig, group: &str) -> GroupConfig {
        GroupConfig::resolve(image.group_settings(group), broker)
    }

    /// Resolves a group's own settings, which are valid and spelled canonically.
    pub fn resolve(own: &Settings, broker: &BrokerConfig) -> GroupConfig {
        let is = |name, value: &str| own.get(name).is_some_and(|set: &String| set == value);
        let [lock_duration_ms, delivery_count_limit, max_record_locks] =
            options::delivery(broker).map(|number| number.value(own));
        let offset_reset = own.get(options::OFFSET_RESET).and_then(|text| OffsetReset::parse(text));
        let topic = own.get(options::DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty());
        let [standby_replicas, initial_delay_ms] = options::tasks(broker).map(|number| number.value(own));
        let rack_tags = own.get(RACK_TAGS).unwrap_or(&broker.streams_groups.rack_tags);
        GroupConfig {
            consumer: MembershipConfig::resolve(
                own,
                options::consumer(broker),
                broker.consumer_groups.max_size,
            ),
            share: MembershipConfig::resolve(own, options::share(broker), broker.share_groups.max_size),
            streams: MembershipConfig::resolve(own, options::streams(broker), broker.streams_groups.max_size),
            tasks: TaskConfig {
                standby_replicas: standby_replicas as usize,
                initial_delay_ms: initial_delay_ms.into(),
                rack_tags: split_list(rack_tags).map(str::to_owned).collect(),
            },
            delivery: DeliveryConfig {
                lock_duration_ms: lock_duration_ms.into(),
                delivery_count_limit: i16::try_from(delivery_count_limit).expect("the broker's bounds fit"),
                max_record_locks,
                offset_reset: offset_reset.unwrap_or(OffsetReset::Latest),
                is_read_committed: is(options::ISOLATION_LEVEL, "read_committed"),
                allows_renew: !is(options::RENEW, "false"),
            },
            dead_letters: topic.map(|topic| DeadLetterConfig {
                topic: topic.as_str().into(),
                copies_records: is(options::DEAD_LETTER_COPY, "true"),
            }),
        }
    }
}

impl MembershipConfig {
    fn resolve(own: &Settings, numbers: [Bounded; 3], max_size: usize) -> MembershipConfig {
        let [session_timeout_ms, heartbeat_ms, assignment_interval_ms] =
            numbers.map(|number| u64::from(number.value(own)));
        // The two values can come from different layers. Members must not time out between heartbeats.
        let heartbeat_interval_ms =
            if heartbeat_ms < session_timeout_ms { heartbeat_ms } else { session_timeout_ms.div_ceil(3) };
        MembershipConfig { session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms, max_size }
    }
}

impl DeadLetterConfig {
    /// The topic, if dead letters may be appended to it. No ACL covers these appends, so the topic has to opt in.
    pub fn target<'a>(
        &self,
        image: &'a Image,
        broker: &BrokerConfig,
    ) -> Result<&'a Arc<Topic>, DeadLetterProblem> {
        if !self.topic.starts_with(&broker.delivery.dead_letter_prefix) {
            return Err(DeadLetterProblem::WrongPrefix);
        }
        let topic = image.topic_named(&self.topic).ok_or(DeadLetterProblem::Missing)?;
        let is_enabled = topic.settings.get(DEAD_LETTERS_ENABLE).is_some_and(|value| value == "true");
        if is_enabled { Ok(topic) } else { Err(DeadLetterProblem::NotEnabled) }
    }
}

impl DeadLetterProblem {
    /// For the log.
    pub fn reason(self) -> &'static str {
        match self {
            DeadLetterProblem::WrongPrefix => {
                "the topic's name does not start with errors.deadletterqueue.topic.name.prefix"
            }
            DeadLetterProblem::Missing => "the topic does not exist",
            DeadLetterProblem::NotEnabled => {
                "the topic does not have errors.deadletterqueue.group.enable=true"
            }
        }
    }
}
