//! A loop device with ext4, which stands in for a drive. It needs root.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::Outcome;
use crate::process::{output, poll_until};

const BYTES: u64 = 8 << 30;
const BLOCK_BYTES: u64 = 4096;

/// Dropping it unmounts and deletes it.
pub struct Drive {
    dir: TempDir,
    device: String,
}

impl Drive {
    pub fn create(parent: &Path) -> Outcome<Drive> {
        let dir = tempfile::Builder::new().prefix("drive-").tempdir_in(parent)?;
        let image = dir.path().join("image");
        File::create(&image)?.set_len(BYTES)?;
        let device = output(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(image))?;
        let drive = Drive { dir, device: device.trim().to_owned() };
        output(Command::new("mkfs.ext4").args(["-q", "-O", "^has_journal", &drive.device]))?;
        fs::create_dir(drive.path())?;
        output(Command::new("mount").args(["-o", "noinit_itable", &drive.device]).arg(drive.path()))?;
        Ok(drive)
    }

    /// The mount point.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("mount")
    }

    /// Makes all further I/O fail, by shrinking the device to one block.
    pub fn fail(&self) -> Outcome<()> {
        let image = File::options().write(true).open(self.dir.path().join("image"))?;
        // A write between these two steps extends the image again.
        poll_until("the device has shrunk", Duration::ZERO, || {
            image.set_len(BLOCK_BYTES)?;
            output(Command::new("losetup").args(["--set-capacity", &self.device]))?;
            Ok(image.metadata()?.len() == BLOCK_BYTES)
        })
    }
}

impl Drop for Drive {
    fn drop(&mut self) {
        let unmounted = output(Command::new("umount").arg("--lazy").arg(self.path()));
        let detached = output(Command::new("losetup").args(["--detach", &self.device]));
        if let Err(error) = unmounted.and(detached) {
            eprintln!("compare: cannot remove {}: {error}", self.device);
        }
    }
}
