//! The consumer, share and streams groups of one coordinator: their creation, deletion and timers.

use super::context::{Cx, GroupTimer, Shared, Timer};
use super::coordinator::Computed;
use super::group::Group;
use super::mutant::{self, Mutant};
use super::patterns::Resolver;
use super::subscriptions::Resolution;
use super::{
    GroupError, GroupReply, GroupType, Heartbeat, HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH, downgrade,
    heartbeat, limit, migrate, streams, target, validate,
};
use crate::base::error::ErrorCode;
use crate::coordinators::group::Coordinator;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The sessions of a whole group can expire at once. The remaining timers fire a millisecond later.
const TIMERS_PER_TICK: usize = 32;
/// The delay of a timer that cannot write.
const RETRY_MS: u64 = 500;

#[derive(Default)]
pub(super) struct Groups {
    pub by_id: BTreeMap<Arc<str>, Group>,
    resolver: Resolver,
    /// The last append that has deleted a group.
    last_deletion: u64,
    /// No timer fires before this time.
    paused_until_ms: u64,
}

impl Groups {
    pub fn get(&self, group_type: GroupType, id: &str) -> Option<&Group> {
        self.by_id.get(id).filter(|group| group.group_type == group_type)
    }

    pub fn get_mut(&mut self, group_type: GroupType, id: &str) -> Option<&mut Group> {
        self.by_id.get_mut(id).filter(|group| group.group_type == group_type)
    }

    /// A consumer or streams group.
    pub fn with_offsets(&self, id: &str) -> Option<&Group> {
        self.by_id.get(id).filter(|group| group.group_type != GroupType::Share)
    }

    /// The append that commits a group's state, or its absence.
    pub fn last_append(&self, id: &str) -> u64 {
        self.by_id.get(id).map_or(self.last_deletion, |group| group.last_append)
    }

    /// The error for a group that does not exist with this type.
    pub fn not_found(&self, classic: &Coordinator, group_type: GroupType, id: &str) -> GroupError {
        let message = if self.by_id.contains_key(id) || classic.knows(id) {
            format!("Group {id:.255} is not a {} group.", group_type.name())
        } else {
            format!("Group {id:.255} not found.")
        };
        GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
    }

