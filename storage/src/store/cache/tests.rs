//! What the backlog cache serves, and how it grows and shrinks.

use super::*;
use crate::PartitionKey;
use crate::disk::faulty::FaultyDisk;
use crate::partition::CHUNK_BYTES_MIN;
use crate::read_plan::ReadPlan;
use crate::store::LogSettings;
use crate::store::life::Life;
use std::ops::Range;
use uuid::Uuid;

const MIB: usize = 1 << 20;
const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };

/// Grows or shrinks the cache as far as it wants to.
fn resize(cache: &mut BacklogCache, allowed: usize) {
    cache.set_allowed(allowed);
    while cache.shrink() {}
    while cache.wants_memory() {
        cache.grow(MIB);
    }
    cache.check();
}

fn with_limit(limit: usize) -> BacklogCache {
    BacklogCache { limit, ..BacklogCache::default() }
}

/// Evicts the chunks of 1 MiB with these numbers from a tail.
fn evict(cache: &mut BacklogCache, numbers: Range<usize>) {
    let mut batches = VecDeque::new();
    for number in numbers {
        let (start, chunk, batches) = ((number * MIB) as u64, Chunk::new(MIB), batches.drain(..));
        let evicted = Evicted { segment: 0, start, chunk, memory: MIB, batches, next_offset: 0 };
        cache.insert(LogId { ix: PartitionIx(0), truncations: 0 }, evicted);
    }
    cache.check();
}

fn kept(cache: &BacklogCache) -> Vec<usize> {
    cache.entries.keys().map(|key| key.position as usize / MIB).collect()
}

#[test]
fn it_grows_by_what_it_has_dropped_up_to_its_limit() {
    let mut cache = with_limit(8 * MIB);
    assert!(!cache.wants_memory());
    evict(&mut cache, 0..3);
    assert_eq!(cache.memory(), 0, "it has not grown yet");
    resize(&mut cache, usize::MAX);
    evict(&mut cache, 3..20);
    assert_eq!(kept(&cache), [17, 18, 19]);
    resize(&mut cache, usize::MAX);
    evict(&mut cache, 20..40);
    assert_eq!((kept(&cache), cache.wants_memory()), ((33..40).collect(), false));
}

#[test]
fn it_gives_up_its_oldest_records_when_the_host_is_short_of_memory() {
    let mut cache = with_limit(40 * MIB);
    cache.grow(usize::MAX);
    evict(&mut cache, 0..50);
    resize(&mut cache, 4 * MIB);
    assert_eq!(kept(&cache), [47, 48, 49]);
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

/// A store whose tail keeps nothing, with a cache that has room for so many `chunks`.
fn cached(disk: &FaultyDisk, chunks: usize) -> (Life<'_>, PartitionIx) {
    let mut life = Life::start(disk);
    let ix = life.open(KEY, LogSettings { segment_bytes: 300_000, ..LogSettings::default() });
    let cache = life.store.backlog_cache_mut();
    cache.set_limit(usize::MAX);
    cache.grow(chunks * (CHUNK_BYTES_MIN + ENTRY_BYTES));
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
    let mut cache = with_limit(8 * MIB);
    cache.grow(usize::MAX);
    evict(&mut cache, 0..6);
    assert_eq!(cache.lend(5 * MIB), 2 * MIB - 6 * ENTRY_BYTES);
    cache.shrink();
    assert_eq!((kept(&cache), cache.lend(5 * MIB)), (vec![4, 5], 5 * MIB));
    assert_eq!((cache.lend(0), cache.own_limit()), (0, 8 * MIB));
}
