//! The shell of [`RunningReads`]: one for each data directory.

use crate::clock::monotonic_ms;
use ringlog_machine::base::io::RunningReads;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};

#[derive(Default)]
pub(crate) struct ReadWatch {
    reads: Mutex<RunningReads>,
    /// [`RunningReads::hung_from_ms`], or 0. Shards read it without the lock.
    hung_from_ms: AtomicU64,
}

impl ReadWatch {
    /// Runs a system call that may read from the drive.
    pub fn run<T>(&self, read: impl FnOnce() -> T) -> T {
        let began_ms = monotonic_ms();
        self.update(|reads| reads.begin(began_ms));
        let result = read();
        self.update(|reads| reads.end(began_ms));
        result
    }

    /// Whether a read has been at the drive for too long.
    pub fn is_hung(&self) -> bool {
        let from_ms = self.hung_from_ms.load(Relaxed);
        from_ms > 0 && monotonic_ms() >= from_ms
    }

    fn update(&self, change: impl FnOnce(&mut RunningReads)) {
        let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut reads);
        self.hung_from_ms.store(reads.hung_from_ms().unwrap_or(0), Relaxed);
    }
}
