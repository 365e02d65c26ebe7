//! Archived records in memory.

use crate::tiered::objects::{Block, FormatError};
use bytes::Bytes;
use ringlog_storage::batch::{self, BatchInfo, HEADER_BYTES};
use std::ops::Range;

/// Bounds the batch headers that a shard reads to find an offset.
const INDEX_INTERVAL_BYTES: usize = 4 << 10;

/// Consecutive blocks of one object, which one request has read. Their checksums are verified.
pub struct Extent {
    bytes: Bytes,
    /// The base offsets and positions of some batches.
    index: Vec<(i64, usize)>,
    has_empty_batches: bool,
}

impl Extent {
    /// Checks and indexes the result of reading `blocks`.
    pub fn decode(blocks: &[Block], bytes: Bytes) -> Result<Extent, FormatError> {
        let mut rest = &bytes[..];
        for block in blocks {
            let size = rest.len().min((block.bytes.end - block.bytes.start) as usize);
            block.check(&rest[..size])?;
            rest = &rest[size..];
        }
        let mut index: Vec<(i64, usize)> = Vec::new();
        let (mut size, mut end, mut has_empty_batches) = (0, blocks[0].offsets.start, false);
        for (position, info) in batches(&bytes, 0) {
            let next = info.last_offset().checked_add(1).filter(|_| info.contains(end));
            end = next.ok_or(FormatError::Batch(end, "is missing"))?;
            size = position + info.size;
            has_empty_batches |= info.size == HEADER_BYTES;
            if index.last().is_none_or(|(_, last)| position >= last + INDEX_INTERVAL_BYTES) {
                index.push((info.base_offset, position));
            }
        }
        if size != bytes.len() || end != blocks[blocks.len() - 1].offsets.end {
            return Err(FormatError::Damaged("its batches differ from its footer"));
        }
        index.shrink_to_fit();
        Ok(Extent { bytes, index, has_empty_batches })
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn memory(&self) -> usize {
        self.bytes.len() + size_of_val(&self.index[..])
    }

    pub(crate) fn has_empty_batches(&self) -> bool {
        self.has_empty_batches
    }

    /// The batches from the one that holds `offset` on, with their positions.
    pub(crate) fn batches_from(&self, offset: i64) -> impl Iterator<Item = (usize, BatchInfo)> {
        batches(&self.bytes, self.floor(|base, _| base <= offset))
            .skip_while(move |(_, info)| info.last_offset() < offset)
    }

    /// Selects the batch at `offsets.start`, and those after it that fit. Returns their bytes and their end offset.
    pub(crate) fn select(&self, offsets: Range<i64>, max_bytes: usize) -> (Range<usize>, i64) {
        let (start, first) = self.batches_from(offsets.start).next().expect("the extent holds the offset");
        let bound = start.saturating_add(max_bytes.max(first.size));
        let near = self.floor(|base, position| base < offsets.end && position <= bound).max(start);
        let mut end = offsets.start;
        for (position, info) in batches(&self.bytes, near) {
            if info.base_offset >= offsets.end || position + info.size > bound {
                return (start..position, info.base_offset);
            }
            end = info.last_offset() + 1;
        }
        (start..self.bytes.len(), end)
    }

    /// The position of the last indexed batch that `is_before` accepts.
    fn floor(&self, is_before: impl Fn(i64, usize) -> bool) -> usize {
        let count = self.index.partition_point(|(base, position)| is_before(*base, *position));
        self.index[count.saturating_sub(1)].1
    }
}

fn batches(bytes: &[u8], position: usize) -> impl Iterator<Item = (usize, BatchInfo)> {
    let at = move |position: usize| Some((position, batch::peek(bytes.get(position..)?).ok()?));
    std::iter::successors(at(position), move |(position, info)| at(position + info.size))
}
