//! The rate of appends at which a drive saturates. It is the lower of two:
//!
//! | Rate | Because |
//! |---|---|
//! | the limit on writes, less the cost of gathered batches | runs grow with the load |
//! | that of the last heavy load with full windows, over the share of the drive that it used | their runs cannot grow, so many bytes stay logged |
//!
//! A limit shows only when it is reached, so the estimate of an earlier process starts out as the second. That one is
//! forgotten once the load is well above it, or reaches it without gathering, unless that load shows it again.

use super::model::{HEAVY, NEAR, NOTABLE, REACHED};
use super::rates::Rates;

/// The bytes that a saturated drive writes per byte of gathered batches: with their frames, and the file system's journal.
const GATHERED_COST: f64 = 1.1;

#[derive(Debug, Default)]
pub(super) struct Estimate {
    pub observed: Option<f64>,
}

impl Estimate {
    /// `average` is that of the last seconds. `limited` is the present rate of appends, if gathered batches saturate the drive.
    pub fn observe(
        &mut self,
        average: &Rates,
        limited: Option<f64>,
        write_limit: Option<f64>,
        is_gathering: bool,
    ) {
        // A follower that catches up shows nothing about the producers' windows.
        if average.received <= NOTABLE * average.appended {
            return;
        }
        let are_full = average.received_with_full_window > average.received / 2.0;
        // With replicas, the slowest drive of the cluster holds the producers back, and this one need never saturate.
        let used = write_limit.map(|limit| average.written_bytes / limit).filter(|used| *used >= HEAVY);
        // Appends explain two writes of each byte. More are those of compaction or a move.
        let are_own_writes = average.written_bytes <= 2.0 * GATHERED_COST * average.appended;
        let refuting_share = if is_gathering { 1.0 / NEAR } else { REACHED };
        self.observed.take_if(|rate| average.appended > refuting_share * *rate);
        // At the start of a saturation, the average is too low.
        if limited.is_some_and(|rate| average.appended >= REACHED * rate) {
            self.observed = are_full.then_some(average.appended);
        } else if let Some(used) = used.filter(|_| are_full && are_own_writes) {
            // Full windows turn a queue into a lower rate, so this load stops where queueing begins.
            self.observed = Some(average.appended / (used / NEAR).min(1.0));
        }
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
        let mut estimate = Estimate { observed: Some(30.0) };
        for (case, [appended, received, full], limited, is_gathering, write_limit, expected) in [
            ("an earlier process's", [10.0, 10.0, 10.0], None, false, None, 30.0),
            ("a lower limit", [10.0, 10.0, 10.0], None, false, Some(22.0), 20.0),
            ("a short saturation", [12.0, 12.0, 12.0], Some(21.0), true, Some(44.0), 30.0),
            ("full windows", [21.0, 7.0, 7.0], Some(21.0), true, Some(44.0), 21.0),
            ("a period without a queue", [21.0, 7.0, 7.0], None, true, Some(44.0), 21.0),
            ("a follower catches up", [35.0, 0.0, 0.0], Some(35.0), true, Some(44.0), 21.0),
            ("near the estimate", [18.0, 6.0, 0.0], None, false, Some(44.0), 21.0),
            ("open windows", [24.0, 8.0, 1.0], Some(24.0), true, Some(44.0), 40.0),
            ("full windows again", [21.0, 7.0, 7.0], Some(21.0), true, None, 21.0),
            ("the drive has recovered", [21.0, 7.0, 0.0], None, false, None, 0.0),
        ] {
            let rates = Rates { appended, received, received_with_full_window: full, ..Rates::default() };
            estimate.observe(&rates, limited, write_limit, is_gathering);
            assert_eq!(estimate.bytes_per_s(write_limit, 0.0).unwrap_or(0.0).round(), expected, "{case}");
        }
    }

    #[test]
    fn full_windows_that_use_up_a_drive_without_a_queue_show_its_rate() {
        let (appended, written_bytes, received) = (20.0, 40.0, 7.0);
        let rates = Rates {
            appended,
            written_bytes,
            received,
            received_with_full_window: received,
            ..Rates::default()
        };
        let mut estimate = Estimate::default();
        estimate.observe(&rates, None, Some(40.0), false);
        assert_eq!(estimate.bytes_per_s(Some(40.0), 0.0), Some(20.0));
    }

    #[test]
    fn full_windows_show_the_rate_of_a_drive_that_waits_for_a_slower_one() {
        for (appended, written_bytes, full, expected) in [
            (18.0, 36.0, 6.0, 18.0),
            (15.0, 30.0, 6.0, 17.0),
            (18.0, 36.0, 0.0, 36.0),
            (10.0, 20.0, 6.0, 36.0),
            (6.0, 36.0, 6.0, 36.0),
        ] {
            let received = 6.0;
            let rates = Rates {
                appended,
                written_bytes,
                received,
                received_with_full_window: full,
                ..Rates::default()
            };
            let mut estimate = Estimate::default();
            estimate.observe(&rates, None, Some(40.0), true);
            assert_eq!(estimate.bytes_per_s(Some(40.0), 0.0).map(f64::round), Some(expected));
        }
    }
}
