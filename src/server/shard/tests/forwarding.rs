//! Produce and Fetch requests whose partitions are on other shards, while one of those shards stalls.

use super::lab::{Lab, wait};
use crate::node::ControlMessage;
use crate::runtime::perturb::{Perturbation, Step};
use crate::runtime::task;
use crate::shard::produce::forward::Item;
use crate::shard::{Message, controller, outbox, scratch};
use bytes::Bytes;
use futures_lite::future::{block_on, poll_once};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeProducersRequest, FetchRequest, FetchResponse, ProduceRequest};
use ringlog_machine::base::budget::Class;
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{
    FETCH, KEPT_FROM, LONG_MS, PRODUCE, batch, batches, fetch, fetched, produce, produced, record, topic,
};
use std::sync::mpsc;

const SHARDS: usize = 3;

/// A broker, a client on shard 0, and for each shard one of its partitions of the topic `t`.
fn start() -> (Lab, Client, [i32; SHARDS]) {
    let lab = Lab::start(SHARDS, &[], Perturbation::default());
    let mut client = client_on(&lab, 0);
    let partitions = create_topic(&lab, &mut client, "t", &[]);
    (lab, client, partitions)
}

/// A client of a shard that has none. Others stay connected until it is found, so that this shard has the fewest.
fn client_on(lab: &Lab, shard: usize) -> Client {
    let mut others = Vec::new();
    loop {
        let mut client = lab.client();
        client.ping();
        if lab.on(shard, |shard| !shard.clients.all().is_empty()) {
            return client;
        }
        others.push(client);
    }
}

fn create_topic(
    lab: &Lab,
    client: &mut Client,
    name: &'static str,
    configs: &[(&str, &str)],
) -> [i32; SHARDS] {
    client.create_topic(name, 48, configs);
    std::array::from_fn(|shard| {
        lab.on(shard, move |shard| {
            let found = shard.partitions().into_iter().find(|partition| &*partition.topic == name);
            found.expect("every shard has a partition").key.partition
        })
    })
}

/// Blocks a shard's thread until the returned sender is dropped.
fn stall(lab: &Lab, shard: usize) -> mpsc::Sender<()> {
    let ((resume, resumed), (stalls, has_stalled)) = (mpsc::channel(), mpsc::channel());
    lab.node().mailboxes[shard].send(Message::Run(Box::new(move |_| {
        stalls.send(()).unwrap();
        let _ = resumed.recv();
    })));
    has_stalled.recv().unwrap();
    resume
}

fn idempotent(sequence: usize, value_bytes: usize) -> Bytes {
    batch(&[&vec![sequence as u8; value_bytes]], 1, Some((7, 0, sequence as i32)))
}

/// The number of batches of each partition.
fn batch_counts(response: &FetchResponse) -> Vec<usize> {
    fetched(response).map(|(_, data)| batches(data.records.clone().unwrap_or_default()).len()).collect()
}

#[test]
fn a_request_does_not_overtake_a_batch_in_an_outbox() {
    let (_lab, mut client, [_, remote, _]) = start();
    let partitions = TopicRequest::default().with_name(topic("t")).with_partition_indexes(vec![remote]);
    let describe = DescribeProducersRequest::default().with_topics(vec![partitions]);
    // One write, so that the shard handles both requests before it carries out any effect.
    let append = frame(&produce(0, &[("t", remote, idempotent(0, 10))]), PRODUCE, 1);
    client.send_raw(&[append, frame(&describe, 0, 2)].concat()).unwrap();
    let response = client.receive::<DescribeProducersRequest>(0, 2);
    assert_eq!(response.topics[0].partitions[0].active_producers.len(), 1);
}

