//! The trash: removed files wait in [`TRASH`] until a thread has freed them in scheduled steps.
//!
//! On a file system that discards freed blocks, unlinking a segment stalls every write for about 35 ms per 100 MB.
//! [`TrashQueue`] decides the steps.
//!
//! No lease shows the pages that a socket holds: [`truncation_step`] protects those.

use super::Device;
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::host::syscalls;
use crate::logging;
use ringlog_machine::base::io::trash::{
    Outcome, Step, Task, TrashQueue, bytes_max, large_file_bytes, pause_ns, step_bytes_max,
};
use ringlog_machine::base::io::{Operation, PERIOD_NS};
use ringlog_storage::background::{Class, Debt};
use ringlog_storage::disk::{Disk, File, Open, block_ceil, is_full, parent, sync_failed, truncation_step};
use ringlog_storage::layout::TRASH;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;
use std::{fs, io, thread};

pub(crate) struct Trash {
    root: PathBuf,
    /// Unscheduled, and without a trash.
    disk: Arc<dyn Disk>,
    /// Never held during I/O.
    queue: Mutex<TrashQueue>,
    changed: Condvar,
    /// Held during a task, but not while waiting for its turn: a writer that needs space may have the turn.
    task_lock: Mutex<()>,
    /// Shared while a file is being opened for reading.
    open_lock: RwLock<()>,
    /// Whether files are taken: from `resume` until `stop`.
    is_active: AtomicBool,
    bytes: AtomicU64,
    debt: AtomicU8,
}

/// The name keeps the source directory, because a killed process may not have synced it.
fn trash_path(source: &str, id: u64) -> String {
    format!("{TRASH}/{}.{id}", source.replace('/', "+"))
}

