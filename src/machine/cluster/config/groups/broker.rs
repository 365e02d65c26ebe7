//! The broker's defaults and bounds for consumer, share and streams groups.
//!
//! The bounds apply only to a group's own settings. Kafka also refuses a default outside them, but earlier releases of Ringlog
//! started with such a file.

use crate::cluster::config::Kind::{Boolean, Int, List};
use crate::cluster::config::Unit::Milliseconds;
use crate::cluster::config::table::{Value, settings};
use crate::cluster::config::{Kind, Layers, OptionDef, split_list};

const CONSUMER_ASSIGNORS: &str = "group.consumer.assignors";
const SHARE_ASSIGNORS: &str = "group.share.assignors";
const STREAMS_ASSIGNORS: &str = "group.streams.assignors";

pub(super) const RACK_TAGS_DOC: &str =
    "The client tags that every member of a streams group should have. A member without one is warned.";

/// Each assignor's setting, name, and class in Kafka.
const ASSIGNORS: [(&str, &str, &str); 4] = [
    (CONSUMER_ASSIGNORS, "uniform", "org.apache.kafka.coordinator.group.assignor.UniformAssignor"),
    (CONSUMER_ASSIGNORS, "range", "org.apache.kafka.coordinator.group.assignor.RangeAssignor"),
    (SHARE_ASSIGNORS, "simple", "org.apache.kafka.coordinator.group.assignor.SimpleAssignor"),
    (STREAMS_ASSIGNORS, "sticky", "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor"),
];

