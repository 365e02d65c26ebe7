//! What a WAL frame does to a partition. The live log, recovery and offline inspection all call [`LogState::apply`].
//!
//! To add a frame kind, give it an encoding in `wal/frames.rs` and an arm in `apply`. If it
//! changes segment files in a new way, add a [`SegmentChange`] too: the compiler then finds the code that handles files.

use crate::batch::{BatchInfo, HEADER_BYTES, peek};
use crate::checkpoint::{PRODUCERS_MAX, PartitionState};
use crate::compaction::CompactionState;
use crate::epochs::Epochs;
use crate::producer::{Producers, SequenceError, Verdict};
use crate::seed;
use crate::transactions::mutant::{self, Mutant};
use crate::transactions::{Outcome, Transactions, coordinator_epoch_of};
use crate::wal::{Frame, Lsn};

/// The state of a partition's log as of a frame, without its files.
#[derive(Clone)]
pub(crate) struct LogState {
    /// The log start offset.
    pub start: i64,
    /// The log end offset.
    pub end: i64,
    /// Base offset of the active segment.
    pub segment: i64,
    /// Size of the active segment: the position of the next batch.
    pub position: u64,
    /// The last logged high watermark.
    pub high_watermark: i64,
    /// The frame since which records may be acknowledged before they are durable, if they may.
    pub in_memory: Option<Lsn>,
    /// The same for records that the other replicas have on disk.
    pub quorum: Option<Lsn>,
    pub epochs: Epochs,
    pub producers: Producers,
    pub compaction: CompactionState,
    pub transactions: Transactions,
}

/// What a frame does to the partition's segments.
pub(crate) enum SegmentChange {
    None,
    /// An empty segment begins at the log end.
    Roll,
    /// Batches are appended, to a new segment if `rolls`. `info` is that of the first, with the largest timestamp of all.
    Append {
        info: BatchInfo,
        rolls: bool,
    },
    /// Segments with a base offset of at least `remove_from` are removed. The log then ends at byte
    /// [`position`](LogState::position) of [`segment`](LogState::segment), which is a new segment if the position is 0.
    Truncate {
        remove_from: i64,
        max_timestamp: i64,
    },
    /// All files of the partition are removed.
    Delete,
}

/// The rule that a frame breaks. In a commit with a valid checksum this is a bug.
pub(crate) type Violation = &'static str;

impl LogState {
    pub fn new(state: &PartitionState) -> LogState {
        LogState {
            start: state.log_start,
            end: state.end(),
            segment: state.active().base,
            position: state.active().bytes,
            high_watermark: state.high_watermark,
            in_memory: state.in_memory.then_some(0),
            quorum: state.has_quorum_durability().then_some(0),
            epochs: state.decode_epochs(),
            producers: state.decode_producers(),
            compaction: state.compaction(),
            transactions: state.transactions(),
        }
    }

    /// The value of [`PartitionState::epochs`].
    pub fn encode_epochs(&self, compaction: &CompactionState) -> Vec<u8> {
        PartitionState::encode_epochs(&self.epochs, compaction, &self.transactions, self.quorum.is_some())
    }

    /// Applies frame `lsn`. A frame that does not continue the log changes nothing. No frame causes a panic, because
    /// inspection also applies the frames of corrupt commits.
    pub fn apply(&mut self, lsn: Lsn, frame: &Frame<'_>) -> Result<SegmentChange, Violation> {
        match *frame {
            Frame::Append { segment, position, batch: (head, rest) } => {
                let info = peek(head).ok().filter(|info| info.size == head.len() + rest.len());
                let info = info.ok_or("an append holds one batch")?;
                let change = self.append(segment, position, info)?;
                // A marker is too small to be written directly, so its frame always has its record.
                if info.is_control()
                    && let marker = [head, rest].concat()
                    && let Some(outcome) = Outcome::of_marker(&marker)
                {
                    self.transactions.on_marker(&info, outcome);
                    self.producers
                        .set_coordinator_epoch(info.producer_id, coordinator_epoch_of(&marker).unwrap_or(-1));
                }
                return Ok(change);
            }
            Frame::Reference { segment, position, header: headers, .. }
            | Frame::Direct { segment, position, headers, .. } => {
                return self.append_run(segment, position, headers);
            }
            Frame::Roll { segment } => {
                require(self.can_roll_to(segment), "a roll closes a non-empty segment at the log end")?;
                (self.segment, self.position) = (segment, 0);
                return Ok(SegmentChange::Roll);
            }
            Frame::Truncate { segment, position, end, max_timestamp, producers } => {
                self.truncate(segment, position, end, producers)?;
                return Ok(SegmentChange::Truncate {
                    remove_from: segment + i64::from(position > 0),
                    max_timestamp,
                });
            }
            Frame::Restart { start } => {
                require(start >= 0, "offsets are not negative")?;
                return Ok(self.restart(start, Producers::new(PRODUCERS_MAX)));
            }
            Frame::Seed { start, last_epoch, producers } => {
                let producers = seed::restore(start, last_epoch, producers).ok_or("seeds are valid")?;
                let change = self.restart(start, producers);
                self.epochs.assign(last_epoch, start);
                return Ok(change);
            }
            Frame::Delete => return Ok(SegmentChange::Delete),
            Frame::LogStart { start } => {
                self.start = self.start.max(start);
                self.high_watermark = self.high_watermark.max(start);
                self.epochs.truncate_from_start(start);
                self.transactions.advance_start(start);
                self.compaction.advance_start(start);
            }
            Frame::EpochStart { epoch, start } => {
                require(epoch >= 0 && start == self.end, "a valid epoch begins at the log end")?;
                self.epochs.assign(epoch, start);
            }
            Frame::HighWatermark { offset } => {
                require(offset <= self.end, "the high watermark is within the log")?;
                self.high_watermark = self.high_watermark.max(offset);
            }
            Frame::InMemory { counts } => (self.in_memory, self.quorum) = (counts.then_some(lsn), None),
            Frame::QuorumDurability => (self.in_memory, self.quorum) = (None, Some(lsn)),
            Frame::PurgeOffset { offset } => self.compaction.purge_offset = offset,
            // It repeats bytes that the segment already has.
            Frame::BlockImage { .. } => {}
        }
        Ok(SegmentChange::None)
    }

