//! Consumer, share and streams groups, through the command line and the metrics.

mod limits;
pub mod members;
mod pipes;
mod queue;
mod streams;

use crate::metrics::{LAG, expect, series};
use members::{Worker, consumer, join_consumer, send};
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use serde_json::{Value, json};
use std::path::Path;

fn start(data: &Path) -> Start {
    let start = Start::new(data).shards(2).set("offsets.topic.num.partitions", 1);
    start.set("group.consumer.assignment.interval.ms", 0).set("group.share.assignment.interval.ms", 0)
}

fn cli(broker: &Broker, command: &str) -> Ran {
    broker.cli(&command.split(' ').collect::<Vec<_>>())
}

/// The output of a command that succeeds.
#[track_caller]
fn run(broker: &Broker, command: &str) -> String {
    cli(broker, command).done().out
}

#[track_caller]
fn describe(broker: &Broker, group: &str) -> Value {
    broker.cli(&["group", "describe", group, "--json"]).done().json()["groups"][0].take()
}

/// Creates the topic `t` with the records 0 to `count - 1` in its one partition. The share group `q` starts at the first.
fn fill(broker: &Broker, count: usize) {
    broker.client().create_topic("t", 1, &[]);
    let lines: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    let _ = broker.cli_fed(&["produce", "t"], &lines.join("\n")).done();
    run(broker, "group config set q share.auto.offset.reset=earliest");
}

#[test]
fn classic_consumer_and_share_groups_are_listed_described_and_counted() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 5);
    run(&broker, "group reset old --topic t --to 1");
    run(&broker, "group reset new --topic t --to 2");
    run(&broker, "group reset q --topic t --to 3 --share");
    join_consumer(&mut broker.client(), consumer("new", "m\u{1b}"));
    let _workers = ["a", "b"].map(|id| Worker::join(&broker, id));

    for (name, kind, lag, members) in [
        ("old", "classic", 4, json!([])),
        ("new", "consumer", 3, json!(["m\u{1b}"])),
        ("q", "share", 2, json!(["a", "b"])),
    ] {
        let listed = cli(&broker, &format!("group list --json --type {kind}")).done().json();
        assert_eq!((&listed["groups"][0]["group"], &listed["groups"][1]), (&json!(name), &Value::Null));
        let group = describe(&broker, name);
        assert_eq!((&group["type"], &group["lag"]), (&json!(kind), &json!(lag)), "{group}");
        assert_eq!(group["partitions"][0]["member_ids"], members, "{group}");
    }
    let member = &describe(&broker, "new")["members"][0];
    assert_eq!(member["target_assignment"], json!([{ "topic": "t", "partition": 0 }]));
    let text = run(&broker, "group describe new --members");
    assert!(text.contains("Stable  type consumer") && text.contains("\nm\\u{1b} "), "{text}");
    assert!(cli(&broker, "group describe none").failed().contains("GROUP_ID_NOT_FOUND"));

    let lags =
        [(r#"group="old",topic="t""#, 4), (r#"group="new",topic="t""#, 3), (r#"group="q",topic="t""#, 2)];
    expect(&broker, LAG, &lags);
    expect(
        &broker,
        "ringlog_group_members",
        &[
            (r#"type="classic""#, 0),
            (r#"type="consumer""#, 1),
            (r#"type="share""#, 2),
            (r#"type="streams""#, 0),
        ],
    );
    let expected = [
        r#"type="classic",state="Empty""#,
        r#"type="consumer",state="Stable""#,
        r#"type="share",state="Stable""#,
    ];
    eventually("each group is counted in its state", || {
        series(&broker, "ringlog_groups")
            .iter()
            .all(|(labels, count)| *count == f64::from(expected.contains(&labels.as_str())))
    });
}

#[test]
fn only_an_empty_group_is_reset_or_deleted() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 5);
    let mut client = broker.client();
    join_consumer(&mut client, consumer("c", "m"));
    let worker = Worker::join(&broker, "a");
    for (group, error) in [("c", "GROUP_SUBSCRIBED_TO_TOPIC"), ("q", "NON_EMPTY_GROUP")] {
        assert!(
            cli(&broker, &format!("group reset {group} --topic t --to 1"))
                .failed()
                .contains("1 active member")
        );
        assert!(cli(&broker, &format!("group delete {group}")).failed().contains("NON_EMPTY_GROUP"));
        assert!(cli(&broker, &format!("group delete {group} --topic t")).failed().contains(error));
    }
    assert_eq!(send(&mut client, &consumer("c", "m").with_member_epoch(-1)).0, ErrorCode::NONE);
    worker.leave();
    assert!(cli(&broker, "group reset c --topic t --to 1 --share").failed().contains("is a consumer group"));
    assert!(cli(&broker, "consume t --share-group c").failed().contains("not a share group"));
    for group in ["c", "q"] {
        run(&broker, &format!("group reset {group} --topic t --to 1"));
        let plan = cli(&broker, &format!("group reset {group} --all-topics --to latest --dry-run --json"))
            .done()
            .json();
        assert_eq!(
            plan["partitions"],
            json!([{ "topic": "t", "partition": 0, "before": 1, "after": 5, "skipped": 4 }])
        );
        assert_eq!(describe(&broker, group)["lag"], 4);
        run(&broker, &format!("group delete {group} --topic t"));
        assert_eq!(describe(&broker, group)["partitions"], json!([]));
        assert_eq!(run(&broker, &format!("group delete {group}")), format!("deleted {group}\n"));
    }
    assert_eq!(cli(&broker, "group list --json").done().json()["groups"], json!([]));
}

#[test]
fn group_settings_are_validated_stored_and_applied() {
    const NAME: &str = "consumer.heartbeat.interval.ms";
    let get = |broker: &Broker| {
        cli(broker, &format!("group config get c {NAME} --json")).done().json()["settings"].take()
    };
    let data = folder();
    let broker = start(data.path()).ready();
    assert_eq!(
        run(&broker, &format!("group config set c {NAME}=7000")),
        format!("set {NAME}=7000 for group `c`\n")
    );
    for invalid in ["share.delivery.count.limit=99", "share.auto.offset.reset=never", "nonsense=1"] {
        assert!(
            cli(&broker, &format!("group config set c {NAME}=8000 {invalid}"))
                .failed()
                .contains("INVALID_CONFIG")
        );
    }
    assert!(cli(&broker, "group config get c nonsense").failed().contains("unknown group setting"));
    broker.kill();

    let broker = start(data.path()).ready();
    assert_eq!(get(&broker), json!([{ "name": NAME, "value": "7000", "source": "group" }]));
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(join_consumer(&mut client, consumer("c", "m")).heartbeat_interval_ms, 7_000);
    run(&broker, &format!("group config unset c {NAME}"));
    eventually("the default is back", || {
        get(&broker) == json!([{ "name": NAME, "value": "5000", "source": "default" }])
    });
}