fn parse_name(name: &str) -> Option<(String, u64)> {
    let (source, id) = name.rsplit_once('.')?;
    Some((source.replace('+', "/"), id.parse::<i64>().ok()?.try_into().ok()?))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Trash {
    /// `disk` is rooted at `root`.
    pub fn new(root: PathBuf, disk: Arc<dyn Disk>) -> Trash {
        Trash {
            root,
            disk,
            queue: Mutex::default(),
            changed: Condvar::new(),
            task_lock: Mutex::default(),
            open_lock: RwLock::default(),
            is_active: AtomicBool::new(false),
            bytes: AtomicU64::new(0),
            debt: AtomicU8::new(0),
        }
    }

    /// Queues the files that an earlier process left, and starts to take new ones. Changes nothing on the disk.
    pub fn resume(&self) -> io::Result<()> {
        let entries = match self.disk.list(TRASH) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?,
        };
        for (source, id) in entries.iter().filter_map(|entry| parse_name(&entry.name)) {
            let bytes = self.freeable_bytes(&trash_path(&source, id));
            self.update(|queue| queue.add(monotonic_ms(), id, source, bytes));
        }
        self.is_active.store(true, SeqCst);
        Ok(())
    }

    /// Frees files until [`stop`](Self::stop). An error is a failed directory sync, and is fatal.
    pub fn run(&self, device: &Device) -> io::Result<()> {
        while let Some(task) = self.wait_for_task() {
            let took_ns = self.run_in_turn(device, &task)?;
            let is_loaded = !device.is_moderate(monotonic_ns());
            thread::sleep(Duration::from_nanos(pause_ns(took_ns, is_loaded, self.debt())));
        }
        Ok(())
    }

    /// Ends [`run`](Self::run) after its current step. The next start frees the rest.
    pub fn stop(&self) {
        self.update(|_| self.is_active.store(false, SeqCst));
    }

    /// The bytes that are not freed yet. Does not block.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(SeqCst)
    }

    /// The debt at the last sample of the free space. Does not block.
    pub fn debt(&self) -> Debt {
        Debt(self.debt.load(SeqCst))
    }

    /// Takes a sample of the headroom, which includes the trash, and frees at once what producers may need before the
    /// next one. An error is fatal.
    pub fn on_headroom(&self, headroom: u64) -> io::Result<()> {
        self.debt.store(lock(&self.queue).debt(monotonic_ms(), headroom).0, SeqCst);
        while self.bytes() > bytes_max(headroom) && self.free_oldest()? {}
        Ok(())
    }

    /// Repeats an operation that finds the disk full, for as long as the trash has space to give.
    #[inline]
    pub(super) fn with_space<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            // Another thread may free the last file after the operation has failed.
            let had_files = self.bytes() > 0;
            let result = operation();
            if !result.as_ref().is_err_and(is_full) || !(self.free_oldest()? || had_files) {
                return result;
            }
        }
    }

    /// [`Disk::open`]. A reader that has found a file by its old name is never missed by [`Step::Check`].
    pub(super) fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        if matches!(how, Open::Direct | Open::Replace) {
            return self.with_space(|| self.disk.open(path, how));
        }
        let _opening = self.open_lock.read().unwrap_or_else(PoisonError::into_inner);
        self.disk.open(path, how)
    }

    /// Moves a file of at least `bytes_min` into the trash. If it returns false, the caller unlinks the file.
    pub(super) fn take(&self, path: &str, bytes_min: u64) -> bool {
        let Some((id, bytes)) = self.admit(path, bytes_min) else { return false };
        // This fails on a full disk, and across file systems.
        let is_moved = self.disk.rename(path, &trash_path(parent(path), id)).is_ok();
        if is_moved {
            self.update(|queue| queue.add(monotonic_ms(), id, parent(path).to_owned(), bytes));
        }
        is_moved
    }

    /// [`Disk::rename`]. A large file that it replaces is linked into the trash first, so the rename stays atomic.
    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let link = |id| fs::hard_link(self.root.join(to), self.root.join(trash_path(parent(to), id)));
        let linked = self.admit(to, large_file_bytes()).filter(|(id, _)| link(*id).is_ok());
        let renamed = self.with_space(|| self.disk.rename(from, to));
        if let Some((id, bytes)) = linked {
            // After a failure the file is still live. Without bytes, it is only unlinked.
            let bytes = if renamed.is_ok() { bytes } else { 0 };
            self.update(|queue| queue.add(monotonic_ms(), id, parent(to).to_owned(), bytes));
        }
        renamed
    }

    /// The id and the size of a file that belongs in the trash.
    fn admit(&self, path: &str, bytes_min: u64) -> Option<(u64, u64)> {
        // The top level has the RESERVE file, which is removed because its space is needed now.
        if !self.is_active.load(SeqCst) || parent(path).is_empty() {
            return None;
        }
        let bytes = Some(self.freeable_bytes(path)).filter(|bytes| *bytes >= bytes_min)?;
        self.disk.make_dirs(TRASH).ok()?;
        Some((lock(&self.queue).reserve_id()?, bytes))
    }

    /// A file's size, with the blocks that are preallocated after its end. 0 if it has another link.
    fn freeable_bytes(&self, path: &str) -> u64 {
        let found = fs::symlink_metadata(self.root.join(path)).ok();
        let found = found.filter(|found| found.is_file() && found.nlink() == 1);
        found.map_or(0, |found| block_ceil(found.len().max(found.blocks() * 512)))
    }

    fn update(&self, change: impl FnOnce(&mut TrashQueue)) {
        let mut queue = lock(&self.queue);
        change(&mut queue);
        self.bytes.store(queue.bytes(), SeqCst);
        self.changed.notify_one();
    }

    fn wait_for_task(&self) -> Option<Task> {
        let mut queue = lock(&self.queue);
        while self.is_active.load(SeqCst) {
            if let Some(task) = queue.next_task(monotonic_ms()) {
                return Some(task);
            }
            let timeout = queue.oldest().map_or(Duration::MAX, |_| Duration::from_nanos(PERIOD_NS));
            queue = self.changed.wait_timeout(queue, timeout).unwrap_or_else(PoisonError::into_inner).0;
        }
        None
    }

    /// Returns the time that the task had the drive.
    fn run_in_turn(&self, device: &Device, task: &Task) -> io::Result<u64> {
        let turn = match task.step {
            Step::Check => None,
            Step::Truncate => {
                let bytes = task.bytes.min(step_bytes_max(device.is_busy(), self.debt()));
                Some(device.turn(Class::Deletion, Operation::Free, bytes))
            }
            _ => Some(device.turn(Class::Deletion, Operation::Metadata, 0)),
        };
        let _running = lock(&self.task_lock);
        // A writer may have freed the file meanwhile.
        if lock(&self.queue).task(task.id).as_ref() == Some(task) {
            let outcome = self.perform(task, turn.as_ref().map_or(0, |turn| turn.bytes()))?;
            self.update(|queue| queue.finish(monotonic_ms(), task.id, outcome));
        }
        Ok(turn.map_or(0, |turn| monotonic_ns() - turn.started_ns))
    }

    /// Frees one file without waiting for turns or readers. Returns false if there is none.
    ///
    /// It truncates too, because XFS frees the blocks of an unlinked file only later.
    fn free_oldest(&self) -> io::Result<bool> {
        let _running = lock(&self.task_lock);
        let Some(id) = lock(&self.queue).oldest() else { return Ok(false) };
        loop {
            let Some(task) = lock(&self.queue).task(id) else { return Ok(true) };
            let outcome = match self.perform(&task, task.bytes)? {
                Outcome::InUse => Outcome::Failed,
                outcome => outcome,
            };
            self.update(|queue| queue.finish(monotonic_ms(), id, outcome));
        }
    }

    /// A truncation frees at least `bytes`.
    fn perform(&self, task: &Task, bytes: u64) -> io::Result<Outcome> {
        let path = trash_path(&task.source, task.id);
        let outcome = match task.step {
            Step::SyncSource => return self.sync_directory(&task.source),
            Step::SyncTrash => return self.sync_directory(TRASH),
            Step::Check => {
                // Waits for the opens that began before the rename.
                drop(self.open_lock.write());
                let is_exclusive = self.disk.is_exclusive(&path);
                is_exclusive.map(|is_exclusive| if is_exclusive { Outcome::Done } else { Outcome::InUse })
            }
            Step::Truncate => self.disk.open(&path, Open::Direct).and_then(|file| {
                let len = task.bytes - bytes;
                // Without that call, nothing is spliced either.
                let len = if syscalls::may_query_page_cache() { truncation_step(&*file, len) } else { len };
                file.set_len(len)?;
                // A journaled file system collects discards until its next commit.
                file.sync().map(|()| Outcome::Freed(task.bytes - len))
            }),
            Step::Unlink => self.disk.remove_file(&path).map(|()| Outcome::Done),
        };
        Ok(outcome.unwrap_or_else(|error| {
            // An operator may empty the trash by hand.
            if error.kind() != io::ErrorKind::NotFound {
                logging::warn!(path, %error, "cannot free a file in the trash");
            }
            Outcome::Failed
        }))
    }

    /// Syncs a directory or, if it has been removed, its nearest ancestor.
    fn sync_directory(&self, mut directory: &str) -> io::Result<Outcome> {
        loop {
            match self.disk.sync_dir(directory) {
                Ok(()) => return Ok(Outcome::Done),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(sync_failed(error)),
                Err(_) if directory.is_empty() => return Ok(Outcome::Failed),
                Err(_) => directory = parent(directory),
            }
        }
    }
}

#[cfg(test)]
mod tests;
