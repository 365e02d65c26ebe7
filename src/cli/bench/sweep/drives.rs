//! The drives of a sweep: their free space, and the scratch directories on them.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use ringlog_client::failure::Failure;
use ringlog_client::output::warn;
use ringlog_platform::clock::monotonic_ns;
use ringlog_storage::disk::{Disk, RealDisk};

/// The space that a broker needs on each drive for its reserve, its first WAL files and a short load.
const USABLE_BYTES_MIN: u64 = 1 << 30;

pub(super) struct Drive {
    pub(super) path: PathBuf,
    device: u64,
    keep_free_bytes: u64,
}

impl Drive {
    /// Checks that each directory is writable and has enough free space.
    pub(super) fn check_all(dirs: &[PathBuf], keep_free_bytes: Option<u64>) -> Result<Vec<Drive>, Failure> {
        let mut drives: Vec<Drive> = Vec::new();
        for dir in dirs {
            let drive = Drive::open(dir, keep_free_bytes)
                .map_err(|error| Failure::failed(format!("cannot use {}: {error}", dir.display())))?;
            drive.check_space()?;
            drive.scratch()?;
            if let Some(other) = drives.iter().find(|other| other.device == drive.device) {
                warn(format_args!(
                    "{} and {} are on the same file system",
                    other.path.display(),
                    dir.display()
                ));
            }
            drives.push(drive);
        }
        Ok(drives)
    }

    fn open(dir: &Path, keep_free_bytes: Option<u64>) -> io::Result<Drive> {
        let path = dir.canonicalize()?;
        // The broker keeps its directories in `log.dirs`, a comma-separated text.
        if path.to_str().is_none_or(|text| text.contains(',')) {
            return Err(io::Error::other("the path must be UTF-8 without commas"));
        }
        let keep_free_bytes = keep_free_bytes.unwrap_or(RealDisk::new(&path).free_bytes()? / 2);
        Ok(Drive { device: path.metadata()?.dev(), path, keep_free_bytes })
    }

    fn free_bytes(&self) -> Result<u64, Failure> {
        RealDisk::new(&self.path).free_bytes().map_err(|error| Failure::unreadable(&self.path, &error))
    }

    /// Fails unless a new broker fits.
    pub(super) fn check_space(&self) -> Result<(), Failure> {
        let free = self.free_bytes()?;
        if free.saturating_sub(self.keep_free_bytes) >= USABLE_BYTES_MIN {
            return Ok(());
        }
        let [free, needed, kept] = [free, USABLE_BYTES_MIN, self.keep_free_bytes].map(|bytes| bytes >> 20);
        Err(Failure::failed(format!(
            "{} has {free} MiB free, but the sweep needs {needed} MiB and keeps {kept} MiB free; free some space or \
             lower --keep-free",
            self.path.display()
        )))
    }

    /// Whether loads must stop writing.
    pub(super) fn is_at_limit(&self) -> bool {
        !self.free_bytes().is_ok_and(|free| free >= self.keep_free_bytes)
    }

    /// Creates a directory. It never adopts an existing one, because it deletes the contents later.
    pub(super) fn scratch(&self) -> Result<Scratch, Failure> {
        let path = self.path.join(format!("ringlog-scratch-{}-{}", std::process::id(), monotonic_ns()));
        DirBuilder::new().mode(0o700).create(&path).map_err(|error| {
            Failure::failed(format!("cannot create a scratch directory in {}: {error}", self.path.display()))
        })?;
        Ok(Scratch(path))
    }
}

/// Dropping it deletes the directory with its contents.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            warn(format_args!("cannot remove {}: {error}", self.0.display()));
        }
    }
}
