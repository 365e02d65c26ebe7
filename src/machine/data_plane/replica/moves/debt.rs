//! Gives a move more of the disks' time while it does not gain on the producers.
//!
//! Debt for the lag alone would hold the lag constant. So the copy owes one and a half bytes for each appended one.

use ringlog_storage::background::Debt;

/// Debt rises over this range of owed bytes.
const OWED_BYTES: (u64, u64) = (8 << 20, 64 << 20);

#[derive(Default)]
pub(super) struct Shortfall {
    /// The log's bytes and the copied bytes at the last observation.
    last: Option<(u64, u64)>,
    owed_bytes: u64,
}

impl Shortfall {
    /// Retention and truncation lower both counts. Only their growth matters.
    pub fn observe(&mut self, total_bytes: u64, copied_bytes: u64) {
        let Some((total, copied)) = self.last.replace((total_bytes, copied_bytes)) else { return };
        let due = self.owed_bytes + total_bytes.saturating_sub(total) * 3 / 2;
        self.owed_bytes = due.saturating_sub(copied_bytes.saturating_sub(copied)).min(OWED_BYTES.1);
    }

    pub fn debt(&self) -> Debt {
        Debt::between(self.owed_bytes, OWED_BYTES.0, OWED_BYTES.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_that_does_not_gain_has_debt() {
        let (mut shortfall, mut total, mut copied) = (Shortfall::default(), 1u64 << 40, 0u64);
        for (appended_mib, copied_mib, debt) in
            [(0u64, 0u64, Debt::NONE), (2, 2, Debt::FULL), (2, 4, Debt::NONE)]
        {
            for _ in 0..100 {
                total += appended_mib << 20;
                copied += copied_mib << 20;
                shortfall.observe(total, copied);
            }
            assert_eq!(shortfall.debt(), debt);
        }
    }
}
