//! The limits that the cleaners of all shards share: the number of passes, and the I/O rate.

use crate::base::io::Bucket;
use std::collections::VecDeque;

/// One broker's state of `log.cleaner.threads` and `log.cleaner.io.max.bytes.per.second`.
#[derive(Debug, Default)]
pub struct CleanerLimits {
    /// The shards that run a pass, and behind them those that wait, in the order of their arrival.
    shards: VecDeque<usize>,
    rate: Bucket,
}

impl CleanerLimits {
    /// Queues a shard, and returns whether it may begin a pass.
    pub(super) fn acquire(&mut self, shard: usize, passes_max: usize) -> bool {
        if !self.shards.contains(&shard) {
            self.shards.push_back(shard);
        }
        self.shards.iter().take(passes_max).any(|other| *other == shard)
    }

    pub(super) fn release(&mut self, shard: usize) {
        self.shards.retain(|other| *other != shard);
    }

    /// Charges I/O, and returns how long the next step has to wait.
    pub(super) fn charge(&mut self, now_ns: u64, bytes: u64, bytes_per_s: f64) -> u64 {
        self.rate.charge(now_ns, bytes, bytes_per_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_take_turns() {
        let mut limits = CleanerLimits::default();
        assert!(limits.acquire(0, 1) && !limits.acquire(1, 1));
        limits.release(0);
        assert!(!limits.acquire(0, 1) && limits.acquire(1, 1));
        assert!(limits.acquire(0, 2));
    }

    #[test]
    fn the_rate_holds_with_late_timers() {
        let (mut limits, mut now_ns) = (CleanerLimits::default(), 0);
        for _ in 0..1_000 {
            now_ns += limits.charge(now_ns, 100_000, 1e7) + 5_000_000;
        }
        assert!((9_900_000_000..10_100_000_000).contains(&now_ns), "100 MB took {now_ns} ns");
    }
}
