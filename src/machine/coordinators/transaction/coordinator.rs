//! The transactional ids of one partition of `__transaction_state`.

mod inputs;

use super::hold::Hold;
use super::journal::{Caller, Journal, record};
use super::markers::Markers;
use super::state::{Decision, Epochs};
use super::usage::{EXPIRES_EARLY, Usage};
use super::{Reply, Request, Status, TRANSACTIONAL_ID_BYTES_MAX, Transaction};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::coordinators::coordinator::{Environment, Output};
use crate::data_plane::call::{HOLD_MS, Stamp, Verify};
use ringlog_storage::transactions::{Outcome, Producer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// With this many requests waiting, further ones get a retriable error.
pub(super) const WAITING_MAX: usize = 50_000;
/// Likewise with this many bytes of records in flight. A record lists all partitions of its transaction.
pub(super) const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// From this many partitions on, a transaction's verifications share records. Smaller ones save the wait for that.
const SHARED_RECORD_PARTITIONS: usize = 64;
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
    hold: Hold,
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
        let is_overloaded = self.journal.waiting() + self.held.len() + self.hold.commits.len() >= WAITING_MAX
            || self.journal.in_flight_bytes() >= IN_FLIGHT_BYTES_MAX;
        require(!env.is_under_min_isr && !is_overloaded, ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        // The rest of the disk's reserve is only for ending transactions.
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
        if self.hold.is_active() && matches!(request, Request::End { outcome: Outcome::Commit, .. }) {
            return self.hold.commits.push((caller, request));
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
        let mut confirm = || self.journal.confirm(now.wall_ms);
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
        self.hold.on_complete(id, &mut self.journal);
        let released: VecDeque<Held>;
        (released, self.held) =
            std::mem::take(&mut self.held).into_iter().partition(|held| held.request.id() == id);
        released.into_iter().for_each(|held| self.serve(now, env, held.caller, held.request));
    }

    fn begin_hold(&mut self, now: Time, env: &Environment, token: u64, holder: u64) {
        // Under min ISR the release could not prove the hold, so producers would wait for nothing.
        if let Some(error) =
            self.unavailable.or(env.is_under_min_isr.then_some(ErrorCode::COORDINATOR_NOT_AVAILABLE))
        {
            return self.journal.fail(Caller::Client(token), error);
        }
        let prepared = self.preparing.values().chain(self.markers.ids());
        let commits =
            prepared.filter(|id| self.entries[*id].transaction.status == Status::Prepare(Outcome::Commit));
        self.hold.begin(now.ms(), env.leader_epoch, commits.cloned());
        self.hold.join(holder, token, &mut self.journal);
    }

    fn release_hold(&mut self, now: Time, env: &Environment, token: u64, holder: u64) {
        let caller = Caller::Client(token);
        let Some(held) = self.hold.release(holder, &mut self.journal) else {
            return self.journal.fail(caller, self.unavailable.unwrap_or(ErrorCode::REQUEST_TIMED_OUT));
        };
        let stamp = Stamp { coordinator_epoch: env.leader_epoch, append: self.journal.confirm(now.wall_ms) };
        self.journal.respond(caller, Reply::Held(held), stamp);
        self.resume_commits(now, env);
    }

    fn resume_commits(&mut self, now: Time, env: &Environment) {
        for (caller, request) in std::mem::take(&mut self.hold.commits) {
            self.serve(now, env, caller, request);
        }
    }

    /// Timeouts wait for a hold, which must not make a punctual commit fail.
    fn next_timeout(&self) -> Option<&(u64, Arc<str>)> {
        self.timeouts.first().filter(|_| !self.hold.is_active())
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
