//! Spreads a shard's uploads over time while producers write.
//!
//! Partitions with equal traffic fill their objects together. At full speed, copying and sending them would take all cores
//! and the network for a moment. So uploads run only at the rate that is [due](gain). Full debt doubles it.

use crate::base::io::Bucket;
use crate::base::io::gain;
use ringlog_storage::background::Debt;

/// Lets a quiet shard upload a history.
const BYTES_PER_S_MIN: u64 = 64_000_000;
/// A byte is charged when it is read, and again when it is sent.
const CHARGES_PER_BYTE: f64 = 2.0;

/// The pace of one shard's uploads.
#[derive(Default)]
pub struct UploadPace {
    rate: Bucket,
    /// The time and the produced bytes of the last sample.
    sample: Option<(u64, u64)>,
    produced_bytes_per_s: u64,
}

impl UploadPace {
    /// Takes the total that the shard has appended as a leader.
    pub fn observe(&mut self, now_ns: u64, produced_bytes: u64) {
        let (sampled_ns, sampled_bytes) = *self.sample.get_or_insert((now_ns, produced_bytes));
        if now_ns >= sampled_ns + gain::WINDOW_MS * 1_000_000 {
            let bytes = produced_bytes.saturating_sub(sampled_bytes);
            self.produced_bytes_per_s = (bytes as f64 * 1e9 / (now_ns - sampled_ns) as f64) as u64;
            self.sample = Some((now_ns, produced_bytes));
        }
    }

    /// Returns the ns to wait before reading or sending these bytes.
    pub fn charge(&mut self, now_ns: u64, bytes: u64, debt: Debt) -> u64 {
        let bytes_per_s =
            BYTES_PER_S_MIN.max(gain::due_bytes(self.produced_bytes_per_s)) as f64 * (1.0 + debt.ratio());
        self.rate.charge(now_ns, bytes, CHARGES_PER_BYTE * bytes_per_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_outrun_any_produce_rate_by_a_bounded_factor() {
        for (produced_mb_per_s, debt, expected_mb_per_s) in
            [(1, Debt::NONE, 64), (100, Debt::NONE, 150), (100, Debt::FULL, 300), (2_000, Debt::NONE, 3_000)]
        {
            let (mut pace, mut now_ns, mut uploaded_mb) = (UploadPace::default(), 0, 0_u64);
            while now_ns < 100_000_000_000 {
                pace.observe(now_ns, now_ns * produced_mb_per_s / 1_000);
                for _ in ["read", "send"] {
                    now_ns += pace.charge(now_ns, 1_000_000, debt);
                }
                uploaded_mb += 1;
            }
            assert!((98..=101).contains(&(uploaded_mb / expected_mb_per_s)), "{uploaded_mb}");
        }
    }
}
