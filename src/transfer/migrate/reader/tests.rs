//! Sources that are slow, compact during the copy, run from a snapshot, or have lost a marker.

use super::*;
use crate::contract::Cluster;
use crate::contract::kafka::{PartitionMetadata, TopicMetadata, TopicPartition};
use crate::migrate::batches::tests::batch;
use crate::migrate::cursor::unread;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use uuid::Uuid;

/// Copies a compacted partition that ends at offset 7, with `delete.retention.ms=0`. `source` gets the offsets of the copy
/// and the wait of a fetch, and returns the offsets that can be read. A fetch returns one of them.
fn copy(source: impl Fn(&[i64], i32) -> Vec<i64>) -> (Vec<i64>, String) {
    let (copied, end) = run(false, Cursor::new(unread(0), 0), |cluster, request, copied| {
        let offsets =
            if cluster == Cluster::Source { source(copied, request.max_wait_ms) } else { copied.to_vec() };
        let next = offsets.into_iter().find(|offset| *offset >= request.partitions[0].offset);
        let records = next.map(|offset| batch(offset, 0, "x")).unwrap_or_default().into();
        Fetched { log_start: 0, last_stable: 7, high_watermark: 7, aborted: Vec::new(), records }
    });
    (copied, end.err().unwrap_or_default())
}

/// Copies a tiered or compacted partition. Returns the last offset of each append, and the checkpoint or the problem.
fn run(
    is_tiered: bool,
    cursor: Cursor,
    fetch: impl Fn(Cluster, &Fetch, &[i64]) -> Fetched,
) -> (Vec<i64>, Result<Checkpoint, String>) {
    let mut reader = Reader {
        follows: true,
        fetch_bytes: 1 << 10,
        memory_bytes: 1 << 20,
        comparer: Comparer::new(1),
        ..Reader::default()
    };
    let origin = Origin {
        at: TopicPartition { topic: "t".into(), partition: 0 },
        topic_id: Uuid::nil(),
        tombstone_ms: (!is_tiered).then_some(0),
        is_tiered,
    };
    let key = PartitionKey { topic: Uuid::nil(), partition: 0 };
    reader.add(key, origin, cursor);
    let (mut calls, mut copied) = (Calls::new(1, 10_000), Vec::new());
    for ms in (0..20_000).step_by(100) {
        let now = Time { monotonic_ns: ms * 1_000_000, wall_ms: ms as i64 };
        reader.send(now, 0, &mut calls);
        let Some((id, Call::Cluster(cluster, request))) = calls.poll(now) else { continue };
        let reply = if let Request::Fetch { request, .. } = request {
            Reply::Fetch(vec![Ok(fetch(cluster, &request, &copied))])
        } else {
            let partitions = vec![PartitionMetadata { leader: Some(1), leader_epoch: -1, replicas: 1 }];
            let topic = TopicMetadata {
                name: "t".into(),
                id: Uuid::nil(),
                is_internal: false,
                error: ErrorCode::NONE,
                partitions,
            };
            Reply::Metadata(Metadata { cluster_id: String::new(), brokers: vec![1], topics: vec![topic] })
        };
        reader.reply(now, id, Ok(reply), &mut calls);
        match reader.poll() {
            Some((_, Event::Records(append))) => copied.push(append.end_offset - 1),
            Some((_, Event::Halted(message) | Event::Failing(message))) => return (copied, Err(message)),
            _ => {}
        }
    }
    (copied, Ok(reader.cursor(key).unwrap().safe_checkpoint()))
}

#[test]
fn a_slow_source_gets_more_time_and_a_silent_one_is_reported() {
    let all = Vec::from_iter(0..7);
    assert_eq!(copy(|_, wait_ms| if wait_ms > 350 { all.clone() } else { vec![] }), (all, String::new()));
    assert!(copy(|_, _| vec![]).1.contains("returns no records of t-0 from offset 0"));
}

#[test]
fn an_idle_compacted_topic_is_copied_unless_it_loses_a_copied_record() {
    assert_eq!(copy(|_, _| vec![0, 2, 4, 6]), (vec![0, 2, 4, 6], String::new()));
    // Offset 3 is the tombstone for offset 0.
    let (copied, message) = copy(|copied, _| if copied.is_empty() { vec![0, 2, 3, 6] } else { vec![2, 6] });
    assert!(message.contains("delete.retention.ms=0") && !copied.contains(&6), "{copied:?}: {message}");
}

