//! Partitions that come to this broker, that it leads, and that it leads no longer: images as a controller makes them
//! are given to the shards.

use super::held::is_unanswered;
use super::lab::{Lab, wait};
use crate::runtime::perturb::{Perturbation, Step};
use crate::shard::Shard;
use crate::shard::watch::watch;
use bytes::Bytes;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeLogDirsRequest, FetchRequest, OffsetForLeaderEpochRequest, ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::cluster::metadata::{Batch, Broker, Image, Partition, Record};
use ringlog_machine::data_plane::replica::Until;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{FETCH, PRODUCE, batch, fetch, fetched, produce, produced, record, topic};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use uuid::Uuid;

const UNKNOWN_TOPIC: i16 = 3;
const NOT_LEADER: i16 = 6;
const OUT_OF_ORDER: i16 = 45;
const DESCRIBE_LOG_DIRS: i16 = 4;
/// The node of a lab.
pub const ME: i32 = 0;
/// One that is not there.
pub const OTHER: i32 = 7;

/// Gives every shard an image with one more record.
pub fn publish(lab: &Lab, record: impl Fn(&Image) -> Record + Send + Clone + 'static) {
    publish_batch(lab, move |image| vec![record(image)]);
}

pub fn publish_batch(lab: &Lab, records: impl Fn(&Image) -> Vec<Record> + Send + Clone + 'static) {
    lab.on_all(move |shard: &Rc<Shard>| {
        let before = shard.image();
        let base = before.offset();
        let offset = base.expect("the broker is registered") + 1;
        let mut image = Image::clone(&before);
        let records = records(&before);
        image.replay(&Batch { offset, base, timestamp_ms: 0, records });
        shard.install_image(&Arc::new(image));
        shard.pump();
    });
}

/// The partition has this leader from now on, in a new epoch.
pub fn lead(lab: &Lab, name: &'static str, index: i32, leader: Option<i32>) {
    lead_later(lab, name, index, leader, 1);
}

/// The same, so many epochs later.
fn lead_later(lab: &Lab, name: &'static str, index: i32, leader: Option<i32>, epochs: i32) {
    publish(lab, move |image| {
        let topic = image.topic_id(name).expect("the topic is there");
        let before = image.partition(topic, index).expect("the partition is there");
        let (leader_epoch, partition_epoch) = (before.leader_epoch + epochs, before.partition_epoch + 1);
        let partition = Partition { leader, leader_epoch, partition_epoch, ..Partition::clone(before) };
        Record::Partition { topic, index, partition }
    });
}

/// The partition has a second replica from now on, in sync as `isr` says, and is led here in a new epoch.
pub fn replicate(lab: &Lab, name: &'static str, isr: &'static [i32]) {
    publish(lab, move |image| {
        let topic = image.topic_id(name).expect("the topic is there");
        let before = image.partition(topic, 0).expect("the partition is there");
        let (leader_epoch, partition_epoch) = (before.leader_epoch + 1, before.partition_epoch + 1);
        let (replicas, isr, leader) = (vec![ME, OTHER], isr.to_vec(), Some(ME));
        let before = Partition::clone(before);
        let partition = Partition { replicas, isr, leader, leader_epoch, partition_epoch, ..before };
        Record::Partition { topic, index: 0, partition }
    });
}

/// Others are in sync of the partition from now on, in the same leadership.
pub fn set_in_sync(lab: &Lab, name: &'static str, isr: &'static [i32]) {
    publish(lab, move |image| {
        let topic = image.topic_id(name).expect("the topic is there");
        let before = Partition::clone(image.partition(topic, 0).expect("the partition is there"));
        let partition_epoch = before.partition_epoch + 1;
        let partition = Partition { isr: isr.to_vec(), partition_epoch, ..before };
        Record::Partition { topic, index: 0, partition }
    });
}

