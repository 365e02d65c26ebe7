//! Numbers a state machine's appends, and holds each response back until the records that it depends on are committed.

use super::Output;
use crate::base::error::ErrorCode;
use crate::coordinators::group::StateRecord;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The outputs of a state machine that applies each change when it appends the record, and never rolls one back.
pub(crate) struct Journal<R> {
    /// Appends are committed in order.
    last_append: u64,
    committed: u64,
    waiting: BTreeMap<u64, Vec<Output<R>>>,
    waiting_count: usize,
    /// The size of each append that has no result yet.
    in_flight: BTreeMap<u64, usize>,
    in_flight_bytes: usize,
    outputs: VecDeque<Output<R>>,
}

impl<R> Default for Journal<R> {
    fn default() -> Journal<R> {
        Journal::starting_after(0)
    }
}

impl<R> Journal<R> {
    /// A journal whose appends count from `base + 1`. Lower ids are left to the machine, and count as committed.
    pub fn starting_after(base: u64) -> Journal<R> {
        Journal {
            last_append: base,
            committed: base,
            waiting: BTreeMap::new(),
            waiting_count: 0,
            in_flight: BTreeMap::new(),
            in_flight_bytes: 0,
            outputs: VecDeque::new(),
        }
    }

    /// Appends records as one batch, and returns the id of the append.
    pub fn append(&mut self, records: Vec<StateRecord>) -> u64 {
        assert!(!records.is_empty(), "a batch has a record");
        self.last_append += 1;
        let bytes = records.iter().map(|it| it.key.len() + it.value.as_ref().map_or(0, Bytes::len)).sum();
        self.in_flight.insert(self.last_append, bytes);
        self.in_flight_bytes += bytes;
        self.push(Output::AppendApplied(self.last_append, records));
        self.last_append
    }

    /// Once this append is committed, all of the current state is.
    pub fn last_append(&self) -> u64 {
        self.last_append
    }

    /// Emits an output that depends on no record.
    pub fn push(&mut self, output: Output<R>) {
        self.outputs.push_back(output);
    }

    /// Emits a reply, or the response to a call, once an append is committed.
    pub fn push_after(&mut self, append: u64, output: Output<R>) {
        if append <= self.committed {
            return self.push(output);
        }
        assert!(self.is_in_flight(append), "only an append in flight releases responses");
        self.waiting_count += 1;
        self.waiting.entry(append).or_default().push(output);
    }

    pub fn poll(&mut self) -> Option<Output<R>> {
        self.outputs.pop_front()
    }

    /// The size of the keys and values that have no result yet.
    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    pub fn is_in_flight(&self, append: u64) -> bool {
        self.in_flight.contains_key(&append)
    }

    /// Whether every append has its result.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// The number of responses that wait.
    pub fn waiting(&self) -> usize {
        self.waiting_count
    }

    pub fn on_committed(&mut self, append: u64) {
        self.committed = self.committed.max(append);
        let released = self.waiting.remove(&append).unwrap_or_default();
        self.waiting_count -= released.len();
        self.outputs.extend(released);
        self.finish(append);
    }

    /// The state is now ahead of the log, so the machine must stop serving and call [`fail_all`](Self::fail_all).
    pub fn on_failed(&mut self, append: u64) {
        self.finish(append);
    }

    fn finish(&mut self, append: u64) {
        self.in_flight_bytes -= self.in_flight.remove(&append).unwrap_or(0);
        assert_eq!(self.waiting_count == 0, self.waiting.is_empty(), "every response is counted");
        assert_eq!(self.in_flight_bytes == 0, self.is_idle(), "every append in flight is counted");
    }

    /// Replaces every waiting response with an error. `fail` does that for a reply.
    pub fn fail_all(&mut self, error: ErrorCode, fail: impl Fn(R, ErrorCode) -> R) {
        self.waiting_count = 0;
        for output in std::mem::take(&mut self.waiting).into_values().flatten() {
            self.push(match output {
                Output::Reply(id, reply) => Output::Reply(id, fail(reply, error)),
                Output::Call(to, call) => Output::Call(to, call.refuse(error).1),
                _ => unreachable!("only responses wait"),
            });
        }
    }
}
