//! The usage of client quotas, and the throttle of one connection.
//!
//! Usage is counted as time: how long the quota's rate takes to pay for it. A request is served first and charged in full,
//! which may leave its bucket in debt. Its connection is then not read for as long as that debt (KIP-219). The debt is the
//! larger of two:
//!
//! - Kafka's: the usage in a sliding window of samples, minus the length of that window. Mutations and connections have no
//!   samples, so they proceed at an even rate after a burst.
//! - That of a token bucket which holds one window. Samples expire whether or not they were paid for, so with them alone,
//!   a client with large requests and many or new connections would stay above its rate.

#[cfg(test)]
mod tests;

use crate::cluster::security::quota::QuotaKey;

const MS_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000 * MS_NS;
/// Debt beyond this is forgiven, so that every bucket can be evicted in the end.
const DEBT_NS_MAX: u64 = 3_600 * SECOND_NS;
/// A consumer that has used up its quota gets responses of this much of its rate.
const FETCH_NS_MIN: u64 = 20 * MS_NS;
/// The most samples in a bucket. A window with more is divided into this many longer ones.
const SAMPLES_MAX: u64 = 64;
/// A longer window is shortened to this, so that no sum overflows.
const WINDOW_SECONDS_MAX: u64 = 365 * 86_400;

/// The time over which usage is averaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    sample_ns: u64,
    length_ns: u64,
}

impl Window {
    /// Both numbers are positive.
    pub fn new(samples: u64, sample_seconds: u64) -> Window {
        let length_ns = samples.saturating_mul(sample_seconds).min(WINDOW_SECONDS_MAX) * SECOND_NS;
        Window { sample_ns: length_ns.div_ceil(samples.min(SAMPLES_MAX)), length_ns }
    }
}

/// The windows of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// `quota.window.*`.
    pub clients: Window,
    /// `controller.quota.window.*`.
    pub mutations: Window,
}

/// The usage of one quota by the clients that share it. The default is an unused one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// When all usage is paid for.
    full_at_ns: u64,
    /// Oldest first.
    samples: Vec<Sample>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    /// One window after its first charge.
    expires_ns: u64,
    used_ns: u64,
}

impl Bucket {
    /// Whether it behaves like a new bucket from now on.
    pub fn is_unused(&self, now_ns: u64) -> bool {
        self.full_at_ns <= now_ns && self.live_samples(now_ns).next().is_none()
    }

    fn live_samples(&self, now_ns: u64) -> impl Iterator<Item = &Sample> {
        self.samples.iter().filter(move |sample| sample.expires_ns > now_ns)
    }
}

/// The rate and the window of a quota. Its unit is a byte, a nanosecond of work, a partition, or a connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    ns_per_unit: f64,
    window: Window,
    has_samples: bool,
    debt_ns_max: u64,
}

impl Rate {
    /// The rate of a quota with this value. At 0, every charge causes the longest throttle.
    pub fn new(key: QuotaKey, value: f64, windows: Windows) -> Rate {
        let (ns_per_unit, window) = (SECOND_NS as f64 / value, windows.clients);
        let rate = Rate { ns_per_unit, window, has_samples: true, debt_ns_max: DEBT_NS_MAX };
        match key {
            QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => rate,
            // It delays heartbeats too, so Kafka limits this throttle to one sample (KIP-124).
            QuotaKey::RequestPercentage => {
                Rate { ns_per_unit: 100.0 / value, debt_ns_max: window.sample_ns, ..rate }
            }
            QuotaKey::ControllerMutationRate => {
                Rate { window: windows.mutations, has_samples: false, ..rate }
            }
            // Kafka delays a connection by one sample at most (KIP-612).
            QuotaKey::ConnectionCreationRate => {
                Rate { has_samples: false, debt_ns_max: window.sample_ns, ..rate }
            }
        }
    }

