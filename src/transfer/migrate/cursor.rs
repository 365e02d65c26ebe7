//! One partition's position in the source, and the rules that keep its copy exact.

use super::batches::{check_first, end_of};
use super::markers::Markers;
use super::mutant::{self, Mutant};
use super::overlap::Overlap;
use crate::contract::kafka::{EpochEnd, Fetched};
use bytes::Bytes;
use ringlog_machine::data_plane::import::request::Checkpoint;
use ringlog_storage::batch::{BatchInfo, split};
use std::ops::Range;

/// The checkpoint of a partition that has not been read. Its first log start does not count as expired.
pub(super) fn unread(wall_ms: i64) -> Checkpoint {
    Checkpoint { offset: -1, source_epoch: -1, caught_up_ms: wall_ms, expired: 0, relies_on: None }
}

/// Everything that the source holds in a range of offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    pub offsets: Range<i64>,
    pub records: Bytes,
    pub log_start: i64,
    /// The end, the leader epoch and the checksum of the last batch.
    last_batch: Option<(i64, i32, u32)>,
}

impl Chunk {
    /// The batch at one offset, only for a comparison.
    pub fn at(offset: i64, batch: &[u8]) -> Chunk {
        Chunk {
            offsets: offset..offset + 1,
            records: Bytes::copy_from_slice(batch),
            log_start: 0,
            last_batch: None,
        }
    }
}

/// The copy has passed a hole so late that a tombstone may have expired there. That is harmless if the source still has
/// every copied record. So an idle partition is compared from its start, before its last chunk is appended.
#[derive(Clone, Debug)]
struct Doubt {
    /// From before the hole. No later one is stored, so that a restart finds the hole again.
    checkpoint: Checkpoint,
    high_watermark: i64,
    /// The offsets and size of the last chunk before the comparison. The doubt ends if it is the same afterwards.
    last_chunk: Option<(Range<i64>, usize)>,
    error: String,
}

/// An error of its methods means that the copy cannot continue.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    pub checkpoint: Checkpoint,
    /// Of the leader that is read, or -1.
    pub leader_epoch: i32,
    /// The next offset to fetch.
    pub position: i64,
    /// The end of the copy, including pending appends. Records below it are compared instead of copied.
    pub copied_end: i64,
    /// Of the last fetch.
    pub high_watermark: Option<i64>,
    /// The highest one that the copy has received.
    pub log_start: i64,
    /// An earlier high watermark with its time, because a busy partition never reaches the current one.
    target: Option<(i64, i64)>,
    doubt: Option<Box<Doubt>>,
    /// Of the last chunk with records that this run has passed.
    last_batch: Option<(i64, i32, u32)>,
    /// Only if the source is tiered.
    pub markers: Option<Box<Markers>>,
}

impl Cursor {
    pub fn new(mut checkpoint: Checkpoint, copied_end: i64) -> Cursor {
        if copied_end < checkpoint.offset {
            // The destination has lost records, so the age of the rest is unknown.
            checkpoint.caught_up_ms = 0;
        }
        let position = checkpoint.offset.min(copied_end).max(0);
        Cursor {
            checkpoint,
            leader_epoch: -1,
            position,
            copied_end,
            high_watermark: None,
            log_start: 0,
            target: None,
            doubt: None,
            last_batch: None,
            markers: None,
        }
    }

    /// The checkpoint that may be stored.
    pub fn safe_checkpoint(&self) -> Checkpoint {
        let before_hole = self.doubt.as_ref().map(|doubt| doubt.checkpoint);
        before_hole.or_else(|| self.markers.as_ref()?.checkpoint()).unwrap_or(self.checkpoint)
    }

    /// The error if compaction has changed a copied batch. `None` if it may do that without harm.
    pub fn doubt_error(&self) -> Option<String> {
        self.doubt.as_ref().map(|doubt| doubt.error.clone())
    }

    pub fn is_comparing(&self) -> bool {
        self.position < self.copied_end
    }

    pub fn is_caught_up(&self) -> bool {
        self.high_watermark.is_some_and(|end| end <= self.position)
    }

    /// Checks that a new leader has the last batch that was read.
    pub fn check_epoch(&self, end: EpochEnd) -> Result<(), String> {
        let has_batch =
            end.leader_epoch == self.checkpoint.source_epoch && end.end_offset >= self.checkpoint.offset;
        if has_batch || mutant::on(Mutant::IgnoresTruncation) { Ok(()) } else { Err(self.truncated()) }
    }

