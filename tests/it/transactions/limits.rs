//! The limit on open transactions in a partition, at its real size, and the limit on transactional ids.

use super::coordinators::single;
use super::producer::{Brokers, Producer, list};
use super::{ABORT, COMMIT, start, wait_committed};
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::transactions::OPEN_TRANSACTIONS_MAX;
use ringlog_tests::broker::{Broker, eventually, folder};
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

#[test]
fn new_ids_at_the_memory_limit_displace_unused_ones_and_the_log_names_the_setting() {
    const SETTING: &str = "ringlog.transactional.ids.max.bytes";
    let data = folder();
    // There is room for one id.
    let start = |timeout_ms: i32| {
        single(data.path()).set(SETTING, 500).set("transaction.max.timeout.ms", timeout_ms).ready()
    };
    let init = |broker: &Broker| {
        broker.client().retry(&Producer::unknown("new").init_request(1), 5, |it| it.error_code).0
    };
    let broker = start(900_000);
    Producer::init(&mut broker.client(), "old");
    assert_eq!(init(&broker), ErrorCode::POLICY_VIOLATION);
    broker.wait_stderr(SETTING, 1);
    broker.stop();

    let broker = start(1);
    eventually("the new id is taken", || init(&broker) == ErrorCode::NONE);
    broker.wait_stderr(&format!("{SETTING}: the longest unused"), 1);
    broker.kill();
    let broker = start(1);
    let listed = list(&mut broker.client()).transaction_states;
    assert_eq!(listed.iter().map(|it| it.transactional_id.as_str()).collect::<Vec<_>>(), ["new"]);
}
