//! `VERSION` in the data folder: whose data these are, and in which format.

use ringlog_storage::disk::{Disk, read_file, replace_file};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use uuid::Uuid;

/// The highest format that this binary reads. Format 7 adds the WAL's direct frames, and format 8 the state of compaction
/// and of transactions. Format 9 marks one of several directories of a broker. Format 10 adds direct frames of several batches.
pub const FORMAT: u32 = 10;
/// The lowest format of each directory of a broker that has several. Older versions would take one for the whole broker.
const DIRECTORIES_FORMAT: u32 = 9;
/// The oldest format that this binary reads, and that of a new directory. A directory keeps its format until its broker has
/// [registered](note_registered), so that an older release can still open it if the cluster turns out to be too old.
pub const BASE_FORMAT: u32 = 6;
const _: () = assert!(BASE_FORMAT <= FORMAT);
/// Where a repair that cuts logs remembers until it ends what it has yet to do. It counts while there are partitions of which
/// records were [given up](VersionFile::lost).
pub const UNFINISHED_REPAIR: &str = "stray/damaged/unfinished";
const PATH: &str = "VERSION";

/// What the file says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionFile {
    /// Version of the format of the whole folder.
    pub format: u32,
    /// Whether the broker has several directories. Format 9 implies it, so it is written only with a higher one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub several_directories: bool,
    /// The cluster's id; none until the folder belongs to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<Uuid>,
    /// On a founder of the cluster, the highest metadata level that it supported then. The cluster is raised to that level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder_level: Option<i16>,
    /// `node.id`.
    pub node_id: i32,
    /// Names this folder: another one means that what it held is gone.
    pub directory_id: Uuid,
    /// Where the Raft log is, if not in this folder (`metadata.log.dir`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata_log_dir: Option<PathBuf>,
    /// Whether the process that was registered last ended in order: everything that it acknowledged is in the files, also
    /// from memory alone (`ringlog.durability=async`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub clean: bool,
    /// Partitions (topic id, index) of which a repair has given up records since the broker registered last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<(Uuid, i32)>,
}

impl VersionFile {
    /// Whether it is one of several directories of its broker.
    #[must_use]
    pub fn has_siblings(&self) -> bool {
        self.format == DIRECTORIES_FORMAT || self.several_directories
    }

    /// The same directory as one of several.
    #[must_use]
    pub(crate) fn with_siblings(self) -> VersionFile {
        let format = self.format.max(DIRECTORIES_FORMAT);
        VersionFile { format, several_directories: format > DIRECTORIES_FORMAT, ..self }
    }

    /// The same directory with at least this format.
    fn raised(self, format: u32) -> VersionFile {
        let has_siblings = self.has_siblings();
        let raised = VersionFile { format: self.format.max(format), ..self };
        if has_siblings { raised.with_siblings() } else { raised }
    }
}

/// Reads the file; `None` in a fresh folder.
///
/// # Errors
/// One line that says what is wrong: another format, a damaged file, another node.
pub fn read(disk: &dyn Disk, node_id: i32) -> Result<Option<VersionFile>, String> {
    let file = read_any(disk)?;
    if let Some(VersionFile { node_id: other, .. }) = file.as_ref().filter(|file| file.node_id != node_id) {
        return Err(format!(
            "the data directory belongs to node {other}, not to node {node_id}: use --node-id {other} or another --data-dir"
        ));
    }
    Ok(file)
}

/// As [`read`], whichever node the folder is of.
///
/// # Errors
/// One line that says what is wrong: another format, a damaged file.
pub fn read_any(disk: &dyn Disk) -> Result<Option<VersionFile>, String> {
    check_format(disk)?;
    let bytes = match read_file(disk, PATH) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(format!("{PATH} cannot be read: {e}")),
    };
    let read = toml::from_str(&String::from_utf8_lossy(&bytes));
    read.map(Some).map_err(|e| format!("{PATH} is corrupt: {}", e.message()))
}

/// Refuses a directory whose format this binary would misread. A file that cannot be read names no format.
///
/// # Errors
/// One line that says so.
pub fn check_format(disk: &dyn Disk) -> Result<(), String> {
    #[derive(Deserialize)]
    struct FormatOnly {
        format: u32,
        /// The previous format, while an earlier release has not finished converting the directory.
        left_in: Option<u32>,
    }
    let bytes = read_file(disk, PATH).unwrap_or_default();
    let Ok(FormatOnly { format, left_in }) = toml::from_str(&String::from_utf8_lossy(&bytes)) else {
        return Ok(());
    };
    match left_in.unwrap_or(format) {
        _ if format > FORMAT => Err(format!(
            "the data directory has format {format}, but this version supports formats up to {FORMAT}: run the newer \
             Ringlog version that wrote it"
        )),
        format @ ..BASE_FORMAT => Err(format!(
            "the data directory has format {format}, which predates release 0.1.0; nothing was changed. Start Ringlog \
             0.5.0 on it once, which converts it"
        )),
        _ => Ok(()),
    }
}

/// Notes that the process that has the folder ends in order. The next one takes that back once it is
/// [registered](note_registered).
///
/// # Errors
/// What the disk says; `InvalidData` where the file is damaged.
pub fn mark_clean(disk: &dyn Disk) -> io::Result<()> {
    write(disk, &VersionFile { clean: true, ..read_own(disk)? })
}

/// Notes that records of these partitions are given up, before they are.
///
/// # Errors
/// What the disk says; `InvalidData` where the file is damaged.
pub fn note_lost(disk: &dyn Disk, partitions: impl IntoIterator<Item = (Uuid, i32)>) -> io::Result<()> {
    let mut file = read_own(disk)?;
    file.lost.extend(partitions);
    file.lost.sort();
    file.lost.dedup();
    write(disk, &file)
}

/// Records that the controller knows about [lost records](note_lost) and the last shutdown, and gives the directory
/// [`FORMAT`]. The shards start only afterwards.
///
/// # Errors
/// What the disk says; `InvalidData` where the file is damaged.
pub fn note_registered(disk: &dyn Disk) -> io::Result<()> {
    let file = read_own(disk)?;
    let noted = VersionFile { clean: false, lost: Vec::new(), ..file.clone() }.raised(FORMAT);
    if noted == file { Ok(()) } else { write(disk, &noted) }
}

fn read_own(disk: &dyn Disk) -> io::Result<VersionFile> {
    let text = String::from_utf8_lossy(&read_file(disk, PATH)?).into_owned();
    toml::from_str(&text).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e.message().to_owned()))
}

/// Writes the file, atomically and durably.
///
/// # Errors
/// What the disk says.
pub fn write(disk: &dyn Disk, file: &VersionFile) -> io::Result<()> {
    let text = toml::to_string(file).map_err(io::Error::other)?;
    replace_file(disk, PATH, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raised_format_keeps_whether_the_broker_has_several_directories() {
        for (found, has_siblings) in [(6, false), (8, false), (9, true)] {
            let text = format!("format = {found}\nnode_id = 1\ndirectory_id = \"{}\"", Uuid::nil());
            let raised = toml::from_str::<VersionFile>(&text).unwrap().raised(FORMAT);
            let read: VersionFile = toml::from_str(&toml::to_string(&raised).unwrap()).unwrap();
            assert_eq!((read.format, read.has_siblings()), (10, has_siblings));
            assert!(read.with_siblings().has_siblings());
        }
    }
}
