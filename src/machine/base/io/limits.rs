//! A drive's limits on bytes and on operations, learned from completions.
//!
//! The highest sustained rates are lower bounds. One of them is *confirmed* as a limit once the drive has been saturated at
//! that rate, and only then do decisions and estimates rely on it.
//!
//! | The drive | Its bytes | Then |
//! |---|---|---|
//! | is saturated | are near their peak; the larger the operations, the less near | they are the limit |
//! | is saturated | otherwise | operations are the limit |
//! | is saturated far below both peaks | | it stalls or has slowed down: both peaks fall, the faster the longer it lasts |
//! | is not saturated, well above a confirmed limit | | that limit is forgotten |
//!
//! Many drives read faster than they write. So writes have a peak of their own, which only a load of mostly writes
//! can confirm.

use ringlog_storage::store::AppendTotals;
use serde::{Deserialize, Serialize};

/// Larger requests count as several operations. Drives and cloud volumes split them too.
const OPERATION_BYTES_MAX: u64 = 256 << 10;
/// An operation that is done within this time has not queued, whatever the drive's best latency is.
pub(super) const UNQUEUED_NS_MIN: u64 = 1_000_000;
/// The drive is saturated if operations queue for this share of the time.
const SATURATED_SHARE: f64 = 0.8;
/// A drive that is saturated below this share of both peaks shows no limit.
const FAR_FROM_PEAK: f64 = 0.6;
/// Beside writes, a read byte counts as this many written ones. Drives read at most about twice as fast as they write.
const READ_WEIGHT: f64 = 0.5;
/// A drive that keeps up at this multiple of a limit does not have that limit.
pub(super) const REFUTING_FACTOR: f64 = 1.2;
/// Operations of this mean size or less never use up a drive's bytes.
const SMALL_BYTES: f64 = 8192.0;
/// Those of a mean size up to this one have used them up at [`NEAR_PEAK`]. The peak is then not lowered: the governor seeks
/// the point at which both limits are reached, and would follow it down.
const MEDIUM_BYTES: f64 = 65_536.0;
const NEAR_PEAK: f64 = 0.88;
/// Larger ones have used them up at the second share of the peak, and at any share from the first size on.
const LARGE_BYTES_AND_SHARE: (f64, f64) = (196_608.0, 0.75);
/// In each saturated period, the peak of the limit falls by this factor unless it is reached again.
const DECAY: f64 = 1.0 - 1.0 / 64.0;
/// Far below both peaks, that factor applies once more for each period in a row, up to this many times.
const DECAYS_MAX: i32 = 16;

/// The number of operations that a read or write counts as.
#[must_use]
pub fn operations(bytes: u64) -> u64 {
    bytes.div_ceil(OPERATION_BYTES_MAX).max(1)
}

/// The time that an operation adds to [`Totals::queued_ns`]. The previous operation of the drive ended at `previous_ns`.
#[must_use]
#[inline]
pub fn queued_ns(began_ns: u64, ended_ns: u64, previous_ns: u64, latency_ns: u64) -> u64 {
    // A synced write may be two operations in a row.
    ended_ns.saturating_sub(previous_ns.max(began_ns + (2 * latency_ns).max(UNQUEUED_NS_MIN)))
}

/// The bytes of Produce requests since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Received {
    pub bytes: u64,
    /// Those of clients that [wait for responses](crate::base::connection::Connection::on_produce).
    pub with_full_window: u64,
}

/// What a drive has done since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// Read and written.
    pub bytes: u64,
    pub written_bytes: u64,
    /// The bytes of background work that had debt, apart from the second write of logged records.
    pub indebted_bytes: u64,
    /// The part of them that was read for consumers and followers.
    pub awaited_bytes: u64,
    pub operations: u64,
    /// The time in which some operation had been at the drive for longer than its latency explains.
    pub queued_ns: u64,
    pub commits: u64,
    /// The sum of the commits' durations.
    pub commit_ns: u64,
    pub appends: AppendTotals,
    /// On all drives.
    pub received: Received,
}

/// The change of the [`Totals`] per second.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rates {
    pub bytes: f64,
    pub written_bytes: f64,
    pub indebted_bytes: f64,
    pub awaited_bytes: f64,
    pub operations: f64,
    pub queued_share: f64,
    pub commits: f64,
    pub commits_in_flight: f64,
    pub appended: f64,
    pub logged: f64,
    pub passed: f64,
    pub received: f64,
    pub received_with_full_window: f64,
}

