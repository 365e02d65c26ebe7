//! The seam to the file system. Everything that storage does to files outside the hot WAL write goes through
//! [`Disk`], so that a test can put a faulty or simulated disk beneath it.
//!
//! All calls block and are made on helper threads or before the shards start, never on a shard's thread.
//! Paths are relative to the data folder, with `/` between their parts.

#[cfg(test)]
pub(crate) mod faulty;
mod file_system;
mod mapping;
pub mod mutant;
mod parallel;
mod real;
pub(crate) mod splice;

use crate::chunk::AlignedBuffer;
use crate::mutant::Mutant;
use std::any::Any;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

pub(crate) use parallel::in_parallel;
pub use real::{RealDisk, open_direct};

/// The unit of direct I/O: positions, lengths and memory of direct writes are multiples of it.
pub const BLOCK: usize = 4096;

/// Rounds down to a whole block.
#[must_use]
pub const fn block_floor(position: u64) -> u64 {
    position & !(BLOCK as u64 - 1)
}

/// Rounds up to a whole block.
#[must_use]
pub const fn block_ceil(position: u64) -> u64 {
    block_floor(position + BLOCK as u64 - 1)
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Existing file, read through the page cache.
    Read,
    /// Existing file, read around the page cache: positions, lengths and memory in whole blocks.
    ReadDirect,
    /// Read and write around the page cache, created if absent: positions, lengths and memory in whole blocks.
    Direct,
    /// Written through the page cache, created if absent, cut to nothing first. For small files.
    Replace,
}

/// One entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name, without the folder.
    pub name: String,
    /// Whether it is a folder.
    pub is_dir: bool,
}

