//! WAL commits that io_uring did not complete although the disk reported no error.
//!
//! The kernel cancels a request before it begins if it cannot start a worker thread for it, for example at a task limit
//! or while a signal is pending. It may also write only a part. Neither is a failed disk, so the commit is written again
//! from its buffer. That write is a plain system call on a worker thread: it needs no kernel thread, it continues after a
//! short write, and its error is the disk's own. Background writes and the metadata log always work that way.

use super::{Shard, blocking_on};
use crate::logging;
use crate::runtime::blocking::Lane;
use crate::runtime::file::{FileError, is_cancelled};
use ringlog_storage::chunk::AlignedBuffer;
use ringlog_storage::disk::{Open, sync_failed};
use ringlog_storage::store::VolumeIx;
use std::io;
use std::sync::Arc;

/// Whether a write of `len` bytes is complete. If it is not, it must be [resubmitted](resubmit).
///
/// # Errors
/// The disk failed.
#[inline]
pub(super) fn is_written(result: Result<usize, FileError>, len: usize) -> io::Result<bool> {
    match result {
        Ok(written) => Ok(written == len),
        Err(error) if is_cancelled(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Writes a whole commit to its WAL file and syncs it.
///
/// # Errors
/// The disk failed.
pub(super) async fn resubmit(
    shard: &Shard,
    volume: VolumeIx,
    path: String,
    position: u64,
    commit: &[u8],
) -> io::Result<()> {
    logging::debug!(%path, position, "resubmitting a cancelled or short WAL write");
    let mut copy = AlignedBuffer::zeroed(commit.len());
    copy.copy_from_slice(commit);
    let disk = Arc::clone(&shard.shared.data_dirs[volume].disk);
    // This lane's thread is already running: at a task limit no other can be started.
    blocking_on(shard, volume, Lane::Wal, move || {
        let file = disk.open(&path, Open::Direct)?;
        file.write_at(position, &copy)?;
        file.sync().map_err(sync_failed)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_of_the_disk_fails_a_write() {
        let failed = |code| Err(FileError::from(io::Error::from_raw_os_error(code)));
        assert!(is_written(Ok(8192), 8192).unwrap());
        for incomplete in [Ok(0), Ok(4096), failed(libc::ECANCELED), failed(libc::ETIMEDOUT)] {
            assert!(!is_written(incomplete, 8192).unwrap());
        }
        assert!(is_written(failed(libc::EIO), 8192).is_err());
    }
}
