//! Imports on one leader with a real store.

use super::*;
use crate::cluster::metadata::{Command, NewTopic, Reply, fixture};
use crate::data_plane::call::{Call, Marker, Stamp};
use crate::data_plane::fetch_session::FetchParams;
use crate::data_plane::import::batches::OFFSET_MAX;
use crate::data_plane::import::request::{Append, Change, Kind, Run, Source};
use crate::data_plane::partition::{Ask, DurableEnd, FetchFrom};
use crate::data_plane::replica::fixture::{A, B, Broker, Reach};
use crate::data_plane::replica::{Consumer, FetchBudget, PartitionFetch, PartitionRead};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchBuilder, HEADER_BYTES, IMPORTED_PRODUCER_BIT, filler};
use ringlog_storage::compression::Codec;
use ringlog_storage::transactions::Producer;
use std::ops::Range;

const SOURCE_EPOCH: i32 = 40;
const PRODUCER: Producer = Producer { id: 7, epoch: 0 };
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;
const DELETE_HORIZON: u8 = 0x40;

/// A broker that leads an importing partition.
struct Lab {
    broker: Broker,
    key: PartitionKey,
    run: Run,
}

fn change(broker: &mut Broker, change: Change) -> Run {
    let Reply::ImportsAltered(changed) = broker.cluster.run(&Command::AlterImports(change)) else { panic!() };
    broker.settle();
    changed.unwrap().remove(0).unwrap()
}

impl Lab {
    fn new(kind: Kind, replicas: &[i32], settings: &[(&str, &str)]) -> Lab {
        let mut broker = Broker::new();
        let topic = NewTopic {
            assignments: vec![(0, replicas.to_vec())],
            settings: settings.iter().map(|&(name, value)| (name.into(), Some(value.into()))).collect(),
            ..fixture::topic("t", -1, -1)
        };
        let source = Source { kind, cluster_id: "c".into(), topic_id: A, point: String::new() };
        let run = change(&mut broker, Change::Create { topics: vec![(topic, source)], validate_only: false });
        Lab { broker, key: PartitionKey { topic: run.topic, partition: 0 }, run }
    }

    fn mirror() -> Lab {
        Lab::new(Kind::Mirror, &[1], &[])
    }

    fn send(&mut self, action: Action) {
        let request = ImportPartition { key: self.key, run: self.run.run, action };
        self.broker.manager.import(self.broker.now, request, 500, ());
    }

    fn results(&mut self) -> Vec<Result<i64, ErrorCode>> {
        self.broker.settle();
        std::mem::take(&mut self.broker.results)
    }

    fn call(&mut self, action: Action) -> Result<i64, ErrorCode> {
        self.send(action);
        self.results().remove(0)
    }

    fn produce(&mut self) -> Result<i64, ErrorCode> {
        self.broker.produce(self.key, &records(0..2));
        self.results().remove(0)
    }

    /// Returns the log end.
    fn finish(&mut self) -> i64 {
        self.run = change(&mut self.broker, Change::Stop(vec![self.run.topic]));
        change(&mut self.broker, Change::Seal(vec![self.run]));
        let end = self.call(Action::Abort).unwrap();
        assert_eq!(self.call(Action::Abort), Ok(end));
        change(&mut self.broker, Change::Open(vec![(self.run, SOURCE_EPOCH)]));
        end
    }

    fn restart(&mut self) {
        self.broker.restart(&[A, B]);
        self.broker.settle();
    }

    fn offsets(&self) -> Range<i64> {
        self.broker.offsets(self.key)
    }

    fn read(&self, fetch_offset: i64) -> PartitionRead {
        let params = FetchParams {
            fetch_offset,
            max_bytes: 1 << 20,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        };
        let fetch = PartitionFetch { index: 0, key: self.key, params };
        self.broker.manager.view().read(&fetch, &Consumer::default(), FetchBudget::new(1 << 20))
    }
}

fn append(expected_end: i64, log_start: i64, batches: &[Vec<u8>]) -> Action {
    Action::Append(Append { expected_end, log_start, end_offset: 0, records: batches.concat().into() })
}

fn build(codec: Codec, offsets: Range<i64>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec).producer(PRODUCER.id, PRODUCER.epoch, 0);
    for _ in offsets.clone() {
        builder.push(1, Some(b"key"), Some(b"value"), &[]);
    }
    builder.build(offsets.start, SOURCE_EPOCH)
}