    /// The check of the records that are not read again.
    pub fn overlap(&self) -> Overlap {
        if mutant::on(Mutant::IgnoresTruncation) {
            return Overlap::default();
        }
        Overlap::new(self.log_start..self.checkpoint.offset.min(self.position).min(self.copied_end))
    }

    pub fn is_last_batch(&self, info: &BatchInfo) -> bool {
        self.last_batch == Some((end_of(info), info.leader_epoch, info.crc))
    }

    /// Checks that a new leader has the records that replace compacted ones, which the copy has skipped.
    pub fn check_replacements(&self, end: EpochEnd) -> Result<(), String> {
        match self.checkpoint.relies_on {
            Some((_, needed)) if end.end_offset < needed => {
                Err(format!("the source was truncated below offset {needed}"))
            }
            _ => Ok(()),
        }
    }

    /// The newest leader epoch that the checkpoint names, or -1.
    pub fn known_epoch(&self) -> i32 {
        self.checkpoint.relies_on.map_or(-1, |(epoch, _)| epoch).max(self.checkpoint.source_epoch)
    }

    pub fn truncated(&self) -> String {
        format!("the source was truncated below offset {}", self.copied_end.max(self.checkpoint.offset))
    }

    /// Continues after OFFSET_OUT_OF_RANGE. Returns how many offsets expired before they were copied.
    pub fn skip_to(&mut self, log_start: i64) -> Result<i64, String> {
        if log_start <= self.position {
            return Err(self.truncated());
        }
        let is_unread = self.checkpoint.offset < 0 && self.copied_end == 0;
        let expired = if is_unread { 0 } else { (log_start - self.position.max(self.copied_end)).max(0) };
        self.checkpoint.expired += expired;
        self.checkpoint.relies_on = None;
        (self.position, self.checkpoint.offset, self.checkpoint.source_epoch) = (log_start, log_start, -1);
        Ok(expired)
    }

    /// The part of a response that the copy should already hold, if it has any.
    pub fn chunk_to_compare(
        &mut self,
        fetched: &Fetched,
        wall_ms: i64,
        tombstone_ms: Option<i64>,
    ) -> Result<Option<Chunk>, String> {
        let (chunk, has_holes) = self.read(fetched, self.copied_end)?;
        // A doubt withholds the last chunk, so a complete copy has none.
        if has_holes && self.copied_end < fetched.high_watermark {
            self.on_hole(fetched, wall_ms, tombstone_ms);
        }
        Ok(Some(chunk).filter(|chunk| !chunk.offsets.is_empty()))
    }

    /// Consumes a response, and returns what to append. `during` is the wall-clock time from the request to the response.
    /// `tombstone_ms` is `delete.retention.ms` for a compacted topic.
    pub fn copy(
        &mut self,
        fetched: &Fetched,
        during: Range<i64>,
        tombstone_ms: Option<i64>,
    ) -> Result<Option<Chunk>, String> {
        let (chunk, has_holes) = self.read(fetched, i64::MAX)?;
        let first = split(&chunk.records).next();
        if first.is_some_and(|(info, _)| info.base_offset < self.copied_end && info.record_count > 0) {
            return Err(self.truncated());
        }
        if self.copied_end <= fetched.log_start {
            // The copy holds no record that a missed tombstone would delete.
            self.checkpoint.caught_up_ms = during.start;
            self.doubt = None;
        } else if has_holes {
            self.on_hole(fetched, during.end, tombstone_ms);
        }
        if let Some(doubt) = &mut self.doubt {
            let identity = Some((chunk.offsets.clone(), chunk.records.len()));
            if doubt.high_watermark != fetched.high_watermark {
                return Err(doubt.error.clone());
            } else if doubt.last_chunk == identity {
                self.doubt = None;
            } else if chunk.offsets.end >= fetched.high_watermark {
                (doubt.last_chunk, self.position) = (identity, fetched.log_start);
                return Ok(None);
            }
        }
        self.pass(&chunk);
        self.record_catching_up((fetched.high_watermark, during.start));
        // Without records, only the high watermark is known to lie between two batches.
        let is_at_boundary =
            first.is_some() || self.position == fetched.high_watermark || self.position == self.copied_end;
        if !is_at_boundary || (self.position == self.copied_end && chunk.log_start == self.log_start) {
            return Ok(None);
        }
        (self.copied_end, self.log_start) = (self.position, chunk.log_start);
        Ok(Some(chunk))
    }

