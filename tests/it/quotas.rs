//! Client quotas hold: for `acks=0`, over several shards, across reconnects and with random client ids.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{
    FETCH, LONG_MS, PRODUCE, batches, create_topic, fetch, fetched, produce, produced, record, topic,
};

const THROTTLING_QUOTA_EXCEEDED: i16 = 89;
const USER: (&str, Option<&str>) = ("user", Some("ANONYMOUS"));
const EVERY_CLIENT_ID: (&str, Option<&str>) = ("client-id", None);
/// Longer than any test.
const FOREVER_MS: i32 = 600_000;

/// Sets or removes a quota, on a new connection.
fn set_quota(
    broker: &Broker,
    (kind, name): (&'static str, Option<&'static str>),
    key: &'static str,
    value: Option<f64>,
) {
    let entity =
        EntityData::default().with_entity_type(kind.into()).with_entity_name(name.map(StrBytes::from));
    let change =
        OpData::default().with_key(key.into()).with_value(value.unwrap_or(0.0)).with_remove(value.is_none());
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change]);
    let response = broker.client().call(&AlterClientQuotasRequest::default().with_entries(vec![entry]), 1);
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

/// A frame with correlation id 1 and another client id than the test client's.
fn with_client_id(frame: &[u8], client_id: &str) -> Vec<u8> {
    let rest = &frame[14 + usize::from(frame[13])..];
    let length = (10 + client_id.len() + rest.len()) as u32;
    let id_length = (client_id.len() as u16).to_be_bytes();
    [&length.to_be_bytes(), &frame[4..12], &id_length, client_id.as_bytes(), rest].concat()
}

fn end_offset(client: &mut Client, partition: i32) -> i64 {
    client.list_offset("t", partition, -1).2
}

#[test]
fn one_quota_holds_for_acks_0_on_all_shards() {
    const RATE: u64 = 2_000_000;
    const BYTES: usize = 20_000;
    const REQUESTS: usize = 20;
    let data = folder();
    let broker = Start::new(data.path()).shards(2).set("quota.window.num", 1).ready();
    broker.client().create_topic("t", 4, &[]);
    set_quota(&broker, USER, "producer_byte_rate", Some(RATE as f64));
    let (clients, began_ms) = ([(); 4].map(|()| broker.client()), monotonic_ms());
    std::thread::scope(|scope| {
        for (partition, mut client) in (0..).zip(clients) {
            scope.spawn(move || {
                let request = produce(0, &[("t", partition, record(&[7; BYTES]))]);
                (0..REQUESTS).for_each(|_| _ = client.send(&request, PRODUCE));
                eventually("all records are appended", || {
                    end_offset(&mut client, partition) == REQUESTS as i64
                });
            });
        }
    });
    // A window of one sample allows no burst, except for one request per connection and sample.
    let elapsed_ms = monotonic_ms() - began_ms + 1;
    let allowed = RATE * elapsed_ms / 1_000 + elapsed_ms.div_ceil(1_000) * 4 * BYTES as u64;
    assert!((4 * REQUESTS * BYTES) as u64 <= allowed, "only {allowed} bytes were allowed");
    broker.stop();
}

fn batch_count(response: &FetchResponse) -> usize {
    fetched(response).map(|(_, data)| batches(data.records.clone().unwrap_or_default()).len()).sum()
}

#[test]
fn a_client_whose_average_is_below_its_quota_is_not_slowed() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        set_quota(&broker, USER, key, Some(10_000.0));
    }
    // Nine seconds of the quota at once.
    for _ in 0..9 {
        client.call(&produce(-1, &[("t", 0, record(&[7; 10_000]))]), PRODUCE);
    }
    let response = client.call(&fetch(0, 1, &[("t", 0, 0)]), FETCH);
    assert_eq!((batch_count(&response), response.throttle_time_ms), (9, 0));
    assert_eq!(broker.metric("ringlog_throttle_seconds_total"), 0.0);
    broker.stop();
}

#[test]
fn the_window_settings_decide_how_much_clients_may_use_at_once() {
    let data = folder();
    let mut start = Start::new(data.path());
    for prefix in ["quota.window", "controller.quota.window"] {
        start = start.set(&format!("{prefix}.num"), 3).set(&format!("{prefix}.size.seconds"), 1_000);
    }
    let broker = start.ready();
    set_quota(&broker, USER, "controller_mutation_rate", Some(0.001));
    let codes =
        ["t", "u", "v"].map(|name| broker.client().call(&create_topic(name, 2, &[]), 7).topics[0].error_code);
    assert_eq!(codes, [0, 0, THROTTLING_QUOTA_EXCEEDED]);

    // Each batch takes 450 s of a quota, and 2,000 s are available.
    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        set_quota(&broker, USER, key, Some(100.0));
    }
    let (mut producer, request) = (broker.client(), produce(-1, &[("t", 0, record(&[7; 45_000]))]));
    for is_throttled in [false, false, false, false, true] {
        assert_eq!(producer.call(&request, PRODUCE).throttle_time_ms > 0, is_throttled);
    }
    // The second fetch begins while the first still waits for its minimum, and the quota is unused.
    let mut consumer = broker.client();
    let requests = [fetch(100, 1 << 20, &[("t", 0, 1)]), fetch(0, 1, &[("t", 0, 0)])];
    consumer.send_raw(&requests.map(|request| frame(&request, FETCH, 1)).concat()).unwrap();
    for expected in [(4, false), (1, true)] {
        let response = consumer.receive::<FetchRequest>(FETCH, 1);
        assert_eq!((batch_count(&response), response.throttle_time_ms > 0), expected);
    }
    broker.stop();
}

