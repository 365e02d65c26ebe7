//! The rate at which a broker copies records to and from replicas that are out of sync. It follows producers' latency.
//!
//! The *baseline* is the median p99 of the last seconds in which the broker copied little or nothing. A write is *slow* if it
//! takes clearly longer than that. Every [`INTERVAL_MS`] the first row that applies sets the rate:
//!
//! | Condition | Rate |
//! |---|---|
//! | no write for a second | unlimited |
//! | no baseline yet | the minimum |
//! | over 1 % of the interval's writes were slow | cut, by up to half |
//! | copies waited for the rate | raised by a step |
//!
//! If latency rises for another reason, the rate falls to its minimum, where the new baseline is learned. If it falls far
//! below the baseline, that is dropped and measured again.

use std::collections::VecDeque;

/// The time between two adjustments.
pub(super) const INTERVAL_MS: u64 = 100;
const SECOND_MS: u64 = 1_000;
/// The lowest rate, in bytes a second.
const RATE_MIN: u64 = 2 << 20;
/// The seconds that make up the baseline. A median of so many ignores the stall of a failover, which catch-up often follows.
const BASELINE_SECONDS: usize = 15;
/// A baseline that is this many times the p99 of a second with copies is out of date.
const OUTDATED_FACTOR: u64 = 3;
/// A write is slow if it exceeds the baseline by this percentage...
const SLOW_PERCENT: u64 = 25;
/// ... and by this time. On a quiet broker, waiting behind a single piece of a copy would exceed any percentage.
const SLOW_US_MIN: u64 = 500;
/// For each percent of slow writes, the rate is cut by this many percent.
const CUT_FACTOR: u64 = 10;
/// Histogram buckets for each power of two.
const STEPS: u64 = 8;
/// Longer latencies count as this one, in microseconds.
const LATENCY_US_MAX: u64 = (1 << 24) - 1;
const BUCKETS: usize = bucket(LATENCY_US_MAX) + 1;

const fn bucket(us: u64) -> usize {
    let shift = us.ilog2() - STEPS.ilog2();
    (shift as u64 * STEPS + (us >> shift) - STEPS) as usize
}

/// A histogram of the time that writes took.
#[derive(Debug)]
pub(super) struct Latencies([u32; BUCKETS]);

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies([0; BUCKETS])
    }
}

impl Latencies {
    pub fn record(&mut self, us: u64) {
        self.0[bucket(us.clamp(STEPS, LATENCY_US_MAX))] += 1;
    }

    fn add(&mut self, other: &Latencies) {
        self.0.iter_mut().zip(&other.0).for_each(|(count, more)| *count += more);
    }

    /// The number of latencies in the buckets from this one on.
    fn count_from(&self, first: usize) -> u64 {
        self.0[first..].iter().map(|count| u64::from(*count)).sum()
    }

    /// The lower bound of the bucket that holds the 99th percentile.
    fn p99_us(&self) -> Option<u64> {
        let (tail, mut seen) = (self.count_from(0) / 100, 0);
        let at = self.0.iter().rposition(|count| {
            seen += u64::from(*count);
            seen > tail
        })? as u64;
        Some((STEPS + at % STEPS) << (at / STEPS))
    }
}

/// What one shard, or all of them, observed over some time.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub latencies: Latencies,
    /// Bytes of copies, sent and received.
    pub copied_bytes: u64,
    /// Copies waited for the rate.
    pub was_limited: bool,
}

impl Usage {
    pub fn is_copying(&self) -> bool {
        self.copied_bytes > 0 || self.was_limited
    }

    fn add(&mut self, other: &Usage) {
        self.latencies.add(&other.latencies);
        self.copied_bytes += other.copied_bytes;
        self.was_limited |= other.was_limited;
    }
}

/// One rate for all shards of a broker, since they share its disk.
#[derive(Debug)]
pub(super) struct CopyRate {
    /// In bytes a second, like `rate`.
    min: u64,
    rate: u64,
    /// The rate is unlimited from this time on.
    idle_ms: u64,
    /// Shards whose last report had copies.
    copying_shards: u64,
    interval: Usage,
    interval_began_ms: u64,
    second: Usage,
    second_began_ms: u64,
    /// The broker has copied at well over the minimum rate during this second.
    was_fast: bool,
    /// The p99 of each second of the baseline, the oldest first.
    baseline_us: VecDeque<u64>,
}

