//! The sizes of the tails' chunks, and of the writes that they gather.

use super::tail::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};

/// A segment write of this size is always worth its fixed cost.
const WRITE_BYTES_WANTED: usize = 256 << 10;
/// Chunks are staggered if one for each partition is more than this.
const WAVE_BYTES_MAX: usize = 8 << 20;
/// A staggered chunk has from one to this many parts of its size.
const PARTS: usize = 8;

const _: () = assert!(CHUNK_BYTES_MIN.is_power_of_two() && CHUNK_BYTES_MAX.is_power_of_two());

pub(crate) struct ChunkSizes {
    partitions: usize,
    /// Bytes of a chunk at most.
    largest: usize,
    /// Bytes that each partition has beyond its two chunks.
    extra: usize,
    staggered: usize,
}

impl ChunkSizes {
    pub fn new() -> ChunkSizes {
        ChunkSizes { partitions: 0, largest: CHUNK_BYTES_MAX, extra: 0, staggered: 0 }
    }

    /// Says how many partitions share the memory for recent records. Each has up to two chunks that cannot be given up: the
    /// one that is being filled, and the one before it until the batch across its end is written. All of these together take
    /// all of the memory at most, unless there are so many partitions that two of the smallest chunks for each are more.
    /// `borrowed` bytes come on top, and let the partitions gather larger writes.
    pub fn share(&mut self, memory: usize, borrowed: usize, partitions: usize) {
        self.partitions = partitions;
        self.extra = borrowed / partitions.max(1);
        let each = (memory / 2 / partitions.max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        self.largest = 1 << each.ilog2();
    }

    /// Unwritten bytes that a partition may gather before its full chunks are written. They span at most what
    /// [`share`](Self::share) allows for. With the smallest chunks, two of them may already exceed the partition's share.
    #[inline]
    pub fn write_bytes_min(&self) -> u64 {
        let own = if self.largest == CHUNK_BYTES_MIN { 0 } else { self.largest };
        (own + self.extra).min(WRITE_BYTES_WANTED) as u64
    }

    /// The capacity of the next chunk of a tail that `wants` so much.
    ///
    /// Evenly loaded partitions would all fill a chunk at the same moment, and then need new memory and a write together. So
    /// the chunks that are early in a tail or a segment have different sizes.
    pub fn next(&mut self, wants: usize, is_early: bool) -> usize {
        let capacity = wants.clamp(CHUNK_BYTES_MIN, self.largest);
        if !is_early || capacity < PARTS * CHUNK_BYTES_MIN || capacity * self.partitions <= WAVE_BYTES_MAX {
            return capacity;
        }
        self.staggered = (self.staggered + 3) % PARTS;
        capacity / PARTS * (self.staggered + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared_by(partitions: usize) -> ChunkSizes {
        let mut sizes = ChunkSizes::new();
        sizes.share(256 << 20, 0, partitions);
        sizes
    }

    #[test]
    fn many_partitions_have_small_chunks() {
        let largest_kib = |partitions| shared_by(partitions).next(usize::MAX, false) >> 10;
        assert_eq!([0, 1, 128, 129, 1_000, 100_000].map(largest_kib), [1024, 1024, 1024, 512, 128, 16]);
    }

    #[test]
    fn the_early_chunks_of_many_partitions_are_staggered() {
        let first_kib = |partitions| {
            let mut sizes = shared_by(partitions);
            [(); 4].map(|()| sizes.next(CHUNK_BYTES_MAX, true) >> 10)
        };
        assert_eq!([4, 100].map(first_kib), [[1024; 4], [512, 896, 256, 640]]);
    }
}