/// A queue of references to pages of files. Its calls never wait, and return the bytes that they have removed.
pub trait Pipe: Any + Send + Sync {
    /// Moves up to `len` bytes to a non-blocking socket.
    ///
    /// # Errors
    /// The socket's error.
    fn send(&mut self, socket: BorrowedFd<'_>, len: usize) -> io::Result<usize>;
    /// Drops up to `len` bytes.
    ///
    /// # Errors
    /// If the pipe is empty.
    fn discard(&mut self, len: usize) -> io::Result<usize>;
}

/// An open file.
pub trait File: Send + Sync {
    /// Reads until `buffer` is full or the file ends; returns the bytes read.
    ///
    /// # Errors
    /// What the disk says.
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `bytes`.
    ///
    /// # Errors
    /// What the disk says; `StorageFull` when there is no room, after which nothing may be assumed of the range.
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes all of `parts`, one after the other, with as few requests to the disk as possible.
    ///
    /// # Errors
    /// As for [`File::write_at`].
    fn write_parts_at(&self, mut position: u64, parts: &[&[u8]]) -> io::Result<()> {
        for part in parts {
            self.write_at(position, part)?;
            position += part.len() as u64;
        }
        Ok(())
    }
    /// Writes `parts` durably, as with `O_DSYNC`. Earlier writes to the file may stay volatile.
    ///
    /// # Errors
    /// As for [`File::write_at`] and [`File::sync`].
    fn write_synced_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_parts_at(position, parts)?;
        self.sync()
    }
    /// The descriptor, if writes may bypass this value. It stays open for as long as the value lives.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }
    /// Reserves blocks from `from` to `to` without changing the file's length.
    ///
    /// # Errors
    /// `StorageFull` when there is no room.
    fn allocate(&self, from: u64, to: u64) -> io::Result<()>;
    /// Cuts or extends the file.
    ///
    /// # Errors
    /// What the disk says.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// The file's length in bytes.
    ///
    /// # Errors
    /// What the disk says.
    fn size(&self) -> io::Result<u64>;
    /// Makes the file's bytes and length durable.
    ///
    /// # Errors
    /// What the disk says. A failed sync leaves the state on disk unknown: it is fatal, never retried.
    fn sync(&self) -> io::Result<()>;
    /// Drops the file's clean pages from the page cache, unless others use them. This is only a hint.
    fn drop_cache(&self) {}
    /// Makes reads through the page cache fetch only their own range from the drive.
    fn disable_read_ahead(&self) {}
    /// How many of `len` bytes at `position` are in the page cache, up to the first that is not. Starts no I/O.
    fn cached_bytes(&self, _position: u64, _len: u64) -> u64 {
        0
    }
    /// Reads a range into the page cache, and waits for it.
    ///
    /// # Errors
    /// As for [`File::read_at`].
    fn load(&self, _position: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Adds up to `len` bytes of a segment to one of its disk's pipes, and returns their number.
    ///
    /// # Errors
    /// As for [`File::read_at`]; `Unsupported` if a later write could change the bytes in the pipe.
    fn splice_to(&self, _position: u64, _len: usize, _pipe: &mut dyn Pipe) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// A range of the file's mapping. Pipes must hold it for as long as it is used.
    ///
    /// # Errors
    /// If the range has not been spliced.
    fn map(&self, _position: u64, _len: usize) -> io::Result<Box<dyn AsRef<[u8]> + '_>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A file system, rooted at the data folder.
pub trait Disk: Send + Sync + 'static {
    /// Opens a file.
    ///
    /// # Errors
    /// `NotFound` and what else the disk says.
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>>;
    /// Lists a folder, sorted by name.
    ///
    /// # Errors
    /// `NotFound` where there is none.
    fn list(&self, dir: &str) -> io::Result<Vec<Entry>>;
    /// Makes a folder and those above it. Not durable before [`Disk::sync_dir`] of each folder above it.
    ///
    /// # Errors
    /// What the disk says.
    fn make_dirs(&self, dir: &str) -> io::Result<()>;
    /// Makes a folder's entries durable. The data folder itself is `""`.
    ///
    /// # Errors
    /// What the disk says.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Renames, replacing what is there.
    ///
    /// # Errors
    /// What the disk says.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// `NotFound` where there is none.
    fn remove_file(&self, path: &str) -> io::Result<()>;
    /// Removes an empty folder.
    ///
    /// # Errors
    /// What the disk says, for instance that it is not empty.
    fn remove_dir(&self, dir: &str) -> io::Result<()>;
    /// Bytes that may still be written to the file system.
    ///
    /// # Errors
    /// What the disk says.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Whether a file has no other hard link, and no descriptor or mapping in any process, the caller's included.
    /// False if the file system cannot tell.
    ///
    /// # Errors
    /// `NotFound` and other I/O errors.
    fn is_exclusive(&self, _path: &str) -> io::Result<bool> {
        Ok(false)
    }
    /// The number of segment files from which one [`Disk::sync_topics`] is cheaper than a sync of each. `None` if this disk
    /// has no such call.
    fn bulk_sync_files_min(&self) -> Option<usize> {
        None
    }
    /// Makes all files and directories in `topics/` durable. `segment` is any one of those files.
    ///
    /// # Errors
    /// As for [`File::sync`]; `Unsupported` without a [`Disk::bulk_sync_files_min`].
    fn sync_topics(&self, _segment: &dyn File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Creates a pipe with room for `bytes` in whole pages.
    ///
    /// # Errors
    /// If the process is at one of the kernel's limits.
    fn pipe(&self, _bytes: usize) -> io::Result<Box<dyn Pipe>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// How many threads recovery may use on this disk. With one, the order of its operations is deterministic.
    fn parallelism(&self) -> usize {
        1
    }
}

/// Whether an error says that the disk is full.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// What a failed sync says. It leaves the state on disk unknown, whatever its reason: a disk that is found full only
/// then may have dropped what it had taken. So it is never "full, try again", and every sync of a file or folder whose
/// caller would try again goes through this.
#[must_use]
pub fn sync_failed(error: io::Error) -> io::Error {
    let kind = if is_full(&error) { io::ErrorKind::Other } else { error.kind() };
    io::Error::new(kind, format!("fsync failed: {error}"))
}

/// Whether an error of opening or reading a file says that what should be there is not, or cannot be had from the disk.
/// Any other error is about the process or the machine (open files, memory, rights) and says nothing of the file.
#[must_use]
pub fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    use libc::{EBADMSG, EILSEQ, EIO, ENODATA, EREMOTEIO, EUCLEAN};
    // What direct reads say of bad media depends on the layer that found it: EILSEQ is a block whose protection
    // information is wrong (dm-integrity, T10-PI), EREMOTEIO a failure of the target itself.
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof)
        || matches!(error.raw_os_error(), Some(EIO | ENODATA | EBADMSG | EUCLEAN | EILSEQ | EREMOTEIO))
}

/// Cuts a segment's file behind the block in which its `bytes` bytes end; what is reserved behind that is given back. To cut
/// inside the block the kernel would read it and write it again: a bad sector would be an error then, and a loss of power
/// could spoil records that nothing else holds. So a file that ends inside it stays as it is, too.
///
/// # Errors
/// What the disk says.
pub fn cut_to_blocks(file: &dyn File, bytes: u64) -> io::Result<()> {
    let len = block_ceil(bytes);
    if file.size()? < len { Ok(()) } else { file.set_len(len) }
}