impl Rates {
    pub fn between(before: &Totals, after: &Totals, elapsed_ns: u64) -> Rates {
        let rate =
            |of: fn(&Totals) -> u64| of(after).saturating_sub(of(before)) as f64 * 1e9 / elapsed_ns as f64;
        Rates {
            bytes: rate(|it| it.bytes),
            written_bytes: rate(|it| it.written_bytes),
            indebted_bytes: rate(|it| it.indebted_bytes),
            awaited_bytes: rate(|it| it.awaited_bytes),
            operations: rate(|it| it.operations),
            queued_share: rate(|it| it.queued_ns) / 1e9,
            commits: rate(|it| it.commits),
            commits_in_flight: rate(|it| it.commit_ns) / 1e9,
            appended: rate(|it| it.appends.appended),
            logged: rate(|it| it.appends.logged),
            passed: rate(|it| it.appends.passed),
            received: rate(|it| it.received.bytes),
            received_with_full_window: rate(|it| it.received.with_full_window),
        }
    }

    /// Combines each rate with that of `other`.
    pub fn zip(&self, other: &Rates, combine: impl Fn(f64, f64) -> f64) -> Rates {
        Rates {
            bytes: combine(self.bytes, other.bytes),
            written_bytes: combine(self.written_bytes, other.written_bytes),
            indebted_bytes: combine(self.indebted_bytes, other.indebted_bytes),
            awaited_bytes: combine(self.awaited_bytes, other.awaited_bytes),
            operations: combine(self.operations, other.operations),
            queued_share: combine(self.queued_share, other.queued_share),
            commits: combine(self.commits, other.commits),
            commits_in_flight: combine(self.commits_in_flight, other.commits_in_flight),
            appended: combine(self.appended, other.appended),
            logged: combine(self.logged, other.logged),
            passed: combine(self.passed, other.passed),
            received: combine(self.received, other.received),
            received_with_full_window: combine(
                self.received_with_full_window,
                other.received_with_full_window,
            ),
        }
    }

    pub fn is_saturated(&self) -> bool {
        self.queued_share >= SATURATED_SHARE
    }

    /// The written bytes that the load is worth, if it is mostly writes.
    fn as_writes(&self) -> Option<f64> {
        let read_bytes = self.bytes - self.written_bytes;
        (read_bytes < self.written_bytes).then_some(self.written_bytes + READ_WEIGHT * read_bytes)
    }

    pub fn has_large_operations(&self) -> bool {
        self.bytes > MEDIUM_BYTES * self.operations
    }
}

/// What a drive runs out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Limit {
    Bytes,
    Operations,
}

/// The highest sustained rate of bytes or operations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peak {
    pub per_s: f64,
    /// Its value when it was last confirmed.
    confirmed: Option<f64>,
}

impl Peak {
    /// The rate, if it is confirmed as a limit.
    pub fn limit(&self) -> Option<f64> {
        self.confirmed.map(|_| self.per_s)
    }

    fn confirm(&mut self, rate: f64) {
        self.per_s = rate.max(self.per_s * DECAY);
        self.confirmed = Some(self.per_s);
    }
}

#[derive(Debug, Default)]
pub(super) struct Limits {
    pub bytes: Peak,
    pub written_bytes: Peak,
    pub operations: Peak,
    /// The saturated periods in a row that were far below both peaks.
    slow_periods: i32,
}

impl Limits {
    /// Whether small operations are near their peak while bytes are left. Clients that wait for each other can keep a drive
    /// there without ever saturating it.
    pub fn has_more_bytes_than_operations(&self, rates: &Rates) -> bool {
        rates.operations >= NEAR_PEAK * self.operations.per_s
            && rates.bytes < (NEAR_PEAK * self.bytes.per_s).min(MEDIUM_BYTES * rates.operations)
    }

