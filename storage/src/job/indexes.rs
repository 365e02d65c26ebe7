//! Indexes of segments that an earlier process began: of what it wrote, the index file tells of the beginning, and the
//! batches themselves of the rest.

use super::{remove_if_there, scan_segment};
use crate::disk::{Disk, Open, is_damage, is_full, read_file};
use crate::index::SegmentIndex;
use std::io;

/// Bytes that are read at most for the index of a beginning that has none yet: the 32nd part of the largest segment, after which
/// it gets the first. Segments that were open at an upgrade may hold far more, and there may be thousands of them.
const UNKNOWN_BYTES_MAX: u64 = 64 << 20;

/// What the index file of a segment tells of its first `bytes` bytes, which may be nothing.
pub(crate) fn known(disk: &dyn Disk, idx: &str, base: i64, bytes: u64) -> SegmentIndex {
    let told = read_file(disk, idx).ok().and_then(|file| SegmentIndex::decode_beginning(&file, base, bytes));
    told.unwrap_or_else(|| SegmentIndex::new(base))
}

/// The index of a segment with the files `log` and `idx`, of which `rest` knows what lies behind the first `indexed_from`
/// bytes.
///
/// # Errors
/// What the disk says; `InvalidData` where something is no batch.
pub(super) fn whole(
    disk: &dyn Disk,
    (log, idx): (&str, &str),
    base: i64,
    rest: SegmentIndex,
    indexed_from: u64,
) -> io::Result<SegmentIndex> {
    if indexed_from == 0 {
        return Ok(rest);
    }
    let beginning = scan_segment(disk, log, known(disk, idx, base, indexed_from), indexed_from)?;
    beginning.continued(&rest).ok_or_else(|| {
        let text = format!("{log}: expected a batch boundary at byte {indexed_from}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}

/// Writes the index of an open segment's beginning, as `index` and what there is of it say. Nothing depends on it: where
/// much of the segment would have to be read, or there is no room, it is left out.
///
/// # Errors
/// What the disk says.
pub(super) fn keep(
    disk: &dyn Disk,
    (log, idx): (&str, &str),
    base: i64,
    index: SegmentIndex,
    indexed_from: u64,
) -> io::Result<()> {
    if indexed_from > UNKNOWN_BYTES_MAX && known(disk, idx, base, indexed_from).log_bytes() == 0 {
        return Ok(());
    }
    let index = match whole(disk, (log, idx), base, index, indexed_from) {
        Err(e) if is_damage(&e) => return Ok(()),
        index => index?,
    };
    let mut bytes = Vec::new();
    index.encode_beginning(&mut bytes);
    match disk.open(idx, Open::Replace).and_then(|file| file.write_at(0, &bytes)) {
        Err(e) if is_full(&e) => remove_if_there(disk, idx),
        written => written,
    }
}
