//! Which of a log's bytes the target of a move has, and which are copied next.
//!
//! Segments are copied in order. The written whole blocks of an open segment never change, so the copy follows the producer
//! into the active segment, and no roll is needed.

use crate::PartitionKey;
use crate::batch::Verifier;
use crate::disk::{block_ceil, block_floor};
use crate::job::moving::Part;
use crate::layout::{self, SegmentId};
use crate::partition::{OpenSegment, PartitionLog};
use crate::transactions::AbortedFile;
use std::collections::VecDeque;
use std::ops::Range;

/// The most records that one job reads or writes.
pub const PIECE_BYTES: u64 = 1 << 20;
/// Fewer bytes of an open segment are left for the pause.
const PIECE_BYTES_MIN: u64 = 64 << 10;
/// A copy that has reached the end of the files counts as caught up until it is this far behind.
const LAG_BYTES_MAX: u64 = 4 << 20;
/// The most files that one job removes: those of one segment.
const REMOVED_FILES_MAX: usize = 5;

/// What one read and one write copy.
pub(super) enum Piece {
    Aborted(AbortedFile),
    Segment { id: SegmentId, range: Range<u64>, reaches: Reach },
}

/// Where a piece of a segment ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Middle,
    /// At the last written block of a segment that still grows.
    Written,
    /// At the segment's end, which has this offset. The piece includes the side files.
    End(i64),
}

impl Piece {
    pub fn record_bytes(&self) -> u64 {
        match self {
            Piece::Aborted(_) => 0,
            Piece::Segment { range, .. } => range.end - range.start,
        }
    }

    /// Whether the log no longer has its file. What a read has returned is then meaningless.
    pub fn is_expired(&self, log: &PartitionLog) -> bool {
        match self {
            Piece::Aborted(file) => !log.state.transactions.aborted.files().contains(file),
            Piece::Segment { id, .. } => id.base < log.first_segment(),
        }
    }

    pub fn parts(&self, key: &PartitionKey, copier: &Copier) -> Vec<(String, Part)> {
        let (id, range, is_last) = match self {
            Piece::Aborted(file) => return vec![(file.path(key), Part::Aborted)],
            Piece::Segment { id, range, reaches } => (id, range.clone(), matches!(reaches, Reach::End(_))),
        };
        let earlier = copier.verifier.clone().filter(|_| range.start > 0);
        let verifier = Box::new(earlier.unwrap_or_else(|| Verifier::new(id.base)));
        let mut parts = vec![(id.log_file(key), Part::Records { range, is_last, verifier })];
        if is_last {
            parts.push((id.index_file(key), Part::Index));
            parts.extend((id.revision == 0).then(|| (layout::snapshot_file(key, id.base), Part::Snapshot)));
        }
        parts
    }
}

#[derive(Default)]
pub(super) struct Copier {
    /// The segments that have files in the target, oldest first.
    segments: VecDeque<SegmentId>,
    aborted: VecDeque<AbortedFile>,
    /// Files in the target that the log no longer has.
    stale: Vec<String>,
    /// The base offset of the segment that is being copied, and the copied bytes of it.
    base: i64,
    position: u64,
    /// It has seen those bytes.
    verifier: Option<Verifier>,
    /// The last piece took all that was written.
    has_reached_end: bool,
}

impl Copier {
    /// Gives up everything that was copied.
    pub fn restart(&mut self, key: &PartitionKey) {
        let Copier { segments, aborted, mut stale, .. } = std::mem::take(self);
        stale.extend(segments.iter().flat_map(|id| id.files(key)));
        stale.extend(aborted.iter().map(|file| file.path(key)));
        self.stale = stale;
    }

    /// Follows retention. Returns files to remove from the target: nothing is copied until there are none.
    pub fn take_stale(&mut self, log: &PartitionLog) -> Vec<String> {
        let (first, first_aborted) = (log.first_segment(), log.state.transactions.aborted.files().first());
        while let Some(id) = self.segments.pop_front_if(|id| id.base < first) {
            self.stale.extend(id.files(&log.key));
        }
        while let Some(file) = self.aborted.pop_front_if(|file| Some(&*file) != first_aborted) {
            self.stale.push(file.path(&log.key));
        }
        if self.base < first {
            (self.base, self.position, self.has_reached_end) = (first, 0, false);
        }
        self.stale.split_off(self.stale.len().saturating_sub(REMOVED_FILES_MAX))
    }

    /// The next piece, of about `budget` bytes at most. `is_final` is true once the log is paused and written out: `None`
    /// then means that everything is copied. Before, it means that the copy has caught up.
    pub fn next_piece(&self, log: &PartitionLog, budget: u64, is_final: bool) -> Option<Piece> {
        if let Some(file) = log.state.transactions.aborted.files().get(self.aborted.len()) {
            return Some(Piece::Aborted(*file));
        }
        let open = log.rolled.front().unwrap_or(&log.active);
        let (available, reaches) = match log.sealed.get(log.sealed.partition_point(|s| s.base < self.base)) {
            Some(sealed) => (sealed.bytes, Reach::End(sealed.end)),
            None if is_final && self.base == open.end => return None,
            None if is_final => (open.bytes, Reach::End(open.end)),
            None => (block_floor(open.written), Reach::Written),
        };
        let may_lag = self.has_reached_end && !log.directory.is_paused;
        if reaches == Reach::Written
            && available < self.position + if may_lag { LAG_BYTES_MAX } else { PIECE_BYTES_MIN }
        {
            return None;
        }
        let end = available.min(self.position + block_ceil(budget.min(PIECE_BYTES)));
        let reaches = if end < available { Reach::Middle } else { reaches };
        Some(Piece::Segment {
            id: log.state.compaction.segment(self.base),
            range: self.position..end,
            reaches,
        })
    }

    /// The write of a piece begins.
    pub fn advance(&mut self, piece: &Piece, verifier: Option<&Verifier>) {
        match *piece {
            Piece::Aborted(file) => self.aborted.push_back(file),
            Piece::Segment { id, ref range, reaches } => {
                assert_eq!((id.base, range.start), (self.base, self.position), "pieces leave no gap");
                if range.start == 0 {
                    self.segments.push_back(id);
                }
                self.verifier = verifier.cloned();
                self.has_reached_end = reaches == Reach::Written;
                (self.base, self.position) =
                    if let Reach::End(end) = reaches { (end, 0) } else { (id.base, range.end) };
            }
        }
    }

    /// The copied bytes of the log, and the offset that they reach. Within a segment that is an estimate.
    pub fn progress(&self, log: &PartitionLog) -> (u64, i64) {
        let open = log.rolled.iter().chain([&log.active]).map(OpenSegment::state);
        let (mut bytes, mut offset) = (0, log.state.start);
        for segment in log.sealed.iter().copied().chain(open).take_while(|s| s.base <= self.base) {
            let copied = if segment.base < self.base { segment.bytes } else { self.position };
            let records = i128::from(segment.end - segment.base) * i128::from(copied)
                / i128::from(segment.bytes.max(1));
            bytes += copied;
            offset = offset.max(segment.base + records as i64);
        }
        (bytes, offset)
    }
}
