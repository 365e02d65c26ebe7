//! Addresses, timeouts, signals and sockets as Kafka treats them. Strings are tested in `tests/clients`.

use crate::cluster::commit;
use crate::replication::{replicated, whole};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeQuorumRequest, FindCoordinatorRequest, MetadataRequest,
    OffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::{Cluster, SHARDS};
use ringlog_tests::requests::{PRODUCE, batch, is_coordinator_coming, produce, produced, record, topic};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;

const REQUEST_TIMED_OUT: i16 = 7;
const OFFSET_METADATA_TOO_LARGE: i16 = 12;
const INVALID_TIMESTAMP: i16 = 32;
/// The broker's own address in IPv6 form. Unlike `[::1]`, it also works in a container that has no IPv6 address.
const IPV6: &str = "[::ffff:127.0.0.1]:0";

#[test]
fn an_ipv6_host_is_sent_without_brackets() {
    let data = folder();
    let addresses = ["--advertise", IPV6, "--peer-listen", "127.0.0.1:0", "--peer-advertise", IPV6];
    let broker = Start::new(data.path()).args(&addresses).set("offsets.topic.num.partitions", 1).ready();
    let mut client = broker.client();
    client.find_coordinator("g");
    let group = StrBytes::from_static_str("g");
    let log = TopicData::default().with_topic_name(topic("__cluster_metadata"));
    let quorum = DescribeQuorumRequest::default()
        .with_topics(vec![log.with_partitions(vec![PartitionData::default()])]);
    let one = FindCoordinatorRequest::default().with_key(group.clone());
    let many = FindCoordinatorRequest::default().with_coordinator_keys(vec![group]);
    let hosts = [
        client.call(&MetadataRequest::default(), 12).brokers.remove(0).host,
        client.call(&DescribeClusterRequest::default(), 0).brokers.remove(0).host,
        client.call(&one, 3).host,
        client.call(&many, 4).coordinators.remove(0).host,
        client.call(&quorum, 2).nodes.remove(0).listeners.remove(0).host,
    ];
    assert_eq!(hosts.each_ref().map(StrBytes::as_str), ["::ffff:127.0.0.1"; 5]);
    broker.stop();
}

#[test]
fn the_command_line_follows_a_bare_ipv6_host() {
    let data = folder();
    let start = Start::new(data.path()).args(&["--advertise", IPV6]);
    let broker =
        start.set("offsets.topic.num.partitions", 1).set("group.initial.rebalance.delay.ms", 0).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(b"over IPv6")), (0, 0));
    let consumed = broker.cli(&["consume", "t", "--group", "g", "--count", "1"]).done();
    assert_eq!(consumed.out, "over IPv6\n");
    let status = broker.cli(&["cluster", "status"]).done();
    assert!(status.out.contains("[::ffff:127.0.0.1]:"), "{}", status.out);
    broker.stop();
}

#[test]
fn an_advertised_address_that_nobody_can_use_is_refused() {
    let data = folder();
    let long = format!("{}:9092", "a".repeat(254));
    for (address, cause) in [
        ("0.0.0.0:9092", "wildcard"),
        ("0:9092", "wildcard"),
        ("[::]:9092", "wildcard"),
        ("[::ffff:0.0.0.0]:9092", "wildcard"),
        ("224.0.0.1:9092", "multicast"),
        ("255.255.255.255:9092", "broadcast"),
        ("[localhost]:9092", "only for an IPv6 address"),
        ("127.0.0.256:9092", "not a valid IPv4 address"),
        ("$(POD_NAME).svc:9092", "nor a host name"),
        (".svc:9092", "nor a host name"),
        ("two words:9092", "nor a host name"),
        (&long, "nor a host name"),
    ] {
        let (code, errors) = Start::new(data.path()).args(&["--advertise", address]).refused();
        assert_eq!(code, Some(2), "{address}: {errors}");
        assert!(errors.contains(cause) && errors.contains("--advertise HOST:PORT"), "{address}: {errors}");
    }
    let peers = ["--peer-listen", "127.0.0.1:0", "--peer-advertise", "0.0.0.0:0"];
    let (code, errors) = Start::new(data.path()).args(&peers).refused();
    assert!(code == Some(2) && errors.contains("--peer-advertise HOST:PORT"), "{errors}");
    // It may resolve only where the clients are.
    Start::new(data.path()).args(&["--advertise", "kafka_0.ring-log.invalid.:9092"]).ready().stop();
}

