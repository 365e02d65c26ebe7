//! The outcomes of archived transactions whose markers a copy lacks.
//!
//! An archive can end between a transaction's records and its marker, and the marker can then be lost with its replica. The
//! archive's footers still have the outcome, but a restored log would take it from the producer's next marker. There is no
//! free offset for another marker, so a restore settles such batches as compaction does.

use bytes::Bytes;
use ringlog_storage::batch::{self, BatchInfo, HEADER_BYTES};
use ringlog_storage::transactions::Outcome;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The serialized form is part of the backup format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    known: Vec<Known>,
    /// The first offset of each producer's open transaction. Its end may come from the archive in a later backup.
    open: BTreeMap<i64, i64>,
}

/// The outcome of a producer's transactional batches in a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Known {
    producer_id: i64,
    offsets: Range<i64>,
    is_aborted: bool,
    /// The producer's next marker has the other outcome.
    is_contradicted: bool,
}

impl Outcomes {
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.open.is_empty()
    }

    /// Takes the next batches of a log; the first may be repeated. If they are archived, `aborted` has the producers and offsets
    /// of the aborted transactions, and all others are committed. Those from `stable_end` on count as open.
    pub(crate) fn observe(&mut self, records: &[u8], aborted: Option<&[(i64, Range<i64>)]>, stable_end: i64) {
        let mut end = 0;
        for (info, bytes) in batch::split(records) {
            end = info.last_offset().saturating_add(1);
            if info.is_control() {
                self.open.remove(&info.producer_id);
                self.on_marker(info.producer_id, Outcome::of_marker(bytes) == Some(Outcome::Abort));
            } else if info.is_transactional() {
                self.open.entry(info.producer_id).or_insert(info.base_offset);
            }
        }
        let Some(aborted) = aborted.filter(|_| end > 0) else { return };
        for (producer_id, offsets) in aborted.iter().filter(|(_, offsets)| offsets.contains(&(end - 1))) {
            self.open.remove(producer_id);
            self.add(*producer_id, offsets.start..end.min(stable_end), true);
        }
        std::mem::take(&mut self.open)
            .into_iter()
            .for_each(|(producer_id, first)| self.add(producer_id, first..end.min(stable_end), false));
    }

    pub(crate) fn add(&mut self, producer_id: i64, offsets: Range<i64>, is_aborted: bool) {
        match self.known.iter_mut().rfind(|it| it.producer_id == producer_id) {
            _ if offsets.is_empty() => {}
            Some(last)
                if (last.is_aborted, last.is_contradicted) == (is_aborted, false)
                    && offsets.start <= last.offsets.end =>
            {
                last.offsets.end = last.offsets.end.max(offsets.end);
            }
            _ => self.known.push(Known { producer_id, offsets, is_aborted, is_contradicted: false }),
        }
    }

    fn on_marker(&mut self, producer_id: i64, is_abort: bool) {
        self.known.retain_mut(|known| {
            known.is_contradicted |= known.producer_id == producer_id && known.is_aborted != is_abort;
            known.producer_id != producer_id || known.is_contradicted
        });
    }

    /// Replaces the aborted batches with fillers, and takes the committed ones out of their transactions.
    pub(crate) fn settle(&self, records: Bytes) -> Bytes {
        let is_aborted = |info: &BatchInfo| {
            let covers =
                |it: &&Known| it.producer_id == info.producer_id && it.offsets.contains(&info.base_offset);
            Some(
                self.known
                    .iter()
                    .find(covers)
                    .filter(|_| info.is_transactional() && !info.is_control())?
                    .is_aborted,
            )
        };
        if self.known.is_empty() || batch::split(&records).all(|(info, _)| is_aborted(&info).is_none()) {
            return records;
        }
        let mut settled = Vec::with_capacity(records.len());
        for (info, bytes) in batch::split(&records) {
            match is_aborted(&info) {
                Some(true) => {
                    settled.extend(batch::filler(info.base_offset..info.last_offset() + 1, info.leader_epoch))
                }
                Some(false) => settled.extend(batch::committed(bytes).iter().chain(&bytes[HEADER_BYTES..])),
                None => settled.extend_from_slice(bytes),
            }
        }
        settled.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_storage::batch::BatchBuilder;
    use ringlog_storage::compression::Codec;

    #[test]
    fn an_outcome_covers_the_batches_that_were_copied_before_they_were_archived() {
        let batches = [0, 1].map(|offset| {
            let mut builder =
                BatchBuilder::new(Codec::None).producer(7, 0, offset as i32).transactional(true, false);
            builder.push(1, None, Some(b"x"), &[]);
            builder.build(offset, 0)
        });
        for (aborted, records) in [(vec![], 1), (vec![(7, 0..2)], 0)] {
            let mut outcomes = Outcomes::default();
            outcomes.observe(&batches[0], None, i64::MAX);
            outcomes.observe(&batches[1], Some(&aborted), i64::MAX);
            let settled = outcomes.settle(batches.concat().into());
            let found: Vec<_> = batch::split(&settled)
                .map(|(info, _)| (info.record_count, info.is_transactional()))
                .collect();
            assert_eq!(found, [(records, false); 2]);
        }
    }
}
