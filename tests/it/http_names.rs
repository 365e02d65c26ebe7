//! With enforced ACLs, the HTTP port shows the names of topics, groups and clients to other hosts only with a token. The
//! source address 127.0.0.2 stands for another host.

use crate::metrics::commit;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, Running};
use ringlog_tests::requests::record;
use socket2::{Domain, Socket, Type};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

const TOKEN: &str = "0123456789abcdef";
const TOPIC: &str = "secret-topic";
const GROUP: &str = "secret-group";

fn connect(address: &str) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
    socket.connect(&address.parse::<SocketAddr>().unwrap().into()).unwrap();
    socket.into()
}

/// The status and the body that another host gets.
pub fn get(address: &str, path: &str, token: Option<&str>) -> (u16, String) {
    let header = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    let (mut stream, mut response) = (connect(address), String::new());
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n{header}\r\n").as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

/// Runs a command whose one HTTP request comes from another host.
fn run_elsewhere(broker: &Broker, args: &[&str]) -> Ran {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let running = Running::start(&[args, &["--http", &proxy.local_addr().unwrap().to_string()]].concat());
    let mut accepted = None;
    eventually("the command connects", || {
        accepted = proxy.accept().ok();
        accepted.is_some()
    });
    let (mut command, mut request) = (accepted.unwrap().0, Vec::new());
    while !request.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        command.read_exact(&mut byte).unwrap();
        request.extend(byte);
    }
    let mut server = connect(&broker.http);
    server.write_all(&request).unwrap();
    io::copy(&mut server, &mut command).unwrap();
    running.end()
}

fn start(directory: &Path) -> Start {
    Start::new(&directory.join("data"))
        .shards(1)
        .set("offsets.topic.num.partitions", 1)
        .set("super.users", "User:ANONYMOUS")
}

/// Waits until this host sees the names on both routes.
fn use_names(broker: &Broker) {
    let mut client = broker.client();
    client.create_topic(TOPIC, 1, &[]);
    commit(&mut client, GROUP, TOPIC, &[(0, 0)]);
    eventually("the names are shown", || {
        assert_eq!(client.produce(TOPIC, 0, record(&vec![0; 500_000])).0, 0);
        broker.get("/metrics").1.contains(GROUP) && broker.get("/latency").1.contains(TOPIC)
    });
}

#[test]
fn enforced_acls_hide_names_from_other_hosts() {
    let directory = folder();
    let broker = start(directory.path()).ready();
    use_names(&broker);
    let body = |broker: &Broker, path| {
        // Prometheus may send its own token to every target.
        let (status, body) = get(&broker.http, path, Some(TOKEN));
        assert_eq!(status, 200, "{path}: {body}");
        body
    };
    assert!(body(&broker, "/metrics").contains(GROUP) && body(&broker, "/latency").contains("127.0.0.1"));

    let _ = broker.cli(&["acl", "mode", "enforce"]).done();
    eventually("the names are hidden", || !body(&broker, "/metrics").contains("secret"));
    let (metrics, latency) = (body(&broker, "/metrics"), body(&broker, "/latency"));
    assert!(metrics.contains("\nringlog_produce_bytes_total{") && metrics.ends_with("# EOF\n"), "{metrics}");
    assert!(latency.contains("Produce") && !latency.contains("secret") && !latency.contains("127.0.0.1"));
    assert_eq!(body(&broker, "/health/ready"), "ok\n");
    assert!(broker.get("/metrics").1.contains(GROUP));
    broker.wait_stderr("set ringlog.http.token.file", 1);
    broker.stop();

    // Only the metadata have the mode.
    for is_open in [false, true] {
        let broker = start(directory.path()).set("ringlog.http.allow.anonymous", is_open).ready();
        eventually("the topic has series", || broker.get("/metrics").1.contains(TOPIC));
        assert_eq!(body(&broker, "/metrics").contains(TOPIC), is_open);
        broker.stop();
    }
}

#[test]
fn the_token_shows_the_names() {
    let directory = folder();
    let [file, bundle] = ["token", "bundle"].map(|name| directory.path().join(name).display().to_string());
    let start =
        || start(directory.path()).set("ringlog.acl.mode", "enforce").set("ringlog.http.token.file", &file);
    crate::startup::refused(start(), "cannot read it");
    std::fs::write(&file, format!("{TOKEN}\n")).unwrap();
    let broker = start().ready();
    use_names(&broker);
    for path in ["/metrics", "/latency"] {
        let responses = [Some(TOKEN), None, Some(&TOKEN[1..])].map(|token| get(&broker.http, path, token));
        let found = responses.map(|(status, body)| (status, body.contains(TOPIC)));
        assert_eq!(found, [(200, true), (200, false), (401, false)], "{path}");
    }
    assert_eq!(get(&broker.http, "/health/synced", Some("wrong")).0, 200);

    let slowest = run_elsewhere(&broker, &["latency", "--slowest"]).done().out;
    assert!(slowest.contains("(hidden)") && !slowest.contains(TOPIC), "{slowest}");
    let slowest = run_elsewhere(&broker, &["latency", "--slowest", "--http-token-file", &file]).done().out;
    assert!(slowest.contains(TOPIC), "{slowest}");
    let args = ["debug", "bundle", "-b", &broker.address, "-o", &bundle, "--http-token-file", &file];
    let _ = run_elsewhere(&broker, &args).done();
    let metrics =
        Command::new("tar").args(["-xzOf", &bundle, "--wildcards", "*/metrics/*"]).output().unwrap();
    assert!(String::from_utf8(metrics.stdout).unwrap().contains(GROUP));

    // A new token needs no restart, and an empty file admits no one.
    for (token, status) in [("fedcba9876543210", 200), ("", 401)] {
        std::fs::write(&file, token).unwrap();
        assert_eq!([TOKEN, token].map(|it| get(&broker.http, "/metrics", Some(it)).0), [401, status]);
    }
    broker.stop();
}
