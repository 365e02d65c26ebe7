//! The settings of the GROUP config resource, and their validation.

use super::OffsetReset;
use super::broker::RACK_TAGS_DOC;
use crate::base::topics::check_topic_name;
use crate::cluster::config::Kind::{Boolean, Int, List, Long};
use crate::cluster::config::Unit::Milliseconds;
use crate::cluster::config::lookup::nearest;
use crate::cluster::config::no_effect::OFFLOAD;
use crate::cluster::config::{BrokerConfig, Kind, OptionDef, Settings, split_list};
use std::collections::BTreeSet;

const CONSUMER_SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const CONSUMER_HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const CONSUMER_ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
const SHARE_SESSION_TIMEOUT: &str = "share.session.timeout.ms";
const SHARE_HEARTBEAT_INTERVAL: &str = "share.heartbeat.interval.ms";
const SHARE_ASSIGNMENT_INTERVAL: &str = "share.assignment.interval.ms";
const STREAMS_SESSION_TIMEOUT: &str = "streams.session.timeout.ms";
const STREAMS_HEARTBEAT_INTERVAL: &str = "streams.heartbeat.interval.ms";
const STREAMS_ASSIGNMENT_INTERVAL: &str = "streams.assignment.interval.ms";
const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
const INITIAL_DELAY: &str = "streams.initial.rebalance.delay.ms";
pub(crate) const RACK_TAGS: &str = "streams.rack.aware.assignment.tags";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";
const DELIVERY_COUNT_LIMIT: &str = "share.delivery.count.limit";
const RECORD_LOCKS: &str = "share.partition.max.record.locks";
pub(super) const OFFSET_RESET: &str = "share.auto.offset.reset";
pub(super) const ISOLATION_LEVEL: &str = "share.isolation.level";
pub(super) const RENEW: &str = "share.renew.acknowledge.enable";
pub(super) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub(super) const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";

/// Leading zeros could make a valid duration arbitrarily long, and it is parsed for each request.
const OFFSET_RESET_BYTES_MAX: usize = 128;
/// The tags are parsed for each request too.
const RACK_TAGS_BYTES_MAX: usize = 1024;

const WARM_UP: &str = "No effect: streams groups have no warm-up tasks.";

const fn new(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc).dynamic()
}

