//! Reads and writes index files, and builds an index from the headers of a segment's batches.

use crate::batch::{HEADER_BYTES, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::{Disk, Open, block_ceil, block_floor, read_file};
use crate::index::{SCAN_INTERVAL_BYTES, SegmentIndex};
use std::io;

/// What the index file of a segment tells of its first `bytes` bytes, which may be nothing.
pub(crate) fn known(disk: &dyn Disk, idx: &str, base: i64, bytes: u64) -> SegmentIndex {
    let told = read_file(disk, idx).ok().and_then(|file| SegmentIndex::decode_beginning(&file, base, bytes));
    told.unwrap_or_else(|| SegmentIndex::new(base))
}

/// Writes an index file. It is not synced: it has a checksum, and readers can do without it.
///
/// # Errors
/// The disk's error.
pub(super) fn write(disk: &dyn Disk, idx: &str, index: &SegmentIndex, is_sealed: bool) -> io::Result<()> {
    let mut bytes = Vec::new();
    if is_sealed {
        index.encode(&mut bytes);
    } else {
        index.encode_beginning(&mut bytes);
    }
    disk.open(idx, Open::Replace)?.write_at(0, &bytes)
}

/// Extends a segment's index by reading the headers of its batches, up to `bytes`.
///
/// # Errors
/// The disk's error, or `InvalidData` for an invalid header.
pub(super) fn scan_segment(
    disk: &dyn Disk,
    path: &str,
    mut index: SegmentIndex,
    bytes: u64,
) -> io::Result<SegmentIndex> {
    // The headers of small batches are read together.
    const WINDOW_BYTES: u64 = 256 << 10;
    let file = disk.open(path, Open::ReadDirect)?;
    let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    let (mut window, mut held, mut is_small) = (AlignedBuffer::zeroed(WINDOW_BYTES as usize), 0..0, false);
    while index.log_bytes() < bytes {
        let at = index.log_bytes();
        let (from, header_end) = (block_floor(at), at + HEADER_BYTES as u64);
        if header_end > held.end {
            let mut read_to = |to: u64| file.read_at(from, &mut window[..(block_ceil(to) - from) as usize]);
            // An unreadable block between two headers must not cost the index.
            let wide = is_small.then(|| read_to(bytes.min(from + WINDOW_BYTES).max(header_end)).ok());
            held = from..from + wide.flatten().map_or_else(|| read_to(header_end), Ok)? as u64;
        }
        let header = &window[(at - held.start) as usize..(held.end.max(at) - held.start) as usize];
        let info = peek(header).map_err(|e| invalid(format!("{path}: no record batch at byte {at}: {e}")))?;
        is_small = info.size as u64 <= WINDOW_BYTES / 4;
        if !index.try_append(&info, SCAN_INTERVAL_BYTES) {
            let (first, last) = (info.base_offset, info.last_offset());
            return Err(invalid(format!("{path}: unexpected offsets {first} to {last} at byte {at}")));
        }
    }
    Ok(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::compression::Codec;
    use crate::disk::faulty::{Broken, FaultyDisk};

    /// Writes a segment of 100 batches with values of this size, and returns its length.
    fn write_segment(directory: &std::path::Path, value_bytes: usize) -> u64 {
        let mut bytes = Vec::new();
        for offset in 0..100 {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(1, None, Some(&vec![7; value_bytes]), &[]);
            bytes.extend(builder.build(offset, 0));
        }
        std::fs::write(directory.join("0.log"), &bytes).unwrap();
        bytes.len() as u64
    }

    #[test]
    fn small_batches_are_scanned_in_large_reads_and_large_ones_by_their_headers() {
        for (value_bytes, largest_reads) in
            [(10, 4 << 10..=8 << 10), (4_000, 256 << 10..=256 << 10), (100_000, 1..=8 << 10)]
        {
            let directory = tempfile::tempdir().unwrap();
            let (bytes, disk) =
                (write_segment(directory.path(), value_bytes), FaultyDisk::new(directory.path()));
            let index = scan_segment(&disk, "0.log", SegmentIndex::new(0), bytes).unwrap();
            assert_eq!((index.end_offset(), index.log_bytes()), (100, bytes));
            assert!(largest_reads.contains(&disk.largest_read()), "{value_bytes}");
            let error = scan_segment(&disk, "0.log", index, bytes + 1).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }

    #[test]
    fn an_unreadable_block_between_two_headers_does_not_cost_the_index() {
        let directory = tempfile::tempdir().unwrap();
        let (bytes, disk) = (write_segment(directory.path(), 30_000), FaultyDisk::new(directory.path()));
        disk.broken(&[Broken::sector("0.log", 45_056..49_152)]);
        assert_eq!(scan_segment(&disk, "0.log", SegmentIndex::new(0), bytes).unwrap().end_offset(), 100);
    }
}
