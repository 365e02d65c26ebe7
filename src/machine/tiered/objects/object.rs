//! An object: a partition's batches as they are in the log, followed by a footer that indexes them in blocks.
//!
//! The batches have no gaps. Only the first may begin below the object's start offset.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use ringlog_storage::batch::{self, BatchInfo, HeaderError};
use ringlog_storage::transactions::AbortedRange;

use super::format::{self, FormatError, Source, ensure};
use super::{Entry, ObjectId, Payload};

/// The most record bytes in an object, unless it has one batch.
pub const OBJECT_BYTES: usize = 32 << 20;
/// The most bytes in a block, unless it has one batch.
pub const BLOCK_BYTES: usize = 1 << 20;
pub(super) const MAGIC: [u8; 4] = *b"RLOB";

/// Whole batches that can be read and checked without the rest of their object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// Its position in the object.
    pub bytes: Range<u64>,
    /// Its offsets.
    pub offsets: Range<i64>,
    /// The leader epoch of its first batch.
    pub first_epoch: i32,
    /// The leader epoch of its last batch.
    pub last_epoch: i32,
    /// Its greatest timestamp.
    pub max_timestamp: i64,
    crc: u32,
}

impl Block {
    /// Checks the result of reading `self.bytes`.
    pub fn check(&self, bytes: &[u8]) -> Result<(), FormatError> {
        ensure(bytes.len() as u64 == self.bytes.end - self.bytes.start, "it is truncated")?;
        ensure(crc32fast::hash(bytes) == self.crc, "the checksum of a block does not match")
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.bytes.end);
        out.put_i64(self.offsets.end);
        out.put_i32(self.first_epoch);
        out.put_i32(self.last_epoch);
        out.put_i64(self.max_timestamp);
        out.put_u32(self.crc);
    }

    fn decode(input: &mut &[u8], position: u64, offset: i64) -> Result<Block, FormatError> {
        let block = Block {
            bytes: position..input.try_get_u64()?,
            offsets: offset..input.try_get_i64()?,
            first_epoch: input.try_get_i32()?,
            last_epoch: input.try_get_i32()?,
            max_timestamp: input.try_get_i64()?,
            crc: input.try_get_u32()?,
        };
        ensure(!block.bytes.is_empty() && !block.offsets.is_empty(), "a block is empty")?;
        Ok(block)
    }
}

/// The index of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footer {
    /// The partition.
    pub source: Source,
    /// The blocks, which cover all record bytes and offsets in order.
    pub blocks: Vec<Block>,
    /// Aborted transactions that overlap the object. A backup lists none, because a restore replays the markers.
    pub aborted: Vec<AbortedRange>,
}

impl Footer {
    /// Decodes the result of reading [`Entry::footer`], and checks it against the entry.
    pub fn decode(entry: &Entry, bytes: &[u8]) -> Result<Footer, FormatError> {
        let (found, footer) = Footer::describe(entry.id, bytes)?;
        let is_same = found.record_bytes == entry.record_bytes && found.offsets == entry.offsets;
        ensure(is_same, "it differs from its manifest").map(|()| footer)
    }

    /// Decodes a footer, and derives its object's entry from it.
    pub(super) fn describe(id: ObjectId, bytes: &[u8]) -> Result<(Entry, Footer), FormatError> {
        let (source, mut input) = format::open(bytes, MAGIC, id)?;
        let start = input.try_get_i64()?;
        let (mut position, mut end) = (0, start);
        let blocks = format::get_list(&mut input, |input| {
            let block = Block::decode(input, position, end)?;
            (position, end) = (block.bytes.end, block.offsets.end);
            Ok(block)
        })?;
        let aborted = format::get_list(&mut input, |input| {
            Ok(AbortedRange {
                producer_id: input.try_get_i64()?,
                first_offset: input.try_get_i64()?,
                marker_offset: input.try_get_i64()?,
            })
        })?;
        ensure(input.is_empty(), "its footer is too long")?;
        let last =
            blocks.last().filter(|_| start >= 0).ok_or(FormatError::Damaged("it has invalid offsets"))?;
        let entry = Entry {
            id,
            height: 0,
            offsets: start..end,
            stored_bytes: position.saturating_add(bytes.len() as u64),
            record_bytes: position,
            last_epoch: last.last_epoch,
            max_timestamp: blocks.iter().map(|block| block.max_timestamp).fold(-1, i64::max),
        };
        Ok((entry, Footer { source, blocks, aborted }))
    }

