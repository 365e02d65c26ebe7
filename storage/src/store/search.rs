//! Searching a partition by timestamp: where to look is decided here, the looking is for a helper thread.
//!
//! A search copies nothing that it need not: it begins where the in-memory index of the segments still open says, takes
//! handles of the tail's chunks, and stops at the first record found.

use super::{PartitionIx, Store};
use crate::chunk::ChunkSlice;
use crate::compression::DecodeLimits;
use crate::disk::Disk;
use crate::pieces::Pieces;
use crate::read_plan::ColdRead;
use crate::reader::{Found, Searcher, Segments};
use crate::wal::writer::CommitBuffer;
use std::io;
use std::ops::Range;

/// A search for the first record below a limit that is at least as new as a timestamp.
pub struct TimeSearch {
    timestamp: i64,
    /// See [`Searcher::new`]. It equals `timestamp`, except in a search for the largest timestamp.
    enough: i64,
    start: i64,
    limit: i64,
    /// Files to search first, in this order.
    cold: Vec<ColdRead>,
    /// Nothing of the files is looked at from here on: it is in `tail`, where it matters.
    tail_from: i64,
    pub(crate) tail: Vec<ChunkSlice>,
}

/// Why a search failed.
#[derive(Debug)]
pub struct SearchError {
    /// What the disk says; `InvalidData` where something is damaged, and `FileTooLarge` where a batch decompresses to more than
    /// it may.
    pub error: io::Error,
    /// The read that failed; none where it was of memory.
    pub read: Option<Box<ColdRead>>,
}

impl From<io::Error> for SearchError {
    fn from(error: io::Error) -> SearchError {
        SearchError { error, read: None }
    }
}

impl TimeSearch {
    /// Searches within limits that apply to all batches together. Blocking.
    ///
    /// # Errors
    /// See [`SearchError`].
    #[doc(hidden)]
    pub fn run_within(
        &self,
        segments: &Segments,
        disk: &dyn Disk,
        limits: DecodeLimits,
    ) -> Result<Option<Found>, SearchError> {
        let mut searcher = Searcher::new(self.timestamp, self.enough, limits);
        let in_files = self.start..self.tail_from.min(self.limit);
        for read in &self.cold {
            let searched = segments.search(disk, read, &in_files, &mut searcher);
            searched.map_err(|error| SearchError { error, read: Some(Box::new(read.clone())) })?;
            if searcher.is_done() {
                return Ok(searcher.found());
            }
        }
        let batches = Pieces::new(&self.tail).batches();
        searcher.search(batches, &(self.start..self.limit), |position, size| position.bytes(size))?;
        Ok(searcher.found())
    }
}

impl<B: CommitBuffer> Store<B> {
    /// Plans the search for the first record that may be read, below `limit`, whose timestamp is at least `timestamp`.
    #[must_use]
    pub fn search(&self, ix: PartitionIx, timestamp: i64, limit: i64) -> TimeSearch {
        let log = self.log(ix);
        let (start, end) = (log.state.start, log.end());
        let open_from = log.rolled.front().unwrap_or(&log.active).base;
        let tail_from = log.tail.first_offset().map_or(end, |first| first.max(open_from));
        // In the open segments, no batch that this process wrote before this offset is new enough.
        let open = || log.rolled.iter().chain([&log.active]).filter(|s| s.max_timestamp >= timestamp);
        let place = open().next().map_or(end, |segment| segment.index.time_floor(timestamp).offset);
        let in_file = |base: i64| {
            let segment = open().find(|s| s.base == base);
            segment.is_none_or(|s| base < tail_from && (s.indexed_from > 0 || place < tail_from))
        };
        let cold = self.plan_reads_since(ix, start, timestamp).into_iter();
        let cold = cold.filter(|c| c.bytes > 0 && in_file(c.base)).collect();
        let tail = log.tail.span(place.max(tail_from).max(start), limit);
        TimeSearch { timestamp, enough: timestamp, start, limit, cold, tail_from, tail }
    }

    /// Plans the search for the readable record below `limit` with the largest timestamp. It finds nothing if that
    /// timestamp is below `at_least`, which is one of the [guesses](Self::max_timestamp_guesses).
    #[doc(hidden)]
    #[must_use]
    pub fn search_max_timestamp(&self, ix: PartitionIx, at_least: i64, limit: i64) -> TimeSearch {
        let largest = self.segment_spans(ix, limit).map(|(_, max_timestamp)| max_timestamp).max();
        TimeSearch { enough: largest.unwrap_or(at_least), ..self.search(ix, at_least, limit) }
    }

    /// Lower bounds to try in turn with [`search_max_timestamp`](Self::search_max_timestamp): the higher the bound, the
    /// less is read. A segment's largest timestamp may belong to a deleted record or to one at or above `limit`, so only
    /// the last bound always succeeds. There are none if no record is readable.
    #[doc(hidden)]
    #[must_use]
    pub fn max_timestamp_guesses(&self, ix: PartitionIx, limit: i64) -> Vec<i64> {
        let log = self.log(ix);
        if log.state.start >= limit {
            return Vec::new();
        }
        let below_limit = || self.segment_spans(ix, limit).filter(|(offsets, _)| offsets.end <= limit);
        let at_limit = log.rolled.iter().chain([&log.active]).find(|s| (s.base..s.end).contains(&limit));
        let indexed = at_limit.and_then(|segment| segment.index.max_timestamp_before(limit));
        let unless_deleted = below_limit().map(|(_, max_timestamp)| max_timestamp).chain(indexed).max();
        let whole = below_limit().filter(|(offsets, _)| offsets.start >= log.state.start);
        let of_whole_segments = whole.map(|(_, max_timestamp)| max_timestamp).max();
        let mut guesses: Vec<i64> =
            unless_deleted.into_iter().chain(of_whole_segments).chain([i64::MIN]).collect();
        guesses.dedup();
        guesses
    }

    /// The offsets and the largest timestamp of each segment with readable records below `limit`.
    fn segment_spans(&self, ix: PartitionIx, limit: i64) -> impl Iterator<Item = (Range<i64>, i64)> {
        let log = self.log(ix);
        let sealed = log.sealed.iter().map(|s| (s.base..s.end, s.max_timestamp));
        let open = log.rolled.iter().chain([&log.active]).map(|s| (s.base..s.end, s.max_timestamp));
        sealed
            .chain(open)
            .filter(move |(offsets, _)| offsets.start.max(log.state.start) < offsets.end.min(limit))
    }
}

#[cfg(test)]
#[path = "search_tests.rs"]
mod tests;
