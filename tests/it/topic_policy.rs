//! The topic policy on real brokers. The metadata machine's unit tests cover each rule.

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::requests::record;
use serde_json::json;

const PATTERN: &str = "ringlog.topic.policy.name.pattern";
const PARTITIONS: &str = "ringlog.topic.policy.max.partitions.per.topic";
const RETENTION: &str = "ringlog.topic.policy.max.retention.ms";
const PROTECTED: &str = "ringlog.topic.policy.protected.topics";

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
