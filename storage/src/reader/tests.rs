//! The cache of open segments, and what is read of them.

use super::*;
use crate::batch::BatchBuilder;
use crate::compression::Codec;
use crate::disk::faulty::{Broken, FaultyDisk};
use crate::disk::{BLOCK, Open};
use crate::index::Place;
use crate::read_plan::SegmentLocation;

/// A batch of so many records.
fn batch(base: i64, records: usize, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    (0..records).for_each(|_| builder.push(base, None, Some(value), &[]));
    builder.build(base, 0)
}

/// A sealed segment of these bytes, whose records have these offsets.
fn segment(disk: &FaultyDisk, offsets: Range<i64>, bytes: &[u8]) -> ColdRead {
    let Range { start: base, end } = offsets;
    let log = format!("topics/{base}.log");
    disk.make_dirs("topics").unwrap();
    disk.open(&log, Open::Replace).unwrap().write_at(0, bytes).unwrap();
    ColdRead {
        location: SegmentLocation::local(crate::store::VolumeIx::FIRST, log, format!("topics/{base}.idx")),
        base,
        end,
        bytes: bytes.len() as u64,
        sealed: true,
        direct: false,
        unindexed: 0,
        start: None,
        cuts: 0,
        epochs: crate::epochs::Epochs::new(),
    }
}

#[test]
fn no_more_segments_are_open_than_the_limit_says() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let reads: Vec<ColdRead> = (0..20).map(|n| segment(&disk, n..n + 1, &batch(n, 1, b"value"))).collect();
    let segments = Segments::new(4);
    for round in 0..3 {
        for (n, read) in (0..).zip(&reads) {
            let (records, next) = segments.read_records(&disk, read, n, n + 1, 1 << 20).unwrap();
            assert_eq!((next, records.len() as u64), (n + 1, read.bytes));
            assert!(disk.files_open() <= 4, "round {round}, segment {n}: {} are open", disk.files_open());
        }
    }
    assert_eq!(disk.files_open(), 4);
    segments.forget("topics/19.log");
    segments.forget("topics/0.log");
    assert_eq!(disk.files_open(), 3, "one of them was open");
}

#[test]
fn a_little_behind_many_small_batches_is_read_with_little_more() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let batches: Vec<Vec<u8>> = (0..600).map(|n| batch(n, 1, b"value")).collect();
    let size = batches[0].len();
    let start = Some(Place { offset: 0, position: 0 });
    let read = ColdRead { sealed: false, start, ..segment(&disk, 0..600, &batches.concat()) };
    let (records, next) = Segments::new(4).read_records(&disk, &read, 590, 600, 2 * size).unwrap();
    assert_eq!((records.as_bytes(), next), (&batches[590..592].concat()[..], 592));
    assert!(disk.bytes_read() <= 2 * read.bytes, "{} bytes were read of {}", disk.bytes_read(), read.bytes);
    assert!(records.memory() <= read.memory_for(2 * size));
}

#[test]
fn large_batches_are_read_once_and_only_if_they_are_returned() {
    const LIMIT: usize = 100_000;
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    for (value_bytes, returned_within_limit) in [(60_000, 1), (200_000, 0)] {
        let batches: Vec<Vec<u8>> = (0..5).map(|n| batch(n, 1, &vec![7; value_bytes])).collect();
        let (size, segments) = (batches[0].len(), Segments::new(4));
        let (active, before) =
            (ColdRead { sealed: false, ..segment(&disk, 0..5, &batches.concat()) }, disk.bytes_read());
        let mut returned = 0;
        for offset in 0..5 {
            let start = Some(Place { offset, position: offset as u64 * size as u64 });
            let planned = || Reading::planned(ColdRead { start, ..active.clone() }, offset, 5, LIMIT);
            for (mut reading, count) in [(planned().within_limit(), returned_within_limit), (planned(), 1)] {
                let steps = || segments.read_on(&disk, &mut reading, usize::MAX).unwrap();
                let (records, next) = std::iter::repeat_with(steps).flatten().next().unwrap();
                let records = records.into_copied();
                assert!(records.as_bytes() == batches[offset as usize][..count * size].to_vec());
                assert_eq!(next, offset + count as i64);
                returned += records.len() as u64;
            }
        }
        let read = disk.bytes_read() - before;
        assert!(read <= returned * 11 / 10, "{read} bytes were read for {returned}");
    }
}