    fn encode(&self, id: ObjectId, start: i64) -> Vec<u8> {
        let mut out = format::begin(id, &self.source);
        out.put_i64(start);
        format::put_list(&mut out, &self.blocks, Block::encode);
        format::put_list(&mut out, &self.aborted, |range, out| {
            out.put_i64(range.producer_id);
            out.put_i64(range.first_offset);
            out.put_i64(range.marker_offset);
        });
        format::seal(out, MAGIC)
    }
}

/// Checks a whole object, and returns its footer and its batches.
pub fn read_object(entry: &Entry, bytes: &Bytes) -> Result<(Footer, Bytes), FormatError> {
    ensure(bytes.len() as u64 == entry.stored_bytes, "its size differs from its manifest")?;
    let records = bytes.slice(..bytes.len().min(entry.record_bytes as usize));
    let footer = Footer::decode(entry, &bytes[records.len()..])?;
    for block in &footer.blocks {
        block.check(&records[block.bytes.start as usize..block.bytes.end as usize])?;
    }
    Ok((footer, records))
}

/// Checks that `records` are valid batches that hold exactly `offsets`.
pub fn check_batches(records: &[u8], offsets: &Range<i64>) -> Result<(), FormatError> {
    let (mut position, mut end) = (0, offsets.start);
    while position < records.len() {
        let info = whole_batch(&records[position..], end)?.ok_or(FormatError::Batch(end, "is truncated"))?;
        end = check_batch(&info, &records[position..position + info.size], end, position == 0)?;
        position += info.size;
    }
    ensure(end == offsets.end, "its batches end at the wrong offset")
}

fn whole_batch(bytes: &[u8], offset: i64) -> Result<Option<BatchInfo>, FormatError> {
    match batch::peek(bytes) {
        Ok(info) => Ok((info.size <= bytes.len()).then_some(info)),
        Err(HeaderError::TooShort(_)) => Ok(None),
        Err(_) => Err(FormatError::Batch(offset, "has an invalid header")),
    }
}

/// Returns the offset after the batch.
fn check_batch(info: &BatchInfo, bytes: &[u8], offset: i64, may_overlap: bool) -> Result<i64, FormatError> {
    if !batch::crc_is_right(bytes) {
        return Err(FormatError::Batch(offset, "has a wrong checksum"));
    }
    let follows = if may_overlap { info.contains(offset) } else { info.continues(offset) };
    info.last_offset().checked_add(1).filter(|_| follows).ok_or(FormatError::Batch(offset, "is missing"))
}

/// Builds an object without copying its batches. It keeps their buffers alive.
#[derive(Debug)]
pub struct ObjectWriter {
    offsets: Range<i64>,
    pieces: Vec<Bytes>,
    blocks: Vec<Block>,
    is_full: bool,
    object_bytes: usize,
    block_bytes: usize,
}

impl ObjectWriter {
    /// Starts an object whose first batch contains `start_offset`.
    pub fn new(start_offset: i64) -> ObjectWriter {
        ObjectWriter::with_sizes(start_offset, OBJECT_BYTES, BLOCK_BYTES)
    }

    /// Like [`new`](Self::new), with other limits for the object and its blocks.
    pub fn with_sizes(start_offset: i64, object_bytes: usize, block_bytes: usize) -> ObjectWriter {
        ObjectWriter {
            offsets: start_offset..start_offset,
            pieces: Vec::new(),
            blocks: Vec::new(),
            is_full: false,
            object_bytes,
            block_bytes,
        }
    }

