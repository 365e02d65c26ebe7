//! The guard of the registry's topic, and the restart of the children of `ringlog start`.

use super::{LIFT, cli, numbered, register, script, start, words};
use crate::security_commands::await_level;
use ringlog_tests::broker::{Broker, eventually, folder};
use ringlog_tests::cli::Running;
use ringlog_tests::ports::free_address;
use ringlog_tests::registry::{Registry, connect, exchange, send};
use serde_json::{Value, json};
use std::process::Command;

const REFUSAL: &str = "schema registry's ids";

#[test]
fn a_change_that_can_lose_ids_needs_force_or_a_lifted_protection() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    await_level(&broker);
    let console = Running::start(&["console", "--listen", "127.0.0.1:0", "-b", &broker.address]);
    console.wait_out("#token=");
    let link = console.out();
    let (address, token) = link.trim().split_once("http://").unwrap().1.split_once("/#token=").unwrap();
    let call = |route: &str, body: Value| {
        let headers = [
            &*format!("authorization: Bearer {token}"),
            "origin: http://localhost",
            "content-type: application/json",
        ];
        send(connect(address).unwrap(), &format!("POST /api/{route}"), &headers, &body).unwrap().1
    };
    for topic in ["_schemas", "renamed"] {
        let registry = Registry::start(&broker.address, &["--topic", topic]);
        register(&registry, "a", &numbered(1));
        for change in [
            "delete",
            "trim --before end",
            "alter --partitions 2",
            "alter --config cleanup.policy=compact,delete",
            "alter --delete-config cleanup.policy",
            "alter --config unclean.leader.election.enable=TRUE",
            "alter --config ringlog.durability=async",
        ] {
            let ran = broker.cli(&words(&format!("topic {change} {topic}")));
            assert!(ran.failed().contains(REFUSAL), "{change}: {}", ran.err);
            assert_eq!(ran.err.contains("--force"), topic == "renamed", "{change}: {}", ran.err);
        }
        for (route, body) in [
            ("topics/delete", json!({"topic": topic})),
            ("topics/alter", json!({"topic": topic, "partitions": 2})),
            ("settings/change", json!({"topic": topic, "name": "cleanup.policy", "value": "delete"})),
        ] {
            let reply = call(route, body).to_string();
            assert!(reply.contains(REFUSAL), "{route}: {reply}");
        }
        cli(
            &broker,
            &format!("topic alter {topic} --config cleanup.policy=compact --config segment.ms=60000"),
        );
        script(&registry, r#"POST /subjects/a/versions 2 => {"id":2}"#);
    }
    assert!(!cli(&broker, "topic list").contains("_schemas"));
    let all = broker.cli(&words("topic list --internal --json")).json();
    assert!(
        all["topics"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["topic"] == "_schemas" && it["internal"] == true)
    );
    assert!(call("topics/list", json!({"show": "internal"})).to_string().contains("_schemas"));

    cli(&broker, "topic create table --config cleanup.policy=compact");
    let _ = broker.cli_fed(&words("produce table -k {}"), "1\n").done();
    let several = broker.cli(&words("topic delete _schemas table"));
    assert!(several.failed().contains(REFUSAL) && several.out.trim() == "deleted table", "{}", several.out);

    assert!(broker.cli(&words("topic delete _schemas --force")).failed().contains(REFUSAL));
    cli(&broker, LIFT);
    for (topic, flag) in [("_schemas", ""), ("renamed", "--force")] {
        for change in ["alter --config cleanup.policy=delete", "trim --before end", "delete"] {
            cli(&broker, &format!("topic {change} {topic} {flag}"));
        }
    }
    assert!(cli(&broker, "topic delete _schemas --if-exists").contains("does not exist"));
}

fn has_series(broker: &Broker, name: &str, child: &str, value: u32) -> bool {
    let series = format!("ringlog_child_{name}{{child=\"{child}\"}} {value}");
    broker.get("/metrics").1.lines().any(|line| line == series)
}

#[test]
fn a_killed_child_returns_and_is_counted() {
    let (dir, registry, console) = (folder(), free_address(), free_address());
    let broker = start(dir.path()).args(&["--registry", &registry, "--console", &console]).ready();
    let register = |number| {
        let mut id = Value::Null;
        eventually("the registry responds", || {
            let reply = connect(&registry)
                .and_then(|it| exchange(it, "POST /subjects/a/versions", &[], &numbered(number)));
            id = reply.unwrap_or_default()["id"].take();
            id.is_number()
        });
        id
    };
    assert_eq!(register(1), 1);
    eventually("the console listens", || connect(&console).is_ok());
    // After SIGTERM a child exits with 0.
    for (child, signal) in [("registry", "-KILL"), ("console", "-TERM")] {
        let started = format!("started the {child} pid=");
        broker.wait_stderr(&started, 1);
        assert!(has_series(&broker, "up", child, 1) && has_series(&broker, "restarts_total", child, 0));
        let log = broker.stderr();
        let pid = log.split_once(&started).unwrap().1.lines().next().unwrap();
        assert!(Command::new("kill").args([signal, pid]).status().unwrap().success());
        broker.wait_stderr(&started, 2);
        assert!(has_series(&broker, "up", child, 1) && has_series(&broker, "restarts_total", child, 1));
    }
    assert_eq!(register(2), 2);
    eventually("the console listens again", || connect(&console).is_ok());
    broker.stop();
    eventually("the children have ended", || connect(&registry).is_err() && connect(&console).is_err());
}

#[test]
fn a_child_that_cannot_start_is_a_health_problem() {
    let (dir, taken) = (folder(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let address = taken.local_addr().unwrap().to_string();
    let broker = start(dir.path()).args(&["--registry", &address, "--console", &address]).ready();
    for child in ["registry", "console"] {
        eventually("the child is down", || has_series(&broker, "up", child, 0));
    }
    eventually("the alert", || broker.cli(&words("cluster status --json")).out.contains("RinglogChildDown"));
}