    /// Adds `units` to the bucket's usage.
    pub fn charge(&self, bucket: &mut Bucket, now_ns: u64, units: u64) {
        let used_ns_max = self.window.length_ns + self.debt_ns_max;
        let used_ns = ((units as f64 * self.ns_per_unit).round() as u64).min(used_ns_max);
        bucket.full_at_ns = (bucket.full_at_ns.max(now_ns) + used_ns).min(now_ns + used_ns_max);
        if !self.has_samples || used_ns == 0 {
            return;
        }
        let expires_ns = now_ns + self.window.length_ns;
        match bucket.samples.last_mut() {
            Some(last) if expires_ns < last.expires_ns + self.window.sample_ns => {
                last.used_ns = (last.used_ns + used_ns).min(used_ns_max);
            }
            _ => {
                bucket.samples.retain(|sample| sample.expires_ns > now_ns);
                bucket.samples.push(Sample { expires_ns, used_ns });
            }
        }
    }

    /// Adds `units` to the bucket's usage, unless that would leave it in debt. Returns whether it did.
    pub fn try_charge(&self, bucket: &mut Bucket, now_ns: u64, units: u64) -> bool {
        let mut charged = bucket.clone();
        self.charge(&mut charged, now_ns, units);
        let is_within = self.debt_ns(&charged, now_ns) == 0;
        if is_within {
            *bucket = charged;
        }
        is_within
    }

    /// For how long a client of the bucket is throttled; 0 if it is within its quota.
    pub fn debt_ns(&self, bucket: &Bucket, now_ns: u64) -> u64 {
        self.used_ns(bucket, now_ns).saturating_sub(self.window.length_ns).min(self.debt_ns_max)
    }

    /// The limit for a fetch response: what is left of the quota. A response is charged after it is read, so one of
    /// `fetch.max.bytes` could otherwise take minutes of the quota at once.
    pub fn fetch_bytes_max(&self, bucket: &Bucket, now_ns: u64) -> u64 {
        let left_ns = self.window.length_ns.saturating_sub(self.used_ns(bucket, now_ns));
        ((left_ns.max(FETCH_NS_MIN) as f64 / self.ns_per_unit) as u64).max(1)
    }

    /// How many of `costs`, taken in order, begin before the bucket is in debt (KIP-599).
    pub fn admits(&self, mut bucket: Bucket, now_ns: u64, costs: impl Iterator<Item = u64>) -> usize {
        let is_admitted = |units: &u64| {
            let has_tokens = self.debt_ns(&bucket, now_ns) == 0;
            self.charge(&mut bucket, now_ns, *units);
            has_tokens
        };
        costs.take_while(is_admitted).count()
    }

    /// How much of the window is not available.
    fn used_ns(&self, bucket: &Bucket, now_ns: u64) -> u64 {
        let unpaid_ns = bucket.full_at_ns.saturating_sub(now_ns);
        if !self.has_samples {
            return unpaid_ns;
        }
        // As in Kafka, the window's last sample counts only as far as it has elapsed. The subtraction saturates because
        // another shard may have charged with a later clock reading.
        let Window { sample_ns, length_ns } = self.window;
        let oldest = bucket.live_samples(now_ns).next();
        let age_ns = oldest.map_or(0, |oldest| (now_ns + length_ns).saturating_sub(oldest.expires_ns));
        let sampled_ns: u64 = bucket.live_samples(now_ns).map(|sample| sample.used_ns).sum();
        unpaid_ns.max(sampled_ns + sample_ns - age_ns % sample_ns)
    }
}

/// Until when one connection is not read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    until_ns: u64,
}

impl Throttle {
    /// Makes the throttle last until a debt is paid. Returns by how many ms that extends it.
    pub fn extend(&mut self, now_ns: u64, debt_ns: u64) -> u64 {
        let before_ms = self.remaining_ms(now_ns);
        self.until_ns = self.until_ns.max(now_ns + debt_ns);
        self.remaining_ms(now_ns) - before_ms
    }

    /// What is left of the throttle, rounded up.
    pub fn remaining_ms(&self, now_ns: u64) -> u64 {
        self.until_ns.saturating_sub(now_ns).div_ceil(MS_NS)
    }
}

/// Whether a fetch that has read partitions of these `sizes` under the limit `max_bytes` must read again, now that only
/// `left_bytes` of its quota remain. Otherwise each of several concurrent fetches could take all that was left.
pub fn must_read_again(max_bytes: usize, left_bytes: usize, sizes: impl IntoIterator<Item = usize>) -> bool {
    // The tolerance keeps a stream of small fetches from restarting a large one again and again.
    left_bytes < max_bytes - max_bytes / 8 && sizes.into_iter().sum::<usize>() > left_bytes
}
