//! What the transaction coordinator adds to a [`coordinator::Journal`]: deferred requests, and the ids of failed appends.

use super::{Reply, Request, Transaction, records};
use crate::base::error::ErrorCode;
use crate::coordinators::coordinator::{self, Output};
use crate::coordinators::group::StateRecord;
use crate::data_plane::call::{Call, Stamp, Verify};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Where a response goes.
pub(super) enum Caller {
    Client(u64),
    Leader(Verify),
}

#[derive(Default)]
pub(super) struct Journal {
    journal: coordinator::Journal<Reply>,
    /// Requests that are decided only once an append is committed.
    deferred: BTreeMap<u64, Vec<(Caller, Request)>>,
    deferred_count: usize,
    /// The keys of each append that has no result yet.
    keys: BTreeMap<u64, Vec<Bytes>>,
    /// The ids whose records have failed, and were not appended again.
    failed: BTreeSet<String>,
}

/// The record of a transactional id, or its tombstone.
pub(super) fn record(id: &str, transaction: Option<&Transaction>, timestamp_ms: i64) -> StateRecord {
    StateRecord { key: records::encode_key(id), value: transaction.map(records::encode_value), timestamp_ms }
}

impl Journal {
    /// Returns the number of the append.
    pub fn append(&mut self, records: Vec<StateRecord>) -> u64 {
        let keys = records.iter().map(|it| it.key.clone()).collect();
        let append = self.journal.append(records);
        self.keys.insert(append, keys);
        append
    }

    /// Appends the smallest record that changes nothing: no id is empty. A deposed coordinator cannot commit it.
    pub fn confirm(&mut self, wall_ms: i64) -> u64 {
        self.append(vec![record("", None, wall_ms)])
    }

    pub fn push(&mut self, output: Output<Reply>) {
        self.journal.push(output);
    }

    pub fn poll(&mut self) -> Option<Output<Reply>> {
        self.journal.poll()
    }

    pub fn in_flight_bytes(&self) -> usize {
        self.journal.in_flight_bytes()
    }

    pub fn is_in_flight(&self, append: u64) -> bool {
        self.journal.is_in_flight(append)
    }

    pub fn defer(&mut self, append: u64, caller: Caller, request: Request) {
        assert!(self.is_in_flight(append), "only an append in flight releases requests");
        self.deferred_count += 1;
        self.deferred.entry(append).or_default().push((caller, request));
    }

    pub fn take_deferred(&mut self, append: u64) -> Vec<(Caller, Request)> {
        let deferred = self.deferred.remove(&append).unwrap_or_default();
        self.deferred_count -= deferred.len();
        assert_eq!(self.deferred_count == 0, self.deferred.is_empty(), "every deferred request is counted");
        deferred
    }

    /// The responses and requests that wait.
    pub fn waiting(&self) -> usize {
        self.journal.waiting() + self.deferred_count
    }

    /// Responds once the append in the stamp is committed.
    pub fn respond(&mut self, caller: Caller, reply: Reply, stamp: Stamp) {
        let response = match caller {
            Caller::Client(token) => Output::Reply(token, reply),
            Caller::Leader(verify) => {
                let result = if let Reply::Failed(error) = reply { Err(error) } else { Ok(stamp) };
                Output::Call(verify.from, Call::Verified(verify, result))
            }
        };
        self.journal.push_after(stamp.append, response);
    }

    /// Responds at once, with an error that does not depend on the state.
    pub fn fail(&mut self, caller: Caller, error: ErrorCode) {
        self.respond(caller, Reply::Failed(error), Stamp { coordinator_epoch: 0, append: 0 });
    }

    pub fn on_committed(&mut self, append: u64) {
        self.keys.remove(&append);
        self.journal.on_committed(append);
    }

    pub fn on_failed(&mut self, append: u64) {
        let id = |key: &Bytes| records::decode_key(key).ok().flatten().expect("`record` has encoded it");
        self.failed.extend(self.keys.remove(&append).unwrap_or_default().iter().map(id));
        self.journal.on_failed(append);
    }

    pub fn take_failed(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.failed)
    }

    /// Whether the committed log has every change.
    pub fn is_settled(&self) -> bool {
        self.journal.is_idle() && self.failed.is_empty()
    }

    pub fn fail_all(&mut self, error: ErrorCode) {
        self.deferred_count = 0;
        for (caller, _) in std::mem::take(&mut self.deferred).into_values().flatten() {
            self.fail(caller, error);
        }
        self.journal.fail_all(error, |_, error| Reply::Failed(error));
    }
}
