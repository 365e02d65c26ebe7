//! Read-ahead into the page cache. The kernel's own is turned off, because no scheduler could pace it.
//!
//! It keeps no state. A reader counts as sequential if the bytes before its read are cached too.

use super::segment::Segment;
use crate::disk::BLOCK;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// A part of a segment that a reader is about to want, and that is not in the page cache.
pub struct ReadAhead {
    /// A shard may drop this value, and must not be the one that unmaps the segment.
    segment: Weak<Segment>,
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
            .then(|| ReadAhead { segment: Arc::downgrade(segment), range: start..next_end })
    }

    /// Blocks until the range is cached. An error is left to the read that meets it.
    pub fn run(self) {
        if let Some(segment) = self.segment.upgrade() {
            let _ = segment.file.load(self.range.start, self.range.end - self.range.start);
        }
    }
}
