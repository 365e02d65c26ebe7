//! One partition's copy, and the rules that keep it equivalent to its leader's log.

use crate::backup::catalog::Partition;
use crate::backup::mutant::{self, Mutant};
use bytes::{Buf, Bytes};
use ringlog_machine::data_plane::export::{Exported, Leader, LogState, Position};
use ringlog_machine::data_plane::partition::purge::{Change, reconcile};
use ringlog_machine::tiered::objects::Entry;
use ringlog_storage::batch::{self, BatchInfo};
use uuid::Uuid;

/// Why a partition prevents a restore point for now.
pub(super) type Reason = &'static str;

const COMPACTION_PASSED_CUT: Reason = "compaction passed the restore point";
const TRUNCATED: Reason = "its log was truncated";

#[derive(Debug, Default)]
pub(super) struct PartitionCopy {
    /// The topic's position in the point.
    pub topic: usize,
    pub topic_id: Uuid,
    pub index: i32,
    pub node: Option<i32>,
    /// It includes all records that were read, but its manifest lacks `objects`.
    pub stored: Partition,
    /// The objects since the last commit.
    pub objects: Vec<Entry>,
    /// Rises when the copy starts over, which invalidates the records that wait for their upload.
    pub generation: u64,
    /// The log whose high watermark the current pass copies up to.
    pub target: LogState,
    /// Records were deleted from the log before any backup copied them.
    pub has_missed_records: bool,
    pub overlap: Overlap,
    /// The overlap differed after a cut, so the next survey starts over.
    pub has_diverged: bool,
}

/// The copy's last batch is read again before each pass extends it: a source that runs from a snapshot repeats its
/// epochs. It is also read where the epoch changes in an archive, whose epochs the leader does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Overlap {
    #[default]
    Unchecked,
    Due,
    /// The source has the batch that ends at this offset.
    Matches(i64),
}

impl PartitionCopy {
    pub fn position(&self) -> Position {
        Position {
            topic: self.topic_id,
            partition: self.index,
            leader_epoch: self.stored.leader_epoch,
            offset: self.stored.end - i64::from(self.overlap == Overlap::Due),
            last_epoch: if self.is_empty() { -1 } else { self.stored.last_epoch },
        }
    }

    pub fn is_empty(&self) -> bool {
        self.stored.start == self.stored.end
    }

    pub fn is_finished(&self) -> bool {
        self.stored.is_stale || self.stored.end >= self.target.high_watermark
    }

    pub fn set_leader(&mut self, leader: Leader) {
        (self.node, self.stored.is_stale) = (leader.node, false);
        if leader.node.is_none() {
            return;
        }
        let Partition { end, compacted_end, leader_epoch, .. } = self.stored;
        // The copy lacks values whose replacements it has not reached. An unclean election can lose those replacements
        // without a divergence at the copy's end.
        let needs_old_leader = compacted_end > end && leader.epoch != leader_epoch;
        // A lower epoch means that the cluster runs from an older copy of its data.
        if needs_old_leader || leader.epoch < leader_epoch {
            self.start_over(&LogState::default());
        }
        self.stored.leader_epoch = leader.epoch;
    }

    /// Sets the target of a pass before the cut.
    pub fn survey(&mut self, log: LogState) {
        let end = self.stored.end;
        self.follow(&log);
        if self.generation == 0 && log.compacted_end > 0 && self.stored.bytes / 2 > log.bytes {
            self.start_over(&log);
        }
        let is_due = self.has_checksum() && log.high_watermark > self.stored.end;
        self.overlap = if is_due { Overlap::Due } else { Overlap::Unchecked };
        if std::mem::take(&mut self.has_diverged) {
            self.start_over(&log);
        }
        self.target = log;
        if self.stored.end != end {
            self.target.remaining_bytes = log.bytes;
        }
    }

    /// Before the cut: follows the log start, and starts over if the log does not continue the copy.
    pub fn follow(&mut self, log: &LogState) {
        let Partition { start, end, bytes, .. } = self.stored;
        self.has_missed_records |= end > 0 && log.log_start > end;
        if self.is_empty() || log.log_start >= end || self.check(log).is_err() {
            self.start_over(log);
        } else if log.log_start > start {
            let kept =
                u128::from(bytes) * u128::from(end.abs_diff(log.log_start)) / u128::from(end.abs_diff(start));
            (self.stored.start, self.stored.bytes) = (log.log_start, kept as u64);
        }
    }

    /// Sets the cut. From here on the start stays, since group offsets in the cut may still point to it.
    pub fn cut(&mut self, log: LogState) -> Result<(), Reason> {
        self.target = log;
        self.check(&log)?;
        if self.stored.end > log.high_watermark {
            return Err("its high watermark is behind the backup");
        }
        Ok(())
    }