/// A mapping has this many times its file's size, so that the file can grow.
pub(crate) const MAPPED_SIZES: u64 = 2;
/// No folio of the page cache crosses a multiple of this.
pub(crate) const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// The length for one step of a gradual truncation, which would like to stop at `len`.
///
/// A socket holds spliced pages after their file is closed, and a truncation inside a cached folio zeroes the rest of that
/// folio. So the step then continues to a boundary that no folio crosses.
#[must_use]
pub fn truncation_step(file: &dyn File, len: u64) -> u64 {
    let is_cached = file.cached_bytes(len, 1) > 0 && !mutant::on(mutant::Mutant::TruncatesInsideFolio);
    if is_cached { len - len % FOLIO_BYTES_MAX } else { len }
}

/// Prepares the truncation of an open segment to `len`, which would zero the rest of a folio that a socket may hold. A direct
/// write to the first block beyond `len` removes that folio from the page cache, even if the write then finds no space.
pub(crate) fn evict_folio(file: &dyn File, len: u64) -> io::Result<()> {
    if file.cached_bytes(len, 1) == 0 || mutant::on(mutant::Mutant::TruncatesHeldFolio) {
        return Ok(());
    }
    file.write_at(len, &AlignedBuffer::zeroed(BLOCK))
        .or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })
}

/// The folder part of a path, `""` for one at the top.
#[must_use]
pub fn parent(path: &str) -> &str {
    path.rfind('/').map_or("", |at| &path[..at])
}

/// Reads a whole small file.
///
/// # Errors
/// `NotFound` and what else the disk says.
pub fn read_file(disk: &dyn Disk, path: &str) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Open::Read)?;
    let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Reads a part of a file block by block. Gives the positions of those that the disk cannot read, at most so many: they are
/// zeros in `bytes`.
///
/// # Errors
/// What the disk says, also of the first block that is one too many.
pub fn read_blocks(file: &dyn File, start: u64, bytes: &mut [u8], most: usize) -> io::Result<Vec<u64>> {
    let mut unreadable = Vec::new();
    for (block, at) in bytes.chunks_mut(BLOCK).zip((start..).step_by(BLOCK)) {
        match file.read_at(at, block) {
            Err(e) if is_damage(&e) && unreadable.len() < most => {
                block.fill(0);
                unreadable.push(at);
            }
            read => {
                read?;
            }
        }
    }
    Ok(unreadable)
}

/// Where a file is written that is to be renamed to `path` once it is whole.
#[must_use]
pub fn beside(path: &str) -> String {
    format!("{path}.tmp")
}

/// Puts a whole small file in place, atomically and durably: written beside it, synced, renamed, folder synced.
///
/// # Errors
/// What the disk says. Where that is that it [is full](is_full), the old file is still whole and this may be tried again.
pub fn replace_file(disk: &dyn Disk, path: &str, bytes: &[u8]) -> io::Result<()> {
    let beside = beside(path);
    let file = disk.open(&beside, Open::Replace)?;
    file.write_at(0, bytes)?;
    file.sync().map_err(sync_failed)?;
    disk.rename(&beside, path)?;
    if crate::mutant::on(Mutant::NoDirSync) {
        return Ok(());
    }
    disk.sync_dir(parent(path)).map_err(sync_failed)
}

/// Makes a folder durably: every folder on the way is synced into the one above it.
///
/// # Errors
/// What the disk says.
pub fn make_dirs_durably(disk: &dyn Disk, dir: &str) -> io::Result<()> {
    disk.make_dirs(dir)?;
    let mut at = dir;
    while !at.is_empty() {
        at = parent(at);
        disk.sync_dir(at).map_err(sync_failed)?;
    }
    Ok(())
}

fn absent_is_fine(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Removes a folder and all below it; absent is fine, also when another thread is removing the same.
///
/// # Errors
/// What the disk says.
pub fn remove_tree(disk: &dyn Disk, dir: &str) -> io::Result<()> {
    let entries = match disk.list(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(e),
    };
    for entry in entries {
        let path = format!("{dir}/{}", entry.name);
        if entry.is_dir { remove_tree(disk, &path)? } else { absent_is_fine(disk.remove_file(&path))? }
    }
    absent_is_fine(disk.remove_dir(dir))
}
