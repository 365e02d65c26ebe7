//! Numbers a coordinator's appends, and holds each response back until the records that it depends on are committed.

use super::{Call, Reply, Request, Stamp, Transaction, Verify, records};
use crate::coordinator::Output;
use crate::error::ErrorCode;
use crate::group::StateRecord;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Where a response goes.
pub(super) enum Caller {
    Client(u64),
    Leader(Verify),
}

#[derive(Default)]
pub(super) struct Journal {
    /// Appends count from 1, and are committed in order.
    last_append: u64,
    committed: u64,
    waiting: BTreeMap<u64, Vec<(Caller, Reply, Stamp)>>,
    /// Requests that are decided only once an append is committed.
    deferred: BTreeMap<u64, Vec<(Caller, Request)>>,
    /// The total of both.
    waiting_count: usize,
    /// The size and the keys of each append that has no result yet.
    in_flight: BTreeMap<u64, (usize, Vec<Bytes>)>,
    in_flight_bytes: usize,
    /// The ids whose records have failed, and were not appended again.
    failed: BTreeSet<String>,
    pub outputs: VecDeque<Output<Reply>>,
}

/// The record of a transactional id, or its tombstone.
pub(super) fn record(id: &str, transaction: Option<&Transaction>, timestamp_ms: i64) -> StateRecord {
    StateRecord { key: records::encode_key(id), value: transaction.map(records::encode_value), timestamp_ms }
}

impl Journal {
    /// Returns the number of the append.
    pub fn append(&mut self, records: Vec<StateRecord>) -> u64 {
        assert!(!records.is_empty(), "a failed append is repeated by its keys");
        self.last_append += 1;
        let bytes =
            records.iter().map(|it| it.key.len() + it.value.as_ref().map_or(0, |value| value.len())).sum();
        self.in_flight.insert(self.last_append, (bytes, records.iter().map(|it| it.key.clone()).collect()));
        self.in_flight_bytes += bytes;
        self.outputs.push_back(Output::Append(self.last_append, records));
        self.last_append
    }

    pub fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    pub fn is_in_flight(&self, append: u64) -> bool {
        self.in_flight.contains_key(&append)
    }

    pub fn defer(&mut self, append: u64, caller: Caller, request: Request) {
        assert!(self.is_in_flight(append), "only an append in flight releases requests");
        self.waiting_count += 1;
        self.deferred.entry(append).or_default().push((caller, request));
    }

    pub fn take_deferred(&mut self, append: u64) -> Vec<(Caller, Request)> {
        let deferred = self.deferred.remove(&append).unwrap_or_default();
        self.waiting_count -= deferred.len();
        deferred
    }

    /// The responses and requests that wait.
    pub fn waiting(&self) -> usize {
        self.waiting_count
    }

    /// Responds once the append in the stamp is committed.
    pub fn respond(&mut self, caller: Caller, reply: Reply, stamp: Stamp) {
        if stamp.append > self.committed {
            assert!(self.is_in_flight(stamp.append), "only an append in flight releases responses");
            self.waiting_count += 1;
            return self.waiting.entry(stamp.append).or_default().push((caller, reply, stamp));
        }
        self.outputs.push_back(match caller {
            Caller::Client(token) => Output::Reply(token, reply),
            Caller::Leader(verify) => {
                let result = if let Reply::Failed(error) = reply { Err(error) } else { Ok(stamp) };
                Output::Call(verify.from, Call::Verified(verify, result))
            }
        });
    }

    /// Responds at once, with an error that does not depend on the state.
    pub fn fail(&mut self, caller: Caller, error: ErrorCode) {
        self.respond(caller, Reply::Failed(error), Stamp { coordinator_epoch: 0, append: 0 });
    }

    pub fn on_committed(&mut self, append: u64) {
        self.in_flight_bytes -= self.in_flight.remove(&append).map_or(0, |(bytes, _)| bytes);
        self.committed = self.committed.max(append);
        for (caller, reply, stamp) in self.waiting.remove(&append).unwrap_or_default() {
            self.waiting_count -= 1;
            self.respond(caller, reply, stamp);
        }
        self.assert_totals();
    }

    pub fn on_failed(&mut self, append: u64) {
        let (bytes, keys) = self.in_flight.remove(&append).unwrap_or_default();
        self.in_flight_bytes -= bytes;
        let id = |key: &Bytes| records::decode_key(key).ok().flatten().expect("`record` has encoded it");
        self.failed.extend(keys.iter().map(id));
        self.assert_totals();
    }

    fn assert_totals(&self) {
        assert_eq!(
            self.waiting_count == 0,
            self.waiting.is_empty() && self.deferred.is_empty(),
            "every waiter is counted"
        );
        assert_eq!(self.in_flight_bytes == 0, self.in_flight.is_empty(), "every append in flight is counted");
    }

    pub fn take_failed(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.failed)
    }

    /// Whether the committed log has every change.
    pub fn is_settled(&self) -> bool {
        self.in_flight.is_empty() && self.failed.is_empty()
    }

    pub fn fail_all(&mut self, error: ErrorCode) {
        self.waiting_count = 0;
        for (caller, _) in std::mem::take(&mut self.deferred).into_values().flatten() {
            self.fail(caller, error);
        }
        std::mem::take(&mut self.waiting)
            .into_values()
            .flatten()
            .for_each(|(caller, ..)| self.fail(caller, error));
    }
}
