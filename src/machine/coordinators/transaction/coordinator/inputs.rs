//! The inputs that the runtime gives a transaction coordinator: loading, requests, results of appends, and time.

use super::{Entry, TransactionCoordinator};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::base::topics::TRANSACTION_TOPIC;
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::Delta;
use crate::coordinators::coordinator::{Environment, Output, StateMachine};
use crate::coordinators::group::StateRecord;
use crate::coordinators::transaction::hold::Hold;
use crate::coordinators::transaction::journal::{Caller, Journal, record};
use crate::coordinators::transaction::markers::Markers;
use crate::coordinators::transaction::usage::Usage;
use crate::coordinators::transaction::{Input, Reply, Request, Status, records};
use crate::data_plane::call::Call;
use ringlog_storage::transactions::mutant::{self, Mutant};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The time between a failed append and the next attempt.
const REWRITE_MS: u64 = 500;

impl StateMachine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTION_TOPIC;
    type Request = Input;
    type Reply = Reply;

    fn new(_: &BrokerConfig) -> TransactionCoordinator {
        TransactionCoordinator {
            unavailable: Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            entries: BTreeMap::new(),
            timeouts: BTreeSet::new(),
            preparing: BTreeMap::new(),
            markers: Markers::default(),
            held: VecDeque::new(),
            hold: Hold::default(),
            usage: Usage::default(),
            expiry_ms: 0,
            journal: Journal::default(),
            rewrite_ms: None,
        }
    }

    fn replay(&mut self, key: &[u8], value: Option<&[u8]>, _: i64, _: Option<i64>) -> Result<(), String> {
        let id = records::decode_key(key).map_err(|error| error.to_string())?.ok_or("unknown key version")?;
        match value.map(records::decode_value).transpose().map_err(|error| error.to_string())? {
            Some(transaction) => {
                self.insert(id.into(), transaction.ok_or("unknown value version or status")?)
            }
            None => self.remove(&id),
        }
        Ok(())
    }

    fn activate(&mut self, now: Time, env: &Environment) {
        self.unavailable = None;
        let open = self.entries.iter().filter(|(_, entry)| entry.transaction.status.is_open());
        for (id, status) in
            open.map(|(id, entry)| (Arc::clone(id), entry.transaction.status)).collect::<Vec<_>>()
        {
            if status == Status::Ongoing {
                self.update_timeout(now, &id);
            } else if !mutant::on(Mutant::MarkersNotResent) {
                self.send_markers(now, env, &id);
            }
        }
    }

    fn handle(&mut self, now: Time, env: &Environment, id: u64, input: Input) {
        match input {
            Input::Producer(request) => self.serve(now, env, Caller::Client(id), request),
            Input::Hold(holder) => self.begin_hold(now, env, id, holder),
            Input::Release(holder) => self.release_hold(now, env, id, holder),
        }
    }

    fn on_call(&mut self, now: Time, env: &Environment, call: Call) {
        match call {
            Call::Verify(verify) => {
                let request = Request::Add {
                    id: Arc::clone(&verify.id),
                    producer: verify.producer,
                    partitions: vec![verify.key],
                };
                self.serve(now, env, Caller::Leader(verify), request);
            }
            Call::MarkerDone(marker, is_committed) => {
                if self.markers.on_response(now.ms(), &marker, is_committed) {
                    self.complete(now, env, &marker.id);
                }
            }
            Call::Verified(..) | Call::Marker(_) | Call::Share(_) | Call::Repair(_) => {
                unreachable!("they go elsewhere")
            }
        }
    }

    fn on_appended(&mut self, now: Time, env: &Environment, id: u64, result: Result<(), ErrorCode>) {
        if result.is_err() {
            self.journal.on_failed(id);
            self.resign(ErrorCode::COORDINATOR_NOT_AVAILABLE);
            self.rewrite_ms = Some(now.ms() + REWRITE_MS);
            return;
        }
        self.journal.on_committed(id);
        if self.unavailable.is_some() && self.journal.is_settled() {
            return self.activate(now, env);
        }
        self.serve_deferred(now, env, id);
        if let Some(id) = self.preparing.remove(&id) {
            self.send_markers(now, env, &id);
        }
    }

    fn on_image(&mut self, now: Time, env: &Environment, _: &Delta) {
        self.resend_markers(now, env);
    }

    fn tick(&mut self, now: Time, env: &Environment) {
        if self.unavailable.is_some() {
            return self.rewrite_failed(now);
        }
        if self.hold.deadline_ms().is_some_and(|deadline_ms| now.ms() >= deadline_ms) {
            self.hold.end(ErrorCode::REQUEST_TIMED_OUT, &mut self.journal);
            self.resume_commits(now, env);
        }
        while let Some((_, id)) =
            self.next_timeout().filter(|(deadline_ms, _)| now.ms() >= *deadline_ms).cloned()
        {
            let transaction =
                &mut self.entries.get_mut(&id).expect("an ongoing id does not expire").transaction;
            transaction.fence(Some(transaction.producer));
            self.log_change(now, &id);
        }
        while let Some(held) = self.held.pop_front_if(|held| now.ms() >= held.deadline_ms) {
            self.journal.fail(held.caller, ErrorCode::CONCURRENT_TRANSACTIONS);
        }
        self.resend_markers(now, env);
        if now.ms() >= self.expiry_ms {
            self.expire_ids(now, env);
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        let timeout_ms = self.next_timeout().map(|(deadline_ms, _)| *deadline_ms);
        let deadlines = [
            timeout_ms,
            self.held.front().map(|held| held.deadline_ms),
            self.markers.next_deadline(),
            self.hold.deadline_ms(),
            Some(self.expiry_ms),
        ];
        deadlines.into_iter().flatten().min().filter(|_| self.unavailable.is_none()).or(self.rewrite_ms)
    }

    fn poll(&mut self) -> Option<Output<Reply>> {
        self.journal.poll()
    }

    fn snapshot(&self, now: Time) -> Option<Vec<StateRecord>> {
        Some(self.list().ok()?.map(|(id, transaction)| record(id, Some(transaction), now.wall_ms)).collect())
    }

    fn resign(&mut self, error: ErrorCode) {
        (self.unavailable, self.markers, self.rewrite_ms) = (Some(error), Markers::default(), None);
        self.preparing.clear();
        self.journal.fail_all(error);
        self.hold.end(error, &mut self.journal);
        self.hold.commits.drain(..).for_each(|(caller, _)| self.journal.fail(caller, error));
        self.held.drain(..).for_each(|held| self.journal.fail(held.caller, error));
    }

    fn reject(_: &Input, error: ErrorCode) -> Reply {
        Reply::Failed(error)
    }

    /// The state always equals the log's end, so a snapshot need not wait for anything.
    fn bypasses_snapshot(_: &Input) -> bool {
        true
    }

    fn check(&self) {
        for (id, Entry { transaction, deadline_ms, .. }) in
            self.entries.iter().filter(|_| self.unavailable.is_none())
        {
            let has_timeout = deadline_ms.is_some_and(|ms| self.timeouts.contains(&(ms, Arc::clone(id))));
            assert_eq!(
                has_timeout,
                transaction.status == Status::Ongoing,
                "every ongoing transaction can time out"
            );
            assert!(transaction.status.is_open() || transaction.partitions.is_empty());
        }
        let mut usage = Usage::default();
        self.entries.iter().for_each(|(id, entry)| usage.add(id, &entry.transaction));
        assert_eq!(usage, self.usage);
        assert!(self.hold.is_active() || self.hold.commits.is_empty(), "commits wait only for a hold");
        for held in &self.held {
            assert!(
                matches!(self.entries[held.request.id()].transaction.status, Status::Prepare(_)),
                "requests wait only for markers"
            );
        }
    }
}
