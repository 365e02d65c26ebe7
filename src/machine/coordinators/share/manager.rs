//! The share sessions and share partitions of one shard.

use super::context::{Common, Context, Identity};
use super::hosted::{Active, Hosted};
use super::partition::Lock;
use super::reader::Fetch;
use super::waits::{AckPart, POLL_MS_MAX};
use super::{
    Acquisition, DeadLetterBatch, Delivery, Holder, Member, PartitionAcks, PartitionId, PartitionView, Poll,
    Quota, ShareEffect, ShareRead, ShareSessions, ShareStats, buffers,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::config::groups::GroupConfig;
use crate::data_plane::call::share::ShareCall;
use crate::data_plane::replica::{Host, PartitionTable, ReplicaManager, ReplicaView};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The most pairs of a group and a partition on one shard.
const PARTITIONS_MAX: usize = 100_000;
/// The most partitions whose deadlines one tick handles.
const TICK_PARTITIONS_MAX: usize = 1_000;
/// For how long a closed session is remembered. Its waiting fetches return within this time.
const CLOSED_MS: u64 = 2 * POLL_MS_MAX;

struct Entry {
    identity: Identity,
    hosted: Hosted,
    /// Its entry in `deadlines`, or `u64::MAX`.
    due_ms: u64,
    /// Whether it is in `changed`.
    is_changed: bool,
}

/// The leader's side of share groups. The host reaches it through `ShardMachine::with_shares`.
///
/// # Contract
/// A request takes these steps:
/// 1. [`ShareSessions::begin`], on the [shard of the session](super::session_shard).
/// 2. [`enter`](Self::enter) and [`acknowledge`](Self::acknowledge), on the shards of their partitions.
/// 3. If it has closed the session: [`release`](Self::release), on every shard.
/// 4. If it fetches: [`acquire`](Self::acquire) on one shard after the other, until the quota is full. Without a delivery, it
///    repeats this step after a [`ShareEffect::Wake`].
///
/// Every token comes back in exactly one [`ShareEffect::Acknowledged`]. Step 4 need not wait for it, but the response does.
pub struct ShareManager<H: Host> {
    pub sessions: ShareSessions,
    partitions: BTreeMap<PartitionId, Entry>,
    by_group: BTreeMap<Arc<str>, BTreeMap<PartitionKey, PartitionId>>,
    /// The partitions that have had an input since the last `advance`.
    changed: Vec<PartitionId>,
    deadlines: BTreeSet<(u64, PartitionId)>,
    /// The holders of closed sessions. A fetch that is still in flight must not acquire for them.
    closed: BTreeSet<Holder>,
    closed_until_ms: VecDeque<(u64, Holder)>,
    common: Common<H::RequestToken>,
}

fn config_of<H: Host>(replicas: ReplicaView<'_, H>, group: &str) -> GroupConfig {
    GroupConfig::of(replicas.image(), replicas.config(), group)
}

fn lock_for(now: Time, member: &Member, config: &GroupConfig) -> Lock {
    Lock { holder: member.holder, deadline_ms: now.ms() + config.delivery.lock_duration_ms }
}

impl<H: Host> ShareManager<H> {
    pub(crate) fn new(shard: usize) -> ShareManager<H> {
        let (partitions, by_group, changed, deadlines, closed, closed_until_ms) = Default::default();
        let (sessions, common) = (ShareSessions::new(shard), Common::new());
        ShareManager { sessions, partitions, by_group, changed, deadlines, closed, closed_until_ms, common }
    }

    /// Partitions have entered a session: loads them, or checks that their state was not reset.
    pub fn enter(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        member: &Member,
        keys: &[PartitionKey],
    ) {
        for key in keys {
            if let Ok(id) = self.open(now, replicas.table(), &member.group, key) {
                self.input(now, replicas, id, |hosted, cx| {
                    hosted.validation.on_enter(now.ms(), cx.common, member.holder)
                });
            }
        }
    }

    /// Applies acknowledgements now, and responds once they are committed.
    pub fn acknowledge(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        member: &Member,
        partitions: &[PartitionAcks],
        token: H::RequestToken,
    ) {
        let config = config_of(replicas.view(), &member.group);
        let lock = lock_for(now, member, &config);
        let request = self.common.waits.add_ack(now.ms(), token, partitions.len());
        for (index, (key, acks)) in partitions.iter().enumerate() {
            let part = AckPart { request, index };
            let applied = self.find(&member.group, key).and_then(|id| {
                self.visit(now, replicas, &config, id, |hosted, cx| hosted.acknowledge(cx, lock, acks, part))
            });
            if applied.is_none() {
                let error = replicas.table().find_leader(key, -1).err();
                self.common.waits.complete(part, error.unwrap_or(ErrorCode::INVALID_RECORD_STATE));
            }
        }
    }

    /// A session is closed: releases its records, also in partitions that have left it.
    pub fn release(&mut self, now: Time, replicas: ReplicaView<'_, H>, member: &Member) {
        self.closed.insert(member.holder);
        self.closed_until_ms.push_back((now.ms() + CLOSED_MS, member.holder));
        let config = config_of(replicas, &member.group);
        let mut ids: Vec<PartitionId> =
            self.by_group.get(&member.group).into_iter().flat_map(BTreeMap::values).copied().collect();
        ids.retain(|id| {
            let hosted = &mut self.partitions.get_mut(id).expect("it is indexed").hosted;
            hosted.validation.on_close(member.holder);
            let active = hosted.active_mut();
            active
                .is_some_and(|active| active.records.release(member.holder, &config, &mut self.common.stats))
        });
        ids.into_iter().for_each(|id| self.mark_changed(id));
    }

    /// Locks records of these partitions, in their order. If the response stays empty, `poll` is woken when that may
    /// have changed.
    pub fn acquire(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        member: &Member,
        keys: &[PartitionKey],
        quota: Quota,
        poll: Poll,
    ) -> Acquisition {
        let config = config_of(replicas.view(), &member.group);
        let read_bytes = buffers::read_bytes(replicas.config(), self.partitions.len());
        let mut fetch = Fetch {
            lock: lock_for(now, member, &config),
            quota,
            read_bytes,
            reads: 0,
            steps: 0,
            is_validating: false,
        };
        if self.closed.contains(&member.holder) {
            fetch.quota.records = 0;
        }
        let (mut deliveries, mut watched) = (Vec::new(), Vec::new());
        for key in keys {
            if fetch.quota.is_full() {
                break;
            }
            match self.open(now, replicas.table(), &member.group, key) {
                Err(error) => deliveries.push(Delivery::new(*key, error)),
                Ok(id) => {
                    let reads = fetch.reads;
                    let found =
                        self.visit(now, replicas, &config, id, |hosted, cx| hosted.acquire(cx, &mut fetch));
                    if let Some(delivery) = found.flatten() {
                        deliveries.push(delivery);
                        continue;
                    }
                    // A partition whose read is deferred would wake the poll at once.
                    if fetch.reads == reads || !fetch.has_deferred_read() {
                        watched.push(id);
                    }
                }
            }
        }
        if fetch.quota.is_empty {
            let poll = self.common.waits.add_poll(now.ms(), poll);
            for id in watched {
                self.partitions
                    .entry(id)
                    .and_modify(|entry| entry.hosted.add_poll(&self.common.waits, member.holder, poll));
            }
        }
        Acquisition { deliveries, quota: fetch.quota, is_pending: fetch.reads > 0 || fetch.is_validating }
    }

    /// An estimate of the bytes that a fetch could acquire, for MinBytes. `None` if it should try now, because a
    /// partition has an error or is not open.
    pub fn available_bytes(
        &self,
        replicas: ReplicaView<'_, H>,
        group: &str,
        keys: &[PartitionKey],
    ) -> Option<u64> {
        let config = config_of(replicas, group);
        let bytes = |key| {
            let Entry { identity, hosted, .. } = &self.partitions[&self.find(group, key)?];
            let readable = identity.readable(replicas, &config).ok()?;
            let next = hosted.active().and_then(|active| active.records.next_available(readable, &config));
            Some(next.map_or(0, |offset| replicas.store().bytes_from(identity.ix, offset)))
        };
        keys.iter().map(bytes).sum()
    }

    /// A [`ShareEffect::Read`] is done.
    pub fn on_read(&mut self, now: Time, replicas: &mut ReplicaManager<H>, id: PartitionId, read: ShareRead) {
        self.input_active(now, replicas, id, |active, cx| active.reader.on_read(cx, read));
        if self.common.buffers.get(id).is_none() {
            self.common.buffers.dropped.push(id);
        }
    }

    /// A [`ShareEffect::Search`] is done. `offset` is `None` if it has failed.
    pub fn on_search(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        id: PartitionId,
        offset: Option<i64>,
    ) {
        self.input(now, replicas, id, |hosted, _| hosted.on_search(now.ms(), offset));
    }

    /// A [`ShareEffect::CopyDeadLetters`] is done.
    pub fn on_dead_letters(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        id: PartitionId,
        batch: Option<DeadLetterBatch>,
    ) {
        self.input_active(now, replicas, id, |active, cx| active.dead_letters.on_copied(cx, batch));
    }

    /// Handles a call to a partition's leader.
    pub(crate) fn on_call(&mut self, now: Time, replicas: &mut ReplicaManager<H>, call: ShareCall) {
        match call {
            ShareCall::Loaded(route, responses) => {
                for loaded in responses {
                    let Some(id) = self.find(&route.group, &loaded.load.key) else { continue };
                    self.input(now, replicas, id, |hosted, cx| hosted.on_loaded(cx, loaded));
                }
            }
            ShareCall::Written(route, responses) => {
                let config = config_of(replicas.view(), &route.group);
                for written in responses {
                    let Some(id) = self.find(&route.group, &written.key) else { continue };
                    self.visit(now, replicas, &config, id, |hosted, cx| hosted.on_written(cx, &written));
                }
            }
            ShareCall::DeadLetter(letter, batch) => replicas.append_dead_letter(now, letter, &batch),
            ShareCall::DeadLetterDone(letter, result) => {
                let Some(id) = self.find(&letter.group, &letter.source) else { return };
                self.input_active(now, replicas, id, |active, cx| {
                    active.dead_letters.on_appended(cx, &mut active.records, &letter, result);
                });
            }
            ShareCall::Load(..) | ShareCall::Write(..) => unreachable!("these go to a coordinator"),
        }
    }

    fn find(&self, group: &str, key: &PartitionKey) -> Option<PartitionId> {
        self.by_group.get(group)?.get(key).copied()
    }

    /// The partition in the current leader epoch. It is created if need be.
    fn open(
        &mut self,
        now: Time,
        table: &PartitionTable,
        group: &Arc<str>,
        key: &PartitionKey,
    ) -> Result<PartitionId, ErrorCode> {
        let (ix, leader_epoch) = table.find_leader(key, -1).map(|led| (led.ix, led.leader_epoch))?;
        if let Some(id) = self.find(group, key) {
            let known = &self.partitions[&id].identity;
            if (known.ix, known.leader_epoch) == (ix, leader_epoch) {
                return Ok(id);
            }
            self.remove(id);
        }
        let group = Arc::clone(group);
        if self.partitions.len() >= PARTITIONS_MAX {
            self.common
                .push(ShareEffect::LimitReached { limit: "100,000 share partitions per shard", group });
            // Clients log this error and retry.
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        let id = PartitionId(self.common.number_above(0));
        self.by_group.entry(Arc::clone(&group)).or_default().insert(*key, id);
        let (identity, hosted) = (Identity { id, group, key: *key, ix, leader_epoch }, Hosted::new(now.ms()));
        self.partitions.insert(id, Entry { identity, hosted, due_ms: u64::MAX, is_changed: false });
        Ok(id)
    }

    fn remove(&mut self, id: PartitionId) {
        let Entry { identity, mut hosted, due_ms, .. } =
            self.partitions.remove(&id).expect("it is removed once");
        hosted.end(&mut self.common.waits);
        self.deadlines.remove(&(due_ms, id));
        self.common.buffers.remove(id);
        self.common.watches.entry(identity.ix).and_modify(|watchers| _ = watchers.remove(&id));
        let of_group = self.by_group.get_mut(&identity.group).expect("every partition is indexed");
        of_group.remove(&identity.key);
        if of_group.is_empty() {
            self.by_group.remove(&identity.group);
        }
    }

    fn mark_changed(&mut self, id: PartitionId) {
        if self.partitions.get_mut(&id).is_some_and(|entry| !std::mem::replace(&mut entry.is_changed, true)) {
            self.changed.push(id);
        }
    }

    /// Gives a partition an input, unless it is gone or its leadership has ended. It advances at the end of the turn.
    fn visit<T>(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        config: &GroupConfig,
        id: PartitionId,
        input: impl FnOnce(&mut Hosted, &mut Context<'_, H>) -> T,
    ) -> Option<T> {
        self.mark_changed(id);
        let Entry { identity, hosted, .. } = self.partitions.get_mut(&id)?;
        let readable = identity.readable(replicas.view(), config).ok()?;
        Some(input(
            hosted,
            &mut Context { now, replicas, common: &mut self.common, config, identity, readable },
        ))
    }

    /// As [`visit`](Self::visit), for a caller that does not have the group's settings.
    fn input(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        id: PartitionId,
        input: impl FnOnce(&mut Hosted, &mut Context<'_, H>),
    ) {
        if let Some(config) =
            self.partitions.get(&id).map(|entry| config_of(replicas.view(), &entry.identity.group))
        {
            self.visit(now, replicas, &config, id, input);
        }
    }

    fn input_active(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        id: PartitionId,
        input: impl FnOnce(&mut Active, &mut Context<'_, H>),
    ) {
        self.input(now, replicas, id, |hosted, cx| {
            if let Some(active) = hosted.active_mut() {
                input(active, cx);
            }
        });
    }

    /// Advances the partitions that have had an input, and sends their calls together. Returns whether there were any.
    #[inline]
    pub(crate) fn advance(&mut self, now: Time, replicas: &mut ReplicaManager<H>) -> bool {
        while let Some(ix) = replicas.next_grown() {
            self.on_grown(ix);
        }
        let has_changes = !self.changed.is_empty();
        if has_changes {
            self.advance_changed(now, replicas);
        }
        has_changes
    }

    fn on_grown(&mut self, ix: PartitionIx) {
        for id in self.common.watches.remove(&ix).into_iter().flatten() {
            if let Some(active) = self.partitions.get_mut(&id).and_then(|entry| entry.hosted.active_mut()) {
                active.reader.loading = None;
            }
            self.mark_changed(id);
        }
    }

    fn advance_changed(&mut self, now: Time, replicas: &mut ReplicaManager<H>) {
        let mut last: Option<(Arc<str>, GroupConfig)> = None;
        for id in std::mem::take(&mut self.changed) {
            let Some(group) = self.partitions.get(&id).map(|entry| &entry.identity.group) else { continue };
            last.take_if(|(other, _)| *other != *group);
            let (_, config) =
                last.get_or_insert_with(|| (Arc::clone(group), config_of(replicas.view(), group)));
            let Some(due_ms) =
                self.visit(now, replicas, config, id, |hosted, cx| hosted.advance(cx)).flatten()
            else {
                self.remove(id);
                continue;
            };
            let entry = self.partitions.get_mut(&id).expect("it has just advanced");
            entry.is_changed = false;
            // A deadline is never postponed: an early tick costs less than an update for each request.
            if due_ms < entry.due_ms {
                self.deadlines.remove(&(std::mem::replace(&mut entry.due_ms, due_ms), id));
                self.deadlines.insert((due_ms, id));
            }
        }
        self.common.outgoing.send(replicas);
    }

    /// A dropped buffer comes first, so that it precedes the partition's next read.
    #[inline]
    pub(crate) fn poll(&mut self) -> Option<ShareEffect<H::RequestToken>> {
        let dropped = self.common.buffers.dropped.pop();
        dropped.map(ShareEffect::ReleaseBuffer).or_else(|| self.common.waits.effects.pop_front())
    }

    #[inline]
    pub(crate) fn tick(&mut self, now: Time) {
        let now_ms = now.ms();
        self.common.waits.expire(now_ms);
        self.common.buffers.expire(now_ms);
        while let Some((_, holder)) = self.closed_until_ms.pop_front_if(|(until_ms, _)| *until_ms <= now_ms) {
            self.closed.remove(&holder);
        }
        let due = self.deadlines.extract_if(..(now_ms + 1, PartitionId(0)), |_| true);
        for (_, id) in due.take(TICK_PARTITIONS_MAX).collect::<Vec<_>>() {
            self.partitions.entry(id).and_modify(|entry| entry.due_ms = u64::MAX);
            self.mark_changed(id);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(due_ms, _)| *due_ms)
    }

    /// The metrics. This visits every partition.
    pub fn stats(&self) -> ShareStats {
        let (sessions, partitions) = (self.sessions.count() as u64, self.partitions.len() as u64);
        let mut stats = ShareStats { sessions, partitions, ..self.common.stats };
        let active = self.partitions.values().filter_map(|entry| entry.hosted.active());
        active.for_each(|active| active.records.add_gauges(&mut stats));
        stats
    }

    /// A partition that has a start offset. Its leadership may have ended.
    pub fn view(&self, group: &str, key: &PartitionKey) -> Option<PartitionView> {
        let Entry { identity, hosted, .. } = &self.partitions[&self.find(group, key)?];
        let Active { records, writer, .. } = hosted.active()?;
        let (leader_epoch, state_epoch) = (identity.leader_epoch, writer.version.state_epoch);
        Some(PartitionView { leader_epoch, state_epoch, start_offset: records.start_offset() })
    }

    pub(crate) fn check(&self) {
        self.sessions.check();
        self.common.buffers.check();
        assert_eq!(self.by_group.values().map(BTreeMap::len).sum::<usize>(), self.partitions.len());
        for (id, Entry { identity, hosted, due_ms, is_changed }) in &self.partitions {
            assert_eq!(self.find(&identity.group, &identity.key), Some(*id));
            assert!(
                *is_changed || self.deadlines.contains(&(*due_ms, *id)),
                "every partition advances again"
            );
            hosted.active().iter().for_each(|active| active.records.check());
        }
    }
}