#[test]
fn a_length_beyond_the_segment_is_not_taken_for_a_large_batch() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, mut bytes) = (FaultyDisk::new(directory.path()), batch(0, 1, b"value"));
    bytes[9] |= 0x40;
    let (segments, mut reading) =
        (Segments::new(4), Reading::planned(segment(&disk, 0..1, &bytes), 0, 1, 1 << 20).within_limit());
    let steps = || segments.read_on(&disk, &mut reading, usize::MAX).transpose();
    assert!(std::iter::repeat_with(steps).flatten().next().unwrap().is_err_and(|error| is_damage(&error)));
}

#[test]
fn a_long_read_is_done_in_pieces_and_reads_nothing_twice() {
    const PIECE: usize = 256 << 10;
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    // The last one is larger than a piece.
    let sizes = [100_000, 100_000, 100_000, 100_000, 400_000];
    let batches: Vec<Vec<u8>> = (0..).zip(sizes).map(|(n, size)| batch(n, 1, &vec![7; size])).collect();
    let start = Some(Place { offset: 1, position: batches[0].len() as u64 });
    let sealed = segment(&disk, 0..5, &batches.concat());
    for read in [ColdRead { sealed: false, start, ..sealed.clone() }, sealed] {
        let segments = Segments::new(4);
        // This rebuilds the index.
        segments.get_with(&disk, &read, segments.pool(0)).unwrap().floor(1);
        let before = disk.bytes_read();
        let (mut reading, mut pieces) = (Reading::planned(read, 1, 5, 1 << 20), 1);
        let (records, next) = loop {
            match segments.read_on(&disk, &mut reading, PIECE).unwrap() {
                Some(found) => break found,
                None => pieces += 1,
            }
        };
        let records = records.into_copied();
        assert!(records.as_bytes() == batches[1..].concat() && next == 5);
        let (largest, all) = (disk.largest_read(), disk.bytes_read() - before);
        assert_eq!((pieces, largest), (3, PIECE as u64));
        assert!(all <= (records.len() + 2 * BLOCK) as u64, "{all} bytes were read of {}", records.len());
    }
}

#[test]
fn a_sealed_segment_is_read_both_ways_and_forgotten_both_ways() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let batches: Vec<Vec<u8>> = (0..3).map(|n| batch(n, 1, &[7; 100_000])).collect();
    let (sealed, segments) = (segment(&disk, 0..3, &batches.concat()), Segments::new(4));
    for direct in [true, false, true] {
        let read = ColdRead { direct, ..sealed.clone() };
        let (records, next) = segments.read_records(&disk, &read, 1, 3, 1 << 20).unwrap();
        assert!(records.as_bytes() == batches[1..].concat() && next == 3);
        assert!(records.memory() <= read.memory_for(1 << 20));
    }
    assert_eq!(disk.files_open(), 2);
    segments.forget(sealed.location.log_path());
    assert_eq!(disk.files_open(), 0);
}

#[test]
fn a_read_ends_before_a_bad_sector() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let batches: Vec<Vec<u8>> = (0..3).map(|n| batch(n, 1, &[7; 100_000])).collect();
    let (read, segments) = (segment(&disk, 0..3, &batches.concat()), Segments::new(4));
    let copy = |offset: i64| {
        let mut reading = Reading::planned(read.clone(), offset, 3, 1 << 20);
        loop {
            if let Some(result) = segments.read_on(&disk, &mut reading, 64 << 10).transpose() {
                return result.map(|(records, _)| records.into_copied());
            }
        }
    };
    let records = copy(1).unwrap();
    assert!(records.as_bytes() == batches[1..].concat());
    disk.broken(&[Broken::sector(read.location.log_path(), 250_000..250_512)]);
    assert!(copy(1).unwrap().as_bytes() == batches[1]);
    assert!(copy(2).is_err_and(|error| crate::disk::is_damage(&error)));
}

