//! Reading: what serves an offset, decided without I/O.

use super::cache::LogId;
use super::{PartitionIx, Store};
use crate::checkpoint::SegmentState;
use crate::index::Place;
use crate::layout;
use crate::partition::{OpenSegment, PartitionLog, TailRead};
use crate::read_plan::{ColdRead, ReadPlan, SegmentLocation};
use crate::wal::writer::CommitBuffer;

impl<B: CommitBuffer> Store<B> {
    /// Plans a read of whole batches from the one that holds `offset`, below `limit`, at least one batch if
    /// there is any, in at most `max_bytes` unless the first is larger.
    #[doc(hidden)]
    #[must_use]
    pub fn plan_read(&self, ix: PartitionIx, offset: i64, limit: i64, max_bytes: usize) -> ReadPlan {
        let log = self.log(ix);
        if offset < log.state.start || offset > log.end() {
            return ReadPlan::OutOfRange;
        }
        if offset >= limit {
            return ReadPlan::Empty;
        }
        // The cache may still hold the segments that compaction has replaced.
        let cache = (offset >= log.state.compaction.rewritten_end).then_some(&self.cache);
        let cached = || cache?.read(LogId { ix, truncations: log.cuts }, offset, limit, max_bytes);
        match log.tail.read(offset, limit, max_bytes).or_else(cached) {
            Some(read) if read.bytes == 0 => ReadPlan::Empty,
            Some(read) => ReadPlan::Tail(read),
            None => ReadPlan::Cold(self.segment_at(ix, offset)),
        }
    }

    /// Whether a planned read is still to be trusted: the log was not cut since. What was read otherwise may be of
    /// records that are no more, or no records at all, and an error may mean no damage.
    #[doc(hidden)]
    #[must_use]
    pub fn is_read_current(&self, ix: PartitionIx, read: &ColdRead) -> bool {
        self.log(ix).cuts == read.cuts && !self.is_replaced(ix, read)
    }

    /// Whether compaction has replaced the segment of a planned read. Its records are in another file then.
    #[doc(hidden)]
    #[must_use]
    pub fn is_replaced(&self, ix: PartitionIx, read: &ColdRead) -> bool {
        let log = self.log(ix);
        (log.first_segment()..log.state.compaction.rewritten_end).contains(&read.base)
            && self.segment_at(ix, read.base).location != read.location
    }

    /// The segments that may hold a record at or after `offset` with a timestamp of at least `timestamp`, as
    /// files. Records that are only in memory yet are in none of them.
    #[doc(hidden)]
    #[must_use]
    pub fn plan_reads_since(&self, ix: PartitionIx, offset: i64, timestamp: i64) -> Vec<ColdRead> {
        let log = self.log(ix);
        let sealed = log.sealed.iter().filter(|s| s.end > offset && s.max_timestamp >= timestamp);
        let open = log.rolled.iter().chain([&log.active]);
        let open = open.filter(|s| s.end > offset && s.max_timestamp >= timestamp);
        // The index in memory cannot tell what times lie before the part that it knows.
        let start = |s: &OpenSegment| (s.indexed_from == 0).then(|| s.index.time_floor(timestamp));
        sealed.map(|s| sealed_read(log, s)).chain(open.map(|s| open_read(log, s, start(s)))).collect()
    }

    /// Bytes of the log from the batch that holds `offset` on: exact but for what lies between two entries of the index where
    /// the segment is open, and for the whole segment where it is not.
    #[must_use]
    pub fn bytes_from(&self, ix: PartitionIx, offset: i64) -> u64 {
        let log = self.log(ix);
        let sealed = log.sealed.iter().rev().take_while(|s| s.end > offset).map(|s| s.bytes);
        let open = log.rolled.iter().chain([&log.active]).filter(|s| s.end > offset);
        let open = open.map(|s| s.bytes - if offset > s.base { s.index.floor(offset).position } else { 0 });
        sealed.sum::<u64>() + open.sum::<u64>()
    }

    fn segment_at(&self, ix: PartitionIx, offset: i64) -> ColdRead {
        let log = self.log(ix);
        if let Some(sealed) = log.sealed.get(log.sealed.partition_point(|s| s.end <= offset)) {
            return sealed_read(log, sealed);
        }
        let open = log.rolled.iter().chain([&log.active]).find(|s| s.end > offset);
        let open = open.expect("an offset below the log's end lies in a segment");
        let start = Some(open.index.floor(offset)).filter(|at| at.position >= open.indexed_from);
        open_read(log, open, start)
    }

    /// All segments, oldest first; the last one is appended to.
    #[must_use]
    pub fn segments(&self, ix: PartitionIx) -> Vec<SegmentState> {
        let log = self.log(ix);
        let open = log.rolled.iter().chain([&log.active]).map(OpenSegment::state);
        log.sealed.iter().copied().chain(open).collect()
    }
}

fn sealed_read(partition: &PartitionLog, segment: &SegmentState) -> ColdRead {
    let id = partition.state.compaction.segment(segment.base);
    ColdRead {
        location: SegmentLocation::local(id.log_file(&partition.key), id.index_file(&partition.key)),
        base: segment.base,
        end: segment.end,
        bytes: segment.bytes,
        sealed: true,
        unindexed: 0,
        start: None,
        cuts: partition.cuts,
    }
}

fn open_read(partition: &PartitionLog, segment: &OpenSegment, start: Option<Place>) -> ColdRead {
    ColdRead {
        location: SegmentLocation::local(
            layout::segment_file(&partition.key, segment.base),
            layout::index_file(&partition.key, segment.base),
        ),
        base: segment.base,
        end: segment.end,
        bytes: segment.written,
        sealed: false,
        unindexed: segment.indexed_from,
        start,
        cuts: partition.cuts,
    }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
