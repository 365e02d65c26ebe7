//! Finds out which directories share a file system or a drive.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Identifies the file system of a directory.
pub(crate) fn file_system_of(dir: &Path) -> Option<u64> {
    fs::metadata(dir).ok().map(|found| found.dev())
}

/// Identifies the drive of a directory. A file system that sysfs does not list counts as a drive of its own.
pub(crate) fn drive_of(dir: &Path) -> PathBuf {
    let Some(number) = file_system_of(dir) else { return dir.to_owned() };
    whole_drive(format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number)).into())
}

/// Follows a partition, or a logical volume on a single device, to its drive.
fn whole_drive(device: PathBuf) -> PathBuf {
    let mut device = fs::canonicalize(&device).unwrap_or(device);
    if device.join("partition").exists() {
        device.pop();
    }
    let below: Vec<_> = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten().collect();
    match &below[..] {
        [only] => whole_drive(only.path()),
        _ => device,
    }
}

/// The size of the directories' file systems, each counted once.
pub(crate) fn total_bytes<'a>(dirs: impl IntoIterator<Item = &'a Path>) -> u64 {
    let sizes = dirs.into_iter().filter_map(|dir| file_system_of(dir).zip(super::file_system_bytes(dir)));
    sizes.collect::<BTreeMap<_, _>>().values().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_linear_volumes_belong_to_their_drive() {
        let sysfs = tempfile::tempdir().unwrap();
        let path = |name: &str| sysfs.path().canonicalize().unwrap().join(name);
        for name in ["sda/sda1/partition", "sdb/slaves", "dm-0/slaves", "md0/slaves"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        for (link, target) in
            [("dm-0/slaves/sda1", "sda/sda1"), ("md0/slaves/sda", "sda"), ("md0/slaves/sdb", "sdb")]
        {
            std::os::unix::fs::symlink(path(target), path(link)).unwrap();
        }
        assert_eq!(
            ["sda/sda1", "dm-0", "sdb", "md0", "unlisted"].map(path).map(whole_drive),
            ["sda", "sda", "sdb", "md0", "unlisted"].map(path)
        );
    }
}
