//! Decides which records and batch headers a pass keeps.
//!
//! A pass covers only decided transactions. It removes aborted records, and clears the transactional bit of the batches
//! that stay. Nothing needs their markers afterwards, so those expire like tombstones.

use super::key_map::KeyMap;
use super::mutant::{self, Mutant};
use crate::batch::{BatchInfo, BatchRecords, LimitsTooLow, Selection};
use crate::compression::DecodeLimits;
use crate::disk::Disk;
use crate::producer::Producers;
use crate::transactions::{self, AbortedLookup};
use siphasher::sip128::SipHasher13;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

/// What becomes of a batch.
pub(super) enum Decision<'a> {
    Keep,
    /// All records stay, but not as part of a transaction.
    KeepCommitted,
    KeepRecords(BatchRecords<'a>, Selection),
    /// No record stays, but a new replica needs the header to know the producer's sequence numbers.
    KeepHeader,
    Remove,
}

/// From which offset on a producer's batches keep their headers.
#[derive(Clone, Copy)]
enum KeptHeaders {
    /// From the oldest batch that the producer may retry.
    FromRemembered(i64),
    /// A truncation could remove all remembered batches, and the producer would then continue an earlier one.
    FromLastMapped(i64),
}

/// What the batches that were filtered so far contain.
#[derive(Clone, Copy, Default)]
pub(crate) struct Findings {
    pub first_tombstone: Option<i64>,
    pub undecodable_batches: u32,
    pub first_undecodable: Option<i64>,
}

pub(crate) struct Filter {
    hasher: SipHasher13,
    pub(super) map: KeyMap,
    /// The offsets whose keys are mapped. The end falls if the map gets full.
    pub mapped: Range<i64>,
    purge_offset: i64,
    /// Between this offset and the purge offset, only markers are removed.
    pub(super) tombstones_kept_from: i64,
    unloaded: AbortedLookup,
    /// The first offset of each aborted transaction, by producer id and marker offset.
    aborted: BTreeMap<(i64, i64), i64>,
    producers: BTreeMap<i64, KeptHeaders>,
    pub findings: Findings,
    /// The limits of the current step. A batch beyond them can be passed again.
    pub(super) limits: DecodeLimits,
}

impl Filter {
    /// `hash_key` is random.
    pub fn new(
        mapped: Range<i64>,
        purge_offset: i64,
        aborted: AbortedLookup,
        (producers, high_watermark): (&Producers, i64),
        hash_key: [u64; 2],
    ) -> Filter {
        let kept_headers = |(id, offset)| match offset < high_watermark {
            true => (id, KeptHeaders::FromRemembered(offset)),
            false => (id, KeptHeaders::FromLastMapped(0)),
        };
        Filter {
            hasher: SipHasher13::new_with_keys(hash_key[0], hash_key[1]),
            map: KeyMap::default(),
            purge_offset: if mutant::on(Mutant::TombstonesRemovedEarly) { i64::MAX } else { purge_offset },
            mapped,
            producers: producers.oldest_batches().map(kept_headers).collect(),
            findings: Findings::default(),
            limits: DecodeLimits::MAX,
            tombstones_kept_from: i64::MAX,
            unloaded: aborted,
            aborted: BTreeMap::new(),
        }
    }

    /// Reads the aborted ranges. This comes before the first batch.
    pub(super) fn load_aborted(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.unloaded.load(disk)?;
        let ranges = std::mem::take(&mut self.unloaded).into_ranges();
        self.aborted = ranges
            .iter()
            .map(|range| ((range.producer_id, range.marker_offset), range.first_offset))
            .collect();
        Ok(())
    }

    fn is_aborted(&self, info: &BatchInfo) -> bool {
        let mut later =
            self.aborted.range((info.producer_id, info.base_offset)..=(info.producer_id, i64::MAX));
        info.is_transactional()
            && later.next().is_some_and(|(_, first)| *first <= info.base_offset)
            && !transactions::mutant::on(transactions::mutant::Mutant::CleanerKeepsAborted)
    }