#[test]
fn reconnecting_does_not_escape_a_throttle_but_removing_the_quota_ends_it() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut admin = broker.client();
    admin.create_topic("t", 1, &[]);
    set_quota(&broker, USER, "producer_byte_rate", Some(100.0));
    let request = |bytes| produce(-1, &[("t", 0, record(&vec![7; bytes]))]);
    let mut first = broker.client();
    let response = first.call(&request(100_000), PRODUCE);
    assert_eq!(produced(&response), [(0, 0)]);
    assert!((FOREVER_MS..1_010_000).contains(&response.throttle_time_ms), "{response:?}");
    first.send_raw(&frame(&request(1), PRODUCE, 1)).unwrap();

    // A whole frame, the start of one, and only as much of a header as names the API.
    let frame = frame(&request(1_000), PRODUCE, 1);
    let mut waiting = vec![first];
    for sent in [frame.len(), 100, 6] {
        let (mut client, throttled_s) = (broker.client(), broker.metric("ringlog_throttle_seconds_total"));
        client.send_raw(&frame[..sent]).unwrap();
        eventually("the connection is throttled", || {
            broker.metric("ringlog_throttle_seconds_total") > throttled_s
        });
        client.send_raw(&frame[sent..]).unwrap();
        waiting.push(client);
    }
    assert_eq!(end_offset(&mut admin, 0), 1, "other requests of the user do not wait");
    eventually("no waiting request holds memory", || broker.metric("ringlog_budget_produce_bytes") == 0.0);

    set_quota(&broker, USER, "producer_byte_rate", None);
    for mut client in waiting {
        let response = client.receive::<ProduceRequest>(PRODUCE, 1);
        assert_eq!((produced(&response)[0].0, response.throttle_time_ms), (0, 0));
    }
    assert_eq!(end_offset(&mut admin, 0), 5);
    broker.stop();
}

#[test]
fn a_consumer_gets_small_responses_and_its_throttle_time() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    set_quota(&broker, USER, "consumer_byte_rate", Some(10.0));
    (0..3).for_each(|offset| assert_eq!(client.produce("t", 0, record(&[7; 10_000])), (0, offset)));
    assert_eq!(
        client.call(&fetch(0, 0, &[("t", 0, 3)]), FETCH).throttle_time_ms,
        0,
        "an empty fetch is free"
    );
    let response = client.call(&fetch(0, 1, &[("t", 0, 0)]), FETCH);
    let records = fetched(&response).next().unwrap().1.records.clone().unwrap();
    assert_eq!(batches(records).len(), 1);
    assert!(response.throttle_time_ms > FOREVER_MS, "{}", response.throttle_time_ms);
    // The throttled connection does not hold up the stop.
    broker.stop();
}

#[test]
fn request_time_throttles_any_api_for_at_most_a_second() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    set_quota(&broker, USER, "request_percentage", Some(0.000_01));
    let mut throttle_ms = 0;
    eventually("a response has a throttle time", || {
        throttle_ms = broker.client().call(&MetadataRequest::default(), 9).throttle_time_ms;
        throttle_ms > 0
    });
    assert!(throttle_ms <= 1_000, "{throttle_ms}");
    broker.stop();
}

