//! Share consumers. A member has a session with each broker that leads one of its partitions. This file also takes the steps of
//! ShareFetch and ShareAcknowledge in place of the broker's shell.

use super::ledger::Access;
use super::network::{REQUEST_TIMEOUT_US, RETRY_US};
use super::{GROUPS, LOCK_DURATION_MS, MemberEvent};
use crate::cluster::world::{Request, ShardId, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::Principal;
use ringlog_machine::coordinators::share::{
    self, AckKind, Acknowledgement, CLOSE_EPOCH, OPEN_EPOCH, PartitionAcks, Poll, Quota, SessionPlan,
    SessionRequest, session_shard,
};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    pub(super) client: u64,
    pub(super) group: usize,
    /// The broker.
    pub(super) at: usize,
}

/// Acquired offsets, and whether each has a record.
pub(super) type Held = BTreeMap<i64, bool>;

/// A ShareFetch that has no records yet.
struct Fetch {
    plan: SessionPlan,
    /// The run of the broker's process.
    run: u64,
    /// The broker owes it a wake-up as soon as it could acquire.
    is_asleep: bool,
}

#[derive(Default)]
pub(super) struct Session {
    /// Changes with each request and each pause.
    ticket: u64,
    next_epoch: i32,
    partitions: BTreeSet<PartitionKey>,
    held: BTreeMap<PartitionKey, Held>,
    fetch: Option<Fetch>,
    /// The number of shards that have yet to respond to the request's acknowledgements.
    pending_acks: usize,
}

/// One shard's part of the acknowledgements of a request.
#[derive(Debug)]
pub struct Acks {
    session: SessionId,
    ticket: u64,
    /// The access is `None` if the session does not hold the records.
    partitions: Vec<(Option<Access>, PartitionAcks)>,
}

impl World {
    fn session(&mut self, id: SessionId) -> &mut Session {
        self.members.sessions.get_mut(&id).expect("the member is running")
    }

    fn has_ticket(&self, id: SessionId, ticket: u64) -> bool {
        self.members.sessions.get(&id).is_some_and(|session| session.ticket == ticket)
    }

    /// Ends the current request or pause.
    pub(super) fn park_session(&mut self, id: SessionId, delay_us: u64) {
        let (ticket, session) = (self.next_id(), self.session(id));
        (session.ticket, session.fetch, session.pending_acks) = (ticket, None, 0);
        self.schedule(delay_us, MemberEvent::SessionTimer(id, ticket));
    }

    pub(super) fn holds(&self, id: SessionId, key: &PartitionKey, offset: i64) -> bool {
        self.members.sessions[&id].held.get(key).is_some_and(|held| held.contains_key(&offset))
    }

    pub(super) fn start_sessions(&mut self, client: u64, group: usize) {
        for at in 0..self.nodes.len() {
            self.members.sessions.insert(SessionId { client, group, at }, Session::default());
            self.park_session(SessionId { client, group, at }, RETRY_US);
        }
    }

    /// A broker does not always notice that a member has crashed.
    pub(super) fn stop_sessions(&mut self, client: u64, group: usize, is_crash: bool) {
        for id in (0..self.nodes.len()).map(|at| SessionId { client, group, at }) {
            if !is_crash && let Some(plan) = self.begin_share_request(id, CLOSE_EPOCH, BTreeSet::new()) {
                self.send_acks(id, &plan.member);
                self.release(id, &plan.member);
            } else if self.rng.percent(50) {
                self.close_connection(id);
            }
            self.members.sessions.remove(&id);
        }
    }

    fn shards_of(&self, at: usize) -> Vec<ShardId> {
        (0..self.nodes[at].shards().len()).map(|shard| ShardId { at, shard }).collect()
    }

    fn keys_on(&self, shard: ShardId, keys: impl Iterator<Item = PartitionKey>) -> Vec<PartitionKey> {
        keys.filter(|key| self.shard(shard).replica(key).is_some()).collect()
    }

    /// `None` while the broker does not respond.
    fn shard_of_session(&self, id: SessionId) -> Option<ShardId> {
        let shards =
            Some(self.nodes[id.at].shards().len()).filter(|shards| *shards > 0 && self.is_awake(id.at))?;
        Some(ShardId { at: id.at, shard: session_shard(GROUPS[id.group].0, &id.client.to_string(), shards) })
    }

    fn close_connection(&mut self, id: SessionId) {
        let Some(shard) = self.shard_of_session(id) else { return };
        let machine = &mut self.shard_mut(shard).machine;
        for member in machine.with_shares(|shares, _| shares.sessions.close_connection((0, id.client))) {
            self.counts.note("share connections closed");
            self.release(id, &member);
        }
    }

    fn release(&mut self, id: SessionId, member: &share::Member) {
        self.members.groups[id.group].queue.ledgers.values_mut().for_each(|ledger| ledger.on_closed(id));
        let now = self.time(id.at);
        for shard in self.shards_of(id.at) {
            self.shard_mut(shard)
                .machine
                .with_shares(|shares, replicas| shares.release(now, replicas.view(), member));
            self.pump(shard);
        }
    }

