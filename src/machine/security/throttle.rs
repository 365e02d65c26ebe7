//! Token buckets for client quotas, and the throttle of one connection.
//!
//! A bucket is one number: the time at which it is full again. So it needs no refill, and all shards can charge the same
//! bucket with a compare-and-swap. A request is served first and charged in full, which may leave the bucket in debt. Its
//! connection is then not read until that debt is paid (KIP-219). Connections therefore take turns in the order of their
//! requests, and a client exceeds its rate by at most the burst and one request per connection.

#[cfg(test)]
mod tests;

use crate::machine::security::quota::QuotaKey;

const MS_NS: u64 = 1_000_000;
const SECOND_NS: u64 = 1_000 * MS_NS;
/// The burst of a byte quota. It adds 2 % over the first 10 s.
const BYTES_BURST_NS: u64 = 200 * MS_NS;
/// The burst of `controller_mutation_rate`: Kafka's default of 11 windows of a second.
const MUTATIONS_BURST_NS: u64 = 11 * SECOND_NS;
/// Debt beyond this is forgiven, so that every bucket can be evicted in the end.
const DEBT_NS_MAX: u64 = 3_600 * SECOND_NS;
/// A consumer at its quota gets responses of this much of its rate.
const FETCH_NS: u64 = 20 * MS_NS;

/// A token bucket. The default is a full one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub full_at_ns: u64,
}

/// The refill rate and the size of a bucket. Its unit is a byte, a nanosecond of work, or a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Rate {
    ns_per_unit: f64,
    burst_ns: u64,
    debt_ns_max: u64,
}

impl Rate {
    /// The rate of a quota with this positive value.
    pub fn new(key: QuotaKey, value: f64) -> Rate {
        let per_second = SECOND_NS as f64 / value;
        let (ns_per_unit, burst_ns, debt_ns_max) = match key {
            QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
                (per_second, BYTES_BURST_NS, DEBT_NS_MAX)
            }
            // It delays heartbeats too, so Kafka limits this throttle to a second (KIP-124).
            QuotaKey::RequestPercentage => (100.0 / value, SECOND_NS, SECOND_NS),
            QuotaKey::ControllerMutationRate => (per_second, MUTATIONS_BURST_NS, DEBT_NS_MAX),
        };
        Rate { ns_per_unit, burst_ns, debt_ns_max }
    }

    /// The bucket after `units` were taken from it.
    pub fn charge(&self, bucket: Bucket, now_ns: u64, units: u64) -> Bucket {
        let cost_ns = (units as f64 * self.ns_per_unit).round() as u64;
        let full_at_ns = bucket.full_at_ns.max(now_ns).saturating_add(cost_ns);
        Bucket { full_at_ns: full_at_ns.min(now_ns + self.burst_ns + self.debt_ns_max) }
    }

    /// For how long the bucket stays in debt; 0 if it is not.
    pub fn debt_ns(&self, bucket: Bucket, now_ns: u64) -> u64 {
        bucket.full_at_ns.saturating_sub(now_ns + self.burst_ns)
    }

    /// How many of `costs`, taken in order, begin before the bucket is in debt (KIP-599).
    pub fn admits(&self, mut bucket: Bucket, now_ns: u64, costs: impl Iterator<Item = u64>) -> usize {
        let is_admitted = |units: &u64| {
            let has_tokens = self.debt_ns(bucket, now_ns) == 0;
            bucket = self.charge(bucket, now_ns, *units);
            has_tokens
        };
        costs.take_while(is_admitted).count()
    }
}

/// Until when one connection is not read, and how large its next fetch may be.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Throttle {
    until_ns: u64,
    /// The size of the last fetch response, or 0 if that left the bucket in debt.
    unthrottled_fetch_bytes: u64,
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

    /// The limit for the next fetch response. A response is charged after it is read, so one of `fetch.max.bytes` could
    /// take a minute of the quota at once. The limit doubles while the client stays within its quota, so that a distant
    /// client is not held below it.
    pub fn fetch_bytes_max(&self, rate: &Rate) -> u64 {
        ((FETCH_NS as f64 / rate.ns_per_unit) as u64).max(2 * self.unthrottled_fetch_bytes).max(1)
    }

    /// A fetch response of `bytes` has left the bucket with this debt.
    pub fn on_fetched(&mut self, bytes: u64, debt_ns: u64) {
        self.unthrottled_fetch_bytes = if debt_ns == 0 { bytes } else { 0 };
    }
}
