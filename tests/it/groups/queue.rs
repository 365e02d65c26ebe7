//! `consume --share-group`, and what an operator sees of a share group's deliveries.

use super::members::{ACCEPT, REJECT, RELEASE, Worker};
use super::{cli, describe, fill, run, start};
use crate::metrics::{LAG, expect};
use crate::transactions::producer::Producer;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cluster::Cluster;
use serde_json::json;

#[test]
fn consume_accepts_exactly_what_it_prints() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 5);
    assert_eq!(run(&broker, "consume t --share-group q --count 2"), "0\n1\n");
    broker.kill();
    let broker = start(data.path()).ready();
    assert_eq!(run(&broker, "consume t --share-group q --exit-at-end"), "2\n3\n4\n");
    let group = describe(&broker, "q");
    assert_eq!((&group["state"], &group["lag"]), (&json!("Empty"), &json!(0)));
    run(&broker, "group reset q --all-topics --to -1");
    assert_eq!(run(&broker, "consume t --share-group q --exit-at-end"), "4\n");
    run(&broker, "topic create empty");
    assert_eq!(run(&broker, "consume empty --share-group latest --exit-at-end"), "");
    let _ = broker.cli_fed(&["produce", "empty"], "between\n").done();
    assert_eq!(run(&broker, "consume empty t --share-group latest --exit-at-end"), "between\n");
    for flag in ["--from end", "--group g", "--partition 0", "--isolation read_committed"] {
        assert!(
            cli(&broker, &format!("consume t --share-group q {flag}"))
                .misused()
                .contains("cannot be used with")
        );
    }

    let offsets = broker.client().topic_id("__consumer_offsets");
    broker.stop();
    let segment = data.path().join(format!("topics/{offsets}/0/{:020}.log", 0));
    let dump = ringlog_tests::cli::run(&["dump", "segment", segment.to_str().unwrap(), "--groups", "--json"]);
    let lines = dump.done().json_lines();
    let count = |kind: &str| lines.iter().filter(|line| line["type"] == kind).count();
    assert_eq!(count("group_record"), count("record"));
    assert!(lines.iter().any(|line| line["record"]["value"]["start_offset"] == 2), "{lines:?}");
}

#[test]
fn markers_and_aborted_records_at_the_end_leave_no_lag() {
    let data = folder();
    let broker = start(data.path()).set("transaction.state.log.num.partitions", 1).ready();
    fill(&broker, 1);
    run(&broker, "group config set q share.isolation.level=read_committed");
    let mut client = broker.client();
    for (commits, expected) in [(true, "0\nx\n"), (false, "")] {
        let mut producer = Producer::init(&mut client, "p");
        producer.write(&mut client, 0, "x");
        producer.end(&mut client, commits);
        eventually("the marker is written", || client.list_offset("t", 0, -1).2 % 2 == 1);
        assert_eq!(run(&broker, "consume t --share-group q --exit-at-end"), expected);
        assert_eq!(describe(&broker, "q")["lag"], 0);
    }
}

#[test]
fn consume_follows_new_leaders_and_leaves_on_ctrl_c() {
    let mut cluster = Cluster::start_with(3, &["offsets.topic.num.partitions=1"]);
    run(cluster.broker(1), "topic create t --partitions 3");
    run(cluster.broker(1), "group reset q --topic t --to earliest --share");
    let coordinator = cluster.leaders(1, "__consumer_offsets")[0].0;
    let survivor = coordinator % 3 + 1;
    let consumer = cluster.broker(survivor).cli_started(&["consume", "t", "--share-group", "q"]);
    let deliver = |cluster: &Cluster, round: &str| {
        let broker = cluster.broker(survivor);
        for partition in ["0", "1", "2"] {
            let _ = broker
                .cli_fed(&["produce", "t", "--partition", partition], &format!("{round}{partition}\n"))
                .done();
        }
        (0..3).for_each(|partition| consumer.wait_out(&format!("{round}{partition}")));
        eventually("all records are accepted", || run(broker, "group describe q").contains("lag 0\n"));
    };
    deliver(&cluster, "before");
    cluster.take(coordinator).kill();
    deliver(&cluster, "after");
    consumer.interrupt();
    let ran = consumer.end().done();
    assert!(ran.out.lines().count() == 6 || ran.err.contains("may be delivered again"), "{ran:?}");
    assert_eq!(describe(cluster.broker(survivor), "q")["state"], "Empty");
}

#[test]
fn metrics_follow_records_to_a_dead_letter_topic_that_is_missing_at_first() {
    let data = folder();
    let broker = start(data.path()).set("group.share.delivery.count.limit", 2).ready();
    fill(&broker, 5);
    run(
        &broker,
        "group config set q errors.deadletterqueue.topic.name=dlq.t errors.deadletterqueue.copy.record.enable=true",
    );
    let wait_for = |name: &str, value: f64| eventually(name, || broker.metric(name) == value);
    let mut worker = Worker::join(&broker, "a");
    worker.acquire(0..=4);
    worker.acknowledge(2..=4, ACCEPT);
    wait_for("ringlog_share_locked_records", 2.0);
    wait_for("ringlog_share_sessions", 1.0);
    expect(&broker, LAG, &[(r#"group="q",topic="t""#, 2)]);
    let partition = &describe(&broker, "q")["partitions"][0];
    assert_eq!((&partition["committed_offset"], &partition["lag"]), (&json!(0), &json!(2)));

    worker.acknowledge(0..=0, REJECT);
    worker.acknowledge(1..=1, RELEASE);
    worker.acquire(1..=1);
    worker.acknowledge(1..=1, RELEASE);
    wait_for("ringlog_share_dead_letters_pending", 2.0);
    broker.wait_stderr("the topic does not exist", 1);
    eventually("a failure is counted", || broker.metric("ringlog_share_dead_letter_failures_total") > 0.0);
    let events = [
        (r#"event="acquired""#, 6),
        (r#"event="accepted""#, 3),
        (r#"event="released""#, 2),
        (r#"event="rejected""#, 1),
        (r#"event="expired""#, 0),
        (r#"event="exhausted""#, 1),
    ];
    expect(&broker, "ringlog_share_records_total", &events);

    run(&broker, "topic create dlq.t --config errors.deadletterqueue.group.enable=true");
    assert_eq!(run(&broker, "consume dlq.t --count 2"), "0\n1\n");
    wait_for("ringlog_share_dead_letters_total", 2.0);
    wait_for("ringlog_share_dead_letters_pending", 0.0);
    expect(&broker, LAG, &[(r#"group="q",topic="t""#, 0)]);
}
