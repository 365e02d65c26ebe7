//! The index of a log's aborted transactions.
//!
//! The newest ranges are in memory and in checkpoints. Once there are many, the settled ones move to an immutable file,
//! which is durable before any checkpoint relies on it. A missing or corrupt file is an error, never "no aborts".
//!
//! ```text
//! <first marker offset>.aborted, little-endian: magic "RLABORT1" | range ... | CRC-32 of all before it u32
//! range: producer id i64 | first offset i64 | marker offset i64
//! ```

use crate::PartitionKey;
use crate::codec::{Put, Take};
use crate::disk::{Disk, read_file};
use crate::layout;
use crate::volume_ix::VolumeIx;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

const MAGIC: &[u8; 8] = b"RLABORT1";

/// An aborted transaction: its producer's transactional batches from the first offset to the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedRange {
    /// The producer id.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The offset of its marker.
    pub marker_offset: i64,
}

impl AbortedRange {
    fn encode(&self, out: &mut Vec<u8>) {
        [self.producer_id, self.first_offset, self.marker_offset]
            .into_iter()
            .for_each(|value| out.put_i64(value));
    }

    fn decode(take: &mut Take<'_>) -> Option<AbortedRange> {
        Some(AbortedRange { producer_id: take.i64()?, first_offset: take.i64()?, marker_offset: take.i64()? })
    }
}

/// The ranges in a `.aborted` file. `None` if it is corrupt.
#[must_use]
pub fn decode_aborted_file(bytes: &[u8]) -> Option<Vec<AbortedRange>> {
    let (body, crc) = bytes.split_last_chunk()?;
    let mut take =
        Take(body.strip_prefix(MAGIC).filter(|_| crc32fast::hash(body) == u32::from_le_bytes(*crc))?);
    Some(std::iter::from_fn(|| AbortedRange::decode(&mut take)).collect())
}

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AbortedFile {
    first_marker: i64,
    last_marker: i64,
    /// The lowest first offset of its ranges.
    first_offset: i64,
}

impl AbortedFile {
    pub fn path(&self, key: &PartitionKey) -> String {
        format!("{}/{:020}.aborted", layout::partition_dir(key), self.first_marker)
    }
}

/// Both lists ascend by marker offset, and the files come first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AbortedIndex {
    files: Vec<AbortedFile>,
    recent: VecDeque<AbortedRange>,
}

impl AbortedIndex {
    pub fn files(&self) -> &[AbortedFile] {
        &self.files
    }

    pub fn push(&mut self, range: AbortedRange) {
        self.recent.push_back(range);
    }

    /// No aborted record is left below `offset`.
    pub fn forget_below(&mut self, offset: i64) {
        self.recent.drain(..self.recent.partition_point(|range| range.marker_offset < offset));
    }

    /// Drops the files whose markers are all below `offset`, and returns their paths.
    pub fn expire_files(&mut self, key: &PartitionKey, offset: i64) -> Vec<String> {
        self.files
            .drain(..self.files.partition_point(|file| file.last_marker < offset))
            .map(|file| file.path(key))
            .collect()
    }

    /// Removes the ranges with markers from `end` on. Returns those that were in memory.
    pub fn truncate(&mut self, end: i64) -> VecDeque<AbortedRange> {
        self.files.retain(|file| file.first_marker < end);
        self.files.iter_mut().for_each(|file| file.last_marker = file.last_marker.min(end - 1));
        self.recent.split_off(self.recent.partition_point(|range| range.marker_offset < end))
    }

    /// A file of `count` ranges and its bytes, if so many have their markers below `settled_end`.
    pub fn next_file(&self, count: usize, settled_end: i64) -> Option<(AbortedFile, Vec<u8>)> {
        let last_marker = self
            .recent
            .get(count - 1)
            .map(|last| last.marker_offset)
            .filter(|marker| *marker < settled_end)?;
        let mut bytes = MAGIC.to_vec();
        self.recent.range(..count).for_each(|range| range.encode(&mut bytes));
        bytes.put_u32(crc32fast::hash(&bytes));
        let first_offset = self.recent.range(..count).map(|range| range.first_offset).min()?;
        Some((AbortedFile { first_marker: self.recent[0].marker_offset, last_marker, first_offset }, bytes))
    }

    pub fn on_file_durable(&mut self, file: AbortedFile) {
        self.forget_below(file.last_marker + 1);
        self.files.push(file);
    }

