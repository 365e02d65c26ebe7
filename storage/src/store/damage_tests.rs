//! Segments that cannot be read: only what is damaged suffers, and the process goes on.

use super::life::Life;
use super::{Event, FLUSHES_MAX, LogSettings, PartitionIx};
use crate::PartitionKey;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::disk::{beside, is_damage};
use crate::index::SegmentIndex;
use crate::layout::{index_file, segment_file};
use uuid::Uuid;

const LOG: LogSettings = LogSettings {
    segment_bytes: 1 << 20,
    segment_ms: i64::MAX,
    segment_jitter_ms: 0,
    segment_index_bytes: 10 << 20,
    index_interval_bytes: 4096,
};

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: Uuid::from_u128(1), partition }
}

/// A life with two partitions of `batches` batches, everything in files, over a restart if so asked.
fn two<'a>(disk: &'a FaultyDisk, batches: &[usize], restart: bool) -> (Life<'a>, [PartitionIx; 2]) {
    let mut life = Life::start(disk);
    let parts = [0, 1].map(|partition| life.open(key(partition), LOG));
    for ix in parts {
        batches.iter().for_each(|bytes| assert!(life.append(ix, *bytes)));
    }
    life.settle();
    if !restart {
        return (life, parts);
    }
    let mut life = Life::start(disk);
    let parts = [0, 1].map(|partition| life.open(key(partition), LOG));
    (life, parts)
}

#[test]
fn a_last_block_that_cannot_be_read_takes_its_partition_offline_and_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let (mut life, [bad, good]) = two(&disk, &[100, 5000, 100], true);
    let path = segment_file(&key(0), 0);
    let damage = Broken::sector(&path, 4096..8192);
    disk.broken(std::slice::from_ref(&damage));
    assert!(!life.append(bad, 10) && !life.append(bad, 10), "asked for once, refused from then on");
    assert_eq!(life.damage.len(), 1, "and said once: {:?}", life.damage);
    assert!(life.damage[0].starts_with(&format!("{path} at byte 4096: ")), "{:?}", life.damage);
    assert!(life.events.contains(&Event::Offline(bad)) && !life.events.contains(&Event::Offline(good)));
    assert_eq!((life.store.offline(), life.store.is_offline(good)), (1, false));

    // The other one goes on, and so do checkpoints: the log's files are used again.
    for _ in 0..40 {
        assert!(life.append(good, 300 << 10));
        life.store.note_high_watermark(bad, 2);
        life.commit();
        life.settle();
    }
    assert!(life.store.wal().used_bytes() <= 2 << 20, "{}", life.store.wal().used_bytes());
    assert_eq!(life.read(bad, 0, 100).unwrap(), 1, "what is whole is read");
    assert!(is_damage(&life.read(bad, 1, 100).unwrap_err()));

    // The next start tries again.
    let mut life = Life::start(&disk);
    let bad = life.open(key(0), LOG);
    assert_eq!((life.store.end_offset(bad), life.store.high_watermark(bad)), (3, 2), "nothing is lost");
    assert!(!life.append(bad, 10));
    disk.broken(&[]);
    let mut life = Life::start(&disk);
    let bad = life.open(key(0), LOG);
    assert!(life.append(bad, 10));
    life.settle();
    let read = |offset| life.read(bad, offset, 100).unwrap();
    assert_eq!([read(0), read(1), read(2), read(3)], [1, 2, 3, 4]);
}

#[test]
fn an_offline_partition_is_rolled_cut_and_deleted_as_ever() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let (mut life, [rolled, deleted]) = two(&disk, &[100, 5000, 100], true);
    disk.broken(&[Broken::sector("topics/", 4096..8192)]);
    assert!(!life.append(rolled, 10) && !life.append(deleted, 10));
    assert_eq!(life.store.offline(), 2);
    life.store.delete(deleted);
    assert_eq!(life.store.offline(), 1);
    // It goes on in a new segment. The old one is sealed without an index.
    life.store.roll(rolled);
    assert!(!life.store.is_offline(rolled) && life.append(rolled, 10));
    life.settle();
    assert_eq!(life.store.offline(), 0);
    assert!(!folder.path().join(index_file(&key(0), 0)).exists());
    assert_eq!(life.read(rolled, 0, 1 << 20).unwrap(), 1);
    assert!(life.read(rolled, 1, 1 << 20).is_err());
    assert_eq!(life.read(rolled, 3, 1 << 20).unwrap(), 4);
    assert!(!folder.path().join("topics").join(key(1).topic.to_string()).join("1").exists());
    // Where to cut cannot be found.
    assert!(life.store.truncate(rolled, 1));
    life.settle();
    assert!(life.events.contains(&Event::TruncationFailed(rolled)));
    assert_eq!(life.store.end_offset(rolled), 4);
}

