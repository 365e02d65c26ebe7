//! Space in a data directory: the thread that samples it and applies the [`DiskSpace`] plan, and the steps that let a broker
//! start on a full disk.
//!
//! Directories on one file system each plan with an equal part of its free space. Every sample divides that anew, so one
//! of them can still fill the whole file system.

use super::stored_headroom::StoredHeadroom;
use crate::clock::wall_ms;
use crate::host;
use crate::logging;
use crate::node::{DataDirs, DiskShare};
use crate::shard::{Message, NodeState, disk_share};
use ringlog_machine::base::disk_space::{DiskSpace, Plan, Sample, file_bytes_min};
use ringlog_machine::control_plane::files::version_file;
use ringlog_storage::disk::{Disk, Open, beside, is_full, parent, remove_tree};
use ringlog_storage::layout::TRASH;
use ringlog_storage::recovery::{self, Error};
use ringlog_storage::store::VolumeIx;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// A file that keeps space for recovery: removed when a start finds the disk full, created again when there is space.
const RESERVE_FILE: &str = "RESERVE";
/// Samples between two attempts to size that file, up to a minute: a failed attempt takes space from others for a moment.
const ATTEMPT_LOOKS: u32 = 600;
/// Most bytes that a start allocates to find out whether a quota leaves it space.
const PROBE_BYTES_MAX: u64 = 1 << 30;

/// See the module's documentation.
pub(super) struct Space {
    node_id: i32,
    /// Smallest size of the RESERVE file.
    file_min: u64,
    /// Size that this process gave that file; 0 until then.
    held: u64,
    /// Samples until the next attempt to size it.
    pause: u32,
}

/// Allocates the first `bytes` bytes of a file.
fn hold(disk: &dyn Disk, path: &str, bytes: u64) -> io::Result<()> {
    disk.open(path, Open::Direct)?.allocate(0, bytes)
}

/// Whether `bytes` bytes can be written. That is tried out: what is free may be beyond a quota.
fn has_room(disk: &dyn Disk, bytes: u64) -> bool {
    let tried = beside(RESERVE_FILE);
    // A start that was killed here may have left it.
    let _ = disk.remove_file(&tried);
    if disk.free_bytes().is_ok_and(|free| free < bytes) {
        return false;
    }
    let held = hold(disk, &tried, bytes.min(PROBE_BYTES_MAX));
    let _ = disk.remove_file(&tried);
    !held.is_err_and(|e| is_full(&e))
}

fn remove_reserve(disk: &dyn Disk) {
    if disk.remove_file(RESERVE_FILE).is_ok() {
        logging::warn!("the disk is full: released the reserved space for recovery");
    }
}

/// If the disk may be too full for recovery, drains the WAL shard by shard before it.
///
/// # Errors
/// One line with the disk's error. Damage is left for recovery to report.
pub(super) fn make_room_for_recovery(path: &Path, disk: &dyn Disk) -> Result<(), String> {
    // Recovery also reports a WAL that cannot be listed.
    let wal_bytes = recovery::space::wal_bytes(disk).unwrap_or(0);
    if has_room(disk, file_min(path, 1) + wal_bytes) {
        return Ok(());
    }
    remove_reserve(disk);
    match recovery::space::drain_shards(disk, wall_ms()) {
        Ok(report) => {
            logging::info!(
                frames = report.frames,
                bytes = report.bytes,
                torn_commits = report.discarded,
                "replayed the WAL shard by shard because disk space is low"
            );
            Ok(())
        }
        Err(Error::Damaged { .. }) => Ok(()),
        Err(Error::Io(error)) => Err(format!("recovery of the data directory failed: {error}")),
    }
}

/// The smallest RESERVE file of one of `parts` directories on a file system.
fn file_min(path: &Path, parts: u64) -> u64 {
    file_bytes_min(host::file_system_bytes(path).unwrap_or(u64::MAX) / parts)
}

/// How many online directories are on this one's file system.
fn parts(dirs: &DataDirs, volume: VolumeIx) -> u64 {
    dirs.online().iter().filter(|dir| dir.file_system == dirs[volume].file_system).count() as u64
}

/// Samples every online directory before the shards run.
pub(super) fn look(node: &NodeState) {
    for (volume, _) in node.data_dirs.iter() {
        Space::online(node, volume).sample(node, volume, &mut DiskSpace::new(node.shards), &[]);
    }
}

impl Space {
    pub fn of(path: &Path, node_id: i32) -> Space {
        Space { node_id, file_min: file_min(path, 1), held: 0, pause: 0 }
    }

    fn online(node: &NodeState, volume: VolumeIx) -> Space {
        let file_min = file_min(&node.data_dirs[volume].path, parts(&node.data_dirs, volume));
        Space { node_id: node.node_id, file_min, held: 0, pause: 0 }
    }

