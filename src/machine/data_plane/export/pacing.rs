//! The size of a backup's responses while the broker writes.
//!
//! Reading and sending a large response delays the shard's producers, but with small ones they could outrun the backup.
//! So responses are just large enough to carry what is [due](gain) for the broker's writes. Their size changes rarely,
//! because each decrease discards what was read ahead.

use crate::base::io::Operation;
use crate::base::io::gain::{self, WINDOW_MS};

/// Every response describes all partitions of its request, which must not cost more than its records.
const PARTITION_BYTES: u64 = 4 << 10;

/// One shard's estimate.
#[derive(Debug, Default)]
pub struct ResponseSize {
    window_start_ms: u64,
    written_at_start: u64,
    responses: u64,
    /// The size that the previous window would have needed.
    needed_bytes: u64,
}

impl ResponseSize {
    /// The limit for a response about `partitions`. `written_bytes` is the broker's total.
    pub fn limit(&mut self, now_ms: u64, written_bytes: u64, partitions: usize) -> u64 {
        self.responses += 1;
        let elapsed_ms = now_ms - self.window_start_ms;
        if elapsed_ms >= WINDOW_MS {
            let per_response = (written_bytes - self.written_at_start) / self.responses;
            // A longer window contains the pause between two backups.
            self.needed_bytes = if elapsed_ms < 2 * WINDOW_MS { gain::due_bytes(per_response) } else { 0 };
            (self.window_start_ms, self.written_at_start, self.responses) = (now_ms, written_bytes, 0);
        }
        let (bytes_min, _) = Operation::Read.piece_bytes();
        self.needed_bytes.next_power_of_two().max(bytes_min) + PARTITION_BYTES * partitions as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_have_a_steady_size_that_outruns_the_producers() {
        for (per_ms, expected) in [(60_000, 128 << 10), (500_000, 1 << 20)] {
            let mut size = ResponseSize::default();
            let limits: Vec<_> =
                (10_000..14_000).map(|ms| size.limit(ms, ms / 10 * 10 * per_ms, 0)).collect();
            assert_eq!(limits, [vec![128 << 10; 1_000], vec![expected; 3_000]].concat());
        }
    }
}
