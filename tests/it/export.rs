//! The broker's side of a backup, on the raw client.

use crate::transactions::producer::Producer;
use bytes::Bytes;
use kafka_protocol::messages::EndTxnRequest;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::export::{
    Action, Alter, Export, Exported, PARTITIONS_MAX, Position, Request, Response,
};
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::{BatchBuilder, peek};
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::requests::{batches, record};

pub const READ: Action = Action::Read { max_bytes: u32::MAX, partition_max_bytes: u32::MAX };
pub const ACTIONS: [Action; 3] = [READ, Action::Cut, Action::Lease { id: 1, duration_ms: 1 }];

/// Calls one of Ringlog's own APIs, and returns the body of the response.
pub fn call_raw(client: &mut Client, key: i16, body: &[u8]) -> Bytes {
    let frame = [&key.to_be_bytes()[..], &[0; 6], &[0xff; 2], body].concat();
    client.send_raw(&[&u32::try_from(frame.len()).unwrap().to_be_bytes()[..], &frame].concat()).unwrap();
    client.read_frame().unwrap().slice(4..)
}

pub fn call(client: &mut Client, request: &Request) -> Result<Response, ErrorCode> {
    let (key, body) = request.encode();
    request.decode_response(call_raw(client, key, &body)).unwrap().map_err(|error| error.code)
}

pub fn export(
    client: &mut Client,
    action: Action,
    positions: &[Position],
) -> Vec<Result<Exported, ErrorCode>> {
    match call(client, &Request::Export(Export { action, partitions: positions.to_vec() })) {
        Ok(Response::Partitions(results)) => results,
        other => panic!("{other:?}"),
    }
}

/// The start of each partition of a topic.
pub fn positions(client: &mut Client, name: &str) -> Vec<Position> {
    let Ok(Response::Metadata(metadata)) = call(client, &Request::Metadata) else { panic!("no metadata") };
    let topic = metadata.topics.iter().find(|topic| topic.name == name).unwrap();
    let at = |(partition, leader_epoch)| Position {
        topic: topic.id,
        partition,
        leader_epoch,
        offset: 0,
        last_epoch: -1,
    };
    (0..).zip(topic.partitions.iter().map(|leader| leader.epoch)).map(at).collect()
}

#[test]
fn reads_span_shards_keep_their_limit_and_refuse_bad_positions() {
    let data = folder();
    let broker = Start::new(data.path()).shards(2).ready();
    let client = &mut broker.client();
    client.create_topic("t", 4, &[]);
    (0..4).for_each(|index| assert_eq!(client.produce("t", index, record(&[index as u8; 5_000])), (0, 0)));
    let all = positions(client, "t");
    for (index, result) in (0..).zip(export(client, READ, &all)) {
        assert_eq!(Some(result.unwrap().records), client.fetch("t", index, 0).records);
    }
    for (max_bytes, count) in [(0, 1), (12_000, 2)] {
        let results = export(client, Action::Read { max_bytes, partition_max_bytes: max_bytes }, &all);
        assert_eq!(results.into_iter().map(|it| batches(it.unwrap().records).len()).sum::<usize>(), count);
    }

    assert_eq!(client.delete_records("t", 0, 1), (0, 1));
    let first = all[0];
    let cases = [
        (first, Ok((1, false, 0))),
        (Position { offset: i64::MIN, ..first }, Ok((1, false, 0))),
        (Position { offset: i64::MAX, ..first }, Ok((1, true, 0))),
        (Position { leader_epoch: 99, ..first }, Err(ErrorCode::UNKNOWN_LEADER_EPOCH)),
        (Position { partition: i32::MIN, ..first }, Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)),
        (Position { topic: uuid::Uuid::max(), ..first }, Err(ErrorCode::UNKNOWN_TOPIC_ID)),
    ];
    for action in ACTIONS {
        for (result, (position, expected)) in
            export(client, action, &cases.map(|case| case.0)).into_iter().zip(cases)
        {
            assert_eq!(
                result.map(|it| (it.log.log_start, it.log.is_diverged, it.records.len())),
                expected,
                "{position:?}"
            );
        }
        assert_eq!(export(client, action, &[]), []);
        let large = Request::Export(Export { action, partitions: vec![first; PARTITIONS_MAX + 1] });
        assert_eq!(call(client, &large), Err(ErrorCode::INVALID_REQUEST));
    }
}

