//! The broker's data directories, and what holds for all of them together.

use super::DataDir;
use crate::device::{Device, ScheduledDisk, Trash};
use crate::host::descriptors::Descriptors;
use crate::host::{self, drives};
use crate::logging;
use crate::telemetry::metrics::DiskRoom;
use ringlog_machine::base::io::DriveState;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::directories::{Directory, DirectoryState};
use ringlog_machine::control_plane::files::directories;
use ringlog_storage::disk::Disk;
use ringlog_storage::job::Files;
use ringlog_storage::reader::{ReadLimits, Segments};
use ringlog_storage::store::VolumeIx;
use std::collections::BTreeMap;
use std::ops::Index;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::time::Duration;
use uuid::Uuid;

/// How long the exit waits for a failure to be recorded. Other drives may hang too.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct DataDirs {
    /// The directory with the node's identity and the Raft log.
    pub home_path: PathBuf,
    pub home_disk: Arc<dyn Disk>,
    /// Active only if the home is also a data directory, which then shares it.
    home_trash: Arc<Trash>,
    /// The sums over the online directories.
    pub room: Arc<DiskRoom>,
    /// The paths of the directories that are offline in the metadata. Shard 0 sets them.
    pub offline_paths: Mutex<Vec<String>>,
    shards: usize,
    /// The limit on open files.
    files_max: usize,

    /// The memory for reads, in all directories together.
    reads: ReadLimits,
    /// By [`drives::drive_of`].
    devices: Mutex<BTreeMap<PathBuf, Arc<Device>>>,
    online: OnceLock<Vec<DataDir>>,
}

impl DataDirs {
    pub fn new(home_path: PathBuf, home_disk: Arc<dyn Disk>, shards: usize) -> DataDirs {
        let device = Arc::new(Device::new(shards));
        let home_trash = Arc::new(Trash::new(home_path.clone(), Arc::clone(&home_disk)));
        DataDirs {
            home_disk: Arc::new(ScheduledDisk::new(home_disk, Arc::clone(&device), Arc::clone(&home_trash))),
            devices: Mutex::new([(drives::drive_of(&home_path), device)].into()),
            home_path,
            home_trash,
            room: Arc::default(),
            offline_paths: Mutex::default(),
            shards,
            files_max: host::files_max(),

            reads: ReadLimits::default(),
            online: OnceLock::new(),
        }
    }

    /// Sets what the caches of the directories are sized by.
    pub fn sized(self, reads: ReadLimits) -> DataDirs {
        DataDirs { reads, ..self }
    }

    pub(super) fn descriptors(&self, directory_count: usize) -> Descriptors {
        Descriptors::new(self.files_max, self.shards, directory_count)
    }

    /// Opens one of `directory_count` directories. Those on one drive share a scheduler.
    pub fn open(&self, id: Uuid, path: PathBuf, disk: Arc<dyn Disk>, directory_count: usize) -> DataDir {
        let drive = drives::drive_of(&path);
        let mut devices = self.devices.lock().unwrap_or_else(PoisonError::into_inner);
        let device = Arc::clone(devices.entry(drive).or_insert_with(|| Arc::new(Device::new(self.shards))));
        drop(devices);
        let trash = match path == self.home_path {
            true => Arc::clone(&self.home_trash),
            false => Arc::new(Trash::new(path.clone(), Arc::clone(&disk))),
        };
        let descriptors = self.descriptors(directory_count);
        let files = Files::new((descriptors.written_segments / directory_count).max(1));
        let reads = descriptors.limit_reads(self.reads);
        let segments = Segments::within(reads.divided(directory_count), self.shards);
        DataDir::new(id, path, ScheduledDisk::new(disk, device, trash), self.shards, files, segments)
    }

    /// Sets the recovered directories, in the order of their volumes.
    pub fn set_online(&self, online: Vec<DataDir>) {
        assert!(!online.is_empty(), "a broker needs a data directory");
        assert!(self.online.set(online).is_ok(), "the online directories are set once");
    }

    /// By volume. Empty until recovery has ended.
    pub fn online(&self) -> &[DataDir] {
        self.online.get().map_or(&[], Vec::as_slice)
    }

    /// The online directories with their volumes.
    pub fn iter(&self) -> impl Iterator<Item = (VolumeIx, &DataDir)> {
        (0..).map(VolumeIx).zip(self.online())
    }

    /// Every scheduler, once.
    pub fn devices(&self) -> Vec<Arc<Device>> {
        self.devices.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The health of the online directories together.
    pub fn state(&self) -> DriveState {
        DriveState::of_broker(self.online().iter().map(DataDir::state))
    }

    /// Whether any device has foreground I/O.
    pub fn is_busy(&self) -> bool {
        self.online().iter().any(|dir| dir.device.is_busy())
    }

    /// Brings [`room`](Self::room) up to date with the directories' last samples.
    pub fn sum_room(&self) {
        self.room.bytes.set(self.online().iter().map(|dir| dir.room.bytes.get()).sum());
        self.room.free_bytes.set(self.online().iter().map(|dir| dir.room.free_bytes.get()).sum());
    }

    /// Records in the other directories that this one has failed. Each gets a thread, so one that hangs holds up no other.
    pub(super) fn mark_failed(&self, volume: VolumeIx) {
        let failed = self[volume].id;
        // Nothing is sent. The channel closes when the last thread has ended.
        let (running, all_done) = mpsc::channel::<()>();
        for other in self.online().iter().filter(|other| other.id != failed) {
            let (disk, running) = (Arc::clone(&other.disk), running.clone());
            let mark = move || {
                directories::mark_failed(&[&*disk], failed);
                drop(running);
            };
            if let Err(error) = std::thread::Builder::new().name("mark-failed".into()).spawn(mark) {
                logging::warn!(%error, "cannot record the failure of a data directory");
            }
        }
        drop(running);
        let _ = all_done.recv_timeout(MARK_TIMEOUT);
    }
}

impl Index<VolumeIx> for DataDirs {
    type Output = DataDir;

    fn index(&self, volume: VolumeIx) -> &DataDir {
        &self.online()[volume.index()]
    }
}

/// A broker's directories that are missing or have failed, and are not dropped.
pub(crate) fn offline_directories(image: &Image, node: i32) -> impl Iterator<Item = &Directory> {
    image
        .directories(node)
        .iter()
        .filter(|dir| matches!(dir.state, DirectoryState::Missing | DirectoryState::Failed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_storage::disk::RealDisk;
    use std::path::Path;
    use std::sync::atomic::Ordering::Relaxed;

    impl DataDirs {
        /// These directories, online, for one shard.
        pub fn of_paths(paths: &[&Path]) -> DataDirs {
            let disk = |path: &Path| Arc::new(RealDisk::new(path));
            let dirs = DataDirs::new(paths[0].to_owned(), disk(paths[0]), 1);
            let open = |path: &&Path| dirs.open(Uuid::new_v4(), path.into(), disk(path), paths.len());
            dirs.set_online(paths.iter().map(open).collect());
            dirs
        }
    }

    #[test]
    fn the_broker_is_full_only_if_every_directory_is() {
        let paths = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let dirs = DataDirs::of_paths(&[paths[0].path(), paths[1].path()]);
        assert!(
            !DataDirs::new(dirs.home_path.clone(), Arc::clone(&dirs.home_disk), 1).state().is_full,
            "before recovery"
        );
        dirs[VolumeIx(0)].is_low.store(true, Relaxed);
        assert!(!dirs.state().is_full);
        dirs[VolumeIx(1)].publish(0, DriveState { is_full: true, ..DriveState::default() });
        assert!(dirs.state().is_full);
    }
}
