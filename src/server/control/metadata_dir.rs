//! Where the Raft log of a data folder is: in it, or in a folder of its own (`metadata.log.dir`), perhaps on another disk.
//!
//! The two are tied together: `VERSION` in the data folder says where the other is, and the other has a `VERSION` too, with
//! the id of the data folder.
//!
//! | `metadata.log.dir` | the log is | then |
//! |---|---|---|
//! | is not set | here, or nowhere yet | here |
//! | is not set | said to be elsewhere | refuse: it is to be set |
//! | is set | that of another data folder | refuse |
//! | is set | still here | refuse: it is to be moved |
//! | is set | there, or nowhere yet | there |
//!
//! Once a broker has several data directories, `metadata.log.dir` is its home and depends on none of them.
//!
//! That there is a log where one must be is looked at when it is read.

use crate::host;
use crate::host::file_system::Medium;
use ringlog_machine::control_plane::files::directories::Membership;
use ringlog_machine::control_plane::files::raft_log::DIR;
use ringlog_machine::control_plane::files::version_file::{self, VersionFile};
use ringlog_storage::disk::{RealDisk, make_dirs_durably};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The folder of the log in a folder of its own.
pub const RAFT: &str = "raft";

/// A folder of its own for the log, locked as long as the value lives.
pub struct MetadataDir {
    place: PathBuf,
    _lock: File,
}

/// Finds out where the log of a data folder is; none where it is in that folder.
///
/// # Errors
/// One line that says what is wrong and what to do.
pub(crate) fn find(
    data: &Path,
    node_id: i32,
    given: Option<&str>,
    medium: Medium,
) -> Result<Option<MetadataDir>, String> {
    let known = version_file::read(&RealDisk::new(data), node_id)?;
    let is_here = data.join(DIR).join("current").exists();
    let Some(place) = given.map(Path::new).map(|place| made(data, place)).transpose()?.flatten() else {
        let elsewhere = known.and_then(|known| known.metadata_log_dir).filter(|_| !is_here);
        return elsewhere.map_or(Ok(None), |place| {
            Err(format!(
                "the metadata log of this data directory is in {0}: set metadata.log.dir={0}",
                place.display()
            ))
        });
    };
    let shown = place.display();
    host::check_data_dir(&place, medium)?;
    let lock = host::take_directory(&place)?;
    let owner = version_file::read_any(&RealDisk::new(&place)).map_err(|e| format!("{shown}: {e}"))?;
    let own = known.map(|known| known.directory_id);
    if let Some(owner) = owner.filter(|owner| Some(owner.directory_id) != own) {
        return Err(format!(
            "{shown} holds the metadata log of another data directory (node {}): set metadata.log.dir to this broker's own \
             metadata directory, or to an empty directory if the data directory is new",
            owner.node_id
        ));
    }
    if is_here {
        return Err(format!(
            "metadata.log.dir is set, but the metadata log is still in the data directory: move {} to {}",
            data.join(DIR).display(),
            place.join(RAFT).display()
        ));
    }
    Ok(Some(MetadataDir { place, _lock: lock }))
}

/// The folder, made if absent, by its full name; none where it is the data folder, or the one there that has the log anyway.
fn made(data: &Path, place: &Path) -> Result<Option<PathBuf>, String> {
    let cannot = |e| format!("metadata.log.dir={}: {e}", place.display());
    std::fs::create_dir_all(place).map_err(cannot)?;
    let place = place.canonicalize().map_err(cannot)?;
    let is_it = |own: &Path| own.canonicalize().is_ok_and(|own| own == place);
    let is_own = is_it(data) || data.join(DIR).parent().is_some_and(is_it);
    Ok((!is_own).then_some(place))
}

impl MetadataDir {
    /// Creates, checks and locks a directory that is the broker's home.
    pub(crate) fn open(place: &Path, medium: Medium) -> Result<MetadataDir, String> {
        let created = std::fs::create_dir_all(place).and_then(|()| place.canonicalize());
        let place = created.map_err(|e| format!("metadata.log.dir={}: {e}", place.display()))?;
        host::check_data_dir(&place, medium)?;
        Ok(MetadataDir { _lock: host::take_directory(&place)?, place })
    }

    /// Where it is.
    pub fn place(&self) -> &Path {
        &self.place
    }

    /// The data folder's disk, with the log where it is.
    ///
    /// # Errors
    /// One line that says what the disk says.
    pub fn disk(&self, data: &Path) -> Result<RealDisk, String> {
        let cannot = |e| format!("{} cannot be written: {e}", self.place.display());
        make_dirs_durably(&RealDisk::new(&self.place), RAFT).map_err(cannot)?;
        // Nothing else makes the folder that the log would be in.
        std::fs::create_dir_all(data.join(DIR)).map_err(cannot)?;
        Ok(RealDisk::new(data).with_folder_at(DIR, self.place.join(RAFT)))
    }

    /// Ties it to the data folder that says this of itself.
    ///
    /// # Errors
    /// One line that says what the disk says.
    pub fn tie(&self, version: &VersionFile) -> Result<(), String> {
        let cannot = |e| format!("VERSION in {} cannot be written: {e}", self.place.display());
        // Only the data folder's own file is kept true in this.
        let version = VersionFile { clean: false, ..version.clone() };
        version_file::write(&RealDisk::new(&self.place), &version).map_err(cannot)
    }
}

/// The home of the stopped broker that `data` belongs to, at the path where it was last seen.
pub fn home_of(data: &Path) -> PathBuf {
    let disk = RealDisk::new(data);
    match (version_file::read_any(&disk), Membership::read(&disk)) {
        (Ok(Some(version)), Ok(Some(membership)))
            if version.directory_id != membership.identity || version.metadata_log_dir.is_some() =>
        {
            PathBuf::from(membership.home_path)
        }
        _ => data.to_owned(),
    }
}

/// The disk of a stopped broker's data folder, with the log where the folder says that it is.
pub fn disk_of(data: &Path) -> RealDisk {
    let disk = RealDisk::new(data);
    // What is wrong with the file is found by whoever reads the folder.
    match version_file::read_any(&disk) {
        Ok(Some(VersionFile { metadata_log_dir: Some(place), .. })) => {
            disk.with_folder_at(DIR, place.join(RAFT))
        }
        _ => disk,
    }
}
