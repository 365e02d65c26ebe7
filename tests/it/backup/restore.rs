//! `ringlog restore` on real brokers. The machine's unit tests kill it at every call.

use crate::transactions::producer::Producer;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::batch;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

fn start(data: &Path) -> Start {
    Start::new(data).set("offsets.topic.num.partitions", 2).set("transaction.state.log.num.partitions", 1)
}

fn cli(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn output(broker: &Broker, line: &str) -> String {
    cli(broker, line).done().out
}

#[track_caller]
fn document(broker: &Broker, line: &str) -> Value {
    cli(broker, &format!("{line} --json")).done().json()
}

#[track_caller]
fn assert_fails(broker: &Broker, line: &str, text: &str) {
    let ran = cli(broker, line);
    assert!(ran.status == Some(1) && ran.err.contains(text), "{line}: {}", ran.err);
}

fn committed(broker: &Broker, group: &str, topic: &str) -> Option<i64> {
    let described = document(broker, &format!("group describe {group}"));
    let mut partitions = described["groups"][0]["partitions"].as_array()?.iter();
    partitions.find(|it| it["topic"] == topic && it["partition"] == 0)?["committed_offset"].as_i64()
}

fn file_with(path: &Path, text: &str) -> Option<PathBuf> {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.find_map(|entry| file_with(&entry.unwrap().path(), text)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text).then(|| path.to_owned()),
    }
}

#[test]
fn everything_moves_into_a_larger_cluster_and_a_topic_back_into_a_smaller_one() {
    let (data, store) = (folder(), folder());
    let url = format!("file://{}", store.path().display());
    let source = start(data.path()).set("log.retention.ms", -1).set("ringlog.acl.mode", "log").ready();
    let mut client = source.client();
    client.create_topic("t", 2, &[]);
    for (partition, log_start) in [(0, 1), (1, 3)] {
        client.produce("t", partition, batch(&[b"a", b"b", b"c"], 1, None));
        assert_eq!(client.delete_records("t", partition, log_start), (0, log_start));
    }
    let mut producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "committed");
    producer.end(&mut client, true);
    producer.write(&mut client, 0, "open");
    for line in [
        "group reset g --topic t --partition 0 --to 2",
        "group reset s --share --topic t --partition 0 --to 3",
        "group config set s share.auto.offset.reset=earliest",
        "user create alice --generate",
        "quota set --user alice producer_byte_rate=10MB",
        "acl add --user alice --producer --topic t",
        &format!("backup create {url}/one"),
    ] {
        output(&source, line);
    }

    let cluster = Cluster::start_with(3, &["offsets.topic.num.partitions=3"]);
    let (broker, restore) = (cluster.broker(1), format!("restore {url}/one --replication-factor 3"));
    assert_fails(broker, &restore, "--skip-security");
    output(broker, "acl mode log");
    eventually("the ACL mode has changed", || cli(broker, &format!("{restore} --dry-run")).status == Some(0));
    let report = document(broker, &format!("{restore} --config min.insync.replicas=2"));
    assert_eq!(
        json!([report["topics"][0]["state"], report["groups"], report["abort_markers"]]),
        json!(["new", 2, 1])
    );
    assert_eq!(["g", "s"].map(|group| committed(broker, group, "t")), [Some(2), Some(3)]);
    for line in ["user list", "quota list", "acl list", "group config get s"] {
        eventually(line, || output(broker, line) == output(&source, line));
    }
    assert_eq!(broker.cli_fed(&["produce", "t", "--partition", "0"], "new\n").status, Some(0));

    output(broker, &format!("backup create {url}/three"));
    let ran = cli(&source, &format!("restore {url}/three --topic t --as back --groups")).done();
    assert!(ran.err.contains("1 instead of 3"), "{}", ran.err);
    assert_eq!(
        output(&source, "consume back --exit-at-end --isolation read_committed"),
        "b\nc\ncommitted\nnew\n"
    );
    assert_eq!([0, 1].map(|partition| client.log_start("back", partition)), [1, 3]);
    assert_eq!(client.produce("back", 1, batch(&[b"d"], 1, None)), (0, 3));
    assert_eq!(committed(&source, "g", "back"), Some(2));
}

