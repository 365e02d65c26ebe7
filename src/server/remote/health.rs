//! When the store is checked, and which of its errors are reported and logged.

use ringlog_machine::control_plane::peer::backoff::{Backoff, LONGEST_MS};
use ringlog_machine::tiered::objects::{StoreError, StoreRequest};
use std::mem::{Discriminant, discriminant};

/// The longest time between two checks.
const CHECK_INTERVAL_MS: u64 = 10_000;
/// The shortest time between two warnings about checks, and between two about requests.
const WARNING_INTERVAL_MS: u64 = 60_000;
/// How long a refusal is reported. A request that is still needed is retried sooner.
const REFUSAL_MS: u64 = 2 * LONGEST_MS;

#[derive(Default)]
pub(super) struct Health {
    check_error: Option<StoreError>,
    next_check_ms: u64,
    backoff: Backoff,
    refusal: Option<Refusal>,
    /// Whether the last message about a check was one of success.
    is_logged_available: bool,
    next_check_warning_ms: u64,
    next_request_warning_ms: u64,
}

/// A failure that needs an operator and that checks can miss, such as a missing permission to delete.
struct Refusal {
    operation: Discriminant<StoreRequest>,
    error: StoreError,
    until_ms: u64,
}

impl Health {
    pub fn error(&self, now_ms: u64) -> Option<&StoreError> {
        let refusal = self.refusal.as_ref().filter(|refusal| now_ms < refusal.until_ms);
        self.check_error.as_ref().or(refusal.map(|refusal| &refusal.error))
    }

    pub fn is_check_due(&self, now_ms: u64) -> bool {
        now_ms >= self.next_check_ms
    }

    /// Returns whether to log the result.
    pub fn on_check(&mut self, now_ms: u64, error: Option<StoreError>) -> bool {
        let previous = std::mem::replace(&mut self.check_error, error);
        if self.check_error.is_none() {
            if previous.is_some() {
                self.refusal = None;
            }
            self.backoff.reset();
            self.next_check_ms = now_ms + CHECK_INTERVAL_MS;
            return !std::mem::replace(&mut self.is_logged_available, true);
        }
        self.next_check_ms = now_ms + self.backoff.next(now_ms).min(CHECK_INTERVAL_MS);
        let is_logged = take_warning(&mut self.next_check_warning_ms, now_ms);
        self.is_logged_available &= !is_logged;
        is_logged
    }

    /// Returns whether to log the failure.
    pub fn on_request(&mut self, now_ms: u64, request: &StoreRequest, failure: Option<&StoreError>) -> bool {
        let operation = discriminant(request);
        let Some(error) = failure else {
            self.refusal.take_if(|refusal| refusal.operation == operation);
            return false;
        };
        if !error.is_retriable() {
            self.refusal = Some(Refusal { operation, error: error.clone(), until_ms: now_ms + REFUSAL_MS });
        }
        if self.check_error.is_none() {
            self.next_check_ms = now_ms;
        }
        take_warning(&mut self.next_request_warning_ms, now_ms)
    }
}

fn take_warning(next_ms: &mut u64, now_ms: u64) -> bool {
    let is_due = now_ms >= *next_ms;
    if is_due {
        *next_ms = now_ms + WARNING_INTERVAL_MS;
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::tiered::objects::{ObjectId, StoreErrorKind};

    fn denied() -> StoreError {
        StoreError::new(StoreErrorKind::Denied, "denied")
    }

    #[test]
    fn a_flapping_store_logs_one_outage_and_its_end_per_minute() {
        let mut health = Health::default();
        let logged =
            (0..100).filter(|second| health.on_check(second * 1_000, (second % 2 == 1).then(denied)));
        assert_eq!(logged.collect::<Vec<u64>>(), [0, 1, 2, 61, 62]);
    }

    #[test]
    fn a_refused_deletion_is_reported_although_reads_succeed() {
        let (mut health, delete) = (Health::default(), StoreRequest::Delete { names: Vec::new() });
        health.on_check(0, None);
        assert!(!health.is_check_due(1));
        assert_eq!([1, 2].map(|ms| health.on_request(ms, &delete, Some(&denied()))), [true, false]);
        assert!(health.is_check_due(2));
        health.on_check(3, None);
        health.on_request(3, &StoreRequest::Get { name: ObjectId::directory(), range: None }, None);
        assert_eq!([health.error(4), health.error(2 + REFUSAL_MS)], [Some(&denied()), None]);
        health.on_request(5, &delete, None);
        assert_eq!(health.error(5), None);
    }
}
