//! Scans of a real log. The simulator compares whole searches with consumers; these tests cover limits and gaps.

use super::*;
use crate::base::error::ErrorCode;
use crate::data_plane::replica::fixture::{A, B, Broker};
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::{Disk, Open};
use ringlog_storage::layout;
use ringlog_storage::reader::Segments;
use std::ops::Range;
use std::sync::Arc;

struct Lab {
    broker: Broker,
    request: Request,
    limits: Limits,
    status: Status,
}

impl Lab {
    fn new() -> Lab {
        let mut broker = Broker::new();
        let request = Request {
            topic: broker.create("t", &[1]).topic,
            partition: 0,
            offsets: 0..0,
            last_epoch: -1,
            read_committed: true,
            conditions: Conditions::default(),
            remote: false,
            matches_max: None,
        };
        let limits = Limits { read_bytes: 16 << 10, batch_bytes: 4 << 20, request_bytes: u64::MAX };
        Lab { broker, request, limits, status: Status::Running }
    }

    /// Appends a batch of values, and returns its size.
    fn produce(&mut self, codec: Codec, timestamp: i64, values: &[&[u8]]) -> u64 {
        let mut builder = BatchBuilder::new(codec);
        values.iter().for_each(|value| builder.push(timestamp, None, Some(value), &[]));
        let batch = builder.build(0, 0);
        self.broker.produce(self.request.key(), &batch);
        assert_eq!(self.broker.results.pop(), Some(Ok(self.request.offsets.end)));
        self.request.offsets.end += values.len() as i64;
        batch.len() as u64
    }

    /// Leaves the records only in a sealed segment, and starts a new leader epoch.
    fn seal(&mut self) {
        let ix = self.broker.ix(self.request.key());
        self.broker.manager.store_mut().roll(ix);
        self.broker.run_for(3_000);
        self.broker.restart(&[A, B]);
        self.broker.settle();
    }

    /// `between` runs after each round is planned.
    fn scan_with(&mut self, mut between: impl FnMut(&mut Broker)) -> Result<Response, ErrorCode> {
        let matcher = Arc::new(Matcher::new(&self.request.conditions).unwrap());
        let mut scan = Scan::new(self.request.clone(), Some(matcher), None, self.limits, Buffers::default());
        let (segments, disk) = (Segments::new(4), self.broker.drives[0]);
        while let Some(mut round) = scan.next_round(self.broker.manager.view(), self.status, false) {
            between(&mut self.broker);
            round.read.iter_mut().for_each(|read| read.run(&segments, &disk));
            round.examiner.iter_mut().for_each(|examiner| examiner.run(&disk, &mut || self.status));
            scan.complete(self.broker.manager.view(), round);
        }
        let response = scan.take_response(self.broker.manager.view());
        scan.close(&disk, &mut || self.status);
        response.map_err(|error| error.code)
    }

    fn scan(&mut self) -> Response {
        self.scan_with(|_| ()).unwrap()
    }
}

fn offsets(response: &Response) -> Vec<i64> {
    response.matches.iter().map(|found| found.offset).collect()
}

fn gaps(response: &Response) -> Vec<(Range<i64>, GapCause)> {
    response.gaps.iter().map(|gap| (gap.offsets.clone(), gap.cause)).collect()
}

