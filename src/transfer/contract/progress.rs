//! A command's progress, and the estimate of its remaining time.

use std::collections::VecDeque;

/// Rates are averages over this time.
const WINDOW_MS: u64 = 20_000;

/// What [`Progress::done`] counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unit {
    /// Bytes.
    #[default]
    Bytes,
    /// Offsets, including those that compaction has removed.
    Records,
    /// Objects of a store.
    Objects,
}

/// A snapshot of a command's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current step in lower case, such as "copying".
    pub phase: &'static str,
    /// The unit of `done` and `total`.
    pub unit: Unit,
    /// The finished work.
    pub done: u64,
    /// All known work, or 0 while it is unknown. It may grow.
    pub total: u64,
    /// The bytes that this run has transferred.
    pub bytes: u64,
}

impl Progress {
    /// The unfinished work.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.total.saturating_sub(self.done)
    }
}

/// The recent snapshots of one phase.
#[derive(Debug, Default)]
pub struct Estimate {
    samples: VecDeque<(u64, Progress)>,
}

impl Estimate {
    /// Adds a snapshot.
    pub fn record(&mut self, now_ms: u64, progress: Progress) {
        // Until the first bytes move, a command is still discovering its total and the work of earlier runs.
        let is_comparable = |old: &Progress| {
            old.phase == progress.phase && old.total > 0 && (old.bytes > 0 || progress.bytes == 0)
        };
        self.samples.retain(|(ms, old)| ms + WINDOW_MS >= now_ms && is_comparable(old));
        self.samples.push_back((now_ms, progress));
    }

    /// The recent transfer rate.
    #[must_use]
    pub fn bytes_per_second(&self) -> Option<u64> {
        let ((from_ms, from), (to_ms, to)) = self.samples.front().zip(self.samples.back())?;
        to.bytes.checked_sub(from.bytes)?.saturating_mul(1_000).checked_div(to_ms - from_ms)
    }

    /// The time until no work remains. `None` if the source grows at least as fast as it is copied.
    #[must_use]
    pub fn remaining_ms(&self) -> Option<u64> {
        let ((from_ms, from), (to_ms, to)) = self.samples.front().zip(self.samples.back())?;
        let gained = from.remaining().checked_sub(to.remaining())?;
        let ms = (u128::from(to.remaining()) * u128::from(to_ms - from_ms)).checked_div(gained.into())?;
        ms.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn estimate(samples: &[(u64, u64, u64)]) -> Estimate {
        let mut estimate = Estimate::default();
        for &(ms, done, total) in samples {
            estimate.record(ms, Progress { done, total, bytes: done, ..Progress::default() });
        }
        estimate
    }

    #[test]
    fn the_estimate_allows_for_a_growing_source() {
        let growing = estimate(&[(0, 100, 1_000), (1_000, 300, 1_100)]);
        assert_eq!((growing.bytes_per_second(), growing.remaining_ms()), (Some(200), Some(8_000)));
        assert_eq!(estimate(&[(0, 100, 1_000), (1_000, 300, 1_200)]).remaining_ms(), None);
    }

    #[test]
    fn startup_and_old_samples_do_not_count() {
        assert_eq!(estimate(&[(0, 0, 10), (1_000, 100, 300), (2_000, 200, 300)]).remaining_ms(), Some(1_000));
        assert_eq!(
            estimate(&[(0, 1, 300), (60_000, 100, 300), (61_000, 200, 300)]).remaining_ms(),
            Some(1_000)
        );
    }
}
