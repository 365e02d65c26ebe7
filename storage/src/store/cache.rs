//! The backlog cache: chunks that the tails have evicted stay readable here, for consumers that are behind.
//!
//! It drops its oldest chunk for each new one, so an append never needs new memory because of it. It starts with a size of 0.
//! While it drops chunks, it asks its host for more, up to its limit.
//!
//! Chunks are never invalidated. Their keys hold the partition's handle and its truncation count, so those of a deleted or
//! truncated log are not found again, and leave by age.

use super::PartitionIx;
use crate::chunk::Chunk;
use crate::partition::{Evicted, TailRead};
use std::collections::{BTreeMap, VecDeque};

/// The most that the cache grows by after its last drop. Memory that stays empty would return to the kernel.
const MISSING_BYTES_MAX: usize = 32 << 20;
/// The most that one call frees, so that it does not stall the shard.
const SHRINK_BYTES_MAX: usize = 4 << 20;
/// What a cached chunk uses in the map and in its queue, both of which can be half empty.
const ENTRY_BYTES: usize = 256;

/// One partition's log between two truncations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogId {
    pub ix: PartitionIx,
    pub truncations: u64,
}

/// Sorts the chunks of a log in the order of their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    log: LogId,
    /// The base offset of the first batch that starts in the chunk, or after it.
    offset: i64,
    segment: i64,
    position: u64,
}

struct Entry {
    chunk: Chunk,
    /// Where in the chunk the first of `batches` starts.
    first: u32,
    /// The batches that start in the chunk. The last one can end in a later chunk.
    batches: Box<[BatchEnd]>,
}

/// The end of a batch, relative to the key of its chunk.
#[derive(Clone, Copy)]
struct BatchEnd {
    last_offset: u32,
    position: u32,
}

impl Entry {
    fn memory(&self) -> usize {
        self.chunk.capacity() + ENTRY_BYTES + size_of_val(&*self.batches)
    }
}

/// One shard's cache of records that are in their segments and no longer in a tail. It is off until it gets a limit.
#[derive(Default)]
pub struct BacklogCache {
    entries: BTreeMap<Key, Entry>,
    /// The keys of the entries, oldest first.
    order: VecDeque<Key>,
    limit: usize,
    /// What the host can spare for the cache and its loan, once that is known.
    allowed: Option<usize>,
    /// The part of the limit that is set aside for the tails.
    lent: usize,
    /// Bytes of all chunks and their indexes.
    memory: usize,
    /// The memory that it has grown to.
    size: usize,
    /// Bytes that it has dropped, less what it has grown by since.
    missing: usize,
}

impl BacklogCache {
    /// Sets the most memory that it grows to.
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Bytes of memory in use.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Sets up to `wanted` bytes of the limit aside for the tails, instead of an earlier loan. Returns how many of them are
    /// free now. [`shrink`](Self::shrink) frees the rest.
    pub(super) fn lend(&mut self, wanted: usize) -> usize {
        self.lent = wanted.min(self.ceiling());
        self.lent.min(self.ceiling().saturating_sub(self.memory))
    }

    /// The most memory for the cache and its loan together.
    fn ceiling(&self) -> usize {
        self.limit.min(self.allowed.unwrap_or(usize::MAX))
    }

    /// Sets the most memory that the host can spare now, for the cache and its loan together.
    pub fn set_allowed(&mut self, bytes: usize) {
        self.allowed = Some(bytes);
        self.lent = self.lent.min(bytes);
    }

    /// Bytes that are set aside for the tails.
    #[must_use]
    pub fn lent(&self) -> usize {
        self.lent
    }

    /// The limit, less what is set aside for the tails.
    fn own_limit(&self) -> usize {
        self.ceiling().saturating_sub(self.lent)
    }

    /// Takes a chunk from a tail.
    pub(super) fn insert(&mut self, log: LogId, evicted: Evicted<'_>) {
        if self.limit == 0 {
            return;
        }
        let Evicted { segment, start, chunk, next_offset, batches, .. } = evicted;
        let mut batches = batches.peekable();
        let (offset, first) = batches.peek().map_or((next_offset, start), |b| (b.base_offset, b.position));
        let narrow = |n: u64| u32::try_from(n).expect("offsets and positions in a segment span 32 bits");
        let ends = batches.map(|batch| BatchEnd {
            last_offset: narrow((batch.end_offset - 1 - offset).cast_unsigned()),
            position: narrow(batch.position + batch.size - start),
        });
        let entry = Entry { chunk, first: narrow(first - start), batches: ends.collect() };
        let key = Key { log, offset, segment, position: start };
        self.memory += entry.memory();
        self.order.push_back(key);
        assert!(self.entries.insert(key, entry).is_none(), "a tail evicts each chunk once");
        self.shrink();
    }

