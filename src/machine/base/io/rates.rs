//! What a drive has done: the totals that shards and workers count, and their change in a period.

use super::cost::REQUEST_BYTES;
use ringlog_storage::store::AppendTotals;

/// Larger requests count as several operations. Drives and cloud volumes split them too.
pub(super) const OPERATION_BYTES_MAX: u64 = 256 << 10;
/// An operation that is done within this time has not queued, whatever the drive's best latency is.
pub(super) const UNQUEUED_NS_MIN: u64 = 1_000_000;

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

/// Whether a commit's duration is a sample of the drive's latency. It must be small. If another operation ended meanwhile, it may
/// have queued behind that, so it counts only if it was fast.
#[must_use]
#[inline]
pub fn shows_latency(bytes: u64, began_ns: u64, ended_ns: u64, previous_ns: u64, latency_ns: u64) -> bool {
    bytes <= REQUEST_BYTES
        && (previous_ns <= began_ns || ended_ns < began_ns + latency_ns.max(UNQUEUED_NS_MIN))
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_beyond_the_latency_counts_and_only_once() {
        let ms = 1_000_000;
        assert_eq!(queued_ns(0, ms, 0, ms / 10), 0);
        assert_eq!(queued_ns(0, 10 * ms, 0, 2 * ms), 6 * ms);
        assert_eq!(queued_ns(0, 10 * ms, 9 * ms, 2 * ms), ms);
    }
}
