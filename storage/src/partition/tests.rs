//! When a segment is closed: by the size of its index, by its age less a random part.

use crate::PartitionKey;
use crate::checkpoint::{PartitionState, SegmentState};
use crate::disk::block_ceil;
use crate::index::SegmentIndex;
use crate::job::{Output, Work};
use crate::store::fixture::{batch, commit_all, open, store, store_of, take_jobs};
use crate::store::{LogSettings, PartitionIx, Store};
use uuid::Uuid;

fn segments(store: &Store<Vec<u8>>, ix: PartitionIx) -> Vec<(i64, i64)> {
    store.segments(ix).iter().map(|segment| (segment.base, segment.end)).collect()
}

#[test]
fn a_segment_is_closed_before_its_index_outgrows_its_limit() {
    let mut store = store();
    let with_three = SegmentIndex::encoded_bytes_of(2, 1);
    let settings = LogSettings {
        segment_index_bytes: u32::try_from(with_three).unwrap(),
        index_interval_bytes: 500,
        ..LogSettings::default()
    };
    let ix = open(&mut store, 0, settings);
    // Some 370 bytes each: every second one gets an entry.
    for _ in 0..13 {
        store.append(ix, &batch(1, 300), 0, 1);
    }
    assert_eq!(segments(&store, ix), [(0, 6), (6, 12), (12, 13)]);
    // A limit below any index leaves each batch a segment of its own.
    store.configure(ix, LogSettings { segment_index_bytes: 4, ..settings });
    for _ in 0..3 {
        store.append(ix, &batch(1, 300), 0, 1);
    }
    assert_eq!(segments(&store, ix)[2..], [(12, 13), (13, 14), (14, 15), (15, 16)]);
}

#[test]
fn a_segment_that_an_earlier_process_began_counts_with_the_index_that_it_will_get() {
    let key = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
    let mut state = PartitionState::fresh(key);
    state.segments[0] = SegmentState { end: 10, bytes: 10 << 12, max_timestamp: 1, ..SegmentState::empty(0) };
    for (limit, closed) in [(SegmentIndex::encoded_bytes_of(10 << 12, 4096), false), (200, true)] {
        let mut store = store_of(vec![state.clone()]);
        let segment_index_bytes = u32::try_from(limit).unwrap();
        let ix = open(&mut store, 0, LogSettings { segment_index_bytes, ..LogSettings::default() });
        store.append(ix, &batch(1, 300), 0, 1);
        assert_eq!(segments(&store, ix).len() > 1, closed, "{limit}");
    }
}

#[test]
fn a_closed_segment_reserves_no_more_room_than_it_fills() {
    let mut store = store();
    let ix = open(&mut store, 0, LogSettings::default());
    store.append(ix, &batch(1, 10 << 10), 0, 1);
    let bytes = store.bytes(ix);
    store.roll(ix);
    commit_all(&mut store);
    let jobs = std::iter::from_fn(|| store.next_job());
    let reserved = jobs.filter_map(|(_, job)| match job.0 {
        Work::Writes(writes) => Some(writes[0].allocate),
        _ => None,
    });
    assert_eq!(reserved.collect::<Vec<_>>(), [block_ceil(bytes)]);
}

#[test]
fn a_random_part_is_taken_off_the_age_of_each_segment() {
    const PARTITIONS: i32 = 64;
    // The records' own time counts; the clock is elsewhere.
    let closed_at = |jitter: i64, age: i64| {
        let settings = LogSettings { segment_ms: 1000, segment_jitter_ms: jitter, ..LogSettings::default() };
        let mut store = store();
        let closed = (0..PARTITIONS).filter(|partition| {
            let ix = open(&mut store, *partition, settings);
            store.append(ix, &batch(5_000, 10), 0, 1);
            store.append(ix, &batch(5_000 + age, 10), 0, 1);
            segments(&store, ix).len() > 1
        });
        closed.count()
    };
    let all = PARTITIONS as usize;
    assert_eq!((closed_at(0, 1000), closed_at(0, 1001)), (0, all), "no jitter: all at once");
    assert_eq!((closed_at(400, 600), closed_at(400, 1001)), (0, all), "at most the jitter is taken off");
    let some = closed_at(400, 800);
    assert!(some > 10 && some < all - 10, "{some} of {all} at half the jitter");
    let some = closed_at(i64::MAX, 500);
    assert!(some > 10 && some < all - 10, "{some} of {all}: never more than the age itself");
}

/// What the next start finds of a partition: what a checkpoint says now.
fn restarted(store: &mut Store<Vec<u8>>, ix: PartitionIx) -> PartitionState {
    let log = store.log_mut(ix);
    log.take_capture();
    log.captured_state().unwrap()
}

#[test]
fn a_segment_goes_on_ageing_over_a_restart() {
    const HOUR: i64 = 3_600_000;
    let settings = LogSettings { segment_ms: HOUR, ..LogSettings::default() };
    // By the records' time, and by the clock where the first batch has no timestamp.
    let cases = [
        ([5 * HOUR, 6 * HOUR, 6 * HOUR + 1], [7, 8, 9], [1, 1, 2], "records' time"),
        (
            [5 * HOUR, -1, 6 * HOUR + 1],
            [0, 9 * HOUR, 9 * HOUR],
            [1, 1, 2],
            "a batch without one closes nothing",
        ),
        ([-1, 9 * HOUR, -1], [7, 7 + HOUR, 8 + HOUR], [1, 1, 2], "the clock"),
        ([0, HOUR, HOUR + 1], [7, 8, 9], [1, 1, 2], "0 is a timestamp"),
    ];
    for (timestamps, clock, expected, what) in cases {
        let mut state = PartitionState::fresh(PartitionKey { topic: Uuid::from_u128(1), partition: 0 });
        for ((timestamp, wall_ms), expected) in timestamps.into_iter().zip(clock).zip(expected) {
            let mut store = store_of(vec![state.clone()]);
            let ix = open(&mut store, 0, settings);
            if store.must_wait(ix) {
                let block = vec![0; state.active().bytes as usize];
                let (id, _) = take_jobs(&mut store).remove(0);
                store.job_done(id, Output::Bytes(block));
            }
            store.append(ix, &batch(timestamp, 10), 0, wall_ms);
            let segments = store.segments(ix);
            assert_eq!(segments.len(), expected, "{what}: {segments:?}");
            assert_eq!(segments.last().unwrap().appended_ms, wall_ms);
            state = restarted(&mut store, ix);
        }
    }
}