#[test]
fn a_broker_that_is_down_gets_its_replicas_of_a_restore_and_a_migration() {
    let (store, source) = (folder(), Cluster::start_with(3, &["offsets.topic.num.partitions=1"]));
    let url = format!("file://{}", store.path().display());
    output(source.broker(1), "topic create t --partitions 1 --replication-factor 3");
    assert_eq!(source.broker(1).cli_fed(&["produce", "t"], "a\n").status, Some(0));
    output(source.broker(1), &format!("backup create {url}"));

    let mut cluster = Cluster::start_with(3, &["offsets.topic.num.partitions=1"]);
    cluster.take(3).stop();
    eventually("the broker is fenced", || {
        [1, 2].iter().all(|id| cluster.metadata(*id, None).brokers.len() == 2)
    });
    output(cluster.broker(1), &format!("restore {url} --topic t --as restored"));
    let mirror = cluster.broker(1).cli_started(&["migrate", "--from", &source.broker(1).address]);
    mirror.wait_err("mirroring topic t");
    cluster.start_again(&[3]);
    for topic in ["restored", "t"] {
        let partition = || cluster.metadata(1, Some(topic)).topics.remove(0).partitions.pop();
        eventually("the topic is known", || partition().is_some());
        assert_eq!(partition().unwrap().replica_nodes.len(), 3, "{topic}");
        eventually("all replicas are in sync", || partition().unwrap().isr_nodes.len() == 3);
    }
}

#[test]
fn each_obstacle_is_named_and_the_restore_resumes_behind_it() {
    let (data, store) = (folder(), folder());
    let url = format!("file://{}", store.path().display());
    let broker = start(data.path()).set("group.initial.rebalance.delay.ms", 0).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[("retention.ms", "-1")]);
    output(&broker, "group reset g --topic t --to 0");
    for value in ["first-value", "second-value"] {
        client.produce("t", 0, batch(&[value.as_bytes()], 1, None));
        output(&broker, &format!("backup create {url}"));
    }
    let restore = format!("restore {url} --topic t --as copy --groups");
    assert_fails(&broker, &format!("restore {url}"), "topic t already exists");
    assert_fails(&broker, &format!("{restore} --config retention.ms=1000"), "--allow-expiry");
    assert_fails(&broker, &format!("{restore} --config retention=1"), "Unknown topic config");
    assert_fails(&broker, &format!("{restore} --replication-factor 2"), "INVALID_REPLICATION_FACTOR");
    let newest_ms = document(&broker, &format!("{restore} --dry-run"))["time_ms"].as_i64().unwrap();
    assert!(!output(&broker, "topic list").contains("copy"));

    let object = file_with(store.path(), "second-value").unwrap();
    let intact = fs::read(&object).unwrap();
    fs::remove_file(&object).unwrap();
    assert_fails(&broker, &restore, "of partition t-0 is missing");
    fs::write(&object, &intact[1..]).unwrap();
    assert_fails(&broker, &restore, "of partition t-0 is damaged");
    output(&broker, &format!("restore {url} --topic t --as old --at @{}", newest_ms - 1));
    assert_eq!(output(&broker, "consume old --exit-at-end"), "first-value\n");
    fs::write(&object, intact).unwrap();

    let member = broker.cli_started(&["consume", "t", "--group", "g"]);
    member.wait_out("second-value");
    assert_fails(&broker, &restore, "group g has members");
    assert_ne!(client.fetch("copy", 0, 0).error_code, 0);
    member.interrupt();
    member.end();
    broker.kill();

    let broker = start(data.path()).ready();
    let report = document(&broker, &format!("{restore} --config segment.ms=123456"));
    assert_eq!(json!([report["topics"][0]["state"], report["copied_bytes"]]), json!(["resumed", 0]));
    assert_eq!(output(&broker, "consume copy --exit-at-end"), "first-value\nsecond-value\n");
    assert!(output(&broker, "topic describe copy").contains("123456"));
    assert_eq!(["t", "copy"].map(|topic| committed(&broker, "g", topic)), [Some(2), Some(0)]);
}