impl Default for CopyRate {
    fn default() -> CopyRate {
        CopyRate::new(RATE_MIN)
    }
}

impl CopyRate {
    pub fn new(min: u64) -> CopyRate {
        CopyRate {
            min,
            rate: min,
            idle_ms: 0,
            copying_shards: 0,
            interval: Usage::default(),
            interval_began_ms: 0,
            second: Usage::default(),
            second_began_ms: 0,
            was_fast: false,
            baseline_us: VecDeque::new(),
        }
    }

    /// Takes a shard's report, and returns that shard's rate in bytes a second; none for no limit. `was_copying` describes the
    /// shard's previous report.
    pub fn report(&mut self, now_ms: u64, usage: &Usage, was_copying: bool) -> Option<u64> {
        self.copying_shards = self.copying_shards + u64::from(usage.is_copying()) - u64::from(was_copying);
        self.interval.add(usage);
        if now_ms >= self.interval_began_ms + INTERVAL_MS {
            self.end_interval(now_ms);
        }
        if usage.latencies.count_from(0) > 0 {
            self.idle_ms = now_ms + SECOND_MS;
        }
        (now_ms < self.idle_ms).then(|| self.rate / self.copying_shards.max(1))
    }

    fn end_interval(&mut self, now_ms: u64) {
        let usage = std::mem::take(&mut self.interval);
        let elapsed_ms = now_ms - std::mem::replace(&mut self.interval_began_ms, now_ms);
        if now_ms >= self.idle_ms {
            // When writes return, the limit starts from the speed that copies have reached.
            self.rate = usage.copied_bytes * SECOND_MS / elapsed_ms;
        }
        self.was_fast |= usage.is_copying() && self.rate > 2 * self.min;
        self.second.add(&usage);
        if now_ms >= self.second_began_ms + SECOND_MS {
            self.end_second(now_ms);
        }
        self.rate = self.next_rate(&usage).max(self.min);
    }

    fn next_rate(&self, usage: &Usage) -> u64 {
        let Some(baseline_us) = self.baseline_us() else { return self.min };
        let slow_us = baseline_us + (baseline_us * SLOW_PERCENT / 100).max(SLOW_US_MIN);
        let slow = usage.latencies.count_from(bucket(slow_us.min(LATENCY_US_MAX)) + 1);
        let all = usage.latencies.count_from(0);
        if slow * 100 > all {
            self.rate - self.rate * (CUT_FACTOR * 100 * slow / all).min(50) / 100
        } else if usage.was_limited {
            self.rate + self.min / 4 + self.rate / 32
        } else {
            self.rate
        }
    }

    fn end_second(&mut self, now_ms: u64) {
        let (usage, was_fast) = (std::mem::take(&mut self.second), std::mem::take(&mut self.was_fast));
        self.second_began_ms = now_ms;
        if !usage.is_copying() {
            self.rate = self.min;
        }
        let Some(p99_us) = usage.latencies.p99_us() else { return };
        if !was_fast {
            if self.baseline_us.len() == BASELINE_SECONDS {
                self.baseline_us.pop_front();
            }
            self.baseline_us.push_back(p99_us);
        } else if Some(OUTDATED_FACTOR * p99_us) < self.baseline_us() {
            self.baseline_us.clear();
        }
    }