#[test]
fn a_produce_timeout_bounds_only_the_wait_for_followers() {
    const REQUESTS: usize = 20;
    // A stopped follower stays in the ISR.
    let cluster =
        Cluster::start_with(3, &["replica.lag.time.max.ms=600000", "broker.session.timeout.ms=600000"]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    // Connections are spread over the shards: one is on the partition's shard, and the other is not.
    let mut clients: [Client; SHARDS] = std::array::from_fn(|_| cluster.client(leader));
    let send = |client: &mut Client, acks: i16, timeout_ms: i32| {
        let request = produce(acks, &[("t", 0, record(b"x"))]).with_timeout_ms(timeout_ms);
        produced(&client.call(&request, PRODUCE))[0].0
    };
    eventually("the partition takes records", || send(&mut clients[0], -1, 30_000) == 0);
    let follower = cluster.broker(leader % 3 + 1);
    follower.signal("STOP");
    for client in &mut clients {
        for timeout_ms in [-1, 0, 1] {
            assert_eq!(send(client, -1, timeout_ms), REQUEST_TIMED_OUT, "{timeout_ms} ms");
            (0..REQUESTS).for_each(|_| assert_eq!(send(client, 1, timeout_ms), 0, "{timeout_ms} ms"));
        }
    }
    follower.signal("CONT");
    assert_eq!(send(&mut clients[0], -1, 30_000), 0);
}

/// Commits offsets of the topic `t` and returns the error of the first.
fn commit_error(client: &mut Client, request: &OffsetCommitRequest) -> i16 {
    let mut error = 0;
    eventually("the coordinator has loaded", || {
        error = client.call(request, 8).topics[0].partitions[0].error_code;
        !is_coordinator_coming(error)
    });
    error
}

#[test]
fn limits_for_producers_do_not_apply_to_offset_commits() {
    const PARTITIONS: i32 = 50;
    let data = folder();
    let broker = Start::new(data.path())
        .set("log.message.timestamp.before.max.ms", 0)
        .set("log.message.timestamp.after.max.ms", 0)
        .set("message.max.bytes", 1000)
        // Recompression is done on another thread, so time passes between a record's timestamp and its check.
        .set("compression.type", "gzip")
        .set("offsets.topic.num.partitions", 1)
        .ready();
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS, &[]);
    assert_eq!(client.produce("t", 0, batch(&[b"old"], 1, None)).0, INVALID_TIMESTAMP);
    client.find_coordinator("g");
    let metadata = StrBytes::from_string("m".repeat(4000));
    let part = OffsetCommitRequestPartition::default().with_committed_metadata(Some(metadata));
    let mut request = commit("g", 0);
    request.topics[0].partitions =
        (0..PARTITIONS).map(|index| part.clone().with_partition_index(index)).collect();
    for _ in 0..100 {
        assert_eq!(commit_error(&mut client, &request), 0);
    }
    broker.stop();
}