/// The group options.
#[rustfmt::skip]
pub const GROUP_OPTIONS: &[OptionDef] = &[
    new(CONSUMER_SESSION_TIMEOUT, Int, "45000",
        "A member of a consumer group is removed after this time without a heartbeat.")
        .unit(Milliseconds).at_least(1).synonym("group.consumer.session.timeout.ms"),
    new(CONSUMER_HEARTBEAT_INTERVAL, Int, "5000",
        "How often the members of a consumer group send a heartbeat.")
        .unit(Milliseconds).at_least(1).synonym("group.consumer.heartbeat.interval.ms"),
    new(CONSUMER_ASSIGNMENT_INTERVAL, Int, "1000",
        "Minimum time between two assignments of a consumer group.")
        .unit(Milliseconds).at_least(0).synonym("group.consumer.assignment.interval.ms"),
    new("consumer.assignor.offload.enable", Boolean, "true", OFFLOAD)
        .synonym("group.consumer.assignor.offload.enable").no_effect(),
    new(SHARE_SESSION_TIMEOUT, Int, "45000",
        "A member of a share group is removed after this time without a heartbeat.")
        .unit(Milliseconds).at_least(1).synonym("group.share.session.timeout.ms"),
    new(SHARE_HEARTBEAT_INTERVAL, Int, "5000",
        "How often the members of a share group send a heartbeat.")
        .unit(Milliseconds).at_least(1).synonym("group.share.heartbeat.interval.ms"),
    new(SHARE_ASSIGNMENT_INTERVAL, Int, "1000",
        "Minimum time between two assignments of a share group.")
        .unit(Milliseconds).at_least(0).synonym("group.share.assignment.interval.ms"),
    new("share.assignor.offload.enable", Boolean, "true", OFFLOAD)
        .synonym("group.share.assignor.offload.enable").no_effect(),
    new(LOCK_DURATION, Int, "30000",
        "How long a member of a share group holds a record before it can be delivered again.")
        .unit(Milliseconds).at_least(1000).synonym("group.share.record.lock.duration.ms"),
    new(DELIVERY_COUNT_LIMIT, Int, "5",
        "How many times a share group delivers a record before archiving it.")
        .at_least(2).synonym("group.share.delivery.count.limit"),
    new(RECORD_LOCKS, Int, "2000",
        "How many records of one partition a share group may have in flight.")
        .at_least(100).synonym("group.share.partition.max.record.locks"),
    new(OFFSET_RESET, Kind::String, "latest",
        "Where a share group starts in a partition that it has not read yet: latest, earliest, or an ISO 8601 duration \
         before now, such as by_duration:PT1H."),
    new(ISOLATION_LEVEL, Kind::String, "read_uncommitted",
        "With read_committed, a share group waits for open transactions and skips aborted records.")
        .one_of(&["read_committed", "read_uncommitted"]),
    new(RENEW, Boolean, "true", "Whether the members of a share group may renew their record locks."),
    new(DEAD_LETTER_TOPIC, Kind::String, "",
        "The topic for records that a share group rejects, or that reach the delivery limit; empty for none. It needs \
         errors.deadletterqueue.group.enable=true."),
    new(DEAD_LETTER_COPY, Boolean, "false",
        "Whether a dead letter has the record's key and value, in addition to the headers that locate the record."),
    new(STREAMS_SESSION_TIMEOUT, Int, "45000",
        "A member of a streams group is removed after this time without a heartbeat.")
        .unit(Milliseconds).at_least(1).synonym("group.streams.session.timeout.ms"),
    new(STREAMS_HEARTBEAT_INTERVAL, Int, "5000",
        "How often the members of a streams group send a heartbeat.")
        .unit(Milliseconds).at_least(1).synonym("group.streams.heartbeat.interval.ms"),
    new(STREAMS_ASSIGNMENT_INTERVAL, Int, "1000",
        "Minimum time between two assignments of a streams group.")
        .unit(Milliseconds).at_least(0).synonym("group.streams.assignment.interval.ms"),
    new("streams.assignor.offload.enable", Boolean, "true", OFFLOAD)
        .synonym("group.streams.assignor.offload.enable").no_effect(),
    new(INITIAL_DELAY, Int, "3000",
        "How long an empty streams group waits for more members before its first assignment.")
        .unit(Milliseconds).at_least(0).synonym("group.streams.initial.rebalance.delay.ms"),
    new(STANDBY_REPLICAS, Int, "0", "Standby copies of each stateful task of a streams group.")
        .at_least(0).synonym("group.streams.num.standby.replicas"),
    new(RACK_TAGS, List, "", RACK_TAGS_DOC).synonym("group.streams.rack.aware.assignment.tags"),
    new("streams.assignor.name", Kind::String, "sticky", "The assignor of a streams group.")
        .one_of(&["sticky"]).synonym("group.streams.assignors"),
    new("streams.num.warmup.replicas", Int, "2", WARM_UP).at_least(0).no_effect(),
    new("streams.acceptable.recovery.lag", Long, "10000", WARM_UP).at_least(0).no_effect(),
    new("streams.task.offset.interval.ms", Int, "60000", WARM_UP).unit(Milliseconds).at_least(1).no_effect(),
];

/// The group option of this name.
pub fn group_option(name: &str) -> Option<&'static OptionDef> {
    GROUP_OPTIONS.iter().find(|def| def.name == name)
}

/// A numeric group option with the broker's default and bounds.
#[derive(Clone, Copy)]
pub(crate) struct Bounded {
    name: &'static str,
    default: u32,
    min: u32,
    max: u32,
}

impl Bounded {
    fn own(self, own: &Settings) -> Option<u32> {
        own.get(self.name)?.parse().ok()
    }

    /// The value in effect. The bounds may differ from those that the group's value was validated against.
    pub(crate) fn value(self, own: &Settings) -> u32 {
        self.own(own).map_or(self.default, |value| value.max(self.min).min(self.max))
    }
}

/// The session timeout, heartbeat interval and assignment interval of a group type, from its broker settings.
macro_rules! membership {
    ($settings:expr, $session:ident, $heartbeat:ident, $assignment:ident) => {{
        let it = &$settings;
        [
            Bounded {
                name: $session,
                default: it.session_timeout_ms,
                min: it.min_session_timeout_ms,
                max: it.max_session_timeout_ms,
            },
            Bounded {
                name: $heartbeat,
                default: it.heartbeat_interval_ms,
                min: it.min_heartbeat_interval_ms,
                max: it.max_heartbeat_interval_ms,
            },
            Bounded {
                name: $assignment,
                default: it.assignment_interval_ms,
                min: it.min_assignment_interval_ms,
                max: it.max_assignment_interval_ms,
            },
        ]
    }};
}

pub(super) fn consumer(broker: &BrokerConfig) -> [Bounded; 3] {
    membership!(
        broker.consumer_groups,
        CONSUMER_SESSION_TIMEOUT,
        CONSUMER_HEARTBEAT_INTERVAL,
        CONSUMER_ASSIGNMENT_INTERVAL
    )
}

