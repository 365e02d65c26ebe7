//! The topic policy on real brokers. The metadata machine's unit tests cover each rule.

use crate::security_commands::await_level;
use kafka_protocol::messages::AlterConfigsRequest;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{Resource, record};
use serde_json::json;

const PATTERN: &str = "ringlog.topic.policy.name.pattern";
const PARTITIONS: &str = "ringlog.topic.policy.max.partitions.per.topic";
const RETENTION: &str = "ringlog.topic.policy.max.retention.ms";
const PROTECTED: &str = "ringlog.topic.policy.protected.topics";
const UNPROTECTED: &str = "ringlog.topic.policy.unprotected.topics";

fn cli(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn run(broker: &Broker, line: &str) -> String {
    cli(broker, line).done().out
}

#[track_caller]
fn assert_breaks(broker: &Broker, line: &str, rule: &str) {
    let ran = cli(broker, line);
    assert!(
        ran.status == Some(1) && ran.err.contains("POLICY_VIOLATION") && ran.err.contains(rule),
        "{line}: {ran:?}"
    );
}

#[test]
fn commands_name_the_rule_and_the_status_lists_older_topics() {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    run(&broker, "topic create old --partitions 3");
    let rules = format!(r"{PATTERN}=team\..+ {PARTITIONS}=2 {RETENTION}=604800000 {PROTECTED}=old");
    run(&broker, &format!("cluster config set {rules}"));
    for (line, rule) in [
        ("topic create new", PATTERN),
        ("produce new", PATTERN),
        ("topic alter old --partitions 4", PARTITIONS),
        ("topic alter old --config retention.ms=-1", RETENTION),
        ("cluster config set log.retention.ms=-1", RETENTION),
        ("topic delete old", PROTECTED),
        ("topic trim old --before end", PROTECTED),
    ] {
        assert_breaks(&broker, line, rule);
    }
    run(&broker, "topic create team.a");
    eventually("the older topic accepts records", || broker.client().produce("old", 0, record(b"a")).0 == 0);

    let status = cli(&broker, "cluster status --json").done().json();
    let listed =
        status["policy_violations"].as_array().unwrap().iter().map(|it| json!([it["topic"], it["rule"]]));
    assert_eq!(listed.collect::<Vec<_>>(), [json!(["old", PATTERN]), json!(["old", PARTITIONS])]);
    let text = run(&broker, "cluster status");
    assert!(text.contains(&format!("topic old has partition count 3, but {PARTITIONS} is 2")), "{text}");
}

/// The older AlterConfigs, with one setting. Returns the error code.
fn replace(broker: &Broker, resource: Resource, name: &'static str, setting: [&'static str; 2]) -> i16 {
    let config = AlterableConfig::default().with_name(setting[0].into()).with_value(Some(setting[1].into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(resource as i8)
        .with_resource_name(name.into())
        .with_configs(vec![config]);
    broker.client().call(&AlterConfigsRequest::default().with_resources(vec![resource]), 2).responses[0]
        .error_code
}

#[test]
fn a_protected_topic_keeps_as_much_until_its_protection_is_lifted() {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    await_level(&broker);
    run(&broker, "topic create bills --config retention.ms=-1");
    run(&broker, &format!("cluster config set {PROTECTED}=bill*"));
    for line in [
        "topic alter bills --config retention.ms=3650",
        "topic alter bills --delete-config retention.ms",
        "topic alter bills --config cleanup.policy=compact",
        "cluster config set log.retention.bytes=1",
    ] {
        assert_breaks(&broker, line, PROTECTED);
    }
    assert_eq!(
        replace(&broker, Resource::Topic, "bills", ["segment.ms", "60000"]),
        ErrorCode::POLICY_VIOLATION.0
    );
    run(&broker, &format!("cluster config set {UNPROTECTED}=bills"));
    run(&broker, "topic alter bills --config retention.ms=3650");
}

#[test]
fn the_older_alter_configs_leaves_the_policies() {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    run(&broker, "topic create bills");
    run(&broker, &format!("cluster config set {PROTECTED}=bills {PARTITIONS}=2"));
    assert_eq!(replace(&broker, Resource::Broker, "", ["message.max.bytes", "2000000"]), 0);
    assert_breaks(&broker, "topic delete bills", PROTECTED);
    assert_breaks(&broker, "topic create wide --partitions 3", PARTITIONS);
}

#[test]
fn kafkas_share_state_topic_is_an_ordinary_one() {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    run(&broker, &format!("cluster config set {PARTITIONS}=2"));
    assert_breaks(&broker, "topic create __share_group_state --partitions 3", PARTITIONS);
    run(&broker, "topic create __share_group_state");
    run(&broker, "topic delete __share_group_state");
}

#[test]
fn an_unclean_election_of_a_protected_topic_is_refused() {
    let mut cluster = Cluster::start_sharded(&[1, 1, 1]);
    cluster.agreed();
    await_level(cluster.broker(1));
    run(cluster.broker(1), "topic create bills --replication-factor 1");
    run(cluster.broker(1), &format!("cluster config set {PROTECTED}=bills"));
    let holder = cluster.leaders(1, "bills")[0].0;
    let other = holder % 3 + 1;
    cluster.take(holder).kill();
    eventually("the election is refused", || {
        let ran = cli(cluster.broker(other), "cluster elect --all-topics --unclean --accept-data-loss");
        ran.err.contains("POLICY_VIOLATION") && ran.err.contains(UNPROTECTED)
    });
}

#[test]
fn a_restore_and_a_migration_stop_before_they_copy() {
    let data = folder();
    let source = Start::new(&data.path().join("source")).shards(1).ready();
    let destination = Start::new(&data.path().join("destination")).shards(1).set(RETENTION, "1d").ready();
    run(&source, "topic create t");
    let url = format!("file://{}", data.path().join("backup").display());
    run(&source, &format!("backup create {url}"));
    assert_breaks(&destination, &format!("restore {url}"), RETENTION);
    assert_breaks(&destination, &format!("migrate --from {}", source.address), RETENTION);
    assert_eq!(cli(&destination, "cluster status --json").done().json()["topics"], 0);
    run(&destination, &format!("restore {url} --config retention.ms=86400000"));
}
