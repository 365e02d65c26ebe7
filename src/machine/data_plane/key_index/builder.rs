//! Collects the blocks and entries of one file.

use super::file::{self, Block, Buffer, ENTRY_BITS, Reader};
use super::{BLOCKS_MAX, FileInfo, Tuning, sort};
use std::io;
use std::ops::Range;

/// A build absorbs a neighbouring file of up to this many times its own entries. So small extensions leave few files,
/// and do not rewrite a large one each time.
const MERGE_RATIO: usize = 4;
/// It always absorbs a file with at most this fraction of the entries of a full one.
const SMALL_FILE_DIVISOR: usize = 16;

#[derive(Default)]
pub(super) struct Builder {
    pub entries: Vec<u64>,
    pub blocks: Vec<Block>,
    /// The offsets of the batches that have ended.
    pub offsets: Range<i64>,
    pub log_bytes: u64,
    /// The bytes that the last block still takes.
    block_room: u64,
    /// The number of entries before the current batch.
    batch_start: usize,
    /// The current batch has more keys than fit.
    has_overflowed: bool,
}

impl Builder {
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.blocks.clear();
        (self.log_bytes, self.block_room, self.batch_start) = (0, 0, 0);
    }

    pub fn has_room(&self, records: usize, tuning: &Tuning) -> bool {
        records <= tuning.entries_max - self.batch_start && self.current_block() < BLOCKS_MAX
    }

    fn current_block(&self) -> usize {
        self.blocks.len() - usize::from(self.block_room > 0)
    }

    /// Also forgets the keys of a batch that has not ended.
    pub fn begin_batch(&mut self, tuning: &Tuning) {
        self.entries.truncate(self.batch_start);
        self.entries.reserve_exact(tuning.entries_max - self.batch_start);
        self.has_overflowed = false;
    }

    #[inline]
    pub fn add(&mut self, hash: u32, tuning: &Tuning) {
        let entry = file::entry(hash, self.current_block());
        if self.entries.len() == tuning.entries_max {
            self.has_overflowed = true;
        } else if self.entries.last() != Some(&entry) {
            self.entries.push(entry);
        }
    }

    pub fn end_batch(&mut self, offsets: Range<i64>, bytes: u64, has_all_keys: bool, tuning: &Tuning) {
        let block = self.current_block();
        if self.block_room == 0 {
            self.blocks.push(Block { start: offsets.start, is_opaque: false });
            self.block_room = tuning.block_bytes;
        }
        if !has_all_keys || self.has_overflowed {
            self.entries.truncate(self.batch_start);
            self.blocks[block].is_opaque = true;
        }
        self.offsets = self.blocks[0].start..offsets.end;
        self.log_bytes += bytes;
        self.block_room = self.block_room.saturating_sub(bytes);
        self.batch_start = self.entries.len();
    }

    /// Sorts the entries and removes duplicates.
    pub fn sort(&mut self, pause: &mut dyn FnMut()) {
        self.entries.truncate(self.batch_start);
        sort::sort(&mut self.entries, ENTRY_BITS, pause);
        self.entries.dedup();
        self.batch_start = self.entries.len();
    }

    pub fn should_absorb(&self, file: &FileInfo, tuning: &Tuning) -> bool {
        let entries = self.entries.len();
        (file.end == self.offsets.start || file.start == self.offsets.end)
            && file.entries <= (entries * MERGE_RATIO).max(tuning.entries_max / SMALL_FILE_DIVISOR)
            && file.entries + entries <= tuning.entries_max
            && file.blocks + self.blocks.len() <= BLOCKS_MAX
    }

    /// Adds the contents of a neighbouring file, or nothing if it cannot be read.
    pub fn absorb(&mut self, buffer: &mut Buffer, file: &FileInfo, reader: Reader) -> io::Result<()> {
        let own = self.entries.len();
        reader.read_entries(buffer, &mut self.entries).inspect_err(|_| self.entries.truncate(own))?;
        let (later, shift, at) = if file.start < self.offsets.start {
            (&mut self.entries[..own], file.blocks, 0)
        } else {
            (&mut self.entries[own..], self.blocks.len(), self.blocks.len())
        };
        later.iter_mut().for_each(|entry| *entry += shift as u64);
        self.blocks.splice(at..at, reader.blocks);
        self.offsets = self.blocks[0].start..self.offsets.end.max(file.end);
        self.log_bytes = self.log_bytes.saturating_add(file.log_bytes);
        self.batch_start = self.entries.len();
        Ok(())
    }
}
