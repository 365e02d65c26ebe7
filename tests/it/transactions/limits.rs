//! The limit on open transactions in a partition, at its real size.

use super::producer::Producer;
use super::{ABORT, COMMIT, start, wait_committed};
use ringlog::machine::error::ErrorCode;
use ringlog_storage::transactions::OPEN_TRANSACTIONS_MAX;
use ringlog_tests::broker::{Broker, folder};
use ringlog_tests::client::Client;
use ringlog_tests::requests::PRODUCE;

/// Uses many connections, so that the requests share fsyncs.
fn concurrently<T: Send>(broker: &Broker, items: &mut [T], run: impl Fn(&mut Client, &mut T) + Sync) {
    std::thread::scope(|scope| {
        for chunk in items.chunks_mut(200) {
            let (mut client, run) = (broker.client(), &run);
            scope.spawn(move || chunk.iter_mut().for_each(|item| run(&mut client, item)));
        }
    });
}

#[test]
fn a_partition_at_its_limit_rejects_a_new_transaction_and_recovers_the_open_ones() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let [mut first, mut extra] = ["first", "extra"].map(|name| Producer::init(&mut client, name));
    first.write(&mut client, 0, "a");
    let mut others: Vec<_> = (1..OPEN_TRANSACTIONS_MAX).map(|number| (number.to_string(), None)).collect();
    concurrently(&broker, &mut others, |client, (name, producer)| {
        producer.insert(Producer::init(client, name)).write(client, 0, "aborted");
    });
    assert_eq!(extra.try_write(&mut client, 0, "rejected", PRODUCE), ErrorCode::POLICY_VIOLATION);
    broker.wait_stderr("The partition already has 10000 open transactions", 1);
    extra.end(&mut client, ABORT);
    broker.stop();

    let (broker, mut client) = start(data.path());
    assert_eq!(extra.try_write(&mut client, 0, "rejected", PRODUCE), ErrorCode::POLICY_VIOLATION);
    extra.end(&mut client, ABORT);
    first.end(&mut client, COMMIT);
    wait_committed(&broker, &["a"]);
    extra.write(&mut client, 0, "b");
    extra.end(&mut client, COMMIT);
    concurrently(&broker, &mut others, |client, (_, producer)| producer.as_mut().unwrap().end(client, ABORT));
    broker.kill();

    let (broker, _) = start(data.path());
    wait_committed(&broker, &["a", "b"]);
    broker.stop();
}
