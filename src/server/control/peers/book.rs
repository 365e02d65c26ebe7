//! What is counted of a peer's streams.

use crate::clock::monotonic_us;
use std::cell::Cell;

/// The pings of one connection.
#[derive(Debug, Default)]
pub(super) struct Pings {
    last: Cell<u64>,
    /// When the last one was sent; none once it is answered.
    sent_us: Cell<Option<u64>>,
}

impl Pings {
    /// The number of the next ping, which is sent now.
    pub(super) fn next(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.sent_us.set(Some(monotonic_us()));
        self.last.get()
    }

    /// A ping was answered: how long that took, where it is the last one.
    pub(super) fn answered(&self, number: u64) -> Option<u64> {
        let sent_us = self.sent_us.get().filter(|_| number == self.last.get())?;
        self.sent_us.set(None);
        Some(monotonic_us().saturating_sub(sent_us))
    }

    /// Whether the last one is not answered.
    #[cfg(test)]
    pub(super) fn is_waiting(&self) -> bool {
        self.sent_us.get().is_some()
    }
}

/// Counters of one peer and stream, over all their connections in both directions.
#[derive(Debug, Default)]
pub(super) struct Book {
    sent: Cell<u64>,
    received: Cell<u64>,
    attempts: Cell<u64>,
    dropped: Cell<u64>,
    round_trip_us: Cell<Option<u64>>,
}

impl Book {
    /// Bytes left.
    pub(super) fn add_sent(&self, bytes: u64) {
        self.sent.set(self.sent.get() + bytes);
    }

    /// Bytes came.
    pub(super) fn add_received(&self, bytes: u64) {
        self.received.set(self.received.get() + bytes);
    }

    /// A connection is attempted.
    pub(super) fn attempt(&self) {
        self.attempts.set(self.attempts.get() + 1);
    }

    /// A frame was dropped: its queue was full.
    pub(super) fn drop_frame(&self) {
        self.dropped.set(self.dropped.get() + 1);
    }

    /// A ping was answered after this time.
    pub(super) fn answered_us(&self, round_trip_us: u64) {
        self.round_trip_us.set(Some(round_trip_us));
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent.get()
    }

    pub(super) fn received(&self) -> u64 {
        self.received.get()
    }

    pub(super) fn attempts(&self) -> u64 {
        self.attempts.get()
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    pub(super) fn round_trip_us(&self) -> Option<u64> {
        self.round_trip_us.get()
    }
}
