//! Deliberate bugs in direct writes and in reading the WAL, for the simulator and the power-cut rig to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A direct write is not synced.
    DirectWriteNotSynced,
    /// A commit counts as durable without its direct writes.
    CommitBeforeDirectWrite,
    /// Recovery trusts direct batches that no commit states as durable.
    DirectBatchesUnchecked,
    /// A direct write starts while a background write to its segment is in progress.
    DirectBesideBackgroundWrite,
    /// A background write starts while its segment has direct batches that are not durable.
    BackgroundBesideDirectWrite,
    /// A direct write replaces a checkpointed block before the block's image is durable.
    DirectBeforeImage,
    /// Batches go direct before a checkpoint covers the partition's last truncation.
    DirectAfterTruncation,
    /// Batches go direct before the directory entry of their segment is synced.
    DirectIntoUnsyncedFile,
    /// Batches go direct beyond the allocated blocks.
    DirectBeyondAllocation,
    /// Replay pads a block with zeros before it has seen the partition's last frame.
    ReplayPadsEarly,
    /// A full WAL does not grow for the direct batches that a checkpoint or a truncation waits for.
    NoRoomForDirectFrames,
    /// Recovery skips files whose frames are durable, whether or not a checkpoint covers them.
    SkipsDurableFiles,
    /// Recovery skips files by the first LSN in a later file's header, which is only a lower bound.
    SkipsByFileHeader,
    /// Recovery checks only the first batch of a direct frame.
    OnlyFirstBatchChecked,
    /// A marker is gathered like any batch, so a direct frame can hold only its header.
    MarkerGathered,
    /// A frame overtakes the gathered batches of its partition.
    FrameOvertakesGathered,
    /// A segment rolls while it has gathered batches.
    GatheredAcrossRoll,
    /// A run is written directly although it crosses no block boundary.
    RunWithinBlock,
    /// A checkpoint that has captured gathered batches does not cover their frames.
    CaptureBeforeItsFrames,
    /// A run passes the end that a checkpoint has captured without a block image.
    NoImageBehindGathered,
    /// A full WAL does not grow for the gathered batches that a checkpoint waits for.
    NoRoomForGathered,
}

crate::mutant_switch!();