    /// An empty group for `insert`. A share group cannot take the id of a classic group.
    pub fn prepare(
        &self,
        classic: &Coordinator,
        cx: &mut Cx,
        group_type: GroupType,
        id: &str,
    ) -> Result<Group, GroupError> {
        if self.by_id.contains_key(id) || (group_type == GroupType::Share && classic.knows(id)) {
            return Err(self.not_found(classic, group_type, id));
        }
        if self.by_id.len() >= limit::GROUPS_MAX {
            cx.shared.report(limit::GROUPS, id);
            return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into());
        }
        cx.check_writable(id)?;
        Ok(Group::new(id.into(), group_type, &cx.shared.member_bytes))
    }

    pub fn insert(&mut self, cx: &mut Cx, mut group: Group) {
        group.create(cx);
        assert!(self.by_id.insert(Arc::clone(&group.id), group).is_none(), "a group id has one type");
    }

    /// Deletes an empty group.
    pub fn delete(&mut self, cx: &mut Cx, id: &str) {
        self.by_id.remove(id).expect("the caller has found the group").delete(cx);
        self.last_deletion = cx.shared.next_append();
    }

    pub fn heartbeat(
        &mut self,
        classic: &mut Coordinator,
        cx: &mut Cx,
        token: u64,
        mut heartbeat: Heartbeat,
    ) {
        if let Err(error) = validate::heartbeat(&heartbeat, cx.env) {
            return cx.shared.reply(token, GroupReply::Heartbeat(Err(error)));
        }
        if let Some(streams) = &heartbeat.streams {
            heartbeat.owned = streams::heartbeat::owned(streams);
        }
        if let Some(pattern) = heartbeat.pattern.as_deref().filter(|pattern| !pattern.is_empty())
            && heartbeat.member_epoch >= JOIN_EPOCH
            && self
                .by_id
                .get(&*heartbeat.group)
                .is_none_or(|it| it.subscriptions.resolution(pattern).is_none())
        {
            return self.resolver.defer(cx, token, pattern.into(), heartbeat);
        }
        self.respond(classic, cx, token, &heartbeat, None);
    }

    fn respond(
        &mut self,
        classic: &mut Coordinator,
        cx: &mut Cx,
        token: u64,
        heartbeat: &Heartbeat,
        resolution: Option<&Resolution>,
    ) {
        let result = self.apply(classic, cx, heartbeat, resolution);
        if result.is_ok() && heartbeat.member_epoch == LEAVE_EPOCH {
            downgrade::after_removal(self, classic, cx, &heartbeat.group);
        }
        // A member waits only for its own records, so an unchanged heartbeat succeeds while appends are stuck.
        let member = self.by_id.get(&*heartbeat.group).and_then(|it| it.members.get(&*heartbeat.member_id));
        let append = match (&result, member) {
            _ if mutant::on(Mutant::RepliesBeforeCommit) => 0,
            (Ok(_), Some(member)) => member.last_append,
            (Err(error), _) if error.code == ErrorCode::COORDINATOR_NOT_AVAILABLE => 0,
            _ => self.last_append(&heartbeat.group),
        };
        cx.shared.reply_after(append, token, GroupReply::Heartbeat(result));
    }

    fn apply(
        &mut self,
        classic: &mut Coordinator,
        cx: &mut Cx,
        heartbeat: &Heartbeat,
        resolution: Option<&Resolution>,
    ) -> Result<HeartbeatReply, GroupError> {
        let (group_type, id) = (heartbeat.group_type, heartbeat.group.as_str());
        if self.get(group_type, id).is_none() {
            if heartbeat.member_epoch != JOIN_EPOCH {
                return Err(self.not_found(classic, group_type, id));
            }
            let mut group = self.prepare(classic, cx, group_type, id)?;
            migrate::convert(classic, &mut group, cx, heartbeat)?;
            let has_members = !group.members.is_empty();
            self.insert(cx, group);
            if has_members {
                // The conversion alone may fill a batch.
                cx.shared.flush();
            }
        }
        let group = self.by_id.get_mut(id).expect("the group was found or created");
        let reply = heartbeat::handle(group, cx, heartbeat, resolution)?;
        self.resolver.refresh(group, cx, heartbeat);
        Ok(reply)
    }

    pub fn on_computed(&mut self, classic: &mut Coordinator, cx: &mut Cx, computed: Computed) {
        match computed {
            Computed::Target(id, target) => {
                if let Some(group) = self.by_id.get_mut(&id) {
                    target::on_computed(group, cx, target);
                }
            }
            Computed::Matches(id, matches) => {
                let resolved = self.resolver.finish(&id, self.by_id.get_mut(&id), cx, matches);
                let Some((resolution, waiting)) = resolved else { return };
                for (token, heartbeat) in waiting {
                    self.respond(classic, cx, token, &heartbeat, Some(&resolution));
                }
            }
        }
    }

    pub fn next_deadline(&self, shared: &Shared) -> Option<u64> {
        shared.timers.next_ms().map(|due_ms| due_ms.max(self.paused_until_ms))
    }

    pub fn tick(&mut self, classic: &mut Coordinator, cx: &mut Cx) {
        for _ in 0..TIMERS_PER_TICK {
            match cx.shared.timers.pop_due(cx.now.ms()) {
                None => return,
                Some(Timer::Group(id, timer)) if cx.can_write() => self.fire(classic, cx, &id, timer),
                Some(Timer::Group(id, timer)) => cx.arm(&id, timer, RETRY_MS),
                // Appends commit in order, so every waiting response is stuck.
                Some(Timer::Append(append)) if cx.shared.journal.is_in_flight(append) => {
                    cx.shared.journal.fail_all(ErrorCode::COORDINATOR_NOT_AVAILABLE, GroupReply::fail);
                }
                Some(Timer::Append(_)) => {}
            }
            cx.shared.flush();
        }
        self.paused_until_ms = cx.now.ms() + 1;
    }

    fn fire(&mut self, classic: &mut Coordinator, cx: &mut Cx, id: &str, timer: GroupTimer) {
        let group = self.by_id.get_mut(id).expect("a group's timers end with it");
        match timer {
            GroupTimer::Session(member) | GroupTimer::Rebalance(member) => {
                group.remove(cx, &member);
                target::refresh(group, cx);
                downgrade::after_removal(self, classic, cx, id);
            }
            GroupTimer::Target => target::advance(group, cx),
            GroupTimer::Expiry if group.members.is_empty() && !classic.knows(id) => self.delete(cx, id),
            GroupTimer::Expiry => group.start_expiry_timer(cx),
        }
    }

    pub fn resign(&mut self, shared: &mut Shared, error: ErrorCode) {
        std::mem::take(self).resolver.fail_all(shared, error);
        shared.timers.clear();
    }
}