#[test]
fn a_compacted_log_is_exported_without_gaps() {
    let data = folder();
    let broker = Start::new(data.path()).set("log.cleaner.backoff.ms", 100).ready();
    let client = &mut broker.client();
    client.create_topic("t", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")]);
    for key in [b"a", b"a", b"b", b"a", b"a"] {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(wall_ms(), Some(key), Some(b"value"), &[]);
        assert_eq!(client.produce("t", 0, builder.build(0, 0).into()).0, 0);
    }
    let start = positions(client, "t")[0];
    eventually("only the last value of each key is left", || {
        let (mut position, mut records) = (start, 0);
        while position.offset < 5 {
            let exported = export(client, READ, &[position]).remove(0).unwrap();
            assert!(!exported.log.is_diverged);
            for info in batches(exported.records).iter().map(|batch| peek(&batch.bytes).unwrap()) {
                assert!(info.base_offset <= position.offset, "a gap at {}", position.offset);
                assert!(info.record_count > 0 || exported.log.compacted_end > info.last_offset() + 1);
                (position.offset, position.last_epoch) = (info.last_offset() + 1, info.leader_epoch);
                records += info.record_count;
            }
        }
        records == 2
    });
}

#[test]
fn a_hold_keeps_markers_out_of_the_cut_and_a_report_outlives_a_restart() {
    const GAUGE: &str = "ringlog_backup_last_success_timestamp_seconds";
    let data = folder();
    let start = || Start::new(data.path()).shards(2).set("transaction.state.log.num.partitions", 2).ready();
    let broker = start();
    let (backup, client) = (&mut broker.client(), &mut broker.client());
    client.create_topic("t", 2, &[]);
    let all = positions(backup, "t");
    // On a stalled machine a hold can end by itself.
    eventually("a hold is unbroken", || {
        let (producer, id) = (Producer::init(client, "p"), wall_ms().unsigned_abs());
        producer.write(client, 0, "before");
        let held = call(backup, &Request::Alter(Alter::Hold { id, coordinators: vec![0, 1] })).unwrap();
        producer.write(client, 1, "during");
        let commit = client.send(&producer.end_request(true), 5);
        (0..5).for_each(|_| assert_eq!(backup.produce("t", 0, record(b"plain")).0, 0));
        let cut = export(backup, Action::Cut, &all);
        let released =
            call(backup, &Request::Alter(Alter::Release { id, coordinators: vec![0, 1] })).unwrap();
        assert_eq!(client.receive::<EndTxnRequest>(5, commit).error_code, 0);
        let is_unbroken =
            held == released && matches!(held, Response::Holds(it) if it.iter().all(Result::is_ok));
        let open = cut.iter().flatten().filter(|it| it.log.last_stable_offset < it.log.high_watermark);
        assert!(!is_unbroken || open.count() == 2, "{cut:?}");
        is_unbroken
    });
    let unknown = Request::Alter(Alter::Hold { id: 1, coordinators: vec![-1, 2] });
    assert_eq!(
        call(backup, &unknown),
        Ok(Response::Holds(vec![Err(ErrorCode::COORDINATOR_NOT_AVAILABLE); 2]))
    );

    let before = (wall_ms() / 1_000) as f64;
    assert_eq!(broker.metric(GAUGE), 0.0);
    assert_eq!(call(backup, &Request::Alter(Alter::Report)), Ok(Response::Done));
    broker.kill();
    let broker = start();
    eventually("the gauge shows the report", || (before..2.0 * before).contains(&broker.metric(GAUGE)));
}
