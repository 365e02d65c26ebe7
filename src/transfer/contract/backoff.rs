//! When a command retries, and when it gives up.

use ringlog_machine::base::backoff::Backoff;
use ringlog_machine::base::time::Time;

const FIRST_MS: u64 = 20;
/// A failover takes about this long, so a longer wait would only delay the command.
const LONGEST_MS: u64 = 1_000;

/// The consecutive failures of one operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryTimer {
    first_failure_ms: Option<u64>,
}

impl RetryTimer {
    /// Records a failure, and returns the time of the next attempt. Returns `None` once the operation has been failing for
    /// `timeout_ms`, which is usually [`Calls::retry_timeout_ms`](super::Calls::retry_timeout_ms).
    pub fn fail(&mut self, now: Time, timeout_ms: u64) -> Option<u64> {
        let failing_ms = now.ms() - *self.first_failure_ms.get_or_insert(now.ms());
        (failing_ms < timeout_ms).then(|| now.ms() + Backoff::<FIRST_MS, LONGEST_MS>::after(failing_ms))
    }

    /// Records a success.
    pub fn reset(&mut self) {
        self.first_failure_ms = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time { monotonic_ns: ms * 1_000_000, wall_ms: 0 }
    }

    #[test]
    fn waits_double_until_the_timeout_and_start_over_after_a_success() {
        let mut backoff = RetryTimer::default();
        let attempts: Vec<u64> = std::iter::successors(Some(0), |ms| backoff.fail(at(*ms), 3_000)).collect();
        assert_eq!(attempts, [0, 20, 40, 80, 160, 320, 640, 1_280, 2_280, 3_280]);
        backoff.reset();
        assert_eq!(backoff.fail(at(5_000), 3_000), Some(5_020));
    }
}
