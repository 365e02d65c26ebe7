//! Share consumers against a broker in this process.

use crate::runtime::perturb::Perturbation;
use crate::shard::tests::lab::{Lab, wait};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    GroupId, IncrementalAlterConfigsRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use ringlog_machine::base::budget::Class;
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::batch::peek;
use ringlog_tests::broker::folder;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{LONG_MS, batch, record, topic};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use uuid::Uuid;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const GROUP_RESOURCE: i8 = 32;
const PARTITIONS: i32 = 4;

/// Partition, offset and delivery count.
type Record = (i32, i64, i16);

fn configure(client: &mut Client, name: &'static str, value: &'static str) {
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name("g".into())
        .with_configs(vec![AlterableConfig::default().with_name(name.into()).with_value(Some(value.into()))]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(client.call(&request, 1).responses[0].error_code, 0);
}

/// Creates topic `t` for group `g`.
fn prepare(lab: &Lab) -> Client {
    let mut client = lab.client();
    client.create_topic("t", PARTITIONS, &[]);
    configure(&mut client, "share.auto.offset.reset", "earliest");
    client
}

struct Worker {
    client: Client,
    topic: Uuid,
    request: ShareFetchRequest,
}

impl Worker {
    fn join(lab: &Lab, id: &'static str) -> Worker {
        let mut client = lab.client();
        client.find_coordinator("g");
        let join = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId("g".into()))
            .with_member_id(id.into())
            .with_subscribed_topic_names(Some(vec![topic("t")]));
        wait("the member joins", || client.call(&join, 1).error_code == 0);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId("g".into())))
            .with_member_id(Some(id.into()))
            .with_max_wait_ms(LONG_MS)
            .with_share_acquire_mode(1);
        Worker { topic: client.topic_id("t"), client, request }
    }

    fn send(&mut self, acks: &[Record], kind: i8, max_records: i32) -> i32 {
        let ack = |&(_, offset, _): &Record| {
            AcknowledgementBatch::default()
                .with_first_offset(offset)
                .with_last_offset(offset)
                .with_acknowledge_types(vec![kind])
        };
        let partitions = (0..PARTITIONS).map(|index| {
            let acks = acks.iter().filter(|record| record.0 == index).map(ack).collect();
            FetchPartition::default().with_partition_index(index).with_acknowledgement_batches(acks)
        });
        self.request.topics =
            vec![FetchTopic::default().with_topic_id(self.topic).with_partitions(partitions.collect())];
        self.request.max_records = max_records;
        let id = self.client.send(&self.request, 2);
        self.request.share_session_epoch += 1;
        id
    }

    /// Checks that the response has exactly the batches of its acquired records.
    fn receive(&mut self, id: i32) -> Vec<Record> {
        let (response, mut records) = (self.client.receive::<ShareFetchRequest>(2, id), Vec::new());
        assert_eq!(response.error_code, 0);
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            assert_eq!((partition.error_code, partition.acknowledge_error_code), (0, 0));
            let mut batches = partition.records.as_deref().unwrap_or_default();
            let mut last_offset = -1;
            for range in &partition.acquired_records {
                for offset in range.first_offset..=range.last_offset {
                    if offset > last_offset {
                        let info = peek(batches).unwrap();
                        assert!(info.contains(offset));
                        (batches, last_offset) = (&batches[info.size..], info.last_offset());
                    }
                    records.push((partition.partition_index, offset, range.delivery_count));
                }
            }
            assert!(batches.is_empty());
        }
        records
    }

    fn fetch(&mut self, acks: &[Record], kind: i8, max_records: i32) -> Vec<Record> {
        let id = self.send(acks, kind, max_records);
        self.receive(id)
    }

    /// Returns what a waiting fetch acquires after `event`.
    fn wait_for(&mut self, lab: &Lab, event: impl FnOnce()) -> Vec<Record> {
        let id = self.send(&[], ACCEPT, 10);
        wait("the fetch waits", || {
            lab.on_all(|shard| shard.requests.fetches.polls.borrow().len()).contains(&1)
        });
        event();
        self.receive(id)
    }
}

