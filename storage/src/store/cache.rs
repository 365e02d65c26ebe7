//! The backlog cache: chunks that the tails have evicted stay readable here, for consumers that are behind.
//!
//! ```text
//!   append --> tail --evicted--> backlog cache --oldest chunk of that size--> spares --> append
//! ```
//!
//! The cache only exchanges chunks, one for one, so an append never waits for new memory because of it. It gets memory of
//! its own through [`Resize`], which runs on a helper thread. It grows as fast as the tails evict, up to its limit.
//!
//! Chunks are never invalidated. Their keys hold the partition's handle and its truncation count, so those of a deleted or
//! truncated log are not found again, and leave by age.

use super::PartitionIx;
use crate::chunk::Chunk;
use crate::partition::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, Evicted, TailRead};
use std::collections::{BTreeMap, VecDeque};

/// The number of chunk sizes. Each is twice the one before.
const SIZES: usize = (CHUNK_BYTES_MAX / CHUNK_BYTES_MIN).ilog2() as usize + 1;
/// The most bytes that one [`Resize`] allocates.
const GROW_BYTES_MAX: usize = 2 * CHUNK_BYTES_MAX;
/// The most bytes that one [`Resize`] frees.
const SHRINK_BYTES_MAX: usize = 16 << 20;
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
    fn index_bytes(&self) -> usize {
        ENTRY_BYTES + size_of_val(&*self.batches)
    }
}

/// The chunks of one size.
#[derive(Default)]
struct Class {
    /// New chunks, which hold no records yet.
    unused: Vec<Chunk>,
    /// Cached chunks with the clock at their arrival, oldest first.
    cached: VecDeque<(Key, u64)>,
    /// The clock when a tail last evicted a chunk of this size.
    last_used: u64,
    /// Bytes that the tails have evicted, less what has been allocated since.
    missing: usize,
}

impl Class {
    /// The clock of the chunk that would leave next, if there is one.
    fn oldest(&self) -> Option<u64> {
        let unused = (!self.unused.is_empty()).then_some(self.last_used);
        self.cached.front().map(|(_, clock)| *clock).or(unused)
    }
}

fn class_of(capacity: usize) -> usize {
    (capacity / CHUNK_BYTES_MIN).ilog2() as usize
}

/// Blocking work that changes the size of a [`BacklogCache`].
#[derive(Default)]
pub struct Resize {
    freed: Vec<Chunk>,
    capacity: usize,
    count: usize,
}

impl Resize {
    /// Frees and allocates. Pass the result to [`BacklogCache::resized`] before asking for the next one.
    #[must_use]
    pub fn run(self) -> Vec<Chunk> {
        drop(self.freed);
        (0..self.count).map(|_| Chunk::touched(self.capacity)).collect()
    }
}

/// One shard's cache of records that are in their segments and no longer in a tail. It is off until it gets a limit.
#[derive(Default)]
pub struct BacklogCache {
    entries: BTreeMap<Key, Entry>,
    classes: [Class; SIZES],
    limit: usize,
    /// What the host can spare for the cache and its loan, once that is known.
    allowed: Option<usize>,
    /// The part of the limit that is set aside for the tails.
    lent: usize,
    /// Bytes of all chunks and their indexes.
    memory: usize,
    /// Bytes that the tails have evicted.
    clock: u64,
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
    /// free now. The next resizes free the rest.
    pub(super) fn lend(&mut self, wanted: usize) -> usize {
        self.lent = wanted.min(self.ceiling());
        self.lent.min(self.ceiling().saturating_sub(self.memory))
    }

