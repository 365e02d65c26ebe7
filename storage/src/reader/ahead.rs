//! Read-ahead into the page cache. The kernel's own is turned off, because no scheduler could pace it.
//!
//! It keeps no state. A reader counts as sequential if the bytes before its read are cached too.

use super::segment::Segment;
use crate::disk::BLOCK;
use std::ops::Range;
use std::sync::Arc;

/// A part of a segment that a reader is about to want, and that is not in the page cache.
pub struct ReadAhead {
    segment: Arc<Segment>,
    range: Range<u64>,
}

impl ReadAhead {
    /// For a reader that has read `returned`, and whose next read would end at `next_end`.
    pub(super) fn after(segment: &Arc<Segment>, returned: &Range<u64>, next_end: u64) -> Option<ReadAhead> {
        let file = &segment.file;
        let start = returned.end + file.cached_bytes(returned.end, next_end - returned.end);
        let is_sequential =
            || returned.start.checked_sub(BLOCK as u64).is_none_or(|before| file.cached_bytes(before, 1) > 0);
        (start < next_end && is_sequential())
            .then(|| ReadAhead { segment: Arc::clone(segment), range: start..next_end })
    }

    /// Blocks until the range is cached. An error is left to the read that meets it.
    pub fn run(self) {
        let _ = self.segment.file.load(self.range.start, self.range.end - self.range.start);
    }
}
