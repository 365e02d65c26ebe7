//! What acceptors and shards share about unauthenticated connections: the table that limits them, and the rate limit on
//! the log messages that they cause.

use crate::clock::monotonic_ms;
use ringlog_machine::cluster::security::admission::{Admitted, LoginTable, Progress, Ticket};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The least time between two log messages about the same [`Problem`].
const LOG_INTERVAL_MS: u64 = 10_000;

/// A kind of log message that any client can cause. Each has its own limit, so that a flood of one hides no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    PlaintextOnTls,
    TlsOnPlaintext,
    TlsHandshake,
    MissingSasl,
    UnexpectedSasl,
    Credentials,
    Keytab,
    KeyVersion,
    ClockSkew,
    Timeout,
    Evicted,
    Accept,
    ListenerFull,
    TooManyConnections,
    ConnectionQuota,
    UnknownGroups,
    SessionEnded,
}

#[derive(Default)]
struct LogLimit {
    next_ms: AtomicU64,
    suppressed: AtomicU64,
}

pub(crate) struct Admission {
    table: Mutex<LoginTable>,
    released: Condvar,
    logs: [LogLimit; Problem::SessionEnded as usize + 1],
}

impl Admission {
    pub(crate) fn new(connections_max: usize) -> Admission {
        let table = Mutex::new(LoginTable::new(connections_max));
        Admission { table, released: Condvar::new(), logs: Default::default() }
    }

    fn table(&self) -> MutexGuard<'_, LoginTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection. While the table is full this blocks, until a login ends or stalls. Returns `None` if the
    /// broker stops first, because a shard that has stopped releases no ticket.
    pub(crate) fn admit(&self, address: IpAddr, shard: usize, is_stopping: &AtomicBool) -> Option<Admitted> {
        let mut table = self.table();
        loop {
            let now_ms = monotonic_ms();
            let wait = match table.admit(now_ms, address, shard) {
                Ok(admitted) => return Some(admitted),
                Err(_) if is_stopping.load(Ordering::Acquire) => return None,
                Err(retry_ms) => Duration::from_millis(retry_ms - now_ms),
            };
            table = self.released.wait_timeout(table, wait).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Frees the place of a connection that has authenticated or ended.
    pub(crate) fn release(&self, ticket: Ticket) {
        self.table().release(ticket);
        self.released.notify_one();
    }

    pub(crate) fn record(&self, ticket: Ticket, progress: Progress) {
        self.table().record(monotonic_ms(), ticket, progress);
    }

    /// For how long the broker has waited for the client of a login.
    pub(crate) fn waited_ms(&self, ticket: Ticket) -> u64 {
        self.table().waited_ms(monotonic_ms(), ticket)
    }

    /// If a problem may be logged now, returns how many of its kind were not logged since the last one.
    pub(crate) fn may_log(&self, now_ms: u64, problem: Problem) -> Option<u64> {
        let LogLimit { next_ms, suppressed } = &self.logs[problem as usize];
        let advance = |next_ms| (now_ms >= next_ms).then_some(now_ms + LOG_INTERVAL_MS);
        if next_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, advance).is_ok() {
            return Some(suppressed.swap(0, Ordering::Relaxed));
        }
        suppressed.fetch_add(1, Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acceptor_does_not_wait_for_a_place_once_the_broker_stops() {
        let admission = Admission::new(1);
        let admit = |is_stopping| admission.admit([192, 0, 2, 1].into(), 0, &AtomicBool::new(is_stopping));
        assert!(admit(false).is_some());
        assert_eq!(admit(true), None);
    }

    #[test]
    fn each_problem_is_logged_once_per_interval() {
        let admission = Admission::new(1);
        let logged = [0, 1, 9_999, 10_000].map(|now_ms| admission.may_log(now_ms, Problem::Credentials));
        assert_eq!(logged, [Some(0), None, None, Some(2)]);
        assert_eq!(admission.may_log(10_000, Problem::MissingSasl), Some(0));
    }
}
