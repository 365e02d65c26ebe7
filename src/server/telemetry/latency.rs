//! How long something took, as Prometheus is shown it: a histogram in a few buckets.

use super::histogram::{Histogram, bucket_at, range_of};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::fmt;

/// Upper bounds of those buckets, microseconds.
pub(super) const BOUNDS_US: [u64; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// The finer bounds within each power of ten. They are at most 10 % apart, and include the coarse ones.
const FINE_STEPS: [u64; 27] = [
    100, 110, 120, 130, 140, 150, 165, 180, 195, 210, 230, 250, 275, 300, 325, 350, 380, 415, 455, 500, 550,
    600, 650, 700, 760, 830, 910,
];

/// Bounds from 100 µs to 9.1 s, from which Prometheus computes a quantile within 10 %.
pub(super) fn fine_bounds_us() -> Vec<u64> {
    (0..5).flat_map(|power| FINE_STEPS.map(|step| step * 10u64.pow(power))).collect()
}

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
        encode(encoder, &BOUNDS_US, 1_000, self.0.sum(), self.0.counts())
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
    encoder: MetricEncoder<'_>,
    bounds_us: &[u64],
    unit_ns: u64,
    sum: u64,
    counts: impl Iterator<Item = (usize, u64)>,
) -> fmt::Result {
    let mut buckets = vec![0; bounds_us.len() + 1];
    add_to_buckets(&mut buckets, bounds_us, unit_ns, counts);
    encode_buckets(encoder, bounds_us, &buckets, sum as f64 * unit_ns as f64 / 1e9)
}

/// Adds the counts of a [`Histogram`] to `buckets`, which has one for each bound and one for the rest.
pub(super) fn add_to_buckets(
    buckets: &mut [u64],
    bounds_us: &[u64],
    unit_ns: u64,
    counts: impl Iterator<Item = (usize, u64)>,
) {
    for (bucket, count) in counts {
        let least_ns = u64::from(range_of(bucket).0) * unit_ns;
        buckets[bounds_us.partition_point(|bound| bound * 1_000 < least_ns)] += count;
    }
}

pub(super) fn encode_buckets(
    mut encoder: MetricEncoder<'_>,
    bounds_us: &[u64],
    counts: &[u64],
    sum_seconds: f64,
) -> fmt::Result {
    // The encoder adds up the counts, and expects infinity as the last bound.
    let bounds = bounds_us.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
    let buckets: Vec<(f64, u64)> = bounds.zip(counts.iter().copied()).collect();
    encoder.encode_histogram::<NoLabelSet>(sum_seconds, counts.iter().sum(), &buckets, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fine_bounds_are_close_and_include_the_coarse_ones() {
        let fine = fine_bounds_us();
        assert!(fine.array_windows().all(|[low, high]| low < high && 10 * high <= 11 * low));
        assert!(BOUNDS_US.iter().all(|bound| fine.contains(bound)));
    }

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