#[test]
fn all_outboxes_leave_before_a_message_or_a_proposal_and_by_the_end_of_the_turn() {
    let lab = Lab::start(SHARDS, &[], Perturbation::default());
    let item = || Item::Release { number: u64::MAX, bytes: 0 };
    let is_empty = lab.on(0, move |shard| {
        let is_empty = || shard.requests.outboxes.is_empty();
        outbox::push(shard, 1, item());
        let at_first = is_empty();
        shard.send(2, |_| {});
        let after_message = is_empty();
        outbox::push(shard, 1, item());
        let applied = ControlMessage::Applied { shard: 0, offset: shard.image().offset() };
        block_on(poll_once(controller::call::<()>(shard, |_| applied)));
        [at_first, after_message, is_empty()]
    });
    assert_eq!(is_empty, [false, true, true]);

    // A task that does not pump, as when a handler starts the requests that have waited for it.
    let (sender, is_empty) = mpsc::channel();
    lab.on(0, move |shard| {
        let shard = std::rc::Rc::clone(shard);
        let task = async move {
            shard.timers.sleep(1).await;
            outbox::push(&shard, 1, item());
            // Behind the task that the push has woken.
            futures_lite::future::yield_now().await;
            sender.send(shard.requests.outboxes.is_empty()).unwrap();
        };
        task::spawn(task);
    });
    assert_eq!(is_empty.recv(), Ok(true));
}

#[test]
fn batches_for_a_stalled_shard_stay_charged_intact_and_in_order() {
    // Copied, lent until no buffer is left, copied again, and received into a buffer of its own.
    const VALUE_BYTES: [usize; 9] = [10, 8_000, 10, 8_000, 8_000, 8_000, 8_000, 10, 300_000];
    let (lab, mut client, [local, remote, _]) = start();
    let sent: Vec<Bytes> = VALUE_BYTES.iter().enumerate().map(|(at, bytes)| idempotent(at, *bytes)).collect();
    let stalled = stall(&lab, 1);
    let send = |(count, batch): (u64, &Bytes)| {
        let id =
            client.send(&produce(-1, &[("t", remote, batch.clone()), ("t", local, batch.clone())]), PRODUCE);
        wait("the batch is forwarded", || lab.node().counters[0].requests_forwarded.get() == count);
        id
    };
    let ids: Vec<i32> = (1..).zip(&sent).map(send).collect();
    let held = || {
        lab.on(0, |shard| (shard.clients.scratch.lent_buffers(), shard.memory.budget().used(Class::Produce)))
    };
    let (buffers, charged) = held();
    assert_eq!(buffers, scratch::BUFFERS_MAX - 1);
    assert!(charged >= 2 * VALUE_BYTES.iter().sum::<usize>());

    drop(stalled);
    for (offset, id) in (0..).zip(ids) {
        assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, offset); 2]);
    }
    assert_eq!(held(), (0, 0));
    let stored = client.read_all("t", remote, 0);
    assert!(
        stored.iter().map(|batch| &batch.bytes[KEPT_FROM..]).eq(sent.iter().map(|batch| &batch[KEPT_FROM..]))
    );
}

#[test]
fn a_batch_that_waits_in_its_partitions_queue_holds_no_scratch_buffer() {
    let (lab, mut client, _) = start();
    let [_, remote, _] = create_topic(&lab, &mut client, "gzip", &[("compression.type", "gzip")]);
    lab.perturbation.hold(Step::Check);
    let id = client.send(&produce(-1, &[("gzip", remote, record(&[1; 8_000]))]), PRODUCE);
    wait("the batch is queued", || lab.perturbation.standing(Step::Check) == 1);
    wait("the buffer is free", || lab.on(0, |shard| shard.clients.scratch.lent_buffers()) == 0);
    assert!(lab.used(Class::Produce) > 8_000);
    lab.perturbation.let_go(Step::Check);
    assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, 0)]);
}

#[test]
fn idempotent_batches_keep_their_order_across_full_outboxes() {
    const BATCHES: usize = 2 * outbox::ITEMS_MAX + 1;
    let (_lab, mut client, partitions) = start();
    let parts = (0..BATCHES).flat_map(|at| partitions.map(|partition| ("t", partition, idempotent(at, 10))));
    let response = client.call(&produce(-1, &parts.collect::<Vec<_>>()), PRODUCE);
    let expected: Vec<_> = (0..BATCHES as i64).flat_map(|offset| [(0, offset); SHARDS]).collect();
    assert_eq!(produced(&response), expected);
}

