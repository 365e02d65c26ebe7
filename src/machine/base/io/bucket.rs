//! A token bucket, for work whose size is known only afterwards.

/// Unused rate is saved for this long, so that a late timer does not lower the average. More would be spent in a burst.
pub(crate) const BURST_NS: u64 = 25_000_000;

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    /// Negative while the work is ahead of its rate.
    credit_bytes: f64,
    charged_ns: u64,
}

impl Bucket {
    /// Adds the credit for the elapsed time. Work that is further ahead than `lead_ns` is forgiven the rest.
    pub fn refill(&mut self, elapsed_ns: u64, bytes_per_s: f64, lead_ns: u64) {
        let bytes = |ns: u64| ns as f64 * bytes_per_s / 1e9;
        self.credit_bytes = (self.credit_bytes + bytes(elapsed_ns)).min(bytes(BURST_NS)).max(-bytes(lead_ns));
    }

    pub fn spend(&mut self, bytes: u64) {
        self.credit_bytes -= bytes as f64;
    }

    pub fn has_credit(&self) -> bool {
        self.credit_bytes > 0.0
    }

    /// Refills, spends, and returns how many ns further work has to wait.
    pub fn charge(&mut self, now_ns: u64, bytes: u64, bytes_per_s: f64) -> u64 {
        self.refill(now_ns.saturating_sub(self.charged_ns), bytes_per_s, u64::MAX);
        self.charged_ns = self.charged_ns.max(now_ns);
        self.spend(bytes);
        (-self.credit_bytes / bytes_per_s * 1e9) as u64
    }
}