    fn on_hole(&mut self, fetched: &Fetched, wall_ms: i64, tombstone_ms: Option<i64>) {
        if let Some(limit) = tombstone_ms
            && self.doubt.is_none()
            && wall_ms - self.checkpoint.caught_up_ms >= limit
            && !mutant::on(Mutant::IgnoresMissedTombstones)
        {
            let error = format!(
                "the copy was behind for longer than delete.retention.ms={limit}, so it may lack tombstones or \
                 transaction markers from offset {}; raise that setting in the source",
                self.position
            );
            let (checkpoint, high_watermark) = (self.checkpoint, fetched.high_watermark);
            self.doubt = Some(Box::new(Doubt { checkpoint, high_watermark, last_chunk: None, error }));
        }
    }

    /// Moves past a chunk that is copied, or equal to its copy.
    pub fn pass(&mut self, chunk: &Chunk) {
        if let Some(markers) = &mut self.markers {
            markers.pass(&chunk.records, chunk.log_start, self.checkpoint);
        }
        self.position = chunk.offsets.end;
        self.checkpoint.relies_on.take_if(|(_, needed)| *needed <= chunk.offsets.end);
        let unchanged = (self.checkpoint.offset.max(0), self.checkpoint.source_epoch);
        (self.checkpoint.offset, self.checkpoint.source_epoch) =
            chunk.last_batch.map_or(unchanged, |(end, epoch, _)| (end, epoch));
        self.last_batch = chunk.last_batch.or(self.last_batch);
    }

    fn record_catching_up(&mut self, latest: (i64, i64)) {
        for (end, wall_ms) in self.target.take().into_iter().chain([latest]) {
            if end <= self.position {
                self.checkpoint.caught_up_ms = self.checkpoint.caught_up_ms.max(wall_ms);
            } else {
                self.target.get_or_insert((end, wall_ms));
            }
        }
    }