    /// Makes space for the first writes of a start: `VERSION` and the metadata log.
    pub fn give_up_reserve(&self, disk: &dyn Disk) {
        let empty_trash = || remove_tree(disk, TRASH).and_then(|()| disk.sync_dir(parent(TRASH))).is_ok();
        if has_room(disk, self.file_min) || (empty_trash() && has_room(disk, self.file_min)) {
            return;
        }
        remove_reserve(disk);
        // Not in a directory of another node or a newer format, nor in one that a repair has begun with.
        let is_ours =
            |known: Option<version_file::VersionFile>| known.is_some_and(|known| known.lost.is_empty());
        if !has_room(disk, self.file_min)
            && version_file::read(disk, self.node_id).is_ok_and(is_ours)
            && let Err(error) = recovery::space::release_unused(disk)
        {
            logging::warn!(%error, "the disk is full, and unused WAL files cannot be removed");
        }
    }

    /// Samples the volume, gives the shards their shares, and refuses or accepts produce.
    fn sample(
        &self,
        node: &NodeState,
        volume: VolumeIx,
        machine: &mut DiskSpace,
        shards: &[DiskShare],
    ) -> Option<Plan> {
        let (dir, parts) = (&node.data_dirs[volume], parts(&node.data_dirs, volume));
        let each = |value: fn(&DiskShare) -> &AtomicU64| {
            shards.iter().map(move |shard| value(shard).load(Ordering::Relaxed))
        };
        // Before the free space: a record that is written in between then counts twice, and not never.
        let unwritten = each(|shard| &shard.unwritten).sum();
        let free = dir.disk.free_bytes().ok()? / parts;
        dir.room.free_bytes.set(free);
        // Anew each time: a disk may grow while the broker runs.
        let total = host::file_system_bytes(&dir.path).unwrap_or(node.identity.capacity.disk_bytes) / parts;
        dir.room.bytes.set(total);
        node.data_dirs.sum_room();
        let is_inherited = self.held == 0 && dir.disk.open(RESERVE_FILE, Open::Read).is_ok();
        let plan = machine.plan(Sample {
            total,
            free,
            file: if is_inherited { self.file_min } else { self.held },
            wal: each(|shard| &shard.wal).sum(),
            unwritten,
            recovery: each(|shard| &shard.recovery).max().unwrap_or(0),
        });
        exit_on_failure(node, volume, dir.trash.on_headroom(plan.headroom));
        for shard in shards {
            shard.share.store(plan.share, Ordering::Relaxed);
        }
        dir.headroom.bytes.store(plan.headroom, Ordering::Relaxed);
        dir.headroom.is_exhausted.store(plan.is_exhausted, Ordering::Relaxed);
        if dir.is_low.swap(plan.is_low, Ordering::Relaxed) != plan.is_low {
            if plan.is_low {
                logging::error!(
                    free_bytes = free,
                    unflushed_bytes = unwritten,
                    directory = %dir.path.display(),
                    "the disk is almost full: rejecting produce requests until space is freed"
                );
            } else {
                logging::info!(directory = %dir.path.display(), "the disk has free space again: accepting produce requests");
            }
        }
        Some(plan)
    }

    /// Gives the RESERVE file this size, if that leaves space for others. Not before the broker serves: recovery may need
    /// that space.
    fn keep_reserve(&mut self, disk: &dyn Disk, bytes: u64) {
        self.pause = self.pause.saturating_sub(1);
        // A file that shrinks, or whose size is unknown, is emptied first.
        let kept = if self.held < bytes { self.held } else { 0 };
        let is_plenty = |free: u64| free > bytes - kept + self.file_min;
        if self.held == bytes || self.pause > 0 || !disk.free_bytes().is_ok_and(is_plenty) {
            return;
        }
        let was_there = disk.open(RESERVE_FILE, Open::Read).is_ok();
        let sized = disk.open(RESERVE_FILE, Open::Direct).and_then(|file| {
            if kept == 0 {
                file.set_len(0)?;
            }
            file.allocate(kept, bytes)
        });
        self.held = if sized.is_ok() { bytes } else { kept };
        if let Err(error) = sized {
            logging::warn!(bytes, %error, "cannot reserve disk space for recovery");
            // What a new file got is better left to others. An existing one may be refused, too, at a quota.
            if !was_there {
                let _ = disk.remove_file(RESERVE_FILE);
            }
            self.pause = ATTEMPT_LOOKS;
        }
    }
}

/// Starts two threads for each directory once the broker serves: one watches its space, and one empties its trash.
pub(super) fn start_threads(node: &Arc<NodeState>) -> Result<Vec<JoinHandle<()>>, String> {
    let mut threads = Vec::new();
    for (volume, _) in node.data_dirs.iter() {
        threads.extend([start_space_watch(node, volume)?, start_trash(node, volume)?]);
    }
    for mailbox in node.mailboxes.iter() {
        mailbox.send(Message::Run(Box::new(|shard| disk_share::exchange(shard))));
    }
    Ok(threads)
}

