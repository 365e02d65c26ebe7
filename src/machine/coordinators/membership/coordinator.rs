//! The state machine of `__consumer_offsets`.

use super::bridge::Bridge;
use super::context::{Cx, Shared};
use super::group::Group;
use super::groups::Groups;
use super::patterns::Matches;
use super::records::Key;
use super::replay::Replayed;
use super::streams::layout;
use super::target::{self, Target};
use super::{
    Description, GroupError, GroupReply, GroupRequest, GroupType, JOIN_EPOCH, Summary, describe, fencing,
    limit,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::base::topics::OFFSETS_TOPIC;
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::{Delta, Topic};
use crate::cluster::security::acl::Acls;
use crate::coordinators::assignor::Assignor;
use crate::coordinators::coordinator::{Environment, JobOutput, Output, StateMachine};
use crate::coordinators::group::{AppendId, CommittedOffset, Coordinator, Request, StateRecord};
use crate::coordinators::share::state::{OffsetsAction, OffsetsReply, OffsetsRequest, ShareStates};
use crate::data_plane::call::Call;
use crate::data_plane::replica::InTransaction;
use ringlog_storage::transactions::{Outcome, Producer};
use std::ops::Bound;
use std::sync::Arc;

/// The output of a job, with its group.
pub(super) enum Computed {
    Target(Arc<str>, Target),
    Matches(Arc<str>, Matches),
}

/// The groups of one partition of `__consumer_offsets`. A group id has one type: classic, consumer, share or streams.
///
/// The classic coordinator undoes a failed append. The other groups cannot, so they check the ISR and the disk
/// before each change. If one of their appends still fails, the partition is loaded again.
pub struct GroupCoordinator {
    bridge: Bridge,
    /// Becomes `groups` at activation.
    replayed: Replayed,
    groups: Groups,
    shares: ShareStates,
    shared: Shared,
    /// The ACLs of the last image, to notice a change.
    acls: Arc<Acls>,
    default_assignor: Assignor,
}

impl GroupCoordinator {
    /// The first group id of any type that sorts after `after`. `None` while the coordinator is not active.
    pub fn next_group(&self, after: Option<&str>) -> Option<&str> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let own = self.groups.by_id.range::<str, _>((from, Bound::Unbounded)).next().map(|(id, _)| &**id);
        own.into_iter().chain(self.bridge.classic.next_group(after)).min()
    }

    /// A group's committed offsets, by topic and partition.
    pub fn durable_offsets(
        &self,
        group: &str,
    ) -> impl Iterator<Item = (&str, impl Iterator<Item = (i32, &CommittedOffset)>)> {
        self.bridge.classic.durable_offsets(group)
    }

    pub fn has_members(&self, group: &str) -> bool {
        self.groups.by_id.get(group).is_some_and(|group| !group.members.is_empty())
            || self.bridge.classic.has_members(group)
    }

    pub fn summary(&self, group: &str) -> Option<Summary> {
        self.groups.by_id.get(group).map(describe::summary).or_else(|| {
            let (state, members, epoch) = self.bridge.classic.summary(group)?;
            Some(Summary { group_type: None, state: state.name(), members, epoch })
        })
    }

    /// A consumer, share or streams group.
    pub fn describe(&self, group: &str) -> Option<Description> {
        self.groups.by_id.get(group).map(|group| describe::description(group, self.default_assignor))
    }

    pub fn shares(&self) -> &ShareStates {
        &self.shares
    }

    /// The records of all consumer and share groups, sorted by key and without timestamps. Works while loading too.
    pub fn membership_records(&self) -> Vec<StateRecord> {
        let live = self.groups.by_id.values().flat_map(|group| group.records(0));
        let mut records: Vec<StateRecord> = live.chain(self.replayed.records(0)).collect();
        records.sort_by(|left, right| left.key.cmp(&right.key));
        records
    }

    /// Whether the coordinator is active, and every change to a consumer or share group is committed.
    pub fn is_settled(&self) -> bool {
        self.bridge.classic.check_active().is_ok() && self.shared.journal.is_idle()
    }

    fn drain(&mut self) {
        self.bridge.drain(&self.groups, &mut self.shared);
    }

    fn route(&mut self, now: Time, env: &Environment, token: u64, request: GroupRequest) {
        let (bridge, groups) = (&mut self.bridge, &mut self.groups);
        let cx = &mut Cx { now, env, shared: &mut self.shared };
        match request {
            GroupRequest::Plain(request) => bridge.handle(groups, &mut self.shares, cx, token, request),
            GroupRequest::CommitInTransaction(commit, producer, _) => {
                bridge.commit(groups, cx, token, commit, Some(producer));
            }
            GroupRequest::StableFetch(fetch) => bridge.fetch(cx, token, fetch, true),
            GroupRequest::MemberFetch { fetch, members, is_stable } => {
                bridge.fence_fetch(groups, token, &fetch, &members);
                bridge.fetch(cx, token, fetch, is_stable);
            }
            GroupRequest::Heartbeat(heartbeat) => {
                groups.heartbeat(&mut bridge.classic, cx, token, *heartbeat)
            }
            GroupRequest::Describe(group_type, ids) => {
                let results: Vec<_> = ids.iter().map(|id| self.describe_as(env, group_type, id)).collect();
                self.shared.reply(token, GroupReply::Describe(ids.into_iter().zip(results).collect()));
            }
            GroupRequest::ShareOffsets(request) => {
                let reply = self.share_offsets(now, env, &request);
                self.shared.flush();
                self.shared.reply_after(self.shared.journal.last_append(), token, reply);
            }
        }
    }

    fn describe_as(
        &self,
        env: &Environment,
        group_type: GroupType,
        id: &str,
    ) -> Result<Description, GroupError> {
        match self.groups.get(group_type, id) {
            Some(group) => {
                let described = describe::description(group, self.default_assignor);
                let topology = described.topology.map(|it| Arc::new(layout::with_counts(&it, &env.image)));
                Ok(Description { topology, ..described })
            }
            None if id.is_empty() => Err(ErrorCode::INVALID_GROUP_ID.into()),
            None => Err(self.groups.not_found(&self.bridge.classic, group_type, id)),
        }
    }

    fn share_offsets(&mut self, now: Time, env: &Environment, request: &OffsetsRequest) -> OffsetsReply {
        let id = request.group.as_str();
        if id.is_empty() || id.len() > limit::RECORD_STRING_BYTES_MAX {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        let cx = &mut Cx { now, env, shared: &mut self.shared };
        let mut created = None;
        match (&request.action, self.groups.get(GroupType::Share, id)) {
            (OffsetsAction::Describe(_), _) => {}
            (_, Some(group)) if group.members.is_empty() => cx.check_writable(id)?,
            (_, Some(_)) => return Err(ErrorCode::NON_EMPTY_GROUP),
            (OffsetsAction::Delete(_), None) => return Err(ErrorCode::GROUP_ID_NOT_FOUND),
            (OffsetsAction::Alter(_), None) => {
                let group = self.groups.prepare(&self.bridge.classic, cx, GroupType::Share, id);
                created = Some(group.map_err(|error| error.code)?);
            }
        }
        let topics = self.shares.handle(now, env, &mut cx.shared.journal, request, &mut cx.shared.batch)?;
        if let Some(group) = created {
            self.groups.insert(cx, group);
        }
        Ok(topics)
    }
}

impl StateMachine for GroupCoordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Request = GroupRequest;
    type Reply = GroupReply;

    fn new(config: &BrokerConfig) -> GroupCoordinator {
        let classic = Coordinator::for_broker(config);
        GroupCoordinator {
            shared: Shared::new(classic.member_bytes()),
            bridge: Bridge::new(classic),
            replayed: Replayed::default(),
            groups: Groups::default(),
            shares: ShareStates::default(),
            acls: Arc::default(),
            default_assignor: target::default_assignor(config),
        }
    }

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp_ms: i64,
        producer_id: Option<i64>,
    ) -> Result<(), String> {
        if ShareStates::owns_key(key) {
            return self.shares.replay(key, value);
        }
        let invalid = |error| format!("a consumer, share or streams group record cannot be read: {error}");
        if let Some(key) = Key::decode(key).map_err(invalid)? {
            return self.replayed.apply(key, value, timestamp_ms).map_err(invalid);
        }
        let result = match value.zip(producer_id) {
            Some((value, producer_id)) => self.bridge.classic.load_pending(key, value, producer_id),
            None => self.bridge.classic.load(key, value, timestamp_ms),
        };
        result.map_err(|error| error.to_string())
    }

    fn activate(&mut self, now: Time, env: &Environment) {
        self.bridge.classic.activate(now.into(), &env.image, env.memory.member_bytes);
        self.groups.by_id = std::mem::take(&mut self.replayed).into_groups(&self.shared.member_bytes);
        let cx = &mut Cx { now, env, shared: &mut self.shared };
        for group in self.groups.by_id.values_mut() {
            group.start_timers(cx);
            if let Some(application) = group.application.as_mut().filter(|_| !group.members.is_empty()) {
                application.refresh(cx, &group.id);
            }
        }
        self.shares.activate(now, env);
        self.acls = Arc::clone(env.image.acls());
        self.drain();
    }

    fn handle(&mut self, now: Time, env: &Environment, id: u64, request: GroupRequest) {
        match (self.bridge.classic.check_active(), request) {
            (Ok(()), request) => self.route(now, env, id, request),
            // Classic members get other errors during a load.
            (Err(_), GroupRequest::Plain(request)) => self.bridge.classic.handle(now.into(), id, request),
            (Err(error), request) => self.shared.reply(id, request.refuse(error)),
        }
        self.drain();
    }

    fn transaction_of(request: &GroupRequest) -> Option<(Producer, InTransaction)> {
        let GroupRequest::CommitInTransaction(_, producer, transaction) = request else { return None };
        Some((*producer, transaction.clone()))
    }

    fn on_marker(&mut self, now: Time, producer_id: i64, outcome: Outcome) {
        self.bridge.classic.end_transaction(now.into(), producer_id, outcome);
    }

    fn on_call(&mut self, now: Time, env: &Environment, call: Call) {
        let Call::Share(call) = call else { return };
        let group = call.to_coordinator().and_then(|route| self.groups.get(GroupType::Share, &route.group));
        let is_subscribed =
            |topic: &Topic| group.is_some_and(|group| group.subscriptions.contains(&topic.name));
        self.shares.on_call(now, env, &mut self.shared.journal, call, is_subscribed);
    }

    fn on_job(&mut self, now: Time, env: &Environment, output: JobOutput) {
        let computed = output.downcast::<Computed>().expect("every job of this machine returns `Computed`");
        let cx = &mut Cx { now, env, shared: &mut self.shared };
        self.groups.on_computed(&mut self.bridge.classic, cx, *computed);
        self.drain();
    }

    fn on_appended(&mut self, now: Time, _: &Environment, id: u64, result: Result<(), ErrorCode>) {
        if !self.shared.journal.is_in_flight(id) {
            self.bridge.classic.appended(now.into(), AppendId(id), result);
            self.drain();
        } else if result.is_ok() {
            self.shared.journal.on_committed(id);
        } else {
            self.resign(ErrorCode::NOT_COORDINATOR);
            self.shared.journal.on_failed(id);
            self.shared.journal.push(Output::Reload);
        }
    }

    fn on_image(&mut self, now: Time, env: &Environment, delta: &Delta) {
        if self.bridge.classic.check_active().is_err() {
            return;
        }
        // Each group compares these versions at its next heartbeat.
        let has_other_names = !delta.created.is_empty() || !delta.deleted.is_empty();
        let has_grown =
            delta.changed.iter().any(|it| it.partitions.last().is_some_and(|it| it.before.is_none()));
        // The ACL mode is a cluster setting.
        let has_other_acls = delta.cluster_settings || !Arc::ptr_eq(&self.acls, env.image.acls());
        self.shared.topics_version += u64::from(has_other_names || has_grown);
        self.shared.patterns_version += u64::from(has_other_names || has_other_acls);
        self.acls = Arc::clone(env.image.acls());
        self.shares.on_image(now, delta);
        self.bridge.classic.on_image(now.into(), delta);
        self.drain();
    }

    fn tick(&mut self, now: Time, env: &Environment) {
        let expired_before_ms = now.wall_ms.saturating_sub_unsigned(env.config.offsets_retention_ms);
        let is_retained = |group: &str, topic: &str| {
            self.groups
                .by_id
                .get(group)
                .is_some_and(|group| fencing::retains(group, topic, expired_before_ms))
        };
        self.bridge.classic.on_tick(now.into(), &env.image, &is_retained);
        self.drain();
        self.groups.tick(&mut self.bridge.classic, &mut Cx { now, env, shared: &mut self.shared });
        self.shares.tick(now, env, &mut self.shared.journal);
    }

    fn next_deadline(&self) -> Option<u64> {
        let own = self.groups.next_deadline(&self.shared);
        [own, self.bridge.classic.next_deadline_ms(), self.shares.next_deadline()].into_iter().flatten().min()
    }

    fn poll(&mut self) -> Option<Output<GroupReply>> {
        self.shared.journal.poll()
    }

    fn snapshot(&self, now: Time) -> Option<Vec<StateRecord>> {
        if !self.is_settled() {
            return None;
        }
        let mut records = self.bridge.classic.live_state(now.into())?;
        // The timestamp tells the next coordinator since when a group is empty.
        records.extend(self.groups.by_id.values().flat_map(|group| group.records(group.epoch_ms)));
        records.extend(self.shares.snapshot(now));
        Some(records)
    }

    fn resign(&mut self, error: ErrorCode) {
        self.bridge.classic.resign(error);
        self.drain();
        self.groups.resign(&mut self.shared, error);
        (self.replayed, self.shares) = Default::default();
        self.shared.journal.fail_all(error, GroupReply::fail);
    }

    fn reject(request: &GroupRequest, error: ErrorCode) -> GroupReply {
        request.refuse(error)
    }

    /// A member without heartbeat responses would consider its session lost.
    fn bypasses_snapshot(request: &GroupRequest) -> bool {
        match request {
            // A join must not overtake the held JoinGroup of its static predecessor, nor a leave the member's last commit.
            GroupRequest::Heartbeat(heartbeat) => heartbeat.member_epoch > JOIN_EPOCH,
            request => matches!(request, GroupRequest::Plain(Request::Heartbeat(_))),
        }
    }

    fn check(&self) {
        assert!(self.shared.batch.is_empty(), "every input appends its records");
        self.bridge.classic.check_with(self.groups.by_id.values().map(Group::bytes).sum());
        self.shared.timers.check();
        self.shares.check();
        for (id, group) in &self.groups.by_id {
            assert!(!self.bridge.classic.has_members(id), "a group id has one type");
            group.check(&self.shared);
        }
    }
}