#[test]
fn metadata_whose_replacement_characters_do_not_fit_is_not_stored_in_part() {
    let data = folder();
    let start = Start::new(data.path()).set("offset.metadata.max.bytes", 32_767);
    let broker = start.set("offsets.topic.num.partitions", 1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator("g");
    assert_eq!(commit_error(&mut client, &commit("g", 0)), 0);
    for (length, error) in [(10_000, 0), (11_000, OFFSET_METADATA_TOO_LARGE)] {
        let mut request = commit("g", 1);
        request.topics[0].partitions[0].committed_metadata = Some(StrBytes::from_string("~".repeat(length)));
        let mut frame = ringlog_tests::client::frame(&request, 7, 1);
        // The metadata is the last field in this version.
        frame.iter_mut().rev().take(length).for_each(|byte| *byte = 0xff);
        client.send_raw(&frame).unwrap();
        assert_eq!(client.receive::<OffsetCommitRequest>(7, 1).topics[0].partitions[0].error_code, error);
    }
    broker.stop();
}

/// Starts a broker through `env`, which sets what SIGHUP does whatever the test's own process has inherited.
fn start_with_hangup(directory: &std::path::Path, disposition: &str) -> Broker {
    let script = directory.join("ringlog");
    let binary = ringlog_tests::broker::binary().display();
    // Written by another process: a file that this one has open for writing while it forks cannot be executed.
    let text = format!("#!/bin/sh\nexec env --{disposition}-signal=HUP '{binary}' \"$@\"\n");
    let mut write = std::process::Command::new("sh");
    assert!(
        write.args(["-c", "printf %s \"$1\" > \"$0\""]).arg(&script).arg(text).status().unwrap().success()
    );
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    Start::with_binary(&script, &directory.join("data")).ready()
}

#[test]
fn sighup_is_a_graceful_stop() {
    let directory = folder();
    let mut broker = start_with_hangup(directory.path(), "default");
    broker.signal("HUP");
    assert_eq!(broker.wait().code(), Some(0), "{}", broker.stderr());
}

#[test]
fn sighup_stays_ignored_under_nohup() {
    let directory = folder();
    let broker = start_with_hangup(directory.path(), "ignore");
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    assert_eq!(u128::from_str_radix(ignored.trim(), 16).unwrap() & 1, 1, "{status}");
    broker.signal("HUP");
    broker.client().ping();
    broker.stop();
}

#[test]
fn client_sockets_have_tcp_keepalive() {
    /// The kind of a socket's pending timer in `/proc/net/tcp`.
    const KEEPALIVE_TIMER: &str = "02:";
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.ping();
    let port = |address: SocketAddr| format!(":{:04X}", address.port());
    let (local, remote) =
        (port(client.stream.peer_addr().unwrap()), port(client.stream.local_addr().unwrap()));
    // The retransmission timer is shown until the response is acknowledged.
    eventually("the broker's socket has a keepalive timer", || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).any(|fields| {
            fields[1].ends_with(&local)
                && fields[2].ends_with(&remote)
                && fields[5].starts_with(KEEPALIVE_TIMER)
        })
    });
    broker.stop();
}

/// The content type and the body of `/metrics`.
fn scrape(broker: &Broker, accept: &str) -> (String, String) {
    let mut stream = TcpStream::connect(&broker.http).unwrap();
    stream
        .write_all(format!("GET /metrics HTTP/1.1\r\nhost: x\r\naccept: {accept}\r\n\r\n").as_bytes())
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.lines().find_map(|line| line.strip_prefix("content-type: ")).unwrap().to_owned(), body.to_owned())
}

#[test]
fn metrics_come_in_the_format_that_is_accepted() {
    const OPEN: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    const PLAIN: &str = "text/plain; version=0.0.4; charset=utf-8";
    let data = folder();
    let broker = Start::new(data.path()).ready();
    for (accept, expected) in [
        ("*/*", OPEN),
        ("application/json", OPEN),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2", OPEN),
        ("text/plain;q=0", OPEN),
        ("text/plain;version=0.0.4", PLAIN),
        ("Text/Plain, */*", PLAIN),
        ("application/vnd.google.protobuf;q=0.7, text/*; q=0.3", PLAIN),
        ("application/openmetrics-text;q=0, */*", PLAIN),
    ] {
        assert_eq!(scrape(&broker, accept).0, expected, "{accept}");
    }
    let (open, plain) = (scrape(&broker, OPEN).1, scrape(&broker, PLAIN).1);
    let series = |text: &str| -> Vec<String> {
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        samples.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect()
    };
    assert_eq!(series(&plain), series(&open));
    for expected in [
        "# HELP ringlog_produce_requests_total Produce requests.\n# TYPE ringlog_produce_requests_total counter\n",
        "# TYPE ringlog_build_info gauge\n",
        "# TYPE ringlog_connections gauge\n",
    ] {
        assert!(plain.contains(expected), "{expected} is missing in\n{plain}");
    }
    assert!(!plain.contains("# EOF"));
    broker.stop();
}
