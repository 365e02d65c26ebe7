//! Commands do what was typed, or nothing.

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use serde_json::{Value, json};
use std::path::Path;

const DAY_MS: i64 = 86_400_000;

fn cli(broker: &Broker, line: &str) -> Ran {
    fed(broker, line, "")
}

fn fed(broker: &Broker, line: &str, input: &str) -> Ran {
    broker.cli_fed(&line.split(' ').collect::<Vec<_>>(), input)
}

#[track_caller]
fn run(broker: &Broker, line: &str) -> String {
    cli(broker, line).done().out
}

/// A broker whose topic `t` has 60 records that are 30 days old.
fn start(data: &Path) -> Broker {
    let broker = Start::new(data).shards(1).set("offsets.topic.num.partitions", 1).ready();
    run(&broker, "topic create t --config retention.ms=-1");
    let timestamp_ms = ringlog_platform::clock::wall_ms() - 30 * DAY_MS;
    let line = |n: i32| format!("{}\n", json!({"value": n.to_string(), "timestamp_ms": timestamp_ms}));
    let _ = fed(&broker, "produce t --format json", &(0..60).map(line).collect::<String>()).done();
    broker
}

#[track_caller]
fn count(broker: &Broker, topic: &str) -> usize {
    run(broker, &format!("consume {topic} --exit-at-end")).lines().count()
}

#[track_caller]
fn committed(broker: &Broker) -> Value {
    cli(broker, "group describe g --json").done().json()["groups"][0]["partitions"][0]["committed_offset"]
        .take()
}

#[test]
fn an_age_needs_a_clear_unit() {
    let (data, store) = (folder(), folder());
    let broker = start(data.path());
    let url = format!("file://{}", store.path().display());
    for age in ["30", "6m"] {
        let prune = ringlog_tests::cli::run(&["backup", "prune", &url, "--keep", age]);
        let others = [
            format!("topic trim t --before @-{age}"),
            format!("group reset g --topic t --to @-{age}"),
            format!("consume t --group g --exit-at-end --from @-{age}"),
            format!("restore {url} --at @-{age}"),
            format!("backup create {url} --keep {age}"),
        ];
        for ran in others.iter().map(|line| cli(&broker, line)).chain([prune]) {
            let number = age.trim_end_matches('m');
            let error = ran.misused();
            assert!(
                ["s", "min", "mo"].iter().all(|unit| error.contains(&format!(" {number}{unit}"))),
                "{error}"
            );
        }
    }
    assert_eq!(run(&broker, "search t --since 15m --timeout 1m"), "");
    run(&broker, "topic trim t --before @-6mo --timeout 30");
    assert_eq!(count(&broker, "t"), 60);
    run(&broker, "topic trim t --before @-6min");
    assert_eq!(count(&broker, "t"), 0);
}

#[test]
fn a_signed_reset_moves_from_the_committed_offset() {
    let data = folder();
    let broker = start(data.path());
    run(&broker, "group reset g --topic t --to 50");
    for (flag, expected) in [
        ("--to +2", 52),
        ("--shift-by -12", 40),
        ("--shift-by 5", 45),
        ("--to +99", 60),
        ("--shift-by -99", 0),
    ] {
        run(&broker, &format!("group reset g --topic t {flag}"));
        assert_eq!(committed(&broker), expected, "{flag}");
    }
    run(&broker, "topic create unread");
    let partial = cli(&broker, "group reset g --topic t --topic unread --to +2");
    assert!(partial.failed().contains("no committed offset to shift in unread-0"));
    assert_eq!(committed(&broker), 0);
    for line in [
        "topic trim t --before +2",
        "consume t --exit-at-end --from +2",
        "group reset g --topic t",
        "group reset g --topic t --to 1 --shift-by 1",
    ] {
        cli(&broker, line).misused();
    }
}

#[test]
fn a_format_must_print_a_part_of_the_record() {
    let data = folder();
    let broker = start(data.path());
    for command in
        ["consume t --exit-at-end --group g", "consume t --exit-at-end --share-group q", "search t"]
    {
        for format in ["jsonl", "JSON", r"100%%\n", ""] {
            assert!(
                cli(&broker, &format!("{command} --format={format}")).misused().contains("use lines, json")
            );
        }
    }
    assert_eq!(run(&broker, "consume t --group g --count 2 --format %o,"), "0,1,");
}

#[test]
fn an_unclean_election_needs_its_topics() {
    let data = folder();
    let broker = start(data.path());
    let elect = "cluster elect --unclean --accept-data-loss";
    assert!(cli(&broker, elect).misused().contains("--topic or --all-topics"));
    for line in [&format!("{elect} --all-topics"), &format!("{elect} --topic t"), "cluster elect"] {
        assert_eq!(run(&broker, line), "elected 0 leaders\n");
    }
}

#[test]
fn a_configuration_file_without_settings_starts_no_broker() {
    let directory = folder();
    let (file, data) = (directory.path().join("server.properties"), directory.path().join("data"));
    for text in ["", "\u{feff}\r\n", "# Generated.\n"] {
        std::fs::write(&file, text).unwrap();
        let (code, errors) = Start::new(&data).args(&["--config", file.to_str().unwrap()]).refused();
        assert!(
            code == Some(1) && errors.contains("has no settings") && !data.exists(),
            "{text:?}: {errors}"
        );
    }
}

#[test]
fn an_old_record_is_refused_if_its_retention_cannot_be_read() {
    let data = folder();
    let broker = Start::new(data.path()).set("ringlog.acl.mode", "log").ready();
    run(&broker, "topic create t");
    run(&broker, "acl add --user ANONYMOUS --operation write --topic t");
    run(&broker, "acl add --user ANONYMOUS --operation all --cluster");
    run(&broker, "cluster config set ringlog.acl.mode=enforce");
    let produce = |age_ms: i64| {
        let line = json!({"value": "x", "timestamp_ms": ringlog_platform::clock::wall_ms() - age_ms});
        fed(&broker, "produce t --format json", &format!("{line}\n"))
    };
    eventually("the ACLs are enforced", || produce(DAY_MS).err.contains("needs DescribeConfigs"));
    let _ = produce(0).done();
}

#[test]
fn a_copy_that_retention_would_delete_is_refused() {
    let data = folder();
    let broker = start(data.path());
    let export = run(&broker, "consume t --export");
    let copy = |arguments: &str| fed(&broker, &format!("produce --format json {arguments}"), &export);
    assert!(copy("copy").failed().contains("retention.ms=-1"));
    assert_eq!(count(&broker, "copy"), 0);
    let _ = copy("copy --allow-expiry").done();
    for (topic, setting) in
        [("long", "retention.ms=2678400000"), ("stamped", "message.timestamp.type=LogAppendTime")]
    {
        run(&broker, &format!("topic create {topic} --config {setting}"));
        let _ = copy(topic).done();
        assert_eq!(count(&broker, topic), 60);
    }
    run(&broker, "topic create compacted --config cleanup.policy=compact");
    let _ = copy("compacted --key k").done();
    run(&broker, "topic create small --config retention.ms=-1 --config retention.bytes=1000");
    assert!(copy("small --batch-bytes 1").failed().contains("retention.bytes=-1"));
    let _ = fed(&broker, "produce small --format json --batch-bytes 1", &"{}\n".repeat(60)).done();
}
