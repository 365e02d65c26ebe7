//! The console's server: its modes, the browser checks, limits and the change log. `tests/console` tests the pages.

mod login;
mod records;

use ringlog_tests::broker::{PATIENCE, Start, eventually, folder};
use ringlog_tests::cli::{Running, run};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::tls::{self, Ca};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

struct Console {
    process: Running,
    address: String,
    /// Empty with `--login`.
    token: String,
    /// Set if it serves HTTPS.
    ca: Option<Ca>,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    body: Value,
}

impl Console {
    fn start(bootstrap: &str, flags: &[&str]) -> Console {
        Console::of(Running::start(
            &[&["console", "--listen", "127.0.0.1:0", "-b", bootstrap], flags].concat(),
        ))
    }

    fn of(process: Running) -> Console {
        process.wait_out("ringlog console: ");
        let out = process.out();
        let (address, fragment) = out.trim().rsplit_once("://").unwrap().1.split_once('/').unwrap();
        let token = fragment.trim_start_matches("#token=").to_owned();
        Console { process, address: address.to_owned(), token, ca: None }
    }

    /// Sends the front end's headers, with `changes`. An empty value removes a header.
    fn send(&self, request: &str, changes: &[(&str, &str)], body: &str) -> Reply {
        let origin = format!("http{}://{}", if self.ca.is_some() { "s" } else { "" }, self.address);
        let (bearer, length) = (format!("Bearer {}", self.token), body.len().to_string());
        let mut headers = BTreeMap::from([
            ("host", self.address.as_str()),
            ("origin", origin.as_str()),
            ("authorization", bearer.as_str()),
            ("content-type", "application/json"),
            ("content-length", length.as_str()),
            ("connection", "close"),
        ]);
        headers.extend(changes.iter().copied());
        headers.retain(|_, value| !value.is_empty());
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request = format!("{request} HTTP/1.1\r\n{headers}\r\n{body}");
        if let Some(ca) = &self.ca {
            return exchange(tls::connect(&self.address, ca, None).unwrap(), &request);
        }
        let stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        exchange(stream, &request)
    }

    fn call(&self, route: &str, params: Value) -> Reply {
        self.call_as(&self.token, route, params)
    }

    fn call_as(&self, token: &str, route: &str, params: Value) -> Reply {
        let bearer = format!("Bearer {token}");
        self.send(&format!("POST /api/{route}"), &[("authorization", &bearer)], &params.to_string())
    }

    /// Returns its log.
    fn stop(self) -> String {
        self.process.interrupt();
        self.process.end().done().err
    }
}

impl Reply {
    #[track_caller]
    fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body
    }
}

fn exchange(mut stream: impl Read + Write, request: &str) -> Reply {
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    // A refusal leaves the body unread, so a reset may follow it.
    let _ = stream.read_to_string(&mut response);
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Reply { status, head: head.to_owned(), body: serde_json::from_str(body).unwrap_or_default() }
}

#[test]
fn a_change_needs_the_token_the_host_the_origin_and_json() {
    let dir = folder();
    let broker = Start::new(dir.path()).shards(1).ready();
    let console = Console::start(&broker.address, &[]);
    let (create, topic) = ("POST /api/topics/create", r#"{"topic":"t"}"#);
    let check = |reply: Reply, status| {
        assert_eq!(reply.status, status, "{reply:?}");
        for part in ["default-src 'none'", "require-trusted-types-for 'script'", "nosniff", "no-store"] {
            assert!(reply.head.contains(part), "{reply:?}");
        }
        assert!(!reply.head.contains("access-control") && !reply.head.contains("cookie"), "{reply:?}");
    };
    for (name, value, status) in [
        ("authorization", "", 401),
        ("authorization", "Bearer wrong", 401),
        ("host", "other.test", 403),
        ("origin", "", 403),
        ("origin", "http://other.test", 403),
        ("content-type", "text/plain", 415),
    ] {
        check(console.send(create, &[(name, value)], topic), status);
    }
    for (request, body, status) in [
        ("GET /", "", 200),
        ("GET /../mod.rs", "", 404),
        ("GET /api/topics/create", topic, 405),
        ("OPTIONS /api/topics/create", "", 405),
        ("POST /api/unknown", "{}", 404),
        ("POST /api/login", "{}", 401),
        ("POST /api/login", &" ".repeat((132 << 10) + 1), 413),
        (create, &"[".repeat(10_000), 400),
        (create, r#"{"topic":7}"#, 400),
    ] {
        check(console.send(request, &[], body), status);
    }
    check(console.send("GET /", &[("host", "other.test")], ""), 403);

    let read_only = Console::start(&broker.address, &["--read-only"]);
    check(read_only.send(create, &[], topic), 403);
    check(read_only.call_as(&console.token, "session", json!({})), 401);
    assert_eq!(read_only.call("topics/list", json!({})).ok()["total"], 0);

    check(console.send(create, &[], topic), 200);
    console.call("settings/change", json!({"name": "ssl.key.password", "value": "planted"}));
    let (token, log) = (console.token.clone(), console.stop());
    assert!(
        log.contains(r#"applied address=127.0.0.1 change="topics/create" parameters={"topic":"t"}"#),
        "{log}"
    );
    assert!(log.contains("ssl.key.password") && !log.contains("planted") && !log.contains(&token), "{log}");

    let without_sasl = broker.cli(&["console", "--login", "--listen", "127.0.0.1:0"]);
    assert!(without_sasl.failed().contains("needs a listener with SASL"));
}

#[test]
fn the_console_of_a_broker_ends_when_the_broker_stops_or_is_killed() {
    for is_killed in [false, true] {
        let dir = folder();
        let flags = "start --shards 1 --listen 127.0.0.1:0 --http off --console 127.0.0.1:0 --data-dir";
        let args: Vec<_> = flags.split(' ').chain(dir.path().to_str()).collect();
        let console = Console::of(Running::start(&args));
        assert!(console.process.out().starts_with("ringlog ready: "));
        console.call("topics/create", json!({"topic": "t"})).ok();
        let address = console.address.clone();
        match is_killed {
            true => drop(console),
            false => assert!(!console.stop().contains("ERROR")),
        }
        eventually("the console has ended", || TcpStream::connect(&address).is_err());
    }
    assert!(run(&["start", "--console", "nonsense"]).misused().contains("--console"));
}

#[test]
fn a_frozen_or_dead_bootstrap_broker_does_not_block_a_page() {
    let mut cluster = Cluster::start_sharded(&[1, 1, 1]);
    // Longer than the test waits for a response.
    let console = Console::start(&cluster.broker(1).address, &["--timeout", "1h"]);
    console.call("topics/create", json!({"topic": "t", "partitions": 3, "replication_factor": 3})).ok();
    let load_pages = || {
        for route in ["topics/partitions", "cluster/status", "groups/list"] {
            eventually(route, || console.call(route, json!({"topic": "t"})).status == 200);
        }
    };
    load_pages();
    cluster.broker(1).signal("STOP");
    load_pages();
    cluster.take(1).kill();
    load_pages();
    assert_eq!(console.call("topics/partitions", json!({"topic": "t"})).ok()["total"], 3);
}
