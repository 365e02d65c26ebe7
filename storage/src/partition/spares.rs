//! Memory for chunks: how large they may be, and what is ready before it is needed.
//!
//! The first use of a page waits until the kernel has cleared it, for 4 ms where it is one of 2 MiB and the machine slow, and a
//! whole shard waits along (measured: 60 such pauses in 6 s at 20 MB/s, and 38 % of the CPU with 1,000 partitions). So chunks
//! that nobody reads any more are used again, and a helper thread uses new memory first.

use super::tail::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};
use crate::chunk::Chunk;

/// Sizes of chunks: each twice the one before.
const SIZES: usize = (CHUNK_BYTES_MAX / CHUNK_BYTES_MIN).ilog2() as usize + 1;
/// Bytes that are kept at most. They come on top of the memory for recent records.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// Below so many bytes of the largest size, more are asked for: a few dozen milliseconds of a shard's full speed.
const READY_BYTES_MIN: usize = 8 << 20;
/// Smaller chunks are made ahead only for thousands of partitions: otherwise few of them are needed.
const MADE_BYTES_MIN: usize = 128 << 10;
/// Bytes that are made together.
const MADE_BYTES: usize = CHUNK_BYTES_MAX;
/// Asked for at a time.
const ASKED_MAX: usize = 2;
/// A segment write of this size is always worth its fixed cost.
const WRITE_BYTES_WANTED: usize = 256 << 10;

const _: () = assert!(CHUNK_BYTES_MIN.is_power_of_two() && CHUNK_BYTES_MAX.is_power_of_two());
const _: () = assert!(READY_BYTES_MIN + ASKED_MAX * MADE_BYTES <= KEPT_BYTES_MAX);

/// Empty chunks by their size, and how much more is being made.
pub(crate) struct Spares {
    ready: [Vec<Chunk>; SIZES],
    /// Bytes of all of them.
    kept: usize,
    asked: usize,
    /// The size taken last.
    in_use: usize,
    /// Bytes of a chunk at most.
    largest: usize,
    /// Bytes that each partition has beyond its two chunks.
    extra: usize,
}

/// The place of a size among all sizes.
#[inline]
fn size_at(capacity: usize) -> usize {
    assert!(capacity.is_power_of_two() && (CHUNK_BYTES_MIN..=CHUNK_BYTES_MAX).contains(&capacity));
    (capacity / CHUNK_BYTES_MIN).ilog2() as usize
}

impl Spares {
    pub fn new() -> Spares {
        Spares {
            ready: Default::default(),
            kept: 0,
            asked: 0,
            in_use: CHUNK_BYTES_MIN,
            largest: CHUNK_BYTES_MAX,
            extra: 0,
        }
    }

