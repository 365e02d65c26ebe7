//! The transactions of one log: which are open, and which offsets belong to aborted ones.
//!
//! ```text
//! first batch --> open --marker--> ended --marker below the high watermark--> settled: forgotten, but for an aborted range
//! ```
//!
//! The state follows from the batches alone, so it is the same on a leader, on a follower and in replay. Checkpoints store it:
//!
//! ```text
//! little-endian: settled end i64 | count u32 | open ... | count u32 | { marker offset i64 | open } ...
//!                | count u32 | aborted range ... | count u32 | { first marker i64 | last marker i64 | first offset i64 } ...
//! open:          producer id i64 | epoch i16 | first offset i64 | last offset i64 | timestamp i64
//! ```

mod aborted;
mod marker;
pub mod mutant;

pub(crate) use aborted::{AbortedFile, AbortedIndex};
pub use aborted::{AbortedLookup, AbortedRange, decode_aborted_file};
pub(crate) use marker::coordinator_epoch_of;
pub use marker::{Outcome, Producer, marker_batch};

use crate::PartitionKey;
use crate::batch::BatchInfo;
use crate::codec::{Put, Take};
use mutant::Mutant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A leader opens at most this many transactions in one partition.
pub const OPEN_TRANSACTIONS_MAX: usize = 10_000;
const _: () = assert!(
    OPEN_TRANSACTIONS_MAX < crate::checkpoint::PRODUCERS_MAX as usize,
    "their producers are never evicted"
);

/// A transaction that has batches in a log, and no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer: Producer,
    /// The offset of its first record.
    pub first_offset: i64,
    /// It has no record after this offset.
    last_offset: i64,
    /// The timestamp of its first batch.
    pub timestamp_ms: i64,
}

impl OpenTransaction {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(self.producer.id);
        out.put_u16(self.producer.epoch.cast_unsigned());
        [self.first_offset, self.last_offset, self.timestamp_ms]
            .into_iter()
            .for_each(|value| out.put_i64(value));
    }

    fn decode(take: &mut Take<'_>) -> Option<OpenTransaction> {
        let producer = Producer { id: take.i64()?, epoch: take.u16()?.cast_signed() };
        Some(OpenTransaction {
            producer,
            first_offset: take.i64()?,
            last_offset: take.i64()?,
            timestamp_ms: take.i64()?,
        })
    }
}

/// The transactions of one replica. The default is that of a log that has never had one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    /// By producer id.
    open: BTreeMap<i64, OpenTransaction>,
    first_offsets: BTreeSet<i64>,
    /// With the offsets of their markers, ascending. A truncation opens them again.
    ended: VecDeque<(i64, OpenTransaction)>,
    /// The offset after the last settled marker.
    settled_end: i64,
    pub(crate) aborted: AbortedIndex,
}

