//! Which of a log's frames are in checkpoints, and what the checkpoint in progress has captured. A move changes
//! whose checkpoints those are.

use super::direct::DirectSegment;
use super::gathered::Gathered;
use super::{PartitionLog, encoded};
use crate::checkpoint::{PartitionState, SegmentState};
use crate::disk::{block_ceil, block_floor};
use crate::mutant::{self, Mutant};
use crate::random::SplitMix;
use crate::volume_ix::VolumeIx;
use crate::wal::Lsn;
use std::mem::take;

/// What a checkpoint will say of a partition once the bytes it names are synced.
pub(crate) struct Capture {
    pub lsn: Lsn,
    pub log_start: i64,
    pub high_watermark: i64,
    pub in_memory: bool,
    pub active: SegmentState,
    pub epochs: Vec<u8>,
    pub producers: Vec<u8>,
    /// See [`Cleaning::changes`](super::Cleaning::changes).
    pub cleaning_changes: u64,
}

#[derive(Default)]
pub(crate) struct Coverage {
    /// The first frame that no checkpoint covers.
    pub dirty: Option<Lsn>,
    /// The log's last frame.
    pub last_lsn: Lsn,
    /// The last frame whose batches are durable.
    pub durable_append: Lsn,
    pub capture: Option<Capture>,
    /// The first frame after the capture.
    after_capture: Option<Lsn>,
}

impl Coverage {
    #[inline]
    pub fn on_frame(&mut self, lsn: Lsn) {
        assert!(lsn > self.last_lsn, "LSNs of a partition ascend");
        self.dirty.get_or_insert(lsn);
        if self.capture.is_some() {
            self.after_capture.get_or_insert(lsn);
        }
        self.last_lsn = lsn;
    }

    /// A batch that was captured while it was gathered has got its frame.
    pub fn on_captured_frame(&mut self, lsn: Lsn) {
        assert!(self.after_capture.is_none(), "no frame precedes that of a captured batch");
        self.on_frame(lsn);
        self.after_capture = None;
        self.capture.as_mut().expect("the batch was captured").lsn = lsn;
    }

    /// The first frame that no checkpoint covers once the one in progress is durable.
    pub fn dirty_after_checkpoint(&self) -> Option<Lsn> {
        if self.capture.is_some() { self.after_capture } else { self.dirty }
    }
}

impl PartitionLog {
    /// Remembers what the next checkpoint says of this partition.
    pub fn take_capture(&mut self) {
        assert!(self.coverage.capture.is_none(), "one checkpoint at a time");
        self.coverage.after_capture = None;
        // The target of a move has these files too, and would never remove them.
        if !self.directory.is_paused {
            let no_aborts_below = self.state.start.max(self.state.compaction.clean_offset);
            self.cleaning
                .on_replaced(self.state.transactions.aborted.expire_files(&self.key, no_aborts_below), 0);
        }
        self.active.wants_image = block_floor(self.active.bytes) != self.active.bytes;
        self.coverage.capture = Some(Capture {
            lsn: self.coverage.last_lsn,
            log_start: self.state.start,
            high_watermark: if mutant::on(Mutant::WatermarkNotInCheckpoint) {
                self.state.start
            } else {
                self.state.high_watermark
            },
            in_memory: self.state.in_memory.is_some(),
            active: self.active.state(),
            cleaning_changes: self.cleaning.changes,
            epochs: self.state.encode_epochs(&self.state.compaction),
            producers: encoded(|out| self.state.producers.snapshot(out)),
        });
    }

    /// The checkpoint's entry, once the captured bytes are synced.
    pub fn captured_state(&self) -> Option<PartitionState> {
        let capture = self.coverage.capture.as_ref()?;
        let sealed = self.dropped.iter().chain(&self.sealed);
        let mut segments: Vec<_> = sealed.filter(|s| s.base < capture.active.base).copied().collect();
        segments.push(capture.active);
        Some(PartitionState {
            key: self.key,
            applied: capture.lsn,
            log_start: capture.log_start,
            high_watermark: capture.high_watermark,
            in_memory: capture.in_memory,
            segments,
            epochs: capture.epochs.clone(),
            producers: capture.producers.clone(),
        })
    }

    /// The checkpoint with the captured state is on the disk.
    pub fn capture_is_safe(&mut self) {
        let captured = self.coverage.capture.take().map(|capture| capture.active);
        if let Some(captured) = captured.filter(|captured| captured.base == self.active.base) {
            self.active.note_checkpoint(captured.bytes, self.settings.segment_bytes);
        }
        self.coverage.dirty = self.coverage.after_capture.take();
    }

    /// The checkpoint entry for a copy of this log, which is written out. `applied` is an LSN of the copy's volume.
    pub fn copied_state(&self, applied: Lsn) -> PartitionState {
        assert!(self.rolled.is_empty(), "all segments but the last are sealed");
        let state = &self.state;
        let mut compaction = state.compaction.clone();
        compaction.revisions.retain(|base, _| *base >= self.first_segment());
        PartitionState {
            key: self.key,
            applied,
            log_start: state.start,
            high_watermark: state.high_watermark,
            in_memory: state.in_memory.is_some(),
            segments: self.sealed.iter().copied().chain([self.active.state()]).collect(),
            epochs: state.encode_epochs(&compaction),
            producers: encoded(|out| state.producers.snapshot(out)),
        }
    }

    /// The checkpoint entry for this log itself, which is written out.
    pub fn closed_state(&self) -> PartitionState {
        let mut state = self.copied_state(self.coverage.last_lsn);
        state.segments.splice(..0, self.dropped.iter().copied());
        PartitionState { epochs: self.state.encode_epochs(&self.state.compaction), ..state }
    }

    /// Continues the log in its `copy`, which a checkpoint of `target` holds. Returns a log that stands for the files and the
    /// frames in the old volume.
    pub fn switch_volume(&mut self, target: VolumeIx, copy: &PartitionState) -> PartitionLog {
        assert!(*copy.active() == self.active.state() && !self.flushing, "a paused log equals its copy");
        let mut old = PartitionLog::new(self.directory.volume, copy, self.settings, SplitMix::new(0));
        (old.coverage, old.cleaning) = (take(&mut self.coverage), take(&mut self.cleaning));
        (old.dropped, old.damage) = (take(&mut self.dropped), take(&mut self.damage));
        (old.direct, old.queues.checkpoint) = (take(&mut self.direct), take(&mut self.queues.checkpoint));
        self.queues.flush = false;
        self.direct.gathered = Gathered { is_exempt: self.direct.gathered.is_exempt, ..Gathered::default() };
        self.coverage.last_lsn = copy.applied;
        self.state.in_memory = copy.in_memory.then_some(0);
        self.state.quorum = copy.has_quorum_durability().then_some(0);
        self.state.compaction = copy.compaction();
        self.cuts += 1;

        let directory = &mut self.directory;
        (directory.volume, directory.cuts_at_arrival) = (target, self.cuts);
        (directory.exists, directory.is_durable, directory.has_new_files) = (true, true, false);
        directory.spares.clear();

        let active = &mut self.active;
        (active.synced, active.allocated, active.reused_bytes) = (active.bytes, block_ceil(active.bytes), 0);
        active.wants_image = block_floor(active.bytes) != active.bytes;
        active.direct = DirectSegment::default();
        old
    }
}
