//! Settings that change while the broker runs: the next request shows them, and they stay across a restart.

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::files::segments;
use ringlog_tests::requests::{PRODUCE, Resource, Stored, produce, record};

/// Changes a setting of one broker, or of all where the name is empty.
fn alter(client: &mut Client, broker: &str, name: &str, value: Option<&str>) {
    assert_eq!(client.alter(Resource::Broker, broker, &[(name, value)]), 0);
}

/// Clients until one is refused, at most `most`.
fn clients(broker: &Broker, most: usize) -> Vec<Client> {
    let ping = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut clients = Vec::new();
    while clients.len() < most {
        let mut client = broker.client();
        if client.send_raw(&ping).is_err() || client.is_closed() {
            break;
        }
        // The answer is begun and not read: the connection is of no use but to be there.
        clients.push(client);
    }
    clients
}

#[test]
fn limits_of_connections_change_without_a_restart() {
    for name in ["max.connections", "max.connections.per.ip"] {
        let data = folder();
        let start = || Start::new(data.path()).set(name, 20);
        let broker = start().ready();
        let mut admin = broker.client();
        admin.ping();
        assert_eq!(clients(&broker, 10).len(), 10, "{name}: nothing is in the way yet");
        drop(broker);
        let broker = start().ready();
        let mut admin = broker.client();
        alter(&mut admin, "", name, Some("4"));
        let there = clients(&broker, 10);
        assert_eq!(there.len(), 3, "{name}: four with the one that asked for it");
        // The broker's own setting wins over that of all brokers.
        alter(&mut admin, "1", name, Some("6"));
        let more = clients(&broker, 10);
        assert_eq!(more.len(), 2, "{name}");
        admin.ping();
        drop((there, more));
        broker.stop();
        let broker = start().ready();
        assert_eq!(clients(&broker, 10).len(), 6, "{name}: after a restart");
        drop(broker);
        let broker = start().ready();
        let mut admin = broker.client();
        alter(&mut admin, "1", name, None);
        alter(&mut admin, "", name, None);
        assert_eq!(clients(&broker, 10).len(), 10, "{name}: what the broker was started with counts again");
    }
}

const MESSAGE_TOO_LARGE: i16 = 10;
/// Bits of a batch's attributes.
const CODEC: u8 = 0x07;
const LOG_APPEND_TIME: u8 = 0x08;
const ZSTD: u8 = 4;

fn alter_topic(client: &mut Client, name: &str, value: Option<&str>) {
    assert_eq!(client.alter(Resource::Topic, "t", &[(name, value)]), 0);
}

/// The last batch of the topic.
fn last(client: &mut Client) -> Stored {
    client.read_all("t", 0, 0).pop().expect("something was produced")
}

/// The low byte of a batch's attributes.
fn attributes(batch: &Stored) -> u8 {
    batch.bytes[22]
}

#[test]
fn a_topics_limit_of_size_counts_from_the_next_produce_on() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let (mut admin, mut client) = (broker.client(), broker.client());
    admin.create_topic("t", 2, &[]);
    let mut both = |expected: i16| {
        // One partition is on the other shard.
        for partition in 0..2 {
            assert_eq!(client.produce("t", partition, record(&[1; 5000])).0, expected);
            assert_eq!(client.produce("t", partition, record(&[1; 500])).0, 0);
        }
    };
    both(0);
    alter_topic(&mut admin, "max.message.bytes", Some("1000"));
    both(MESSAGE_TOO_LARGE);
    alter_topic(&mut admin, "max.message.bytes", None);
    both(0);
    // The limit of all brokers holds for topics without one of their own.
    alter(&mut admin, "", "message.max.bytes", Some("1000"));
    both(MESSAGE_TOO_LARGE);
    alter_topic(&mut admin, "max.message.bytes", Some("100000"));
    both(0);
    alter_topic(&mut admin, "max.message.bytes", None);
    both(MESSAGE_TOO_LARGE);
    alter(&mut admin, "", "message.max.bytes", None);
    both(0);
    alter(&mut admin, "", "message.max.bytes", Some("1000"));
    broker.stop();
    let broker = Start::new(data.path()).ready();
    assert_eq!(broker.client().produce("t", 0, record(&[1; 5000])).0, MESSAGE_TOO_LARGE, "after a restart");
    broker.stop();
}

#[test]
fn a_topics_time_and_compression_count_from_the_next_produce_on() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let (mut admin, mut client) = (broker.client(), broker.client());
    admin.create_topic("t", 1, &[]);
    let mut produced = |record| {
        let response = client.call(&produce(-1, &[("t", 0, record)]), PRODUCE);
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, 0);
        partition.log_append_time_ms
    };
    let of_old =
        || ringlog_tests::requests::batch(&[&[1; 5000]], ringlog_platform::clock::wall_ms() - 60_000, None);
    assert_eq!(produced(of_old()), -1, "the producer's time counts");
    assert_eq!(attributes(&last(&mut admin)) & (LOG_APPEND_TIME | CODEC), 0);
    alter_topic(&mut admin, "message.timestamp.type", Some("LogAppendTime"));
    let sent_at = ringlog_platform::clock::wall_ms();
    let appended_at = produced(of_old());
    assert!((sent_at..=ringlog_platform::clock::wall_ms()).contains(&appended_at), "{appended_at}");
    let stored = last(&mut admin);
    assert_eq!(attributes(&stored) & LOG_APPEND_TIME, LOG_APPEND_TIME);
    assert_eq!(stored.bytes[35..43], appended_at.to_be_bytes(), "the max timestamp is the broker's");
    alter_topic(&mut admin, "message.timestamp.type", None);
    assert_eq!(produced(of_old()), -1);
    alter_topic(&mut admin, "compression.type", Some("zstd"));
    assert_eq!(produced(of_old()), -1);
    let stored = last(&mut admin);
    assert_eq!(attributes(&stored) & (LOG_APPEND_TIME | CODEC), ZSTD);
    assert!(stored.bytes.len() < 500, "{} bytes for 5000 equal ones", stored.bytes.len());
    alter_topic(&mut admin, "compression.type", Some("uncompressed"));
    produced(of_old());
    assert_eq!(attributes(&last(&mut admin)) & CODEC, 0);
    broker.stop();
}

#[test]
fn a_topics_segment_size_counts_from_the_next_produce_on() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let id = client.topic_id("t");
    let mut append = |records: i64| {
        (0..records).for_each(|_| assert_eq!(client.produce("t", 0, record(&[1; 400_000])).0, 0));
    };
    append(6);
    alter_topic(&mut broker.client(), "segment.bytes", Some("1048576"));
    append(5);
    // The one that is written to has its file with its first full chunk only.
    eventually("there are segments of the new size", || {
        segments(&broker.data, id, 0).starts_with(&[0, 6, 8])
    });
    broker.stop();
}
