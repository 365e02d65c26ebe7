//! The cleaner's debt, and its share of a core that other threads want.

use crate::base::io::{LOADED_PART, gain};
use ringlog_storage::background::Debt;

/// The time between two yields without debt. With full debt it is about the kernel's own time slice.
const SLICE_NS_MIN: u64 = 50_000;

/// How much the backlog has grown since the cleaner last caught up.
#[derive(Default)]
pub(super) struct Growth {
    lowest_bytes: Option<u64>,
    pub debt: Debt,
}

impl Growth {
    /// Takes the dirty bytes of all logs that are due.
    pub fn observe(&mut self, bytes: u64) {
        let lowest = self.lowest_bytes.unwrap_or(bytes).min(bytes);
        self.lowest_bytes = (bytes > 0).then_some(lowest);
        self.debt = gain::growth_debt(bytes - lowest);
    }
}

/// How long a pass computes beside producers before it yields its core again. The last yield took `waited_ns`.
#[must_use]
pub fn cpu_slice_ns(debt: Debt, waited_ns: u64) -> u64 {
    let slice_ns = |debt: Debt| (SLICE_NS_MIN as f64 * debt.factor()) as u64;
    // Busy cores must not starve a pass.
    (waited_ns / LOADED_PART).clamp(slice_ns(debt), slice_ns(Debt::FULL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_growing_backlog_is_debt() {
        let mut growth = Growth::default();
        let quarters = [0, 50, 51, 20, 24, 26, 40, 24, 0, 30].map(|gib: u64| {
            growth.observe(gib << 30);
            (4.0 * growth.debt.ratio()).round() as u8
        });
        assert_eq!(quarters, [0, 0, 0, 0, 1, 3, 4, 1, 0, 0]);
    }

    #[test]
    fn a_slice_grows_with_debt_and_on_a_saturated_core() {
        assert_eq!(cpu_slice_ns(Debt::NONE, 300_000), SLICE_NS_MIN);
        assert_eq!(cpu_slice_ns(Debt::NONE, 8_000_000), 800_000);
        assert_eq!(cpu_slice_ns(Debt::FULL, 0), 64 * SLICE_NS_MIN);
    }
}