/// What a start finds on the disk was not acknowledged for that: a follower may not have it, and may lead next.
#[test]
fn only_what_was_led_alone_is_shown_before_followers_have_it() {
    const OFFSET_NOT_AVAILABLE: i16 = 78;
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    for name in ["grows", "starts"] {
        client.create_topic(name, 1, &[]);
        assert_eq!(client.produce(name, 0, record(b"one")), (0, 0));
    }
    replicate(&lab, "grows", &[ME]);
    assert_eq!(client.list_offset("grows", 0, -1), (0, -1, 1));
    // As a start has it: nobody led here before.
    lead(&lab, "starts", 0, None);
    replicate(&lab, "starts", &[ME, OTHER]);
    assert_eq!(client.list_offset("starts", 0, -1).0, OFFSET_NOT_AVAILABLE);
    assert_eq!(client.fetch("starts", 0, 0).high_watermark, 0);
}

#[test]
fn how_far_consumers_may_read_is_noted_for_the_next_start() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    replicate(&lab, "t", &[ME]);
    assert_eq!(client.produce("t", 0, record(b"one")), (0, 0));
    let noted = lab.on_all(|shard| {
        shard.input().replicas.peers().checkpoint_high_watermarks();
        let all = shard.partitions();
        all.iter().map(|partition| shard.store().high_watermark(partition.ix)).collect::<Vec<_>>()
    });
    assert_eq!(noted, [[1]]);
}

/// Another broker may lead by now, and have what is not here: a consumer that is told that it is nowhere begins anew.
#[test]
fn what_lies_beyond_a_leaders_log_is_denied_once_the_controller_has_answered() {
    const OUT_OF_RANGE: i16 = 1;
    const EPOCH_END: i16 = 4;
    const NEWER: i32 = 99;
    let lab = Lab::start(1, &[], Perturbation::default());
    let (mut first, mut second, mut third) = (lab.client(), lab.client(), lab.client());
    first.create_topic("t", 1, &[]);
    replicate(&lab, "t", &[ME]);
    assert_eq!(first.produce("t", 0, record(b"one")), (0, 0));
    let beyond = fetch(0, 1, &[("t", 0, 2)]);
    let mut newer = fetch(0, 1, &[("t", 0, 0)]);
    newer.topics[0].partitions[0].last_fetched_epoch = NEWER;
    let asked = OffsetForLeaderPartition::default().with_current_leader_epoch(-1).with_leader_epoch(NEWER);
    let asked = OffsetForLeaderTopic::default().with_topic(topic("t")).with_partitions(vec![asked]);
    let asked = OffsetForLeaderEpochRequest::default().with_topics(vec![asked]);
    for (leader, errors) in [(Some(ME), [OUT_OF_RANGE, OUT_OF_RANGE, 0]), (None, [NOT_LEADER; 3])] {
        lab.perturbation.hold(Step::Proposal);
        let ids = [first.send(&beyond, FETCH), second.send(&newer, FETCH), third.send(&asked, EPOCH_END)];
        wait("the controller is asked", || lab.perturbation.standing(Step::Proposal) > 0);
        assert!([&first, &second, &third].into_iter().all(is_unanswered));
        lead(&lab, "t", 0, leader);
        lab.perturbation.let_go(Step::Proposal);
        let told = [(&mut first, ids[0]), (&mut second, ids[1])].map(|(client, id)| {
            let answer = client.receive::<FetchRequest>(FETCH, id);
            let (_, data) = fetched(&answer).next().expect("one partition");
            data.error_code
        });
        let answer = third.receive::<OffsetForLeaderEpochRequest>(EPOCH_END, ids[2]);
        assert_eq!([told[0], told[1], answer.topics[0].partitions[0].error_code], errors);
    }
}

/// A producer that lost its connection sends again what was not answered. This broker may die before any other has it.
#[test]
fn a_duplicate_waits_for_the_replicas_that_its_original_waits_for() {
    let lab = Lab::start(1, &[("replica.lag.time.max.ms", "600000")], Perturbation::default());
    let (mut first, mut second) = (lab.client(), lab.client());
    first.create_topic("t", 1, &[]);
    replicate(&lab, "t", &[ME, OTHER]);
    let request = produce(-1, &[("t", 0, sent(7, 0))]);
    let ids = [first.send(&request, PRODUCE), second.send(&request, PRODUCE)];
    let state = |shard: &Rc<Shard>| {
        let partition = shard.partitions().remove(0);
        (shard.store().durable_offset(partition.ix), shard.waiting(Until::HighWatermark))
    };
    wait("it is durable here, and both wait for the other replica", || lab.on(0, state) == (1, 2));
    assert!(is_unanswered(&first) && is_unanswered(&second));
    set_in_sync(&lab, "t", &[ME]);
    for (client, id) in [&mut first, &mut second].into_iter().zip(ids) {
        assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, 0)]);
    }
}

