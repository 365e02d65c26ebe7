//! The rate of appends at which a drive saturates. It is the lower of two:
//!
//! | Rate | Because |
//! |---|---|
//! | the limit on writes, less the cost of gathered batches | runs grow with the load |
//! | that of the last saturation by producers, if they had full windows | their runs cannot grow, so many bytes stay logged |
//!
//! A limit shows only when it is reached, so the estimate of an earlier process starts out as the second. That one is
//! forgotten once the load is well above it, or reaches it without saturating the drive.

use super::limits::{REFUTING_FACTOR, Rates};

/// The bytes that a saturated drive writes per byte of gathered batches: with their frames, and the file system's journal.
const GATHERED_COST: f64 = 1.1;
/// A saturation counts after this many periods, when the average has caught up with it.
const SETTLING_PERIODS: u32 = 30;
/// A load has reached a rate at this share of it.
const REACHED_SHARE: f64 = 0.95;

#[derive(Debug, Default)]
pub(super) struct Estimate {
    pub observed: Option<f64>,
    /// Rises with each period in which the drive limits producers and falls with each other one.
    limiting_periods: u32,
}

impl Estimate {
    /// `average` is that of the last seconds. `is_limiting` says that the drive has been saturated by gathered batches.
    pub fn observe(&mut self, average: &Rates, is_limiting: bool) {
        // A follower that catches up shows nothing about the producers' windows.
        let has_producers = average.received > average.appended / 10.0;
        let step = if is_limiting && has_producers { 1 } else { -1 };
        self.limiting_periods = self.limiting_periods.saturating_add_signed(step).min(SETTLING_PERIODS);
        if self.limiting_periods == SETTLING_PERIODS {
            let are_full = average.received_with_full_window > average.received / 2.0;
            self.observed = are_full.then_some(average.appended);
        }
        let is_short_of_time = average.is_saturated() || self.limiting_periods > 0;
        let refuting_share = if is_short_of_time { REFUTING_FACTOR } else { REACHED_SHARE };
        self.observed.take_if(|rate| has_producers && average.appended > refuting_share * *rate);
    }

    /// `passed` is the share of the appended bytes that cannot be gathered.
    pub fn bytes_per_s(&self, write_limit: Option<f64>, passed: f64) -> Option<f64> {
        let cost = GATHERED_COST + (2.0 - GATHERED_COST) * passed;
        self.observed.into_iter().chain(write_limit.map(|limit| limit / cost)).reduce(f64::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_evidence_decides() {
        let mut estimate = Estimate { observed: Some(30.0), ..Estimate::default() };
        for (case, periods, [appended, received, full], is_limiting, write_limit, expected) in [
            ("an earlier process's", 50, [10.0, 10.0, 10.0], false, None, 30.0),
            ("a lower limit", 1, [10.0, 10.0, 10.0], false, Some(22.0), 20.0),
            ("a short saturation", 15, [12.0, 12.0, 12.0], true, Some(44.0), 30.0),
            ("full windows", 50, [21.0, 7.0, 7.0], true, Some(44.0), 21.0),
            ("a follower catches up", 50, [35.0, 0.0, 0.0], true, Some(44.0), 21.0),
            ("near the estimate", 50, [18.0, 6.0, 0.0], false, Some(44.0), 21.0),
            ("open windows", 50, [24.0, 8.0, 1.0], true, Some(44.0), 40.0),
            ("full windows again", 50, [21.0, 7.0, 7.0], true, None, 21.0),
            ("the drive has recovered", 50, [21.0, 7.0, 0.0], false, None, 0.0),
        ] {
            let rates = Rates { appended, received, received_with_full_window: full, ..Rates::default() };
            (0..periods).for_each(|_| estimate.observe(&rates, is_limiting));
            assert_eq!(estimate.bytes_per_s(write_limit, 0.0).unwrap_or(0.0).round(), expected, "{case}");
        }
    }
}
