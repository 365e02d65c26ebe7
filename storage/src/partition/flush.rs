//! What of a partition's log is written to its segment files next, in the background. The write-ahead rule lives here:
//! only bytes whose commit is durable are handed out.

use super::{OpenSegment, PartitionLog, SpareFile};
use crate::chunk::{AlignedBuffer, ChunkSlice};
use crate::disk::{BLOCK, block_ceil, block_floor};
use crate::index::SegmentIndex;

/// Whole blocks to write at a position.
pub(crate) enum Piece {
    /// Straight from a chunk.
    Chunk(u64, ChunkSlice),
    /// A copy, padded with zeros to whole blocks.
    Padded(u64, AlignedBuffer),
}

/// The next thing to do for a partition.
pub(crate) enum FlushStep {
    /// Make a spare file the file of a new segment, and write the segment's producer snapshot.
    Reuse { base: i64, spare: SpareFile, snapshot: Vec<u8> },
    /// Write a segment's bytes up to `to`; reserve blocks up to `allocate` first.
    Write { base: i64, to: u64, snapshot: Vec<u8>, pieces: Vec<Piece>, reserved: u64, allocate: u64 },
    /// Everything of a rolled segment is written: cut it behind its last block, sync it, write its index.
    /// It has no index yet if an earlier process began it.
    Seal { base: i64, bytes: u64, index: Option<SegmentIndex> },
    /// The same of one that lies wholly below the log start: sync it, and it may go.
    Sync { base: i64 },
    /// Allocate `from..to` of the active segment for direct writes, and sync its directories if `links`.
    Allocate { base: i64, from: u64, to: u64, links: bool },
    /// Write the index of the active segment's beginning.
    KeepIndex { base: i64, index: SegmentIndex },
    /// The same is due, but what an earlier process wrote has to be scanned first. No flush begins.
    ScanIndex,
}

impl PartitionLog {
    /// Whether [`next_flush`](Self::next_flush) would give something.
    pub fn wants_flush(&self) -> bool {
        if self.flushing || self.deleted.is_some() || self.holds_files_still() {
            return false;
        }
        match self.rolled.front() {
            _ if self.next_to_reuse().is_some() => true,
            Some(front) if front.is_held_by_direct_batches() => false,
            Some(front) => front.written < front.durable || front.written == front.bytes,
            None => {
                (self.active.wants_index && !self.directory.is_paused)
                    || self.wanted_allocation().is_some()
                    || self.active_target() > self.active.written
            }
        }
    }

    /// The segment that takes a spare file next. That precedes the writes and seals of earlier segments, because direct
    /// writes wait for it.
    #[inline]
    pub fn next_to_reuse(&self) -> Option<&OpenSegment> {
        if !self.directory.spares.has_ready() {
            return None;
        }
        self.rolled.iter().chain([&self.active]).find(|segment| segment.needs_file())
    }

    /// The spare file is durably the file of segment `base`.
    pub fn on_reused(&mut self, base: i64, spare: &SpareFile) {
        self.dropped.retain(|segment| segment.base != spare.base);
        let mut open = self.rolled.iter_mut().chain([&mut self.active]);
        let segment = open.find(|s| s.base == base).expect("a segment stays open while it is flushed");
        (segment.allocated, segment.reused_bytes) = (spare.bytes, spare.bytes);
        (segment.direct.is_linked, segment.direct.wanted_allocation) = (true, None);
    }

    /// How far the active segment should be allocated for direct writes. Its first background write creates the file and
    /// the producer snapshot, and only after its first batch is durable.
    fn wanted_allocation(&self) -> Option<u64> {
        self.active
            .direct
            .wanted_allocation
            .filter(|_| self.rolled.is_empty() && self.active.written > 0 && !self.directory.is_paused)
    }

    /// How far the active segment should be written: to the end of its full chunks, or to where a checkpoint
    /// or a move wants it.
    fn active_target(&self) -> u64 {
        let active = &self.active;
        if active.is_held_by_direct_batches() {
            return 0;
        }
        if self.directory.is_paused {
            return active.durable;
        }
        let full = self.tail.full_until(active.base, active.durable);
        let captured = self
            .coverage
            .capture
            .as_ref()
            .filter(|c| c.active.base == active.base)
            .map_or(0, |c| c.active.bytes.min(active.durable));
        full.max(captured)
    }

    /// Bytes in whole blocks that are to be written to the first open segment, of which [`next_flush`](Self::next_flush) gives a
    /// part at a time; none where it would seal or allocate the segment, or write an index.
    pub fn unwritten(&self) -> u64 {
        if self.wanted_allocation().is_some() || self.next_to_reuse().is_some() {
            return 0;
        }
        let (segment, target) = match self.rolled.front() {
            Some(front) => (front, front.durable),
            None => (&self.active, self.active_target()),
        };
        if target > segment.written { block_ceil(target) - block_floor(segment.written) } else { 0 }
    }

    /// Bytes that were appended and are in no segment file yet.
    pub fn pending_bytes(&self) -> u64 {
        let open = self.rolled.iter().chain([&self.active]);
        if self.deleted.is_some() { 0 } else { open.map(|s| s.bytes.saturating_sub(s.written)).sum() }
    }

