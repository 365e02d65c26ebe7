//! Which batches of a partition are written once, straight to their segment, and when that is safe.
//!
//! A direct write covers everything from the segment's first unwritten block to the last whole block of its last direct
//! batch. The batch's [`Frame::Direct`] holds the bytes behind that block boundary.
//!
//! ```text
//! segment  | written ... | logged batches | direct batch     | direct batch    :      |
//!                      ^------------------- one direct write ------------------^ last_block
//! ```
//!
//! The segment then has the only copy, so a batch goes direct only if all of these hold:
//!
//! | condition | otherwise |
//! |---|---|
//! | its blocks are allocated | a full disk would block its commit, and with it the deletions that free space |
//! | the file's directory entries are synced | a power loss could remove the file |
//! | the image of the checkpointed last block is durable | a torn write could destroy that block |
//! | a checkpoint covers the last truncation | its replay would remove the batch |
//!
//! Direct and background writes of one segment never overlap in time: both may write the same first block.

use super::gathered::Gathered;
use super::{OpenSegment, PartitionLog};
use crate::chunk::ChunkSlice;
use crate::disk::{BLOCK, block_ceil, block_floor};
use crate::wal::mutant::{self, Mutant};
use crate::wal::{Frame, Lsn};

/// Smaller batches are always logged: a direct frame holds half a block on average.
pub(crate) const DIRECT_BATCH_BYTES_MIN: u64 = 2 * BLOCK as u64;
/// The bytes that wait are averaged over this many runs' worth of batches. The queue behind one slow commit must not
/// start direct writes: their syncs would lengthen the stall.
const AVERAGED_RUNS: u64 = 32;
/// A segment is allocated this many runs ahead at least, so that one allocation is done before the last is used up.
const RUNS_AHEAD: u64 = 16;
/// A segment is allocated this far ahead at most.
const AHEAD_BYTES_MAX: u64 = 64 << 20;

/// What the shard contributes to the decision.
#[derive(Clone, Copy)]
pub(crate) struct DirectLimits {
    /// The most that a segment may preallocate.
    pub preallocation_max: u64,
    /// No frame up to here is replayed.
    pub covered: Lsn,
    pub durable: Lsn,
}

/// A partition's state for direct writes.
#[derive(Default)]
pub(crate) struct DirectLog {
    /// Moving average of the bytes that wait for a commit when a large batch is appended.
    pub waiting_bytes: u64,
    /// Whether it has had large runs, and so has a share of the space for preallocation.
    pub has_share: bool,
    /// Batches are logged until a checkpoint covers this frame: after a truncation, or an allocation that found no space.
    pub paused_until: Lsn,
    /// The batches that wait to become a run.
    pub gathered: Gathered,
}

/// An open segment's state for direct writes.
#[derive(Default)]
pub(crate) struct DirectSegment {
    /// The last block boundary of its last direct batch.
    end: u64,
    /// Direct writes were started up to here.
    started: u64,
    /// The frame of its last block image.
    pub image_lsn: Lsn,
    /// Whether its directory entries are synced.
    pub is_linked: bool,
    /// It should be allocated up to here, and linked.
    pub wanted_allocation: Option<u64>,
    /// Whether a background write is in progress.
    pub is_written_in_background: bool,
}

impl DirectSegment {
    /// Forgets the direct batches, which are all durable, because the segment is truncated.
    pub fn truncate(&mut self) {
        (self.end, self.started, self.wanted_allocation) = (0, 0, None);
    }

    /// The direct batches now end at this position.
    pub fn extend_to(&mut self, end: u64) {
        self.end = block_floor(end);
    }

    /// Bytes of direct batches for which no write was started, given how far the segment is written.
    fn unstarted_bytes(&self, written: u64) -> u64 {
        self.end.saturating_sub(self.started.max(written))
    }
}

impl OpenSegment {
    /// Whether it has direct batches that are not durable.
    pub fn has_direct_batches(&self) -> bool {
        self.direct.end > self.written
    }

    /// Whether a background write has to wait.
    pub fn is_held_by_direct_batches(&self) -> bool {
        self.has_direct_batches() && !mutant::on(Mutant::BackgroundBesideDirectWrite)
    }

    /// The logged bytes before `position` that a direct write from there would have to write too.
    pub fn carried_bytes(&self, position: u64) -> u64 {
        position.saturating_sub(self.written.max(self.direct.end))
    }

    /// Bytes that its next direct write would have.
    pub fn direct_run_bytes(&self) -> u64 {
        self.direct.unstarted_bytes(self.written)
    }
}

