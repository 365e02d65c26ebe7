//! The reuse of segments, on real files.

use crate::PartitionKey;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::disk::{Disk, Open, read_file};
use crate::layout::{index_file, partition_dir, segment_file, spare_file};
use crate::store::life::Life;
use crate::store::{LogSettings, PartitionIx, ReusePolicy, StartCause, VolumeIx};
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
const RECORD_BYTES: usize = 20_000;
/// The sizes of files with one record and with four, which fill a segment.
const ONE: u64 = 20 << 10;
const FULL: u64 = 80 << 10;

fn open(life: &mut Life<'_>) -> PartitionIx {
    let ix = life.open(KEY, LogSettings { segment_bytes: 90_000, ..LogSettings::default() });
    let policy = ReusePolicy {
        retention_ms: None,
        retention_bytes: Some(200_000),
        check_interval_ms: 1_000,
        small_segment_bytes: 0,
    };
    life.store.set_reuse_policy(ix, Some(policy));
    ix
}

fn append(life: &mut Life<'_>, ix: PartitionIx, records: usize) {
    (0..records).for_each(|_| assert!(life.append(ix, RECORD_BYTES)));
    life.settle();
}

/// Fills the segments 0, 4, 8 and 12, and advances the log start.
fn log_from(disk: &FaultyDisk, start: i64, cause: StartCause) -> (Life<'_>, PartitionIx) {
    let mut life = Life::start(disk);
    let ix = open(&mut life);
    append(&mut life, ix, 16);
    assert_eq!(life.read(ix, 0, 1).unwrap(), 1, "the first segment is mapped");
    life.store.advance_start_for(ix, start, cause);
    life.settle();
    (life, ix)
}

/// Segment 16 has one record in a reused file, and one spare file is left.
fn reusing(disk: &FaultyDisk) -> (Life<'_>, PartitionIx) {
    let (mut life, ix) = log_from(disk, 8, StartCause::Retention);
    append(&mut life, ix, 1);
    assert_eq!((spare_files(disk), size(disk, 16)), (1, Some(FULL)));
    (life, ix)
}

fn spare_files(disk: &FaultyDisk) -> usize {
    let entries = disk.list(&partition_dir(&KEY)).unwrap_or_default();
    entries.iter().filter(|entry| entry.name.ends_with(".log.tmp")).count()
}

fn size(disk: &FaultyDisk, base: i64) -> Option<u64> {
    disk.open(&segment_file(&KEY, base), Open::Read).and_then(|file| file.size()).ok()
}

#[test]
fn a_steady_log_allocates_nothing_and_writes_directly_from_the_second_batch_of_a_segment() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = log_from(&disk, 8, StartCause::Retention);
    life.store.volume_mut(VolumeIx::FIRST).set_direct_run_bytes(1);
    for base in (16..48).step_by(4) {
        assert!(life.append(ix, RECORD_BYTES));
        life.commit();
        let jobs: Vec<_> = std::iter::from_fn(|| life.store.next_job()).collect();
        jobs.into_iter().for_each(|(id, job)| life.run(id, job));
        (0..3).for_each(|_| assert!(life.append(ix, RECORD_BYTES)));
        let log = life.store.log(ix);
        assert!(log.has_direct_batches() && !log.rolled.is_empty(), "before the previous segment is sealed");
        life.store.advance_start_for(ix, base - 4, StartCause::Retention);
        life.settle();
        let active = &life.store.log(ix).active;
        assert_eq!((active.reused_bytes, active.allocated), (FULL, FULL));
        assert_eq!(life.read(ix, base - 4, 1 << 20).unwrap(), base);
    }
    assert_eq!((life.store.segments_reused(), life.store.log(ix).dropped.len()), (8, 2));
}

