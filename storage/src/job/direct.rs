//! The jobs of direct writes.

use super::{Files, Job, Work};
use crate::chunk::ChunkSlice;
use crate::disk::{Disk, File, sync_failed};
use crate::wal::mutant::{self, Mutant};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// A direct write that the caller submits itself instead of running its job.
pub struct DirectWrite<'a> {
    pub file: Arc<dyn File>,
    pub path: &'a str,
    pub position: u64,
    pub parts: &'a [ChunkSlice],
}

impl DirectWrite<'_> {
    /// The flags for pwritev2(2).
    #[must_use]
    pub fn flags(&self) -> i32 {
        if mutant::on(Mutant::DirectWriteNotSynced) { 0 } else { libc::RWF_DSYNC }
    }
}

impl Job {
    /// The job as a direct write, if it is one and its segment is open. Never blocks.
    #[must_use]
    pub fn as_direct_write(&self, files: &Files) -> Option<DirectWrite<'_>> {
        let Work::WriteDirect { path, position, parts } = &self.0 else { return None };
        Some(DirectWrite { file: files.try_get(path)?, path, position: *position, parts })
    }
}

/// Writes and syncs allocated blocks. Every error is fatal, as for a commit: a retry would hold up the whole WAL.
pub(super) fn write(
    disk: &dyn Disk,
    files: &Files,
    path: &str,
    position: u64,
    parts: &[ChunkSlice],
) -> io::Result<()> {
    let fatal = |error| io::Error::other(format!("{path} at byte {position}: {error}"));
    let file = files.get(disk, path).map_err(fatal)?;
    let parts: Vec<_> = parts.iter().map(ChunkSlice::as_bytes).collect();
    if mutant::on(Mutant::DirectWriteNotSynced) {
        return file.write_parts_at(position, &parts).map_err(fatal);
    }
    file.write_synced_at(position, &parts).map_err(fatal)
}

/// The allocation itself is not synced: the sync of each direct write covers the blocks that it uses.
pub(super) fn allocate(
    disk: &dyn Disk,
    files: &Files,
    path: &str,
    blocks: Range<u64>,
    dirs: &[String],
) -> io::Result<()> {
    if !blocks.is_empty() {
        files.get(disk, path)?.allocate(blocks.start, blocks.end)?;
    }
    if mutant::on(Mutant::DirectIntoUnsyncedFile) {
        return Ok(());
    }
    dirs.iter().try_for_each(|dir| disk.sync_dir(dir).map_err(sync_failed))
}