pub(super) fn share(broker: &BrokerConfig) -> [Bounded; 3] {
    membership!(
        broker.share_groups,
        SHARE_SESSION_TIMEOUT,
        SHARE_HEARTBEAT_INTERVAL,
        SHARE_ASSIGNMENT_INTERVAL
    )
}

pub(super) fn streams(broker: &BrokerConfig) -> [Bounded; 3] {
    membership!(
        broker.streams_groups,
        STREAMS_SESSION_TIMEOUT,
        STREAMS_HEARTBEAT_INTERVAL,
        STREAMS_ASSIGNMENT_INTERVAL
    )
}

/// The standby replicas and the initial delay of a streams group.
pub(super) fn tasks(broker: &BrokerConfig) -> [Bounded; 2] {
    let it = &broker.streams_groups;
    [
        Bounded {
            name: STANDBY_REPLICAS,
            default: it.standby_replicas,
            min: 0,
            max: it.max_standby_replicas,
        },
        Bounded { name: INITIAL_DELAY, default: it.initial_delay_ms, min: 0, max: u32::MAX },
    ]
}

/// The lock duration, delivery limit and lock limit.
pub(super) fn delivery(broker: &BrokerConfig) -> [Bounded; 3] {
    let it = &broker.delivery;
    [
        Bounded {
            name: LOCK_DURATION,
            default: it.lock_duration_ms,
            min: it.min_lock_duration_ms,
            max: it.max_lock_duration_ms,
        },
        Bounded {
            name: DELIVERY_COUNT_LIMIT,
            default: it.delivery_count_limit,
            min: it.min_delivery_count_limit,
            max: it.max_delivery_count_limit,
        },
        Bounded {
            name: RECORD_LOCKS,
            default: it.record_locks,
            min: it.min_record_locks,
            max: it.max_record_locks,
        },
    ]
}

/// The numeric option of this name.
pub(crate) fn bounded(broker: &BrokerConfig, name: &str) -> Option<Bounded> {
    [consumer(broker), share(broker), streams(broker), delivery(broker)]
        .into_iter()
        .flatten()
        .chain(tasks(broker))
        .find(|number| number.name == name)
}

/// Checks the settings that a group would have. Only the `changed` ones count, so that a value which the broker's bounds
/// no longer allow does not block other changes.
///
/// # Errors
/// The message for INVALID_CONFIG.
pub(crate) fn check_group_settings(
    own: &Settings,
    changed: &[&str],
    broker: &BrokerConfig,
) -> Result<(), String> {
    for (name, value) in changed.iter().filter_map(|name| own.get_key_value(*name)) {
        check_value(name, value)?;
        if let Some(number @ Bounded { min, max, .. }) = bounded(broker, name)
            && number.own(own).is_some_and(|value| !(min..=max).contains(&value))
        {
            return Err(format!("{name} must be in the range {min} to {max} inclusive."));
        }
    }
    for [session, heartbeat, _] in [consumer(broker), share(broker), streams(broker)] {
        let is_changed = changed.contains(&session.name) || changed.contains(&heartbeat.name);
        let is_set = own.contains_key(session.name) || own.contains_key(heartbeat.name);
        if is_changed && is_set && session.value(own) <= heartbeat.value(own) {
            return Err(format!("{} must be greater than {}", session.name, heartbeat.name));
        }
    }
    Ok(())
}

fn check_value(name: &str, value: &str) -> Result<(), String> {
    let Some(def) = group_option(name) else {
        let nearest = nearest(GROUP_OPTIONS.iter(), name);
        return Err(format!("Unknown group config name: {name}; the nearest one is {nearest}"));
    };
    def.validate(value)?;
    let result = match name {
        OFFSET_RESET if value.len() > OFFSET_RESET_BYTES_MAX || OffsetReset::parse(value).is_none() => {
            Err("Value must be latest, earliest or by_duration:PnDTnHnMn.nS".to_owned())
        }
        RACK_TAGS if value.len() > RACK_TAGS_BYTES_MAX => {
            Err(format!("The limit is {RACK_TAGS_BYTES_MAX} bytes"))
        }
        RACK_TAGS if split_list(value).collect::<BTreeSet<_>>().len() < split_list(value).count() => {
            Err("A tag is repeated".to_owned())
        }
        DEAD_LETTER_TOPIC if value.starts_with("__") => {
            Err("Names that start with __ are reserved".to_owned())
        }
        DEAD_LETTER_TOPIC if !value.is_empty() => check_topic_name(value),
        _ => Ok(()),
    };
    result.map_err(|why| format!("Invalid value {value} for configuration {name}: {why}"))
}