#[test]
fn a_read_under_way_outlives_its_file_and_not_a_cut_of_its_log() {
    const PIECE: usize = 64 << 10;
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let bytes: Vec<u8> = (0..3).flat_map(|n| batch(n, 1, &[7; 100_000])).collect();
    for sealed in [false, true] {
        let start = (!sealed).then_some(Place { offset: 0, position: 0 });
        let read = ColdRead { sealed, start, ..segment(&disk, 0..3, &bytes) };
        let segments = Segments::new(4);
        let begin = || {
            let mut reading = Reading::planned(read.clone(), 0, 3, 1 << 20);
            assert!(segments.read_on(&disk, &mut reading, PIECE).unwrap().is_none());
            reading
        };
        let (mut first, mut second) = (begin(), begin());
        disk.remove_file(read.location.log_path()).unwrap();
        segments.forget(read.location.log_path());
        let (records, next) = segments.read_on(&disk, &mut first, usize::MAX).unwrap().unwrap();
        assert!(records.into_copied().as_bytes() == bytes && next == 3, "sealed: {sealed}");
        segments.cut("topics", 1);
        let error = segments.read_on(&disk, &mut second, PIECE).err().map(|e| e.kind());
        assert_eq!(error, Some(io::ErrorKind::NotFound), "sealed: {sealed}");
    }
}

#[test]
fn a_segment_without_an_index_is_scanned_only_as_far_as_it_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let batches: Vec<Vec<u8>> = (0..200).map(|n| batch(n, 1, &[7; 50_000])).collect();
    let sealed = segment(&disk, 0..200, &batches.concat());
    for read in [ColdRead { sealed: false, unindexed: sealed.bytes, ..sealed.clone() }, sealed] {
        let (segments, before) = (Segments::new(4), disk.bytes_read());
        let is_found = |offset: i64| {
            let (records, _) = segments.read_records(&disk, &read, offset, 200, 1).unwrap();
            records.as_bytes() == batches[offset as usize]
        };
        assert!([0, 5, 10].into_iter().all(is_found));
        assert!(disk.bytes_read() - before < read.bytes / 5, "{} bytes", disk.bytes_read() - before);
        assert!([199, 3, 100].into_iter().all(is_found));
    }
}

#[test]
fn offsets_that_cannot_be_right_end_the_index_that_is_built_again() {
    // Bytes of the second batch's base offset, of which no checksum knows: too high, too low.
    for (at, to) in [(3, 1), (7, 2)] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let (first, mut second) = (batch(3, 1, b"value"), batch(4, 1, b"value"));
        second[at] = to;
        let read = segment(&disk, 3..5, &[first.clone(), second].concat());
        let (records, next) = Segments::new(4).read_records(&disk, &read, 3, 5, first.len()).unwrap();
        assert_eq!((records.as_bytes(), next), (&first[..], 4));
    }
}

#[test]
fn a_batch_that_says_other_offsets_than_its_place_is_damaged() {
    // Large enough for an entry of the index each.
    let batches: Vec<Vec<u8>> = (0..5).map(|n| batch(3 * n, 3, &[7; 2_000])).collect();
    let (whole, third) = (batches.concat(), 2 * batches[0].len());
    // Its base offset, which is 6: too high, too low inside the batch, and beyond it; and its last offset, too high.
    for (at, to) in [(7, 8), (7, 5), (7, 2), (26, 200)] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut bytes = whole.clone();
        bytes[third + at] = to;
        let sealed = segment(&disk, 0..15, &bytes);
        for read in [
            ColdRead { sealed: false, ..sealed.clone() },
            ColdRead { direct: true, ..sealed.clone() },
            sealed,
        ] {
            let (segments, what) = (Segments::new(4), format!("{to} at {at}, sealed: {}", read.sealed));
            for offset in 6..9 {
                let error = segments.read_records(&disk, &read, offset, 15, 1 << 20).err().map(|e| e.kind());
                assert_eq!(error, Some(io::ErrorKind::InvalidData), "{what}, offset {offset}");
            }
            let (records, next) = segments.read_records(&disk, &read, 1, 15, 1 << 20).unwrap();
            assert_eq!((records.as_bytes(), next), (&whole[..third], 6), "{what}");
            // One that is not to be read yet is no damage.
            let (records, next) = segments.read_records(&disk, &read, 3, 5, 1 << 20).unwrap();
            assert_eq!((records.len(), next), (0, 3), "{what}");
        }
    }
}