/// What each API that needs the leader says of the partition.
fn errors(client: &mut Client, name: &str, index: i32) -> [i16; 4] {
    [
        client.produce(name, index, record(b"x")).0,
        client.fetch(name, index, 0).error_code,
        client.list_offset(name, index, -1).0,
        client.delete_records(name, index, 0).0,
    ]
}

#[test]
fn what_waits_is_told_when_the_leadership_goes_and_what_was_appended_stays() {
    for shards in [1, 2] {
        let lab = Lab::start(shards, &[], Perturbation::default());
        let (mut writer, mut silent, mut reader, mut other) =
            (lab.client(), lab.client(), lab.client(), lab.client());
        other.create_topic("t", 1, &[]);
        lab.perturbation.hold(Step::Commit);
        let poll = reader.send(&fetch(1_000_000, 1, &[("t", 0, 0)]), FETCH);
        wait("the poll waits", || lab.on_all(|shard| shard.watchers()).iter().sum::<usize>() == 1);
        let written = writer.send(&produce(-1, &[("t", 0, record(b"one"))]), PRODUCE);
        silent.send(&produce(0, &[("t", 0, record(b"two"))]), PRODUCE);
        let waiters = |shard: &Rc<Shard>| shard.waiting(Until::Durable);
        wait("both are appended", || lab.on_all(waiters).iter().sum::<usize>() == 2);
        assert!(is_unanswered(&writer) && is_unanswered(&reader));
        lead(&lab, "t", 0, None);
        assert_eq!(
            produced(&writer.receive::<ProduceRequest>(PRODUCE, written)),
            [(NOT_LEADER, -1)],
            "before it is durable"
        );
        let polled = reader.receive::<FetchRequest>(FETCH, poll);
        assert_eq!(fetched(&polled).map(|(_, data)| data.error_code).collect::<Vec<_>>(), [NOT_LEADER]);
        // What it wanted was done.
        silent.ping();
        lab.perturbation.let_go(Step::Commit);
        assert_eq!(errors(&mut other, "t", 0), [NOT_LEADER; 4]);
        lead(&lab, "t", 0, Some(ME));
        assert_eq!(other.produce("t", 0, record(b"three")), (0, 2), "the two before it are there");
        assert_eq!(other.read_all("t", 0, 0).len(), 3);
    }
}

#[test]
fn a_leadership_goes_on_in_the_next_epoch_and_not_in_later_ones() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let is_appended = || lab.on(0, |shard| shard.waiting(Until::Durable)) == 1;
    let (mut client, mut other) = (lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    lab.perturbation.hold(Step::Commit);
    let first = client.send(&produce(-1, &[("t", 0, record(b"one"))]), PRODUCE);
    wait("it is on its way", is_appended);
    lead(&lab, "t", 0, Some(ME));
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, first)), [(0, 0)]);
    lab.perturbation.hold(Step::Commit);
    let second = client.send(&produce(-1, &[("t", 0, record(b"two"))]), PRODUCE);
    wait("it is on its way", is_appended);
    // Two images reached the shard as one: somebody else may have led between.
    lead_later(&lab, "t", 0, Some(ME), 2);
    assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, second)), [(NOT_LEADER, -1)]);
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(other.produce("t", 0, record(b"three")), (0, 2));
}

/// A batch that must be opened.
fn packed(value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::Gzip);
    batch.push(1, None, Some(value), &[]);
    Bytes::from(batch.build(0, -1))
}