#[test]
fn a_partition_of_which_nothing_is_left_is_offline_no_more() {
    // Its start moves to its end after it was found offline, and before.
    for is_found_first in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let (mut life, [ix, _]) = two(&disk, &[100, 5000, 100], true);
        disk.broken(&[Broken::sector(&segment_file(&key(0), 0), 4096..8192)]);
        if is_found_first {
            assert!(!life.append(ix, 10));
            life.store.advance_start(ix, 2);
            assert!(!life.append(ix, 10), "the damaged segment is still part of the log");
        }
        life.store.advance_start(ix, 3);
        assert!(life.append(ix, 10), "found offline before: {is_found_first}");
        life.settle();
        assert_eq!(life.store.offline(), 0);
        assert!(!folder.path().join(segment_file(&key(0), 0)).exists());
        assert_eq!(life.read(ix, 3, 100).unwrap(), 4);
        let mut life = Life::start(&disk);
        let ix = life.open(key(0), LOG);
        assert_eq!((life.store.start_offset(ix), life.store.end_offset(ix)), (3, 4));
        assert!(life.append(ix, 10));
    }
}

/// Three segments of four batches each, 200 KiB apiece, all but the last sealed.
fn sealed(disk: &FaultyDisk) -> (Life<'_>, PartitionIx) {
    let (life, [ix, _]) = two(disk, &[200 << 10; 12], false);
    (life, ix)
}

#[test]
fn a_bad_sector_of_a_sealed_segment_is_an_error_for_what_it_holds() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let (life, ix) = sealed(&disk);
    let first = life.store.segments(ix)[0];
    assert!(first.end >= 4, "{first:?}");
    // In the middle of the second batch's records.
    disk.broken(&[Broken::sector(&segment_file(&key(0), 0), 300 << 10..(300 << 10) + 512)]);
    for with_index in [true, false] {
        if !with_index {
            std::fs::remove_file(folder.path().join(index_file(&key(0), 0))).unwrap();
            life.segments.forget(&segment_file(&key(0), 0));
        }
        assert_eq!(life.read(ix, 0, 1 << 20).unwrap(), 1, "as far as can be read");
        let error = life.read(ix, 1, 1 << 20).unwrap_err();
        assert!(is_damage(&error) && error.to_string().contains("0.log at byte "), "{error}");
        assert_eq!(life.read(ix, 2, 1 << 20).unwrap(), first.end, "what lies behind it");
    }
}

#[test]
fn a_cut_in_a_sealed_segment_that_cannot_be_copied_goes_on_in_a_new_one() {
    let log = segment_file(&key(0), 0);
    // Headers can be read, so the place to cut at is found.
    let sector = Broken::sector(&log, 300 << 10..(300 << 10) + 512);
    let no_room = Broken::full(Fault::Write, &beside(&log));
    for (broken, why) in [(sector, "0.log at byte "), (no_room, "no disk space to copy ")] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let (mut life, ix) = sealed(&disk);
        let is_damaged = broken.fault == Fault::Read;
        disk.broken(&[broken]);
        assert!(life.store.truncate(ix, 3));
        // With the checkpoints that wait for it.
        life.settle();
        assert!(life.events.contains(&Event::Truncated(ix)));
        assert!(life.damage.len() == 1 && life.damage[0].contains(why), "{:?}", life.damage);
        assert!(!folder.path().join(beside(&log)).exists(), "half a copy takes no room");
        let ends =
            |life: &Life<'_>, ix| life.store.segments(ix).iter().map(|s| (s.base, s.end)).collect::<Vec<_>>();
        assert_eq!(ends(&life, ix), [(0, 3), (3, 3)]);
        let index = std::fs::read(folder.path().join(index_file(&key(0), 0))).unwrap();
        let known = SegmentIndex::decode_beginning(&index, 0, u64::MAX).map(|index| index.end_offset());
        assert_eq!(known, Some(3), "who opens it need not read all of its headers");
        assert!(life.append(ix, 10));
        life.commit();
        // A crash: the log is replayed.
        let mut life = Life::start(&disk);
        let ix = life.open(key(0), LOG);
        assert_eq!(ends(&life, ix), [(0, 3), (3, 4)]);
        assert!(life.append(ix, 10));
        life.settle();
        assert_eq!([life.read(ix, 2, 1).unwrap(), life.read(ix, 3, 1).unwrap()], [3, 4]);
        assert_eq!(life.read(ix, 1, 1).is_err(), is_damaged);
    }
}

#[test]
fn a_cut_waits_for_no_write_that_waits_for_room() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let (mut life, ix) = sealed(&disk);
    for partition in 2..2 + 2 * FLUSHES_MAX as i32 {
        let other = life.open(key(partition), LOG);
        // It fills the first chunk, which is then to be written.
        assert!(life.append(other, 20 << 10));
    }
    disk.broken(&[Broken::full(Fault::Write, "topics/")]);
    assert!(life.store.truncate(ix, 3));
    life.go_on_until(|life| life.events.contains(&Event::Truncated(ix)));
    assert!(life.store.is_full() && life.store.end_offset(ix) == 3);
    disk.broken(&[]);
    life.settle();
}