#[test]
fn only_segments_that_retention_has_expired_are_kept() {
    use StartCause::{Deletion, Leader, Retention};
    for (start, cause, kept) in [(4, Retention, 1), (4, Deletion, 0), (4, Leader, 1), (12, Leader, 0)] {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        log_from(&disk, start, cause);
        assert_eq!((spare_files(&disk), size(&disk, 0)), (kept, None), "{cause:?} up to {start}");
    }
}

#[test]
fn expired_records_do_not_linger() {
    type Event = fn(&mut Life<'_>, PartitionIx);
    let events: [(&str, Event, Option<u64>); 6] = [
        ("a pause", |life, _| life.wait(10_000), Some(ONE)),
        ("DeleteRecords", |life, ix| _ = life.store.advance_start(ix, 9), Some(ONE)),
        ("compaction is enabled", |life, ix| life.store.set_reuse_policy(ix, None), Some(ONE)),
        (
            "the disk fills",
            |life, _| life.store.volume_mut(VolumeIx::FIRST).set_disk_share(128 << 20),
            Some(ONE),
        ),
        ("a full truncation", |life, ix| life.store.restart_at(ix, 0), None),
        ("the partition is deleted", |life, ix| _ = life.store.delete(ix), None),
    ];
    for (name, event, size_after) in events {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let (mut life, ix) = reusing(&disk);
        event(&mut life, ix);
        life.wait(100);
        life.settle();
        assert_eq!((spare_files(&disk), size(&disk, 16)), (0, size_after), "{name}");
    }
}

#[test]
fn spare_files_give_way_at_a_quota() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = reusing(&disk);
    disk.broken(&[Broken::full(Fault::Write, "checkpoint/")]);
    assert!(life.append(ix, 10));
    life.go_on_until(|life| life.store.is_full());
    life.wait(100);
    assert!(life.store.log(ix).directory.spares.is_empty());
    life.go_on_until(|_| spare_files(&disk) == 0);
    assert_eq!(spare_files(&disk), 0);
}

#[test]
fn a_start_removes_spare_files_and_stale_batches() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    drop(reusing(&disk));
    let mut life = Life::start(&disk);
    let ix = open(&mut life);
    assert_eq!((spare_files(&disk), size(&disk, 16)), (0, Some(ONE)));
    assert_eq!((life.store.start_offset(ix), life.store.end_offset(ix)), (8, 17));
    assert_eq!(life.read(ix, 16, 1 << 20).unwrap(), 17);
}

#[test]
fn a_log_that_was_busy_keeps_the_first_segment_that_expires_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    drop(log_from(&disk, 4, StartCause::Retention));
    let mut life = Life::start(&disk);
    let ix = open(&mut life);
    append(&mut life, ix, 1);
    assert_eq!(spare_files(&disk), 0);
    life.store.advance_start_for(ix, 8, StartCause::Retention);
    life.settle();
    assert_eq!(spare_files(&disk), 1);
}

#[test]
fn the_index_of_a_reused_segment_is_rebuilt_from_its_own_batches() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = reusing(&disk);
    life.store.roll(ix);
    append(&mut life, ix, 1);
    disk.remove_file(&index_file(&KEY, 16)).unwrap();
    assert_eq!(life.read(ix, 16, 1 << 20).unwrap(), 17);
}

#[test]
fn a_file_with_a_late_writer_or_a_second_link_is_removed_instead() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = log_from(&disk, 8, StartCause::Retention);
    let writer = disk.open(&spare_file(&KEY, 0), Open::Direct).unwrap();
    std::fs::hard_link(directory.path().join(spare_file(&KEY, 4)), directory.path().join("backup")).unwrap();
    let backup = read_file(&disk, "backup").unwrap();
    append(&mut life, ix, 5);
    writer.write_at(0, &crate::chunk::AlignedBuffer::zeroed(FULL as usize)).unwrap();
    assert_eq!((life.store.segments_reused(), spare_files(&disk)), (0, 0));
    assert_eq!(life.read(ix, 16, 1 << 20).unwrap(), 20);
    assert!(read_file(&disk, "backup").unwrap() == backup);
}
