//! Lets a consumer's fetch continue past batches that compaction has emptied, and past segments that it has replaced.
//!
//! A log has more empty batches than in Kafka, and not every client can read them. So a response has these shapes:
//!
//! | In the log | In the response | Reason |
//! |---|---|---|
//! | empty batches before the first records | none of them | kafkajs does not advance on a response without records |
//! | several empty batches in a row | the last one | kafka-go panics on the second |
//! | only empty batches up to the end | the last one, when the wait ends | the consumer's position reaches the end offset |
//! | the same, [for kafka-go](ResumedReads::new) | none of them | it would go back to offset 1 |

use super::{PartitionFetch, PartitionRead, RecordHandle};
use ringlog_storage::batch::{HEADER_BYTES, filler, peek};
use ringlog_storage::chunk::Chunk;
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::BLOCK;
use std::collections::BTreeMap;
use std::ops::Range;

/// Where a batch has its length, which counts the bytes after this field.
const LENGTH_FIELD: Range<usize> = 8..12;
/// The highest Fetch version of kafka-go's reader.
const KAFKA_GO_VERSION: i16 = 10;
/// The client and the broker each round the wait down to milliseconds.
const WAIT_ROUNDING_MS: u64 = 2;

/// Leaves out the empty batches that a consumer must not get. `records` are whole batches.
pub(super) fn trim(records: &[RecordHandle]) -> Vec<RecordHandle> {
    let pieces: Vec<&[u8]> = records.iter().map(RecordHandle::as_bytes).collect();
    sent_parts(&pieces).into_iter().map(|(index, part)| records[index].part(part)).collect()
}

/// A position in batches that are divided into pieces at any byte.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    pieces: &'a [&'a [u8]],
    index: usize,
    at: usize,
}

impl Cursor<'_> {
    /// Moves on by up to `bytes`, and passes each part to `visit` with the index of its piece.
    fn advance(&mut self, mut bytes: usize, mut visit: impl FnMut(usize, Range<usize>)) {
        while let Some(piece) = self.pieces.get(self.index).filter(|_| bytes > 0) {
            let end = piece.len().min(self.at + bytes);
            visit(self.index, self.at..end);
            bytes -= end - self.at;
            (self.index, self.at) = if end == piece.len() { (self.index + 1, 0) } else { (self.index, end) };
        }
    }

    /// Moves past the next batch, and returns its size.
    fn next_size(&mut self) -> Option<usize> {
        let (pieces, mut length) = (self.pieces, 0);
        pieces.get(self.index)?;
        self.advance(LENGTH_FIELD.start, |_, _| ());
        self.advance(LENGTH_FIELD.len(), |index, part| {
            pieces[index][part].iter().for_each(|byte| length = (length << 8) | usize::from(*byte));
        });
        self.advance(length, |_, _| ());
        Some(LENGTH_FIELD.end + length)
    }
}

/// The parts that are sent, each with the index of its piece.
fn sent_parts(pieces: &[&[u8]]) -> Vec<(usize, Range<usize>)> {
    let [mut cursor, mut ahead] = [Cursor { pieces, index: 0, at: 0 }; 2];
    let mut sizes = std::iter::from_fn(|| ahead.next_size()).peekable();
    let mut parts: Vec<(usize, Range<usize>)> = Vec::new();
    while let Some(size) = sizes.next() {
        let is_sent = size != HEADER_BYTES
            || sizes.peek().is_none_or(|next| *next != HEADER_BYTES && !parts.is_empty());
        cursor.advance(size, |index, part| match parts.last_mut() {
            _ if !is_sent => {}
            Some((piece, last)) if (*piece, last.end) == (index, part.start) => last.end = part.end,
            _ => parts.push((index, part)),
        });
    }
    parts
}

/// kafka-go gets past the removed last records of a compressed batch only if another batch follows in the response. So if
/// such a batch is alone, this adds an empty batch for its last offset.
fn close_lone_batch(read: &mut PartitionRead) {
    if read.records.first().and_then(RecordHandle::in_memory).is_none() {
        return;
    }
    let mut bytes = read.records.iter().flat_map(RecordHandle::as_bytes).copied();
    let header: [u8; HEADER_BYTES] = std::array::from_fn(|_| bytes.next().unwrap_or(0));
    if let Ok(info) = peek(&header)
        && info.size == read.bytes
        && info.compression() != Codec::None
        && info.record_count <= info.last_offset_delta
    {
        let chunk = Chunk::new(BLOCK);
        read.bytes += chunk.append(&filler(info.last_offset()..info.last_offset() + 1, info.leader_epoch));
        read.records.push(RecordHandle::Tail(chunk.slice(0, HEADER_BYTES)));
    }
}

