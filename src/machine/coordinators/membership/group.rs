//! One consumer, share or streams group. Each method that takes a [`Cx`] changes the state and writes the records together.

use super::context::{Cx, GroupTimer, Shared, Timer};
use super::member::{Current, Member, MemberState, Profile};
use super::mutant::{self, Mutant};
use super::reconcile::Taken;
use super::records::{Key, Part, Value};
use super::streams::Topology;
use super::streams::application::Application;
use super::subscriptions::{Resolution, Subscriptions};
use super::target::Progress;
use super::{GroupError, GroupType, JOIN_EPOCH, Partitions, limit};
use crate::base::error::ErrorCode;
use crate::coordinators::group::{MemberBytes, StateRecord};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The epoch of a new group's empty target. A member needs an epoch above [`JOIN_EPOCH`] before the first assignment.
const FIRST_EPOCH: i32 = 1;

pub(super) struct Group {
    pub id: Arc<str>,
    pub group_type: GroupType,
    pub epoch: i32,
    /// When the epoch last rose, by the wall clock. An empty group has been empty since then.
    pub epoch_ms: i64,
    /// The hash of the subscribed topics at that time.
    pub topics_hash: i64,
    pub target_epoch: i32,
    pub progress: Progress,
    pub members: BTreeMap<Arc<str>, Member>,
    /// The member ids of static members, by instance id.
    instances: BTreeMap<String, Arc<str>>,
    pub subscriptions: Subscriptions,
    /// Set in a streams group, by its first member.
    pub application: Option<Box<Application>>,
    /// Always empty in a share group.
    pub taken: Taken,
    pub last_append: u64,
    member_bytes: MemberBytes,
}

impl Group {
    pub fn new(id: Arc<str>, group_type: GroupType, member_bytes: &MemberBytes) -> Group {
        Group {
            id,
            group_type,
            epoch: FIRST_EPOCH,
            epoch_ms: 0,
            topics_hash: 0,
            target_epoch: FIRST_EPOCH,
            progress: Progress::default(),
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            subscriptions: Subscriptions::new(member_bytes.clone()),
            application: None,
            taken: Taken::default(),
            last_append: 0,
            member_bytes: member_bytes.clone(),
        }
    }

    pub fn static_member(&self, instance_id: Option<&str>) -> Option<&Member> {
        self.members.get(self.instances.get(instance_id?)?)
    }

    /// The member that a request names.
    pub fn find(&self, member_id: &str, instance_id: Option<&str>) -> Result<&Member, ErrorCode> {
        let found =
            if instance_id.is_some() { self.static_member(instance_id) } else { self.members.get(member_id) };
        let member = found.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if &*member.id == member_id { Ok(member) } else { Err(ErrorCode::FENCED_INSTANCE_ID) }
    }

    /// Adds a member without writing records.
    pub fn insert(&mut self, id: Arc<str>, mut profile: Profile, target: Partitions, current: Current) {
        self.subscriptions.add(&mut profile);
        if let Some(instance_id) = &profile.instance_id {
            self.instances.insert(instance_id.clone(), Arc::clone(&id));
        }
        self.take(&current);
        let member = Member { id, profile: Arc::new(profile), target, current, ..Member::default() };
        self.member_bytes.change(0, member.bytes());
        assert!(self.members.insert(Arc::clone(&member.id), member).is_none(), "a member is added once");
    }

    fn take(&mut self, current: &Current) {
        current.exclusive(self.group_type).for_each(|partition| _ = self.taken.insert(partition));
    }

    /// Whether a member reads a topic.
    pub fn consumes(&self, topic: &str) -> bool {
        match &self.application {
            Some(application) => !self.members.is_empty() && application.reader(topic).is_some(),
            None => self.subscriptions.contains(topic),
        }
    }

    /// What `topics_hash` should be. Also updates the layout of a streams group.
    pub fn hash_topics(&mut self, cx: &Cx) -> i64 {
        match &mut self.application {
            Some(application) => application.refresh(cx, &self.id),
            None => self.subscriptions.hash(&cx.env.image, cx.shared.topics_version),
        }
    }

    /// Sets the topology without writing its record.
    pub fn insert_topology(&mut self, topology: Arc<Topology>) {
        self.member_bytes.change(self.topology_bytes(), topology.bytes());
        self.application = Some(Box::new(Application::new(topology)));
    }

    pub fn set_topology(&mut self, cx: &mut Cx, topology: Arc<Topology>) {
        assert!(self.members.is_empty(), "no member has tasks of another topology");
        self.insert_topology(topology);
        self.write(cx, Part::Topology);
    }

