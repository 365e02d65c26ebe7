//! The transactional ids of one partition of `__transaction_state`.

use super::journal::{Caller, Journal, record};
use super::markers::Markers;
use super::state::{Decision, Epochs};
use super::usage::{EXPIRES_EARLY, Usage};
use super::{
    Call, HOLD_MS, Producer, Reply, Request, Stamp, Status, TRANSACTION_TOPIC, TRANSACTIONAL_ID_BYTES_MAX,
    Transaction, Verify, records,
};
use crate::config::BrokerConfig;
use crate::coordinator::{Environment, Output, StateMachine};
use crate::error::ErrorCode;
use crate::group::StateRecord;
use crate::metadata::Delta;
use crate::replica::Time;
use ringlog_storage::transactions::mutant::{self, Mutant};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// With this many requests waiting, further ones get a retriable error.
pub(super) const WAITING_MAX: usize = 50_000;
/// Likewise with this many bytes of records in flight. A record lists all partitions of its transaction.
pub(super) const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// From this many partitions on, a transaction's verifications share records. Smaller ones save the wait for that.
const SHARED_RECORD_PARTITIONS: usize = 64;
/// The time between a failed append and the next attempt.
const REWRITE_MS: u64 = 500;
/// The ids that expire in one tick.
const EXPIRY_IDS_PER_TICK: usize = 1_000;

struct Entry {
    transaction: Transaction,
    /// The append with its last change.
    append: u64,
    /// When its ongoing transaction is aborted.
    deadline_ms: Option<u64>,
}

/// A request that waits until its id's transaction is complete.
struct Held {
    deadline_ms: u64,
    caller: Caller,
    request: Request,
}

/// A transaction coordinator.
///
/// # Contract
/// - A change is applied when its record is appended, and is never rolled back. If an append fails, the coordinator is
///   unavailable until it has committed the current state of the ids in that append.
/// - No response and no marker leaves before the records that it depends on are committed.
/// - A refusal or a repeated success also waits for an append, because a deposed coordinator may have decided it.
/// - Every transaction ends: by request, by InitProducerId or by its timeout. Its markers are sent until they are committed.
pub struct TransactionCoordinator {
    /// The error for all requests while it is not active.
    unavailable: Option<ErrorCode>,
    entries: BTreeMap<Arc<str>, Entry>,
    timeouts: BTreeSet<(u64, Arc<str>)>,
    /// The ids whose Prepare record is in flight, by append.
    preparing: BTreeMap<u64, Arc<str>>,
    markers: Markers,
    /// In the order of their deadlines.
    held: VecDeque<Held>,
    usage: Usage,
    /// When expired ids are removed next.
    expiry_ms: u64,
    journal: Journal,
    /// When the ids of failed appends are written again.
    rewrite_ms: Option<u64>,
}