/// Resumes a copy of 20 records. The source has 22, and `source` returns the batch for an offset.
fn resume(source: impl Fn(i64) -> Vec<u8>) -> (Vec<i64>, Option<String>) {
    let cursor = Cursor::new(Checkpoint { offset: 20, ..unread(0) }, 20);
    let (copied, end) = run(false, cursor, |cluster, request, _| {
        let records = match request.partitions[0].offset {
            22.. => Vec::new(),
            offset if cluster == Cluster::Source => source(offset),
            offset => batch(offset, 0, "x"),
        };
        Fetched {
            log_start: 0,
            last_stable: 22,
            high_watermark: 22,
            aborted: Vec::new(),
            records: records.into(),
        }
    });
    (copied, end.err())
}

#[test]
fn other_records_of_the_same_epoch_stop_the_copy_with_their_first_offset() {
    for first in 0..20 {
        let result = resume(|offset| batch(offset, 0, if offset < first { "x" } else { "y" }));
        assert_eq!(result, (vec![], Some(format!("partition 0: {}", difference(first)))));
    }
}

#[test]
fn a_copy_resumes_if_its_last_batch_is_unchanged_or_compacted() {
    assert_eq!(resume(|offset| batch(offset, 0, "x")), (vec![20, 21], None));
    assert_eq!(resume(|offset| batch(offset.max(20), 0, "y")), (vec![20, 21], None));
}

/// One producer's log: `r` is a record, `a` and `c` are markers, and `|` begins a leader epoch. Consumers skip the
/// transaction that starts at `aborted`.
fn tiered(log: &str, last_stable: i64, aborted: Option<i64>) -> impl Fn(Cluster, &Fetch, &[i64]) -> Fetched {
    let kinds = log.split('|').zip(0..).flat_map(|(part, epoch)| part.chars().map(move |kind| (kind, epoch)));
    let batches = Vec::from_iter(kinds.zip(0..).map(|((kind, epoch), offset)| {
        let mut builder = BatchBuilder::new(Codec::None).producer(7, 0, 0).transactional(true, kind != 'r');
        builder.push(1, Some(&[0, 0, 0, u8::from(kind == 'c')]), None, &[]);
        builder.build(offset, epoch)
    }));
    move |_, request, _| Fetched {
        log_start: 0,
        last_stable,
        high_watermark: batches.len() as i64,
        aborted: Vec::from_iter(aborted.filter(|_| request.read_committed).map(|first| (7, first))),
        records: batches.get(request.partitions[0].offset as usize).cloned().unwrap_or_default().into(),
    }
}

#[test]
fn a_lost_marker_stops_the_copy_before_the_wrong_one_also_after_a_restart() {
    for (log, aborted, outcome) in
        [("rcr|rc", Some(2), "aborted"), ("rcr|ra", Some(3), "committed"), ("rcr|", None, "committed")]
    {
        let (_, checkpoint) = run(true, Cursor::new(unread(0), 0), tiered("rcr", 2, None));
        for cursor in [Cursor::new(unread(0), 0), Cursor::new(checkpoint.unwrap(), 3)] {
            let (copied, end) = run(true, cursor, tiered(log, log.len() as i64 - 1, aborted));
            assert!(
                end.unwrap_err().contains(&format!("{outcome} transaction at offset 2"))
                    && !copied.contains(&4)
            );
        }
    }
}

#[test]
fn a_transaction_may_span_leader_epochs_or_stay_open() {
    for (log, last_stable, aborted) in
        [("r|r|rc", 4, None), ("r|r|ra", 4, Some(0)), ("r|cra", 4, Some(2)), ("rcr|r", 2, None)]
    {
        let (copied, end) = run(true, Cursor::new(unread(0), 0), tiered(log, last_stable, aborted));
        assert_eq!((copied, end.map(|it| it.offset)), (vec![0, 1, 2, 3], Ok(last_stable)), "{log}");
    }
}

#[test]
fn a_last_stable_offset_that_is_newer_than_the_high_watermark_is_no_lost_marker() {
    let is_first = std::cell::Cell::new(true);
    let (copied, _) = run(true, Cursor::new(unread(0), 0), |cluster, request, copied| {
        tiered(if is_first.take() { "r" } else { "rc" }, 2, None)(cluster, request, copied)
    });
    assert_eq!(copied, [0, 1]);
}
