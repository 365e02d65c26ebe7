//! Exponential backoff.

/// How far a wait is moved at random, in percent of it.
pub const JITTER_PERCENT: u64 = 20;

/// The waits between failing attempts. They double from `FIRST_MS` to `LONGEST_MS`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backoff<const FIRST_MS: u64, const LONGEST_MS: u64> {
    /// The previous wait before jitter, or 0.
    last_ms: u64,
}

impl<const FIRST_MS: u64, const LONGEST_MS: u64> Backoff<FIRST_MS, LONGEST_MS> {
    /// Records a failure, and returns a wait with jitter, of at most `LONGEST_MS`. `random` is any number.
    #[must_use]
    pub fn next(&mut self, random: u64) -> u64 {
        jitter(self.next_exact(), random).min(LONGEST_MS)
    }

    /// Starts over after a success.
    pub fn reset(&mut self) {
        self.last_ms = 0;
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        assert!(self.last_ms == 0 || (FIRST_MS..=LONGEST_MS).contains(&self.last_ms));
    }

    /// The wait of an operation that has been failing for this long. These waits double too, however many pipelined
    /// calls fail together.
    #[must_use]
    pub fn after(failing_ms: u64) -> u64 {
        const { assert!(0 < FIRST_MS && FIRST_MS < LONGEST_MS) };
        failing_ms.clamp(FIRST_MS, LONGEST_MS)
    }

    /// Records a failure, and returns a wait without jitter.
    pub(crate) fn next_exact(&mut self) -> u64 {
        self.last_ms = Self::after(2 * self.last_ms);
        self.last_ms
    }

    /// Whether the previous wait was the longest.
    pub(crate) fn has_reached_longest(&self) -> bool {
        self.last_ms == LONGEST_MS
    }
}

/// Moves a wait by up to [`JITTER_PERCENT`] in either direction. `random` is any number.
pub(crate) fn jitter(wait_ms: u64, random: u64) -> u64 {
    let reach_ms = wait_ms * JITTER_PERCENT / 100;
    wait_ms - reach_ms + random % (2 * reach_ms + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_waits_double_up_to_the_longest() {
        let mut backoff = Backoff::<20, 50>::default();
        let waits = [(); 4].map(|()| (backoff.next_exact(), backoff.has_reached_longest()));
        assert_eq!(waits, [(20, false), (40, false), (50, true), (50, true)]);
    }
}