#[test]
fn a_check_that_ends_after_its_leadership_is_not_taken_for_another_batch() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let (mut first, mut second, mut silent) = (lab.client(), lab.client(), lab.client());
    second.create_topic("t", 1, &[("compression.type", "lz4")]);
    lab.perturbation.hold(Step::Check);
    let early = first.send(&produce(-1, &[("t", 0, packed(&[1; 5000]))]), PRODUCE);
    wait("the first is checked", || lab.perturbation.standing(Step::Check) == 1);
    silent.send(&produce(0, &[("t", 0, packed(&[2; 10]))]), PRODUCE);
    let queued = |shard: &Rc<Shard>| shard.replicas().pending_counts(shard.partitions()[0].ix).queued;
    wait("another one is behind it", || lab.on(0, queued) == 2);
    lead(&lab, "t", 0, None);
    assert_eq!(produced(&first.receive::<ProduceRequest>(PRODUCE, early)), [(NOT_LEADER, -1)]);
    assert!(silent.is_closed(), "that is how it learns that its records are nowhere");
    lead(&lab, "t", 0, Some(ME));
    let late = second.send(&produce(-1, &[("t", 0, packed(&[3; 5000]))]), PRODUCE);
    wait("the second is checked", || lab.perturbation.standing(Step::Check) == 2);
    lab.perturbation.let_go(Step::Check);
    assert_eq!(produced(&second.receive::<ProduceRequest>(PRODUCE, late)), [(0, 0)]);
    let stored = first.read_all("t", 0, 0);
    assert_eq!(stored.len(), 1);
    let records = ringlog_storage::batch::records_of(&stored[0].bytes, 1 << 20).expect("a good batch");
    let value = records.iter().next().expect("a record").expect("a good record").value.map(<[u8]>::to_vec);
    assert_eq!(value, Some(vec![3; 5000]), "the batch that was answered with success");
}

#[test]
fn a_partition_of_other_brokers_is_opened_when_it_comes_here() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    let open = |lab: &Lab| lab.on_all(|shard| shard.partitions().len()).iter().sum::<usize>();
    assert_eq!(open(&lab), 1);
    let at = |replica: i32, epoch: i32| {
        move |image: &Image| {
            let topic = image.topic_id("t").expect("the topic is there");
            let first = Partition::clone(image.partition(topic, 0).expect("the partition is there"));
            let (replicas, leader) = (vec![replica], Some(replica));
            let isr = replicas.clone();
            let (leader_epoch, partition_epoch) = (epoch, epoch);
            let partition = Partition { replicas, isr, leader, leader_epoch, partition_epoch, ..first };
            Record::Partition { topic, index: 1, partition }
        }
    };
    publish(&lab, at(OTHER, 0));
    assert_eq!(open(&lab), 1);
    assert_eq!(errors(&mut client, "t", 1), [NOT_LEADER; 4]);
    let sizes = |client: &mut Client| {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let mut found: Vec<i32> = client.call(&request, DESCRIBE_LOG_DIRS).results[0]
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|p| p.partition_index))
            .collect();
        found.sort_unstable();
        found
    };
    assert_eq!(sizes(&mut client), [0]);
    publish(&lab, at(ME, 1));
    assert_eq!((open(&lab), sizes(&mut client)), (2, vec![0, 1]));
    assert_eq!(client.produce("t", 1, record(b"x")), (0, 0));
}

#[test]
fn what_another_process_of_this_broker_leads_is_not_this_ones() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 2, &[]);
    publish(&lab, |image| {
        let broker = Broker::clone(image.broker(ME).expect("it is registered"));
        Record::Broker(Broker { incarnation: Uuid::from_u128(1), epoch: broker.epoch + 1, ..broker })
    });
    assert_eq!(errors(&mut client, "t", 0), [NOT_LEADER; 4]);
    assert_eq!(errors(&mut client, "t", 1), [NOT_LEADER; 4]);
}

/// One record of an idempotent producer.
fn sent(producer: i64, sequence: i32) -> Bytes {
    batch(&[b"value"], 1, Some((producer, 0, sequence)))
}

/// Two batches of a new producer are under way, and the first comes too early: the second must not take its place.
#[test]
fn a_batch_waits_for_the_one_before_it_that_was_refused() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    assert_eq!(client.produce("t", 0, sent(7, 0)).0, UNKNOWN_TOPIC);
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, sent(7, 1)).0, OUT_OF_ORDER);
    assert_eq!([0, 1].map(|sequence| client.produce("t", 0, sent(7, sequence))), [(0, 0), (0, 1)]);
    lead(&lab, "t", 0, None);
    assert_eq!(client.produce("t", 0, sent(8, 0)).0, NOT_LEADER);
    lead(&lab, "t", 0, Some(ME));
    assert_eq!(client.produce("t", 0, sent(8, 1)).0, OUT_OF_ORDER);
    assert_eq!([0, 1].map(|sequence| client.produce("t", 0, sent(8, sequence))), [(0, 2), (0, 3)]);
    assert_eq!(client.produce("t", 0, sent(9, 5)), (0, 4), "others begin where they like");
}

