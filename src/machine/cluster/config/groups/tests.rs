//! Resolution and validation of group settings.

use super::*;
use crate::cluster::config::{Layers, broker_option, canonical, check_static_settings};
use crate::cluster::metadata::Record;
use crate::cluster::metadata::fixture::Cluster;

/// Parses `name=value` pairs that are separated by spaces.
fn settings(text: &str) -> Settings {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), canonical(broker_option(name), value))).collect()
}

fn broker(file: &str) -> BrokerConfig {
    let (none, file) = (Settings::new(), settings(file));
    check_static_settings(&file).unwrap();
    BrokerConfig::resolve(Layers { broker: &none, cluster: &none, file: &file })
}

fn resolve(own: &str, file: &str) -> GroupConfig {
    GroupConfig::resolve(&settings(own), &broker(file))
}

fn check(own: &Settings) -> Result<(), String> {
    check_group_settings(own, &own.keys().map(String::as_str).collect::<Vec<_>>(), &broker(""))
}

#[test]
fn the_documented_defaults_are_in_effect() {
    let all = GROUP_OPTIONS.iter().map(|def| (def.name.into(), def.default.unwrap().into())).collect();
    assert_eq!(check(&all), Ok(()));
    assert_eq!(GroupConfig::resolve(&all, &broker("")), resolve("", ""));
}

#[test]
fn every_option_changes_the_configuration_or_is_declared_to_have_no_effect() {
    let base = "errors.deadletterqueue.topic.name=dlq.a";
    // The assignor has only one valid value.
    for def in GROUP_OPTIONS.iter().filter(|def| def.name != "streams.assignor.name") {
        let values = ["50000", "6000", "3000", "3", "1", "true", "false", "earliest", "read_committed"];
        let others = values.into_iter().filter(|value| Some(*value) != def.default);
        let own = others
            .map(|value| format!("{base} {}={value}", def.name))
            .find(|own| check(&settings(own)).is_ok());
        assert_eq!(resolve(&own.unwrap(), "") != resolve(base, ""), def.has_effect, "{}", def.name);
    }
}

#[test]
fn the_bounds_limit_a_groups_value_but_not_the_brokers_default() {
    let session = |own, file| resolve(own, file).consumer.session_timeout_ms;
    assert_eq!(
        session("consumer.session.timeout.ms=60000", "group.consumer.max.session.timeout.ms=50000"),
        50_000
    );
    assert_eq!(session("consumer.session.timeout.ms=10", ""), 45_000);
    assert_eq!(session("", "group.consumer.session.timeout.ms=9000"), 9000);
    assert_eq!(resolve("", "group.share.session.timeout.ms=3000").share.heartbeat_interval_ms, 1000);
}

#[test]
fn invalid_settings_are_explained() {
    for (own, why) in [
        ("share.session.timeout.ms=44999", "in the range 45000 to 60000"),
        ("share.delivery.count.limit=-1", "at least 2"),
        ("share.auto.offset.reset=none", "by_duration"),
        ("share.isolation.levl=x", "the nearest one is share.isolation.level"),
        ("streams.num.standby.replicas=3", "in the range 0 to 2"),
        ("streams.rack.aware.assignment.tags=a,a", "repeated"),
        ("errors.deadletterqueue.topic.name=__consumer_offsets", "reserved"),
        ("errors.deadletterqueue.topic.name=a/b", "Topic name is invalid"),
    ] {
        assert!(check(&settings(own)).unwrap_err().contains(why), "{own}");
    }
    let (own, broker) =
        (settings("share.session.timeout.ms=5000"), broker("group.share.min.session.timeout.ms=1"));
    let error = check_group_settings(&own, &["share.session.timeout.ms"], &broker).unwrap_err();
    assert!(error.ends_with("greater than share.heartbeat.interval.ms"));
    assert_eq!(check_group_settings(&own, &["share.isolation.level"], &broker), Ok(()));
}

#[test]
fn custom_assignors_are_left_out() {
    let list = "com.example.Own,org.apache.kafka.coordinator.group.assignor.RangeAssignor";
    assert_eq!(broker(&format!("group.consumer.assignors={list}")).consumer_groups.assignors, ["range"]);
    assert_eq!(broker("group.consumer.assignors=simple").consumer_groups.assignors, ["uniform", "range"]);
    assert_eq!(unsupported_assignors("group.consumer.assignors", list), ["com.example.Own"]);
}

#[test]
fn the_migration_policy_ignores_case() {
    let allows = |policy| {
        broker(&format!("group.consumer.migration.policy={policy}")).consumer_groups.migration.allows_upgrade
    };
    assert_eq!(["BIDIRECTIONAL", "upgrade", "downgrade", "Disabled"].map(allows), [true, true, false, false]);
}

#[test]
fn a_dead_letter_topic_needs_the_prefix_and_the_topic_setting() {
    let mut cluster = Cluster::of(1);
    let config = resolve("errors.deadletterqueue.topic.name=dlq.a", "").dead_letters.unwrap();
    let target = |image: &Image, file| config.target(image, &broker(file)).map(|topic| topic.id);
    assert_eq!(target(&cluster.image, ""), Err(DeadLetterProblem::Missing));
    let topic = cluster.topic("dlq.a", 1, 1);
    assert_eq!(target(&cluster.image, ""), Err(DeadLetterProblem::NotEnabled));
    cluster.image.apply_record(&Record::TopicSetting {
        topic,
        name: DEAD_LETTERS_ENABLE.into(),
        value: Some("true".into()),
    });
    assert_eq!(target(&cluster.image, ""), Ok(topic));
    assert_eq!(
        target(&cluster.image, "errors.deadletterqueue.topic.name.prefix=x"),
        Err(DeadLetterProblem::WrongPrefix)
    );
}