#[derive(Default)]
struct Position {
    offset: i64,
    last_empty_batch: Vec<RecordHandle>,
}

/// Where the partitions of one fetch request continue, by their index in the request.
#[derive(Default)]
pub struct ResumedReads {
    positions: BTreeMap<usize, Position>,
    may_be_kafka_go: bool,
}

impl ResumedReads {
    /// Version 10 without a session is what kafka-go sends, and Sarama by default. Neither shows its position, so they
    /// lose nothing without the last empty batch. Other clients use a session with that version.
    pub fn new(version: i16, has_session: bool) -> ResumedReads {
        ResumedReads {
            positions: BTreeMap::new(),
            may_be_kafka_go: version == KAFKA_GO_VERSION && !has_session,
        }
    }

    /// How much longer the fetch waits. Below the high watermark, kafka-go reconnects if an empty response comes early.
    pub fn extra_wait_ms(&self) -> u64 {
        if self.may_be_kafka_go && !self.positions.is_empty() { WAIT_ROUNDING_MS } else { 0 }
    }

    /// What to plan for a partition of the request.
    #[must_use]
    #[inline]
    pub fn adjust(&self, mut fetch: PartitionFetch) -> PartitionFetch {
        if let Some(position) = self.positions.get(&fetch.index) {
            // The first plan has checked the consumer's last epoch, which does not apply to a later offset.
            (fetch.params.fetch_offset, fetch.params.last_fetched_epoch) = (position.offset, -1);
        }
        fetch
    }

    /// Takes the finished reads of all partitions. Returns whether they are the response. If not, plan again.
    #[inline]
    pub fn complete(&mut self, reads: &mut [PartitionRead]) -> bool {
        let mut is_complete = true;
        for read in reads.iter_mut() {
            let Some(offset) = read.resume_offset else { continue };
            let position = self.positions.entry(read.index).or_default();
            *position = Position { offset, last_empty_batch: std::mem::take(&mut read.records) };
            is_complete = false;
        }
        if is_complete && self.may_be_kafka_go {
            reads.iter_mut().for_each(close_lone_batch);
        } else if is_complete && !self.positions.is_empty() {
            for read in
                reads.iter_mut().filter(|read| read.bytes == 0 && !read.error.is_error() && !read.has_more)
            {
                read.records = self.positions.remove(&read.index).unwrap_or_default().last_empty_batch;
                read.bytes = read.records.iter().map(|handle| handle.as_bytes().len()).sum();
            }
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A batch per letter, filled with it. Those of lowercase letters are empty.
    fn batches(letters: &str) -> Vec<u8> {
        let batch = |letter: u8| {
            let size = if letter.is_ascii_lowercase() { HEADER_BYTES } else { HEADER_BYTES + 256 };
            let mut batch = vec![letter; size];
            batch[LENGTH_FIELD].copy_from_slice(&((size - LENGTH_FIELD.end) as u32).to_be_bytes());
            batch
        };
        letters.bytes().flat_map(batch).collect()
    }

    #[test]
    fn empty_batches_are_left_out_wherever_the_pieces_end() {
        for (stored, sent) in [("", ""), ("abc", "c"), ("abC", "C"), ("ABcD", "ABcD"), ("aBcdeFgh", "BeFh")] {
            let bytes = batches(stored);
            for piece_bytes in (1..80).chain([10_000]) {
                let pieces: Vec<&[u8]> = bytes.chunks(piece_bytes).collect();
                let parts = sent_parts(&pieces).into_iter().flat_map(|(index, part)| &pieces[index][part]);
                assert!(parts.eq(&batches(sent)), "{stored} in pieces of {piece_bytes}");
            }
        }
        assert_eq!(sent_parts(&[&batches("ABcD")]).len(), 1);
    }
}
