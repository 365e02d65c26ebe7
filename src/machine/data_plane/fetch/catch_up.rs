//! Finds the consumers that producers keep from the drive. Their reads get [debt](CatchUp::DEBT), as flushes do.
//!
//! A consumer is *falling behind* if it spends most of its time waiting for files, and still reads little more than the
//! producers append, to whichever topic. Those can make room by writing their bytes once. A consumer that is slow by itself,
//! or that is fast anyway, does not count: producers would pay for nothing.

use ringlog_storage::background::Debt;

/// A consumer is judged after this long.
const PERIOD_MS: u64 = 500;
/// It falls behind below the first multiple of the producers' rate, and stops above the second. The debt itself raises its
/// rate, so a single threshold would oscillate.
const RATE_MULTIPLES: (f64, f64) = (1.25, 2.0);

/// The progress of one connection's consumer.
#[derive(Default)]
pub struct CatchUp {
    period: Option<Period>,
    is_falling_behind: bool,
}

struct Period {
    began_ms: u64,
    reading_ms: u64,
    bytes: usize,
}

impl CatchUp {
    /// It lifts the readers' share of the drive, and doubles their turns so that these overlap. Longer turns would only delay
    /// commits, and then cost the producers their rate.
    pub const DEBT: Debt = Debt(43);
    /// The debt lasts for the time that the consumer's last response has waited for files, and this long.
    pub const LIFETIME_MS: u64 = 2_000;

    /// A response of `bytes` has waited `reading_ms` for files. Returns whether the consumer is falling behind.
    pub fn on_response(
        &mut self,
        now_ms: u64,
        reading_ms: u64,
        bytes: usize,
        appended_bytes_per_s: u64,
    ) -> bool {
        let began_ms = now_ms.saturating_sub(reading_ms);
        let period = self.period.get_or_insert(Period { began_ms, reading_ms: 0, bytes: 0 });
        period.reading_ms += reading_ms;
        period.bytes += bytes;
        let elapsed_ms = now_ms - period.began_ms;
        if elapsed_ms >= PERIOD_MS {
            let multiple = if self.is_falling_behind { RATE_MULTIPLES.1 } else { RATE_MULTIPLES.0 };
            let appended_bytes = appended_bytes_per_s as f64 * elapsed_ms as f64 / 1e3;
            self.is_falling_behind =
                2 * period.reading_ms >= elapsed_ms && (period.bytes as f64) < multiple * appended_bytes;
            *period = Period { began_ms: now_ms, reading_ms: 0, bytes: 0 };
        }
        self.is_falling_behind
    }

    /// Whether the consumer has stopped reading files.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.period
            .as_ref()
            .is_none_or(|period| now_ms >= period.began_ms + PERIOD_MS + super::READ_DEADLINE_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consumer_that_waits_for_the_drive_and_gains_little_is_falling_behind() {
        let (mut catch_up, mut now_ms) = (CatchUp::default(), 0);
        for (consumed, produced, reading_ms, expected) in [
            (150, 100, 90, false),
            (50, 100, 10, false),
            (50, 100, 90, true),
            (150, 100, 90, true),
            (250, 100, 90, false),
            (50, 0, 90, false),
        ] {
            let mut is_falling_behind = !expected;
            for _ in 0..10 {
                now_ms += 100;
                is_falling_behind = catch_up.on_response(now_ms, reading_ms, consumed, 10 * produced);
            }
            assert_eq!(is_falling_behind, expected, "{consumed} of {produced}, in {reading_ms} ms");
        }
        assert!(!catch_up.is_expired(now_ms + 5_000) && catch_up.is_expired(now_ms + 20_000));
    }
}
