//! What the backlog cache serves, and how it grows and shrinks.

use super::*;
use crate::PartitionKey;
use crate::disk::faulty::FaultyDisk;
use crate::read_plan::ReadPlan;
use crate::store::LogSettings;
use crate::store::life::Life;
use uuid::Uuid;

const MIB: usize = 1 << 20;
const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };

/// Does every resize that is due.
fn resize(cache: &mut BacklogCache, allowed: usize) {
    while let Some(resize) = cache.next_resize(allowed) {
        cache.resized(resize.run());
        cache.check();
    }
}

fn with_limit(limit: usize) -> BacklogCache {
    BacklogCache { limit, ..BacklogCache::default() }
}

/// Evicts chunks of one size from a tail.
fn evict(cache: &mut BacklogCache, capacity: usize, bytes: usize) {
    let (mut chunk, mut batches) = (Chunk::new(capacity), VecDeque::new());
    for _ in 0..bytes / capacity {
        let evicted = Evicted {
            segment: 0,
            start: cache.clock,
            chunk,
            memory: capacity,
            batches: batches.drain(..),
            next_offset: 0,
        };
        chunk = cache.exchange(LogId { ix: PartitionIx(0), truncations: 0 }, evicted);
        assert_eq!(chunk.capacity(), capacity);
    }
    cache.check();
}

#[test]
fn it_grows_as_fast_as_the_tails_evict() {
    let mut cache = with_limit(32 * MIB);
    resize(&mut cache, usize::MAX);
    assert_eq!(cache.memory(), 0, "nothing was evicted");
    for (rounds, cached) in [(5, 16), (20, 31)] {
        for _ in 0..rounds {
            evict(&mut cache, MIB, 4 * MIB);
            resize(&mut cache, usize::MAX);
        }
        assert_eq!(cache.entries.len(), cached, "only the first round is dropped, until the cache is full");
    }
    assert!(cache.memory() <= 32 * MIB && !cache.wants_memory());
}

#[test]
fn it_gives_up_its_oldest_records_when_the_host_is_short_of_memory() {
    let mut cache = with_limit(40 * MIB);
    evict(&mut cache, MIB, 40 * MIB);
    resize(&mut cache, usize::MAX);
    evict(&mut cache, MIB, 50 * MIB);
    resize(&mut cache, 4 * MIB);
    let kept: Vec<usize> = cache.entries.keys().map(|key| key.position as usize / MIB).collect();
    assert_eq!(kept, [87, 88, 89]);
    resize(&mut cache, 0);
    assert_eq!(cache.memory(), 0);
}

#[test]
fn the_loan_to_the_tails_shrinks_when_the_host_is_short_of_memory() {
    let mut cache = with_limit(40 * MIB);
    assert_eq!(cache.lend(30 * MIB), 30 * MIB);
    cache.set_allowed(8 * MIB);
    assert_eq!((cache.lend(30 * MIB), cache.own_limit()), (8 * MIB, 0));
    cache.set_allowed(usize::MAX);
    assert_eq!((cache.lend(30 * MIB), cache.own_limit()), (30 * MIB, 10 * MIB));
}

#[test]
fn chunk_sizes_follow_the_workload() {
    const SMALL: usize = 64 << 10;
    let mut cache = with_limit(8 * MIB);
    for capacity in [MIB, SMALL] {
        for _ in 0..4 {
            evict(&mut cache, capacity, 8 * MIB);
            resize(&mut cache, usize::MAX);
            assert!(cache.memory() <= 8 * MIB);
        }
    }
    assert!(cache.memory() > 7 * MIB && cache.entries.values().all(|e| e.chunk.capacity() == SMALL));
}

/// A store whose tail keeps nothing, with a cache of `chunks` unused chunks.
fn cached(disk: &FaultyDisk, chunks: usize) -> (Life<'_>, PartitionIx) {
    let mut life = Life::start(disk);
    let ix = life.open(KEY, LogSettings { segment_bytes: 300_000, ..LogSettings::default() });
    let cache = life.store.backlog_cache_mut();
    cache.set_limit(usize::MAX);
    cache.resized((0..chunks).map(|_| Chunk::new(CHUNK_BYTES_MIN)).collect());
    (life, ix)
}

