//! Removes the files that an interrupted pass left behind: outputs that no checkpoint names, and replaced inputs.

use crate::PartitionKey;
use crate::checkpoint::PartitionState;
use crate::disk::{Disk, sync_failed};
use crate::job::remove_if_there;
use crate::layout::{self, SegmentId};
use std::io;

/// Durably removes all files of the partition's segments that `selects` accepts.
pub(crate) fn remove_segments(
    disk: &dyn Disk,
    key: &PartitionKey,
    selects: impl Fn(SegmentId) -> bool,
) -> io::Result<()> {
    let dir = layout::partition_dir(key);
    let mut entries = match disk.list(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    entries.retain(|entry| !entry.is_dir && SegmentId::parse(&entry.name).is_some_and(|(id, _)| selects(id)));
    entries.iter().try_for_each(|entry| remove_if_there(disk, &format!("{dir}/{}", entry.name)))?;
    if entries.is_empty() { Ok(()) } else { disk.sync_dir(&dir).map_err(sync_failed) }
}

/// Sweeps a recovered partition. One that was never compacted costs no I/O.
pub(crate) fn after_recovery(disk: &dyn Disk, state: &PartitionState) -> io::Result<()> {
    let compaction = state.compaction();
    if !compaction.is_used() {
        return Ok(());
    }
    let is_listed = |id: SegmentId| {
        compaction.segment(id.base) == id && state.segments.binary_search_by_key(&id.base, |s| s.base).is_ok()
    };
    remove_segments(disk, &state.key, |id| {
        !is_listed(id) && (id.revision > 0 || id.base < compaction.rewritten_end)
    })
}
