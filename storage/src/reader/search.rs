//! Searches batches for a record by its timestamp, whether they are in a file or in memory.

use super::Found;
use crate::batch::{BatchInfo, RecordStream, StreamError};
use crate::compression::DecodeLimits;
use std::borrow::Cow;
use std::io;
use std::ops::Range;

/// The state of one search. It is given batches in the order of their offsets.
pub struct Searcher {
    /// Records with a lower timestamp are ignored. It rises with each record that is found.
    timestamp: i64,
    /// A record with at least this timestamp ends the search.
    enough: i64,
    /// For all batches of the search together.
    limits: DecodeLimits,
    output_bytes: usize,
    found: Option<Found>,
}

impl Searcher {
    /// Searches for the first record with a timestamp of at least `enough`. If there is none, the result is the first of
    /// the records with the largest timestamp, provided that this is at least `timestamp`.
    pub fn new(timestamp: i64, enough: i64, limits: DecodeLimits) -> Searcher {
        Searcher { timestamp, enough, limits, output_bytes: 0, found: None }
    }

    /// The lowest timestamp that is still of interest.
    pub fn timestamp(&self) -> i64 {
        self.timestamp
    }

    /// The best record so far.
    pub fn found(&self) -> Option<Found> {
        self.found
    }

    /// Whether later batches cannot change the result.
    pub fn is_done(&self) -> bool {
        self.found.is_some_and(|found| found.timestamp >= self.enough)
    }

    /// Searches the records at `offsets`. `batches` yields each header with a position that `load` reads the batch from.
    ///
    /// # Errors
    /// Those of the arguments, and those of [`search_batch`](Self::search_batch).
    pub fn search<'a, P>(
        &mut self,
        batches: impl Iterator<Item = io::Result<(P, BatchInfo)>>,
        offsets: &Range<i64>,
        load: impl Fn(P, usize) -> io::Result<Cow<'a, [u8]>>,
    ) -> io::Result<()> {
        // Timestamps mostly rise, so nearly every batch is the best so far. Only the best of all is decompressed.
        let mut best: Option<(P, BatchInfo)> = None;
        for batch in batches {
            let (position, info) = batch?;
            if info.base_offset >= offsets.end {
                break;
            }
            // A batch that compaction has emptied keeps the timestamp of its removed records.
            let is_better = info.record_count > 0
                && best.as_ref().is_none_or(|(_, best)| info.max_timestamp > best.max_timestamp);
            if info.max_timestamp < self.timestamp || info.last_offset() < offsets.start || !is_better {
                continue;
            }
            let is_inside = info.base_offset >= offsets.start && info.last_offset() < offsets.end;
            if is_inside && info.max_timestamp < self.enough {
                best = Some((position, info));
                continue;
            }
            // The earlier batch comes first, because it wins a tie.
            for (position, info) in best.take().into_iter().chain([(position, info)]) {
                self.search_batch(&load(position, info.size)?, offsets)?;
                if self.is_done() {
                    return Ok(());
                }
            }
        }
        best.map_or(Ok(()), |(position, info)| self.search_batch(&load(position, info.size)?, offsets))
    }

    /// Searches one batch. If its CRC is right but its records cannot be read, its first offset stands for all of them: a
    /// consumer that starts too early skips nothing.
    ///
    /// # Errors
    /// `FileTooLarge` if higher limits are needed and exist, and `InvalidData` if the batch is damaged.
    pub fn search_batch(&mut self, batch: &[u8], offsets: &Range<i64>) -> io::Result<()> {
        let left = self.limits.output_bytes.saturating_sub(self.output_bytes);
        let (info, mut records) =
            RecordStream::of_batch(batch, DecodeLimits::new(self.limits.window_bytes, left))
                .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e.to_string()))?;
        while let Some(record) = records.next_summary() {
            let (offset, timestamp) = match record {
                Ok(record) => (
                    info.base_offset + i64::from(record.offset_delta),
                    info.timestamp_of(record.timestamp_delta),
                ),
                Err(StreamError::Decode(e)) if self.limits.can_raise(&e) => {
                    return Err(io::Error::new(io::ErrorKind::FileTooLarge, e.to_string()));
                }
                Err(_) => (info.base_offset.max(offsets.start), info.max_timestamp),
            };
            if offsets.contains(&offset) && timestamp >= self.timestamp {
                self.found = Some(Found { offset, timestamp, leader_epoch: info.leader_epoch });
                self.timestamp = timestamp.saturating_add(1);
                if timestamp >= self.enough.min(info.max_timestamp) {
                    break;
                }
            }
        }
        self.output_bytes += records.output_bytes();
        Ok(())
    }
}