    /// Says how many partitions share the memory for recent records. Each has up to two chunks that cannot be given up: the
    /// one that is being filled, and the one before it until the batch across its end is written. All of these together take
    /// all of the memory at most, unless there are so many partitions that two of the smallest chunks for each are more.
    /// `borrowed` bytes come on top, and let the partitions gather larger writes.
    pub fn share(&mut self, memory: usize, borrowed: usize, partitions: usize) {
        self.extra = borrowed / partitions.max(1);
        let each = (memory / 2 / partitions.max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        self.largest = 1 << each.ilog2();
    }

    /// Bytes of a chunk at most.
    pub fn largest(&self) -> usize {
        self.largest
    }

    /// Unwritten bytes that a partition may gather before its full chunks are written. They span at most what
    /// [`share`](Self::share) allows for. With the smallest chunks, two of them may already exceed the partition's share.
    #[inline]
    pub fn write_bytes_min(&self) -> u64 {
        let own = if self.largest == CHUNK_BYTES_MIN { 0 } else { self.largest };
        (own + self.extra).min(WRITE_BYTES_WANTED) as u64
    }

    /// The size that the tail which took the last chunk will take next.
    #[inline]
    fn next_size(&self) -> usize {
        (2 * self.in_use).min(self.largest)
    }

    /// An empty chunk.
    pub fn take(&mut self, capacity: usize) -> Chunk {
        self.in_use = capacity;
        let Some(chunk) = self.ready[size_at(capacity)].pop() else { return Chunk::new(capacity) };
        self.kept -= capacity;
        chunk
    }

    /// Keeps a chunk's memory, unless somebody still reads it. What is over goes, of sizes that are not in use first.
    pub fn give(&mut self, chunk: Chunk) {
        let Some(chunk) = chunk.emptied() else { return };
        self.kept += chunk.capacity();
        self.ready[size_at(chunk.capacity())].push(chunk);
        while self.kept > KEPT_BYTES_MAX {
            let in_use = size_at(self.next_size());
            let others = (0..SIZES).filter(|size| *size != in_use);
            let size = others.chain([in_use]).find(|size| !self.ready[*size].is_empty());
            let gone = size.and_then(|size| self.ready[size].pop()).expect("something is kept");
            self.kept -= gone.capacity();
        }
    }

    /// Size and number of chunks to be made now, which are then counted as under way.
    #[inline]
    pub fn ask(&mut self) -> Option<(usize, usize)> {
        let next = self.next_size();
        // Each tail needs only one chunk of every size below the largest.
        let wanted = if next == self.largest { READY_BYTES_MIN } else { ASKED_MAX * MADE_BYTES };
        let ready = self.ready[size_at(next)].len() * next + self.asked * MADE_BYTES;
        let needs_much = self.in_use >= MADE_BYTES_MIN || self.extra > 0;
        let asks = needs_much && self.asked < ASKED_MAX && ready < wanted;
        self.asked += usize::from(asks);
        asks.then_some((next, MADE_BYTES / next))
    }

    /// What was asked for is there.
    pub fn made(&mut self, chunks: Vec<Chunk>) {
        self.asked -= 1;
        chunks.into_iter().for_each(|chunk| self.give(chunk));
    }

    /// Asserts what must always hold.
    pub fn check(&self) {
        let kept: usize = self.ready.iter().flatten().map(Chunk::capacity).sum();
        assert!(kept == self.kept && kept <= KEPT_BYTES_MAX, "spare memory is accounted for");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks as often as is allowed, and gets all of it. Returns the bytes.
    fn fill(spares: &mut Spares) -> usize {
        let mut made = 0;
        while let Some((capacity, count)) = spares.ask() {
            spares.made((0..count).map(|_| Chunk::touched(capacity)).collect());
            spares.check();
            made += capacity * count;
        }
        made
    }

    #[test]
    fn memory_is_made_ahead_for_who_writes_much() {
        let mut spares = Spares::new();
        assert_eq!(spares.take(CHUNK_BYTES_MIN).capacity(), CHUNK_BYTES_MIN);
        assert_eq!(fill(&mut spares), 0);
        assert_eq!(spares.take(MADE_BYTES_MIN).capacity(), MADE_BYTES_MIN);
        assert_eq!(fill(&mut spares), ASKED_MAX * MADE_BYTES);
        assert!(!spares.ready[size_at(2 * MADE_BYTES_MIN)].is_empty(), "the next size is ready");
        drop(spares.take(CHUNK_BYTES_MAX));
        let asked = [spares.ask(), spares.ask(), spares.ask()];
        assert_eq!(asked, [Some((CHUNK_BYTES_MAX, 1)), Some((CHUNK_BYTES_MAX, 1)), None]);
    }

    #[test]
    fn what_comes_back_is_used_again_unless_it_is_read() {
        let mut spares = Spares::new();
        let chunk = spares.take(CHUNK_BYTES_MIN);
        chunk.append(b"x");
        let read = chunk.slice(0, 1);
        spares.give(chunk);
        assert_eq!((spares.kept, read.as_bytes()), (0, &b"x"[..]));
        let chunk = spares.take(CHUNK_BYTES_MIN);
        chunk.append(b"y");
        spares.give(chunk);
        assert_eq!(spares.kept, CHUNK_BYTES_MIN);
        assert!(spares.take(CHUNK_BYTES_MIN).is_empty());
        assert_eq!(spares.kept, 0);
    }

    #[test]
    fn sizes_that_are_not_in_use_go_first() {
        let mut spares = Spares::new();
        let small: Vec<Chunk> =
            (0..KEPT_BYTES_MAX / CHUNK_BYTES_MIN).map(|_| spares.take(CHUNK_BYTES_MIN)).collect();
        let large: Vec<Chunk> =
            (0..=KEPT_BYTES_MAX / CHUNK_BYTES_MAX).map(|_| spares.take(CHUNK_BYTES_MAX)).collect();
        small.into_iter().chain(large).for_each(|chunk| {
            spares.give(chunk);
            spares.check();
        });
        assert_eq!((spares.kept, spares.ready[0].len()), (KEPT_BYTES_MAX, 0));
    }

    #[test]
    fn many_partitions_have_small_chunks() {
        let mut spares = Spares::new();
        let mut largest = |partitions| {
            spares.share(256 << 20, 0, partitions);
            spares.largest() >> 10
        };
        assert_eq!(
            [0, 4, 128, 129, 1_000, 10_000, 1_000_000].map(&mut largest),
            [1024, 1024, 1024, 512, 128, 16, 16]
        );
    }
}