impl TransactionCoordinator {
    /// The state of a transactional id. Its last change may not be committed yet.
    ///
    /// # Errors
    /// The coordinator is not active, or does not know the id.
    pub fn describe(&self, id: &str) -> Result<&Transaction, ErrorCode> {
        self.unavailable.map_or(Ok(()), Err)?;
        self.entries.get(id).map(|entry| &entry.transaction).ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)
    }

    /// All transactional ids.
    ///
    /// # Errors
    /// The coordinator is not active.
    pub fn list(&self) -> Result<impl ExactSizeIterator<Item = (&Arc<str>, &Transaction)>, ErrorCode> {
        self.unavailable.map_or(Ok(()), Err)?;
        Ok(self.entries.iter().map(|(id, entry)| (id, &entry.transaction)))
    }

    /// The open transactions of an active coordinator. This does not visit the other ids, which may be millions.
    pub fn open(&self) -> impl Iterator<Item = &Transaction> {
        let ids =
            self.timeouts.iter().map(|(_, id)| id).chain(self.preparing.values()).chain(self.markers.ids());
        ids.map(|id| &self.entries[id].transaction)
    }

    /// The checks that do not depend on the id's state.
    fn admit(&self, env: &Environment, caller: &Caller, request: &Request) -> Result<(), ErrorCode> {
        let require = |holds: bool, error| if holds { Ok(()) } else { Err(error) };
        self.unavailable.map_or(Ok(()), Err)?;
        require((1..=TRANSACTIONAL_ID_BYTES_MAX).contains(&request.id().len()), ErrorCode::INVALID_REQUEST)?;
        let is_overloaded = self.journal.waiting() + self.held.len() >= WAITING_MAX
            || self.journal.in_flight_bytes() >= IN_FLIGHT_BYTES_MAX;
        require(!env.is_under_min_isr && !is_overloaded, ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        // The disk's reserve is only for ending transactions.
        let has_room = require(!env.is_read_only, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        match request {
            Request::Init { id, timeout_ms, .. } => {
                require(
                    (1..=env.transactions.max_timeout_ms).contains(timeout_ms),
                    ErrorCode::INVALID_TRANSACTION_TIMEOUT,
                )?;
                if self.entries.contains_key(id) { Ok(()) } else { has_room }
            }
            Request::Add { partitions, .. } => partitions.iter().try_for_each(|key| {
                let partition = env
                    .image
                    .partition(key.topic, key.partition)
                    .ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?;
                // A deposed leader must not open a transaction while an earlier marker is on its way to the successor.
                let is_deposed =
                    matches!(caller, Caller::Leader(verify) if verify.leader_epoch < partition.leader_epoch);
                has_room.and(require(!is_deposed, ErrorCode::NOT_LEADER_OR_FOLLOWER))
            }),
            Request::End { .. } => Ok(()),
        }
    }

    fn decide(&mut self, now: Time, env: &Environment, caller: &Caller, request: &Request) -> Decision {
        let epochs = |unused_producer_id| Epochs { max: env.producer_epoch_max, unused_producer_id };
        match (self.entries.get_mut(request.id()).map(|entry| &mut entry.transaction), request) {
            (None, Request::Init { unused_producer_id: None, .. }) => Decision::NeedsProducerId,
            (None, &Request::Init { timeout_ms, unused_producer_id: Some(id), .. }) => {
                self.create(now, env, request.id(), Transaction::new(Producer { id, epoch: 0 }, timeout_ms))
            }
            (None, _) => Decision::Refused(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
            (Some(known), &Request::Init { producer, timeout_ms, unused_producer_id, .. }) => {
                known.transition(|it| it.init(producer, timeout_ms, epochs(unused_producer_id)))
            }
            (Some(known), Request::Add { producer, partitions, .. }) => {
                let adds = !matches!(caller, Caller::Leader(verify) if !verify.adds);
                known.transition(|it| {
                    it.add((*producer, epochs(None)), partitions, adds, &env.image, now.wall_ms)
                })
            }
            (Some(known), &Request::End { producer, outcome, bumps_epoch, unused_producer_id, .. }) => {
                known.transition(|it| it.end(producer, outcome, bumps_epoch, epochs(unused_producer_id)))
            }
        }
    }

    fn create(&mut self, now: Time, env: &Environment, id: &Arc<str>, transaction: Transaction) -> Decision {
        let Some(displaced) = self.usage.displaced_by(id, env, now.wall_ms) else {
            return Decision::Refused(ErrorCode::POLICY_VIOLATION);
        };
        if !displaced.is_empty() {
            self.journal.push(Output::LimitReached(EXPIRES_EARLY, id.to_string()));
            self.delete(now, &displaced);
        }
        self.insert(Arc::clone(id), transaction);
        Decision::Changed
    }

    fn insert(&mut self, id: Arc<str>, transaction: Transaction) {
        self.remove(&id);
        self.usage.add(&id, &transaction);
        self.entries.insert(id, Entry { transaction, append: 0, deadline_ms: None });
    }

    fn remove(&mut self, id: &str) {
        if let Some((id, entry)) = self.entries.remove_entry(id) {
            self.usage.remove(&id, &entry.transaction);
        }
    }

    fn serve(&mut self, now: Time, env: &Environment, caller: Caller, request: Request) {
        if let Err(error) = self.admit(env, &caller, &request) {
            return self.journal.fail(caller, error);
        }
        if let Caller::Leader(verify) = &caller
            && let Some(append) = self.append_to_wait_for(verify)
        {
            return self.journal.defer(append, caller, request);
        }
        let decision = self.decide(now, env, &caller, &request);
        if matches!(decision, Decision::Changed | Decision::AbortsFirst) {
            self.log_change(now, request.id());
        }
        self.respond(now, env, (caller, request), decision);
    }

    /// Each record lists all partitions of its transaction, so one record per added partition would take quadratic space.
    /// A verification that adds to a large transaction therefore waits for the record in flight, like a late message.
    fn append_to_wait_for(&self, verify: &Verify) -> Option<u64> {
        let Entry { transaction, append, .. } = self.entries.get(&verify.id)?;
        let adds_to_large = verify.adds
            && transaction.status == Status::Ongoing
            && transaction.partitions.len() >= SHARED_RECORD_PARTITIONS;
        (adds_to_large && self.journal.is_in_flight(*append)).then_some(*append)
    }

    /// Serves the verifications that have waited for an append, with one record. They all name the same id.
    fn serve_deferred(&mut self, now: Time, env: &Environment, append: u64) {
        let mut decided = Vec::new();
        for (caller, request) in self.journal.take_deferred(append) {
            match self.admit(env, &caller, &request) {
                Ok(()) => decided.push((self.decide(now, env, &caller, &request), caller, request)),
                Err(error) => self.journal.fail(caller, error),
            }
        }
        if let Some((.., request)) = decided.iter().find(|(decision, ..)| *decision == Decision::Changed) {
            self.log_change(now, request.id());
        }
        for (decision, caller, request) in decided {
            self.respond(now, env, (caller, request), decision);
        }
    }

    /// Responds to a request whose change, if any, is appended.
    fn respond(
        &mut self,
        now: Time,
        env: &Environment,
        (caller, request): (Caller, Request),
        decision: Decision,
    ) {
        let entry = self.entries.get(request.id());
        // The smallest record that changes nothing: no id is empty.
        let mut confirm = || self.journal.append(vec![record("", None, now.wall_ms)]);
        let (reply, append) = match (decision, entry) {
            (Decision::Waits | Decision::AbortsFirst, _) => {
                return self.held.push_back(Held { deadline_ms: now.ms() + HOLD_MS, caller, request });
            }
            (Decision::NeedsProducerId, _) => (Reply::NeedsProducerId, 0),
            (Decision::Refused(_), _) if env.is_read_only => {
                (Reply::Failed(ErrorCode::COORDINATOR_NOT_AVAILABLE), 0)
            }
            (Decision::Refused(error), _) => (Reply::Failed(error), confirm()),
            // A verification needs no confirmation: the leader compares its stamp with later coordinators' markers.
            (Decision::Repeated, Some(entry)) if matches!(caller, Caller::Client(_)) => {
                (Reply::Done(entry.transaction.current()), confirm())
            }
            (Decision::Changed | Decision::Repeated, Some(entry)) => {
                (Reply::Done(entry.transaction.current()), entry.append)
            }
            (Decision::Changed | Decision::Repeated, None) => unreachable!("only a known id succeeds"),
        };
        self.journal.respond(caller, reply, Stamp { coordinator_epoch: env.leader_epoch, append });
    }

    /// Appends the changed state of an id.
    fn log_change(&mut self, now: Time, id: &Arc<str>) {
        assert!(self.unavailable.is_none(), "only an active coordinator changes state");
        // The stored key, so that the text is in memory once.
        let (key, entry) =
            self.entries.range_mut::<Arc<str>, _>(id..=id).next().expect("the id has just changed");
        self.usage.remove(key, &entry.transaction);
        entry.transaction.updated_ms = now.wall_ms;
        self.usage.add(key, &entry.transaction);
        entry.append = self.journal.append(vec![record(id, Some(&entry.transaction), now.wall_ms)]);
        if let Status::Prepare(_) = entry.transaction.status {
            self.preparing.insert(entry.append, Arc::clone(id));
        }
        self.update_timeout(now, id);
    }

    /// Loading the log again would not do: the numbers of appends would restart, and leaders compare them within an epoch.
    fn rewrite_failed(&mut self, now: Time) {
        if self.rewrite_ms.take_if(|due_ms| now.ms() >= *due_ms).is_some() {
            for id in self.journal.take_failed() {
                let transaction = self.entries.get(&*id).map(|entry| &entry.transaction);
                self.journal.append(vec![record(&id, transaction, now.wall_ms)]);
            }
        }
    }

    fn update_timeout(&mut self, now: Time, id: &Arc<str>) {
        let Entry { transaction, deadline_ms, .. } = self.entries.get_mut(id).expect("the id is known");
        if transaction.status == Status::Ongoing {
            let deadline_ms =
                deadline_ms.get_or_insert(now.ms() + u64::from(transaction.timeout_ms.unsigned_abs()));
            self.timeouts.insert((*deadline_ms, Arc::clone(id)));
        } else if let Some(deadline_ms) = deadline_ms.take() {
            assert!(self.timeouts.remove(&(deadline_ms, Arc::clone(id))), "every deadline is scheduled");
        }
    }

    fn send_markers(&mut self, now: Time, env: &Environment, id: &Arc<str>) {
        let entry = &self.entries[id];
        assert!(!self.journal.is_in_flight(entry.append), "a decision is committed before its markers leave");
        let stamp = Stamp { coordinator_epoch: env.leader_epoch, append: entry.append };
        if self.markers.begin(now.ms(), env, (id, &entry.transaction), stamp, &mut self.journal) {
            self.complete(now, env, id);
        }
    }

    fn resend_markers(&mut self, now: Time, env: &Environment) {
        for id in self.markers.resend(now.ms(), env, &mut self.journal) {
            self.complete(now, env, &id);
        }
    }

    /// The next transaction need not wait for the Complete record: its own records follow that in the log.
    fn complete(&mut self, now: Time, env: &Environment, id: &Arc<str>) {
        assert!(!self.markers.has(id), "a transaction completes after its last marker");
        self.entries.get_mut(id).expect("an id with markers does not expire").transaction.complete();
        self.log_change(now, id);
        let released: VecDeque<Held>;
        (released, self.held) =
            std::mem::take(&mut self.held).into_iter().partition(|held| held.request.id() == id);
        released.into_iter().for_each(|held| self.serve(now, env, held.caller, held.request));
    }

    fn expire_ids(&mut self, now: Time, env: &Environment) {
        let expired = self.usage.idle_since(now.wall_ms - env.transactions.id_expiration_ms);
        let expired: Vec<_> = expired.take(if env.is_read_only { 0 } else { EXPIRY_IDS_PER_TICK }).collect();
        let has_more = expired.len() == EXPIRY_IDS_PER_TICK;
        self.expiry_ms = now.ms() + if has_more { 1 } else { env.transactions.expiry_interval_ms };
        if !expired.is_empty() {
            self.delete(now, &expired);
        }
    }

    fn delete(&mut self, now: Time, ids: &[Arc<str>]) {
        assert!(ids.iter().all(|id| !self.entries[id].transaction.status.is_open()), "open ids stay");
        self.journal.append(ids.iter().map(|id| record(id, None, now.wall_ms)).collect());
        ids.iter().for_each(|id| self.remove(id));
    }
}

impl StateMachine for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTION_TOPIC;
    type Request = Request;
    type Reply = Reply;

    fn new(_: &BrokerConfig) -> TransactionCoordinator {
        TransactionCoordinator {
            unavailable: Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            entries: BTreeMap::new(),
            timeouts: BTreeSet::new(),
            preparing: BTreeMap::new(),
            markers: Markers::default(),
            held: VecDeque::new(),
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

    fn handle(&mut self, now: Time, env: &Environment, id: u64, request: Request) {
        self.serve(now, env, Caller::Client(id), request);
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
            Call::Verified(..) | Call::Marker(_) | Call::Share(_) => unreachable!("they go elsewhere"),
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
        while let Some((_, id)) =
            self.timeouts.first().filter(|(deadline_ms, _)| now.ms() >= *deadline_ms).cloned()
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
        let timeout_ms = self.timeouts.first().map(|(deadline_ms, _)| *deadline_ms);
        let deadlines = [
            timeout_ms,
            self.held.front().map(|held| held.deadline_ms),
            self.markers.next_deadline(),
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
        self.held.drain(..).for_each(|held| self.journal.fail(held.caller, error));
    }

    fn reject(_: &Request, error: ErrorCode) -> Reply {
        Reply::Failed(error)
    }

    /// The state always equals the log's end, so a snapshot need not wait for anything.
    fn bypasses_snapshot(_: &Request) -> bool {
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
        for held in &self.held {
            assert!(
                matches!(self.entries[held.request.id()].transaction.status, Status::Prepare(_)),
                "requests wait only for markers"
            );
        }
    }
}
