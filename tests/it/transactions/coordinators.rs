//! What coordinators write, what their markers do to a log, and how they recover from a failed append.

use super::producer::{Brokers, Producer};
use super::start;
use ringlog::clock::wall_ms;
use ringlog::machine::error::ErrorCode;
use ringlog_tests::broker::folder;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{PRODUCE, batch, produce, produced};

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