    /// The partitions to fetch from a broker. Brokers do not enforce assignments, and half of the members ignore theirs, so
    /// that members compete for the same records.
    fn partitions_to_fetch(&self, id: SessionId) -> BTreeSet<PartitionKey> {
        let member = &self.members.clients[&id.client].member;
        let mut keys = match member.slot % 2 {
            0 if !member.owned.is_empty() => member.subscription.partitions(&self.image),
            _ => member.owned.keys().copied().collect(),
        };
        keys.retain(|key| self.nodes[id.at].replica(key).is_some_and(|it| it.partition.is_leader));
        keys
    }

    fn begin_share_request(
        &mut self,
        id: SessionId,
        epoch: i32,
        keys: BTreeSet<PartitionKey>,
    ) -> Option<SessionPlan> {
        let (shard, session) = (self.shard_of_session(id)?, self.session(id));
        if epoch == OPEN_EPOCH {
            session.partitions.clear();
        }
        let request = SessionRequest {
            group: GROUPS[id.group].0.into(),
            member_id: id.client.to_string().into(),
            principal: Principal::ANONYMOUS,
            connection: (0, id.client),
            epoch,
            added: keys.difference(&session.partitions).copied().collect(),
            forgotten: session.partitions.difference(&keys).copied().collect(),
        };
        let plan =
            self.shard_mut(shard).machine.with_shares(|shares, _| shares.sessions.begin(request, true)).ok();
        let session = self.session(id);
        (session.partitions, session.next_epoch) =
            (keys, if plan.is_some() { epoch + 1 } else { OPEN_EPOCH });
        plan
    }

    /// A pause is over, or a request has timed out. Sends the next ShareFetch.
    pub(super) fn on_session_timer(&mut self, id: SessionId, ticket: u64) {
        if !self.has_ticket(id, ticket) {
            return;
        }
        if self.session(id).fetch.as_ref().is_some_and(|fetch| fetch.is_asleep) {
            assert!(!self.acquire(id), "a share fetch sleeps although records are available: {id:?}");
        }
        let (keys, epoch) = (self.partitions_to_fetch(id), self.session(id).next_epoch);
        let is_idle = keys.is_empty() && self.session(id).held.is_empty();
        let Some(plan) = (!is_idle).then(|| self.begin_share_request(id, epoch, keys)).flatten() else {
            return self.park_session(id, 3 * RETRY_US);
        };
        self.park_session(id, REQUEST_TIMEOUT_US);
        let (now, run) = (self.time(id.at), self.nodes[id.at].run);
        self.session(id).fetch = Some(Fetch { plan: plan.clone(), run, is_asleep: false });
        for shard in self.shards_of(id.at) {
            let keys = self.keys_on(shard, plan.entered.iter().copied());
            self.shard_mut(shard)
                .machine
                .with_shares(|shares, replicas| shares.enter(now, replicas, &plan.member, &keys));
        }
        if epoch != OPEN_EPOCH {
            self.send_acks(id, &plan.member);
        }
        self.acquire(id);
        self.respond_if_done(id);
    }

    /// Decides about all records that a session holds. It keeps those that it renews.
    fn process_records(&mut self, id: SessionId) -> Vec<PartitionAcks> {
        let mut partitions = Vec::new();
        for (key, held) in std::mem::take(&mut self.session(id).held) {
            let (mut acks, mut choice) = (Vec::<Acknowledgement>::new(), AckKind::Accept);
            for (offset, has_record) in held {
                if !self.is_calm && self.rng.percent(30) {
                    use AckKind::{Accept, Reject, Release, Renew};
                    choice = self.rng.pick(&[Accept, Accept, Accept, Release, Release, Renew, Renew, Reject]);
                }
                let kind = if has_record { choice } else { AckKind::Gap };
                if kind == AckKind::Renew {
                    self.session(id).held.entry(key).or_default().insert(offset, true);
                }
                match acks.last_mut() {
                    Some(last) if (last.offsets.end, last.kind) == (offset, kind) => last.offsets.end += 1,
                    _ => acks.push(Acknowledgement { offsets: offset..offset + 1, kind }),
                }
            }
            partitions.push((key, acks));
        }
        partitions
    }

    fn access(&self, session: SessionId, shard: ShardId, key: PartitionKey) -> Option<Access> {
        Some(Access { session, key, leader_epoch: self.led_epoch(shard, &key)?, at_us: self.now_us })
    }

    /// The caller pumps the shards.
    fn send_acks(&mut self, id: SessionId, member: &share::Member) {
        let (now, mut all) = (self.time(id.at), self.process_records(id));
        for shard in self.shards_of(id.at) {
            let local: Vec<_> =
                all.extract_if(.., |(key, _)| self.shard(shard).replica(key).is_some()).collect();
            if local.is_empty() {
                continue;
            }
            let mut request = Acks { session: id, ticket: self.session(id).ticket, partitions: Vec::new() };
            for (key, acks) in &local {
                let access = self
                    .access(id, shard, *key)
                    .filter(|access| self.ledger(id.group, *key).on_ack_sent(*access, acks));
                request.partitions.push((access, (*key, acks.clone())));
            }
            self.log(|| format!("{shard:?} receives {request:?}"));
            self.session(id).pending_acks += 1;
            let token = self.begin(shard, Request::Acknowledge(request));
            self.shard_mut(shard)
                .machine
                .with_shares(|shares, replicas| shares.acknowledge(now, replicas, member, &local, token));
        }
    }