    /// The ranges that begin before `offsets.end` and have their marker at or after `offsets.start`.
    pub fn lookup(&self, key: &PartitionKey, offsets: Range<i64>) -> AbortedLookup {
        let recent =
            self.recent.range(self.recent.partition_point(|range| range.marker_offset < offsets.start)..);
        let files = &self.files[self.files.partition_point(|file| file.last_marker < offsets.start)..];
        AbortedLookup {
            ranges: recent.filter(|range| range.first_offset < offsets.end).copied().collect(),
            files: files
                .iter()
                .filter(|file| file.first_offset < offsets.end)
                .map(|file| (file.path(key), *file))
                .collect(),
            offsets,
            volume: VolumeIx::FIRST,
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_count(self.recent.len());
        self.recent.iter().for_each(|range| range.encode(out));
        out.put_count(self.files.len());
        self.files
            .iter()
            .flat_map(|file| [file.first_marker, file.last_marker, file.first_offset])
            .for_each(|value| out.put_i64(value));
    }

    pub fn decode(take: &mut Take<'_>) -> Option<AbortedIndex> {
        let recent = (0..take.u32()?).map(|_| AbortedRange::decode(take)).collect::<Option<_>>()?;
        let files = (0..take.u32()?).map(|_| {
            Some(AbortedFile {
                first_marker: take.i64()?,
                last_marker: take.i64()?,
                first_offset: take.i64()?,
            })
        });
        Some(AbortedIndex { recent, files: files.collect::<Option<_>>()? })
    }
}

/// The aborted ranges that overlap a read, as of the moment at which the read was planned.
#[derive(Clone, Debug, Default)]
pub struct AbortedLookup {
    offsets: Range<i64>,
    ranges: Vec<AbortedRange>,
    files: Vec<(String, AbortedFile)>,
    pub(crate) volume: VolumeIx,
}

impl AbortedLookup {
    /// The ranges that overlap these offsets, all in memory.
    #[must_use]
    pub fn of(offsets: Range<i64>, mut ranges: Vec<AbortedRange>) -> AbortedLookup {
        ranges.retain(|range| range.marker_offset >= offsets.start && range.first_offset < offsets.end);
        AbortedLookup { offsets, ranges, ..AbortedLookup::default() }
    }

    /// The volume that holds its files.
    #[inline]
    #[must_use]
    pub fn volume(&self) -> VolumeIx {
        self.volume
    }

    /// Whether there is certainly no range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.files.is_empty()
    }

    /// The read has ended at this offset.
    pub fn end_at(&mut self, end: i64) {
        self.offsets.end = end;
        self.ranges.retain(|range| range.first_offset < end);
        self.files.retain(|(_, file)| file.first_offset < end);
    }

    /// The offset after the markers of the first `count` files, if more files follow.
    pub(crate) fn end_of_files(&self, count: usize) -> Option<i64> {
        self.files.get(count).map(|(_, file)| file.first_marker)
    }

    /// The files that [`load`](Self::load) has yet to read.
    pub fn files(&self) -> impl ExactSizeIterator<Item = &str> {
        self.files.iter().map(|(path, _)| path.as_str())
    }

    /// The ranges that are not in those files.
    #[must_use]
    pub fn loaded(&self) -> &[AbortedRange] {
        &self.ranges
    }

    /// Reads the files. Blocking.
    ///
    /// # Errors
    /// A file is missing or corrupt, or the disk fails. Retention or compaction may have removed it since the plan.
    pub fn load(&mut self, disk: &dyn Disk) -> io::Result<()> {
        while let Some((path, file)) = self.files.last() {
            let ranges = decode_aborted_file(&read_file(disk, path)?).ok_or_else(|| {
                io::Error::new(io::ErrorKind::InvalidData, format!("{path}: checksum mismatch"))
            })?;
            let overlaps = |range: &AbortedRange| {
                (self.offsets.start..=file.last_marker).contains(&range.marker_offset)
                    && range.first_offset < self.offsets.end
            };
            self.ranges.extend(ranges.into_iter().filter(overlaps));
            self.files.pop();
        }
        Ok(())
    }

    /// The ranges, ascending by first offset.
    ///
    /// # Panics
    /// If files are not loaded.
    #[must_use]
    pub fn into_ranges(mut self) -> Vec<AbortedRange> {
        assert!(self.files.is_empty(), "the files of aborted ranges are loaded");
        self.ranges.sort_unstable_by_key(|range| range.first_offset);
        self.ranges
    }
}
