//! The blocking parts of a truncation, done on helper threads: finding the place to cut at, and cutting the files.

mod search;

use crate::chunk::AlignedBuffer;
use crate::disk::mutant as disk_mutant;
use crate::disk::{
    BLOCK, Disk, Open, beside, block_ceil, cut_to_blocks, evict_folio, is_damage, is_full, make_dirs_durably,
    parent, sync_failed,
};
use crate::job::{Files, Output, remove_if_there, unless_gone};
use crate::mutant::{self, Mutant};
use crate::repair::mutant as repair_mutant;
pub use search::CutPoint;
pub(crate) use search::{Before, Indexed, Rebuild, Search, find};
use std::io;

/// Bytes of a segment that are copied at once.
const COPY_BYTES: usize = 1 << 20;

/// Files to be cut and removed.
#[derive(Clone)]
pub(crate) struct CutFiles {
    /// The partition's folder.
    pub dir: String,
    /// How often the log was cut, this time included.
    pub cuts: u64,
    /// The segment that is kept in part, and is not shorter anyway.
    pub keep: Option<Keep>,
    /// Everything of the segments that go.
    pub remove: Vec<String>,
    /// One of those is damaged, and is kept under another name.
    pub aside: Option<Aside>,
}

/// A damaged segment that is kept to be looked at.
#[derive(Clone)]
pub(crate) struct Aside {
    pub log: String,
    pub to: String,
    /// The directory that receives the other segments.
    pub others: String,
}

#[derive(Clone)]
pub(crate) struct Keep {
    pub log: String,
    pub bytes: u64,
    /// A sealed file is never changed: a new one takes its place.
    pub is_sealed: bool,
}

/// Cuts and removes files, durably. May be repeated. Where what is kept of a sealed segment cannot be copied, its file
/// stays as it is: that is [`Output::Damaged`] or [`Output::Uncut`].
///
/// # Errors
/// What the disk says to writing and syncing.
pub(crate) fn cut(disk: &dyn Disk, files: &Files, cut: &CutFiles) -> io::Result<Output> {
    let mut output = Output::Done;
    if let Some(Keep { log, bytes, is_sealed }) = &cut.keep {
        if *is_sealed && !mutant::on(Mutant::TruncateInPlace) {
            output = copy_beside(disk, log, *bytes)?;
        } else {
            let file = files.get(disk, log)?;
            evict_folio(&*file, block_ceil(*bytes))?;
            cut_to_blocks(&*file, *bytes)?;
            file.sync().map_err(sync_failed)?;
            if !disk_mutant::on(disk_mutant::Mutant::CacheKeptAfterTruncation) {
                // The last block still has the removed records.
                file.drop_cache();
            }
        }
        files.forget(log);
    }
    if let Some(aside) = &cut.aside {
        files.forget(&aside.log);
        match set_aside(disk, aside) {
            // It is only to be looked at: there is no room for that.
            Err(e) if is_full(&e) => {}
            result => result?,
        }
        if !repair_mutant::on(repair_mutant::Mutant::TruncatedNotKept) {
            // The directory is gone if the topic was deleted.
            unless_gone(keep_segments(disk, &cut.remove, &aside.others))?;
        }
    }
    for path in &cut.remove {
        files.forget(path);
        remove_if_there(disk, path)?;
    }
    unless_gone(disk.sync_dir(&cut.dir)).map_err(sync_failed)?;
    Ok(output)
}

/// Moves a damaged segment away, unless one of its partition is kept already: a dying disk has many, and room for few.
fn set_aside(disk: &dyn Disk, Aside { log, to, .. }: &Aside) -> io::Result<()> {
    let dir = parent(to);
    make_dirs_durably(disk, dir)?;
    if disk.list(dir)?.is_empty() {
        unless_gone(disk.rename(log, to))?;
        disk.sync_dir(dir).map_err(sync_failed)?;
    }
    Ok(())
}

/// Moves the segments among `paths` into a directory. Those of an earlier truncation stay: they may hold more.
fn keep_segments(disk: &dyn Disk, paths: &[String], dir: &str) -> io::Result<()> {
    make_dirs_durably(disk, dir)?;
    let earlier = disk.list(dir)?.len();
    for path in paths.iter().filter(|path| path.ends_with(".log")) {
        unless_gone(disk.rename(path, &format!("{dir}{}.{earlier}", &path[parent(path).len()..])))?;
    }
    disk.sync_dir(dir).map_err(sync_failed)
}

/// Puts a file with the first `bytes` bytes of a segment in the segment's place: a read in progress keeps the old
/// one.
fn copy_beside(disk: &dyn Disk, path: &str, bytes: u64) -> io::Result<Output> {
    let beside = beside(path);
    let copied = copy(disk, path, &beside, bytes);
    if !matches!(copied, Ok(Output::Done)) {
        // Where there is no room, half a copy does not take what is left of it.
        let _ = disk.remove_file(&beside);
    }
    match copied {
        // To wait for room could be for ever: what would make some, the segments that go and the next checkpoint, waits
        // for this.
        Err(e) if is_full(&e) => Ok(Output::Uncut(format!(
            "{path} was not shortened: no disk space to copy its first {bytes} bytes: {e}"
        ))),
        copied => copied,
    }
}

/// Copies, and puts the copy in place. What cannot be read is damage.
fn copy(disk: &dyn Disk, path: &str, beside: &str, bytes: u64) -> io::Result<Output> {
    let damaged =
        |at: u64, e: &dyn std::fmt::Display| Ok(Output::Damaged(format!("{path} at byte {at}: {e}")));
    let from = match disk.open(path, Open::ReadDirect) {
        Ok(from) => from,
        Err(e) if !is_damage(&e) => return Err(e),
        Err(e) => return damaged(0, &e),
    };
    let to = disk.open(beside, Open::Direct)?;
    to.set_len(0)?;
    // Before anything is written: others need the room that is left.
    to.allocate(0, block_ceil(bytes))?;
    let mut buffer = AlignedBuffer::zeroed(COPY_BYTES.min(block_ceil(bytes) as usize));
    let mut at = 0;
    while at < bytes {
        let len = (bytes - at).min(buffer.len() as u64) as usize;
        match from.read_at(at, &mut buffer) {
            Ok(read) if read >= len => {}
            Ok(_) => return damaged(at, &format!("the sealed segment is shorter than {bytes} bytes")),
            Err(e) if !is_damage(&e) => return Err(e),
            Err(e) => return damaged(at, &e),
        }
        let whole = block_ceil(len as u64) as usize;
        buffer[len..whole].fill(0);
        to.write_at(at, &buffer[..whole])?;
        at += len as u64;
    }
    assert!(buffer.len().is_multiple_of(BLOCK), "pieces are whole blocks");
    to.sync().map_err(sync_failed)?;
    disk.rename(beside, path)?;
    Ok(Output::Done)
}

#[cfg(test)]
mod tests;