    /// The offset after the last batch.
    pub fn end_offset(&self) -> i64 {
        self.offsets.end
    }

    /// The leader epoch of the last batch.
    pub fn last_epoch(&self) -> Option<i32> {
        self.blocks.last().map(|block| block.last_epoch)
    }

    /// The record bytes so far.
    pub fn bytes(&self) -> usize {
        self.blocks.last().map_or(0, |block| block.bytes.end as usize)
    }

    /// Whether a batch did not fit, and belongs in the next object.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Verifies batches and moves them from the front of `records`, until the object is full or a batch is incomplete.
    ///
    /// After an error, the object has the batches before the invalid one.
    pub fn push(&mut self, records: &mut Bytes) -> Result<(), FormatError> {
        let mut taken = 0;
        let result = self.scan(records, &mut taken);
        self.take(records, &mut taken);
        result
    }

    /// Returns the manifest entry and the contents, or `None` without batches.
    pub fn finish(
        mut self,
        id: ObjectId,
        source: &Source,
        aborted: &[AbortedRange],
    ) -> Option<(Entry, Payload)> {
        let (record_bytes, last_epoch) = (self.bytes() as u64, self.last_epoch()?);
        let max_timestamp = self.blocks.iter().map(|block| block.max_timestamp).max()?;
        let footer = Footer { source: source.clone(), blocks: self.blocks, aborted: aborted.to_vec() };
        let footer = footer.encode(id, self.offsets.start);
        let stored_bytes = record_bytes + footer.len() as u64;
        self.pieces.push(footer.into());
        let entry = Entry {
            id,
            height: 0,
            offsets: self.offsets,
            stored_bytes,
            record_bytes,
            last_epoch,
            max_timestamp,
        };
        Some((entry, Payload(self.pieces)))
    }

    fn scan(&mut self, records: &mut Bytes, taken: &mut usize) -> Result<(), FormatError> {
        while let Some(info) = whole_batch(&records[*taken..], self.offsets.end)? {
            let (offset, is_first) = (self.offsets.end, self.blocks.is_empty());
            if !is_first && self.bytes() + info.size > self.object_bytes {
                self.is_full = true;
                break;
            }
            let bytes = &records[*taken..*taken + info.size];
            let end = check_batch(&info, bytes, offset, is_first || info.is_filler())?;
            if info.is_filler() && !info.continues(offset) {
                // Between two reads, compaction has merged offsets on both sides of the end into one filler.
                let rest = Bytes::copy_from_slice(&batch::filler(offset..end, info.leader_epoch));
                self.take(records, taken);
                records.advance(info.size);
                self.index(&info, &rest, end);
                self.pieces.push(rest);
            } else {
                self.index(&info, bytes, end);
                *taken += info.size;
            }
        }
        Ok(())
    }

    fn take(&mut self, records: &mut Bytes, taken: &mut usize) {
        if *taken > 0 {
            self.pieces.push(records.split_to(std::mem::take(taken)));
        }
    }

    fn index(&mut self, info: &BatchInfo, bytes: &[u8], end: i64) {
        let position = self.bytes() as u64;
        let next = position + bytes.len() as u64;
        if self.blocks.last().is_none_or(|block| next - block.bytes.start > self.block_bytes as u64) {
            self.blocks.push(Block {
                bytes: position..next,
                offsets: self.offsets.end..end,
                first_epoch: info.leader_epoch,
                last_epoch: info.leader_epoch,
                max_timestamp: info.max_timestamp,
                crc: 0,
            });
        }
        let block = self.blocks.last_mut().expect("a block has been started");
        let mut crc = crc32fast::Hasher::new_with_initial(block.crc);
        crc.update(bytes);
        block.crc = crc.finalize();
        block.bytes.end = next;
        block.offsets.end = end;
        block.last_epoch = info.leader_epoch;
        block.max_timestamp = block.max_timestamp.max(info.max_timestamp);
        self.offsets.end = end;
    }
}
