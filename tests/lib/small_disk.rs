//! A file system on a loop device, to be filled or to fail.
//!
//! Where this user may not mount, the test is skipped.

use crate::broker::{eventually, folder};
use crate::runner::skip;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// How large it is.
pub const DISK_BYTES: u64 = 256 << 20;

/// A mounted file system, gone with the value.
pub struct SmallDisk {
    folder: TempDir,
    /// Whether `folder` is a tmpfs.
    is_in_memory: bool,
}

/// A file system that takes nothing, thawed with the value. A process that writes to it cannot even be killed: it is to be
/// declared after the broker.
pub struct Frozen(String);

impl Drop for Frozen {
    fn drop(&mut self) {
        run("fsfreeze", &["--unfreeze", &self.0]).expect("it is frozen");
    }
}

/// Runs a program to its end.
///
/// # Errors
/// What it says where it fails.
pub fn run(command: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(command).args(args).output().map_err(|e| format!("{command}: {e}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command}: {}", String::from_utf8_lossy(&output.stderr)))
}

impl SmallDisk {
    /// A small ext4.
    fn small(is_in_memory: bool) -> Result<SmallDisk, String> {
        let disk = SmallDisk { folder: folder(), is_in_memory };
        if is_in_memory {
            run("mount", &["-t", "tmpfs", "tmpfs", &disk.folder.path().display().to_string()])?;
        }
        disk.format("mkfs.ext4 -q -m 0", |image| File::create(image)?.set_len(DISK_BYTES))
    }

    /// A disk for benchmarks, whose device bypasses the page cache. `create` writes its image, which is in `parent`.
    ///
    /// # Errors
    /// If this user may not mount, or the command `mkfs` fails.
    pub fn direct(
        parent: &Path,
        mkfs: &str,
        create: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<SmallDisk, String> {
        let folder = parent.canonicalize().and_then(|parent| TempDir::with_prefix_in("drive-", parent));
        let disk = SmallDisk { folder: folder.map_err(|e| e.to_string())?, is_in_memory: false };
        let disk = disk.format(mkfs, create)?;
        run("losetup", &["--direct-io=on", &disk.device().display().to_string()])?;
        Ok(disk)
    }

    fn format(self, mkfs: &str, create: impl FnOnce(&Path) -> io::Result<()>) -> Result<SmallDisk, String> {
        let image = self.folder.path().join("image");
        std::fs::create_dir(self.mount_point()).and_then(|()| create(&image)).map_err(|e| e.to_string())?;
        let (image, point) = (image.display().to_string(), self.mount_point().display().to_string());
        let words: Vec<&str> = mkfs.split(' ').chain([image.as_str()]).collect();
        run(words[0], &words[1..])?;
        run("mount", &["-o", "loop", &image, &point])?;
        Ok(self)
    }

    /// Where it is.
    #[must_use]
    pub fn mount_point(&self) -> PathBuf {
        self.folder.path().join("disk")
    }

    /// The loop device that it is on.
    ///
    /// # Panics
    /// When it is not mounted.
    #[must_use]
    pub fn device(&self) -> PathBuf {
        let point = self.mount_point().display().to_string();
        let mounts = std::fs::read_to_string("/proc/mounts").expect("the kernel lists them");
        let fields = mounts.lines().filter_map(|line| line.split_once(' '));
        let mut ours = fields.filter(|(_, rest)| rest.starts_with(&format!("{point} ")));
        PathBuf::from(ours.next().expect("it is mounted").0)
    }

    /// Takes it away and puts back what is on it, on a fresh loop device: programs with a view of their own of what is
    /// mounted may hold on to the one before.
    ///
    /// # Panics
    /// When that fails.
    pub fn mount_again(&self) {
        let folder = self.folder.path();
        let (image, copy) =
            (folder.join("image").display().to_string(), folder.join("copy").display().to_string());
        let point = self.mount_point().display().to_string();
        // A process that ended may hold its files for a moment longer than it is there.
        eventually("it can be taken away", || run("umount", &[&point]).is_ok());
        run("cp", &["--sparse=always", &image, &copy]).expect("there is room for a second one");
        std::fs::rename(copy, &image).expect("they are in one folder");
        run("mount", &["-o", "loop", &image, &point]).expect("it could be mounted before");
    }

    /// Lets it take nothing for a while.
    ///
    /// # Panics
    /// When it is frozen already.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        let point = self.mount_point().display().to_string();
        run("fsfreeze", &["--freeze", &point]).expect("a mounted file system can be frozen");
        Frozen(point)
    }

    /// The data folder of a broker on it.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.mount_point().join("data")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A killed process's ring holds the files for a moment longer than the process is there.
        let _ = run("umount", &["--lazy", &self.mount_point().display().to_string()]);
        if self.is_in_memory {
            let _ = run("umount", &["--lazy", &self.folder.path().display().to_string()]);
        }
    }
}

/// Runs a test with one.
pub fn with_small_disk(test: impl FnOnce(&SmallDisk)) {
    with_small_disks(1, |disks| test(&disks[0]));
}

/// Runs a test with some.
pub fn with_small_disks(count: usize, test: impl FnOnce(&[SmallDisk])) {
    with_disks(count, false, test);
}

/// The same with disks whose images are in memory, for tests with so many that the host's disk would be the bottleneck.
pub fn with_memory_disks(count: usize, test: impl FnOnce(&[SmallDisk])) {
    with_disks(count, true, test);
}

fn with_disks(count: usize, is_in_memory: bool, test: impl FnOnce(&[SmallDisk])) {
    match (0..count).map(|_| SmallDisk::small(is_in_memory)).collect::<Result<Vec<_>, _>>() {
        Ok(disks) => test(&disks),
        Err(error) => {
            println!("{error}");
            skip("cannot mount a loop device: run the tests as root");
        }
    }
}