fn records(offsets: Range<i64>) -> Vec<u8> {
    build(Codec::None, offsets)
}

/// Sets attribute bits, and computes the CRC-32C again.
fn with(attributes: u8, mut batch: Vec<u8>) -> Vec<u8> {
    batch[22] |= attributes;
    let add_byte = |crc: u32, byte: &u8| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78))
    };
    let crc = !batch[21..].iter().fold(!0, add_byte);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// What Kafka's cleaner leaves of a producer's last batch or marker.
fn emptied(attributes: u8, offsets: Range<i64>) -> Vec<u8> {
    let mut batch = filler(offsets, SOURCE_EPOCH).to_vec();
    batch[43..51].copy_from_slice(&PRODUCER.id.to_be_bytes());
    with(attributes, batch)
}

fn marker(offset: i64, producer: Producer, outcome: Outcome) -> Vec<u8> {
    [&offset.to_be_bytes(), &marker_batch(producer, outcome, 3, 1)[8..]].concat()
}

#[test]
fn only_the_leader_epoch_and_the_producer_id_change() {
    let settings = [
        ("max.message.bytes", "70"),
        ("compression.type", "gzip"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    let mut lab = Lab::new(Kind::Mirror, &[1], &settings);
    for (base, codec) in [(0, Codec::None), (5, Codec::Zstd), (7, Codec::Lz4)] {
        let mut expected = with(DELETE_HORIZON, build(codec, base..base + 2));
        assert_eq!(lab.call(append(0, 0, &[expected.clone()])), Ok(base + 2));
        expected[12..16].fill(0);
        expected[43..51].copy_from_slice(&(PRODUCER.id | IMPORTED_PRODUCER_BIT).to_be_bytes());
        let stored: Vec<u8> = lab.read(base).records.iter().flat_map(|it| it.as_bytes()).copied().collect();
        assert_eq!(stored, with(0, expected));
        assert_eq!(batch::stored(&stored).unwrap().imported().header(base, 0), stored[..HEADER_BYTES]);
    }
}

#[test]
fn a_local_producer_with_an_imported_id_writes_no_duplicate() {
    let mut lab = Lab::mirror();
    assert_eq!(lab.call(append(0, 0, &[records(0..2)])), Ok(2));
    assert_eq!(lab.produce(), Err(REFUSAL));
    lab.finish();
    assert_eq!(lab.produce(), Ok(2));
    assert_eq!(lab.call(Action::Probe), Err(ErrorCode::PRODUCER_FENCED));
}

#[test]
fn a_retry_adds_only_what_is_missing() {
    let mut lab = Lab::mirror();
    let (first, second) = (records(0..2), records(4..6));
    assert_eq!(lab.call(append(2, 0, &[records(4..6)])), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!(
        lab.call(append(0, 0, &[first.clone(), second[..70].to_vec()])),
        Err(ErrorCode::CORRUPT_MESSAGE)
    );
    assert_eq!(lab.call(Action::Probe), Ok(2));
    assert_eq!(lab.call(append(0, 0, &[first, second])), Ok(6));
    assert_eq!(lab.call(append(6, 0, &[filler(1..9, 0).to_vec()])), Ok(9));
    assert_eq!(
        lab.call(Action::Append(Append { end_offset: 12, log_start: 99, ..Append::default() })),
        Ok(12)
    );
    assert_eq!(lab.offsets(), 12..12);
}

#[test]
fn invalid_batches_change_nothing() {
    let mut lab = Lab::mirror();
    lab.call(append(0, 0, &[with(TRANSACTIONAL, records(0..2))])).unwrap();
    let changed = |at: usize, byte| {
        let mut batch = records(5..6);
        batch[at] = byte;
        batch
    };
    for (batch, code) in [
        (changed(16, 1)[..30].to_vec(), ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT),
        (changed(68, 0), ErrorCode::CORRUPT_MESSAGE),
        (with(0, changed(60, 2)), ErrorCode::INVALID_RECORD),
        (with(TRANSACTIONAL, changed(43, 0xff)), ErrorCode::INVALID_RECORD),
        (records(1..3), ErrorCode::INVALID_RECORD),
        (records(OFFSET_MAX..OFFSET_MAX + 2), ErrorCode::INVALID_RECORD),
        (emptied(TRANSACTIONAL | CONTROL, 2..3), ErrorCode::INVALID_RECORD),
    ] {
        assert_eq!((lab.call(append(2, 0, &[batch])), lab.offsets()), (Err(code), 0..2));
    }
}

#[test]
fn a_log_starts_inside_a_batch_at_a_huge_offset() {
    let (mut lab, base) = (Lab::mirror(), 2 * UNCOMMITTED_OFFSETS_MAX + 5);
    assert_eq!(lab.call(append(0, base + 1, &[records(base..base + 3)])), Ok(base + 3));
    for _ in 0..2 {
        let (store, ix) = (lab.broker.manager.store(), lab.broker.ix(lab.key));
        assert_eq!(lab.offsets(), base + 1..base + 3);
        assert!(!store.compaction_state(ix).is_used(), "deleted fillers do not slow fetches down");
        assert!(lab.read(base + 1).bytes > 0);
        lab.restart();
    }
}

#[test]
fn what_kafkas_cleaner_leaves_is_compacted_only_after_finishing() {
    let settings = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")];
    let (mut lab, far) = (Lab::new(Kind::Mirror, &[1], &settings), 1 << 33);
    let batches = [
        with(DELETE_HORIZON, records(1..3)),
        emptied(TRANSACTIONAL, 4..6),
        emptied(TRANSACTIONAL | CONTROL, 6..7),
        records(far..far + 2),
    ];
    assert_eq!(lab.call(append(0, 1, &batches)), Ok(far + 2));
    lab.restart();
    let ix = lab.broker.ix(lab.key);
    let state = |broker: &Broker| broker.manager.store().compaction_state(ix).clone();
    lab.broker.run_for(31_000);
    assert!(state(&lab.broker).is_used() && state(&lab.broker).clean_offset == 0);
    assert_eq!(lab.finish(), far + 2, "no transaction is open");
    lab.broker.run_until(|broker| state(broker).clean_offset == far + 2);
    assert_eq!(state(&lab.broker).undecodable_batches, 0);
}

#[test]
fn a_restored_topic_is_unreadable_and_does_not_expire_until_it_is_open() {
    let mut lab = Lab::new(Kind::Restore, &[1], &[("retention.ms", "1")]);
    lab.call(append(0, 0, &[records(0..2)])).unwrap();
    lab.broker.run_for(100);
    lab.broker.manager.apply_retention(lab.broker.now);
    assert_eq!((lab.read(0).error, lab.offsets()), (ErrorCode::REPLICA_NOT_AVAILABLE, 0..2));
    lab.finish();
    assert!(lab.read(0).bytes > 0);
    lab.broker.manager.apply_retention(lab.broker.now);
    assert_eq!(lab.offsets(), 2..2);
}

#[test]
fn only_finishing_aborts_an_imported_transaction() {
    let mut lab = Lab::mirror();
    let batches = [
        with(TRANSACTIONAL, records(0..2)),
        marker(2, PRODUCER, Outcome::Commit),
        with(TRANSACTIONAL, records(3..5)),
    ];
    lab.call(append(0, 0, &batches)).unwrap();
    lab.restart();
    let imported = Producer { id: PRODUCER.id | IMPORTED_PRODUCER_BIT, ..PRODUCER };
    assert_eq!(lab.broker.manager.abort_transaction(lab.broker.now, &lab.key, imported, 0), Err(REFUSAL));
    assert_eq!(lab.call(Action::Abort), Err(ErrorCode::UNKNOWN_LEADER_EPOCH));
    assert_eq!((lab.read(0).last_stable_offset, lab.finish(), lab.read(0).last_stable_offset), (3, 6, 6));
    let aborted = lab.broker.manager.store().aborted(lab.broker.ix(lab.key), 0..6).into_ranges();
    assert!(aborted.iter().map(|range| (range.producer_id, range.first_offset)).eq([(imported.id, 3)]));
}

#[test]
fn a_coordinators_marker_takes_no_offset_and_succeeds_only_on_a_confirmed_leader() {
    let mut lab = Lab::mirror();
    let (key, now, manager) = (lab.key, lab.broker.now, &mut lab.broker.manager);
    let (from, stamp) = (manager.view().address(), Stamp { coordinator_epoch: 0, append: 1 });
    let marker = Marker {
        from,
        coordinator: 0,
        id: "id".into(),
        stamp,
        producer: PRODUCER,
        outcome: Outcome::Abort,
        key,
        leader_epoch: 0,
    };
    for barrier in [Ok(Reply::Created(Vec::new())), Err(ErrorCode::REQUEST_TIMED_OUT)] {
        manager.on_marker(now, marker.clone());
        let Some(Effect::Propose { id, .. }) = manager.poll(now) else { panic!("no barrier") };
        manager.on_proposal(now, id, barrier.clone());
        let Some(Effect::Call(_, call)) = manager.poll(now) else { panic!("no response") };
        assert!(matches!(*call, Call::MarkerDone(_, is_done) if is_done == barrier.is_ok()));
    }
    assert_eq!(lab.offsets(), 0..0);
}

#[test]
fn many_batches_are_written_in_slices_and_a_later_run_fences_the_rest() {
    let mut lab = Lab::mirror();
    let singles = |offsets: Range<i64>| {
        append(offsets.start, 0, &offsets.map(|at| records(at..at + 1)).collect::<Vec<_>>())
    };
    lab.send(singles(0..2_500));
    lab.send(singles(2_500..2_501));
    assert!(lab.offsets().end < 2_500);
    assert_eq!(lab.results(), [Ok(2_500), Ok(2_501)]);
    lab.send(singles(2_501..4_000));
    let end = lab.offsets().end;
    lab.run = change(&mut lab.broker, Change::BeginRun(vec![lab.run.topic]));
    assert_eq!(lab.results(), [Err(ErrorCode::PRODUCER_FENCED)]);
    assert_eq!(lab.call(Action::Probe), Ok(end));
}

#[test]
fn an_import_waits_for_a_move_and_ends_with_its_topic() {
    let mut lab = Lab::mirror();
    lab.call(append(0, 0, &[records(0..2)])).unwrap();
    let end_move = lab.broker.pause(lab.key);
    assert_eq!(lab.call(append(2, 1, &[])), Err(ErrorCode::KAFKA_STORAGE_ERROR));
    lab.send(append(2, 1, &[records(2..4)]));
    assert_eq!(lab.results(), []);
    lab.broker.reach = Reach::All;
    lab.broker.cluster.run(&end_move);
    assert_eq!((lab.results(), lab.offsets()), (vec![Ok(4)], 1..4));
    lab.send(append(4, 1, &[records(4..6)]));
    lab.send(Action::Append(Append { end_offset: OFFSET_MAX, ..Append::default() }));
    change(&mut lab.broker, Change::Delete(vec![lab.run]));
    assert_eq!(lab.results(), [Err(ErrorCode::UNKNOWN_TOPIC_ID); 2]);
}

#[test]
fn the_response_waits_until_the_follower_has_the_records_and_the_log_start() {
    let mut lab = Lab::new(Kind::Mirror, &[1, 2], &[("min.insync.replicas", "2")]);
    lab.broker.manager.peers().on_follower_connected(1, 2, lab.broker.cluster.epoch(2));
    lab.send(append(0, 3, &[records(3..5)]));
    let fetch =
        FetchFrom { slot: 1, key: lab.key, leader_epoch: 0, offset: 0, last_epoch: -1, durable_end: 0 };
    let ends = vec![DurableEnd { slot: 1, end: 5 }];
    for message in [Ask::Fetch(vec![fetch]), Ask::Ends { taken: 0, ends }, Ask::Starts(vec![(1, 3)])] {
        assert_eq!(lab.results(), []);
        lab.broker.manager.peers().on_follower_message(lab.broker.now, 1, message).unwrap();
    }
    assert_eq!(lab.results(), [Ok(5)]);
    lab.send(append(5, 3, &[records(5..7)]));
    lab.broker.run_until(|broker| !broker.results.is_empty());
    assert_eq!(lab.results(), [Err(ErrorCode::REQUEST_TIMED_OUT)]);
    lab.send(Action::Probe);
    lab.broker.cluster.fence(2);
    assert_eq!(lab.results(), [Err(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND)]);
}
