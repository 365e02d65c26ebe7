//! Kafka's topic and broker settings: what is refused, what has no effect, and extreme values. The ranges themselves are
//! compared with Kafka's in `tests/clients/test_protocol_settings.py`.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::Resource::{self, Broker, Topic};
use ringlog_tests::requests::{batch, create_topic, record};

const INVALID_CONFIG: i16 = 40;
const INT_MAX: &str = "2147483647";
const LONG_MAX: &str = "9223372036854775807";

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Sets one setting. The error is the message of an INVALID_CONFIG response.
fn set(client: &mut Client, (kind, of): (Resource, &str), name: &str, value: &str) -> Result<(), String> {
    let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
    let resource =
        AlterConfigsResource::default().with_resource_type(kind as i8).with_resource_name(text(of));
    let request =
        IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    let result = client.call(&request, 1).responses.remove(0);
    assert!([0, INVALID_CONFIG].contains(&result.error_code), "{name}: {result:?}");
    if result.error_code == 0 { Ok(()) } else { Err(result.error_message.unwrap().to_string()) }
}

fn describe(client: &mut Client, (kind, of): (Resource, &str)) -> Vec<Entry> {
    let resource =
        DescribeConfigsResource::default().with_resource_type(kind as i8).with_resource_name(text(of));
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource.with_configuration_keys(None)])
        .with_include_synonyms(true)
        .with_include_documentation(true);
    client.call(&request, 4).results.remove(0).configs
}

fn entry(client: &mut Client, resource: (Resource, &str), name: &str) -> Entry {
    describe(client, resource).into_iter().find(|entry| &*entry.name == name).expect(name)
}

#[test]
fn settings_without_effect_are_accepted_and_described_as_such() {
    let data = folder();
    let broker = Start::new(data.path())
        .set("num.network.threads", 8)
        .set("log.cleaner.min.cleanable.ratio", "0.1f")
        .ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    for (resource, name) in [
        ((Topic, "t"), "flush.messages"),
        ((Topic, "t"), "internal.segment.bytes"),
        ((Broker, "1"), "num.io.threads"),
        ((Broker, "1"), "listener.name.internal.num.network.threads"),
    ] {
        set(&mut client, resource, name, "1").unwrap();
        let entry = entry(&mut client, resource, name);
        assert_eq!(entry.value.as_deref(), Some("1"), "{name}");
        assert!(entry.documentation.unwrap().starts_with("No effect"), "{name}");
    }
    broker.client().ping();
    broker.stop();
}

#[test]
fn settings_that_would_break_a_promise_are_refused_with_the_reason() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let refused = set(&mut client, (Topic, "t"), "remote.storage.enable", "TRUE").unwrap_err();
    assert!(refused.contains("remote.log.storage.system.enable=true"), "{refused}");
    for (name, value, why) in [
        ("max.connections.per.ip.overrides", "localhost", "host:count"),
        ("max.connections.per.ip", "0", "lock out"),
        ("num.io.thread", "8", "the nearest one is num.io.threads"),
    ] {
        let refused = set(&mut client, (Broker, "1"), name, value).unwrap_err();
        assert!(refused.contains(why) && !refused.contains("secret"), "{refused}");
    }
    set(&mut client, (Broker, "1"), "max.connections.per.ip.overrides", "localhost:5,::1:7").unwrap();
    broker.stop();
}

#[test]
fn the_listeners_connection_limit_and_a_cordoned_directory_take_effect() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    let (path, cordoned) = (data.path().to_str().unwrap(), "cordoned.log.dirs");
    let refused = set(&mut client, (Broker, "1"), cordoned, "/another/disk").unwrap_err();
    assert!(refused.contains(path), "{refused}");
    client.create_topic("before", 1, &[]);
    set(&mut client, (Broker, "1"), cordoned, path).unwrap();
    let message = client.call(&create_topic("after", 1, &[]), 6).topics.remove(0).error_message.unwrap();
    assert!(message.contains("cordoned"), "{message:?}");

    set(&mut client, (Broker, ""), "listener.name.plaintext.max.connections", "1").unwrap();
    assert!(broker.client().is_closed());
    broker.stop();
}

