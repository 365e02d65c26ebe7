//! How long something took, as Prometheus is shown it: a histogram in a few buckets.

use super::histogram::{Histogram, bucket_at, range_of};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::fmt;

/// Upper bounds of those buckets, microseconds.
const BOUNDS_US: [u64; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// How long each of many took, in microseconds. One thread writes it, any may read it.
#[derive(Debug, Default)]
pub struct Latency(Histogram);

impl Latency {
    /// Counts one.
    pub fn record(&self, us: u64) {
        self.record_many(us, 1);
    }

    /// Counts so many that took as long.
    pub fn record_many(&self, us: u64, count: u64) {
        self.0.record_many(u32::try_from(us).unwrap_or(u32::MAX), count);
    }

    /// The time within which this part of them was done, at most 3 % too long, microseconds. None where nothing was counted.
    pub fn quantile_us(&self, part: f64) -> Option<u64> {
        bucket_at(self.0.counts(), part).map(|bucket| range_of(bucket).1.into())
    }
}

impl EncodeMetric for Latency {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        encode(encoder, 1_000, self.0.sum(), self.0.counts())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// Writes a histogram of values that are so many nanoseconds each: their sum, and the counts of its buckets.
///
/// # Errors
/// As the encoder.
pub(super) fn encode(
    mut encoder: MetricEncoder<'_>,
    unit_ns: u64,
    sum: u64,
    counts: impl Iterator<Item = (usize, u64)>,
) -> fmt::Result {
    // Counts of buckets that the encoder adds up; it knows the last bound as infinity.
    let bounds = BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
    let mut buckets: Vec<(f64, u64)> = bounds.map(|bound| (bound, 0)).collect();
    for (bucket, count) in counts {
        let least_ns = u64::from(range_of(bucket).0) * unit_ns;
        buckets[BOUNDS_US.partition_point(|bound| bound * 1_000 < least_ns)].1 += count;
    }
    let count = buckets.iter().map(|(_, count)| count).sum();
    encoder.encode_histogram::<NoLabelSet>(sum as f64 * unit_ns as f64 / 1e9, count, &buckets, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_the_ends_of_narrow_buckets() {
        let latency = Latency::default();
        assert_eq!(latency.quantile_us(0.5), None);
        latency.record_many(400, 98);
        latency.record(2_000);
        let of = |part| latency.quantile_us(part).unwrap();
        assert!((400..=412).contains(&of(0.5)) && of(0.98) == of(0.5));
        assert!((2_000..=2_060).contains(&of(0.99)));
        latency.record(u64::MAX);
        assert_eq!(of(1.0), u64::from(u32::MAX), "what is longer is cut");
    }
}