#[test]
fn the_shard_that_finishes_last_completes_the_request() {
    let (lab, mut client, [local, first, second]) = start();
    let results = || lab.on(0, |shard| shard.requests.produces.results());
    assert_eq!(client.produce("t", second, record(b"x")), (0, 0));

    let stalled = stall(&lab, 2);
    let id = client.send(&produce(-1, &[second, local, first].map(|at| ("t", at, record(b"x")))), PRODUCE);
    wait("one other shard has finished", || results() == [1]);
    drop(stalled);
    assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, 1), (0, 0), (0, 0)]);

    let [slow, ..] = create_topic(&lab, &mut client, "gzip", &[("compression.type", "gzip")]);
    lab.perturbation.hold(Step::Check);
    let parts = [("gzip", slow, record(b"x")), ("t", first, record(b"x")), ("t", second, record(b"x"))];
    let id = client.send(&produce(-1, &parts), PRODUCE);
    wait("both other shards have finished", || results() == [2]);
    lab.perturbation.let_go(Step::Check);
    assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, 0), (0, 1), (0, 2)]);
    assert!(results().is_empty());
}

#[test]
fn a_long_poll_asks_all_shards_at_once_and_is_completed_by_one_wake_up() {
    let (lab, mut consumer, [local, first, second]) = start();
    wait("shard 1 has no client", || lab.on(1, |shard| shard.clients.all().is_empty()));
    let mut producer = client_on(&lab, 1);
    for (offsets, target, expected) in [([0, 0, 0], first, [0, 1, 0]), ([0, 1, 0], local, [0, 0, 1])] {
        let parts: Vec<_> =
            [second, first, local].into_iter().zip(offsets).map(|(at, offset)| ("t", at, offset)).collect();
        let stalled = stall(&lab, 2);
        let id = consumer.send(&fetch(LONG_MS, 1, &parts), FETCH);
        wait("shard 1 is asked before shard 2 responds", || lab.on(1, |shard| shard.watchers()) == 1);
        drop(stalled);
        // Shard 2 has responded once it runs the next message.
        assert_eq!(lab.on(2, |shard| shard.watchers()), 1);

        let _stalled = stall(&lab, 2);
        assert_eq!(producer.produce("t", target, record(b"x")), (0, 0));
        assert_eq!(batch_counts(&consumer.receive::<FetchRequest>(FETCH, id)), expected);
    }
}

#[test]
fn a_long_poll_adds_up_the_bytes_of_all_shards() {
    let (lab, mut consumer, partitions) = start();
    let mut producer = lab.client();
    let id = consumer.send(&fetch(LONG_MS, 2_500, &partitions.map(|at| ("t", at, 0))), FETCH);
    for partition in partitions.into_iter().rev() {
        wait("the fetch waits", || lab.on_all(|shard| shard.watchers()) == [1; SHARDS]);
        assert_eq!(producer.produce("t", partition, record(&[1; 1_000])), (0, 0));
    }
    assert_eq!(batch_counts(&consumer.receive::<FetchRequest>(FETCH, id)), [1; SHARDS]);
}

#[test]
fn size_limits_hold_for_the_whole_response() {
    let (_lab, mut client, [local, first, second]) = start();
    let one = record(&[1; 1_000]);
    for partition in [local, first, second].repeat(3) {
        assert_eq!(client.produce("t", partition, one.clone()).0, 0);
    }
    let size = one.len() as i32;
    for order in [[local, first, second], [first, local, second], [second, first, local]] {
        for (max_bytes, partition_max_bytes, expected) in [
            (9 * size, 3 * size, [3, 3, 3]),
            (9 * size - 1, 3 * size, [3, 3, 2]),
            (4 * size, 3 * size, [3, 1, 0]),
            (5 * size, 2 * size, [2, 2, 1]),
            // Only the first batch of the response may exceed a limit, not the first of each shard.
            (1, 3 * size, [1, 0, 0]),
            (9 * size, 1, [1, 0, 0]),
        ] {
            let mut request = fetch(0, 1, &order.map(|at| ("t", at, 0))).with_max_bytes(max_bytes);
            request.topics[0]
                .partitions
                .iter_mut()
                .for_each(|part| part.partition_max_bytes = partition_max_bytes);
            let counts = batch_counts(&client.call(&request, FETCH));
            assert_eq!(counts, expected, "order {order:?}, limits {max_bytes} and {partition_max_bytes}");
        }
    }
}
