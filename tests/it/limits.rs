//! Limits: connections, idle time, request size, and each memory budget filled while work goes on.

use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest, FetchResponse, ProduceRequest};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::{Client, frame, read_frame};
use ringlog_tests::confine;
use ringlog_tests::requests::{
    FETCH, KEPT_FROM, LONG_MS, PRODUCE, Resource, batch, batches, fetch, fetched, produce, produced, record,
};
use ringlog_tests::rng::Rng;

/// Most memory that an idle connection may cost; it is a few KiB.
const IDLE_BYTES_MAX: u64 = 16 << 10;

fn bytes_of(response: &FetchResponse) -> usize {
    fetched(response).map(|(_, data)| data.records.as_ref().map_or(0, |records| records.len())).sum()
}

#[test]
fn connections_beyond_the_limit_are_closed() {
    let data = folder();
    let broker = Start::new(data.path()).set("max.connections", 5).ready();
    let mut clients: Vec<Client> = (0..5).map(|_| broker.client()).collect();
    clients.iter_mut().for_each(Client::ping);
    assert!(broker.client().is_closed());
    broker.wait_stderr("open file limit is reached client=127.0.0.1", 1);
    clients.iter_mut().for_each(Client::ping);
    // One leaves: there is room for another, once the broker has seen it.
    clients.pop();
    let ping = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    eventually("there is room after a client left", || {
        let mut client = broker.client();
        client.send_raw(&ping).is_ok() && !client.is_closed()
    });
    broker.stop();
}

#[test]
fn connections_of_one_address_beyond_the_limit_are_closed() {
    let data = folder();
    let broker = Start::new(data.path()).set("max.connections.per.ip", 3).ready();
    let mut clients: Vec<Client> = (0..3).map(|_| broker.client()).collect();
    clients.iter_mut().for_each(Client::ping);
    assert!(broker.client().is_closed());
    clients.iter_mut().for_each(Client::ping);
    broker.stop();
}

/// A new client, unless the broker closes its connection.
fn admitted(broker: &Broker) -> Option<Client> {
    let mut client = broker.client();
    client.send_raw(&frame(&ApiVersionsRequest::default(), 0, 0)).ok()?;
    client.read_frame().ok().map(|_| client)
}

#[test]
fn an_override_replaces_the_limit_of_its_host_and_few_refusals_are_logged() {
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    let data = folder();
    let start = Start::new(data.path()).set("max.connections.per.ip", 2);
    let broker = start.set(OVERRIDES, "127.0.0.2:1,127.0.0.1:5").ready();
    let mut clients: Vec<Client> = (0..50).filter_map(|_| admitted(&broker)).collect();
    assert_eq!((clients.len(), broker.metric("ringlog_connections_rejected_total")), (5, 45.0));
    broker.wait_stderr("rejecting client connection", 1);
    assert!(broker.stderr().matches("rejecting client connection").count() < 10);

    let mut admin = clients.remove(0);
    let mut set = |settings: &[_]| admin.alter(Resource::Broker, "1", settings);
    // Only the hosts of the overrides may connect.
    assert_eq!(set(&[("max.connections.per.ip", Some("0")), (OVERRIDES, Some("localhost:100"))]), 0);
    eventually("the name is resolved", || admitted(&broker).is_some());
    assert_ne!(set(&[(OVERRIDES, None)]), 0, "that would lock out every client");
    assert_eq!(set(&[("max.connections.per.ip", Some("100")), (OVERRIDES, Some("127.0.0.1:0"))]), 0);
    eventually("the host is blocked", || admitted(&broker).is_none());
    clients.iter_mut().for_each(Client::ping);
    broker.stop();
}

#[test]
fn connections_beyond_the_creation_rate_wait_and_are_all_served() {
    const RATE: u64 = 20;
    const CLIENTS: u64 = 3 * RATE;
    for name in ["max.connection.creation.rate", "listener.name.plaintext.max.connection.creation.rate"] {
        let data = folder();
        let broker = Start::new(data.path()).set("quota.window.num", 1).ready();
        assert_eq!(broker.client().alter(Resource::Broker, "1", &[(name, Some(&RATE.to_string()))]), 0);
        let began_ms = monotonic_ms();
        let mut clients: Vec<Client> = (0..CLIENTS).map(|_| broker.client()).collect();
        clients.iter_mut().for_each(Client::ping);
        // The burst is one second of the rate. A slow host only raises this bound.
        let allowed = RATE + RATE * (monotonic_ms() - began_ms + 1) / 1_000;
        assert!(CLIENTS <= allowed, "{name} allowed only {allowed} connections");
        broker.stop();
    }
}

