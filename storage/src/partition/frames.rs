//! The one place where a log writes a frame.
//!
//! Recovery replays frames in order, so no frame may overtake the log's [gathered] batches.
//! [`PartitionLog::log_frame`] has them written first. [`PartitionLog::may_overtake`] has the only exceptions.

use super::{PartitionLog, gathered};
use crate::disk::block_floor;
use crate::mutant::{self, Mutant};
use crate::wal::writer::{CommitBuffer, WalWriter};
use crate::wal::{Frame, Lsn, mutant as wal_mutant};

/// Where one log's frames go: its volume.
pub(crate) trait FrameSink {
    type Buffer: CommitBuffer;

    fn wal(&mut self) -> &mut WalWriter<Self::Buffer>;

    /// Gives all gathered batches of the log their frames.
    fn write_gathered(&mut self, log: &mut PartitionLog);
}

impl PartitionLog {
    /// Applies a frame to the state and appends it to the WAL. The caller updates the segments.
    pub fn log_frame(&mut self, sink: &mut impl FrameSink, frame: &Frame<'_>) -> Lsn {
        self.log_frame_for(sink, frame, 0)
    }

    /// As [`log_frame`](Self::log_frame), for a frame that stands for `direct_bytes` in the segment.
    #[inline]
    pub(super) fn log_frame_for(
        &mut self,
        sink: &mut impl FrameSink,
        frame: &Frame<'_>,
        direct_bytes: u64,
    ) -> Lsn {
        if self.direct.gathered.bytes > 0 && !self.may_overtake(frame) {
            sink.write_gathered(self);
        }
        self.write_frame(sink.wal(), frame, direct_bytes)
    }

    /// Whether a frame says nothing about the gathered batches. A [block image](Self::log_block_image) never does.
    fn may_overtake(&self, frame: &Frame<'_>) -> bool {
        match *frame {
            // A checkpoint that has captured batches covers every frame before theirs, and would lose this one.
            Frame::HighWatermark { offset } => offset <= self.durable_end && !gathered::is_captured(self),
            _ => wal_mutant::on(wal_mutant::Mutant::FrameOvertakesGathered),
        }
    }

    /// Logs the bytes of the block that the next batch's frame will cause to be written again, if they are wanted. They
    /// precede the gathered batches.
    pub(super) fn log_block_image<B: CommitBuffer>(&mut self, wal: &mut WalWriter<B>) {
        if !std::mem::take(&mut self.active.wants_image) || mutant::on(Mutant::NoBlockImage) {
            return;
        }
        let (segment, end) = (self.active.base, self.active.bytes - self.direct.gathered.bytes);
        let bytes = self.tail.block_before(segment, end);
        let frame = Frame::BlockImage { segment, position: block_floor(end), bytes: &bytes };
        self.active.direct.image_lsn = self.write_frame(wal, &frame, 0);
    }

    fn write_frame<B: CommitBuffer>(
        &mut self,
        wal: &mut WalWriter<B>,
        frame: &Frame<'_>,
        direct_bytes: u64,
    ) -> Lsn {
        assert!(!self.rejects_changes(), "a paused log does not change");
        if let Err(rule) = self.state.apply(wal.next_lsn(), frame) {
            panic!("{}: a new frame breaks the rule that {rule}", self.key);
        }
        if is_left_out_by_mutant(frame) {
            return self.coverage.last_lsn;
        }
        let lsn = wal.append_frame(&self.key, frame, direct_bytes);
        self.coverage.on_frame(lsn);
        lsn
    }
}

/// Deliberate bugs: a frame takes effect in memory but never reaches the WAL.
fn is_left_out_by_mutant(frame: &Frame<'_>) -> bool {
    match frame {
        Frame::Roll { .. } => mutant::on(Mutant::UnloggedRoll),
        Frame::EpochStart { .. } => mutant::on(Mutant::UnloggedEpochStart),
        _ => false,
    }
}