    /// Takes a read from the copy's end. Returns the batches that extend the copy, whose checksums are not verified yet.
    pub fn extend(&mut self, read: &Exported, is_cut: bool) -> Result<Bytes, Reason> {
        let Exported { log, aborted, records } = read;
        let requested = self.stored.end;
        if !is_cut || (log.log_start > requested && mutant::on(Mutant::IgnoresLogStartPastCopy)) {
            self.follow(log);
        } else {
            self.check(log)?;
            // A restore aborts the transactions that are open at the cut, so their records must replace nothing either.
            if log.compacted_end > self.target.last_stable_offset
                && !mutant::on(Mutant::IgnoresCompactionPastCut)
            {
                return Err(COMPACTION_PASSED_CUT);
            }
        }
        if self.stored.end != requested {
            return Ok(Bytes::new());
        }
        let mut records = records.clone();
        while let Ok(first) = batch::peek(&records)
            && !self.is_continued_by(&first, log, is_cut)?
        {
            if self.overlap != Overlap::Matches(requested) {
                return Ok(Bytes::new());
            }
            if first.last_offset() < requested {
                records.advance(first.size.min(records.len()));
            }
        }
        let limit = if is_cut { self.target.high_watermark } else { log.high_watermark };
        let (mut size, mut end, mut last) = (0, requested, None);
        while size < records.len() && end < limit {
            let info = batch::peek(&records[size..]).map_err(|_| "a batch has an invalid header")?;
            if info.size > records.len() - size || !info.contains(end) {
                return Err("a batch is missing or truncated");
            }
            (size, end, last) = (size + info.size, info.last_offset().saturating_add(1), Some(info));
        }
        if let Some(last) = last {
            if is_cut && end > limit && !mutant::on(Mutant::IgnoresCompactionPastCut) {
                return Err(COMPACTION_PASSED_CUT);
            }
            (self.stored.end, self.stored.last_epoch, self.stored.last_crc) =
                (end, last.leader_epoch, Some(last.crc));
            self.overlap = Overlap::Matches(requested);
            self.stored.bytes = self.stored.bytes.saturating_add(size as u64);
            self.stored.compacted_end = self.stored.compacted_end.max(log.compacted_end);
            self.target.remaining_bytes = self.target.remaining_bytes.saturating_sub(size as u64);
        }
        let with_overlap = &read.records[..read.records.len() - records.len() + size];
        let stable_end = if is_cut { self.target.last_stable_offset } else { i64::MAX };
        self.stored.outcomes.observe(with_overlap, aborted.as_deref(), stable_end);
        Ok(records.slice(..size))
    }

    /// Returns false if the position has changed instead, because of the [`Overlap`].
    fn is_continued_by(&mut self, first: &BatchInfo, log: &LogState, is_cut: bool) -> Result<bool, Reason> {
        let (end, is_same_epoch) = (self.stored.end, first.leader_epoch == self.stored.last_epoch);
        let ends_in_archive = !self.is_empty() && log.log_start < end && end <= log.local_start;
        let may_be_compacted = first.base_offset < log.compacted_end.max(self.stored.compacted_end);
        let is_same_batch =
            !self.has_checksum() || may_be_compacted || self.stored.last_crc == Some(first.crc);
        match self.overlap {
            Overlap::Due if is_same_batch && (is_same_epoch || !ends_in_archive) => {
                self.overlap = Overlap::Matches(end)
            }
            Overlap::Due if is_cut => {
                self.has_diverged = true;
                return Err(TRUNCATED);
            }
            Overlap::Due => self.start_over(log),
            Overlap::Unchecked if self.has_checksum() && log.log_start < end => self.overlap = Overlap::Due,
            known if is_same_epoch || !ends_in_archive || known == Overlap::Matches(end) => return Ok(true),
            _ => self.overlap = Overlap::Due,
        }
        Ok(false)
    }

    fn has_checksum(&self) -> bool {
        self.stored.last_crc.is_some() && !mutant::on(Mutant::IgnoresDivergence)
    }

    /// Applies a follower's rules.
    fn check(&mut self, log: &LogState) -> Result<(), Reason> {
        if log.is_diverged && mutant::on(Mutant::IgnoresDivergence) && self.stored.end <= log.high_watermark {
            self.stored.last_epoch = -1;
        } else if log.is_diverged {
            return Err(TRUNCATED);
        }
        if log.log_start == self.stored.end {
            self.overlap = Overlap::Matches(log.log_start);
        }
        if log.log_start > self.stored.end {
            return Err("records were deleted before they were copied");
        }
        match reconcile(self.stored.start..self.stored.end, self.stored.purge_offset, log.purge_offset) {
            Some(Change::StartOver) if !mutant::on(Mutant::IgnoresPurgeOffset) => {
                return Err("tombstones were removed before they were copied");
            }
            Some(Change::SetPurgeOffset(offset)) => self.stored.purge_offset = offset,
            _ => {}
        }
        Ok(())
    }

    /// Earlier points keep their objects.
    fn start_over(&mut self, log: &LogState) {
        self.stored = Partition {
            start: log.log_start,
            end: log.log_start,
            leader_epoch: self.stored.leader_epoch,
            last_epoch: -1,
            purge_offset: log.purge_offset,
            ..Partition::default()
        };
        self.objects.clear();
        self.overlap = Overlap::Unchecked;
        self.generation += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_starts_over_if_an_archived_truncation_has_replaced_its_last_batch() {
        let log = LogState { local_start: 9, high_watermark: 9, ..LogState::default() };
        for (new_epoch_from, expected) in [(9, [6, 7, 8]), (5, [4, 5, 6]), (4, [4, 0, 1])] {
            let stored = Partition { end: 5, ..Partition::default() };
            let mut copy = PartitionCopy { stored, ..PartitionCopy::default() };
            let positions = [(); 3].map(|()| {
                let offset = copy.position().offset;
                let batch = batch::filler(offset..offset + 1, i32::from(offset >= new_epoch_from));
                copy.extend(&Exported { log, aborted: None, records: Bytes::copy_from_slice(&batch) }, false)
                    .unwrap();
                copy.position().offset
            });
            assert_eq!(positions, expected);
        }
    }
}
