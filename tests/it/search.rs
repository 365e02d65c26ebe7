//! `ringlog search` against real brokers.

mod faults;
mod index;

use crate::transactions::producer::Producer;
use ringlog_tests::broker::{Broker, Start, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::registry::Registry;
use ringlog_tests::requests::batch;
use serde_json::{Value, json};

fn command(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split_whitespace().collect::<Vec<_>>())
}

/// The output of a search that must be complete.
#[track_caller]
fn found(broker: &Broker, arguments: &str) -> String {
    let ran = command(broker, &format!("search {arguments}")).done();
    assert!(ran.err.starts_with("ringlog: search complete: "), "{}", ran.err);
    ran.out
}

/// Record `n` has the timestamp `n`. Each codec gets 60 records.
fn produce_orders(broker: &Broker) {
    broker.client().create_topic("t", 3, &[("retention.ms", "-1")]);
    let line = |n: i64| {
        let value = json!({"customer": {"id": n % 7}, "state": if n % 5 == 0 { "Refunded" } else { "paid" }});
        let headers = json!([["trace", (n % 4).to_string()], ["binary", {"base64": "/w=="}], ["null", null]]);
        let key = (n % 10).to_string();
        let mut line =
            json!({"partition": n % 3, "timestamp_ms": n, "key": key, "value": value, "headers": headers});
        match n {
            1 => line["value"] = Value::Null,
            2 => line["value_base64"] = "/wA=".into(),
            3 => line["key_base64"] = "/wA=".into(),
            _ => {}
        }
        format!("{line}\n")
    };
    for (first, codec) in (0..).step_by(60).zip(["none", "gzip", "snappy", "lz4", "zstd"]) {
        let input: String = (first..first + 60).map(line).collect();
        let _ = broker.cli_fed(&["produce", "t", "--format", "json", "-z", codec], &input).done();
    }
}

#[test]
fn a_search_prints_the_lines_of_a_filtered_consume() {
    type Case = (&'static str, fn(i64) -> bool);
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    produce_orders(&broker);
    let newest_first = |out: &str| {
        let time = |line| serde_json::from_str::<Value>(line).unwrap()["timestamp_ms"].as_i64().unwrap();
        let mut lines: Vec<_> = out.lines().map(|line| (time(line), format!("{line}\n"))).collect();
        lines.sort_by_key(|it| -it.0);
        lines
    };
    let all = newest_first(&command(&broker, "consume t -e --json").done().out);
    assert_eq!(all.len(), 300);
    let cases: [Case; 11] = [
        ("t", |_| true),
        ("--key 4", |n| n % 10 == 4),
        ("--key-base64 /wA=", |n| n == 3),
        ("--header trace=1 --header null", |n| n % 4 == 1),
        ("--contains refunded", |_| false),
        ("--contains refunded --ignore-case", |n| n % 5 == 0),
        ("--field /customer/id=3 --regex Refund(ed)?", |n| n % 7 == 3 && n % 5 == 0),
        ("--field /*/id>=3 --field /customer/id!=5", |n| matches!(n % 7, 3 | 4 | 6)),
        ("--since 100 --until 200", |n| (100..200).contains(&n)),
        ("--partition t-1 --from 25", |n| n % 3 == 1 && n >= 75),
        ("--from -2", |n| n >= 294),
    ];
    for (flags, holds) in cases {
        let expected: Vec<_> = all.iter().filter(|it| holds(it.0)).cloned().collect();
        assert_eq!(newest_first(&found(&broker, &format!("t {flags} --json"))), expected, "{flags}");
        let expected: String = expected.into_iter().map(|it| it.1).collect();
        assert_eq!(found(&broker, &format!("t {flags} --json --newest")), expected, "{flags}");
    }
    for (flags, expected) in [("--newest", "294,284,274,"), ("-p 0", "24,54,84,")] {
        let ran = command(&broker, &format!("search t --key 4 --count 3 -f %T, {flags}")).done();
        assert!(ran.out == expected && ran.err.contains("stopped at --count: 3 matches"), "{ran:?}");
    }
    assert!(command(&broker, "search t --field /state=paid -p 2").done().err.contains("1 value not JSON"));
    assert!(command(&broker, "search missing").failed().contains("UNKNOWN_TOPIC_OR_PARTITION"));
}

#[test]
fn times_may_be_unordered_and_records_huge() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[("retention.ms", "-1"), ("max.message.bytes", "8000000")]);
    client.create_topic("stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    for (timestamp, size) in [(50, 1), (90, 5_000_000), (10, 2), (60, 1_500_000), (55, 3)] {
        assert_eq!(client.produce("t", 0, batch(&[&vec![b'x'; size]], timestamp, None)).0, 0);
    }
    assert_eq!(client.produce("stamped", 0, batch(&[b"now"], 5, None)).0, 0);
    assert_eq!(found(&broker, "t --since 50 --until 60 -f %T,"), "50,55,");
    assert_eq!(found(&broker, "t --contains x -f %S,"), "1,5000000,2,1500000,3,");
    assert_eq!(found(&broker, "t --contains x --newest -f %S,"), "3,1500000,2,5000000,1,");
    assert_eq!(found(&broker, "t stamped --since 1h"), "now\n");
}

