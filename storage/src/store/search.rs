//! Searching a partition by timestamp: where to look is decided here, the looking is for a helper thread.
//!
//! A search copies nothing that it need not: it begins where the in-memory index of the segments still open says, takes
//! handles of the tail's chunks, and stops at the first record found.

use super::read::reads_since;
use crate::chunk::ChunkSlice;
use crate::compression::DecodeLimits;
use crate::disk::Disk;
use crate::partition::PartitionLog;
use crate::pieces::Pieces;
use crate::read_plan::ColdRead;
use crate::reader::{Found, Searcher, Segments};
use crate::volume_ix::VolumeIx;
use std::io;
use std::ops::Range;

/// A search for the first record below a limit that is at least as new as a timestamp.
pub struct TimeSearch {
    volume: VolumeIx,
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
    /// The volume that holds its files.
    #[inline]
    #[must_use]
    pub fn volume(&self) -> VolumeIx {
        self.volume
    }

    /// Searches within limits that apply to all batches together. Blocking.
    ///
    /// # Errors
    /// See [`SearchError`].
    pub fn run(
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

/// See [`Store::search`](super::Store::search).
pub(super) fn plan(log: &PartitionLog, timestamp: i64, limit: i64) -> TimeSearch {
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
    let cold = reads_since(log, start, timestamp).into_iter();
    let cold = cold.filter(|c| c.bytes > 0 && in_file(c.base)).collect();
    let tail = log.tail.span(place.max(tail_from).max(start), limit);
    TimeSearch {
        volume: log.directory.volume,
        timestamp,
        enough: timestamp,
        start,
        limit,
        cold,
        tail_from,
        tail,
    }
}

/// See [`Store::search_max_timestamp`](super::Store::search_max_timestamp).
pub(super) fn plan_max_timestamp(log: &PartitionLog, at_least: i64, limit: i64) -> TimeSearch {
    let largest = segment_spans(log, limit).map(|(_, max_timestamp)| max_timestamp).max();
    TimeSearch { enough: largest.unwrap_or(at_least), ..plan(log, at_least, limit) }
}

/// See [`Store::max_timestamp_guesses`](super::Store::max_timestamp_guesses).
pub(super) fn max_timestamp_guesses(log: &PartitionLog, limit: i64) -> Vec<i64> {
    if log.state.start >= limit {
        return Vec::new();
    }
    let below_limit = || segment_spans(log, limit).filter(|(offsets, _)| offsets.end <= limit);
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
fn segment_spans(log: &PartitionLog, limit: i64) -> impl Iterator<Item = (Range<i64>, i64)> {
    let sealed = log.sealed.iter().map(|s| (s.base..s.end, s.max_timestamp));
    let open = log.rolled.iter().chain([&log.active]).map(|s| (s.base..s.end, s.max_timestamp));
    sealed.chain(open).filter(move |(offsets, _)| offsets.start.max(log.state.start) < offsets.end.min(limit))
}

#[cfg(test)]
mod tests;
