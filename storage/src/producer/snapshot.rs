//! The encoding of producer state in checkpoints, snapshot files and truncation frames.
//!
//! ```text
//! snapshot, little-endian: version u16 | producers u32 | producer ...        (the one that wrote longest ago first)
//! producer: id i64 | last write i64 | epoch i16 | batches u8 | batch ... (oldest first)
//! batch:    base offset i64 | max timestamp i64 | last sequence i32 | last offset delta i32
//! ```
//!
//! Up to release 0.5.0, the last write held the last batch's timestamp. That release reads it only for [`BEFORE_FILLER`].

use super::{Appended, BATCHES_KEPT, Producers, UNDATED, index};
use crate::mutant::{self, Mutant};
use std::fmt;
use zerocopy::little_endian::{I16, I32, I64, U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Version of the snapshot's format.
const SNAPSHOT_VERSION: u16 = 1;
/// Replaces the last write of the last producer whose last batch a filler follows.
const BEFORE_FILLER: i64 = i64::MIN;
/// Marks a last write that is a time of the broker's clock.
const IS_TIME: i64 = UNDATED + 1;

impl Producers {
    /// Appends all state to `out`, for a checkpoint, which adds the checksum.
    pub fn snapshot(&self, out: &mut Vec<u8>) {
        let count = u32::try_from(self.len()).expect("at most `max`, a u32");
        let head = SnapshotHead { version: U16::new(SNAPSHOT_VERSION), producers: U32::new(count) };
        let batches: usize = self.entries.iter().map(|entry| usize::from(entry.kept)).sum();
        let producers = self.len() * size_of::<SnapshotEntry>() + batches * size_of::<SnapshotBatch>();
        out.reserve(size_of::<SnapshotHead>() + producers);
        out.extend_from_slice(head.as_bytes());
        let last_offsets = self.entries.iter().filter_map(|entry| Some(entry.batches().last()?.base_offset));
        let before_filler = (self.filler_offset > 0)
            .then(|| last_offsets.filter(|offset| *offset < self.filler_offset).max())
            .flatten();
        let mut at = self.oldest;
        while let Some(entry) = self.entries.get(index(at)) {
            let newest = entry.batches().last().expect("a producer is remembered by its batches");
            let written_ms =
                if mutant::on(Mutant::ProducerTimesNotStored) { UNDATED } else { entry.written_ms };
            let is_before_filler = before_filler == Some(newest.base_offset);
            let head = SnapshotEntry {
                producer_id: I64::new(entry.producer_id),
                last_write: I64::new(if is_before_filler { BEFORE_FILLER } else { written_ms | IS_TIME }),
                epoch: I16::new(entry.epoch),
                batches: entry.kept,
            };
            out.extend_from_slice(head.as_bytes());
            for batch in entry.batches() {
                let batch = SnapshotBatch {
                    base_offset: I64::new(batch.base_offset),
                    timestamp: I64::new(batch.timestamp),
                    last_sequence: I32::new(batch.last_sequence),
                    last_offset_delta: I32::new(batch.last_offset_delta),
                };
                out.extend_from_slice(batch.as_bytes());
            }
            at = entry.newer;
        }
    }

    /// State from the bytes of a [snapshot](Producers::snapshot). Where it has more than `max` producers, those
    /// that wrote longest ago are left out.
    ///
    /// # Errors
    /// When the bytes are not exactly a snapshot of a known version.
    pub fn restore(bytes: &[u8], max: u32) -> Result<Producers, SnapshotError> {
        let (head, mut rest) = SnapshotHead::ref_from_prefix(bytes).map_err(|_| SnapshotError::CutShort)?;
        if head.version.get() != SNAPSHOT_VERSION {
            return Err(SnapshotError::Version(head.version.get()));
        }
        let mut producers = Producers::new(max);
        for _ in 0..head.producers.get() {
            let (entry, after) = SnapshotEntry::ref_from_prefix(rest).map_err(|_| SnapshotError::CutShort)?;
            let count = usize::from(entry.batches);
            let id = entry.producer_id.get();
            if !(1..=BATCHES_KEPT).contains(&count) || id < 0 || producers.by_id.contains_key(&id) {
                return Err(SnapshotError::Content);
            }
            let (batches, after) = <[SnapshotBatch]>::ref_from_prefix_with_elems(after, count)
                .map_err(|_| SnapshotError::CutShort)?;
            let at = producers.insert(id, entry.epoch.get());
            for batch in batches {
                producers.at_mut(at).push(batch.appended().ok_or(SnapshotError::Content)?);
            }
            let newest = &batches[count - 1];
            match entry.last_write.get() {
                value if value == newest.timestamp.get() => {}
                BEFORE_FILLER => {
                    producers.filler_offset =
                        producers.filler_offset.max(newest.base_offset.get().saturating_add(1));
                }
                value @ IS_TIME.. => producers.at_mut(at).written_ms = value - IS_TIME,
                _ => {}
            }
            rest = after;
        }
        // A producer without a time wrote no later than the next one.
        let (mut at, mut next_ms) = (producers.newest, UNDATED);
        while let Some(entry) = producers.entries.get_mut(index(at)) {
            next_ms = next_ms.min(entry.written_ms);
            (entry.written_ms, at) = (next_ms, entry.older);
        }
        if rest.is_empty() { Ok(producers) } else { Err(SnapshotError::Content) }
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct SnapshotHead {
    version: U16,
    producers: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct SnapshotEntry {
    producer_id: I64,
    last_write: I64,
    epoch: I16,
    batches: u8,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct SnapshotBatch {
    base_offset: I64,
    timestamp: I64,
    last_sequence: I32,
    last_offset_delta: I32,
}

impl SnapshotBatch {
    /// `None` for values that no batch has.
    fn appended(&self) -> Option<Appended> {
        let batch = Appended {
            base_offset: self.base_offset.get(),
            timestamp: self.timestamp.get(),
            last_sequence: self.last_sequence.get(),
            last_offset_delta: self.last_offset_delta.get(),
        };
        let end = batch.base_offset.checked_add(i64::from(batch.last_offset_delta))?;
        let sane = batch.base_offset >= 0 && batch.last_offset_delta >= 0 && batch.last_sequence >= 0;
        (sane && end >= batch.base_offset).then_some(batch)
    }
}

/// Why bytes are not a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotError {
    /// A version of the format that is not known here.
    Version(u16),
    /// The bytes end too early.
    CutShort,
    /// Values that no snapshot has, or bytes behind its end.
    Content,
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::Version(version) => write!(f, "unknown producer state version {version}"),
            SnapshotError::CutShort => write!(f, "producer state is truncated"),
            SnapshotError::Content => write!(f, "producer state contains invalid values"),
        }
    }
}

impl std::error::Error for SnapshotError {}