/// Each setting that the data path reads, with its lowest and highest value. Limits that refuse or delete records are only
/// at their highest.
const EXTREMES: [(&str, [&str; 2]); 11] = [
    ("segment.bytes", ["1048576", INT_MAX]),
    ("segment.index.bytes", ["4", INT_MAX]),
    ("index.interval.bytes", ["0", INT_MAX]),
    ("segment.ms", ["1", LONG_MAX]),
    ("segment.jitter.ms", [LONG_MAX, LONG_MAX]),
    ("flush.ms", ["0", "9223372036854775806"]),
    ("max.message.bytes", [INT_MAX, INT_MAX]),
    ("min.insync.replicas", ["1", INT_MAX]),
    ("message.timestamp.after.max.ms", [LONG_MAX, LONG_MAX]),
    ("retention.ms", ["-1", LONG_MAX]),
    ("retention.bytes", ["-9223372036854775808", LONG_MAX]),
];

#[test]
fn records_survive_extreme_settings() {
    let data = folder();
    let start = || {
        Start::new(data.path())
            .set("log.retention.check.interval.ms", 10)
            .set("replica.fetch.max.bytes", INT_MAX)
    };
    let broker = start().ready();
    let mut client = broker.client();
    set(&mut client, (Broker, ""), "log.flush.interval.ms", "-9223372036854775808").unwrap();
    let end = |end: usize| EXTREMES.map(|(name, ends)| (name, ends[end])).to_vec();
    let large = [("max.message.bytes", INT_MAX)];
    let topics = [
        ("lowest", end(0)),
        ("highest", end(1)),
        ("dense", [&large[..], &[("index.interval.bytes", "0"), ("ringlog.durability", "async")]].concat()),
        (
            "zstd",
            [&large[..], &[("compression.type", "zstd"), ("compression.zstd.level", "-131072")]].concat(),
        ),
    ];
    // One batch is larger than the smallest segment.
    let (now, sizes) = (wall_ms(), [1, 5_000, 1_100_000, 1, 70_000, 1]);
    let append = |client: &mut Client, topic: &str, from: i64| {
        for (offset, size) in (from..).zip(sizes) {
            let records = batch(&[&vec![offset as u8; size]], now + 10 * offset, None);
            assert_eq!(client.produce(topic, 0, records), (0, offset), "{topic}");
        }
    };
    let mut written = Vec::new();
    for (topic, settings) in &topics {
        client.create_topic(topic, 1, settings);
        append(&mut client, topic, 0);
        written.push(client.read_all(topic, 0, 0));
    }
    broker.kill();

    let broker = start().ready();
    let mut client = broker.client();
    for ((topic, _), written) in topics.iter().zip(written) {
        append(&mut client, topic, 6);
        let read = client.read_all(topic, 0, 0);
        assert_eq!((written.len(), read.len()), (6, 12), "{topic}");
        assert!(written.iter().zip(&read).all(|(before, after)| before.bytes == after.bytes), "{topic}");
        for offset in 0..12 {
            assert_eq!(
                client.list_offset(topic, 0, now + 10 * offset),
                (0, now + 10 * offset, offset),
                "{topic}"
            );
        }
    }
    set(&mut client, (Topic, "lowest"), "max.message.bytes", "0").unwrap();
    assert_eq!(client.produce("lowest", 0, record(b"")).0, 10, "MESSAGE_TOO_LARGE");
    broker.stop();
}

#[test]
fn computed_defaults_agree_with_their_synonyms() {
    let cluster = Cluster::start_with(3, &["default.replication.factor=3"]);
    let mut client = cluster.client(1);
    eventually("three brokers serve", || cluster.metadata(1, None).brokers.len() == 3);
    let mut request = create_topic("three", 1, &[]);
    request.topics[0].replication_factor = 3;
    assert_eq!(client.call(&request, 6).topics[0].error_code, 0);
    client.create_topic("one", 1, &[]);
    let values = |entry: Entry| -> Vec<String> {
        let synonyms = entry.synonyms.into_iter().map(|synonym| synonym.value);
        [entry.value].into_iter().chain(synonyms).map(|value| value.unwrap().to_string()).collect()
    };
    let name = "min.insync.replicas";
    assert_eq!(values(entry(&mut client, (Topic, "three"), name)), ["2"; 3]);
    assert_eq!(values(entry(&mut client, (Topic, "one"), name)), ["1"; 3]);
    assert_eq!(values(entry(&mut client, (Broker, "1"), name)), ["2"; 3]);
    set(&mut client, (Topic, "three"), name, "3").unwrap();
    assert_eq!(values(entry(&mut client, (Topic, "three"), name)), ["3", "3", "2", "2"]);
    for entry in describe(&mut client, (Broker, "1")).into_iter().filter(|entry| entry.value.is_some()) {
        let own = entry.synonyms.iter().find(|synonym| synonym.name == entry.name);
        assert_eq!(own.map(|synonym| &synonym.value), Some(&entry.value), "{:?}", entry.name);
    }
}