/// A log that begins anew knows of no batch that was written before.
#[test]
fn a_batch_waits_for_none_that_was_written_since_it_was_refused() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, sent(7, 0)), (0, 0));
    lead(&lab, "t", 0, None);
    assert_eq!(client.produce("t", 0, sent(7, 1)).0, NOT_LEADER);
    lead(&lab, "t", 0, Some(ME));
    assert_eq!([1, 2].map(|sequence| client.produce("t", 0, sent(7, sequence))), [(0, 1), (0, 2)]);
    assert_eq!(client.delete_topic("t"), 0);
    assert_eq!(client.produce("t", 0, sent(7, 3)).0, UNKNOWN_TOPIC);
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, sent(7, 3)), (0, 0));
}

/// Java's producer sends a batch that is too large again in parts, and a damaged one as it was.
#[test]
fn a_batch_waits_for_the_one_before_it_that_was_too_large_or_damaged() {
    const CORRUPT: i16 = 2;
    const TOO_LARGE: i16 = 10;
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[("max.message.bytes", "1000")]);
    let large = batch(&[&[1; 600], &[2; 600]], 1, Some((7, 0, 0)));
    assert_eq!(client.produce("t", 0, large).0, TOO_LARGE);
    assert_eq!(client.produce("t", 0, sent(7, 2)).0, OUT_OF_ORDER);
    assert_eq!([0, 1, 2].map(|at| client.produce("t", 0, sent(7, at))), [(0, 0), (0, 1), (0, 2)]);
    let mut damaged = sent(8, 0).to_vec();
    *damaged.last_mut().expect("it has bytes") ^= 1;
    assert_eq!(client.produce("t", 0, damaged.into()).0, CORRUPT);
    assert_eq!(client.produce("t", 0, sent(8, 1)).0, OUT_OF_ORDER);
    assert_eq!([0, 1].map(|at| client.produce("t", 0, sent(8, at))), [(0, 3), (0, 4)]);
}

/// Its leader may have sent them here (KIP-392). `kafka-replica-verification.sh`, which is replica -2, asks every replica, and takes
/// a refusal for one without records.
#[test]
fn consumers_that_say_their_rack_read_what_another_broker_leads() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    replicate(&lab, "t", &[ME]);
    assert_eq!(client.produce("t", 0, record(b"one")), (0, 0));
    publish(&lab, |image| {
        let broker = Broker::clone(image.broker(ME).expect("it is registered"));
        Record::Broker(Broker { id: OTHER, ..broker })
    });
    lead(&lab, "t", 0, Some(OTHER));
    let mut read_as = |replica: i32, rack: &str| {
        let request = fetch(0, 1, &[("t", 0, 0)]).with_replica_id(BrokerId(replica));
        let request = request.with_rack_id(StrBytes::from_string(rack.to_owned()));
        let answer = client.call(&request, FETCH);
        let (_, data) = fetched(&answer).next().expect("one partition");
        (data.error_code, data.records.as_ref().is_some_and(|records| !records.is_empty()))
    };
    assert_eq!(read_as(-2, ""), (0, true));
    let mut read = |rack: &str| read_as(-1, rack);
    assert_eq!(read("rack"), (0, true));
    assert_eq!(read(""), (NOT_LEADER, false));
    set_in_sync(&lab, "t", &[OTHER]);
    assert_eq!(read("rack"), (NOT_LEADER, false), "it may be behind for long");
    set_in_sync(&lab, "t", &[ME, OTHER]);
    // The leadership may go between a look at the partition and the wait for more.
    let waits = |reads_followers: bool| {
        lab.on(0, move |shard| {
            let key = shard.partitions()[0].key;
            watch(shard, &key, 1, reads_followers, Weak::new());
            shard.watchers() == 1
        })
    };
    assert!(!waits(false) && waits(true));
}
