//! The cleaner's debt, and its share of a core that other threads want.

use ringlog_storage::background::Debt;

/// The growth at which debt begins. Dirty bytes arrive a segment at a time, by default 1 GiB.
const GROWTH_BYTES_MIN: u64 = 2 << 30;
/// The growth at which it is full.
const GROWTH_BYTES_MAX: u64 = 10 << 30;
/// The time between two yields without debt...
const SLICE_NS_MIN: u64 = 50_000;
/// ... and at most, which is about the kernel's own time slice.
const SLICE_NS_MAX: u64 = 3_000_000;
/// A slice is at least this fraction of the time that the last yield took, so that busy cores cannot starve a pass.
const WAIT_PART: u64 = 8;

/// How much the backlog has grown since the cleaner last caught up. A large backlog that shrinks is no debt.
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
        self.debt = Debt::between(bytes - lowest, GROWTH_BYTES_MIN, GROWTH_BYTES_MAX);
    }
}

/// How long a pass computes beside producers before it yields its core again. The last yield took `waited_ns`.
#[must_use]
pub fn cpu_slice_ns(debt: Debt, waited_ns: u64) -> u64 {
    let for_debt = (debt.ratio() * SLICE_NS_MAX as f64) as u64;
    for_debt.max(waited_ns / WAIT_PART).clamp(SLICE_NS_MIN, SLICE_NS_MAX)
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
        assert_eq!(quarters, [0, 0, 0, 0, 1, 2, 4, 1, 0, 0]);
    }

    #[test]
    fn a_slice_grows_with_debt_and_on_a_saturated_core() {
        assert_eq!(cpu_slice_ns(Debt::NONE, 300_000), SLICE_NS_MIN);
        assert_eq!(cpu_slice_ns(Debt::NONE, 8_000_000), 1_000_000);
        assert_eq!(cpu_slice_ns(Debt::FULL, 0), SLICE_NS_MAX);
    }
}