#[test]
fn clients_leave_the_broker_the_files_that_it_needs() {
    const FILES: u64 = 2048;
    // Many shards need more than the least that storage gets.
    for (shards, clients_max) in [(1, 512), (16, 465)] {
        let data = folder();
        let mut start = Start::new(data.path()).shards(shards);
        confine::limit(start.command(), libc::RLIMIT_NOFILE, FILES);
        let broker = start.ready();
        let mut clients: Vec<Client> = (0..clients_max).map(|_| broker.client()).collect();
        clients.iter_mut().for_each(Client::ping);
        assert!(broker.client().is_closed());
        clients[0].create_topic("t", 4, &[]);
        assert_eq!(clients[0].produce("t", 3, record(b"x")), (0, 0));
        broker.stop();
    }
}

#[test]
fn an_idle_connection_is_closed_and_a_busy_one_is_not() {
    const IDLE_MS: u64 = 1500;
    let data = folder();
    let broker = Start::new(data.path()).set("connections.max.idle.ms", IDLE_MS).ready();
    let mut idle = broker.client();
    idle.ping();
    // This one is busy all the time, for its request waits.
    let mut waiting = broker.client();
    waiting.create_topic("t", 1, &[]);
    let id = waiting.send(&fetch(LONG_MS, 1, &[("t", 0, 0)]), FETCH);
    // This one is busy as long as this thread runs: that it is closed after a pause of ours says nothing, and it is
    // then another one's turn.
    let mut busy = broker.client();
    let mut pinged = ringlog_platform::clock::monotonic_ms();
    idle.stream.set_nonblocking(true).unwrap();
    let mut byte = [0];
    let closed = loop {
        let answered = ping(&mut busy);
        let now = ringlog_platform::clock::monotonic_ms();
        if !answered {
            assert!(now - pinged >= IDLE_MS, "closed {} ms after it was pinged", now - pinged);
            busy = broker.client();
        }
        pinged = now;
        match std::io::Read::read(&mut idle.stream, &mut byte) {
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {}
            other => break other.is_ok_and(|n| n == 0),
        }
    };
    assert!(closed, "the idle connection ended otherwise");
    assert_eq!(broker.client().produce("t", 0, record(b"wake")), (0, 0));
    let response = waiting.receive::<FetchRequest>(FETCH, id);
    assert!(bytes_of(&response) > 0, "a request that waits keeps its connection");
    broker.stop();
}

/// Whether the connection was still open and answered.
fn ping(client: &mut Client) -> bool {
    let request = frame(&ApiVersionsRequest::default(), 0, 1);
    client.send_raw(&request).is_ok() && read_frame(&mut client.stream).is_ok()
}

#[test]
fn requests_up_to_the_limit_are_taken_and_larger_ones_close_the_connection() {
    let data = folder();
    let start = Start::new(data.path()).set("socket.request.max.bytes", 3 << 20);
    let broker = start.set("message.max.bytes", 4 << 20).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(&vec![1; (3 << 20) - 1000])), (0, 0));
    let _ = client.send_raw(&[&((3i32 << 20) + 1).to_be_bytes()[..], &[0, 0, 0, 12, 0, 0, 0, 1]].concat());
    assert!(client.is_closed());
    broker.stop();
}

#[test]
fn a_thousand_idle_connections_cost_little() {
    const STEPS: usize = 10;
    const STEP_CONNECTIONS: u64 = 100;
    let data = folder();
    let mut start = Start::new(data.path());
    // With huge pages, resident memory grows by 2 MiB at a time, however little of it is used.
    start.command().env("MIMALLOC_ALLOW_THP", "0");
    let broker = start.ready();
    let mut clients = Vec::new();
    let mut costs = [0; STEPS];
    for cost in &mut costs {
        let before = broker.resident_bytes();
        for _ in 0..STEP_CONNECTIONS {
            let mut client = broker.client();
            client.ping();
            clients.push(client);
        }
        *cost = broker.resident_bytes().saturating_sub(before) / STEP_CONNECTIONS;
    }
    println!("bytes per idle connection: {costs:?}");
    // The median leaves out the steps in which the new broker allocates or frees memory for other work.
    costs.sort_unstable();
    assert!(costs[STEPS / 2] < IDLE_BYTES_MAX);
    clients.iter_mut().for_each(Client::ping);
    broker.stop();
}

