//! Logs with holes: what is said of them, and how they are cut.

use super::*;
use crate::batch::{BatchBuilder, HEADER_BYTES};
use crate::compression::Codec;
use crate::disk::RealDisk;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::store::fixture::recovered;
use crate::wal::format::seal_commit;
use uuid::Uuid;

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: Uuid::from_u128(1), partition }
}

fn start(disk: &dyn Disk) -> Result<FileUse, Error> {
    Ok(recovered(disk, 1)?.shards[0].first_file)
}

/// Writes commits of one log start frame each, the n-th with LSN n + 1, and returns the file.
fn write_log(disk: &dyn Disk, usage: &FileUse, partitions: &[i32]) -> String {
    let frame = |(n, partition): (i64, &i32)| (*partition, Frame::LogStart { start: 10 * n });
    write_frames(disk, usage, &(1..).zip(partitions).map(frame).collect::<Vec<_>>())
}

/// Writes one commit per frame, each of which records the previous one as durable.
fn write_frames(disk: &dyn Disk, usage: &FileUse, frames: &[(i32, Frame<'_>)]) -> String {
    let path = layout::wal_file(usage.generation, 0, 0);
    let file = disk.open(&path, Open::Direct).unwrap();
    let mut position = BLOCK as u64;
    for (n, (partition, frame)) in (0u64..).zip(frames) {
        let mut block = AlignedBuffer::zeroed(2 * BLOCK);
        let len = frame.encode(&key(*partition), &mut block[COMMIT_HEAD..]);
        let body_len = u32::try_from(len).unwrap();
        let info = CommitInfo { position, first_lsn: n + 1, durable_lsn: n, body_len, frames: 1 };
        seal_commit(&mut block[..COMMIT_HEAD + len], usage, &info);
        file.write_at(position, &block[..info.disk_len() as usize]).unwrap();
        position += info.disk_len();
    }
    path
}

/// Flips a byte of a commit (the first is 1).
fn damage(disk: &RealDisk, path: &str, commit: u64, at: usize) {
    let file = disk.open(path, Open::Direct).unwrap();
    let mut block = AlignedBuffer::zeroed(BLOCK);
    file.read_at(commit * BLOCK as u64, &mut block).unwrap();
    block[at] ^= 4;
    file.write_at(commit * BLOCK as u64, &block).unwrap();
}

#[test]
fn an_undamaged_log_is_followed_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    let usage = start(&disk).unwrap();
    write_log(&disk, &usage, &[0, 1, 0]);
    let survey = survey(&disk, 1, 0).unwrap();
    assert_eq!((survey.frames, survey.torn, survey.hole), (3, 0, None));
    let starts: Vec<_> = survey.partitions.values().map(|p| p.log_start).collect();
    assert_eq!(starts, [30, 20]);
}

#[test]
fn uncovered_batches_are_corrupt_exactly_if_a_replay_does_not_restore_them() {
    let [logged, direct] = [(0, BLOCK + 1_000), (1, 2 * BLOCK)].map(|(offset, bytes)| {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(0, None, Some(&vec![7; bytes]), &[]);
        builder.build(offset, 0)
    });
    let (whole, position) = ([&logged[..], &direct].concat(), logged.len() as u64);
    let (written, last_block) = whole.split_at(3 * BLOCK);
    // Only the last frame shows that the direct write has completed.
    let frames = [
        (0, Frame::Append { segment: 0, position: 0, batch: (&logged, &[]) }),
        (0, Frame::Direct { segment: 0, position, headers: &direct[..HEADER_BYTES], last_block }),
        (1, Frame::LogStart { start: 0 }),
    ];
    for (case, frame_count, flipped, corrupt) in [
        ("a background write that FUA did not flush", 3, 100, None),
        ("a direct write that is torn in the logged batch", 2, BLOCK, None),
        ("the logged bytes of a completed direct write", 3, BLOCK, Some((0, 0..1))),
        ("the last direct batch", 3, 2 * BLOCK, Some((position, 1..2))),
        ("its leader epoch", 3, logged.len() + 15, Some((position, 1..2))),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        write_frames(&disk, &start(&disk).unwrap(), &frames[..frame_count]);
        let (segment, mut stored) = (layout::segment_file(&key(0), 0), written.to_vec());
        stored[flipped] ^= 1;
        disk.make_dirs(parent(&segment)).unwrap();
        replace_file(&disk, &segment, &stored).unwrap();

        let tail = survey(&disk, 1, 0).unwrap().partitions[&key(0)].tail.clone();
        assert_eq!((tail.batches, tail.bytes), (2, whole.len() as u64), "{case}");
        assert_eq!(tail.corrupt.first().map(|it| (it.position, it.offsets.clone())), corrupt, "{case}");
        start(&disk).unwrap();
        assert_eq!(read_file(&disk, &segment).unwrap().starts_with(&whole), corrupt.is_none(), "{case}");
    }
}

#[test]
fn a_hole_tells_whom_it_touches_and_a_cut_lets_recovery_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    let usage = start(&disk).unwrap();
    let path = write_log(&disk, &usage, &[0, 1, 2, 0, 1]);
    // In the frame's payload: the frame still says which partition it is of.
    damage(&disk, &path, 4, COMMIT_HEAD + 28);
    let Err(Error::Damaged { touched: Some(touched), .. }) = start(&disk) else { panic!("a hole") };
    let losses: Vec<_> = touched.losses.iter().map(|l| (l.key.partition, l.from, l.to)).collect();
    assert_eq!((losses, touched.is_vague), (vec![(0, 0, 0), (1, 0, 0)], false));
    let found = survey(&disk, 1, 0).unwrap();
    let hole = found.hole.unwrap();
    assert_eq!((hole.first_missing, hole.durable, hole.position), (4, 4, Some(4 * BLOCK as u64)));
    assert_eq!(hole.touched.keys().map(|k| k.partition).collect::<Vec<_>>(), [0, 1]);
    assert_eq!((hole.starts.get(&key(1)), hole.is_vague), (Some(&50), false));

    cut(&disk, 1, 0, &hole, "stray/damaged/x").unwrap();
    assert!(read_file(&disk, "stray/damaged/x/00000000.wal").unwrap().len() >= 6 * BLOCK);
    assert_eq!(survey(&disk, 1, 0).unwrap().hole, None);
    start(&disk).unwrap();
    let states = read_checkpoints(&disk, 2, 0).unwrap().states;
    assert_eq!(states.values().map(|s| s.log_start).collect::<Vec<_>>(), [10, 20, 30]);
}

