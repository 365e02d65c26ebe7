//! Finds the consumers that producers keep from the drive. Their reads get [debt](CatchUp::DEBT), as flushes do.
//!
//! A consumer is *falling behind* if it spends most of its time waiting for files, and does not [gain] on what producers
//! append, to whichever topic. Those can make room by writing their bytes once. A consumer that is slow by itself, or that is
//! fast anyway, does not count: producers would pay for nothing.

use crate::base::io::gain::{self, PIECE_BYTES, Shortfall, WINDOW_MS};
use ringlog_storage::background::Debt;

/// The progress of one connection's consumer.
#[derive(Default)]
pub struct CatchUp {
    /// When its last response was ready.
    responded_ms: Option<u64>,
    shortfall: Shortfall,
}

impl CatchUp {
    /// It lifts the readers' share of the drive, and doubles their turns so that these overlap. Longer turns would only delay
    /// commits, and then cost the producers their rate.
    pub const DEBT: Debt = Debt(43);

    /// How long the debt lasts after a response that has waited `reading_ms`: until the next one, if the consumer keeps waiting.
    #[must_use]
    pub fn lifetime_ms(reading_ms: u64) -> u64 {
        2 * reading_ms + WINDOW_MS
    }

    /// A response of `bytes` has waited `reading_ms` for files. Returns whether the consumer is falling behind.
    pub fn on_response(
        &mut self,
        now_ms: u64,
        reading_ms: u64,
        bytes: usize,
        appended_bytes_per_s: u64,
    ) -> bool {
        // Clients request 1 MiB of a partition by default, so a first response of that size may be a single lookup.
        let first_ms = if bytes as u64 > 4 * PIECE_BYTES { reading_ms } else { 0 };
        let elapsed_ms = self.responded_ms.replace(now_ms).map_or(first_ms, |last_ms| now_ms - last_ms);
        let is_waiting = 2 * reading_ms >= elapsed_ms;
        let appended_bytes = if is_waiting { appended_bytes_per_s * elapsed_ms / 1_000 } else { 0 };
        self.shortfall.settle(gain::due_bytes(appended_bytes), bytes as u64, PIECE_BYTES);
        is_waiting && self.shortfall.debt(PIECE_BYTES) >= CatchUp::DEBT
    }

    /// Whether the consumer has stopped reading files.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.responded_ms.is_none_or(|last_ms| now_ms >= last_ms + WINDOW_MS + super::READ_DEADLINE_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consumer_that_waits_for_the_drive_and_gains_little_is_falling_behind() {
        let (mut catch_up, mut now_ms) = (CatchUp::default(), 0);
        // The rates are in MB/s.
        for (consumed, produced, reading_ms, expected) in [
            (150, 100, 90, false),
            (50, 100, 10, false),
            (50, 100, 90, true),
            (150, 100, 90, true),
            (50, 100, 10, false),
            (250, 100, 90, false),
            (50, 0, 90, false),
        ] {
            let mut is_falling_behind = !expected;
            for _ in 0..10 {
                now_ms += 100;
                is_falling_behind =
                    catch_up.on_response(now_ms, reading_ms, consumed * 100_000, produced * 1_000_000);
            }
            assert_eq!(is_falling_behind, expected, "{consumed} of {produced}, in {reading_ms} ms");
        }
        assert!(!catch_up.is_expired(now_ms + 5_000) && catch_up.is_expired(now_ms + 20_000));
    }

    #[test]
    fn one_slow_lookup_is_no_backlog() {
        let is_falling_behind = |bytes| CatchUp::default().on_response(1_000, 1_000, bytes, 100_000_000);
        assert_eq!([1 << 20, 50 << 20].map(is_falling_behind), [false, true]);
    }
}
