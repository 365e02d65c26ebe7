//! `DIRECTORIES`: ties the directories of one broker together. A broker that has only ever had one has no such file.

use ringlog_storage::disk::{Disk, read_file, replace_file};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use uuid::Uuid;

const PATH: &str = "DIRECTORIES";

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The id of the broker's first data directory. It is the same in all its directories, and never changes.
    pub original: Uuid,
    /// The node's identity: the `directory_id` of the home.
    pub identity: Uuid,
    /// Earlier identities, whose Raft logs must not be used again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<Uuid>,
    /// The home replaces a lost one, and the broker has not registered since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rejoining: bool,
    /// Where the home was last seen.
    pub home_path: String,
    /// The home's start count is at least this.
    pub home_start: u64,
    /// The number of the last start that used this directory. All directories of a broker share the sequence.
    pub start: u64,
    /// The broker's data directories, including this one.
    pub siblings: Vec<Sibling>,
}

/// A data directory, as the others remember it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sibling {
    /// Its `directory_id`.
    pub id: Uuid,
    /// Where it was last seen.
    pub path: String,
    /// Its start count is at least this.
    pub start: u64,
    /// The failure mark. It is void once a later start than this file's has used that directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
}

impl Membership {
    /// The name of the file.
    pub const PATH: &str = PATH;

    /// Reads the file, if there is one.
    ///
    /// # Errors
    /// The file is unreadable or corrupt.
    pub fn read(disk: &dyn Disk) -> Result<Option<Membership>, String> {
        let bytes = match read_file(disk, PATH) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(format!("{PATH} cannot be read: {e}")),
        };
        let parsed = toml::from_str(&String::from_utf8_lossy(&bytes));
        parsed.map(Some).map_err(|e| format!("{PATH} is corrupt: {}", e.message()))
    }

    pub(super) fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        replace_file(disk, PATH, toml::to_string(self).map_err(io::Error::other)?.as_bytes())
    }

    pub(super) fn sibling(&self, id: Uuid) -> Option<&Sibling> {
        self.siblings.iter().find(|sibling| sibling.id == id)
    }
}

/// Records in `others` that a directory has failed, so that the next start leaves it offline.
///
/// Errors are ignored: one mark is enough, and without any the next start recovers the directory as after a crash.
/// Calls for the same directory in `others` must not overlap.
pub fn mark_failed(others: &[&dyn Disk], failed: Uuid) {
    for disk in others {
        let Ok(Some(mut membership)) = Membership::read(*disk) else { continue };
        let Some(sibling) = membership.siblings.iter_mut().find(|it| it.id == failed) else { continue };
        sibling.failed = true;
        let _ = membership.write(*disk);
    }
}