#[test]
fn a_hole_that_cannot_be_read_touches_everybody() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    let usage = start(&disk).unwrap();
    let path = write_log(&disk, &usage, &[0, 1, 2, 0, 1]);
    // The number of the partition: what it says now is not known to the log.
    damage(&disk, &path, 4, COMMIT_HEAD + 8);
    let hole = survey(&disk, 1, 0).unwrap().hole.unwrap();
    assert!(hole.is_vague);
    assert_eq!(hole.touched.len(), 3);
}

#[test]
fn a_hole_with_another_behind_it_touches_everybody() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    let usage = start(&disk).unwrap();
    let path = write_log(&disk, &usage, &[0, 0, 2, 1, 0]);
    damage(&disk, &path, 2, COMMIT_HEAD + 28);
    assert_eq!(survey(&disk, 1, 0).unwrap().hole.map(|hole| hole.is_vague), Some(false));
    damage(&disk, &path, 4, COMMIT_HEAD + 28);
    let hole = survey(&disk, 1, 0).unwrap().hole.unwrap();
    // Partition 1 had its only frame there, and is not known.
    assert_eq!((hole.is_vague, hole.touched.len()), (true, 2));
}

#[test]
fn a_cut_that_is_repeated_keeps_what_was_there_before_the_first() {
    const ASIDE: &str = "stray/damaged/x";
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    let usage = start(&disk).unwrap();
    let path = write_log(&disk, &usage, &[0, 1, 2, 0, 1]);
    damage(&disk, &path, 3, COMMIT_HEAD + 28);
    disk.make_dirs(ASIDE).unwrap();
    let copy = format!("{ASIDE}/00000000.wal");
    replace_file(&disk, &copy, b"of another log").unwrap();
    let before = read_file(&disk, &path).unwrap();
    let hole = survey(&disk, 1, 0).unwrap().hole.unwrap();
    for _ in 0..3 {
        cut(&disk, 1, 0, &hole, ASIDE).unwrap();
        assert!(read_file(&disk, &path).unwrap() != before);
    }
    assert_eq!(read_file(&disk, &copy).unwrap(), b"of another log");
    assert!(read_file(&disk, &format!("{copy}.1")).unwrap() == before);
    assert_eq!(disk.list(ASIDE).unwrap().len(), 2);
}

/// Of these blocks of a log file a sector is bad.
fn spoil(disk: &FaultyDisk, path: &str, blocks: &[u64]) {
    let sector = |block: &u64| Broken::sector(path, block * BLOCK as u64..block * BLOCK as u64 + 512);
    disk.broken(&blocks.iter().map(sector).collect::<Vec<_>>());
}

/// A log of so many commits, in the blocks from 1 on, of which the disk cannot read some.
fn unreadable(disk: &FaultyDisk, commits: usize, blocks: &[u64]) -> String {
    let usage = start(disk).unwrap();
    let path = write_log(disk, &usage, &[0, 1, 2, 0, 1][..commits]);
    spoil(disk, &path, blocks);
    path
}