fn start_space_watch(node: &Arc<NodeState>, volume: VolumeIx) -> Result<JoinHandle<()>, String> {
    /// Until the next attempt where the volume cannot be sampled, ms.
    const RETRY_MS: u64 = 100;
    let node = Arc::clone(node);
    let (mut space, mut machine) = (Space::online(&node, volume), DiskSpace::new(node.shards));
    space.sample(&node, volume, &mut machine, &node.data_dirs[volume].shares);
    spawn("space", move || {
        let dir = &node.data_dirs[volume];
        let mut headroom = StoredHeadroom::load(&*dir.disk, &dir.device.meter);
        while !node.lifecycle.is_stopping.load(Ordering::Acquire) {
            headroom.update(&*dir.disk, &dir.device.meter);
            let plan = space.sample(&node, volume, &mut machine, &dir.shares);
            if let Some(plan) = plan {
                space.keep_reserve(&*dir.disk, plan.file);
            }
            std::thread::sleep(Duration::from_millis(plan.map_or(RETRY_MS, |plan| plan.period_ms)));
        }
    })
}

fn start_trash(node: &Arc<NodeState>, volume: VolumeIx) -> Result<JoinHandle<()>, String> {
    let node = Arc::clone(node);
    spawn("trash", move || {
        let dir = &node.data_dirs[volume];
        exit_on_failure(&node, volume, dir.trash.run(&dir.device));
    })
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, String> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(run);
    thread.map_err(|e| format!("cannot start the {name} thread: {}", host::tasks::explained(&e)))
}

fn exit_on_failure(node: &NodeState, volume: VolumeIx, emptied: io::Result<()>) {
    if let Err(error) = emptied {
        node.fail_directory(volume, &format!("emptying the trash failed: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::tests::node;
    use ringlog_storage::disk::{BLOCK, Entry, File, RealDisk};
    use std::os::unix::fs::MetadataExt;
    use tempfile::TempDir;

    const FILE: u64 = BLOCK as u64;

    /// A disk on which this user may have one file, whatever is free.
    struct Quota(RealDisk);

    impl Disk for Quota {
        fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
            // There is room for its name, and none for what is in it.
            let file = self.0.open(path, how)?;
            if how != Open::Read && self.list("")?.iter().any(|entry| entry.name != path) {
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            Ok(file)
        }
        fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
            self.0.list(dir)
        }
        fn make_dirs(&self, dir: &str) -> io::Result<()> {
            self.0.make_dirs(dir)
        }
        fn sync_dir(&self, dir: &str) -> io::Result<()> {
            self.0.sync_dir(dir)
        }
        fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            self.0.rename(from, to)
        }
        fn remove_file(&self, path: &str) -> io::Result<()> {
            self.0.remove_file(path)
        }
        fn remove_dir(&self, dir: &str) -> io::Result<()> {
            self.0.remove_dir(dir)
        }
        fn free_bytes(&self) -> io::Result<u64> {
            self.0.free_bytes()
        }
    }

    fn space() -> Space {
        Space { node_id: 1, file_min: FILE, held: 0, pause: 0 }
    }

    fn names(folder: &TempDir) -> Vec<String> {
        let entries = RealDisk::new(folder.path()).list("").unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    #[test]
    fn the_reserve_is_given_up_where_a_quota_leaves_no_room() {
        let folder = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(folder.path());
        let mut space = space();
        space.keep_reserve(&disk, FILE);
        space.give_up_reserve(&disk);
        assert_eq!(names(&folder), [RESERVE_FILE], "there is room for as much again");
        space.give_up_reserve(&Quota(disk));
        assert!(names(&folder).is_empty());
    }

    #[test]
    fn a_reserve_that_finds_no_room_leaves_it_to_others_for_a_while() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, mut space) = (Quota(RealDisk::new(folder.path())), space());
        let other = folder.path().join("other");
        std::fs::write(&other, "").unwrap();
        space.keep_reserve(&disk, FILE);
        assert_eq!(names(&folder), ["other"]);
        std::fs::remove_file(other).unwrap();
        let mut is_made = || {
            space.keep_reserve(&disk, FILE);
            !names(&folder).is_empty()
        };
        assert_eq!((1..=ATTEMPT_LOOKS).find(|_| is_made()), Some(ATTEMPT_LOOKS));
    }

    #[test]
    fn a_reserve_that_is_there_is_kept_where_a_quota_is_reached() {
        let folder = tempfile::tempdir().unwrap();
        for name in [RESERVE_FILE, "other"] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        space().keep_reserve(&Quota(RealDisk::new(folder.path())), FILE);
        assert_eq!(names(&folder).len(), 2);
    }

    #[test]
    fn the_reserve_grows_and_shrinks() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, mut space) = (RealDisk::new(folder.path()), space());
        for mib in [2, 8, 4] {
            space.keep_reserve(&disk, mib << 20);
            let allocated = folder.path().join(RESERVE_FILE).metadata().unwrap().blocks() * 512;
            assert_eq!(allocated >> 20, mib);
        }
    }

    #[test]
    fn the_reserve_is_made_only_once_the_broker_serves() {
        let folder = tempfile::tempdir().unwrap();
        let (node, mut space) = (node(folder.path(), 1), space());
        // As before recovery.
        look(&node);
        assert!(names(&folder).is_empty(), "recovery may need the room");
        space.keep_reserve(&*node.data_dirs[VolumeIx::FIRST].disk, FILE);
        assert_eq!(names(&folder), [RESERVE_FILE]);
    }
}
