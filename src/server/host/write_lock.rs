//! Keeps a process out of a data directory while its predecessor's segment writes are in flight.
//!
//! A killed process loses `LOCK` at once, but its io_uring writes go on. One of them could overwrite a block that the next
//! process has recovered or appended to. So each ring that writes segments holds a shared lock on `topics/`, which the kernel
//! releases after the ring's last operation.

use ringlog_storage::layout::TOPICS;
use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(5);
/// The kernel needs some tens of milliseconds to tear down a ring. A wait of 2 s is reported.
const QUIET_POLLS: u64 = 400;

/// The lock for a ring to hold.
pub(crate) fn share(dir: &Path) -> io::Result<File> {
    let topics = File::open(dir.join(TOPICS))?;
    topics.try_lock_shared()?;
    Ok(topics)
}

/// Waits until no ring holds the lock. Whoever uses `topics/` next reports it if that cannot be opened.
pub(super) fn wait(dir: &Path) {
    let path = dir.join(TOPICS);
    let Ok(topics) = File::open(&path) else { return };
    let mut polls = 0;
    while let Err(TryLockError::WouldBlock) = topics.try_lock() {
        polls += 1;
        if polls == QUIET_POLLS {
            // Offline commands have no logger.
            let _ = writeln!(
                io::stderr(),
                "ringlog: {} is locked: waiting for the previous process's writes to end. If this lasts, check the disk",
                path.display()
            );
        }
        std::thread::sleep(POLL);
    }
    // A child that is being spawned has a copy of the descriptor, so closing it is not enough.
    let _ = topics.unlock();
}
