//! Checkpoints: what a shard's partitions are, as of an LSN, so that recovery never scans a segment.
//!
//! A *base* holds all partitions of the shard, a *delta* those that changed since the file before. Recovery
//! reads the newest base and every later delta. A file is written beside its place, synced, renamed, and the
//! folder synced, so each is whole or absent. Numbers are little-endian.
//!
//! ```text
//!  0  magic "RLCHKPNT"        28  shard         u32        entry
//!  8  crc   u32 of the rest   32  sequence      u64          16  topic id, then partition i32
//! 12  version u16             40  covered LSN   u64           1  0 state, 1 deleted
//! 14  kind: 0 base, 1 delta   48  durable LSN   u64           8  applied LSN; a state goes on with
//! 16  length of the file u32  56  entries       u32           8  log start offset
//! 20  generation u64          60  entries ...                 8  high watermark
//!                                                             1  records count in memory
//!                                                             4  segments, 56 bytes each: base, end, bytes,
//!                                                                max timestamp, first batch's max timestamp,
//!                                                                created ms, appended ms
//!                                                             .  epochs, producers, each with u32 length
//! ```

use crate::PartitionKey;
use crate::codec::{Put, Take};
use crate::compaction::CompactionState;
use crate::epochs::Epochs;
use crate::partition::encoded;
use crate::producer::Producers;
use crate::transactions::Transactions;
use crate::wal::Lsn;

/// The most producers of one partition that fit in the WAL frame of a truncation. The shard's memory budget is the usual
/// limit.
pub const PRODUCERS_MAX: u32 = 700_000;

/// The LSN of an [`Entry::Deleted`] that stands for the incomplete target of a move. Recovery removes its files. No frame has it.
pub(crate) const INCOMPLETE: Lsn = 0;
/// The LSN of one for a log that has moved to another shard, and has no frames left to replay. Its files stay.
pub(crate) const FORGOTTEN: Lsn = Lsn::MAX;

const MAGIC: &[u8; 8] = b"RLCHKPNT";
const VERSION: u16 = 4;

/// Whether a file holds everything or only what changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// All partitions.
    Base,
    /// Those that changed since the file before.
    Delta,
}

/// A segment, as a checkpoint knows it. All but a partition's last one are sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentState {
    /// Offset of its first record; names its file.
    pub base: i64,
    /// Offset after its last record.
    pub end: i64,
    /// Bytes of it that are synced.
    pub bytes: u64,
    /// Largest record timestamp in it, -1 where it is empty or none of its records has one.
    pub max_timestamp: i64,
    /// Largest record timestamp of its first batch, -1 where there is none.
    pub first_timestamp: i64,
    /// Wall clock of its first append, ms since 1970; of the recovery that replayed it where that was later, -1 where
    /// it is empty.
    pub created_ms: i64,
    /// The same of its last append.
    pub appended_ms: i64,
}

impl SegmentState {
    /// A segment that holds nothing yet.
    #[must_use]
    pub fn empty(base: i64) -> SegmentState {
        SegmentState {
            base,
            end: base,
            bytes: 0,
            max_timestamp: -1,
            first_timestamp: -1,
            created_ms: -1,
            appended_ms: -1,
        }
    }

    /// When its newest record was written, ms since 1970, for retention: by the records' own timestamps, and where they
    /// have none when it was last appended to, as Kafka goes by the file's last modification then. `None` where neither
    /// is known: it is of no age.
    #[must_use]
    pub fn newest_ms(&self) -> Option<i64> {
        [self.max_timestamp, self.appended_ms].into_iter().find(|time| *time >= 0)
    }

    /// Where a format before this one did not say when it was appended to, it was now.
    pub(crate) fn date(&mut self, wall_ms: i64) {
        if self.bytes > 0 {
            let unknown = [&mut self.created_ms, &mut self.appended_ms].into_iter().filter(|time| **time < 0);
            unknown.for_each(|time| *time = wall_ms);
        }
    }
}