    /// Checks the sequence numbers of a client's batch.
    ///
    /// After an abort, librdkafka reuses the sequence numbers of batches whose responses were lost. Acknowledging such a
    /// batch as a duplicate would commit the new transaction without it. So a transactional batch can only repeat a batch
    /// of its producer's open transaction. That needs no memory of the marker, which compaction removes.
    pub fn check_sequence(&self, info: &BatchInfo) -> Verdict {
        let result = self.producers.check(info);
        if result != Verdict::Append
            && info.is_transactional()
            && let Some(offset) = self.producers.find_sequence(info)
            && self.transactions.open_of(info.producer_id).is_none_or(|open| offset < open.first_offset)
            && !mutant::on(Mutant::EndedBatchIsDuplicate)
        {
            return Verdict::Refused(SequenceError::Reused { found: info.base_sequence });
        }
        result
    }

    /// Keeps the producers of open transactions from being forgotten next. Their retries would be appended twice.
    pub fn keep_transactional_producers(&mut self) {
        self.transactions.open().for_each(|open| self.producers.touch(open.producer.id));
    }

    fn restart(&mut self, start: i64, producers: Producers) -> SegmentChange {
        (self.start, self.end, self.high_watermark) = (start, start, start);
        (self.segment, self.position) = (start, 0);
        (self.epochs, self.producers) = (Epochs::new(), producers);
        self.compaction.reset();
        self.transactions = Transactions::default();
        SegmentChange::Truncate { remove_from: i64::MIN, max_timestamp: -1 }
    }

    fn can_roll_to(&self, segment: i64) -> bool {
        segment == self.end && self.position > 0
    }

    /// Appends all batches with these headers, or none.
    fn append_run(
        &mut self,
        segment: i64,
        position: u64,
        headers: &[u8],
    ) -> Result<SegmentChange, Violation> {
        let read = |header| peek(header).or(Err("a reference holds a header"));
        let (first, rest) = headers.split_at(HEADER_BYTES.min(headers.len()));
        let first = read(first)?;
        let (mut end, mut max_timestamp) = (first.last_offset().saturating_add(1), first.max_timestamp);
        for header in rest.chunks(HEADER_BYTES) {
            let info = read(header)?;
            require_next(&info, end)?;
            (end, max_timestamp) =
                (info.last_offset().saturating_add(1), max_timestamp.max(info.max_timestamp));
        }
        let rolls = segment != self.segment;
        self.append(segment, position, first)?;
        for header in rest.chunks(HEADER_BYTES) {
            self.append(segment, self.position, read(header)?)?;
        }
        Ok(SegmentChange::Append { info: BatchInfo { max_timestamp, ..first }, rolls })
    }

    /// Appends one batch. A marker needs [`apply`](Self::apply), which also ends its transaction.
    pub fn append(
        &mut self,
        segment: i64,
        position: u64,
        info: BatchInfo,
    ) -> Result<SegmentChange, Violation> {
        require_next(&info, self.end)?;
        let rolls = segment != self.segment;
        let is_next =
            if rolls { position == 0 && self.can_roll_to(segment) } else { position == self.position };
        require(is_next, "batches are contiguous in their segments")?;
        (self.segment, self.position) = (segment, position + info.size as u64);
        self.end = info.last_offset().saturating_add(1);
        self.epochs.assign(info.leader_epoch, info.base_offset);
        if self.producers.next_evicted().is_some_and(|id| self.transactions.open_of(id).is_some()) {
            self.keep_transactional_producers();
        }
        self.producers.apply(&info, info.base_offset);
        if info.is_transactional() && !info.is_control() {
            self.transactions.on_records(&info);
        }
        if info.is_emptied() {
            self.compaction.on_emptied_batch(self.end);
        }
        Ok(SegmentChange::Append { info, rolls })
    }