    fn baseline_us(&self) -> Option<u64> {
        let mut sorted = Vec::from(self.baseline_us.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;
    /// The speed of a copy without a limit, in bytes a second.
    const FULL_SPEED: u64 = 1_000 * MB;

    /// A broker with one shard.
    #[derive(Default)]
    struct Broker {
        control: CopyRate,
        now_ms: u64,
        limit: Option<u64>,
        is_copying: bool,
    }

    impl Broker {
        /// It has served writes of 10 ms for a while.
        fn loaded() -> Broker {
            let mut broker = Broker::default();
            broker.run(20, false, |_| Some(10_000));
            broker
        }

        /// Runs for some seconds, and returns the mean rate of the copy. `latency_us` maps that rate to the latency of
        /// all writes, if there are any.
        fn run(&mut self, seconds: u64, copies: bool, latency_us: impl Fn(u64) -> Option<u64>) -> u64 {
            let mut copied_bytes = 0;
            for _ in 0..seconds * SECOND_MS / INTERVAL_MS {
                let rate = if copies { self.limit.unwrap_or(u64::MAX).min(FULL_SPEED) } else { 0 };
                let mut usage = Usage {
                    copied_bytes: rate * INTERVAL_MS / SECOND_MS,
                    was_limited: copies && rate < FULL_SPEED,
                    ..Usage::default()
                };
                latency_us(rate).into_iter().for_each(|us| usage.latencies.record(us));
                copied_bytes += usage.copied_bytes;
                self.now_ms += INTERVAL_MS;
                let was_copying = std::mem::replace(&mut self.is_copying, usage.is_copying());
                self.limit = self.control.report(self.now_ms, &usage, was_copying);
            }
            copied_bytes / seconds
        }
    }

    /// A disk that has 100 MB/s to spare. Beyond that, writes take five times as long.
    fn disk(usual_us: u64) -> impl Fn(u64) -> Option<u64> {
        move |rate| Some(if rate > 100 * MB { 5 * usual_us } else { usual_us })
    }

    #[track_caller]
    fn assert_uses_spare_rate(rate: u64) {
        assert!((60 * MB..100 * MB).contains(&rate), "{rate} bytes a second");
    }

    #[test]
    fn the_99th_percentile_is_accurate_to_a_bucket() {
        assert_eq!(Latencies::default().p99_us(), None);
        for scale in [1, 37, 10_000] {
            let mut latencies = Latencies::default();
            (1..=1_000).for_each(|step| latencies.record(step * scale));
            latencies.record(u64::MAX);
            let p99_us = latencies.p99_us().unwrap();
            assert!((880 * scale..=991 * scale).contains(&p99_us), "{p99_us} at scale {scale}");
        }
    }

    #[test]
    fn a_copy_takes_the_rate_that_writes_leave() {
        assert_uses_spare_rate(Broker::loaded().run(600, true, disk(10_000)));
    }

    #[test]
    fn a_copy_that_harms_no_write_reaches_full_speed() {
        let mut broker = Broker::loaded();
        broker.run(15, true, |_| Some(10_000));
        assert_eq!(broker.run(5, true, |_| Some(10_000)), FULL_SPEED);
        broker.run(1, true, disk(10_000));
        assert!(broker.limit < Some(110 * MB), "the rate did not grow while it was unused");
    }

    #[test]
    fn an_idle_broker_has_no_limit_until_writes_begin() {
        let mut broker = Broker::default();
        assert_eq!(broker.run(5, true, |_| None), FULL_SPEED);
        broker.run(1, true, disk(10_000));
        assert_eq!(broker.limit, Some(RATE_MIN), "there is no baseline yet");
        assert_uses_spare_rate(broker.run(60, true, disk(10_000)));
        broker.run(1, true, |_| None);
        assert_eq!(broker.limit, None);
    }

    #[test]
    fn a_stall_before_the_copy_does_not_raise_the_baseline() {
        let mut broker = Broker::loaded();
        broker.run(2, false, |_| Some(1_000_000));
        assert_uses_spare_rate(broker.run(60, true, disk(10_000)));
    }

    #[test]
    fn the_baseline_follows_the_load_during_a_copy() {
        let mut broker = Broker::loaded();
        broker.run(10, true, disk(10_000));
        broker.run(1, true, disk(200_000));
        assert_eq!(broker.limit, Some(RATE_MIN));
        for usual_us in [200_000, 10_000] {
            broker.run(20, true, disk(usual_us));
            assert_uses_spare_rate(broker.run(60, true, disk(usual_us)));
        }
    }

    #[test]
    fn shards_share_the_rate_and_the_writes_of_one_limit_all() {
        let mut control = CopyRate::default();
        let (copies, mut writes) = (Usage { was_limited: true, ..Usage::default() }, Usage::default());
        writes.latencies.record(1_000);
        assert_eq!(control.report(0, &copies, false), None);
        control.report(1, &writes, false);
        assert_eq!(control.report(2, &copies, false), Some(RATE_MIN / 2));
        control.report(3, &Usage::default(), true);
        assert_eq!(control.report(4, &copies, true), Some(RATE_MIN));
    }
}
