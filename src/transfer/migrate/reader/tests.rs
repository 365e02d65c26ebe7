//! Sources that are slow, or compact during the copy.

use super::*;
use crate::migrate::batches::tests::batch;
use crate::migrate::cursor::unread;
use crate::transfer::Cluster;
use crate::transfer::kafka::{PartitionMetadata, TopicMetadata, TopicPartition};
use uuid::Uuid;

/// Copies a compacted partition that ends at offset 7, with `delete.retention.ms=0`. `source` gets the offsets of the copy
/// and the wait of a fetch, and returns the offsets that can be read. A fetch returns one of them.
fn copy(source: impl Fn(&[i64], i32) -> Vec<i64>) -> (Vec<i64>, String) {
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
        tombstone_ms: Some(0),
    };
    reader.add(PartitionKey { topic: Uuid::nil(), partition: 0 }, origin, Cursor::new(unread(0), 0));
    let (mut calls, mut copied) = (Calls::new(1, 10_000), Vec::new());
    for ms in (0..20_000).step_by(100) {
        let now = Time { monotonic_ns: ms * 1_000_000, wall_ms: ms as i64 };
        reader.send(now, 0, &mut calls);
        let Some((id, Call::Cluster(cluster, request))) = calls.poll(now) else { continue };
        let reply = if let Request::Fetch { request, .. } = request {
            let offsets = if cluster == Cluster::Source {
                source(&copied, request.max_wait_ms)
            } else {
                copied.clone()
            };
            let next = offsets.into_iter().find(|offset| *offset >= request.partitions[0].offset);
            let records = next.map(|offset| batch(offset, 0, "x")).unwrap_or_default().into();
            Reply::Fetch(vec![Ok(Fetched { log_start: 0, last_stable: 7, high_watermark: 7, records })])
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
            Some((_, Event::Halted(message) | Event::Failing(message))) => return (copied, message),
            _ => {}
        }
    }
    (copied, String::new())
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