    /// Reads as a tail does, but only within one segment and up to the first byte that is not cached. `None` if the batch
    /// that holds `offset` is not cached in full.
    pub(super) fn read(&self, log: LogId, offset: i64, limit: i64, max_bytes: usize) -> Option<TailRead> {
        let last_possible = Key { log, offset, segment: i64::MAX, position: u64::MAX };
        let (head, entry) = self.entries.range(..=last_possible).next_back()?;
        let skipped = entry.batches.partition_point(|b| head.offset + i64::from(b.last_offset) < offset);
        if head.log != log || skipped == entry.batches.len() {
            return None;
        }
        let before = skipped.checked_sub(1).map(|at| entry.batches[at].position);
        let from = head.position + u64::from(before.unwrap_or(entry.first));

        let mut cached_until = head.position;
        let adjacent = self.entries.range(head..).take_while(|(key, entry)| {
            let is_next = (key.log, key.segment, key.position) == (log, head.segment, cached_until);
            cached_until += if is_next { entry.chunk.len() as u64 } else { 0 };
            is_next
        });
        // The end of the last batch that is cached in full, and of a batch that goes on in the next chunk.
        let (mut end, mut partial) = ((from, offset), None);
        'chunks: for (key, entry) in adjacent {
            let chunk_end = key.position + entry.chunk.len() as u64;
            end = partial.take_if(|(position, _)| *position <= chunk_end).unwrap_or(end);
            for batch in &entry.batches[if key == head { skipped } else { 0 }..] {
                let position = key.position + u64::from(batch.position);
                let end_offset = key.offset + i64::from(batch.last_offset) + 1;
                if end_offset > limit || (end.0 > from && position - from > max_bytes as u64) {
                    break 'chunks;
                }
                if position <= chunk_end {
                    end = (position, end_offset);
                } else {
                    partial = Some((position, end_offset));
                }
            }
        }
        let (to, end_offset) = end;
        if to == from && partial.is_some() {
            return None;
        }
        let chunks = self.entries.range(head..);
        let chunks = chunks.take_while(|(key, _)| (key.log, key.segment) == (log, head.segment));
        let slices = chunks.take_while(|(key, _)| key.position < to).map(|(key, entry)| {
            let until = entry.chunk.len().min((to - key.position) as usize);
            entry.chunk.slice(from.saturating_sub(key.position) as usize, until)
        });
        Some(TailRead { slices: slices.collect(), bytes: (to - from) as usize, end_offset })
    }

    /// Whether it would keep more records if it grew.
    #[must_use]
    pub fn wants_memory(&self) -> bool {
        self.missing > 0 && self.size < self.own_limit()
    }

    /// The host has made so much more memory ready.
    pub fn grow(&mut self, bytes: usize) {
        self.size = self.size.saturating_add(bytes).min(self.own_limit());
        self.missing = self.missing.saturating_sub(bytes);
    }

    /// Drops some of the oldest chunks, if it is above its size or its limit. Returns whether it still is.
    pub fn shrink(&mut self) -> bool {
        self.size = self.size.min(self.own_limit());
        let target = self.size.max(self.memory.saturating_sub(SHRINK_BYTES_MAX));
        while self.memory > target {
            let oldest = self.order.pop_front().and_then(|key| self.entries.remove(&key));
            let bytes = oldest.expect("only entries use memory").memory();
            self.memory -= bytes;
            self.missing = (self.missing + bytes).min(MISSING_BYTES_MAX);
        }
        self.memory > self.size
    }

    /// Asserts every invariant.
    pub(super) fn check(&self) {
        let cached: usize = self.entries.values().map(Entry::memory).sum();
        assert_eq!(cached, self.memory, "the backlog cache's memory is accounted for");
        assert_eq!(self.order.len(), self.entries.len(), "every cached chunk is queued for eviction");
    }
}

#[cfg(test)]
mod tests;