    pub(super) fn on_acks_answered(&mut self, request: &Acks, results: &[ErrorCode]) {
        let Acks { session: id, ticket, ref partitions } = *request;
        self.log(|| format!("ticket {ticket} of {id:?} gets {results:?}"));
        for ((access, (key, acks)), result) in partitions.iter().zip(results) {
            match (*result, access) {
                (ErrorCode::NONE, Some(access)) => self.on_ack_confirmed(*access, acks),
                (ErrorCode::NONE, None) => {
                    panic!("{key}: {id:?} acknowledges records that it does not hold: {acks:?}")
                }
                (ErrorCode::INVALID_RECORD_STATE, _) => self.counts.note("acknowledgements without the lock"),
                (ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::COORDINATOR_NOT_AVAILABLE, _) => {}
                (error, _) => panic!("{key}: {id:?} gets {error:?} for {acks:?}"),
            }
        }
        if self.has_ticket(id, ticket) {
            self.session(id).pending_acks -= 1;
            self.schedule(0, MemberEvent::SessionProgress(id, ticket));
        }
    }

    pub(super) fn on_share_wake(&mut self, poll: Poll) {
        let mut sessions = self.members.sessions.iter_mut();
        if let Some((&id, session)) = sessions.find(|(_, session)| session.ticket == poll.number) {
            session.fetch.iter_mut().for_each(|fetch| fetch.is_asleep = false);
            self.schedule(100, MemberEvent::SessionProgress(id, poll.number));
        }
    }

    /// A shard has woken the fetch, or has responded to acknowledgements.
    pub(super) fn on_session_progress(&mut self, id: SessionId, ticket: u64) {
        if self.has_ticket(id, ticket) {
            if self.session(id).fetch.as_ref().is_some_and(|fetch| !fetch.is_asleep) {
                self.acquire(id);
            }
            self.respond_if_done(id);
        }
    }

    /// Takes a waiting fetch through all shards. Returns whether it has acquired records.
    fn acquire(&mut self, id: SessionId) -> bool {
        let (now, run, is_awake) = (self.time(id.at), self.nodes[id.at].run, self.is_awake(id.at));
        let Some(mut fetch) = self.session(id).fetch.take().filter(|fetch| fetch.run == run && is_awake)
        else {
            return false;
        };
        let (max_records, max_bytes) = (self.rng.pick(&[3, 20, 500]), self.rng.pick(&[1, 20_000, 1 << 20]));
        let (is_strict, poll) = (self.rng.percent(50), Poll { shard: 0, number: self.session(id).ticket });
        let (mut quota, mut offsets, mut is_done) = (Quota::new(max_records, max_bytes, is_strict), 0, false);
        // A broker would respond with an error for a partition that is not open.
        fetch.is_asleep = fetch.plan.partitions().all(|key| self.nodes[id.at].replica(&key).is_some());
        for shard in self.shards_of(id.at) {
            let (member, keys) = (&fetch.plan.member, self.keys_on(shard, fetch.plan.partitions()));
            let machine = &mut self.shard_mut(shard).machine;
            let found = machine
                .with_shares(|shares, replicas| shares.acquire(now, replicas, member, &keys, quota, poll));
            (quota, is_done) = (found.quota, is_done || !found.deliveries.is_empty());
            for delivery in found.deliveries.iter().filter(|delivery| !delivery.error.is_error()) {
                let access = self.access(id, shard, delivery.key).expect("only a leader delivers");
                let held = self.on_delivery(shard, access, delivery);
                offsets += held.len();
                self.session(id).held.entry(delivery.key).or_default().extend(held);
            }
        }
        assert!(
            !is_strict || offsets <= max_records as usize,
            "{id:?} acquires {offsets} of {max_records} records"
        );
        self.session(id).fetch = (!is_done).then_some(fetch);
        self.shards_of(id.at).into_iter().for_each(|shard| self.pump(shard));
        offsets > 0
    }

    fn respond_if_done(&mut self, id: SessionId) {
        if self.session(id).fetch.is_some() || self.session(id).pending_acks > 0 {
            return;
        }
        if self.is_response_lost() {
            self.session(id).held.clear();
            self.session(id).next_epoch = OPEN_EPOCH;
            if self.rng.percent(80) {
                self.close_connection(id);
            }
        }
        let processing_us = match self.rng.below(50) {
            _ if self.is_calm => 0,
            0 => self.rng.below(LOCK_DURATION_MS * 2_000),
            _ => self.rng.below(100_000),
        };
        let delay_us = self.response_delay_us() + processing_us;
        self.park_session(id, delay_us);
    }
}
