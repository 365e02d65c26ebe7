//! A limit on bytes per second, for work whose size is known only afterwards.

/// Unused rate is saved for this long, so that a late timer does not lower the average.
const BURST_S: f64 = 0.02;

#[derive(Debug, Default)]
pub(crate) struct Rate {
    /// Bytes beyond the rate.
    debt: f64,
    updated_ns: u64,
}

impl Rate {
    /// Charges bytes, and returns how many ns further work has to wait.
    pub fn charge(&mut self, now_ns: u64, bytes: u64, bytes_per_s: f64) -> u64 {
        let elapsed_s = now_ns.saturating_sub(self.updated_ns) as f64 / 1e9;
        self.updated_ns = self.updated_ns.max(now_ns);
        self.debt = (self.debt - elapsed_s * bytes_per_s).max(-BURST_S * bytes_per_s) + bytes as f64;
        (self.debt / bytes_per_s * 1e9) as u64
    }
}
