//! A histogram that one thread writes without locks and any may read: buckets as HdrHistogram's, 3 % wide.

use std::sync::atomic::{AtomicU64, Ordering};

/// Each power of two has so many buckets.
const PARTS: usize = 32;
const PARTS_BITS: u32 = PARTS.trailing_zeros();
/// Buckets that hold all 32-bit numbers.
pub const BUCKETS: usize = (u32::BITS - PARTS_BITS + 1) as usize * PARTS;

/// The bucket of a value.
#[must_use]
pub fn bucket_of(value: u32) -> usize {
    let shift = (u32::BITS - PARTS_BITS - 1).saturating_sub(value.leading_zeros());
    shift as usize * PARTS + (value >> shift) as usize
}

/// The least and the greatest value of a bucket.
#[must_use]
pub fn range_of(bucket: usize) -> (u32, u32) {
    let shift = (bucket / PARTS).saturating_sub(1);
    let least = ((bucket - shift * PARTS) as u32) << shift;
    (least, least + ((1u32 << shift) - 1))
}

/// The bucket within which this part of all values lie; none where there are none.
#[must_use]
pub fn bucket_at(counts: impl Iterator<Item = (usize, u64)> + Clone, part: f64) -> Option<usize> {
    let all: u64 = counts.clone().map(|(_, count)| count).sum();
    let due = ((all as f64 * part).ceil() as u64).max(1);
    let (mut upto, mut last) = (0, None);
    for (bucket, count) in counts {
        (upto, last) = (upto + count, Some(bucket));
        if upto >= due {
            break;
        }
    }
    last
}

/// See the file's documentation.
#[derive(Debug)]
pub struct Histogram {
    counts: [AtomicU64; BUCKETS],
    sum: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { counts: [const { AtomicU64::new(0) }; BUCKETS], sum: AtomicU64::new(0) }
    }
}

impl Histogram {
    /// Counts a value so many times. Only the owning thread may call this: two writers would lose counts.
    pub fn record_many(&self, value: u32, times: u64) {
        let add = |cell: &AtomicU64, n: u64| cell.store(cell.load(Ordering::Relaxed) + n, Ordering::Relaxed);
        add(&self.counts[bucket_of(value)], times);
        add(&self.sum, u64::from(value) * times);
    }

    /// The sum of all values.
    #[must_use]
    pub fn sum(&self) -> u64 {
        self.sum.load(Ordering::Relaxed)
    }

    /// The buckets that hold something, each with its count, ascending.
    pub fn counts(&self) -> impl Iterator<Item = (usize, u64)> + Clone {
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed));
        counts.enumerate().filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn buckets_follow_one_another_without_a_gap() {
        assert_eq!(range_of(0).0, 0);
        for bucket in 1..BUCKETS {
            assert_eq!(range_of(bucket).0, range_of(bucket - 1).1 + 1, "{bucket}");
        }
        assert_eq!(range_of(BUCKETS - 1).1, u32::MAX);
    }

    proptest! {
        #[test]
        fn a_value_lies_in_its_bucket_which_is_narrow(value: u32, shift in 0u32..32) {
            let value = value >> shift;
            let (least, greatest) = range_of(bucket_of(value));
            prop_assert!((least..=greatest).contains(&value));
            prop_assert!(u64::from(greatest - least) * PARTS as u64 <= u64::from(least));
        }
    }

    #[test]
    fn what_was_recorded_is_read() {
        let histogram = Histogram::default();
        histogram.record_many(3, 2);
        histogram.record_many(100_000, 1);
        assert_eq!(histogram.sum(), 100_006);
        let found: Vec<_> = histogram.counts().collect();
        assert_eq!(found, [(3, 2), (bucket_of(100_000), 1)]);
    }
}