#[test]
fn what_the_disk_cannot_read_behind_the_end_may_have_been_acknowledged() {
    /// Commits, blocks -> frames that are left and whether more may have been there, or the first that is missed.
    type Case = (usize, &'static [u64], Result<(u64, bool), Lsn>);
    let cases: [Case; 9] = [
        (5, &[], Ok((5, false))),
        (5, &[6], Ok((5, true))),
        (5, &[8, 9, 10], Ok((5, true))),
        // The last commit: none behind it says that it was durable.
        (5, &[5], Ok((4, true))),
        (5, &[5, 6], Ok((4, true))),
        (5, &[4], Err(4)),
        (5, &[2, 3], Err(2)),
        (0, &[1], Ok((0, true))),
        // The head of a file that was not used yet.
        (0, &[0], Ok((0, false))),
    ];
    for (commits, blocks, expected) in cases {
        let what = format!("{blocks:?} behind {commits} commits");
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(dir.path());
        unreadable(&disk, commits, blocks);
        let survey = survey(&disk, 1, 0).unwrap();
        let found = survey.hole.as_ref().map_or(Ok(survey.frames), |hole| Err(hole.first_missing));
        assert_eq!(found, expected.map(|(frames, _)| frames), "{what}");
        let Ok((_, may_lack)) = expected else {
            assert!(matches!(recovered(&disk, 1), Err(Error::Damaged { .. })), "{what}");
            continue;
        };
        // The second start finds a new log, and is told by the first: that may have ended before it told anybody.
        for is_first in [true, false] {
            let recovered = recovered(&disk, 1).unwrap();
            let is_noted = recovered.report.unreadable.iter().any(|file| file.is_at_end);
            assert_eq!(is_noted, may_lack && is_first, "{what}");
            let partitions = if may_lack { recovered.report.partitions } else { 0 };
            assert_eq!(recovered.may_lack().count(), partitions, "{what}");
        }
    }
}

#[test]
fn a_log_file_that_cannot_be_read_does_not_pass_for_an_empty_one() {
    let refusal = |commits, blocks: &[u64]| {
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(dir.path());
        unreadable(&disk, commits, blocks);
        start(&disk).err().map(|error| error.to_string())
    };
    let damaged = "wal/1/0/00000000.wal at byte 0: corrupt header in a WAL file";
    assert!(refusal(2, &[0]).is_some_and(|error| error.starts_with(damaged)));
    assert!(refusal(2, &[0, 1, 2]).is_some_and(|error| error.starts_with(damaged)));
    for first in [0, 1] {
        let nearly_all: Vec<u64> = (first..256).collect();
        assert!(refusal(2, &nearly_all).is_some(), "from block {first} on");
    }
}

#[test]
fn a_log_that_was_cut_does_not_lie_where_the_disk_cannot_read() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path());
    let path = unreadable(&disk, 5, &[3, 4]);
    let hole = survey(&disk, 1, 0).unwrap().hole.unwrap();
    assert_eq!((hole.first_missing, hole.position, hole.is_vague), (3, Some(3 * BLOCK as u64), true));
    disk.broken(&[]);
    let old = disk.open(&path, Open::Read).unwrap();
    let before = read_file(&disk, &path).unwrap();
    cut(&disk, 1, 0, &hole, "stray/damaged/x").unwrap();
    let mut left = vec![0; before.len()];
    old.read_at(0, &mut left).unwrap();
    assert!(left == before, "the file is another one");
    assert_eq!(survey(&disk, 1, 0).unwrap().hole, None);
    start(&disk).unwrap();
}

#[test]
fn what_cannot_be_read_any_more_is_not_cut_away() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path());
    let path = unreadable(&disk, 5, &[4]);
    let hole = survey(&disk, 1, 0).unwrap().hole.unwrap();
    let before = std::fs::read(dir.path().join(&path)).unwrap();
    spoil(&disk, &path, &[2, 4]);
    let error = cut(&disk, 1, 0, &hole, "stray/damaged/x").unwrap_err().to_string();
    assert!(error.contains("the frame at LSN 2 became unreadable"), "{error}");
    assert!(std::fs::read(dir.path().join(&path)).unwrap() == before, "nothing is cut");
    spoil(&disk, &path, &[4]);
    cut(&disk, 1, 0, &hole, "stray/damaged/x").unwrap();
    assert_eq!(survey(&disk, 1, 0).unwrap().hole, None);
}

#[test]
fn a_copy_has_zeros_for_what_the_disk_cannot_read() {
    const BYTES: usize = (1 << 20) + 3 * BLOCK + 100;
    const FROM: usize = 1_000;
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path());
    let mut bytes: Vec<u8> = (0..BYTES).map(|at| (at % 251) as u8 + 1).collect();
    replace_file(&disk, "segment", &bytes).unwrap();
    // The last of them holds the file's last 100 bytes.
    let blocks = [1, 257, 259];
    spoil(&disk, "segment", &blocks);
    for start in blocks.map(|block| block as usize * BLOCK) {
        bytes[start..BYTES.min(start + BLOCK)].fill(0);
    }
    let copied = copy_range(&disk, "segment", FROM as u64, "copy").unwrap();
    assert_eq!(copied, (BYTES - FROM) as u64);
    assert!(read_file(&disk, "copy").unwrap() == bytes[FROM..]);

    disk.broken(&[Broken::full(Fault::Write, "copy")]);
    assert!(copy_range(&disk, "segment", FROM as u64, "copy").is_err());
    assert!(!dir.path().join("copy").exists(), "no part of it takes room");
}
