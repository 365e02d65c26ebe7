//! One partition during offline inspection: which segment files may exist after its frames.

use super::Tail;
use crate::checkpoint::{PartitionState, SegmentState};
use crate::epochs::Epochs;
use crate::layout::SegmentId;
use crate::log_state::{LogState, SegmentChange};
use crate::wal::{Frame, Lsn};
use std::collections::BTreeSet;

/// A partition, as checkpoints and log together say.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Surveyed {
    /// What the checkpoints say; fresh where only the log knows it. Its segments are in their files.
    pub state: PartitionState,
    /// First offset that may be read.
    pub log_start: i64,
    /// Offset after the last record in the log.
    pub end: i64,
    /// Segments that only the log knows: their files may be there, in part.
    pub log_segments: BTreeSet<i64>,
    /// Segments that the log says are gone: their files may still be there.
    pub cut_segments: BTreeSet<i64>,
    /// The high watermark.
    pub high_watermark: i64,
    /// The leader epochs, as of the last frame.
    pub epochs: Epochs,
    /// The batches that follow those of `state`.
    pub tail: Tail,
    /// The end of the rewritten segments in the checkpoints. A later full truncation does not lower it.
    replaced_end: i64,
}

impl Surveyed {
    /// Whether compaction can have left this segment's files behind, given that the log does not list it.
    #[must_use]
    pub fn is_left_by_compaction(&self, id: SegmentId) -> bool {
        id.revision > 0 || id.base < self.replaced_end
    }
}

/// A partition whose frames are being applied.
pub(super) struct Inspected {
    pub log: LogState,
    state: PartitionState,
    pub log_segments: BTreeSet<i64>,
    cut_segments: BTreeSet<i64>,
}

impl Inspected {
    pub fn new(state: PartitionState) -> Inspected {
        Inspected {
            log: LogState::new(&state),
            state,
            log_segments: BTreeSet::new(),
            cut_segments: BTreeSet::new(),
        }
    }

    /// The partition as of the last applied frame.
    pub fn surveyed(&self, tail: Tail) -> Surveyed {
        let (mut state, checkpointed) = (self.state.clone(), self.state.compaction());
        let LogState { compaction, transactions, .. } = &self.log;
        if *compaction != checkpointed || *transactions != state.transactions() {
            // They name files, so they follow truncations.
            state.epochs = PartitionState::encode_epochs(
                &state.decode_epochs(),
                compaction,
                transactions,
                state.has_quorum_durability(),
            );
        }
        Surveyed {
            state,
            replaced_end: checkpointed.rewritten_end,
            log_start: self.log.start,
            end: self.log.end,
            log_segments: self.log_segments.clone(),
            cut_segments: self.cut_segments.clone(),
            high_watermark: self.log.high_watermark,
            epochs: self.log.epochs.clone(),
            tail,
        }
    }

    /// Applies a frame if it continues the log. Returns whether it does.
    pub fn apply(&mut self, lsn: Lsn, frame: &Frame<'_>) -> bool {
        if matches!(*frame, Frame::Truncate { segment, .. } if !self.segments().any(|base| base == segment)) {
            return false;
        }
        match self.log.apply(lsn, frame) {
            Err(_) => return false,
            Ok(SegmentChange::None | SegmentChange::Append { rolls: false, .. } | SegmentChange::Delete) => {}
            Ok(SegmentChange::Roll | SegmentChange::Append { rolls: true, .. }) => {
                self.log_segments.insert(self.log.segment);
            }
            Ok(SegmentChange::Truncate { remove_from, .. }) => self.truncate(remove_from),
        }
        true
    }

    fn segments(&self) -> impl Iterator<Item = i64> {
        self.state.segments.iter().map(|s| s.base).chain(self.log_segments.iter().copied())
    }

    /// Drops what the checkpoints list beyond the new log end.
    fn truncate(&mut self, remove_from: i64) {
        let LogState { segment, position, end, .. } = self.log;
        self.cut_segments
            .extend(self.state.segments.extract_if(.., |s| s.base >= remove_from).map(|s| s.base));
        self.cut_segments.append(&mut self.log_segments.split_off(&remove_from));
        if position == 0 {
            self.log_segments.insert(segment);
        }
        match self.state.segments.last_mut() {
            Some(last) if last.base == segment && last.bytes > position => {
                (last.bytes, last.end) = (position, end)
            }
            Some(_) => {}
            None => self.state.segments.push(SegmentState::empty(end)),
        }
    }
}
