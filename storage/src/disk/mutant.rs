//! Deliberate bugs in the use of [`Disk::sync_topics`](super::Disk::sync_topics), in the reuse of segments, in moves and in
//! reads through the page cache, for the simulator to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A checkpoint of many files syncs one of them instead of the file system.
    CheckpointWithoutBulkSync,
    /// A recovery of many partitions syncs neither their segments nor the file system.
    ReplayWithoutBulkSync,
    /// A spare file takes direct writes before its new name is durable.
    ReuseNotSynced,
    /// A spare file is overwritten although a reader has it open.
    ReusedWhileRead,
    /// Recovery leaves expired records beyond the end of a reused segment.
    StaleTailKept,
    /// A log accepts appends while its move has paused it.
    PausedLogChanges,
    /// A move is ready although the files in its target are not synced.
    ReadyBeforeDurable,
    /// A log changes its shard although its active segment is not synced.
    MovedLogNotSynced,
    /// The shard that a log has left deletes it instead of forgetting it.
    SourceDeletesMovedLog,
    /// A stale page in the page cache is reported as damage.
    StalePageIsDamage,
    /// A truncation leaves the file's last block in the page cache.
    CacheKeptAfterTruncation,
    /// The backlog cache serves segments that compaction has replaced.
    CacheKeptAfterCompaction,
    /// Readers keep the damaged file that a patch has replaced.
    FileKeptAfterPatch,
    /// A step of a truncation ends inside a folio that a socket holds.
    TruncatesInsideFolio,
    /// A pipe returns to the pool with bytes in it.
    UsedPipePooled,
    /// A pipe holds a folio that the next append writes to.
    PipesWrittenFolio,
    /// The truncation of an open segment zeroes a part of a folio that a socket holds.
    TruncatesHeldFolio,
}

crate::mutant_switch!();
