//! Checkpoints, with the leader epochs and producer state in them, and segment indexes.

use super::{put_crc_of_rest, put_u32};
use ringlog_storage::batch::{BatchBuilder, peek};
use ringlog_storage::checkpoint::{Checkpoint, Entry, Kind, PartitionState, SegmentState};
use ringlog_storage::compression::Codec;
use ringlog_storage::epochs::Epochs;
use ringlog_storage::index::SegmentIndex;
use ringlog_storage::producer::Producers;
use ringlog_storage::{PartitionKey, snapshot};
use uuid::Uuid;

/// Low, so that short inputs reach the eviction of producers.
const PRODUCERS_MAX: u32 = 3;

/// The input is a checkpoint file.
pub(super) fn run_checkpoint(input: &[u8]) -> bool {
    let mut file = input.to_vec();
    if file.len() >= 20 {
        put_u32(&mut file, 16, input.len() as u32);
        put_crc_of_rest(&mut file, 8);
    }
    let Ok(checkpoint) = Checkpoint::decode(&file) else { return false };
    assert_eq!(Checkpoint::decode(&checkpoint.encode()).as_ref(), Ok(&checkpoint));
    for entry in &checkpoint.entries {
        let Entry::State(state) = entry else { continue };
        assert!(!state.segments.is_empty());
        if let Ok(epochs) = Epochs::decode(&state.epochs) {
            let mut again = Vec::new();
            epochs.encode(&mut again);
            assert_eq!(Epochs::decode(&again), Ok(epochs));
        }
        if let Some(producers) = restore(&state.producers) {
            assert!(producers.len() <= PRODUCERS_MAX as usize);
            let bytes = snapshot_of(&producers);
            assert_eq!(restore(&bytes).as_ref().map(snapshot_of), Some(bytes));
        }
    }
    true
}

/// Reads producer state through the file that a segment keeps it in.
fn restore(bytes: &[u8]) -> Option<Producers> {
    snapshot::decode(&snapshot::encode(0, bytes), 0, PRODUCERS_MAX)
}

fn snapshot_of(producers: &Producers) -> Vec<u8> {
    let mut bytes = Vec::new();
    producers.snapshot(&mut bytes);
    bytes
}

pub(super) fn checkpoint_seeds() -> Vec<Vec<u8>> {
    let key = PartitionKey { topic: Uuid::from_u128(7), partition: 1 };
    let mut state = PartitionState::fresh(key);
    state.segments.push(SegmentState { end: 19, bytes: 4_321, ..SegmentState::empty(7) });
    let (mut epochs, mut producers) = (Epochs::new(), Producers::new(10));
    for n in 0..6 {
        epochs.assign(n, i64::from(n));
        let mut batch = BatchBuilder::new(Codec::None).producer(i64::from(n % 4), 0, n / 4);
        batch.push(1, None, None, &[]);
        producers.apply(&peek(&batch.build(0, 0)).expect("it was just built"), i64::from(n));
    }
    epochs.encode(&mut state.epochs);
    state.producers = snapshot_of(&producers);
    let file = |kind, entries| {
        Checkpoint { kind, generation: 2, shard: 1, sequence: 3, covered: 10, durable: 12, entries }.encode()
    };
    vec![
        file(Kind::Base, vec![Entry::State(state)]),
        file(Kind::Delta, vec![Entry::Deleted { key, applied: 8 }, Entry::State(PartitionState::fresh(key))]),
    ]
}

/// The input is an index file.
pub(super) fn run_index(input: &[u8]) -> bool {
    let mut file = input.to_vec();
    if let Some(entry_bytes) = input.len().checked_sub(52) {
        put_u32(&mut file, 48, (entry_bytes / 16) as u32);
        put_crc_of_rest(&mut file, 12);
    }
    let Ok((index, is_sealed)) = SegmentIndex::decode_any(&file) else { return false };
    assert_eq!(encode_index(&index, is_sealed), file);
    let (base, log_bytes) = (index.base_offset(), index.log_bytes());
    assert_eq!(SegmentIndex::decode(&file, base, log_bytes).is_ok(), is_sealed);
    if let Some(prefix) = SegmentIndex::decode_beginning(&file, base, log_bytes / 2) {
        prefix.assert_invariants();
        assert!(prefix.log_bytes() <= log_bytes / 2);
    }
    for (place, max_timestamp_before) in index.entries() {
        assert!((base..index.end_offset()).contains(&place.offset) && place.position < log_bytes);
        assert_eq!((index.floor(place.offset), index.position_floor(place.position)), (place, place));
        assert!(index.time_floor(max_timestamp_before).position <= place.position);
    }
    index.thinned().assert_invariants();
    true
}

fn encode_index(index: &SegmentIndex, is_sealed: bool) -> Vec<u8> {
    let mut file = Vec::new();
    if is_sealed {
        index.encode(&mut file);
    } else {
        index.encode_beginning(&mut file);
    }
    file
}

pub(super) fn index_seeds() -> Vec<Vec<u8>> {
    let mut index = SegmentIndex::new(100);
    let empty = encode_index(&index, true);
    for n in 0..6 {
        index.append(100 + 2 * n, 101 + 2 * n, index.log_bytes(), 1_000 + n, 5_000, 4_096);
    }
    vec![empty, encode_index(&index, true), encode_index(&index, false)]
}
