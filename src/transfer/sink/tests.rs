//! Orders of results that need exact control. The tests of `restore` run whole imports.

use super::*;
use crate::contract::kafka::{GroupOffset, Metadata, PartitionMetadata, TopicMetadata, TopicPartition};
use crate::contract::{Call, CallId, Calls, Reply, Request};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::import::request::{Action, Append, ImportResponse, Imported, Run};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{HEADER_BYTES, filler};
use std::ops::Range;
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey { topic: Uuid::max(), partition: 0 };

struct Rig {
    writer: Writer,
    calls: Calls,
    now: Time,
}

impl Rig {
    /// An empty partition, with one batch per request and three requests in flight.
    fn new() -> Rig {
        let writer = Writer::new(WriterOptions { request_bytes: HEADER_BYTES, lanes: 1, depth: 3 });
        let mut rig = Rig { writer, calls: Calls::new(0, 2_000), now: Time { monotonic_ns: 0, wall_ms: 0 } };
        rig.writer.add("t", Run { topic: KEY.topic, run: 1 }, 0..1);
        let [probe] = rig.expect([None]);
        assert_eq!(rig.respond(probe, Ok(0)), Some(Event::Ready(KEY, 0)));
        rig
    }

    fn push(&mut self, offsets: Range<i64>) -> Option<i64> {
        let records = offsets.clone().flat_map(|offset| filler(offset..offset + 1, 0)).collect();
        self.writer.push(KEY, Append { expected_end: offsets.start, records, ..Append::default() })
    }

    /// Within a second, appends with these expected ends are sent. `None` is a probe.
    #[track_caller]
    fn expect<const N: usize>(&mut self, ends: [Option<i64>; N]) -> [CallId; N] {
        self.now.monotonic_ns += 1_000_000_000;
        self.writer.flush(&mut self.calls);
        let (mut ids, mut sent) = (Vec::new(), Vec::new());
        while let Some((id, call)) = self.calls.poll(self.now) {
            if let Call::Cluster(_, Request::Import { request, .. }) = call {
                ids.push(id);
                sent.push(if let Action::Append(it) = &request.partitions[0].action {
                    Some(it.expected_end)
                } else {
                    None
                });
                continue;
            }
            let partitions = vec![PartitionMetadata { leader: Some(1), leader_epoch: 0, replicas: 1 }];
            let topic = TopicMetadata {
                name: "t".into(),
                id: KEY.topic,
                error: ErrorCode::NONE,
                is_internal: false,
                partitions,
            };
            let metadata = Metadata { topics: vec![topic], ..Metadata::default() };
            self.writer.reply(self.now, id, Ok(Reply::Metadata(metadata)), &self.calls);
            self.writer.flush(&mut self.calls);
        }
        assert_eq!(sent, ends);
        ids.try_into().unwrap()
    }

    fn respond(&mut self, id: CallId, end: Result<i64, ErrorCode>) -> Option<Event> {
        let result = end.map(|end_offset| Imported { end_offset }).map_err(|code| ApiError::new(code, ""));
        self.writer.reply(
            self.now,
            id,
            Ok(Reply::Import(ImportResponse(vec![result]), Vec::new())),
            &self.calls,
        );
        self.writer.poll()
    }
}

#[test]
fn one_partition_fills_the_pipeline_and_a_later_success_covers_earlier_appends() {
    let mut rig = Rig::new();
    assert_eq!(rig.push(0..4), Some(4));
    let [first, second, _] = rig.expect([0, 1, 2].map(Some));
    assert_eq!(rig.respond(second, Ok(2)), Some(Event::Acknowledged(KEY, 2)));
    assert_eq!(rig.respond(first, Err(ErrorCode::REQUEST_TIMED_OUT)), None);
    rig.expect([Some(3)]);
    assert_eq!(rig.writer.buffered_bytes(), 2 * HEADER_BYTES);
}

#[test]
fn an_append_behind_a_failed_one_is_sent_again_without_a_probe() {
    let mut rig = Rig::new();
    rig.push(0..2);
    let [first, second] = rig.expect([0, 1].map(Some));
    assert_eq!(rig.respond(second, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)), None);
    assert_eq!(rig.respond(first, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)), None);
    rig.expect([0, 1].map(Some));
}

#[test]
fn a_log_that_lost_acknowledged_records_starts_over() {
    let mut rig = Rig::new();
    rig.push(0..1);
    let [first] = rig.expect([Some(0)]);
    rig.respond(first, Ok(1));
    rig.push(1..2);
    let [second] = rig.expect([Some(1)]);
    rig.respond(second, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    let [probe] = rig.expect([None]);
    assert_eq!(rig.respond(probe, Ok(0)), Some(Event::Ready(KEY, 0)));
    assert_eq!((rig.push(2..3), rig.push(0..1)), (None, Some(1)));
}

#[test]
fn a_full_disk_fails_the_topic_after_the_retry_timeout() {
    let mut rig = Rig::new();
    rig.push(0..1);
    let events = [(); 3].map(|()| {
        let [id] = rig.expect([Some(0)]);
        rig.respond(id, Err(ErrorCode::KAFKA_STORAGE_ERROR))
    });
    let [None, None, Some(Event::Failed(_, error))] = &events else { panic!("{events:?}") };
    assert!(failure("write", error).0.contains("a disk is full"));
    assert!(rig.writer.is_idle() && rig.writer.buffered_bytes() == 0);
}

#[test]
fn a_large_group_is_written_in_parts_and_no_offset_exceeds_the_end() {
    let Rig { mut calls, now, .. } = Rig::new();
    let offsets = (0..1_200).map(|partition| GroupOffset {
        at: TopicPartition { topic: "t".into(), partition },
        offset: 9,
        metadata: String::new(),
    });
    let group = Group { name: "g".into(), is_share: false, offsets: offsets.collect() };
    let mut commit = CommitGroups::start(vec![group], &|at| (at.partition > 0).then_some(5), &mut calls);
    let mut written = Vec::new();
    while let Some((id, Call::Cluster(_, Request::CommitOffsets { offsets, .. }))) = calls.poll(now) {
        written.extend(offsets.iter().map(|it| (it.at.partition, it.offset)));
        commit.reply(now, id, Ok(Reply::Altered(vec![Ok(()); offsets.len()])), &mut calls);
    }
    written.sort_unstable();
    assert!(written.into_iter().eq((1..1_200).map(|partition| (partition, 5))));
    assert_eq!(commit.take().unwrap().written, ["g"]);
}
