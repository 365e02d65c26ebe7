//! Reads through real pipes, to real sockets.

use super::{PipeLimits, PipedRecords};
use crate::batch::BatchBuilder;
use crate::chunk::AlignedBuffer;
use crate::compression::Codec;
use crate::cut::{CutFiles, Keep, cut};
use crate::disk::{BLOCK, Disk, Open, RealDisk, block_ceil, truncation_step};
use crate::index::Place;
use crate::job::Files;
use crate::read_plan::{ColdRead, SegmentLocation};
use crate::reader::{FileRecords, MAPPING_IDLE_MS, ReadLimits, Reading, Segments};
use crate::store::VolumeIx;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use tempfile::TempDir;

const PIPE_BYTES: usize = 16 << 10;

struct Fixture {
    directory: TempDir,
    disk: RealDisk,
    batches: Vec<Vec<u8>>,
    read: ColdRead,
    segments: Segments,
}

impl Fixture {
    /// A sealed segment with batches of about 10 kB. The system's temporary directory may be in memory.
    fn new(pipes: usize) -> Fixture {
        Fixture::within(env!("CARGO_MANIFEST_DIR"), pipes)
    }

    fn within(parent: &str, pipes: usize) -> Fixture {
        let directory = tempfile::tempdir_in(parent).unwrap();
        let batch = |offset: i64| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(1, None, Some(&[offset as u8 | 1; 10_000]), &[]);
            builder.build(offset, 0)
        };
        let batches: Vec<Vec<u8>> = (0..400).map(batch).collect();
        let bytes = batches.concat();
        std::fs::write(directory.path().join("0.log"), &bytes).unwrap();
        let read = ColdRead {
            location: SegmentLocation::local(VolumeIx::FIRST, "0.log".into(), "0.idx".into()),
            base: 0,
            end: 400,
            bytes: bytes.len() as u64,
            sealed: true,
            direct: false,
            unindexed: 0,
            start: None,
            cuts: 0,
            epochs: crate::epochs::Epochs::new(),
        };
        let pipes =
            PipeLimits { count: pipes, bytes: PIPE_BYTES, records_bytes_min: BLOCK, ..PipeLimits::default() };
        let segments = Segments::within(ReadLimits { pipes, ..ReadLimits::default() }, 1);
        Fixture { disk: RealDisk::new(directory.path()), directory, batches, read, segments }
    }

    fn read(&self, offset: i64, max_bytes: usize) -> io::Result<(FileRecords, i64)> {
        let mut reading = Reading::planned(self.read.clone(), offset, 400, max_bytes).piped();
        let step = || self.segments.read_on(&self.disk, &mut reading, PIPE_BYTES).transpose();
        std::iter::repeat_with(step).flatten().next().unwrap()
    }

    fn piped(&self, offset: i64, max_bytes: usize) -> Option<PipedRecords> {
        match self.read(offset, max_bytes).unwrap().0 {
            FileRecords::Piped(records) => Some(*records),
            FileRecords::Copied(_) => None,
        }
    }

    /// Whether the file system of the repository lets records be spliced. Those of CI do.
    fn can_splice(&self) -> bool {
        crate::disk::splice::is_spliceable(&std::fs::File::open(self.directory.path().join("0.log")).unwrap())
    }
}

/// Returns the other end of a socket that holds the records.
fn send(mut records: PipedRecords) -> UnixStream {
    let (socket, peer) = UnixStream::pair().unwrap();
    while records.unsent_bytes() > 0 {
        records.send(7_000, |pipe, len| pipe.send(socket.as_fd(), len)).unwrap();
    }
    peer
}