impl Transactions {
    /// Whether there is anything to store.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.settled_end > 0 || self.has_unsettled()
    }

    /// Whether any transaction is open or ended.
    #[must_use]
    pub fn has_unsettled(&self) -> bool {
        !self.open.is_empty() || !self.ended.is_empty()
    }

    /// Whether a producer has a transaction that is open or ended.
    #[must_use]
    pub fn is_unsettled(&self, producer_id: i64) -> bool {
        self.open.contains_key(&producer_id)
            || self.ended.iter().any(|(_, ended)| ended.producer.id == producer_id)
    }

    /// The open transactions.
    pub fn open(&self) -> impl ExactSizeIterator<Item = &OpenTransaction> {
        self.open.values()
    }

    /// A producer's open transaction.
    #[must_use]
    pub fn open_of(&self, producer_id: i64) -> Option<&OpenTransaction> {
        self.open.get(&producer_id)
    }

    /// The first offset of the transactions that have no marker below `high_watermark`.
    #[must_use]
    pub fn first_undecided(&self, high_watermark: i64) -> Option<i64> {
        let ended = self.ended.iter().rev().take_while(|(marker, _)| *marker >= high_watermark);
        ended.map(|(_, ended)| ended.first_offset).chain(self.first_offsets.first().copied()).min()
    }

    /// Only a truncation at or above this offset gives the exact earlier state.
    #[must_use]
    pub fn truncation_floor(&self) -> i64 {
        self.settled_end
    }

    /// The aborted ranges with markers from `start` on.
    #[must_use]
    pub fn aborted_from(&self, key: &PartitionKey, start: i64) -> AbortedLookup {
        self.aborted.lookup(key, start..i64::MAX)
    }

    /// Applies the next batch of a scan of the log. Markers below `high_watermark` are settled.
    pub fn on_scanned(&mut self, info: &BatchInfo, batch: &[u8], high_watermark: i64) {
        if info.is_control() {
            Outcome::of_marker(batch).into_iter().for_each(|outcome| self.on_marker(info, outcome));
            self.settle(high_watermark);
        } else if info.is_transactional() {
            self.on_records(info);
        }
    }

    /// Applies a transactional batch that is not a marker.
    pub(crate) fn on_records(&mut self, info: &BatchInfo) {
        let (first_offset, last_offset) = (info.base_offset, info.last_offset());
        match self.open.get_mut(&info.producer_id) {
            Some(open) => open.last_offset = last_offset,
            // Kafka's cleaner keeps the header of a producer's last batch. It has no records that need an outcome.
            None if info.is_emptied() => {}
            None => self.insert(OpenTransaction {
                producer: Producer::of(info),
                first_offset,
                last_offset,
                timestamp_ms: info.max_timestamp,
            }),
        }
    }

    /// Applies a marker. A repeated one changes nothing.
    pub(crate) fn on_marker(&mut self, info: &BatchInfo, outcome: Outcome) {
        let Some(open) = self.open.remove(&info.producer_id) else { return };
        self.first_offsets.remove(&open.first_offset);
        self.ended.push_back((info.base_offset, open));
        if outcome == Outcome::Abort {
            self.aborted.push(AbortedRange {
                producer_id: info.producer_id,
                first_offset: open.first_offset,
                marker_offset: info.base_offset,
            });
        }
    }

    fn insert(&mut self, open: OpenTransaction) {
        self.first_offsets.insert(open.first_offset);
        self.open.insert(open.producer.id, open);
    }

    fn retain_open(&mut self, keeps: impl Fn(&OpenTransaction) -> bool) {
        self.open.retain(|_, open| keeps(open));
        self.first_offsets = self.open.values().map(|open| open.first_offset).collect();
    }

    /// Forgets the transactions whose markers are committed.
    pub(crate) fn settle(&mut self, high_watermark: i64) {
        while let Some((marker, _)) = self.ended.pop_front_if(|(marker, _)| *marker < high_watermark) {
            self.settled_end = marker + 1;
        }
    }

    /// The log now starts at `start`. A transaction without records left is forgotten, as a new replica would not know it.
    pub fn advance_start(&mut self, start: i64) {
        self.settle(start);
        self.retain_open(|open| open.last_offset >= start);
        self.aborted.forget_below(start);
    }

    /// The log now ends at `end`. Below the [floor](Self::truncation_floor), a settled transaction that loses its marker is
    /// open again only if it was aborted and its range is in memory.
    pub fn truncate(&mut self, end: i64) {
        self.retain_open(|open| open.first_offset < end);
        for range in self.aborted.truncate(end).into_iter().filter(|range| range.first_offset < end) {
            // Every marker has at least this epoch.
            let producer = Producer { id: range.producer_id, epoch: 0 };
            self.insert(OpenTransaction {
                producer,
                first_offset: range.first_offset,
                last_offset: end,
                timestamp_ms: -1,
            });
        }
        while let Some((_, ended)) = self.ended.pop_back_if(|(marker, _)| *marker >= end) {
            if ended.first_offset < end {
                self.insert(ended);
            }
        }
        self.open.values_mut().for_each(|open| open.last_offset = open.last_offset.min(end - 1));
        self.settled_end = self.settled_end.min(end);
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_i64(self.settled_end);
        out.put_count(self.open.len());
        self.open.values().for_each(|open| open.encode(out));
        out.put_count(self.ended.len());
        for (marker, ended) in &self.ended {
            out.put_i64(*marker);
            ended.encode(out);
        }
        if mutant::on(Mutant::AbortedRangesNotInCheckpoint) {
            AbortedIndex::default().encode(out)
        } else {
            self.aborted.encode(out)
        }
    }

    pub(crate) fn decode(take: &mut Take<'_>) -> Option<Transactions> {
        let mut state = Transactions { settled_end: take.i64()?, ..Transactions::default() };
        for _ in 0..take.u32()? {
            state.insert(OpenTransaction::decode(take)?);
        }
        for _ in 0..take.u32()? {
            state.ended.push_back((take.i64()?, OpenTransaction::decode(take)?));
        }
        Some(Transactions { aborted: AbortedIndex::decode(take)?, ..state })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::peek;

    /// One batch per offset: a producer's records, or its marker.
    const LOG: [(i64, Option<Outcome>); 8] = [
        (1, None),
        (2, None),
        (1, Some(Outcome::Abort)),
        (1, Some(Outcome::Abort)),
        (1, None),
        (2, Some(Outcome::Commit)),
        (1, Some(Outcome::Abort)),
        (2, None),
    ];

    fn state_at(end: usize) -> Transactions {
        let mut state = Transactions::default();
        for (offset, (id, outcome)) in (0..).zip(&LOG[..end]) {
            let info = peek(&marker_batch(Producer { id: *id, epoch: 3 }, Outcome::Abort, 0, 5))
                .unwrap()
                .placed_at(offset, 0);
            match outcome {
                Some(outcome) => state.on_marker(&info, *outcome),
                None => state.on_records(&info),
            }
        }
        state
    }

    #[test]
    fn a_truncation_and_a_checkpoint_give_the_state_of_a_fresh_scan() {
        for end in 0..=LOG.len() {
            let mut state = state_at(LOG.len());
            state.truncate(end as i64);
            assert_eq!(state, state_at(end));
            let bytes = crate::partition::encoded(|out| state.encode(out));
            assert_eq!(Transactions::decode(&mut Take(&bytes)), Some(state));
        }
    }

    #[test]
    fn only_a_committed_marker_decides_a_transaction() {
        let state = state_at(LOG.len());
        assert_eq!(
            [2, 3, 6, 7].map(|high_watermark| state.first_undecided(high_watermark)),
            [0, 1, 4, 7].map(Some)
        );
    }
}