    /// Learns from rates that were sustained. Returns the limit that the drive is at, if any.
    pub fn observe(&mut self, rates: &Rates) -> Option<Limit> {
        let writes = rates.as_writes();
        for (peak, rate) in [
            (&mut self.bytes, rates.bytes),
            (&mut self.written_bytes, writes.unwrap_or(rates.written_bytes)),
            (&mut self.operations, rates.operations),
        ] {
            peak.per_s = peak.per_s.max(rate);
            peak.confirmed.take_if(|limit| !rates.is_saturated() && rate > REFUTING_FACTOR * *limit);
        }
        let slow_periods = std::mem::take(&mut self.slow_periods);
        if !rates.is_saturated() || rates.operations == 0.0 {
            return None;
        }
        let written_share = writes.map_or(0.0, |bytes| bytes / self.written_bytes.per_s);
        let (bytes_share, mean_bytes) =
            (written_share.max(rates.bytes / self.bytes.per_s), rates.bytes / rates.operations);
        if bytes_share.max(rates.operations / self.operations.per_s) < FAR_FROM_PEAK {
            self.slow_periods = DECAYS_MAX.min(slow_periods + 1);
            self.bytes.per_s *= DECAY.powi(self.slow_periods);
            self.operations.per_s *= DECAY.powi(self.slow_periods);
            self.written_bytes.per_s *= if writes.is_some() { DECAY.powi(self.slow_periods) } else { 1.0 };
            return None;
        }
        let (large_bytes, large_share) = LARGE_BYTES_AND_SHARE;
        let is_large =
            mean_bytes >= large_bytes || (rates.has_large_operations() && bytes_share >= large_share);
        if !is_large && (mean_bytes <= SMALL_BYTES || bytes_share < NEAR_PEAK) {
            self.operations.confirm(rates.operations);
            return Some(Limit::Operations);
        }
        self.bytes.confirm(if is_large { rates.bytes } else { self.bytes.per_s });
        if let Some(bytes) = writes {
            self.written_bytes.confirm(if is_large { bytes } else { self.written_bytes.per_s });
        }
        self.operations.confirmed.take_if(|limit| rates.operations > *limit);
        Some(Limit::Bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(mb: f64, operations: f64, queued_share: f64) -> Rates {
        Rates { bytes: mb * 1e6, operations, queued_share, ..Rates::default() }
    }

    #[test]
    fn a_peak_is_a_limit_only_after_saturation() {
        let mut limits = Limits::default();
        assert_eq!((limits.observe(&rates(60.0, 500.0, 0.3)), limits.bytes.limit()), (None, None));
        assert_eq!(limits.observe(&rates(125.0, 600.0, 1.0)), Some(Limit::Bytes));
        assert_eq!((limits.bytes.limit(), limits.operations.limit()), (Some(125e6), None));
        assert_eq!(limits.observe(&rates(48.0, 3_000.0, 1.0)), Some(Limit::Operations));
        assert_eq!((limits.bytes.limit(), limits.operations.limit()), (Some(125e6), Some(3_000.0)));
    }

    #[test]
    fn bytes_are_left_only_beside_many_small_operations() {
        let mut limits = Limits::default();
        limits.observe(&rates(125.0, 500.0, 1.0));
        let has_more_bytes = [(90.0, 2_900.0), (120.0, 2_900.0), (40.0, 1_000.0)].map(|(mb, operations)| {
            limits.observe(&rates(mb, operations, 0.5));
            limits.has_more_bytes_than_operations(&rates(mb, operations, 0.5))
        });
        assert_eq!(has_more_bytes, [true, false, false]);
    }

    #[test]
    fn a_stall_confirms_nothing_and_a_faster_drive_refutes_a_limit() {
        let mut limits = Limits::default();
        limits.observe(&rates(100.0, 1_000.0, 0.0));
        assert_eq!((limits.observe(&rates(10.0, 50.0, 1.0)), limits.bytes.limit()), (None, None));
        limits.observe(&rates(100.0, 500.0, 1.0));
        limits.observe(&rates(130.0, 500.0, 0.1));
        assert_eq!(limits.bytes.limit(), None);
    }

    #[test]
    fn the_limit_follows_a_drive_that_slows_down() {
        let mut limits = Limits::default();
        limits.observe(&rates(500.0, 2_000.0, 1.0));
        (0..15).for_each(|_| _ = limits.observe(&rates(125.0, 500.0, 1.0)));
        assert!(limits.bytes.limit().is_some_and(|limit| limit < 250e6), "{limits:?}");
        (0..35).for_each(|_| _ = limits.observe(&rates(125.0, 500.0, 1.0)));
        assert_eq!(limits.bytes.limit(), Some(125e6));
    }

    #[test]
    fn only_the_time_beyond_the_latency_counts_and_only_once() {
        let ms = 1_000_000;
        assert_eq!(queued_ns(0, ms, 0, ms / 10), 0);
        assert_eq!(queued_ns(0, 10 * ms, 0, 2 * ms), 6 * ms);
        assert_eq!(queued_ns(0, 10 * ms, 9 * ms, 2 * ms), ms);
    }
}
