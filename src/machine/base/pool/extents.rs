//! A set of free ranges. Adjacent ones are merged, so memory that one size has used can serve any other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A range of this size holds any chunk or commit.
pub(super) const LARGE_BYTES: usize = ringlog_storage::store::CHUNK_BYTES_MAX;

#[derive(Debug, Default)]
pub(super) struct Extents {
    /// The end of each range, by its start.
    by_start: BTreeMap<usize, usize>,
    /// The length and the start of each range.
    by_len: BTreeSet<(usize, usize)>,
    large_bytes: usize,
}

impl Extents {
    /// The total of the ranges that have at least [`LARGE_BYTES`].
    pub fn large_bytes(&self) -> usize {
        self.large_bytes
    }

    /// The ranges of at least `len` bytes, shortest first.
    pub fn at_least(&self, len: usize) -> impl DoubleEndedIterator<Item = Range<usize>> {
        self.by_len.range((len, 0)..).map(|(len, start)| *start..start + len)
    }

    /// Removes `len` bytes from the shortest range that has them, and returns their start.
    pub fn take(&mut self, len: usize) -> Option<usize> {
        let free = self.at_least(len).next()?;
        self.split(&free, &(free.start..free.start + len));
        Some(free.start)
    }

    /// Removes a part of the range `free`.
    pub fn split(&mut self, free: &Range<usize>, part: &Range<usize>) {
        assert!(free.start <= part.start && part.end <= free.end);
        self.unlink(free);
        self.link(free.start..part.start);
        self.link(part.end..free.end);
    }

    pub fn insert(&mut self, mut range: Range<usize>) {
        let mut near = self.by_start.range(..=range.end).rev().map(|(start, end)| *start..*end).peekable();
        let (next, previous) = (near.next_if(|it| it.start == range.end), near.next());
        assert!(previous.as_ref().is_none_or(|it| it.end <= range.start), "memory is freed once");
        for adjacent in [next, previous.filter(|it| it.end == range.start)].into_iter().flatten() {
            self.unlink(&adjacent);
            range = range.start.min(adjacent.start)..range.end.max(adjacent.end);
        }
        self.link(range);
    }

    fn link(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.by_start.insert(range.start, range.end);
            self.by_len.insert((range.len(), range.start));
            self.large_bytes += if range.len() >= LARGE_BYTES { range.len() } else { 0 };
        }
    }

    fn unlink(&mut self, range: &Range<usize>) {
        assert_eq!(self.by_start.remove(&range.start), Some(range.end), "the range is free");
        self.by_len.remove(&(range.len(), range.start));
        self.large_bytes -= if range.len() >= LARGE_BYTES { range.len() } else { 0 };
    }
}
