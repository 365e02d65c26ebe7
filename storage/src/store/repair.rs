//! The store's side of a [repair](crate::repair): begins patches, and swaps them in.

use super::jobs::Out;
use super::{PartitionIx, Store};
use crate::job::Work;
use crate::layout;
use crate::repair::{Patch, PatchStatus};
use crate::wal::writer::CommitBuffer;

impl<B: CommitBuffer> Store<B> {
    /// Begins to patch the segment with this offset. Returns `None` until it is sealed, and rolls it for that.
    pub fn begin_patch(&mut self, ix: PartitionIx, offset: i64, shard: usize) -> Option<Patch> {
        if offset >= self.log(ix).active.base {
            self.roll(ix);
        }
        let (segment, _) = self.plan_file_read(ix, offset).filter(|(segment, _)| segment.sealed)?;
        let is_compacted = segment.base < self.compaction_state(ix).truncation_floor();
        // The partition may move to another shard during a step.
        Some(Patch::new(
            segment,
            is_compacted,
            offset,
            format!("{}/{shard}.patch", layout::repair_dir(&self.log(ix).key)),
        ))
    }

    /// Whether the log still has the file that a patch has read. The swap ends that too.
    #[must_use]
    pub fn is_patch_current(&self, ix: PartitionIx, patch: &Patch) -> bool {
        self.is_read_current(ix, &patch.segment) && patch.segment.base >= self.log(ix).first_segment()
    }

    /// Starts to swap a patch in. Returns false while other work uses the log's files.
    pub fn swap_patch(&mut self, ix: PartitionIx, patch: &Patch) -> bool {
        assert!(*patch.status() == PatchStatus::Patched && self.is_patch_current(ix, patch));
        let is_paused = self.is_paused(ix);
        let (volume, log) = self.volume_and_log(ix);
        if is_paused || log.flushing || log.truncation.is_some() || log.cleaning.pass_cuts.is_some() {
            return false;
        }
        (log.flushing, log.damage.is_swapping) = (true, true);
        let (patched, path) = (patch.copy_path.clone(), patch.segment.location.log_path().to_owned());
        volume.jobs.start(Work::SwapPatch { patched, path }, Out::SwapPatch(ix));
        self.moves.restart(&mut self.shard, ix);
        true
    }

    #[must_use]
    pub fn is_swapping(&self, ix: PartitionIx) -> bool {
        self.log(ix).damage.is_swapping
    }
}
