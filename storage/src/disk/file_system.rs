//! Syncs a whole file system with `syncfs`, where that is as safe as syncing each file.
//!
//! - Linux reports all of its errors only since 5.17.
//! - Some file systems do not pass it on to their storage, so only ext4 and XFS are trusted.
//! - A descriptor reports the errors since it was opened, and each of them once. So one descriptor stays open, calls take turns,
//!   and all calls after a failed one fail too.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// The first kernel whose `syncfs` reports the errors of the file system's own sync and of the block device.
const KERNEL_MIN: (u32, u32) = (5, 17);

/// The file system of one directory.
pub(super) struct FileSystem {
    directory: File,
    has_failed: Mutex<bool>,
}

impl FileSystem {
    /// Returns `None` unless the directory's file system can safely be synced as a whole.
    pub fn open(directory: &Path) -> Option<FileSystem> {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
        let directory = File::open(directory).ok()?;
        (reports_errors(&release) && is_trusted(&directory))
            .then(|| FileSystem { directory, has_failed: Mutex::new(false) })
    }

    pub fn sync(&self) -> io::Result<()> {
        self.sync_with(|directory| {
            // SAFETY: a plain system call on a descriptor that this value owns.
            let result = unsafe { libc::syncfs(directory.as_raw_fd()) };
            if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
        })
    }

    fn sync_with(&self, syncfs: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let mut has_failed = self.has_failed.lock().unwrap_or_else(PoisonError::into_inner);
        if *has_failed {
            return Err(io::Error::other("an earlier syncfs failed"));
        }
        syncfs(&self.directory).inspect_err(|_| *has_failed = true)
    }
}

fn reports_errors(kernel_release: &str) -> bool {
    let mut numbers = kernel_release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|version| version >= KERNEL_MIN)
}

pub(super) fn is_trusted(directory: &File) -> bool {
    // SAFETY: `stat` is plain data that the call fills, and the descriptor is open.
    let (result, stat) = unsafe {
        let mut stat: libc::statfs = std::mem::zeroed();
        (libc::fstatfs(directory.as_raw_fd(), &raw mut stat), stat)
    };
    // The integer types differ between C libraries.
    let trusted = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC].map(i128::from);
    result == 0 && trusted.contains(&i128::from(stat.f_type))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kernels_that_report_errors_are_used() {
        for release in ["5.17.0", "5.19.0-46-generic\n", "6.1.0-rc2", "10.0"] {
            assert!(reports_errors(release), "{release}");
        }
        for release in ["5.14.0-427.el9.x86_64", "5.2.21", "4.18.0", "6", "", "linux"] {
            assert!(!reports_errors(release), "{release}");
        }
    }

    #[test]
    fn other_file_systems_and_missing_directories_are_not_used() {
        assert!(FileSystem::open(Path::new("/proc")).is_none());
        assert!(FileSystem::open(Path::new("/proc/missing")).is_none());
    }

    /// The kernel reports the error to one shard. Another shard must not write its checkpoint before the process ends.
    #[test]
    fn every_sync_after_a_failed_one_fails() {
        let file_system =
            FileSystem { directory: File::open("/proc").unwrap(), has_failed: Mutex::new(false) };
        file_system.sync_with(|_| Ok(())).unwrap();
        assert!(file_system.sync_with(|_| Err(io::Error::from_raw_os_error(libc::EIO))).is_err());
        assert!(file_system.sync_with(|_| Ok(())).is_err());
    }
}