/// Appends batches that are smaller and larger than a chunk.
fn fill(life: &mut Life<'_>, ix: PartitionIx, seed: usize) {
    for n in 0..60 {
        assert!(life.append(ix, [10, 3_000, 500, 50_000, 9_000][n % 5] + seed));
    }
    life.settle();
}

/// Compares reads at every offset with the files. Returns how many offsets were in memory.
fn compare_with_files(life: &Life<'_>, disk: &FaultyDisk, ix: PartitionIx) -> usize {
    let (start, end) = (life.store.start_offset(ix), life.store.end_offset(ix));
    let files = life.store.plan_reads_since(ix, start, i64::MIN);
    let from_file = |offset: i64| {
        let file = files.iter().find(|file| offset < file.end).unwrap();
        life.segments.copy_records(disk, file, offset, end, 1).unwrap()
    };
    let batches: Vec<Vec<u8>> = (start..end).map(from_file).collect();
    let is_in_memory = |offset: &i64| {
        let bounds = [(end, 1), (end, 20_000), (end, MIB), (end.min(offset + 2), MIB)];
        bounds.into_iter().all(|(limit, max_bytes)| {
            let ReadPlan::Tail(read) = life.store.plan_read(ix, *offset, limit, max_bytes) else {
                return false;
            };
            let bytes: Vec<&[u8]> = read.slices.iter().map(|slice| slice.as_bytes()).collect();
            let expected = &batches[(offset - start) as usize..(read.end_offset - start) as usize];
            assert!(bytes.concat() == expected.concat() && read.bytes == expected.concat().len());
            assert!(read.end_offset <= limit && (read.bytes <= max_bytes || expected.len() == 1));
            true
        })
    };
    (start..end).filter(is_in_memory).count()
}

#[test]
fn cached_records_equal_the_files_across_truncation_and_retention() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = cached(&disk, 200);
    fill(&mut life, ix, 0);
    assert!(compare_with_files(&life, &disk, ix) >= 55);
    let ReadPlan::Tail(read) = life.store.plan_read(ix, 0, 60, MIB) else { panic!("offset 0 is cached") };
    assert_eq!(read.end_offset, life.store.segments(ix)[0].end, "a read goes on across chunks");

    assert!(life.store.truncate(ix, 20));
    life.settle();
    fill(&mut life, ix, 77);
    assert!(compare_with_files(&life, &disk, ix) >= 55);

    life.store.advance_start(ix, 50);
    life.settle();
    assert!(matches!(life.store.plan_read(ix, 49, 80, MIB), ReadPlan::OutOfRange));
    assert!(compare_with_files(&life, &disk, ix) >= 25);
}

#[test]
fn a_batch_that_is_cached_in_part_is_read_from_its_file() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = cached(&disk, 30);
    fill(&mut life, ix, 0);
    let before = compare_with_files(&life, &disk, ix);
    assert!((25..45).contains(&before), "{before} offsets are in memory");
    let mut keep = [true, true, false].into_iter().cycle();
    life.store.backlog_cache_mut().entries.retain(|_, _| keep.next().unwrap());
    assert!((5..before).contains(&compare_with_files(&life, &disk, ix)));
}

#[test]
fn a_loan_is_free_only_once_the_cache_has_shrunk() {
    let mut cache = BacklogCache::default();
    cache.set_limit(4 << 20);
    cache.resized((0..3).map(|_| Chunk::new(MIB)).collect());
    assert_eq!(cache.lend(3 << 20), 1 << 20);
    drop(cache.next_resize(usize::MAX).expect("it is above its own limit").run());
    assert_eq!((cache.memory(), cache.lend(3 << 20)), (1 << 20, 3 << 20));
    assert_eq!((cache.lend(0), cache.own_limit()), (0, 4 << 20));
}