settings! {
    /// The broker settings for consumer groups.
    pub const CONSUMER_GROUP_OPTIONS;
    pub struct ConsumerGroupSettings {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("group.consumer.session.timeout.ms", Int, "45000",
        "A member of a consumer group is removed after this time without a heartbeat.")
        .unit(Milliseconds).at_least(1) => session_timeout_ms: u32,
    OptionDef::new("group.consumer.min.session.timeout.ms", Int, "45000",
        "The lowest consumer.session.timeout.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => min_session_timeout_ms: u32,
    OptionDef::new("group.consumer.max.session.timeout.ms", Int, "60000",
        "The highest consumer.session.timeout.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => max_session_timeout_ms: u32,
    OptionDef::new("group.consumer.heartbeat.interval.ms", Int, "5000",
        "How often the members of a consumer group send a heartbeat.")
        .unit(Milliseconds).at_least(1) => heartbeat_interval_ms: u32,
    OptionDef::new("group.consumer.min.heartbeat.interval.ms", Int, "5000",
        "The lowest consumer.heartbeat.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => min_heartbeat_interval_ms: u32,
    OptionDef::new("group.consumer.max.heartbeat.interval.ms", Int, "15000",
        "The highest consumer.heartbeat.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => max_heartbeat_interval_ms: u32,
    OptionDef::new("group.consumer.assignment.interval.ms", Int, "1000",
        "Minimum time between two assignments of a consumer group.")
        .unit(Milliseconds).at_least(0).dynamic() => assignment_interval_ms: u32,
    OptionDef::new("group.consumer.min.assignment.interval.ms", Int, "0",
        "The lowest consumer.assignment.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(0) => min_assignment_interval_ms: u32,
    OptionDef::new("group.consumer.max.assignment.interval.ms", Int, "15000",
        "The highest consumer.assignment.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(0) => max_assignment_interval_ms: u32,
    OptionDef::new("group.consumer.max.size", Int, "2147483647", "Maximum members of a consumer group.")
        .at_least(1) => max_size: usize,
    OptionDef::new(CONSUMER_ASSIGNORS, List, "uniform,range",
        "The assignors that members may choose: uniform, range or both. The first is the default. Custom classes are \
         ignored with a warning.")
        => assignors: Vec<&'static str> = consumer_assignors,
    OptionDef::new("group.consumer.migration.policy", Kind::String, "bidirectional",
        "With upgrade or bidirectional, a classic group with members becomes a consumer group when a member joins with \
         the consumer protocol. With downgrade or bidirectional, it converts back when only classic members remain. \
         With disabled, a consumer group with members refuses classic ones.")
        .one_of(&["bidirectional", "upgrade", "downgrade", "disabled"]).any_case()
        => migration: MigrationPolicy = |value| MigrationPolicy {
            allows_upgrade: value.has("bidirectional") || value.has("upgrade"),
            allows_downgrade: value.has("bidirectional") || value.has("downgrade"),
        },
}

/// In which directions a group with members may convert between the classic and the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MigrationPolicy {
    pub(crate) allows_upgrade: bool,
    pub(crate) allows_downgrade: bool,
}

settings! {
    /// The broker settings for the membership of share groups.
    pub const SHARE_GROUP_OPTIONS;
    pub struct ShareGroupSettings {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("group.share.session.timeout.ms", Int, "45000",
        "A member of a share group is removed after this time without a heartbeat.")
        .unit(Milliseconds).at_least(1) => session_timeout_ms: u32,
    OptionDef::new("group.share.min.session.timeout.ms", Int, "45000",
        "The lowest share.session.timeout.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => min_session_timeout_ms: u32,
    OptionDef::new("group.share.max.session.timeout.ms", Int, "60000",
        "The highest share.session.timeout.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => max_session_timeout_ms: u32,
    OptionDef::new("group.share.heartbeat.interval.ms", Int, "5000",
        "How often the members of a share group send a heartbeat.")
        .unit(Milliseconds).at_least(1) => heartbeat_interval_ms: u32,
    OptionDef::new("group.share.min.heartbeat.interval.ms", Int, "5000",
        "The lowest share.heartbeat.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => min_heartbeat_interval_ms: u32,
    OptionDef::new("group.share.max.heartbeat.interval.ms", Int, "15000",
        "The highest share.heartbeat.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => max_heartbeat_interval_ms: u32,
    OptionDef::new("group.share.assignment.interval.ms", Int, "1000",
        "Minimum time between two assignments of a share group.")
        .unit(Milliseconds).at_least(0).dynamic() => assignment_interval_ms: u32,
    OptionDef::new("group.share.min.assignment.interval.ms", Int, "0",
        "The lowest share.assignment.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(0) => min_assignment_interval_ms: u32,
    OptionDef::new("group.share.max.assignment.interval.ms", Int, "15000",
        "The highest share.assignment.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(0) => max_assignment_interval_ms: u32,
    OptionDef::new("group.share.max.size", Int, "200", "Maximum members of a share group.")
        .between(1, 1_000) => max_size: usize,
    OptionDef::new(SHARE_ASSIGNORS, List, "simple", "No effect: share groups always use the simple assignor.").no_effect(),
}

settings! {
    /// The broker settings for the delivery of records to share groups.
    pub const DELIVERY_OPTIONS;
    pub struct DeliverySettings {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("group.share.record.lock.duration.ms", Int, "30000",
        "How long a member of a share group holds a record before it can be delivered again.")
        .unit(Milliseconds).between(1_000, 3_600_000) => lock_duration_ms: u32,
    OptionDef::new("group.share.min.record.lock.duration.ms", Int, "15000",
        "The lowest share.record.lock.duration.ms that a group may set.")
        .unit(Milliseconds).between(1_000, 30_000) => min_lock_duration_ms: u32,
    OptionDef::new("group.share.max.record.lock.duration.ms", Int, "60000",
        "The highest share.record.lock.duration.ms that a group may set.")
        .unit(Milliseconds).between(30_000, 3_600_000) => max_lock_duration_ms: u32,
    OptionDef::new("group.share.delivery.count.limit", Int, "5",
        "How many times a share group delivers a record before archiving it.")
        .between(2, 10) => delivery_count_limit: u32,
    OptionDef::new("group.share.min.delivery.count.limit", Int, "2",
        "The lowest share.delivery.count.limit that a group may set.")
        .between(2, 5) => min_delivery_count_limit: u32,
    OptionDef::new("group.share.max.delivery.count.limit", Int, "10",
        "The highest share.delivery.count.limit that a group may set.")
        .between(5, 25) => max_delivery_count_limit: u32,
    OptionDef::new("group.share.partition.max.record.locks", Int, "2000",
        "How many records of one partition a share group may have in flight.")
        .between(100, 10_000) => record_locks: u32,
    OptionDef::new("group.share.min.partition.max.record.locks", Int, "100",
        "The lowest share.partition.max.record.locks that a group may set.")
        .between(100, 2_000) => min_record_locks: u32,
    OptionDef::new("group.share.max.partition.max.record.locks", Int, "4000",
        "The highest share.partition.max.record.locks that a group may set.")
        .between(2_000, 10_000) => max_record_locks: u32,
    OptionDef::new("group.share.max.share.sessions", Int, "2000", "Maximum share sessions on a broker.")
        .at_least(1) => max_share_sessions: usize,
    OptionDef::new("errors.deadletterqueue.auto.create.topics.enable", Boolean, "false",
        "Whether a missing dead-letter topic is created when a share group needs it.")
        .dynamic() => creates_dead_letter_topics: bool,
    OptionDef::new("errors.deadletterqueue.topic.name.prefix", Kind::String, "dlq.",
        "The prefix that the name of every dead-letter topic must have; empty allows any name.")
        .dynamic() => dead_letter_prefix: String,
}

settings! {
    /// The broker settings for streams groups.
    pub const STREAMS_GROUP_OPTIONS;
    pub struct StreamsGroupSettings {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("group.streams.session.timeout.ms", Int, "45000",
        "A member of a streams group is removed after this time without a heartbeat.")
        .unit(Milliseconds).at_least(1) => session_timeout_ms: u32,
    OptionDef::new("group.streams.min.session.timeout.ms", Int, "45000",
        "The lowest streams.session.timeout.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => min_session_timeout_ms: u32,
    OptionDef::new("group.streams.max.session.timeout.ms", Int, "60000",
        "The highest streams.session.timeout.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => max_session_timeout_ms: u32,
    OptionDef::new("group.streams.heartbeat.interval.ms", Int, "5000",
        "How often the members of a streams group send a heartbeat.")
        .unit(Milliseconds).at_least(1) => heartbeat_interval_ms: u32,
    OptionDef::new("group.streams.min.heartbeat.interval.ms", Int, "5000",
        "The lowest streams.heartbeat.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => min_heartbeat_interval_ms: u32,
    OptionDef::new("group.streams.max.heartbeat.interval.ms", Int, "15000",
        "The highest streams.heartbeat.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(1) => max_heartbeat_interval_ms: u32,
    OptionDef::new("group.streams.assignment.interval.ms", Int, "1000",
        "Minimum time between two assignments of a streams group.")
        .unit(Milliseconds).at_least(0).dynamic() => assignment_interval_ms: u32,
    OptionDef::new("group.streams.min.assignment.interval.ms", Int, "0",
        "The lowest streams.assignment.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(0) => min_assignment_interval_ms: u32,
    OptionDef::new("group.streams.max.assignment.interval.ms", Int, "15000",
        "The highest streams.assignment.interval.ms that a group may set.")
        .unit(Milliseconds).at_least(0) => max_assignment_interval_ms: u32,
    OptionDef::new("group.streams.max.size", Int, "2147483647", "Maximum members of a streams group. Each stream thread is one.")
        .at_least(1) => max_size: usize,
    OptionDef::new("group.streams.initial.rebalance.delay.ms", Int, "3000",
        "How long an empty streams group waits for more members before its first assignment.")
        .unit(Milliseconds).at_least(0) => initial_delay_ms: u32,
    OptionDef::new("group.streams.num.standby.replicas", Int, "0", "Standby copies of each stateful task of a streams group.")
        .at_least(0) => standby_replicas: u32,
    OptionDef::new("group.streams.max.standby.replicas", Int, "2",
        "The highest streams.num.standby.replicas that a group may set.")
        .at_least(0) => max_standby_replicas: u32,
    OptionDef::new("group.streams.rack.aware.assignment.tags", List, "", RACK_TAGS_DOC) => rack_tags: String,
    OptionDef::new(STREAMS_ASSIGNORS, List, "sticky", "No effect: streams groups always use the sticky assignor.").no_effect(),
}

fn assignor(setting: &str, entry: &str) -> Option<&'static str> {
    let mut known = ASSIGNORS.into_iter();
    known
        .find_map(|(owner, name, class)| (owner == setting && [name, class].contains(&entry)).then_some(name))
}

/// Never empty: a list of only custom classes counts as the default.
fn consumer_assignors(value: Value<Layers<'_>>) -> Vec<&'static str> {
    let entries = split_list(value.text().unwrap_or_default());
    let names: Vec<_> = entries.filter_map(|entry| assignor(CONSUMER_ASSIGNORS, entry)).collect();
    if names.is_empty() { vec!["uniform", "range"] } else { names }
}

/// The custom assignors that a broker setting names.
pub fn unsupported_assignors<'a>(setting: &str, value: &'a str) -> Vec<&'a str> {
    if ![CONSUMER_ASSIGNORS, SHARE_ASSIGNORS, STREAMS_ASSIGNORS].contains(&setting) {
        return Vec::new();
    }
    split_list(value).filter(|entry| assignor(setting, entry).is_none()).collect()
}