#[test]
fn a_range_starts_and_ends_inside_batches_and_escapes_hide_no_field() {
    let mut lab = Lab::new();
    for codec in Codec::ALL {
        lab.produce(codec, 1, &[br#"{"a":"x"}"#, b"x", br#"{"a":"\u0078"}"#]);
    }
    lab.produce(Codec::None, 1, &[&br#"{"a":"\u0078"}"#[..]; 2]);
    lab.request.offsets = 1..16;
    lab.request.conditions.fields =
        vec![FieldCondition { pointer: "/a".into(), operator: Operator::Equal, value: "x".into() }];
    let from_memory = lab.scan();
    assert_eq!(offsets(&from_memory), [2, 3, 5, 6, 8, 9, 11, 12, 14, 15]);
    assert_eq!((from_memory.stats.records_examined, from_memory.stats.values_not_json), (15, 5));
    lab.seal();
    assert_eq!(lab.scan(), from_memory);
    lab.request.conditions = Conditions { regexes: vec!["^x$".into()], ..Conditions::default() };
    assert_eq!(offsets(&lab.scan()), [1, 4, 7, 10, 13]);
}

#[test]
fn escapes_hide_no_text_and_an_encoded_value_is_a_gap_for_fields() {
    let mut lab = Lab::new();
    for codec in [Codec::None, Codec::Snappy] {
        lab.produce(codec, 1, &[br#"{"a":"M\u00fcller"}"#, b"\0\0\0\0\x01\x02"]);
    }
    lab.request.conditions.contains = vec!["Müller".into()];
    let response = lab.scan();
    assert_eq!((offsets(&response), response.matcher_version), (vec![0, 2], MATCHER_VERSION));
    lab.request.conditions = serde_json::from_str(r#"{"fields":[{"pointer":"/a","value":"1"}]}"#).unwrap();
    assert_eq!(gaps(&lab.scan()), [(1..2, GapCause::Undecodable), (3..4, GapCause::Undecodable)]);
}

#[test]
fn a_request_advances_whatever_ends_it_unless_it_is_cancelled() {
    let mut lab = Lab::new();
    (0..3).for_each(|_| _ = lab.produce(Codec::None, 1, &[b"a", b"b"]));
    lab.request.matches_max = Some(3);
    assert_eq!(lab.scan().next_offset, 3);
    lab.status = Status::Late;
    assert_eq!(lab.scan().next_offset, 2);
    (lab.status, lab.limits.request_bytes) = (Status::Running, 0);
    assert_eq!(lab.scan().next_offset, 2);
    lab.status = Status::Cancelled;
    assert!(lab.scan_with(|_| panic!("nothing is read")).is_err());
}

#[test]
fn large_records_end_a_response_become_offsets_or_are_gaps() {
    let mut lab = Lab::new();
    let bytes = vec![b'x'; MATCH_BYTES_MAX + 1];
    lab.produce(Codec::Snappy, 1, &[&bytes, &bytes[..600_000], &bytes[..600_000], b"small"]);
    lab.produce(Codec::None, 1, &[&bytes[..200_000]]);
    let response = lab.scan();
    assert!(response.matches.iter().map(|found| found.content.is_some()).eq([false, true]));
    assert_eq!(response.next_offset, 2);
    lab.limits.batch_bytes = 150_000;
    let from_memory = lab.scan();
    assert_eq!(offsets(&from_memory), [3]);
    assert_eq!(gaps(&from_memory), [(0..3, GapCause::MemoryLimit), (4..5, GapCause::MemoryLimit)]);
    lab.seal();
    assert_eq!(lab.scan(), from_memory);
}

#[test]
fn a_record_on_which_a_pattern_could_take_minutes_is_a_gap() {
    let mut lab = Lab::new();
    lab.produce(Codec::None, 1, &[&[b'a'; 100_000], b"a@b"]);
    lab.request.conditions.regexes = vec!["@|(?-u)[ab]*a[ab]{5000}[^ab]".into()];
    let response = lab.scan();
    assert_eq!((offsets(&response), gaps(&response)), (vec![1], vec![(0..1, GapCause::PatternLimit)]));
    lab.request.conditions.regexes = vec![r"\w+@\w+".into()];
    assert_eq!(gaps(&lab.scan()), []);
}

#[test]
fn only_the_lower_time_bound_skips_records() {
    let mut lab = Lab::new();
    for timestamp in [1, 2, 3, 9, 5, 1, 9, 5] {
        lab.produce(Codec::None, timestamp, &[&[0; 5_000]]);
    }
    lab.request.conditions = Conditions { since_ms: Some(5), until_ms: Some(6), ..Conditions::default() };
    let from_memory = lab.scan();
    assert_eq!((offsets(&from_memory), from_memory.stats.offsets_excluded), (vec![4, 7], 3));
    lab.seal();
    assert_eq!(lab.scan(), from_memory);
}

#[test]
fn damage_costs_only_its_batch_in_open_and_sealed_segments() {
    for is_sealed in [false, true] {
        let mut lab = Lab::new();
        // More than the tail holds.
        let size = (0..40).map(|_| lab.produce(Codec::None, 1, &[&[0; 70_000]])).max().unwrap();
        if is_sealed {
            lab.seal();
        }
        let file =
            lab.broker.drives[0].open(&layout::segment_file(&lab.request.key(), 0), Open::Direct).unwrap();
        // A value, the magic byte, the base offset, and the highest and the lowest byte of the length.
        for (batch, at) in [(1, 100), (3, 16), (5, 7), (7, 8), (9, 11)] {
            file.write_at(batch * size + at, &[0x55]).unwrap();
        }
        lab.request.offsets.end = 11;
        let response = lab.scan();
        assert_eq!(offsets(&response), [0, 2, 4, 6, 8, 10]);
        assert_eq!(gaps(&response), [1, 3, 5, 7, 9].map(|offset| (offset..offset + 1, GapCause::Corrupt)));
    }
}

#[test]
fn a_deletion_under_a_read_is_not_corruption() {
    let mut lab = Lab::new();
    lab.produce(Codec::None, 1, &[b"a", b"b"]);
    lab.seal();
    lab.produce(Codec::None, 1, &[b"c", b"d"]);
    let key = lab.request.key();
    let delete = |broker: &mut Broker| {
        broker.manager.delete_records(broker.now, (&key, -1), 3, 1_000, ());
        broker.run_for(3_000);
    };
    let response = lab.scan_with(delete).unwrap();
    assert_eq!((offsets(&response), gaps(&response)), (vec![3], vec![(0..3, GapCause::Deleted)]));
}

#[test]
fn a_log_that_has_lost_records_is_reported() {
    let mut lab = Lab::new();
    lab.produce(Codec::None, 1, &[b"a", b"b"]);
    lab.request.last_epoch = lab.scan().last_epoch;
    lab.seal();
    lab.produce(Codec::None, 1, &[b"c", b"d"]);
    for (start, diverged) in [(2, 4), (3, 3)] {
        lab.request.offsets = start..i64::MAX;
        assert_eq!(gaps(&lab.scan()), [(diverged..i64::MAX, GapCause::Diverged)]);
    }
    lab.request.last_epoch = i32::MAX;
    assert_eq!(lab.scan_with(|_| ()), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    lab.request.offsets.start = i64::MIN;
    assert_eq!(lab.scan_with(|_| ()), Err(ErrorCode::INVALID_REQUEST));
}
