//! Frees the blocks of large segments that a truncation has removed, a few at a time.
//!
//! A replica that has moved away is truncated fully. On a file system that discards freed blocks, removing its segments at once
//! stalls every write, for 35 ms per 100 MB on a virtio disk. So the shard keeps them open across the removal, and then shortens them in steps.

use crate::runtime::blocking::blocking;
use crate::runtime::task::begin_later;
use crate::shard::Shard;
use crate::shard::file_reads::is_disk_busy;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// The bytes that one step frees.
const STEP_BYTES: u64 = 2 << 20;
/// The pause after a step.
const PAUSE_MS: u64 = 10;
/// Smaller files are freed at once.
const FILE_BYTES_MIN: u64 = 4 * STEP_BYTES;
/// The most files that a shard keeps open for this. Further ones are freed at once.
const FILES_MAX: usize = 64;

/// The removed files of a shard. A task works on the first one for as long as there are any.
#[derive(Default)]
pub(super) struct Releases(RefCell<VecDeque<Arc<File>>>);

impl Releases {
    /// How many more files it can take.
    pub fn room(&self) -> usize {
        FILES_MAX.saturating_sub(self.0.borrow().len())
    }
}

/// Opens up to `most` large segments of a partition that is about to be truncated. This blocks.
pub(super) fn hold(directory: &Path, most: usize) -> Vec<File> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let large = entries.filter(|entry| entry.metadata().is_ok_and(|found| found.len() >= FILE_BYTES_MIN));
    large.filter_map(|entry| File::options().write(true).open(entry.path()).ok()).take(most).collect()
}

/// Whether a file has no name and no other descriptor or mapping, so that no reader can notice a change. This blocks.
pub(super) fn is_unreachable(file: &File) -> bool {
    // SAFETY: the descriptor is open, and this command takes an integer.
    let set_lease = |kind: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, kind) } == 0;
    // The kernel grants a write lease only to the sole holder of a file.
    file.metadata().is_ok_and(|found| found.nlink() == 0)
        && set_lease(libc::F_WRLCK)
        && set_lease(libc::F_UNLCK)
}

/// Frees unreachable files whose removal is durable.
pub(super) fn start(shard: &Rc<Shard>, files: Vec<File>) {
    let mut queue = shard.storage.releases.0.borrow_mut();
    if queue.is_empty() && !files.is_empty() {
        begin_later(run(Rc::clone(shard)));
    }
    queue.extend(files.into_iter().map(Arc::new));
}

async fn run(shard: Rc<Shard>) {
    let queue = &shard.storage.releases.0;
    while !shard.clients.is_stopping.get() {
        let Some(file) = queue.borrow().front().cloned() else { return };
        let is_gradual = is_disk_busy(&shard) && !shard.replicas().is_read_only();
        let left = blocking(move || shorten(&file, if is_gradual { STEP_BYTES } else { u64::MAX })).await;
        shard.timers.sleep(PAUSE_MS).await;
        if left.unwrap_or(0) == 0 {
            // After an error, closing the file frees the rest, which blocks.
            let file = queue.borrow_mut().pop_front();
            begin_later(blocking(move || drop(file)));
        }
    }
    let files = queue.take();
    blocking(move || drop(files)).await;
}

/// Frees the last bytes of a file, and returns how many are left.
fn shorten(file: &File, bytes: u64) -> io::Result<u64> {
    let left = file.metadata()?.len().saturating_sub(bytes);
    file.set_len(left)?;
    // Blocks are discarded when the journal commits. Without this, many steps would share one commit.
    file.sync_all()?;
    Ok(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_removed_file_without_readers_is_shortened() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        File::create(&path).unwrap().set_len(FILE_BYTES_MIN).unwrap();
        File::create(directory.path().join("1.log")).unwrap().set_len(FILE_BYTES_MIN - 1).unwrap();
        assert!(hold(directory.path(), 0).is_empty());
        let [file] = <[File; 1]>::try_from(hold(directory.path(), FILES_MAX)).unwrap();
        assert!(!is_unreachable(&file), "it has a name");
        let reader = File::open(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(!is_unreachable(&file), "it has a reader");
        drop(reader);
        // A process that another test starts holds the reader until it executes its program.
        ringlog_tests::broker::eventually("the file is unreachable", || is_unreachable(&file));
        assert_eq!(shorten(&file, STEP_BYTES).unwrap(), FILE_BYTES_MIN - STEP_BYTES);
        assert_eq!(shorten(&file, u64::MAX).unwrap(), 0);
    }
}