    fn truncate(&mut self, segment: i64, position: u64, end: i64, producers: &[u8]) -> Result<(), Violation> {
        let is_within =
            (self.start..=self.end).contains(&end) && (segment, position) <= (self.segment, self.position);
        require(is_within, "a truncation is within the log")?;
        require(
            if position == 0 { segment == end } else { segment < end },
            "a segment ends with its last batch",
        )?;
        if producers.is_empty() {
            self.producers.truncate(end);
        } else {
            self.producers =
                Producers::restore(producers, PRODUCERS_MAX).or(Err("producer snapshots are valid"))?;
        }
        (self.segment, self.position, self.end) = (segment, position, end);
        self.high_watermark = self.high_watermark.min(end);
        self.epochs.truncate_from_end(end);
        self.compaction.truncate(end);
        self.transactions.truncate(end);
        Ok(())
    }
}

fn require_next(info: &BatchInfo, end: i64) -> Result<(), Violation> {
    require(info.continues(end), "batches follow one another")?;
    require(info.leader_epoch >= 0, "a batch has a leader epoch")
}

fn require(holds: bool, rule: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(rule) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionKey;
    use crate::batch::BatchBuilder;
    use crate::compression::Codec;
    use crate::transactions::{Producer, marker_batch};

    #[test]
    fn a_transactional_batch_repeats_only_a_batch_of_the_open_transaction() {
        let sent = |sequence, records| {
            let mut builder =
                BatchBuilder::new(Codec::None).producer(7, 0, sequence).transactional(true, false);
            (0..records).for_each(|_| builder.push(1, None, None, &[]));
            builder.build(0, 0)
        };
        let append = |log: &mut LogState, mut batch: Vec<u8>| {
            batch[..8].copy_from_slice(&log.end.to_be_bytes());
            batch[12..16].fill(0);
            let frame = Frame::Append { segment: 0, position: log.position, batch: (&batch, &[]) };
            assert!(log.apply(1, &frame).is_ok());
        };
        let check =
            |log: &LogState, sequence, records| log.check_sequence(&peek(&sent(sequence, records)).unwrap());
        let reused = |found| Verdict::Refused(SequenceError::Reused { found });
        let mut log =
            LogState::new(&PartitionState::fresh(PartitionKey { topic: uuid::Uuid::nil(), partition: 0 }));
        append(&mut log, sent(0, 2));
        assert!(matches!(check(&log, 0, 2), Verdict::Duplicate { base_offset: 0, .. }));
        let position = log.position;
        append(&mut log, marker_batch(Producer { id: 7, epoch: 0 }, Outcome::Abort, 0, 1));
        let results =
            [(0, 2), (0, 3), (1, 1), (2, 1)].map(|(sequence, records)| check(&log, sequence, records));
        assert_eq!(results, [reused(0), reused(0), reused(1), Verdict::Append]);
        append(&mut log, sent(2, 1));
        assert_eq!(check(&log, 0, 2), reused(0));
        assert!(matches!(check(&log, 2, 1), Verdict::Duplicate { base_offset: 3, .. }));
        log.truncate(0, position, 2, &[]).unwrap();
        assert!(matches!(check(&log, 0, 2), Verdict::Duplicate { base_offset: 0, .. }));
    }

    #[test]
    fn a_frame_that_does_not_continue_the_log_is_rejected_and_changes_nothing() {
        let [first, next, gap, no_epoch] = [(0, 1), (1, 1), (2, 1), (1, -1)].map(|(offset, epoch)| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(1, None, Some(b"value"), &[]);
            builder.build(offset, epoch)
        });
        let size = first.len() as u64;
        let append = |segment, position, batch| Frame::Append { segment, position, batch: (batch, &[]) };
        let truncate = |segment, position, end, producers| Frame::Truncate {
            segment,
            position,
            end,
            max_timestamp: 1,
            producers,
        };
        let next_and_next = [&next[..HEADER_BYTES], &next[..HEADER_BYTES]].concat();
        let mut log =
            LogState::new(&PartitionState::fresh(PartitionKey { topic: uuid::Uuid::nil(), partition: 0 }));
        assert!(log.apply(1, &append(0, 0, &first)).is_ok());
        for frame in [
            append(0, size, &gap),
            append(0, size, &no_epoch),
            append(0, size, &next[..next.len() - 1]),
            append(0, size + 1, &next),
            append(1, size, &next),
            Frame::Direct { segment: 0, position: size, headers: &next_and_next, last_block: &[] },
            Frame::Roll { segment: 2 },
            truncate(0, size, 2, &[]),
            truncate(0, size + 1, 1, &[]),
            truncate(0, 0, 1, &[]),
            truncate(0, 0, 0, b"corrupt"),
            Frame::Restart { start: -1 },
            Frame::Seed { start: 5, last_epoch: 1, producers: b"corrupt" },
            Frame::EpochStart { epoch: 2, start: 0 },
            Frame::EpochStart { epoch: -1, start: 1 },
            Frame::HighWatermark { offset: 2 },
        ] {
            assert!(log.apply(2, &frame).is_err(), "{frame:?}");
            assert_eq!((log.end, log.segment, log.position, log.epochs.entries().len()), (1, 0, size, 1));
        }
    }
}