fn receive(mut peer: UnixStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    peer.read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn a_socket_gets_whole_batches_from_pipes_that_are_used_again() {
    let fixture = Fixture::new(4);
    for (offset, max_bytes, count) in [(0, 60_000, 5), (3, 45_000, 4), (397, 60_000, 3), (8, 60_000, 5)] {
        // A response that is dropped leaves nothing for the next.
        drop(fixture.piped(100, 60_000));
        let received = fixture.piped(offset, max_bytes).map(send).map(receive);
        let expected = fixture.batches[offset as usize..][..count].concat();
        assert!(received == fixture.can_splice().then_some(expected), "offset {offset}");
    }
}

#[test]
fn records_are_copied_without_enough_pipes_or_on_another_file_system() {
    let fixture = Fixture::new(4);
    assert!(fixture.piped(0, 100_000).is_none());
    let first = fixture.piped(0, 60_000);
    assert_eq!((first.is_some(), fixture.piped(0, 60_000).is_some()), (fixture.can_splice(), false));
    drop(first);
    assert_eq!(fixture.piped(0, 60_000).is_some(), fixture.can_splice());
    assert!(Fixture::within("/dev/shm", 4).piped(0, 60_000).is_none());
}

#[test]
fn a_mapped_segment_is_closed_once_it_is_idle() {
    let fixture = Fixture::new(4);
    let is_open_after = |periods: u64, is_read: bool| {
        drop(is_read.then(|| fixture.piped(0, 60_000)));
        let has_more = fixture.segments.close_idle_mappings(periods * MAPPING_IDLE_MS);
        (has_more, !fixture.disk.is_exclusive("0.log").unwrap())
    };
    let mapped = (fixture.can_splice(), true);
    assert_eq!([is_open_after(1, true), is_open_after(2, true)], [mapped; 2]);
    assert_eq!(is_open_after(3, false), (false, !fixture.can_splice()));
}

#[test]
fn an_idle_segment_keeps_an_index_that_was_scanned() {
    let fixture = Fixture::new(4);
    for periods in [1, 4] {
        assert_eq!(fixture.piped(2, 60_000).is_some(), fixture.can_splice());
        (0..3).for_each(|idle| _ = fixture.segments.close_idle_mappings((periods + idle) * MAPPING_IDLE_MS));
    }
    assert_eq!(fixture.segments.opens(), 1);
}

#[test]
fn a_flipped_bit_or_a_short_file_is_an_error() {
    let fixture = Fixture::new(4);
    let size = fixture.batches[0].len();
    let mut bytes = fixture.batches[..20].concat();
    bytes[2 * size + 500] ^= 4;
    bytes.truncate(19 * size + 100);
    std::fs::write(fixture.directory.path().join("0.log"), bytes).unwrap();
    assert_eq!(fixture.read(0, 60_000).unwrap().1, 2);
    assert!(fixture.read(2, 60_000).is_err() && fixture.read(19, 60_000).is_err());
}

#[test]
fn a_socket_keeps_its_bytes_while_the_file_is_overwritten_and_truncated() {
    let fixture = Fixture::new(4);
    // Buffered writes have left large folios, on a file system that has them.
    let peers = [10, 250].map(|offset| fixture.piped(offset, 60_000).map(send));
    fixture.segments.forget("0.log");
    let file = fixture.disk.open("0.log", Open::Direct).unwrap();
    file.sync().unwrap();
    file.write_at(0, &AlignedBuffer::zeroed(128 << 10)).unwrap();
    let mut size = block_ceil(fixture.read.bytes);
    while size > 128 << 10 {
        size = truncation_step(&*file, size - 5 * BLOCK as u64).max(128 << 10);
        file.set_len(size).unwrap();
    }
    let expected =
        [10, 250].map(|offset| fixture.can_splice().then(|| fixture.batches[offset..][..5].concat()));
    assert!(peers.map(|peer| peer.map(receive)) == expected);
}

#[test]
fn an_open_segment_is_piped_up_to_its_last_folio_while_it_grows() {
    let mut fixture = Fixture::new(4);
    let bytes = fixture.batches.concat();
    fixture.read.sealed = false;
    fixture.segments = {
        let pipes =
            PipeLimits { count: 4, bytes: PIPE_BYTES, records_bytes_min: BLOCK, folio_bytes_max: 128 << 10 };
        Segments::within(ReadLimits { pipes, ..ReadLimits::default() }, 1)
    };
    for (written, offset, is_piped) in [(20, 0, true), (20, 12, false), (39, 15, true), (400, 380, true)] {
        let size = fixture.batches[0].len();
        let file = std::fs::File::options().write(true).open(fixture.directory.path().join("0.log")).unwrap();
        file.write_all_at(&bytes[..written * size], 0).unwrap();
        file.set_len((written * size) as u64).unwrap();
        fixture.read.bytes = (written * size) as u64;
        fixture.read.start = Some(Place { offset: offset as i64, position: (offset * size) as u64 });
        let received = fixture.piped(offset as i64, 60_000).map(send).map(receive);
        let expected = (is_piped && fixture.can_splice()).then(|| fixture.batches[offset..][..5].concat());
        assert!(received == expected, "offset {offset} of {written}");
    }
}

#[test]
fn a_socket_keeps_its_bytes_while_an_open_segment_is_truncated() {
    let fixture = Fixture::new(4);
    let peer = fixture.piped(10, 60_000).map(send);
    let keep = Keep { log: "0.log".into(), bytes: 11 * fixture.batches[0].len() as u64, is_sealed: false };
    let len = block_ceil(keep.bytes);
    let files = CutFiles { dir: String::new(), cuts: 1, keep: Some(keep), remove: Vec::new(), aside: None };
    cut(&fixture.disk, &Files::new(1), &files).unwrap();
    assert!(peer.map(receive) == fixture.can_splice().then(|| fixture.batches[10..15].concat()));
    let kept = std::fs::read(fixture.directory.path().join("0.log")).unwrap();
    assert!(kept == fixture.batches.concat()[..len as usize]);
}