/// A partition, as of [`applied`](PartitionState::applied). Its data up to the last segment's end are synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// Which one.
    pub key: PartitionKey,
    /// LSN of the last frame that is in this state. Earlier frames are not replayed.
    pub applied: Lsn,
    /// First offset that may be read.
    pub log_start: i64,
    /// The high watermark last noted; never below the log start, nor beyond the log's end.
    pub high_watermark: i64,
    /// Whether records may be missing after a crash although they were acknowledged: before they were durable, or because the
    /// disk could not read the end of the log.
    pub in_memory: bool,
    /// Its segments, oldest first; never empty; the last one is being appended to.
    pub segments: Vec<SegmentState>,
    /// Leader epoch history, encoded. Its trailer holds any state of compaction, transactions and `quorum` durability.
    pub epochs: Vec<u8>,
    /// Producer state, encoded.
    pub producers: Vec<u8>,
}

impl PartitionState {
    /// A partition that holds nothing yet.
    #[must_use]
    pub fn fresh(key: PartitionKey) -> PartitionState {
        PartitionState {
            key,
            applied: 0,
            log_start: 0,
            high_watermark: 0,
            in_memory: false,
            segments: vec![SegmentState::empty(0)],
            epochs: Vec::new(),
            producers: Vec::new(),
        }
    }

    /// Its leader epoch history.
    #[must_use]
    pub fn decode_epochs(&self) -> Epochs {
        if self.epochs.is_empty() {
            return Epochs::new();
        }
        Epochs::decode(&self.epochs).expect("whole, by its checkpoint's checksum")
    }

    /// Its compaction state.
    #[must_use]
    pub fn compaction(&self) -> CompactionState {
        self.trailer().0
    }

    /// Its transactions.
    #[must_use]
    pub fn transactions(&self) -> Transactions {
        self.trailer().1
    }

    /// Whether the log may lack acknowledged records after a crash, because only the other replicas had to sync them.
    #[must_use]
    pub fn has_quorum_durability(&self) -> bool {
        self.trailer().2
    }

    fn trailer(&self) -> (CompactionState, Transactions, bool) {
        match &mut Take(Epochs::trailer(&self.epochs)) {
            Take([]) => Default::default(),
            take => {
                let (compaction, transactions) = CompactionState::decode(take)
                    .zip(Transactions::decode(take))
                    .expect("the checkpoint's checksum covers it");
                (compaction, transactions, take.u8() == Some(1))
            }
        }
    }

    /// The value of [`epochs`](Self::epochs). Without a trailer it stays readable in format 6.
    #[must_use]
    pub fn encode_epochs(
        epochs: &Epochs,
        compaction: &CompactionState,
        transactions: &Transactions,
        has_quorum_durability: bool,
    ) -> Vec<u8> {
        if !compaction.is_used() && !transactions.is_used() && !has_quorum_durability {
            return encoded(|out| epochs.encode(out));
        }
        epochs.encode_with_trailer(&encoded(|out| {
            compaction.encode(out);
            transactions.encode(out);
            out.extend(has_quorum_durability.then_some(1));
        }))
    }

    /// Its idempotent producers.
    #[must_use]
    pub fn decode_producers(&self) -> Producers {
        if self.producers.is_empty() {
            return Producers::new(PRODUCERS_MAX);
        }
        Producers::restore(&self.producers, PRODUCERS_MAX).expect("whole, by its checkpoint's checksum")
    }

    /// Offset after the last record.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.active().end
    }

    /// The segment that is appended to.
    #[must_use]
    pub fn active(&self) -> &SegmentState {
        self.segments.last().expect("a partition has a segment")
    }
}

/// One entry of a checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The partition is this.
    State(PartitionState),
    /// The partition was deleted.
    Deleted {
        /// Which one.
        key: PartitionKey,
        /// LSN of the frame that says so. It and earlier frames of the partition are not replayed.
        applied: Lsn,
    },
}

impl Entry {
    /// Roughly its bytes in a file.
    pub(crate) fn estimated_bytes(&self) -> usize {
        const FIXED_BYTES: usize = 58;
        let Entry::State(state) = self else { return FIXED_BYTES };
        FIXED_BYTES + size_of_val(&state.segments[..]) + state.epochs.len() + state.producers.len()
    }
}

