//! Closes the subdirectories of a data directory to other users. The umask covers new files, but older releases have left
//! readable ones, and the broker reuses WAL files and segments for new records.

use crate::logging;
use ringlog_storage::layout::{CHECKPOINT, STRAY, TOPICS, WAL};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// The data directory itself, and anything else in it, belongs to the operator. `raft` is in `metadata.log.dir`.
const SUBDIRECTORIES: [&str; 10] =
    [CHECKPOINT, STRAY, TOPICS, WAL, "audit", "metadata", "raft", "repair", "scrub", "search"];

const OTHERS: u32 = 0o077;

pub(super) fn close_subdirectories(dir: &Path) {
    for path in SUBDIRECTORIES.map(|name| dir.join(name)) {
        if let Ok(mode) = fs::metadata(&path).map(|it| it.mode())
            && mode & OTHERS != 0
            && let Err(error) = fs::set_permissions(&path, Permissions::from_mode(mode & !OTHERS))
        {
            logging::warn!(directory = %path.display(), %error, "cannot close a directory to other users");
        }
    }
}
