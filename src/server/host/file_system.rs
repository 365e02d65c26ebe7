//! Checks the features that a broker needs of a file system, beyond opening a file for direct I/O.

use ringlog_storage::chunk::AlignedBuffer;
use ringlog_storage::disk::{BLOCK, Disk, Open, RealDisk};
use rustix::fs::{FallocateFlags, fallocate};
use std::io;
use std::path::Path;

/// What a broker's directories may be stored on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    Disk,
    /// `--ephemeral`.
    DiskOrMemory,
}

/// Uses an existing scratch file, whose path is absolute or relative to `dir`, in the ways in which the broker uses its files.
///
/// # Errors
/// Names the feature that the file system lacks. Other errors, such as a full disk, are not reported here.
pub fn check_features(dir: &Path, scratch: &str) -> Result<(), String> {
    let check = |feature: &str, result: io::Result<()>| match result.map_err(|e| e.raw_os_error()) {
        Err(Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINVAL | libc::ENODEV)) => {
            Err(format!("{} is on a file system without {feature}: use ext4 or XFS", dir.display()))
        }
        _ => Ok(()),
    };
    let disk = RealDisk::new(dir);
    let Ok(file) = disk.open(scratch, Open::Direct) else { return Ok(()) };
    check("preallocation (fallocate)", file.allocate(0, BLOCK as u64))?;
    check("direct I/O (O_DIRECT) in blocks of 4 KiB", file.write_at(0, &AlignedBuffer::zeroed(BLOCK)))?;
    let mapped = std::fs::File::open(dir.join(scratch))
        .and_then(|file| memmap2::MmapOptions::new().len(BLOCK).map_raw_read_only(&file));
    check("memory-mapped files (mmap)", mapped.map(drop))?;
    check("syncing of directories (fsync)", disk.sync_dir(""))
}

/// Whether the file system of this scratch file can reserve space. A broker is as durable without.
pub fn can_preallocate(scratch: &std::fs::File) -> bool {
    fallocate(scratch, FallocateFlags::KEEP_SIZE, 0, BLOCK as u64) != Err(rustix::io::Errno::OPNOTSUPP)
}

/// The consequence and the fix where it cannot.
pub const WITHOUT_PREALLOCATION: &str =
    "no space is reserved, so a full disk can stop the broker until space is freed: use ext4 or XFS";