/// A checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Base or delta.
    pub kind: Kind,
    /// WAL generation that it belongs to.
    pub generation: u64,
    /// Shard that wrote it.
    pub shard: u32,
    /// Its place in the order of the shard's checkpoints.
    pub sequence: u64,
    /// Every frame up to this LSN is in the checkpoints up to this one: the WAL may have forgotten it.
    pub covered: Lsn,
    /// Every frame up to this LSN was durable.
    pub durable: Lsn,
    /// The partitions.
    pub entries: Vec<Entry>,
}

/// A checkpoint file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bad {
    /// Wrong magic, length or checksum.
    Damaged,
    /// Written by a newer version of the format.
    Newer(u16),
}

impl Checkpoint {
    /// The file's bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(MAGIC);
        out.put_u32(0);
        out.put_u16(VERSION);
        out.put_u16(u16::from(self.kind == Kind::Delta));
        out.put_u32(0);
        out.put_u64(self.generation);
        out.put_u32(self.shard);
        out.put_u64(self.sequence);
        out.put_u64(self.covered);
        out.put_u64(self.durable);
        out.put_u32(u32::try_from(self.entries.len()).expect("partitions are bounded"));
        for entry in &self.entries {
            encode_entry(entry, &mut out);
        }
        let len = u32::try_from(out.len()).expect("a checkpoint is far below 4 GiB");
        out[16..20].copy_from_slice(&len.to_le_bytes());
        let crc = crc32fast::hash(&out[12..]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Reads a file.
    ///
    /// # Errors
    /// [`Bad`] where it is damaged or newer.
    pub fn decode(bytes: &[u8]) -> Result<Checkpoint, Bad> {
        let whole = bytes.len() >= 20
            && &bytes[..8] == MAGIC
            && bytes[8..12] == crc32fast::hash(&bytes[12..]).to_le_bytes()
            && bytes[16..20] == u32::try_from(bytes.len()).unwrap_or(0).to_le_bytes();
        if !whole {
            return Err(Bad::Damaged);
        }
        let version = u16::from_le_bytes([bytes[12], bytes[13]]);
        if version != VERSION {
            return Err(if version > VERSION { Bad::Newer(version) } else { Bad::Damaged });
        }
        decode_body(bytes).ok_or(Bad::Damaged)
    }
}

fn decode_body(bytes: &[u8]) -> Option<Checkpoint> {
    let mut take = Take(&bytes[14..]);
    let kind = if take.u16()? == 0 { Kind::Base } else { Kind::Delta };
    take.u32()?;
    let (generation, shard, sequence) = (take.u64()?, take.u32()?, take.u64()?);
    let (covered, durable) = (take.u64()?, take.u64()?);
    let count = take.u32()?;
    let mut entries = Vec::new();
    for _ in 0..count {
        entries.push(decode_entry(&mut take)?);
    }
    take.is_done().then_some(Checkpoint { kind, generation, shard, sequence, covered, durable, entries })
}

fn encode_entry(entry: &Entry, out: &mut Vec<u8>) {
    let (key, applied) = match entry {
        Entry::State(state) => (&state.key, state.applied),
        Entry::Deleted { key, applied } => (key, *applied),
    };
    out.extend_from_slice(key.topic.as_bytes());
    out.extend_from_slice(&key.partition.to_le_bytes());
    out.put_u8(u8::from(matches!(entry, Entry::Deleted { .. })));
    out.put_u64(applied);
    let Entry::State(state) = entry else { return };
    out.put_i64(state.log_start);
    out.put_i64(state.high_watermark);
    out.put_u8(u8::from(state.in_memory));
    out.put_u32(u32::try_from(state.segments.len()).expect("segments are bounded"));
    for segment in &state.segments {
        out.put_i64(segment.base);
        out.put_i64(segment.end);
        out.put_u64(segment.bytes);
        out.put_i64(segment.max_timestamp);
        out.put_i64(segment.first_timestamp);
        out.put_i64(segment.created_ms);
        out.put_i64(segment.appended_ms);
    }
    out.put_bytes(&state.epochs);
    out.put_bytes(&state.producers);
}

fn decode_entry(take: &mut Take<'_>) -> Option<Entry> {
    let topic = take.uuid()?;
    let key = PartitionKey { topic, partition: take.u32()?.cast_signed() };
    let (is_deleted, applied) = (take.u8()? != 0, take.u64()?);
    if is_deleted {
        return Some(Entry::Deleted { key, applied });
    }
    let log_start = take.i64()?;
    let high_watermark = take.i64()?;
    let in_memory = take.u8()? != 0;
    let count = take.u32()?;
    let mut segments = Vec::new();
    for _ in 0..count {
        segments.push(decode_segment(take)?);
    }
    let (epochs, producers) = (take.bytes()?.to_vec(), take.bytes()?.to_vec());
    (!segments.is_empty()).then_some(Entry::State(PartitionState {
        key,
        applied,
        log_start,
        high_watermark,
        in_memory,
        segments,
        epochs,
        producers,
    }))
}

fn decode_segment(take: &mut Take<'_>) -> Option<SegmentState> {
    Some(SegmentState {
        base: take.i64()?,
        end: take.i64()?,
        bytes: take.u64()?,
        max_timestamp: take.i64()?,
        first_timestamp: take.i64()?,
        created_ms: take.i64()?,
        appended_ms: take.i64()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use uuid::Uuid;

    fn checkpoint(partitions: i32) -> Checkpoint {
        let entries = (0..partitions)
            .map(|partition| {
                let key = PartitionKey { topic: Uuid::from_u128(5), partition };
                if partition % 3 == 2 {
                    return Entry::Deleted { key, applied: 8 };
                }
                let mut state = PartitionState::fresh(key);
                (state.applied, state.high_watermark, state.in_memory) = (9, 15, partition == 1);
                state.epochs = vec![1, 2, 3];
                state.segments.push(SegmentState {
                    end: 19,
                    bytes: 4321,
                    max_timestamp: 77,
                    first_timestamp: 70,
                    created_ms: 80,
                    appended_ms: 90,
                    ..SegmentState::empty(7)
                });
                Entry::State(state)
            })
            .collect();
        Checkpoint {
            kind: Kind::Delta,
            generation: 2,
            shard: 1,
            sequence: 3,
            covered: 10,
            durable: 12,
            entries,
        }
    }

    #[test]
    fn reads_back() {
        for partitions in [0, 1, 7] {
            let checkpoint = checkpoint(partitions);
            assert_eq!(Checkpoint::decode(&checkpoint.encode()), Ok(checkpoint));
        }
    }

    #[test]
    fn a_segment_is_as_old_as_its_newest_record_or_its_last_append() {
        let mut segment = SegmentState { bytes: 1, max_timestamp: 5, ..SegmentState::empty(0) };
        assert_eq!(segment.newest_ms(), Some(5));
        segment.max_timestamp = -1;
        assert_eq!(segment.newest_ms(), None);
        segment.date(9);
        assert_eq!((segment.newest_ms(), segment.created_ms), (Some(9), 9));
        segment.date(10);
        assert_eq!((segment.newest_ms(), segment.created_ms), (Some(9), 9), "known is known");
        let mut empty = SegmentState::empty(3);
        empty.date(9);
        assert_eq!(empty, SegmentState::empty(3));
    }

    #[test]
    fn a_newer_version_says_so() {
        let mut bytes = checkpoint(1).encode();
        bytes[12] = 9;
        let crc = crc32fast::hash(&bytes[12..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Checkpoint::decode(&bytes), Err(Bad::Newer(9)));
    }

    proptest! {
        #[test]
        fn any_flipped_bit_or_cut_is_seen(at in any::<prop::sample::Index>(), bit in 0u8..8, cut in any::<prop::sample::Index>()) {
            let bytes = checkpoint(4).encode();
            let mut flipped = bytes.clone();
            flipped[at.index(bytes.len())] ^= 1 << bit;
            prop_assert_eq!(Checkpoint::decode(&flipped), Err(Bad::Damaged));
            prop_assert_eq!(Checkpoint::decode(&bytes[..cut.index(bytes.len())]), Err(Bad::Damaged));
        }
    }
}
