//! What a checkpoint stores about a compacted log.
//!
//! ```text
//! little-endian: clean offset i64 | purge offset i64 | first tombstone i64 | last pass ms i64 | rewritten end i64
//!                | undecodable batches u32 | last revision u32
//!                | count u32 | { clean offset i64 | ms i64 } ...
//!                | count u32 | { base offset i64 | revision u32 } ...                              (-1: none)
//! ```

use crate::codec::{Put, Take};
use crate::layout::SegmentId;
use std::collections::BTreeMap;

/// `delete.retention.ms` is divided into this many intervals, and one clean offset is kept for each.
const HISTORY_INTERVALS: i64 = 15;
/// The limit if the clock or the setting changes.
const HISTORY_MAX: usize = 32;

/// The compaction state of one replica. The default is that of a log that compaction has never touched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    /// Every record that is superseded by a record below this offset is gone.
    pub clean_offset: i64,
    /// Tombstones may be missing only below this offset, and the log holds no value that such a tombstone deleted. While a
    /// replica copies its leader's log, this can be above its log end offset.
    pub purge_offset: i64,
    /// The first tombstone below the clean offset that a higher purge offset would remove.
    pub first_tombstone: Option<i64>,
    /// When the last pass ended, in ms since 1970.
    pub last_pass_ms: Option<i64>,
    /// The batches with a valid checksum whose records the last pass could not read.
    pub undecodable_batches: u32,
    /// The end offset of the last rewritten segment.
    pub(crate) rewritten_end: i64,
    /// The revision of the last pass's outputs. It survives a full truncation, so that no file name is used twice.
    pub(crate) last_revision: u32,
    /// Clean offsets, and when they were reached. Both ascend.
    history: Vec<(i64, i64)>,
    /// The rewritten segments, by base offset.
    pub(crate) revisions: BTreeMap<i64, u32>,
}

impl CompactionState {
    /// Whether there is anything to store.
    #[must_use]
    pub fn is_used(&self) -> bool {
        *self != CompactionState::default()
    }

    /// A follower or an import has appended an empty batch. An entry without effect makes the state
    /// [used](Self::is_used) in every log with such batches, even if the topic is no longer compacted. The revision must not
    /// change: the next pass removes the files of an interrupted one by that number.
    ///
    /// The entry's time is the negated end offset of the last such batch, or 0 if release 0.2.0 wrote it.
    pub(crate) fn on_emptied_batch(&mut self, end: i64) {
        match &mut self.history[..] {
            [] => self.history.push((0, -end)),
            [(0, negated_end)] if *negated_end < 0 => *negated_end = (-end).min(*negated_end),
            _ => {}
        }
    }

    /// The log now starts at `start`. If that is after its last empty batch, fetches no longer search it for empty batches.
    /// Most imported logs begin with fillers.
    pub(crate) fn advance_start(&mut self, start: i64) {
        if matches!(self.history[..], [(0, negated_end @ ..0)] if negated_end.saturating_add(start) >= 0) {
            self.history.clear();
        }
    }

    /// The files of the segment with this base offset.
    #[must_use]
    pub fn segment(&self, base: i64) -> SegmentId {
        SegmentId { base, revision: self.revisions.get(&base).copied().unwrap_or(0) }
    }

    /// The log can be truncated only at or above this offset, or fully. Records below it have replaced others.
    #[must_use]
    pub fn truncation_floor(&self) -> i64 {
        self.clean_offset.max(self.purge_offset).max(self.rewritten_end)
    }

    /// The offset below which the log has been clean for `retention_ms`.
    #[must_use]
    pub fn expired_offset(&self, wall_ms: i64, retention_ms: i64) -> i64 {
        let is_expired = |(_, since_ms): &&(i64, i64)| wall_ms.saturating_sub(*since_ms) >= retention_ms;
        self.history.iter().take_while(is_expired).last().map_or(0, |(offset, _)| *offset)
    }

    /// Raises the clean offset. Merging two entries of the history only delays the expiry of tombstones.
    pub(crate) fn advance(&mut self, clean_offset: i64, wall_ms: i64, retention_ms: i64) {
        if clean_offset <= self.clean_offset {
            return;
        }
        let expired = self.expired_offset(wall_ms, retention_ms);
        self.history.retain(|(offset, _)| *offset >= expired);
        let interval = |ms: i64| ms / (retention_ms / HISTORY_INTERVALS).max(1);
        let is_full = self.history.len() >= HISTORY_MAX;
        self.history.pop_if(|(_, since_ms)| is_full || interval(*since_ms) == interval(wall_ms));
        self.history.push((clean_offset, wall_ms));
        self.clean_offset = clean_offset;
    }

    /// The log now ends at `end`.
    pub fn truncate(&mut self, end: i64) {
        let history = self.history.iter_mut().map(|(offset, _)| offset);
        for offset in history.chain([&mut self.clean_offset, &mut self.purge_offset, &mut self.rewritten_end])
        {
            *offset = end.min(*offset);
        }
        self.first_tombstone.take_if(|offset| *offset >= end);
        self.revisions.split_off(&end);
    }

    /// The log was truncated fully.
    pub fn reset(&mut self) {
        *self = CompactionState { last_revision: self.last_revision, ..CompactionState::default() };
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(self.clean_offset);
        out.put_i64(self.purge_offset);
        out.put_i64(self.first_tombstone.unwrap_or(-1));
        out.put_i64(self.last_pass_ms.unwrap_or(-1));
        out.put_i64(self.rewritten_end);
        out.put_u32(self.undecodable_batches);
        out.put_u32(self.last_revision);
        out.put_count(self.history.len());
        for (offset, since_ms) in &self.history {
            out.put_i64(*offset);
            out.put_i64(*since_ms);
        }
        out.put_count(self.revisions.len());
        for (base, revision) in &self.revisions {
            out.put_i64(*base);
            out.put_u32(*revision);
        }
    }

    pub(crate) fn decode(take: &mut Take<'_>) -> Option<CompactionState> {
        Some(CompactionState {
            clean_offset: take.i64()?,
            purge_offset: take.i64()?,
            first_tombstone: Some(take.i64()?).filter(|offset| *offset >= 0),
            last_pass_ms: Some(take.i64()?).filter(|ms| *ms >= 0),
            rewritten_end: take.i64()?,
            undecodable_batches: take.u32()?,
            last_revision: take.u32()?,
            history: (0..take.u32()?).map(|_| take.i64().zip(take.i64())).collect::<Option<_>>()?,
            revisions: (0..take.u32()?).map(|_| take.i64().zip(take.u32())).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_expire_never_early_and_at_most_one_interval_late() {
        let mut state = CompactionState::default();
        for now in 1..10_000 {
            state.advance(now, now, 1_500);
            let expired = state.expired_offset(now, 1_500);
            assert!(expired <= (now - 1_500).max(0) && expired >= now - 1_600, "{expired} at {now}");
            assert!(state.history.len() <= 17);
        }
    }

    #[test]
    fn the_encoding_round_trips() {
        let mut state = CompactionState { purge_offset: 3, first_tombstone: Some(4), ..Default::default() };
        state.advance(9, 1_000, 10);
        state.revisions.insert(0, 2);
        let bytes = crate::partition::encoded(|out| state.encode(out));
        assert_eq!(CompactionState::decode(&mut Take(&bytes)), Some(state));
        assert_eq!(CompactionState::decode(&mut Take(&bytes[..bytes.len() - 1])), None);
    }
}
