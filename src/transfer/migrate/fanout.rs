//! Sends any number of calls, a few at a time.

use crate::contract::{Call, CallId, Calls};
use std::collections::{BTreeMap, VecDeque};

const IN_FLIGHT_MAX: usize = 8;

/// Idempotent calls, each with a tag that comes back with its result. Retriable errors are retried.
pub(super) struct Fanout<T> {
    waiting: VecDeque<(T, Call)>,
    in_flight: BTreeMap<CallId, T>,
}

impl<T> Default for Fanout<T> {
    fn default() -> Self {
        Fanout { waiting: VecDeque::new(), in_flight: BTreeMap::new() }
    }
}

impl<T> Fanout<T> {
    pub fn push(&mut self, tag: T, call: Call) {
        self.waiting.push_back((tag, call));
    }

    pub fn send(&mut self, calls: &mut Calls) {
        self.send_with(|call| calls.send_retrying(call));
    }

    /// The same for a caller that decides on retries itself.
    pub fn send_with(&mut self, mut send: impl FnMut(Call) -> CallId) {
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some((tag, call)) = self.waiting.pop_front()
        {
            self.in_flight.insert(send(call), tag);
        }
    }

    pub fn owns(&self, id: CallId) -> bool {
        self.in_flight.contains_key(&id)
    }

    pub fn complete(&mut self, id: CallId) -> Option<T> {
        self.in_flight.remove(&id)
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }
}
