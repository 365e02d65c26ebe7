//! What coordinators write, what their markers do to a log, and how they recover from a failed append.

use super::producer::{Brokers, Producer};
use super::{COMMIT, start, wait_committed};
use ringlog::clock::wall_ms;
use ringlog::machine::error::ErrorCode;
use ringlog::machine::transaction::TRANSACTION_TOPIC;
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::client::Client;
use ringlog_tests::requests::{PRODUCE, batch, produce, produced};
use std::path::Path;

/// A broker with one shard, and one coordinator of each kind.
pub(super) fn single(data: &Path) -> Start {
    let start = Start::new(data).shards(1).set("transaction.state.log.num.partitions", 1);
    start.set("offsets.topic.num.partitions", 1)
}

#[test]
fn a_fenced_producer_cannot_write_outside_of_a_transaction_even_after_a_restart() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let fenced = Producer::init(&mut client, "x");
    fenced.write(&mut client, 0, "aborted");
    let successor = Producer::init(&mut client, "x");
    let write = |client: &mut Client, epoch, sequence| {
        let records = batch(&[b"plain"], wall_ms(), Some((fenced.id.0, epoch, sequence)));
        client.retry(&produce(-1, &[("t", 0, records)]), PRODUCE, |it| produced(it)[0].0).0
    };
    let check = |client: &mut Client| {
        assert_eq!(write(client, fenced.epoch, 1), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(write(client, fenced.epoch, 0), ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(write(client, fenced.epoch + 1, i32::MAX), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    };
    check(&mut client);
    broker.kill();
    let (broker, mut client) = start(data.path());
    check(&mut client);
    broker.stop();
    let (_broker, mut client) = start(data.path());
    check(&mut client);
    assert_eq!(write(&mut client, successor.epoch, 0), ErrorCode::NONE);
}

#[test]
fn the_partitions_of_one_produce_request_share_their_state_records() {
    const PARTITIONS: usize = 500;
    let data = folder();
    let broker = single(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS as i32, &[]);
    let mut producer = Producer::init(&mut client, "x");
    let mut request = producer.produce(0, "a");
    let parts = &mut request.topic_data[0].partition_data;
    *parts = (0..PARTITIONS).map(|index| parts[0].clone().with_index(index as i32)).collect();
    let worst = client.retry(&request, PRODUCE, |it| produced(it).iter().max().unwrap().0).0;
    assert_eq!(worst, ErrorCode::NONE);
    let bytes: usize = client.read_all(TRANSACTION_TOPIC, 0, 0).iter().map(|it| it.bytes.len()).sum();
    assert!(bytes < 50_000, "{bytes} bytes of state");
    broker.kill();

    let broker = single(data.path()).ready();
    producer.end(&mut broker.client(), COMMIT);
    wait_committed(&broker, &["a"; PARTITIONS]);
}