#[test]
fn a_scan_reads_nothing_twice_and_continues_after_a_bad_sector() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, segments) = (FaultyDisk::new(directory.path()), Segments::new(4));
    let batches: Vec<Vec<u8>> = (0..20).map(|n| batch(n, 1, &[n as u8; 20_000])).collect();
    let plan = segment(&disk, 0..20, &batches.concat());
    let scan = || {
        let (mut window, mut previous) = (ScanWindow::default(), ScanWindow::default());
        let (mut offset, mut found, before) = (0, Vec::new(), disk.bytes_read());
        while offset < plan.end {
            let read = ScanRead {
                offsets: offset..plan.end,
                since_ms: None,
                bytes: 50_000,
                batch_bytes_max: 1 << 20,
            };
            (_, offset) = window.read((&segments, &disk), &plan, &read, &previous).unwrap();
            found.extend(window.batches().map(|(_, bytes)| bytes.to_vec()));
            std::mem::swap(&mut window, &mut previous);
        }
        (found, disk.bytes_read() - before)
    };
    // The first scan also rebuilds the index.
    assert!(scan().0 == batches);
    assert!(scan().1 <= plan.bytes + 2 * BLOCK as u64);
    disk.broken(&[Broken::sector("topics/0.log", 110_000..110_001)]);
    assert!(scan().0 == [&batches[..5], &batches[6..]].concat());
}

#[test]
fn a_scan_returns_no_batch_of_another_leader_epoch() {
    let directory = tempfile::tempdir().unwrap();
    let (disk, segments) = (FaultyDisk::new(directory.path()), Segments::new(4));
    let mut batches: Vec<Vec<u8>> = (0..3).map(|n| batch(n, 1, b"value")).collect();
    batches[1][15] = 1;
    let mut plan = segment(&disk, 0..3, &batches.concat());
    plan.epochs.assign(0, 0);
    for offset in 0..3 {
        let read = ScanRead { offsets: offset..3, since_ms: None, bytes: BLOCK, batch_bytes_max: BLOCK };
        let none = ScanWindow::default();
        let (scanned, end) = ScanWindow::default().read((&segments, &disk), &plan, &read, &none).unwrap();
        assert_eq!((matches!(scanned, Scanned::Damaged(_)), end), (offset == 1, offset + 1));
    }
}

#[test]
fn each_limit_closes_the_least_recently_used_segment() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let reads: Vec<ColdRead> = (0..3).map(|n| segment(&disk, n..n + 1, &batch(n, 1, b"value"))).collect();
    let index_bytes = Segments::new(1).get(&disk, &reads[0]).unwrap().index_bytes();
    let unlimited = ReadLimits::default();
    for (limits, opens, open) in [
        (unlimited, 3, 3),
        (ReadLimits { files: 2, ..unlimited }, 4, 2),
        (ReadLimits { index_bytes: 2 * index_bytes, ..unlimited }, 4, 2),
        (ReadLimits { index_bytes: 1, ..unlimited }, 6, 1),
    ] {
        let segments = Segments::within(limits, 1);
        for round in 1..=2 {
            for n in [0, 1, 0, 2, 0, 1, 1] {
                segments.get(&disk, &reads[n]).unwrap();
            }
            segments.forget_below("topic");
            assert_eq!((segments.opens(), disk.files_open()), (round * opens, open), "{limits:?}");
            segments.forget_below("topics");
        }
    }
}

#[test]
fn only_a_sequential_reader_reads_ahead_and_only_what_is_not_cached() {
    const BATCH_BYTES: usize = 300_000;
    // The system's temporary directory may be in memory.
    let directory = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let batches: Vec<Vec<u8>> = (0..9).map(|n| batch(n, 1, &vec![7; BATCH_BYTES])).collect();
    let plan = segment(&FaultyDisk::new(directory.path()), 0..9, &batches.concat());
    let (disk, segments) = (crate::disk::RealDisk::new(directory.path()), Segments::new(4));
    let file = disk.open(plan.location.log_path(), Open::Read).unwrap();
    file.sync().unwrap();
    file.drop_cache();
    let read = |offset: i64| {
        let start = Some(Place { offset, position: offset as u64 * batches[0].len() as u64 });
        let plan = ColdRead { sealed: false, start, ..plan.clone() };
        let mut reading = Reading::planned(plan, offset, 9, batches[0].len());
        segments.read_on(&disk, &mut reading, usize::MAX).unwrap().unwrap();
        reading.read_ahead()
    };
    assert!(read(4).is_none());
    read(5).unwrap().run();
    assert!(file.cached_bytes(6 * batches[0].len() as u64, u32::MAX.into()) >= batches[0].len() as u64);
    assert!(read(5).is_none() && read(8).is_none());
}