impl PartitionLog {
    /// Counts a batch of at least [`DIRECT_BATCH_BYTES_MIN`] that is about to be appended. Returns whether the partition's
    /// runs are large enough for direct writes.
    ///
    /// The first batch of a run is appended before the run's size is known, so the recent past decides.
    pub fn has_large_runs(&mut self, size: u64, run_bytes: u64) -> bool {
        let waiting = (self.active.bytes - self.active.durable + size).min(4 * run_bytes);
        let window = AVERAGED_RUNS * run_bytes;
        let weight = size.min(window);
        self.direct.waiting_bytes =
            ((window - weight) * self.direct.waiting_bytes + weight * waiting) / window;
        size.max(self.direct.waiting_bytes) >= run_bytes
    }

    /// Whether the next `size` bytes without a frame can go direct. Also plans the allocation that later ones need.
    pub fn prepare_direct(&mut self, size: u64, limits: &DirectLimits) -> bool {
        if self.direct.paused_until > limits.covered && !mutant::on(Mutant::DirectAfterTruncation) {
            return false;
        }
        let segment = &mut self.active;
        let end = segment.bytes - self.direct.gathered.bytes + size;
        let ahead = end.max(RUNS_AHEAD * size.max(self.direct.waiting_bytes));
        let ahead = ahead.min(AHEAD_BYTES_MAX).min(limits.preallocation_max);
        // A reused file ends within a batch of `segment.bytes`. The seal would only free further blocks again.
        let is_full_size =
            segment.reused_bytes > 0 && segment.reused_bytes + size > self.settings.segment_bytes;
        let file_bytes = if is_full_size { segment.reused_bytes } else { self.settings.segment_bytes };
        let allocation_for = |ahead: u64| block_ceil((end + ahead).min(file_bytes));
        if ahead >= size && (segment.allocated < allocation_for(ahead / 2) || !segment.direct.is_linked) {
            segment.direct.wanted_allocation = Some(allocation_for(ahead));
        }
        // The image that gathered batches need is logged already. A wanted one belongs behind them.
        let has_image = (!segment.wants_image || self.direct.gathered.bytes > 0)
            && segment.direct.image_lsn <= limits.durable;
        segment.direct.is_linked
            && (end <= segment.allocated || mutant::on(Mutant::DirectBeyondAllocation))
            && (has_image || mutant::on(Mutant::DirectBeforeImage))
    }

    /// The frame of a direct batch at the end of the active segment.
    pub(super) fn direct_frame<'a>(&mut self, header: &'a [u8], body: &'a [u8]) -> Frame<'a> {
        let segment = &mut self.active;
        let end = segment.bytes + (header.len() + body.len()) as u64;
        segment.direct.extend_to(end);
        let last_block = &body[body.len() - (end - segment.direct.end) as usize..];
        Frame::Direct { segment: segment.base, position: segment.bytes, headers: header, last_block }
    }

    /// Whether any open segment has direct batches that are not durable.
    pub fn has_direct_batches(&self) -> bool {
        self.rolled.iter().chain([&self.active]).any(OpenSegment::has_direct_batches)
    }

    /// Starts the next direct write of a segment, and returns its position and bytes. Returns `None` while a background
    /// write is in progress.
    pub fn start_direct_write(&mut self, base: i64) -> Option<(u64, Vec<ChunkSlice>)> {
        let segment = self.open_segment(base);
        if segment.direct.is_written_in_background && !mutant::on(Mutant::DirectBesideBackgroundWrite) {
            return None;
        }
        let (from, to) = (segment.direct.started.max(block_floor(segment.written)), segment.direct.end);
        segment.direct.started = to;
        Some((from, self.tail.pieces(base, from, to).into_iter().map(|piece| piece.slice).collect()))
    }

    /// The direct batch that ends at byte `end` of a segment is durable.
    pub fn direct_batch_durable(&mut self, base: i64, end: u64) {
        self.open_segment(base).written = block_floor(end);
    }

    /// The active segment is linked and allocated up to `allocated`, or there was no space for that.
    pub fn allocation_done(&mut self, base: i64, allocated: Option<u64>) {
        assert!(std::mem::take(&mut self.flushing), "an allocation was in progress");
        let segment = self.open_segment(base);
        segment.direct.wanted_allocation = None;
        if let Some(allocated) = allocated {
            segment.direct.is_linked = true;
            segment.allocated = segment.allocated.max(allocated);
        } else {
            self.direct.paused_until = self.coverage.last_lsn;
        }
    }

    fn open_segment(&mut self, base: i64) -> &mut OpenSegment {
        let mut open = self.rolled.iter_mut().chain([&mut self.active]);
        open.find(|segment| segment.base == base).expect("a segment stays open while it is written")
    }
}