#[test]
fn a_time_or_an_enum_is_found_by_its_number_and_by_its_text() {
    let dir = folder();
    let start = Start::new(dir.path()).shards(1).set("transaction.state.log.num.partitions", 1);
    let broker = start.set("offsets.topic.num.partitions", 1).ready();
    let registry = Registry::start(&broker.address, &[]);
    let url = format!("http://{}", registry.address());
    let avro = r#"{"type":"record","name":"R","fields":[
        {"name":"t","type":["null",{"type":"long","logicalType":"timestamp-millis"}]},
        {"name":"n","type":{"type":"int","logicalType":"date"}}]}"#;
    let protobuf = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message R { google.protobuf.Timestamp t = 1; N n = 2; } enum N { NEW = 0; PAID = 1; }"#;
    for (kind, schema, [zero, one]) in
        [("AVRO", avro, ["1970-01-01", "1970-01-02"]), ("PROTOBUF", protobuf, ["NEW", "PAID"])]
    {
        broker.client().create_topic(kind, 1, &[]);
        let request = json!({"schemaType": kind, "schema": schema});
        assert!(registry.call(&format!("POST /subjects/{kind}-value/versions"), &request)["id"].is_number());
        let first = json!({"t": "2026-05-01T01:02:03Z", "n": zero});
        let second = json!({"t": "2026-05-01T01:02:03.004Z", "n": one});
        let _ = broker
            .cli_fed(&["produce", kind, "--schema-registry", &url], &format!("{first}\n{second}\n"))
            .done();
        for (condition, offsets) in [
            ("/t=1777597323004", "1,"),
            ("/t!=1777597323004", "0,"),
            ("/t<1777597323004", "0,"),
            ("/t=2026-05-01T03:02:03.000+02:00", "0,"),
            ("/n=1 --contains 2026-05-01", "1,"),
            (format!("/n={zero} --field /t>0").as_str(), "0,"),
        ] {
            let arguments = format!("{kind} --schema-registry {url} -f %o, --field {condition}");
            assert_eq!(found(&broker, &arguments), offsets, "{arguments}");
        }
    }
}

#[test]
fn read_committed_skips_aborted_and_open_transactions() {
    let dir = folder();
    let broker = Start::new(dir.path()).set("transaction.state.log.num.partitions", 1).ready();
    crate::security_commands::await_level(&broker);
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "p");
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write(&mut client, 0, value);
        producer.end(&mut client, commits);
    }
    producer.write(&mut client, 0, "open");
    assert_eq!(found(&broker, "t"), "aborted\ncommitted\nopen\n");
    assert_eq!(found(&broker, "t --isolation read_committed"), "committed\n");
    assert_eq!(found(&broker, "t --isolation read_committed --newest"), "committed\n");
}

#[test]
fn bad_conditions_and_a_disabled_search_are_refused_with_the_reason() {
    let dir = folder();
    let broker = Start::new(dir.path()).set("ringlog.search.threads", 0).ready();
    for (flags, reason) in [
        ("--regex (", "unclosed group"),
        ("--regex (a{1000}){1000}", "too large"),
        ("--field id", "POINTER=VALUE"),
        ("--key-base64 !", "not base64"),
        ("--since yesterday", "not a time"),
        ("--since 1h --until 2h", "empty"),
    ] {
        let ran = command(&broker, &format!("search t {flags}"));
        assert!(ran.misused().contains(reason), "{ran:?}");
    }
    let _ = broker.cli_fed(&["produce", "t"], "a\n").done();
    assert!(command(&broker, "search t --contains a").failed().contains("ringlog.search.threads"));
}