    /// The whole batches from the position to `limit`, and whether compaction has removed records among them.
    fn read(&mut self, fetched: &Fetched, limit: i64) -> Result<(Chunk, bool), String> {
        check_first(&fetched.records, self.position)?;
        self.high_watermark = Some(fetched.high_watermark);
        let (mut end, mut bytes, mut last_batch, mut has_holes) = (self.position, 0, None, false);
        for (info, _) in split(&fetched.records) {
            if info.base_offset >= limit {
                end = limit;
                break;
            }
            // Ringlog follows a lone compacted batch with an empty one for its last offset.
            if end_of(&info) == end && info.record_count == 0 {
                break;
            } else if end_of(&info) <= end {
                return Err(format!("the source's offsets decrease at {end}"));
            }
            has_holes |= info.base_offset > end || info.record_count <= info.last_offset_delta;
            end = end_of(&info).min(limit);
            bytes += info.size;
            last_batch = Some((end, info.leader_epoch, info.crc));
        }
        if has_holes && self.leader_epoch >= 0 {
            let needed =
                self.checkpoint.relies_on.map_or(0, |(_, needed)| needed).max(fetched.high_watermark);
            self.checkpoint.relies_on = Some((self.leader_epoch, needed));
        }
        let (records, log_start) = (fetched.records.slice(..bytes), fetched.log_start.max(self.log_start));
        Ok((Chunk { offsets: self.position..end, records, log_start, last_batch }, has_holes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::batches::tests::batch;

    fn fetched(log: Range<i64>, records: Vec<u8>) -> Fetched {
        Fetched {
            log_start: log.start,
            last_stable: log.end,
            high_watermark: log.end,
            aborted: Vec::new(),
            records: records.into(),
        }
    }

    /// Has copied the offsets 0 and 1 of epoch 3 at time 0, when the source ended at 3.
    fn started() -> Cursor {
        let mut cursor = Cursor::new(unread(0), 0);
        cursor.copy(&fetched(0..3, batch(0, 3, "ab")), 0..0, None).unwrap();
        cursor
    }

    #[test]
    fn an_incomplete_batch_is_fetched_again() {
        let records = [&batch(2, 3, "c")[..], &batch(3, 3, "d")[..65]].concat();
        let chunk = started().copy(&fetched(0..9, records), 0..0, None).unwrap().unwrap();
        assert_eq!((chunk.offsets, chunk.records), (2..3, batch(2, 3, "c").into()));
    }

    #[test]
    fn an_empty_batch_that_repeats_the_last_offset_is_dropped() {
        let records = [&batch(2, 3, "cd")[..], &ringlog_storage::batch::filler(3..4, 3)].concat();
        let chunk = started().copy(&fetched(0..9, records), 0..0, None).unwrap().unwrap();
        assert_eq!(chunk.records, batch(2, 3, "cd"));
    }

    #[test]
    fn the_copy_never_ends_at_a_log_start_inside_a_batch() {
        let mut cursor = Cursor::new(unread(0), 0);
        assert_eq!(cursor.skip_to(11), Ok(0));
        assert_eq!(cursor.copy(&fetched(11..13, vec![]), 0..0, None), Ok(None));
        let chunk = cursor.copy(&fetched(11..13, batch(10, 0, "abc")), 0..0, None).unwrap().unwrap();
        assert_eq!((chunk.log_start, chunk.offsets.end), (11, 13));
    }

    #[test]
    fn expired_offsets_are_counted_and_an_empty_log_keeps_its_end() {
        let mut cursor = started();
        assert_eq!(cursor.skip_to(9), Ok(7));
        assert_eq!(cursor.copy(&fetched(9..9, vec![]), 0..0, None).unwrap().unwrap().offsets, 9..9);
        assert_eq!(cursor.copy(&fetched(9..9, vec![]), 0..0, None), Ok(None));
    }

    #[test]
    fn truncation_stops_the_copy() {
        let accepts =
            |leader_epoch, end_offset| started().check_epoch(EpochEnd { leader_epoch, end_offset }).is_ok();
        assert_eq!(
            [accepts(3, 2), accepts(3, 1), accepts(2, 9), accepts(-1, -1)],
            [true, false, false, false]
        );
        assert!(started().skip_to(0).is_err());
        assert!(started().copy(&fetched(0..9, batch(1, 4, "xy")), 0..0, None).is_err());
    }

    #[test]
    fn a_hole_relies_on_the_rest_of_the_log_until_that_is_copied() {
        let mut cursor = Cursor { leader_epoch: 4, ..started() };
        cursor.copy(&fetched(0..9, batch(7, 3, "x")), 0..0, None).unwrap();
        let accepts =
            |end_offset| cursor.check_replacements(EpochEnd { leader_epoch: 3, end_offset }).is_ok();
        assert_eq!((accepts(9), accepts(8), cursor.known_epoch()), (true, false, 4));
        cursor.copy(&fetched(0..20, batch(8, 3, "y")), 0..0, None).unwrap();
        assert_eq!(cursor.checkpoint.relies_on, None);
    }

    #[test]
    fn only_a_late_hole_can_hide_a_tombstone() {
        let copies = |cursor: &mut Cursor, offset, ms| {
            cursor.copy(&fetched(0..offset + 2, batch(offset, 3, "x")), ms..ms, Some(100)).is_ok()
                && cursor.doubt.is_none()
        };
        assert!(copies(&mut started(), 2, 500) && copies(&mut started(), 5, 99));
        assert!(!copies(&mut started(), 5, 100));
        let mut always_behind = started();
        assert!((1..20).all(|step| copies(&mut always_behind, step * 5, step * 40)));
    }

    #[test]
    fn a_resumed_cursor_compares_up_to_the_end_of_the_copy() {
        let mut cursor = Cursor::new(started().checkpoint, 3);
        let response = fetched(0..4, [batch(2, 4, "c"), batch(3, 5, "d")].concat());
        let chunk = cursor.chunk_to_compare(&response, 0, None).unwrap().unwrap();
        assert_eq!((chunk.offsets.clone(), cursor.checkpoint.offset), (2..3, 2));
        cursor.pass(&chunk);
        assert_eq!((cursor.is_comparing(), cursor.checkpoint.source_epoch), (false, 4));
    }

    #[test]
    fn old_message_formats_are_refused_with_their_offset() {
        for magic in [0, 1] {
            let mut message = vec![0; 34];
            message[16] = magic;
            let error = started().copy(&fetched(0..3, message), 0..0, None).unwrap_err();
            assert!(error.contains(&format!("offset 2 has message format {magic}")), "{error}");
        }
    }
}
