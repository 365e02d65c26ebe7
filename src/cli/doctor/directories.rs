//! The findings about several data directories together.

use super::{Finding, Level, existing};
use crate::tune::disk_names;
use ringlog_machine::control_plane::files::version_file;
use ringlog_storage::disk::RealDisk;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(super) fn findings(dirs: &[PathBuf]) -> Vec<Finding> {
    let metadata_dir =
        dirs.iter().find_map(|dir| version_file::read_any(&RealDisk::new(dir)).ok()??.metadata_log_dir);
    let mut findings = Vec::from_iter(overlap(dirs));
    findings.push(shared_devices(dirs, devices));
    findings.push(metadata_log(metadata_dir.as_deref(), dirs, devices));
    findings
}

/// The disks below a directory, or else the device number of its file system.
fn devices(dir: &Path) -> Vec<String> {
    let disks = disk_names(dir);
    if !disks.is_empty() {
        return disks;
    }
    let number = existing(dir).and_then(|dir| dir.metadata().ok()).map(|found| found.dev());
    Vec::from_iter(number.map(|number| format!("device {}:{}", libc::major(number), libc::minor(number))))
}

fn overlap(dirs: &[PathBuf]) -> Option<Finding> {
    let resolve = |dir: &PathBuf| {
        let (absolute, parent) = (std::path::absolute(dir).ok()?, existing(dir)?);
        let mut path = parent.canonicalize().ok()?;
        path.extend(absolute.strip_prefix(&parent).ok()?);
        Some(path)
    };
    let mut paths: Vec<PathBuf> = dirs.iter().filter_map(resolve).collect();
    paths.sort();
    let pair = paths.windows(2).find(|pair| pair[1].starts_with(&pair[0]))?;
    let found = match pair[0] == pair[1] {
        true => format!("{} is listed twice", pair[0].display()),
        false => format!("{} is inside {}", pair[1].display(), pair[0].display()),
    };
    Some(Finding::new("paths", Level::Fail, found, "list each directory once, and none inside another"))
}

fn shared_devices(dirs: &[PathBuf], devices: fn(&Path) -> Vec<String>) -> Finding {
    let mut users = BTreeMap::<String, Vec<String>>::new();
    for dir in dirs {
        for device in devices(dir) {
            users.entry(device).or_default().push(dir.display().to_string());
        }
    }
    users.retain(|_, dirs| dirs.len() > 1);
    if users.is_empty() {
        return Finding::new("devices", Level::Ok, "each data directory has its own", "");
    }
    let shared: Vec<_> =
        users.iter().map(|(device, dirs)| format!("{} share {device}", dirs.join(" and "))).collect();
    let fix = "directories on one device add no throughput and fail together: check that every drive is mounted, and \
        use one directory for each";
    Finding::new("devices", Level::Warn, shared.join("; "), fix)
}

/// Hardware RAID is invisible here, so any device without data counts as good.
fn metadata_log(place: Option<&Path>, dirs: &[PathBuf], devices: fn(&Path) -> Vec<String>) -> Finding {
    let (level, found) = match place.map(|place| (place.display(), devices(place))) {
        None => (Level::Warn, "no broker has used these directories with metadata.log.dir".to_owned()),
        Some((place, own)) if own.len() == 1 && dirs.iter().any(|dir| devices(dir).contains(&own[0])) => {
            (Level::Warn, format!("{place} is only on {}, which also holds data", own[0]))
        }
        Some((place, _)) => (Level::Ok, format!("in {place}")),
    };
    let fix = "set metadata.log.dir to a directory on mirrored drives: the broker cannot start without its metadata log";
    Finding::new("metadata log", level, found, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The path `a+b/x` is on the disks `a` and `b`.
    fn devices(dir: &Path) -> Vec<String> {
        dir.to_string_lossy().split('/').take(1).flat_map(|top| top.split('+')).map(str::to_owned).collect()
    }

    #[test]
    fn only_shared_devices_are_warned_about() {
        let dirs = ["a/1", "b/2", "b+c/3"].map(PathBuf::from);
        assert_eq!(shared_devices(&dirs[..2], devices).level, Level::Ok);
        assert_eq!(shared_devices(&dirs, devices).found, "b/2 and b+c/3 share b");
        let level = |place: Option<&str>| metadata_log(place.map(Path::new), &dirs, devices).level;
        assert_eq!([None, Some("a/m")].map(level), [Level::Warn; 2]);
        assert_eq!([Some("a+b/m"), Some("d/m")].map(level), [Level::Ok; 2]);
    }
}
