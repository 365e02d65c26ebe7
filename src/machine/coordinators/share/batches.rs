//! The batches of one read, indexed by their headers. Records are neither decoded nor copied.

use super::mutant::{self, Mutant};
use crate::data_plane::replica::{PartitionRead, RecordHandle};
use ringlog_storage::batch::{BatchInfo, HEADER_BYTES, peek};
use std::collections::BTreeMap;
use std::ops::Range;

pub(super) struct Batch {
    pub offsets: Range<i64>,
    /// Its position in the read. `None` for offsets with nothing to deliver: markers, aborted or removed records.
    pub bytes: Option<Range<usize>>,
}

pub(super) struct Batches {
    /// Consecutive, and at least one.
    list: Vec<Batch>,
    /// Each piece with its position in the read. A batch may span several.
    pieces: Vec<(usize, RecordHandle)>,
    pub bytes: usize,
    pub memory: usize,
}

impl Batches {
    /// Indexes a completed read from `offset`. Returns `None` if it has no batch.
    pub fn new(offset: i64, read: PartitionRead) -> Option<Batches> {
        let mut batches = Batches { list: Vec::new(), pieces: Vec::new(), bytes: 0, memory: read.memory };
        for handle in read.records {
            let position = batches.bytes;
            batches.bytes += handle.as_bytes().len();
            batches.pieces.push((position, handle));
        }
        let ranges = read.aborted.into_iter().flat_map(|lookup| lookup.into_ranges());
        let aborted: BTreeMap<_, _> =
            ranges.map(|range| ((range.producer_id, range.first_offset), range.marker_offset)).collect();
        let is_aborted = |info: &BatchInfo| {
            let mut earlier =
                aborted.range((info.producer_id, i64::MIN)..=(info.producer_id, info.base_offset));
            earlier.next_back().is_some_and(|(_, marker)| info.base_offset < *marker)
                && !mutant::on(Mutant::DeliversAborted)
        };
        let (mut position, mut end) = (0, offset);
        while let Some(info) = batches.header_at(position).filter(|info| info.last_offset() >= end) {
            if info.base_offset > end {
                // The read has left out empty batches.
                batches.list.push(Batch { offsets: end..info.base_offset, bytes: None });
            }
            let is_skipped =
                info.record_count == 0 || info.is_control() || (info.is_transactional() && is_aborted(&info));
            let bytes = (!is_skipped).then_some(position..position + info.size);
            (position, end) = (position + info.size, info.last_offset() + 1);
            batches.list.push(Batch { offsets: info.base_offset..end, bytes });
        }
        (position > 0).then_some(batches)
    }

    fn header_at(&self, position: usize) -> Option<BatchInfo> {
        let (mut header, mut filled) = ([0; HEADER_BYTES], 0);
        for (handle, part) in self.parts(position..position + HEADER_BYTES) {
            let bytes = &handle.as_bytes()[part];
            header[filled..filled + bytes.len()].copy_from_slice(bytes);
            filled += bytes.len();
        }
        peek(&header[..filled]).ok().filter(|info| position + info.size <= self.bytes)
    }

    fn parts(&self, bytes: Range<usize>) -> impl Iterator<Item = (&RecordHandle, Range<usize>)> {
        let Range { start, end } = bytes;
        let first = self.pieces.partition_point(|(at, handle)| at + handle.as_bytes().len() <= start);
        let pieces = self.pieces[first..].iter().take_while(move |(at, _)| *at < end);
        pieces.map(move |(at, handle)| {
            (handle, start.saturating_sub(*at)..handle.as_bytes().len().min(end - at))
        })
    }

    /// Handles to a part of the read.
    pub fn slice(&self, bytes: Range<usize>) -> impl Iterator<Item = RecordHandle> {
        self.parts(bytes).map(|(handle, part)| handle.part(part))
    }

    pub fn offsets(&self) -> Range<i64> {
        self.list[0].offsets.start..self.list[self.list.len() - 1].offsets.end
    }

    pub fn count(&self) -> usize {
        self.list.len()
    }

    /// The batch that contains an offset.
    pub fn find(&self, offset: i64) -> Option<&Batch> {
        let index = self.list.partition_point(|batch| batch.offsets.end <= offset);
        self.list.get(index).filter(|batch| batch.offsets.contains(&offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::ErrorCode;
    use ringlog_storage::batch::{BatchBuilder, filler};
    use ringlog_storage::chunk::Chunk;
    use ringlog_storage::compression::Codec;
    use ringlog_storage::disk::BLOCK;

    #[test]
    fn batches_are_found_wherever_their_pieces_end() {
        let record = |offset| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(1, None, Some(b"value"), &[]);
            builder.build(offset, 0)
        };
        let chunk = Chunk::new(BLOCK);
        let bytes = chunk.append(&[record(5), filler(6..1 << 30, 0).to_vec(), record(1 << 30)].concat());
        for split in 1..bytes {
            let records = [chunk.slice(0, split), chunk.slice(split, bytes)].map(RecordHandle::Tail).into();
            let batches =
                Batches::new(2, PartitionRead { records, ..PartitionRead::error(0, ErrorCode::NONE) })
                    .unwrap();
            let content = |offset| {
                let handles = batches.slice(batches.find(offset).unwrap().bytes.clone()?);
                Some(handles.flat_map(|handle| handle.as_bytes().to_vec()).collect::<Vec<u8>>())
            };
            assert_eq!(
                [2, 5, 99, 1 << 30].map(content),
                [None, Some(record(5)), None, Some(record(1 << 30))]
            );
        }
    }
}