    /// The next write or seal, one at a time for each partition. A write has `most` bytes at most, whole blocks, and
    /// preallocates at most `step_max` bytes beyond them.
    pub fn next_flush(&mut self, most: u64, step_max: u64) -> Option<FlushStep> {
        assert!(most > 0 && most.is_multiple_of(BLOCK as u64), "a write is cut between blocks");
        if !self.wants_flush() {
            return None;
        }
        self.flushing = true;
        if let Some((base, snapshot)) = self.next_to_reuse().map(|s| (s.base, s.snapshot.clone()))
            && let Some(spare) = self.directory.spares.take_ready()
        {
            return Some(FlushStep::Reuse { base, spare, snapshot });
        }
        if let Some(front) = self.rolled.front()
            && front.written == front.bytes
        {
            if front.end <= self.state.start {
                return Some(FlushStep::Sync { base: front.base });
            }
            let index = (front.indexed_from == 0).then(|| front.index.clone());
            return Some(FlushStep::Seal { base: front.base, bytes: front.bytes, index });
        }
        if let Some(to) = self.wanted_allocation() {
            let OpenSegment { base, allocated, ref direct, .. } = self.active;
            return Some(FlushStep::Allocate { base, from: allocated, to, links: !direct.is_linked });
        }
        let is_open = self.rolled.is_empty();
        let target = if is_open { self.active_target() } else { u64::MAX };
        if target <= self.active.written && is_open {
            let index = self.active.keep_index();
            self.flushing = self.active.indexed_from == 0;
            let base = self.active.base;
            return Some(if self.flushing {
                FlushStep::KeepIndex { base, index }
            } else {
                FlushStep::ScanIndex
            });
        }
        let segment_bytes = self.settings.segment_bytes;
        let segment = self.rolled.front_mut().unwrap_or(&mut self.active);
        let from = block_floor(segment.written);
        let to = target.min(segment.durable).min(from + most);
        assert!(
            to > segment.written && to <= segment.durable,
            "write-ahead: only what is durable in the WAL"
        );
        // One that is closed grows no more: on a disk that is nearly full it can go as long as there is room for its rest.
        let final_bytes = if is_open { segment_bytes } else { segment.bytes };
        let allocate = segment.allocation_for(to, final_bytes, step_max);
        segment.direct.is_written_in_background = true;
        let snapshot = if segment.reused_bytes == 0 { segment.snapshot.clone() } else { Vec::new() };
        let (base, reserved) = (segment.base, segment.allocated);
        let pieces = whole_blocks(self.tail.pieces(base, from, to));
        Some(FlushStep::Write { base, to, snapshot, pieces, reserved, allocate })
    }

    /// A write is done (`true`) or found no room and will be tried again (`false`).
    pub fn write_done(&mut self, base: i64, to: u64, allocated: u64, done: bool) {
        assert!(self.flushing, "a write was out");
        self.flushing = false;
        self.directory.exists |= done;
        let mut open = self.rolled.iter_mut().chain([&mut self.active]);
        // Deleting everything may have dropped the segment meanwhile.
        let Some(segment) = open.find(|s| s.base == base) else { return };
        segment.direct.is_written_in_background = false;
        if done {
            self.directory.has_new_files |= segment.written == 0;
            segment.written = to;
            segment.snapshot = Vec::new();
            segment.allocated = segment.allocated.max(allocated);
        }
    }

    /// A seal is done: the segment is never written again.
    pub fn seal_done(&mut self, base: i64) -> OpenSegment {
        assert!(self.flushing, "a seal was out");
        self.flushing = false;
        let segment = self.rolled.pop_front().expect("it waited for its seal");
        assert_eq!(segment.base, base, "segments are sealed in order");
        self.sealed.push_back(segment.state());
        segment
    }

    /// Adds the index of what an earlier process wrote to the open segment `base`.
    pub fn complete_index(&mut self, base: i64, prefix: SegmentIndex) {
        let mut open = self.rolled.iter_mut().chain([&mut self.active]);
        let segment = open.find(|s| s.base == base).expect("the segment is not sealed");
        if let Some(index) = prefix.continued(&segment.index) {
            (segment.index, segment.indexed_from, segment.wants_index) = (index, 0, true);
        }
    }

    /// Whether everything that the capture names is in the files.
    pub fn capture_is_written(&self) -> bool {
        let Some(capture) = &self.coverage.capture else { return true };
        if self.is_cutting_files() {
            return false;
        }
        if self.active.base == capture.active.base {
            return self.rolled.is_empty() && self.active.written >= capture.active.bytes;
        }
        match self.rolled.iter().position(|s| s.base == capture.active.base) {
            Some(at) => at == 0 && self.rolled[0].written >= capture.active.bytes,
            None => true,
        }
    }
}

/// Cuts pieces of chunks into whole blocks; the last, partly filled one is copied and padded.
fn whole_blocks(pieces: Vec<super::tail::Piece>) -> Vec<Piece> {
    let mut out = Vec::with_capacity(pieces.len() + 1);
    for piece in pieces {
        assert!(piece.position.is_multiple_of(BLOCK as u64), "chunks start on a block");
        let whole = block_floor(piece.slice.len() as u64) as usize;
        if whole > 0 {
            out.push(Piece::Chunk(piece.position, piece.slice.part(0, whole)));
        }
        if whole < piece.slice.len() {
            let mut last = AlignedBuffer::zeroed(BLOCK);
            let rest = &piece.slice.as_bytes()[whole..];
            last[..rest.len()].copy_from_slice(rest);
            out.push(Piece::Padded(piece.position + whole as u64, last));
        }
    }
    out
}
