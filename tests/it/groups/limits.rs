//! Beyond a limit, the client gets Kafka's error and the log names the limit.

use super::members::{ACCEPT, Worker, consumer, join_consumer, send, worker};
use super::{fill, start};
use crate::transactions::producer::{Brokers, text};
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{eventually, folder};

#[test]
fn members_and_patterns_are_limited() {
    let data = folder();
    let broker = start(data.path()).set("group.consumer.max.size", 1).set("group.share.max.size", 1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    join_consumer(&mut client, consumer("c", "a"));
    assert_eq!(send(&mut client, &consumer("c", "b")).0, ErrorCode::GROUP_MAX_SIZE_REACHED);
    broker.wait_stderr("group.consumer.max.size", 1);

    let _first = Worker::join(&broker, "a");
    assert_eq!(client.retry(&worker("b"), 1, |it| it.error_code).0, ErrorCode::GROUP_MAX_SIZE_REACHED);
    broker.wait_stderr("group.share.max.size", 1);

    let pattern = consumer("p", "a").with_subscribed_topic_regex(Some(text(&"t".repeat(32_767))));
    assert_eq!(send(&mut client, &pattern).0, ErrorCode::INVALID_REGULAR_EXPRESSION);
    broker.wait_stderr("length of a subscription pattern", 1);
}

#[test]
fn sessions_and_locks_are_limited() {
    let data = folder();
    let start = start(data.path()).set("group.share.max.share.sessions", 1);
    let broker = start.set("group.share.partition.max.record.locks", 100).ready();
    fill(&broker, 150);
    let [mut first, mut second] = ["a", "b"].map(|id| Worker::join(&broker, id));
    first.acquire(0..=99);
    eventually("a window that stays full is logged", || {
        assert_eq!(first.fetch(10), Ok(Vec::new()));
        broker.stderr().contains("share.partition.max.record.locks")
    });
    first.acknowledge(0..=9, ACCEPT);
    first.acquire(100..=109);

    assert_eq!(second.fetch(1), Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
    broker.wait_stderr("group.share.max.share.sessions", 1);
    drop(first);
    eventually("the closed connection has freed its session and records", || second.fetch(1) == Ok(vec![10]));
}