/// A broker with every budget at its smallest.
fn tight(data: &std::path::Path) -> Start {
    let budgets = ["produce", "response", "peer", "request"];
    let start = Start::new(data).set("ringlog.memory.bytes", 16 << 20);
    let start = start.set("ringlog.request.max.bytes", 1 << 20);
    budgets.iter().fold(start, |start, class| start.set(&format!("ringlog.budget.{class}.bytes"), 1 << 20))
}

#[test]
fn produce_beyond_the_budget_gets_through() {
    const CONNECTIONS: usize = 6;
    const REQUESTS: usize = 12;
    let data = folder();
    let broker = tight(data.path()).set("message.max.bytes", 8 << 20).ready();
    let mut client = broker.client();
    client.create_topic("t", 4, &[]);
    // Each request is close to the budget or over it; all are sent before an answer is read.
    let value = vec![3u8; 900_000];
    let threads: Vec<_> = (0..CONNECTIONS)
        .map(|number| {
            let mut client = broker.client();
            let value = value.clone();
            std::thread::spawn(move || {
                let mut reader = Client::over(client.stream.try_clone().unwrap());
                let sender = std::thread::spawn(move || {
                    for request in 0..REQUESTS {
                        let big = if request == 5 { value.repeat(3) } else { value.clone() };
                        let partition = ((number + request) % 4) as i32;
                        client.send(&produce(-1, &[("t", partition, record(&big))]), PRODUCE);
                    }
                });
                for id in 1..=REQUESTS as i32 {
                    let response = reader.receive::<ProduceRequest>(PRODUCE, id);
                    assert_eq!(produced(&response)[0].0, 0);
                }
                sender.join().unwrap();
            })
        })
        .collect();
    // Small requests of other kinds go on meanwhile.
    for _ in 0..50 {
        client.ping();
        assert_eq!(client.list_offset("t", 0, -2), (0, -1, 0));
    }
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    let total: i64 = (0..4).map(|p| client.list_offset("t", p, -1).2).sum();
    assert_eq!(total, (CONNECTIONS * REQUESTS) as i64);
    broker.stop();
}

/// Receives a fetch of four partitions and compares what it brought with what was sent. That is one batch at least,
/// however little memory there is.
fn read_as_sent(client: &mut Client, id: i32, sent: &[bytes::Bytes]) {
    let response = client.receive::<FetchRequest>(FETCH, id);
    assert_eq!(fetched(&response).count(), 4);
    let mut compared = 0;
    for (_, data) in fetched(&response) {
        let found = batches(data.records.clone().unwrap_or_default());
        let Some(first) = found.first() else { continue };
        let expected = &sent[data.partition_index as usize];
        assert!(first.bytes[KEPT_FROM..] == expected[KEPT_FROM..]);
        compared += 1;
    }
    assert!(compared > 0, "a consumer got nothing where there is something");
}

#[test]
fn slow_consumers_that_fill_the_budget_do_not_stop_others() {
    const SLOW: usize = 8;
    let data = folder();
    let broker = tight(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 4, &[]);
    let mut rng = Rng::from_env("budgets");
    let sent: Vec<_> = (0..40).map(|_| record(&rng.bytes(500_000))).collect();
    for (n, batch) in sent.iter().enumerate() {
        assert_eq!(client.produce("t", (n % 4) as i32, batch.clone()).0, 0);
    }
    let parts: Vec<_> = (0..4).map(|p| ("t", p, 0)).collect();
    let mut slow: Vec<(Client, Vec<i32>)> = (0..SLOW)
        .map(|_| {
            let mut client = broker.client();
            let ids = (0..32).map(|_| client.send(&fetch(100, 1, &parts), FETCH)).collect();
            (client, ids)
        })
        .collect();
    // They read nothing yet; produce and small requests go on.
    for _ in 0..20 {
        client.ping();
        assert_eq!(client.produce("t", 0, batch(&[b"on"], 0, None)).0, 0);
    }
    // Each reads for itself: what one holds may be what another one waits for.
    std::thread::scope(|scope| {
        for (client, ids) in &mut slow {
            scope.spawn(|| ids.iter().for_each(|id| read_as_sent(client, *id, &sent)));
        }
    });
    for partition in 0..4 {
        client.read_all("t", partition, 0);
    }
    broker.stop();
}

