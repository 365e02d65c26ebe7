//! The jobs that turn an expired segment into a spare file, and that into a new segment.

use super::{First, Output, remove_if_there};
use crate::disk::mutant::{self, Mutant};
use crate::disk::{Disk, Open, parent, replace_file, sync_failed};
use std::io;

/// After the rename no further reader can open the file. If it fails, the segment is removed.
pub(super) fn keep(disk: &dyn Disk, log: &str, spare: &str, remove: &[String]) -> io::Result<()> {
    disk.rename(log, spare).or_else(|_| remove_if_there(disk, log))?;
    remove.iter().try_for_each(|path| remove_if_there(disk, path))
}

/// Each direct write would otherwise have to invalidate the pages in its range.
pub(super) fn drop_cache(disk: &dyn Disk, path: &str) {
    if let Ok(file) = disk.open(path, Open::Read) {
        file.drop_cache();
    }
}

/// Returns [`Output::Done`] if the spare file has become the segment at `path`.
pub(super) fn take(
    disk: &dyn Disk,
    spare: String,
    bytes: u64,
    path: &str,
    first: Option<First>,
) -> io::Result<Output> {
    // A write that found the disk full may have created the segment, and its handle is cached.
    let is_new = disk.open(path, Open::Read).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    if !is_new || !is_reusable(disk, &spare, bytes).unwrap_or(false) {
        return Ok(Output::Names(vec![spare]));
    }
    if let Some(First { path, bytes }) = first {
        replace_file(disk, &path, &bytes)?;
    }
    disk.rename(&spare, path)?;
    if !mutant::on(Mutant::ReuseNotSynced) {
        disk.sync_dir(parent(path)).map_err(sync_failed)?;
    }
    Ok(Output::Done)
}

/// A read may still use the file, and a backup may have linked it. A killed process's write also holds the file open
/// until it has completed.
fn is_reusable(disk: &dyn Disk, spare: &str, bytes: u64) -> io::Result<bool> {
    let is_exclusive = disk.is_exclusive(spare)? || mutant::on(Mutant::ReusedWhileRead);
    Ok(is_exclusive && disk.open(spare, Open::Read)?.size()? == bytes)
}
