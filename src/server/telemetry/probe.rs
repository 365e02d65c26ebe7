//! A request that a scrape sends to a shard or to another broker, which may never respond.

use crate::clock::monotonic_ms;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

/// Keeps at most one request in flight, and the latest response.
///
/// Only the scrape that sent a request waits for it. Later scrapes use the previous response without waiting, until the
/// overdue one arrives.
#[derive(Debug)]
pub(crate) struct Probe<T> {
    in_flight: Option<Receiver<T>>,
    is_overdue: bool,
    latest: Option<T>,
}

impl<T> Default for Probe<T> {
    fn default() -> Probe<T> {
        Probe { in_flight: None, is_overdue: false, latest: None }
    }
}

impl<T> Probe<T> {
    /// Calls `send` unless a request is still in flight. Dropping the sender without a response clears the latest one.
    pub(crate) fn start(&mut self, send: impl FnOnce(Sender<T>)) {
        self.receive(Duration::ZERO);
        self.is_overdue = self.in_flight.is_some();
        if !self.is_overdue {
            let (sender, receiver) = mpsc::channel();
            self.in_flight = Some(receiver);
            send(sender);
        }
    }

    /// Waits for the request that [`Probe::start`] just sent, at most until `deadline_ms` of the monotonic clock.
    pub(crate) fn wait(&mut self, deadline_ms: u64) {
        if !self.is_overdue {
            self.receive(Duration::from_millis(deadline_ms.saturating_sub(monotonic_ms())));
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(crate) fn latest(&self) -> Option<&T> {
        self.latest.as_ref()
    }

    /// The response to the request that [`Probe::start`] just sent, if it has arrived. An earlier one is dropped.
    pub(crate) fn take(&mut self) -> Option<T> {
        self.latest.take().filter(|_| !self.is_pending())
    }

    fn receive(&mut self, timeout: Duration) {
        let Some(receiver) = &self.in_flight else { return };
        match receiver.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => {}
            response => (self.latest, self.in_flight) = (response.ok(), None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdue_request_is_neither_repeated_nor_waited_for() {
        let mut probe = Probe::default();
        probe.start(|sender| sender.send(1).unwrap());
        probe.wait(0);
        assert_eq!(probe.latest(), Some(&1));

        let mut slow = None;
        probe.start(|sender| slow = Some(sender));
        probe.wait(0);
        probe.start(|_| panic!("a request is in flight"));
        probe.wait(u64::MAX);
        assert_eq!(probe.latest(), Some(&1));

        slow.unwrap().send(2).unwrap();
        probe.start(drop);
        assert_eq!(probe.latest(), Some(&2));
        probe.wait(u64::MAX);
        assert_eq!(probe.latest(), None, "the request failed");
    }
}
