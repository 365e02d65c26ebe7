//! Decides which addresses of a memory pool are handed out, faulted in, and returned to the kernel.
//!
//! ```text
//!   untouched --begin_fill ... give--> ready --take--> in use
//!       ^                              |  ^              |
//!       +--begin_release ... released--+  +-----give-----+
//! ```
//!
//! The pool keeps a reserve of ready memory ahead of the demand. It returns memory beyond that slowly, after a whole period
//! without use, or at once if the host is short of memory. Between a `begin_` call and its completion, a range belongs to the caller.

mod extents;

use extents::{Extents, LARGE_BYTES};
use std::ops::Range;

/// The size of a huge page, and the most that one fill touches.
pub const PAGE_BYTES: usize = 2 << 20;
/// The reserve is this fraction of the memory in use, within the bounds below. A broker without load stays small.
const RESERVE_PART: usize = 8;
const RESERVE_BYTES: (usize, usize) = (4 * PAGE_BYTES, 16 * PAGE_BYTES);
/// Memory is released if it was not needed for so long: by a pool with a reserve, and by one without.
const PERIOD_MS: (u64, u64) = (30_000, 2_000);
/// Unused memory is released at this rate. A hypervisor that takes back hundreds of MiB at once stalls the guest's disk.
const RELEASE_BYTES_PER_S: usize = 4 * PAGE_BYTES;
/// The most that one release returns, so that it does not delay a fill.
const RELEASE_BYTES_MAX: usize = 8 * PAGE_BYTES;

#[derive(Debug, Default)]
pub struct Pool {
    ready: Extents,
    untouched: Extents,
    has_reserve: bool,
    /// What is ready, in use or being filled.
    touched_bytes: usize,
    /// Whether the host is short of memory.
    is_short: bool,
    period_end_ms: u64,
    /// The least ready memory since the period began.
    low_water_bytes: usize,
    /// What was not needed during the last period, and has not been released yet.
    unused_bytes: usize,
    second_end_ms: u64,
    /// How much of it may be released in this second.
    due_bytes: usize,
}

impl Pool {
    #[must_use]
    pub fn new(addresses: Range<usize>, has_reserve: bool) -> Pool {
        let mut untouched = Extents::default();
        untouched.insert(addresses);
        Pool { untouched, has_reserve, ..Pool::default() }
    }

    fn reserve_bytes(&self) -> usize {
        let used_bytes = self.touched_bytes - self.ready.large_bytes();
        if self.has_reserve { (used_bytes / RESERVE_PART).clamp(RESERVE_BYTES.0, RESERVE_BYTES.1) } else { 0 }
    }

    /// The start of `len` ready bytes.
    pub fn take(&mut self, len: usize) -> Option<usize> {
        let start = self.ready.take(len);
        self.low_water_bytes = self.low_water_bytes.min(self.ready.large_bytes());
        start
    }

    /// The start of `len` untouched bytes. A pool with a reserve hands out none.
    pub fn take_untouched(&mut self, len: usize) -> Option<usize> {
        let start = if self.has_reserve { None } else { self.untouched.take(len) };
        start.inspect(|_| self.touched_bytes += len)
    }

    /// Adds memory that was in use, or that has been filled.
    pub fn give(&mut self, range: Range<usize>) {
        self.ready.insert(range);
    }

    /// Whether the reserve needs a fill. Fragments do not count, because a large request cannot use them.
    #[must_use]
    pub fn is_low(&self) -> bool {
        !self.is_short && self.ready.large_bytes() < self.reserve_bytes()
    }

    /// The next range to fault in. The small gaps that a shortage has left come last, because they add nothing to the reserve.
    pub fn begin_fill(&mut self) -> Option<Range<usize>> {
        let free =
            self.untouched.at_least(LARGE_BYTES).next().or_else(|| self.untouched.at_least(0).next_back())?;
        let part = free.start..free.end.min((free.start + 1).next_multiple_of(PAGE_BYTES));
        self.untouched.split(&free, &part);
        self.touched_bytes += part.len();
        Some(part)
    }

    /// While the host `is_short` of memory, the reserve is not refilled.
    pub fn tick(&mut self, now_ms: u64, is_short: bool) {
        self.is_short = is_short;
        if now_ms >= self.period_end_ms {
            self.period_end_ms = now_ms + if self.has_reserve { PERIOD_MS.0 } else { PERIOD_MS.1 };
            self.unused_bytes = self.low_water_bytes.saturating_sub(self.reserve_bytes());
            self.low_water_bytes = self.ready.large_bytes();
        }
        if now_ms >= self.second_end_ms {
            (self.second_end_ms, self.due_bytes) = (now_ms + 1_000, RELEASE_BYTES_PER_S);
        }
    }

    /// The next range to return to the kernel. Huge pages are split only if the host is short of memory.
    pub fn begin_release(&mut self) -> Option<Range<usize>> {
        // What a release leaves on both sides may be too small to count.
        let kept = if self.has_reserve { self.reserve_bytes() + PAGE_BYTES + LARGE_BYTES } else { 0 };
        let spare = self.ready.large_bytes().saturating_sub(kept).min(RELEASE_BYTES_MAX);
        let (free, part) = if self.is_short {
            let free = self.ready.at_least(0).next()?;
            let len = if free.len() < LARGE_BYTES { free.len() } else { free.len().min(spare) };
            (free.clone(), free.end - len..free.end)
        } else {
            let bytes = spare.min(self.unused_bytes).min(self.due_bytes) / PAGE_BYTES * PAGE_BYTES;
            let free = self.ready.at_least(PAGE_BYTES).next_back()?;
            let end = free.end / PAGE_BYTES * PAGE_BYTES;
            (free.clone(), free.start.next_multiple_of(PAGE_BYTES).max(end.saturating_sub(bytes))..end)
        };
        if part.is_empty() {
            return None;
        }
        self.ready.split(&free, &part);
        self.touched_bytes -= part.len();
        self.unused_bytes = self.unused_bytes.saturating_sub(part.len());
        self.due_bytes = self.due_bytes.saturating_sub(part.len());
        self.low_water_bytes = self.low_water_bytes.min(self.ready.large_bytes());
        Some(part)
    }

    pub fn released(&mut self, range: Range<usize>) {
        self.untouched.insert(range);
    }
}

#[cfg(test)]
mod tests;