    /// The most memory for the cache and its loan together.
    pub(super) fn ceiling(&self) -> usize {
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
    #[must_use]
    pub fn own_limit(&self) -> usize {
        self.ceiling().saturating_sub(self.lent)
    }

    /// Takes a chunk from a tail, and returns one of the same size for reuse.
    pub(super) fn exchange(&mut self, log: LogId, evicted: Evicted<'_>) -> Chunk {
        let capacity = evicted.chunk.capacity();
        self.clock += capacity as u64;
        let class = &mut self.classes[class_of(capacity)];
        class.last_used = self.clock;
        class.missing = (class.missing + capacity).min(self.limit);
        let Some(spare) = self.take_oldest(class_of(capacity)) else { return evicted.chunk };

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
        self.memory += entry.index_bytes();
        self.classes[class_of(capacity)].cached.push_back((key, self.clock));
        assert!(self.entries.insert(key, entry).is_none(), "a tail evicts each chunk once");
        spare
    }

    /// Removes an unused chunk of a class, or else its oldest. The caller accounts for the chunk's memory.
    fn take_oldest(&mut self, class: usize) -> Option<Chunk> {
        let class = &mut self.classes[class];
        class.unused.pop().or_else(|| {
            let (key, _) = class.cached.pop_front()?;
            let entry = self.entries.remove(&key).expect("every queued key has an entry");
            self.memory -= entry.index_bytes();
            Some(entry.chunk)
        })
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

    /// The next change of size, if one is due. `allowed` is the most memory that the host can spare for this cache now.
    pub fn next_resize(&mut self, allowed: usize) -> Option<Resize> {
        self.set_allowed(allowed);
        let limit = self.own_limit();
        if self.memory > limit {
            let freed = self.free((self.memory - limit).min(SHRINK_BYTES_MAX), u64::MAX);
            return Some(Resize { freed, ..Resize::default() });
        }
        let (class, bytes) = self.wanted()?;
        let capacity = CHUNK_BYTES_MIN << class;
        // At the limit, chunk sizes follow the workload: those that are more than twice as old as this size make room.
        let own = &self.classes[class];
        let age = self.clock - own.cached.front().map_or(own.last_used, |(_, clock)| *clock);
        let stale = self.clock.saturating_sub(2 * age + GROW_BYTES_MAX as u64);
        let freed = self.free((self.memory + bytes).saturating_sub(limit), stale);
        let count = bytes.min(limit - self.memory) / capacity;
        // Without room, the demand lapses. Otherwise it would hide that of the other sizes.
        let class = &mut self.classes[class];
        class.missing = if count == 0 { 0 } else { class.missing - count * capacity };
        (count > 0 || !freed.is_empty()).then_some(Resize { freed, capacity, count })
    }

    /// Whether the next resize would try to grow it.
    #[must_use]
    pub fn wants_memory(&self) -> bool {
        self.wanted().is_some()
    }

    /// The class that misses the most, and the bytes to allocate for it now.
    fn wanted(&self) -> Option<(usize, usize)> {
        let (class, missing) = self.classes.iter().map(|c| c.missing).enumerate().max_by_key(|c| c.1)?;
        let bytes = missing.min(GROW_BYTES_MAX);
        (bytes >= CHUNK_BYTES_MIN << class).then_some((class, bytes))
    }

    /// Removes the oldest chunks until `bytes` are freed, but only those from before the clock `before`.
    fn free(&mut self, bytes: usize, before: u64) -> Vec<Chunk> {
        let (target, mut freed) = (self.memory.saturating_sub(bytes), Vec::new());
        while self.memory > target {
            let oldest = (0..SIZES).filter_map(|class| Some((self.classes[class].oldest()?, class))).min();
            let Some((_, class)) = oldest.filter(|(clock, _)| *clock < before) else { break };
            let chunk = self.take_oldest(class).expect("the class has a chunk");
            self.memory -= chunk.capacity();
            freed.push(chunk);
        }
        freed
    }

    /// Adds the chunks that a [`Resize`] has allocated.
    pub fn resized(&mut self, chunks: Vec<Chunk>) {
        for chunk in chunks {
            self.memory += chunk.capacity();
            self.classes[class_of(chunk.capacity())].unused.push(chunk);
        }
    }

    /// Asserts every invariant.
    pub(super) fn check(&self) {
        let cached: usize = self.entries.values().map(|e| e.chunk.capacity() + e.index_bytes()).sum();
        let unused: usize = self.classes.iter().flat_map(|c| &c.unused).map(Chunk::capacity).sum();
        assert_eq!(cached + unused, self.memory, "the backlog cache's memory is accounted for");
        let queued: usize = self.classes.iter().map(|class| class.cached.len()).sum();
        assert_eq!(queued, self.entries.len(), "every cached chunk is queued for eviction");
    }
}

#[cfg(test)]
mod tests;
