//! Adds up the time in which a drive or the whole process has stood still.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The pauses of this process, as the watchdog sees them.
pub(crate) static PAUSES: Stalls = Stalls { total_ms: AtomicU64::new(0), until_ms: AtomicU64::new(0) };

/// Several threads may report the same stall, also while it lasts. It counts once.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    total_ms: AtomicU64,
    until_ms: AtomicU64,
}

impl Stalls {
    pub fn add(&self, since_ms: u64, now_ms: u64) {
        let counted_ms = self.until_ms.fetch_max(now_ms, Relaxed);
        self.total_ms.fetch_add(now_ms.saturating_sub(since_ms.max(counted_ms)), Relaxed);
    }

    pub fn total_ms(&self) -> u64 {
        self.total_ms.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_stalls_count_once() {
        let stalls = Stalls::default();
        for (since_ms, now_ms) in [(100, 120), (100, 150), (110, 140), (200, 210)] {
            stalls.add(since_ms, now_ms);
        }
        assert_eq!(stalls.total_ms(), 60);
    }
}
