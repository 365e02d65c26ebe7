//! A classic producer aborts after a lost Produce response, and its next transaction reuses the sequence number.

use super::producer::{Brokers, Producer};
use super::{ABORT, COMMIT, connect, start, wait_committed};
use crate::replication::{replicated, whole};
use kafka_protocol::messages::*;
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{Broker, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::produced;

/// The last version of Produce that does not add its partitions to the transaction.
const CLASSIC: i16 = 11;
const REFUSED: ErrorCode = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;

/// It succeeds once the previous transaction has all its markers.
fn begin(producer: &Producer, brokers: &mut impl Brokers) {
    let error = |it: &AddPartitionsToTxnResponse| {
        it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    assert_eq!(brokers.retry(&producer.add_partitions(&["t"]), 0, error).0, ErrorCode::NONE);
}

fn write(producer: &Producer, brokers: &mut impl Brokers, value: &str, sequence: i32) -> ErrorCode {
    brokers.retry(&producer.produce_at(0, value, sequence), CLASSIC, |it| produced(it)[0].0).0
}

#[test]
fn a_batch_of_an_ended_transaction_is_no_duplicate_even_after_a_restart() {
    let data = folder();
    let (mut broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "x");
    begin(&producer, &mut client);
    assert_eq!(write(&producer, &mut client, "aborted", 0), ErrorCode::NONE);
    assert_eq!(producer.try_end(&mut client, ABORT, 0), ErrorCode::NONE);
    begin(&producer, &mut client);
    assert_eq!(write(&producer, &mut client, "lost", 0), REFUSED);
    for end in [Broker::kill, Broker::stop] {
        end(broker);
        (broker, client) = start(data.path());
        assert_eq!(write(&producer, &mut client, "lost", 0), REFUSED);
        assert_eq!(write(&producer, &mut client, "once", 1), ErrorCode::NONE);
    }
    assert_eq!(producer.try_end(&mut client, COMMIT, 0), ErrorCode::NONE);
    wait_committed(&broker, &["once"]);
}

#[test]
fn neither_a_new_nor_a_deposed_leader_acknowledges_a_reused_sequence_number() {
    let cluster = Cluster::start_with(3, &["transaction.state.log.num.partitions=1"]);
    let mut clients = connect(&cluster);
    replicated(&mut clients[0], "t", 1);
    let mut producer = Producer::init(&mut clients, "x");
    let deposed = whole(&cluster, "t");
    whole(&cluster, "__transaction_state");
    begin(&producer, &mut clients);
    for _ in 0..2 {
        assert_eq!(write(&producer, &mut clients, "aborted", 0), ErrorCode::NONE);
    }

    let mut stale = clients.remove(deposed as usize - 1);
    cluster.broker(deposed).signal("STOP");
    assert_eq!(producer.try_end(&mut clients, ABORT, 0), ErrorCode::NONE);
    begin(&producer, &mut clients);
    assert_eq!(write(&producer, &mut clients, "lost", 0), REFUSED);

    // The paused broker has the first batch below its high watermark, and no marker.
    let sent = stale.send(&producer.produce_at(0, "lost", 0), CLASSIC);
    cluster.broker(deposed).signal("CONT");
    assert_ne!(produced(&stale.receive::<ProduceRequest>(CLASSIC, sent))[0].0, 0);
}
