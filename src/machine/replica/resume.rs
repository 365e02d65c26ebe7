//! Lets a consumer's fetch continue past batches that compaction has emptied, and past segments that it has replaced.
//!
//! A response never begins with an empty batch if records follow, because kafkajs does not advance on a response without
//! records. If only empty batches remain, the last one is sent when the fetch's wait ends, so that other clients reach
//! the end offset.

use super::{PartitionFetch, PartitionRead, RecordHandle};
use ringlog_storage::batch::{HEADER_BYTES, peek};
use ringlog_storage::reader::ColdRecords;
use ringlog_storage::store::TailRead;
use std::collections::BTreeMap;

/// Removes the leading empty batches of a read from memory, except for its last batch.
pub(super) fn trim_tail(mut read: TailRead) -> TailRead {
    // An empty batch has only a header, so its length field is known. The field may span two slices.
    const LENGTH_AT: usize = 8;
    const EMPTY_LENGTH: [u8; 4] = (HEADER_BYTES as u32 - 12).to_be_bytes();
    while read.bytes > HEADER_BYTES
        && read.slices.iter().flat_map(|slice| slice.as_bytes()).skip(LENGTH_AT).take(4).eq(&EMPTY_LENGTH)
    {
        let mut skipped = HEADER_BYTES;
        while skipped >= read.slices[0].len() {
            skipped -= read.slices.remove(0).len();
        }
        read.slices[0] = read.slices[0].part(skipped, read.slices[0].len());
        read.bytes -= HEADER_BYTES;
    }
    read
}

/// The same for a read from a file. The reader has done it for a mapping.
pub(super) fn trim_file(mut records: ColdRecords) -> ColdRecords {
    if let ColdRecords::Read(buffer, range) = &mut records {
        while range.len() > HEADER_BYTES
            && peek(&buffer[range.clone()]).is_ok_and(|info| info.size == HEADER_BYTES)
        {
            range.start += HEADER_BYTES;
        }
    }
    records
}

#[derive(Default)]
struct Position {
    offset: i64,
    last_empty_batch: Vec<RecordHandle>,
}

/// Where the partitions of one fetch request continue, by their index in the request.
#[derive(Default)]
pub struct ResumedReads(BTreeMap<usize, Position>);

impl ResumedReads {
    /// What to plan for a partition of the request.
    #[must_use]
    pub fn adjust(&self, mut fetch: PartitionFetch) -> PartitionFetch {
        if let Some(position) = self.0.get(&fetch.index) {
            // The first plan has checked the consumer's last epoch, which does not apply to a later offset.
            (fetch.params.fetch_offset, fetch.params.last_fetched_epoch) = (position.offset, -1);
        }
        fetch
    }

    /// Takes the finished reads of all partitions. Returns whether they are the response. If not, plan again.
    pub fn complete(&mut self, reads: &mut [PartitionRead]) -> bool {
        let mut is_complete = true;
        for read in reads.iter_mut() {
            let Some(offset) = read.resume_offset else { continue };
            let position = self.0.entry(read.index).or_default();
            *position = Position { offset, last_empty_batch: std::mem::take(&mut read.records) };
            is_complete = false;
        }
        if is_complete && !self.0.is_empty() {
            for read in
                reads.iter_mut().filter(|read| read.bytes == 0 && !read.error.is_error() && !read.has_more)
            {
                read.records = self.0.remove(&read.index).unwrap_or_default().last_empty_batch;
                read.bytes = read.records.iter().map(|handle| handle.as_bytes().len()).sum();
            }
        }
        is_complete
    }
}
