//! The rate of appends at which a drive saturates.
//!
//! | The estimate is, in this order | Because |
//! |---|---|
//! | the rate of the last saturation, if the producers had full windows | their runs cannot grow, so many bytes stay logged |
//! | the limit on writes, less the cost of gathered batches | runs grow with the load |
//! | that of an earlier process | a limit shows only when it is reached |
//!
//! The first and the last are forgotten once the load is well above them.

use super::limits::{REFUTING_FACTOR, Rates};

/// The bytes that a saturated drive writes per byte of gathered batches: with their frames, and the file system's journal.
const GATHERED_COST: f64 = 1.1;

#[derive(Debug, Default)]
pub(super) struct Estimate {
    with_full_windows: Option<f64>,
    pub earlier: Option<f64>,
}

impl Estimate {
    /// `average` is that of the last seconds. `is_limiting` says that the drive has been saturated by gathered batches.
    pub fn observe(&mut self, average: &Rates, is_limiting: bool) {
        if is_limiting {
            let are_full = average.received_with_full_window > average.received / 2.0;
            self.with_full_windows = are_full.then_some(average.appended);
        }
        for known in [&mut self.with_full_windows, &mut self.earlier] {
            known.take_if(|rate| average.appended > REFUTING_FACTOR * *rate);
        }
    }

    /// `passed` is the share of the appended bytes that cannot be gathered.
    pub fn bytes_per_s(&self, write_limit: Option<f64>, passed: f64) -> Option<f64> {
        let cost = GATHERED_COST + (2.0 - GATHERED_COST) * passed;
        self.with_full_windows.or(write_limit.map(|limit| limit / cost)).or(self.earlier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_evidence_decides() {
        let mut estimate = Estimate { earlier: Some(30.0), ..Estimate::default() };
        let estimates = [
            (10.0, 1.0, false, None),
            (21.0, 1.0, true, Some(44.0)),
            (5.0, 0.0, false, Some(44.0)),
            (24.0, 0.1, true, Some(44.0)),
            (21.0, 1.0, true, None),
            (26.0, 0.0, false, None),
            (37.0, 0.0, false, None),
        ]
        .map(|(appended, full, is_limiting, write_limit)| {
            let rates =
                Rates { appended, received: 1.0, received_with_full_window: full, ..Rates::default() };
            estimate.observe(&rates, is_limiting);
            estimate.bytes_per_s(write_limit, 0.0).map(f64::round)
        });
        assert_eq!(estimates.map(|rate| rate.unwrap_or(0.0)), [30.0, 21.0, 21.0, 40.0, 21.0, 30.0, 0.0]);
    }
}
