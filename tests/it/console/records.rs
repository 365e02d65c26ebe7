//! The routes of the Records page.

use super::Console;
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::requests::batch;
use serde_json::{Value, json};

/// Polls a search to its end.
fn search(console: &Console, params: Value) -> Value {
    let mut state = console.call("records/search", params).ok();
    while state["status"] == "running" {
        state = console.call("records/poll", json!({"id": state["id"]})).ok();
    }
    state
}

fn values(state: &Value) -> Vec<String> {
    state["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["value"]["text"].as_str().unwrap().into())
        .collect()
}

#[test]
fn pages_and_the_tail_work_while_search_is_disabled() {
    let dir = folder();
    let broker = Start::new(dir.path()).set("ringlog.search.threads", 0).ready();
    let (console, mut client) = (Console::start(&broker.address, &[]), broker.client());
    client.create_topic("t", 3, &[("retention.ms", "-1")]);
    let mut expected: Vec<String> = (0..30).map(|n| n.to_string()).collect();
    for (n, value) in (0..).zip(&expected) {
        assert_eq!(client.produce("t", n % 2, batch(&[value.as_bytes()], n.into(), None)).0, 0);
    }
    for order in ["oldest", "newest"] {
        let (mut all, mut page) = (Vec::new(), json!({}));
        while page["status"] != "complete" {
            page =
                search(&console, json!({"topic": "t", "order": order, "count": 7, "cursor": page["cursor"]}));
            all.extend(values(&page));
        }
        assert_eq!(all, expected);
        expected.reverse();
    }

    let tail =
        |last: &Value| console.call("records/tail", json!({"topic": "t", "cursor": last["cursor"]})).ok();
    let first = tail(&json!({}));
    assert_eq!(client.produce("t", 2, batch(&[&b"new"[..]; 230], 99, None)).0, 0);
    let second = tail(&first);
    assert_eq!([&first, &second, &tail(&second)].map(|it| values(it).len()), [0, 200, 0]);
    assert!(second["skipped"] == "30" && second["records"][0]["offset"] == "229");

    assert_eq!(client.delete_records("t", 0, 14), (0, 14));
    let page = search(&console, json!({"topic": "t", "partitions": "0", "from": "3"}));
    assert!(
        values(&page) == ["28"] && page["gaps"][0]["first"] == "3" && page["gaps"][0]["last"] == "13",
        "{page}"
    );
}

#[test]
fn a_cursor_and_a_row_do_not_apply_to_a_recreated_topic() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    let console = Console::start(&broker.address, &[]);
    let create = |records: &str| {
        broker.client().create_topic("t", 1, &[]);
        let _ = broker.cli_fed(&["produce", "t"], records).done();
    };
    create("a\nb\n");
    let page = search(&console, json!({"topic": "t", "count": 1}));
    let tail = console.call("records/tail", json!({"topic": "t"})).ok();
    let _ = broker.cli(&["topic", "delete", "t"]).done();
    create("x\ny\nz\n");

    let tail = console.call("records/tail", json!({"topic": "t", "cursor": tail["cursor"]})).ok();
    assert_eq!(values(&tail), ["z", "y", "x"]);
    let mut row = page["records"][0].clone();
    row["topic"] = "t".into();
    for (route, params) in [
        ("records/search", json!({"topic": "t", "cursor": page["cursor"]})),
        ("records/export", json!({"topic": "t", "records": [row]})),
        ("records/get", row),
    ] {
        assert_eq!(console.call(route, params).status, 404, "{route}");
    }
}

#[test]
fn a_produced_record_is_found_loaded_and_exported_whole() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    let console = Console::start(&broker.address, &[]);
    let value = "x".repeat(5_000) + "needle";
    let record = json!({"topic": "t", "key_base64": "/w==", "value": value, "headers": [{"name": "h"}]});
    for route in ["records/produce", "records/search", "records/tail"] {
        assert_eq!(
            console.call(route, json!({"topic": "t"})).status,
            404,
            "{route} must not create the topic"
        );
    }
    broker.client().create_topic("t", 2, &[]);
    let mut position = console.call("records/produce", record).ok();
    position["topic"] = "t".into();
    assert_eq!(
        search(&console, json!({"topic": "t", "contains": ["needle"]}))["records"][0]["truncated"],
        true
    );
    assert_eq!(console.call("records/get", position.clone()).ok()["value"]["text"], value);
    let records = json!([position, {"partition": 0, "offset": "7"}]);
    let export = console.call("records/export", json!({"topic": "t", "records": records})).ok();
    assert_eq!(export["lines"], json!([broker.cli(&["consume", "t", "-e", "--json"]).done().out.trim()]));
    for (name, value) in [("regex", json!(["("])), ("cursor", json!("x")), ("partitions", json!("x"))] {
        assert_eq!(console.call("records/search", json!({"topic": "t", name: value})).status, 400);
    }
}

#[test]
fn text_is_refused_in_a_topic_with_a_schema() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    let console = Console::start(&broker.address, &[]);
    let _ = broker.cli_fed(&["produce", "t"], "\0\0\0\0\x01\x54\n").done();
    for name in ["value", "value_plain"] {
        let reply = console.call("records/produce", json!({"topic": "t", name: "text"}));
        assert!(reply.body.to_string().contains("have a schema"), "{}", reply.body);
    }
    let sent = console.call("records/produce", json!({"topic": "t", "value_base64": "dGV4dA=="})).ok();
    assert_eq!(sent["offset"], "1");
}