    /// Adds the keys of the next batch to the map.
    pub(super) fn map_batch(&mut self, info: &BatchInfo, batch: &[u8]) -> Result<(), LimitsTooLow> {
        if info.last_offset() < self.mapped.start || info.base_offset >= self.mapped.end || info.is_control()
        {
            return Ok(());
        }
        if let Some(KeptHeaders::FromLastMapped(offset)) = self.producers.get_mut(&info.producer_id) {
            *offset = info.base_offset;
        }
        if self.is_aborted(info) {
            return Ok(());
        }
        // An undecodable batch supersedes nothing. `decide` reports it.
        BatchRecords::new(info, batch, self.limits).scan(&self.hasher, |records| {
            self.map.prefetch(records.iter().filter_map(|record| record.key_hash));
            for record in records {
                let offset = info.base_offset + i64::from(record.offset_delta);
                if let Some(hash) = record.key_hash
                    && self.mapped.contains(&offset)
                    && !self.map.insert(hash, offset)
                {
                    self.mapped.end = offset;
                }
            }
        })?;
        Ok(())
    }

    /// Filters the next batch. All keys are mapped before the first call.
    pub(super) fn decide<'a>(
        &mut self,
        info: &'a BatchInfo,
        batch: &'a [u8],
    ) -> Result<Decision<'a>, LimitsTooLow> {
        if info.base_offset >= self.mapped.end {
            return Ok(Decision::Keep);
        }
        if info.is_control() {
            return Ok(if self.keeps_tombstone(info.base_offset, self.purge_offset) {
                Decision::Keep
            } else {
                Decision::Remove
            });
        }
        if self.is_aborted(info) {
            return Ok(if self.keeps_header(info) { Decision::KeepHeader } else { Decision::Remove });
        }
        let keep_all = if info.is_transactional() { Decision::KeepCommitted } else { Decision::Keep };
        let (records, mut selection, hasher) =
            (BatchRecords::new(info, batch, self.limits), Selection::default(), self.hasher);
        let is_decoded = records.scan(&hasher, |records| {
            self.map.prefetch(records.iter().filter_map(|record| record.key_hash));
            for record in records {
                let offset = info.base_offset + i64::from(record.offset_delta);
                let is_kept = record.key_hash.is_none_or(|hash| self.keeps(hash, offset, record.has_value));
                selection.push(info, record, is_kept);
            }
        })?;
        if !is_decoded {
            self.findings.undecodable_batches = self.findings.undecodable_batches.saturating_add(1);
            self.findings.first_undecodable.get_or_insert(info.base_offset);
            return Ok(keep_all);
        }
        Ok(match selection.count {
            0 if !self.keeps_header(info) => Decision::Remove,
            count if count == info.record_count => keep_all,
            0 => Decision::KeepHeader,
            _ => Decision::KeepRecords(records, selection),
        })
    }

    fn keeps(&mut self, hash: u128, offset: i64, has_value: bool) -> bool {
        let kept_from = self.purge_offset.min(self.tombstones_kept_from);
        !self.map.supersedes(hash, offset) && (has_value || self.keeps_tombstone(offset, kept_from))
    }

    fn keeps_tombstone(&mut self, offset: i64, kept_from: i64) -> bool {
        // A client may read values out of an undecodable batch, so the tombstones after one never expire.
        if offset >= self.mapped.end || self.findings.undecodable_batches > 0 {
            return true;
        }
        if offset >= kept_from {
            self.findings.first_tombstone.get_or_insert(offset);
        }
        offset >= kept_from
    }

    fn keeps_header(&self, info: &BatchInfo) -> bool {
        let Some(kept) = self.producers.get(&info.producer_id) else { return false };
        let (KeptHeaders::FromRemembered(offset) | KeptHeaders::FromLastMapped(offset)) = *kept;
        info.base_offset >= offset && !mutant::on(Mutant::ProducerHeadersRemoved)
    }
}