#[test]
fn a_waiting_fetch_gets_new_released_and_abandoned_records() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let (mut client, mut a, mut b) = (prepare(&lab), Worker::join(&lab, "a"), Worker::join(&lab, "b"));
    let held = a.wait_for(&lab, || _ = client.produce("t", 1, record(b"x")));
    assert_eq!(held, [(1, 0, 1)]);
    assert_eq!(b.wait_for(&lab, || _ = a.fetch(&held, RELEASE, 0)), [(1, 0, 2)]);
    // This connection closes during a long poll.
    let close = move || _ = { b }.send(&[], ACCEPT, 10);
    assert_eq!(a.wait_for(&lab, close), [(1, 0, 3)]);
}

#[test]
fn a_restarted_broker_delivers_the_unaccepted_records_from_files() {
    let (data, mut accepted) = (folder(), BTreeSet::new());
    for total in [100, 800] {
        let lab = Lab::over(data.path(), 2, &[], Perturbation::default());
        if accepted.is_empty() {
            let mut client = prepare(&lab);
            (0..40).for_each(|n| {
                _ = client.produce("t", n % PARTITIONS, batch(&[&[7_u8; 3_000][..]; 20], 1, None))
            });
        }
        let (mut worker, mut held) = (Worker::join(&lab, "a"), Vec::new());
        while accepted.len() < total {
            held = worker.fetch(&held, ACCEPT, 33);
            assert!(held.len() <= 33);
            // The first run leaves holes.
            held.retain(|(_, offset, _)| total == 800 || offset % 7 != 0);
            assert!(held.iter().all(|&(partition, offset, _)| accepted.insert((partition, offset))));
        }
        worker.fetch(&held, ACCEPT, 0);
        wait("the buffers are released", || lab.used(Class::Responses) == 0);
    }
}

#[test]
fn min_bytes_delay_a_fetch_and_max_bytes_end_it() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let (mut client, mut worker) = (prepare(&lab), Worker::join(&lab, "a"));
    let mut produce = || _ = client.produce("t", 0, record(&[0; 10_000]));
    produce();
    worker.request.min_bytes = 15_000;
    assert_eq!(worker.wait_for(&lab, &mut produce).len(), 2);
    (0..2).for_each(|_| produce());
    worker.request.max_bytes = 1;
    assert_eq!(worker.fetch(&[], ACCEPT, 10), [(0, 2, 1)]);
}

#[test]
fn the_session_limit_covers_all_shards() {
    let lab = Lab::start(2, &[("group.share.max.share.sessions", "1")], Perturbation::default());
    let (_, mut first) = (prepare(&lab), Worker::join(&lab, "a"));
    first.fetch(&[], ACCEPT, 0);
    let open = |id| {
        let Worker { mut client, request, .. } = Worker::join(&lab, id);
        ErrorCode(client.call(&request, 2).error_code)
    };
    assert_eq!(["b", "d"].map(open), [ErrorCode::SHARE_SESSION_LIMIT_REACHED; 2]);
    drop(first);
    wait("the session closes", || lab.node().replicas.share_sessions.load(Ordering::Relaxed) == 0);
    assert_eq!(open("b"), ErrorCode::NONE);
}

#[test]
fn dead_letters_wait_for_a_usable_topic() {
    let lab = Lab::start(
        2,
        &[("errors.deadletterqueue.auto.create.topics.enable", "true")],
        Perturbation::default(),
    );
    let (mut client, mut worker) = (prepare(&lab), Worker::join(&lab, "a"));
    client.create_topic("dlq.closed", 1, &[]);
    configure(&mut client, "errors.deadletterqueue.topic.name", "dlq.closed");
    configure(&mut client, "errors.deadletterqueue.copy.record.enable", "true");
    client.produce("t", 3, record(b"poison"));
    let held = worker.fetch(&[], ACCEPT, 1);
    worker.fetch(&held, REJECT, 0);
    let stats = || lab.on_all(|shard| shard.driver.machine().shares().stats());
    wait("an attempt fails", || {
        stats().iter().any(|it| it.dead_letter_failures > 0 && it.dead_letters_pending == 1)
    });
    configure(&mut client, "errors.deadletterqueue.topic.name", "dlq.new");
    wait("it is archived", || stats().iter().any(|it| (it.dead_letters, it.dead_letters_pending) == (1, 0)));
    assert!(client.fetch("dlq.new", 0, 0).records.unwrap().windows(6).any(|bytes| bytes == b"poison"));
    assert_eq!(client.fetch("dlq.closed", 0, 0).high_watermark, 0);
}