#[test]
fn fetches_behind_a_long_poll_of_their_own_hold_no_memory() {
    const BEHIND: usize = 40;
    let data = folder();
    let broker = tight(data.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("full", 1, &[]);
    client.create_topic("idle", 1, &[]);
    for _ in 0..2 {
        assert_eq!(client.produce("full", 0, record(&[5; 500_000])).0, 0);
    }
    // A long poll, and behind it more than the class of responses holds.
    let mut greedy = broker.client();
    let mut ids = vec![greedy.send(&fetch(LONG_MS, 1, &[("idle", 0, 0)]), FETCH)];
    ids.extend((0..BEHIND).map(|_| greedy.send(&fetch(0, 1, &[("full", 0, 0)]), FETCH)));
    while broker.metric("ringlog_fetch_requests_total") < ids.len() as f64 {
        client.ping();
    }
    assert!(client.fetch("full", 0, 0).records.is_some_and(|records| records.len() > 500_000));
    greedy.stream.set_nonblocking(true).unwrap();
    let early = std::io::Read::read(&mut greedy.stream, &mut [0]);
    assert!(early.is_err_and(|e| e.kind() == std::io::ErrorKind::WouldBlock), "the long poll is still on");
    greedy.stream.set_nonblocking(false).unwrap();
    assert_eq!(client.produce("idle", 0, record(b"go")).0, 0);
    for id in ids {
        let response = greedy.receive::<FetchRequest>(FETCH, id);
        assert!(fetched(&response).all(|(_, data)| data.error_code == 0));
    }
    broker.stop();
}

#[test]
fn what_is_read_from_files_is_charged_before_there_is_memory_for_it() {
    const CLIENTS: usize = 24;
    const GROWTH_MAX: u64 = 256 << 20;
    const READ_BY_EACH: usize = 25 << 20;
    let data = folder();
    // One answer may take half of it: all that a client asks for.
    let broker = tight(data.path()).shards(1).set("ringlog.budget.response.bytes", 100 << 20).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    // More than stays in memory, in segments that are not sealed.
    for n in 0..80 {
        assert_eq!(client.produce("t", n % 2, record(&[n as u8; 900_000])).0, 0);
    }
    let before = broker.resident_bytes_max();
    let mut request = fetch(0, 1, &[("t", 0, 0), ("t", 1, 0)]).with_max_bytes(50 << 20);
    request.topics[0].partitions.iter_mut().for_each(|p| p.partition_max_bytes = 25 << 20);
    let threads: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let (mut client, request) = (broker.client(), request.clone());
            std::thread::spawn(move || {
                // Answers are small as long as the last commits are being written.
                let mut read = 0;
                while read < READ_BY_EACH {
                    read += bytes_of(&client.call(&request, FETCH));
                }
                read
            })
        })
        .collect();
    let read: usize = threads.into_iter().map(|thread| thread.join().unwrap()).sum();
    let grown = broker.resident_bytes_max() - before;
    assert!(grown < GROWTH_MAX, "{grown} bytes more were in use to read {read} bytes");
    assert!(read as u64 > 2 * GROWTH_MAX, "they read {read} bytes, too few to tell");
    broker.stop();
}

#[test]
fn a_metadata_request_that_takes_most_of_its_class_gets_through() {
    let data = folder();
    let broker = tight(data.path()).shards(1).ready();
    // The request for 50,000 names takes most of the class, and its answer is over it.
    let names = (0..50_000).map(|n| format!("name-{n:06}"));
    let topics = names.map(|name| {
        kafka_protocol::messages::metadata_request::MetadataRequestTopic::default()
            .with_name(Some(ringlog_tests::requests::topic(&name)))
    });
    let request = kafka_protocol::messages::MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false);
    let bytes = ringlog_tests::client::frame(&request, 8, 1);
    let mut half = broker.client();
    half.send_raw(&bytes[..bytes.len() / 2]).unwrap();
    // While it is under way, small requests are answered.
    broker.client().ping();
    half.send_raw(&bytes[bytes.len() / 2..]).unwrap();
    let response = half.receive::<kafka_protocol::messages::MetadataRequest>(8, 1);
    assert_eq!(response.topics.len(), 50_000);
    broker.stop();
}

#[test]
fn a_segment_that_is_read_twice_is_opened_once() {
    const PARTITIONS: i32 = 4;
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS, &[]);
    (0..PARTITIONS).for_each(|index| assert_eq!(client.produce("t", index, record(&[7; 9_000])), (0, 0)));
    broker.stop();

    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    let opens = [(); 2].map(|()| {
        (0..PARTITIONS).for_each(|index| assert_eq!(client.read_all("t", index, 0).len(), 1));
        broker.metric("ringlog_directory_segment_opens_total") as i32
    });
    assert_eq!(opens, [PARTITIONS; 2]);
    broker.stop();
}