    fn topology_bytes(&self) -> usize {
        self.application.as_ref().map_or(0, |application| application.topology.bytes())
    }

    /// The parts that do not depend on members.
    fn own_parts(&self) -> impl DoubleEndedIterator<Item = Part> {
        [Part::Epoch, Part::TargetEpoch].into_iter().chain(self.application.as_ref().map(|_| Part::Topology))
    }

    pub fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut Member) -> T) -> T {
        let member = self.members.get_mut(id).expect("the caller has found the member");
        let before = member.bytes();
        let result = change(member);
        self.member_bytes.change(before, member.bytes());
        result
    }

    fn record(&self, part: Part, value: Option<&Value>, timestamp_ms: i64) -> StateRecord {
        Key { group: Arc::clone(&self.id), group_type: self.group_type, part }.record(value, timestamp_ms)
    }

    fn value(&self, part: &Part) -> Option<Value> {
        Some(match part {
            Part::Epoch => Value::Epoch { epoch: self.epoch, topics_hash: self.topics_hash },
            Part::TargetEpoch => Value::TargetEpoch(self.target_epoch),
            Part::Topology => Value::Topology(Arc::clone(&self.application.as_ref()?.topology)),
            Part::Profile(id) => Value::Profile(Arc::clone(&self.members.get(id)?.profile)),
            Part::Target(id) => Value::Target(self.members.get(id)?.target.clone()),
            Part::Current(id) => Value::Current(self.members.get(id)?.current.clone()),
            Part::Pattern(text) => Value::Pattern(Arc::clone(&self.subscriptions.resolution(text)?.topics)),
        })
    }

    /// Writes the present value of a part, or its tombstone.
    fn write(&mut self, cx: &mut Cx, part: Part) {
        self.last_append = cx.shared.next_append();
        if let Part::Profile(id) | Part::Current(id) = &part {
            if let Some(member) = self.members.get_mut(id) {
                member.last_append = self.last_append;
            }
            if let Some(application) = &mut self.application {
                application.endpoints = None;
            }
        }
        let value = self.value(&part);
        cx.shared.batch.push(self.record(part, value.as_ref(), cx.now.wall_ms));
    }

    /// Records that replay to this group.
    pub fn records(&self, timestamp_ms: i64) -> impl Iterator<Item = StateRecord> {
        let members = self.members.keys().flat_map(Part::of_member);
        let patterns = self.subscriptions.patterns().map(|(pattern, _)| Part::Pattern(Arc::clone(pattern)));
        self.own_parts().chain(members).chain(patterns).map(move |part| {
            let value = self.value(&part);
            self.record(part, value.as_ref(), timestamp_ms)
        })
    }

    /// Writes the records of a new group, and starts its timers.
    pub fn create(&mut self, cx: &mut Cx) {
        (self.epoch_ms, self.last_append) = (cx.now.wall_ms, cx.shared.next_append());
        self.members.values_mut().for_each(|member| member.last_append = self.last_append);
        cx.shared.batch.extend(self.records(cx.now.wall_ms));
        self.start_timers(cx);
    }

    pub fn delete(self, cx: &mut Cx) {
        assert!(self.members.is_empty(), "only an empty group is deleted");
        let tombstones = self.own_parts().rev().map(|part| self.record(part, None, cx.now.wall_ms));
        cx.shared.batch.extend(tombstones);
        self.member_bytes.change(self.topology_bytes(), 0);
        cx.cancel(&self.id, GroupTimer::Target);
        cx.cancel(&self.id, GroupTimer::Expiry);
    }

    pub fn raise_epoch(&mut self, cx: &mut Cx) {
        self.topics_hash = self.hash_topics(cx);
        (self.epoch, self.epoch_ms) = (self.epoch.saturating_add(1), cx.now.wall_ms);
        self.write(cx, Part::Epoch);
    }

    /// Checks that a member may join or change its profile. `old` is the member that it replaces, or the member itself.
    pub fn admit(&self, cx: &mut Cx, old: Option<&Member>, profile: &Profile) -> Result<(), GroupError> {
        let bytes = profile.encoded_bytes();
        if bytes > limit::SUBSCRIPTION_BYTES_MAX {
            cx.shared.report(limit::SUBSCRIPTION_BYTES, &self.id);
            return Err(GroupError::new(ErrorCode::INVALID_REQUEST, "The subscription is too large."));
        }
        let max_size = cx.config(self.group_type, &self.id).max_size;
        if old.is_none() && self.members.len() >= max_size {
            let limit = match self.group_type {
                GroupType::Consumer => limit::CONSUMER_GROUP_SIZE,
                GroupType::Share => limit::SHARE_GROUP_SIZE,
                GroupType::Streams => limit::STREAMS_GROUP_SIZE,
            };
            cx.shared.report(limit, &self.id);
            let message = format!("The group has reached its maximum of {max_size} members.");
            return Err(GroupError::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message));
        }
        if old.is_none_or(|old| !old.profile.subscribes_like(profile) || old.profile.encoded_bytes() < bytes)
        {
            cx.check_memory(&self.id, old.is_some())?;
        }
        Ok(cx.check_writable(&self.id)?)
    }

    /// Adds or updates an admitted member. A new member id with a known instance id inherits that member's partitions.
    /// `resolution` is needed for a pattern that is new to the group.
    pub fn upsert(&mut self, cx: &mut Cx, id: &Arc<str>, profile: Profile, resolution: Option<&Resolution>) {
        let new_pattern = profile.pattern.clone().filter(|it| self.subscriptions.resolution(it).is_none());
        let old = self.members.get(id).or_else(|| self.static_member(profile.instance_id.as_deref()));
        let mut needs_target = old.is_none_or(|old| !old.profile.subscribes_like(&profile));
        match old.map(|old| Arc::clone(&old.id)) {
            Some(old_id) if old_id == *id => self.set_profile(cx, id, profile),
            Some(old_id) => {
                // An assignment in progress knows only the old member id.
                needs_target |= self.progress.is_busy();
                let old = self.detach(cx, &old_id);
                let mut current = Current { epoch: JOIN_EPOCH, ..Current::default() };
                // Another process may have copies of these tasks. Reconciliation checks that.
                if old.profile.process_id() == profile.process_id() {
                    current.assigned = old.current.assigned;
                }
                self.add(cx, id, profile, old.target, current);
                self.unsubscribe(cx, &old.profile);
            }
            None => self.add(cx, id, profile, Partitions::default(), Current::default()),
        }
        if let Some(pattern) = new_pattern {
            self.set_pattern(cx, pattern, resolution.expect("a new pattern is resolved first").clone());
        }
        if needs_target {
            self.raise_epoch(cx);
            let epoch = self.epoch;
            self.change(id, |member| member.subscribed_epoch = epoch);
        }
    }

    fn add(&mut self, cx: &mut Cx, id: &Arc<str>, profile: Profile, target: Partitions, current: Current) {
        self.insert(Arc::clone(id), profile, target, current);
        Part::of_member(id).into_iter().for_each(|part| self.write(cx, part));
    }

    fn set_profile(&mut self, cx: &mut Cx, id: &Arc<str>, mut profile: Profile) {
        assert_eq!(
            self.members[id].profile.instance_id, profile.instance_id,
            "a member keeps its instance id"
        );
        self.subscriptions.add(&mut profile);
        let old = self.change(id, |member| std::mem::replace(&mut member.profile, Arc::new(profile)));
        self.write(cx, Part::Profile(Arc::clone(id)));
        self.unsubscribe(cx, &old);
    }

    pub fn set_pattern(&mut self, cx: &mut Cx, pattern: Arc<str>, resolution: Resolution) {
        self.subscriptions.resolve(&pattern, resolution);
        self.write(cx, Part::Pattern(pattern));
    }

    pub fn set_target(&mut self, cx: &mut Cx, id: &Arc<str>, target: Partitions) {
        self.change(id, |member| member.target = target);
        self.write(cx, Part::Target(Arc::clone(id)));
    }

    pub fn set_target_epoch(&mut self, cx: &mut Cx, epoch: i32) {
        assert!(self.target_epoch < epoch && epoch <= self.epoch, "the target epoch follows the group epoch");
        self.target_epoch = epoch;
        self.write(cx, Part::TargetEpoch);
    }

    pub fn set_current(&mut self, cx: &mut Cx, id: &Arc<str>, current: Current) {
        self.members[id].current.owned().for_each(|partition| self.taken.remove(partition));
        self.take(&current);
        if current.state == MemberState::Unrevoked {
            self.start_rebalance_timer(cx, id);
        } else {
            cx.cancel(&self.id, GroupTimer::Rebalance(Arc::clone(id)));
        }
        self.change(id, |member| member.current = current);
        self.write(cx, Part::Current(Arc::clone(id)));
    }

    /// Removes a member that has left or timed out.
    pub fn remove(&mut self, cx: &mut Cx, id: &Arc<str>) {
        let member = self.detach(cx, id);
        self.unsubscribe(cx, &member.profile);
        self.raise_epoch(cx);
        self.start_expiry_timer(cx);
    }

    /// Removes all members, before the group is deleted.
    pub fn dissolve(&mut self, cx: &mut Cx) {
        while let Some(id) = self.members.keys().next().cloned() {
            let member = self.detach(cx, &id);
            self.unsubscribe(cx, &member.profile);
        }
    }

    /// Removes a member except for its subscription, so that a successor can keep the resolved pattern.
    fn detach(&mut self, cx: &mut Cx, id: &Arc<str>) -> Member {
        let member = self.members.remove(id).expect("the caller has found the member");
        self.member_bytes.change(member.bytes(), 0);
        member.current.owned().for_each(|partition| self.taken.remove(partition));
        if let Some(instance_id) = &member.profile.instance_id {
            self.instances.remove(instance_id);
        }
        cx.cancel(&self.id, GroupTimer::Session(Arc::clone(id)));
        cx.cancel(&self.id, GroupTimer::Rebalance(Arc::clone(id)));
        if !mutant::on(Mutant::RemovalNotLogged) {
            Part::of_member(id).into_iter().rev().for_each(|part| self.write(cx, part));
        }
        member
    }

    fn unsubscribe(&mut self, cx: &mut Cx, profile: &Profile) {
        if let Some(unused) = self.subscriptions.remove(profile) {
            self.write(cx, Part::Pattern(unused));
        }
    }

    pub fn start_timers(&self, cx: &mut Cx) {
        for (id, member) in &self.members {
            self.renew_session(cx, id);
            if member.current.state == MemberState::Unrevoked {
                self.start_rebalance_timer(cx, id);
            }
        }
        self.start_expiry_timer(cx);
    }

    pub fn renew_session(&self, cx: &mut Cx, id: &Arc<str>) {
        let timeout_ms = match &self.members[id].profile.classic {
            Some(classic) => u64::try_from(classic.session_timeout_ms).unwrap_or(0),
            None => cx.config(self.group_type, &self.id).session_timeout_ms,
        };
        cx.arm(&self.id, GroupTimer::Session(Arc::clone(id)), timeout_ms);
    }

    pub fn start_rebalance_timer(&self, cx: &mut Cx, id: &Arc<str>) {
        let timeout_ms = u64::try_from(self.members[id].profile.rebalance_timeout_ms).unwrap_or(0);
        cx.arm(&self.id, GroupTimer::Rebalance(Arc::clone(id)), timeout_ms);
    }

    /// As in Kafka, a share group never expires.
    pub fn start_expiry_timer(&self, cx: &mut Cx) {
        if self.members.is_empty() && self.group_type != GroupType::Share {
            cx.arm(&self.id, GroupTimer::Expiry, cx.env.config.offsets_retention_check_interval_ms.max(1));
        }
    }

    pub fn bytes(&self) -> usize {
        self.members.values().map(Member::bytes).sum::<usize>()
            + self.subscriptions.bytes()
            + self.topology_bytes()
    }

    pub fn check(&self, shared: &Shared) {
        assert!(self.target_epoch <= self.epoch);
        let is_armed = |timer| shared.timers.is_armed(&Timer::Group(Arc::clone(&self.id), timer));
        let (mut taken, mut instances) = (Taken::default(), BTreeMap::new());
        for (id, member) in &self.members {
            let current = &member.current;
            assert!(current.epoch <= self.target_epoch);
            assert!(is_armed(GroupTimer::Session(Arc::clone(id))), "every member can time out");
            assert_eq!(current.state == MemberState::Unrevoked, !current.revoking.partitions.is_empty());
            if current.state == MemberState::Unrevoked {
                assert!(current.epoch < self.target_epoch, "a revocation ends with a higher epoch");
                assert!(is_armed(GroupTimer::Rebalance(Arc::clone(id))), "every revocation can time out");
            }
            assert!(
                current.exclusive(self.group_type).all(|it| taken.insert(it)),
                "a partition or an active task has two owners"
            );
            if let Some(instance_id) = &member.profile.instance_id {
                assert!(
                    instances.insert(instance_id.clone(), Arc::clone(id)).is_none(),
                    "one member per instance"
                );
            }
        }
        assert_eq!((&taken, &instances), (&self.taken, &self.instances));
        self.subscriptions.check(self.members.values().map(|member| &*member.profile));
    }
}
