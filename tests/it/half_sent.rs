//! Clients that begin a request and do not go on, or slowly: what that costs the others, and when it ends.

use kafka_protocol::messages::{
    FetchRequest, HeartbeatRequest, MetadataRequest, ProduceRequest, metadata_request::MetadataRequestTopic,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::{Broker, Start, folder};
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{FETCH, PRODUCE, fetch, produce, produced, record, topic};
use std::io::{ErrorKind, Read};

const UNKNOWN_MEMBER: i16 = 25;
const METADATA: i16 = 8;

/// The beginning of a request of `bytes` bytes.
fn announce(api_key: i16, version: i16, bytes: usize) -> Vec<u8> {
    let mut head = (bytes as i32).to_be_bytes().to_vec();
    head.extend(api_key.to_be_bytes());
    head.extend(version.to_be_bytes());
    head
}

/// A connection on which a part of a request was sent, behind a fetch that waits for long.
fn half_sent(broker: &Broker, part: &[u8]) -> Client {
    let mut client = broker.client();
    client.send(&fetch(1_000_000, 1, &[("idle", 0, 0)]), FETCH);
    client.send_raw(part).unwrap();
    client
}

fn is_open(client: &Client) -> bool {
    client.stream.set_nonblocking(true).unwrap();
    let read = (&client.stream).read(&mut [0]);
    client.stream.set_nonblocking(false).unwrap();
    read.is_err_and(|e| e.kind() == ErrorKind::WouldBlock)
}

/// Waits until the broker has taken so many requests and what was sent before them on their connections.
fn wait_fetches(broker: &Broker, count: usize) {
    let mut client = broker.client();
    while broker.metric("ringlog_fetch_requests_total") < count as f64 {
        client.ping();
    }
}

/// All kinds of requests are answered, small ones and large ones.
fn others_go_on(broker: &Broker) {
    let (mut client, mut member) = (broker.client(), broker.client());
    member.find_coordinator("g");
    for round in 0..5 {
        client.ping();
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(StrBytes::from_static_str("g").into())
            .with_generation_id(1)
            .with_member_id(StrBytes::from_static_str("nobody"));
        assert_eq!(member.call(&heartbeat, 3).error_code, UNKNOWN_MEMBER);
        assert_eq!(client.produce("t", 0, record(&vec![round; 1000])).0, 0);
        assert_eq!(client.produce("t", 0, record(&vec![round; 1_000_000])).0, 0);
        assert_eq!(client.list_offset("t", 0, -2).0, 0);
        assert!(client.fetch("t", 0, 0).records.is_some_and(|records| !records.is_empty()));
    }
    let names =
        (0..40_000).map(|n| MetadataRequestTopic::default().with_name(Some(topic(&format!("n{n:09}")))));
    let request =
        MetadataRequest::default().with_topics(Some(names.collect())).with_allow_auto_topic_creation(false);
    assert_eq!(client.call(&request, METADATA).topics.len(), 40_000);
}

#[test]
fn announcers_of_the_largest_requests_hold_up_nobody() {
    const LARGEST: usize = 8 << 20;
    const LARGEST_PRODUCE: usize = 100 << 20;
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.create_topic("idle", 1, &[]);
    let stuck: Vec<Client> = (0..4)
        .map(|_| half_sent(&broker, &announce(3, METADATA, LARGEST)))
        .chain((0..4).map(|_| half_sent(&broker, &announce(0, PRODUCE, LARGEST_PRODUCE))))
        .chain((0..4).map(|_| half_sent(&broker, &announce(0, PRODUCE, LARGEST_PRODUCE / 2))))
        // Not even what it is for.
        .chain((0..4).map(|_| half_sent(&broker, &announce(0, PRODUCE, LARGEST_PRODUCE)[..3])))
        .collect();
    wait_fetches(&broker, stuck.len());
    others_go_on(&broker);
    drop(stuck);
    broker.stop();
}

/// One shard with little memory: a mebibyte of each kind.
fn tight(data: &std::path::Path) -> Start {
    let budgets = ["produce", "response", "peer", "request"];
    let start = Start::new(data).shards(1).set("ringlog.request.max.bytes", 1 << 20);
    budgets.iter().fold(start, |start, class| start.set(&format!("ringlog.budget.{class}.bytes"), 1 << 20))
}

#[test]
fn requests_sent_but_for_the_last_byte_give_way_to_others() {
    let data = folder();
    let broker = tight(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.create_topic("idle", 1, &[]);
    let requests = |bytes: &[u8]| bytes[..bytes.len() - 1].to_vec();
    let large = requests(&frame(&produce(-1, &[("t", 0, record(&[1; 300_000]))]), PRODUCE, 1));
    let stuck: Vec<Client> = (0..4).map(|_| half_sent(&broker, &large)).collect();
    wait_fetches(&broker, stuck.len());
    // What comes as a whole does not wait for them, and nobody makes them hurry.
    let mut small = broker.client();
    for _ in 0..20 {
        assert_eq!(small.produce("t", 0, record(b"small")).0, 0);
    }
    others_go_on(&broker);
    broker.wait_stderr("other requests wait for memory", 1);
    broker.stop();
}

#[test]
fn two_uploads_that_each_hold_what_the_other_one_needs_are_both_finished() {
    const PIECE: usize = 30_000;
    let data = folder();
    let broker = tight(data.path()).ready();
    broker.client().create_topic("t", 1, &[]);
    let request = frame(&produce(-1, &[("t", 0, record(&[1; 700_000]))]), PRODUCE, 1);
    let mut clients = [broker.client(), broker.client()];
    for piece in request.chunks(PIECE) {
        clients.iter_mut().for_each(|client| client.send_raw(piece).unwrap());
        // What was sent has been looked at.
        broker.client().ping();
    }
    let answers = clients.iter_mut().map(|client| client.receive::<ProduceRequest>(PRODUCE, 1));
    let mut offsets: Vec<_> = answers.flat_map(|answer| produced(&answer)).collect();
    offsets.sort_unstable();
    assert_eq!(offsets, [(0, 0), (0, 1)]);
    assert!(broker.metric("ringlog_budget_waits_total") > 0.0, "there was room for both at once");
    broker.stop();
}

#[test]
fn a_client_that_stops_in_mid_request_is_closed_with_a_line_whatever_it_waits_for() {
    let data = folder();
    let broker = Start::new(data.path()).set("ringlog.client.read.timeout.ms", 1500).ready();
    let mut client = broker.client();
    client.create_topic("idle", 1, &[]);
    let mut stuck = half_sent(&broker, &announce(3, METADATA, 1000));
    let mut waiting = half_sent(&broker, &[]);
    assert!(stuck.is_closed());
    broker.wait_stderr("in the middle of a request\" received_bytes=8 request_bytes=1004", 1);
    assert!(is_open(&waiting), "who waits for an answer may be silent");
    assert_eq!(client.produce("idle", 0, record(b"go")).0, 0);
    waiting.receive::<FetchRequest>(FETCH, 1);
    broker.stop();
}

#[test]
fn a_slow_and_steady_upload_is_not_idle() {
    let data = folder();
    let broker = Start::new(data.path()).set("connections.max.idle.ms", 1500).shards(1).ready();
    let mut other = broker.client();
    other.create_topic("t", 1, &[]);
    let request = frame(&produce(-1, &[("t", 0, record(&[1; 1_000_000]))]), PRODUCE, 1);
    let mut slow = broker.client();
    let mut sent = 8;
    slow.send_raw(&request[..sent]).unwrap();
    // A connection that is idle since then is closed before the last bytes are sent.
    let mut idle = broker.client();
    idle.ping();
    while is_open(&idle) {
        assert!(sent < request.len(), "a million answers take longer than the idle time");
        slow.send_raw(&request[sent..=sent]).unwrap();
        sent += 1;
        other.ping();
    }
    slow.send_raw(&request[sent..]).unwrap();
    assert_eq!(produced(&slow.receive::<ProduceRequest>(PRODUCE, 1)), [(0, 0)]);
    broker.stop();
}