#[test]
fn partition_mutations_beyond_the_quota_are_refused() {
    let data = folder();
    let broker = Start::new(data.path()).set("auto.create.topics.enable", true).ready();
    set_quota(&broker, USER, "controller_mutation_rate", Some(0.001));
    let mut client = broker.client();
    assert_eq!(client.call(&create_topic("a", 9, &[]).with_validate_only(true), 7).topics[0].error_code, 0);
    assert_ne!(client.call(&create_topic("not a name", 9, &[]), 7).topics[0].error_code, 0);
    let mut request = create_topic("a", 2, &[]);
    request.topics.extend(create_topic("b", 1, &[]).topics);
    let response = client.call(&request, 7);
    let codes: Vec<_> = response.topics.iter().map(|topic| (topic.name.as_str(), topic.error_code)).collect();
    assert_eq!(codes, [("a", 0), ("b", THROTTLING_QUOTA_EXCEEDED)]);
    assert!(response.throttle_time_ms > FOREVER_MS);

    let more = CreatePartitionsTopic::default().with_name(topic("a")).with_count(3).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![more]).with_timeout_ms(LONG_MS);
    assert_eq!(broker.client().call(&request, 3).results[0].error_code, THROTTLING_QUOTA_EXCEEDED);
    assert_eq!(broker.client().delete_topic("a"), THROTTLING_QUOTA_EXCEEDED);
    let wanted = MetadataRequestTopic::default().with_name(Some(topic("c")));
    broker.client().call(&MetadataRequest::default().with_topics(Some(vec![wanted])), 9);
    let topics = broker.client().call(&MetadataRequest::default().with_topics(None), 9).topics;
    let sizes: Vec<_> = topics.iter().map(|topic| (topic.name.clone(), topic.partitions.len())).collect();
    assert_eq!(sizes, [(Some(topic("a")), 2)]);

    // A version without the error code is served, and throttled afterwards.
    set_quota(&broker, USER, "controller_mutation_rate", Some(0.002));
    let mut request = create_topic("d", 2, &[]);
    request.topics.extend(create_topic("e", 1, &[]).topics);
    let response = broker.client().call(&request, 5);
    assert!(response.topics.iter().all(|topic| topic.error_code == 0));
    assert!(response.throttle_time_ms > FOREVER_MS);
    broker.stop();
}

#[test]
fn each_client_id_has_its_own_bucket_and_random_ones_are_not_kept() {
    const ID_BYTES: usize = 30_000;
    const IDS: usize = 2_000;
    let data = folder();
    let broker = Start::new(data.path()).ready();
    broker.client().create_topic("t", 1, &[]);
    set_quota(&broker, EVERY_CLIENT_ID, "producer_byte_rate", Some(100.0));
    let request = frame(&produce(-1, &[("t", 0, record(&[7; 100_000]))]), PRODUCE, 1);
    for client_id in ["a", "b"] {
        let mut client = broker.client();
        client.send_raw(&with_client_id(&request, client_id)).unwrap();
        assert!(client.receive::<ProduceRequest>(PRODUCE, 1).throttle_time_ms > FOREVER_MS);
    }

    let (mut client, ping) = (broker.client(), frame(&ApiVersionsRequest::default(), 0, 1));
    let (before, padding) = (broker.resident_bytes(), "x".repeat(ID_BYTES));
    for id in 0..IDS {
        client.send_raw(&with_client_id(&ping, &format!("{id}{padding}"))).unwrap();
        client.receive::<ApiVersionsRequest>(0, 1);
    }
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < (IDS * ID_BYTES / 2) as u64, "{grown} bytes");

    let throttled_s = broker.metric("ringlog_throttle_seconds_total");
    client.send_raw(&with_client_id(&request, "a")).unwrap();
    eventually("the debt is still known", || broker.metric("ringlog_throttle_seconds_total") > throttled_s);
    assert_eq!(end_offset(&mut broker.client(), 0), 2);
    broker.stop();
}

#[test]
fn an_address_beyond_its_connection_quota_is_refused_also_after_a_restart() {
    const KEY: &str = "connection_creation_rate";
    let data = folder();
    let start = || Start::new(data.path()).set("quota.window.num", 2).ready();
    let is_admitted = |broker: &Broker| {
        let mut client = broker.client();
        client.send_raw(&frame(&ApiVersionsRequest::default(), 0, 0)).is_ok() && !client.is_closed()
    };
    let broker = start();
    let _ = broker.cli(&["quota", "set", "--ip", "::ffff:127.0.0.1", "connection_creation_rate=1000"]).done();
    set_quota(&broker, ("ip", None), KEY, Some(1.0));
    assert!((0..30).all(|_| is_admitted(&broker)), "its own quota precedes the default");
    let listed = broker.cli(&["quota", "list"]).done().out;
    assert!(listed.contains("ip=127.0.0.1") && listed.contains("ip=<default>"), "{listed}");
    let _ = broker.cli(&["quota", "unset", "--ip", "127.0.0.1"]).done();
    broker.stop();

    let (broker, began_ms) = (start(), monotonic_ms());
    let mut admin = broker.client();
    admin.ping();
    let admitted = 1 + (0..30).filter(|_| is_admitted(&broker)).count() as u64;
    assert!(admitted <= 2 + (monotonic_ms() - began_ms + 1) / 1_000, "{admitted} were admitted");
    broker.wait_stderr("exceeds the quota connection_creation_rate", 1);
    eventually("refused connections are not charged", || is_admitted(&broker));
    let ips = describe_client_quotas_request::ComponentData::default()
        .with_entity_type("ip".into())
        .with_match_type(1)
        .with_match(None);
    let described = admin.call(&DescribeClientQuotasRequest::default().with_components(vec![ips]), 1);
    let values = described.entries.unwrap().remove(0).values;
    assert_eq!((values[0].key.as_str(), values[0].value), (KEY, 1.0));
    broker.stop();
}
