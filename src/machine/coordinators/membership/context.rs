//! What all consumer and share groups of a coordinator share: the journal, the timers and the memory budget.

use super::{GroupReply, GroupType, limit};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::config::groups::{GroupConfig, MembershipConfig, TaskConfig};
use crate::coordinators::coordinator::{Environment, Journal, Output};
use crate::coordinators::group::{MemberBytes, StateRecord, Timers};
use std::sync::Arc;

/// The classic coordinator numbers its appends below this.
const JOURNAL_BASE: u64 = 1 << 62;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    Group(Arc<str>, GroupTimer),
    /// JoinGroup or SyncGroup has waited too long for this append. The shell times out all other requests.
    Append(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupTimer {
    /// A member has sent no heartbeat for its session timeout.
    Session(Arc<str>),
    /// A member has not revoked its partitions in time, or a classic member has not joined or synced.
    Rebalance(Arc<str>),
    /// The next step of the target assignment is due.
    Target,
    /// An empty consumer or streams group is deleted if it has no offsets.
    Expiry,
}

pub(super) struct Shared {
    pub journal: Journal<GroupReply>,
    /// The records of the next append.
    pub batch: Vec<StateRecord>,
    pub timers: Timers<Timer>,
    /// Includes the members of classic groups.
    pub member_bytes: MemberBytes,
    /// Rises when a topic is created, deleted or extended.
    pub topics_version: u64,
    /// Rises when a pattern may match other topics. Counts from 1.
    pub patterns_version: u64,
    pub last_job: u64,
}

impl Shared {
    pub fn new(member_bytes: MemberBytes) -> Shared {
        Shared {
            journal: Journal::starting_after(JOURNAL_BASE),
            batch: Vec::new(),
            timers: Timers::default(),
            member_bytes,
            topics_version: 0,
            patterns_version: 1,
            last_job: 0,
        }
    }

    /// The id under which `batch` will be appended.
    pub fn next_append(&self) -> u64 {
        self.journal.last_append() + 1
    }

    pub fn flush(&mut self) {
        if !self.batch.is_empty() {
            self.journal.append(std::mem::take(&mut self.batch));
        }
    }

    /// Sends a reply that does not wait for any record.
    pub fn reply(&mut self, token: u64, reply: impl Into<GroupReply>) {
        self.journal.push(Output::Reply(token, reply.into()));
    }

    /// Appends the batch, and sends a reply once `append` is committed.
    pub fn reply_after(&mut self, append: u64, token: u64, reply: impl Into<GroupReply>) {
        self.flush();
        let reply: GroupReply = reply.into();
        if self.journal.waiting() >= limit::WAITING_REPLIES_MAX && self.journal.is_in_flight(append) {
            self.report(limit::IN_FLIGHT_BYTES, "");
            return self.reply(token, reply.fail(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        }
        self.journal.push_after(append, Output::Reply(token, reply));
    }

    pub fn report(&mut self, limit: &'static str, group: &str) {
        self.journal.push(Output::LimitReached(limit, group.to_owned()));
    }
}

/// What a group can reach during one input.
pub(super) struct Cx<'a> {
    pub now: Time,
    pub env: &'a Environment,
    pub shared: &'a mut Shared,
}

impl Cx<'_> {
    /// A change cannot be undone, so this is checked before each one.
    pub fn can_write(&self) -> bool {
        self.env.can_append() && self.shared.journal.in_flight_bytes() < limit::IN_FLIGHT_BYTES_MAX
    }

    pub fn check_writable(&mut self, group: &str) -> Result<(), ErrorCode> {
        if self.can_write() {
            return Ok(());
        }
        if self.env.can_append() {
            self.shared.report(limit::IN_FLIGHT_BYTES, group);
        }
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    /// Existing members may grow for longer than new ones may join.
    pub fn check_memory(&mut self, group: &str, is_member: bool) -> Result<(), ErrorCode> {
        let times = if is_member { limit::MEMBERS_STAY_TIMES } else { 1 };
        if self.shared.member_bytes.get() < self.env.memory.member_bytes.saturating_mul(times) {
            return Ok(());
        }
        self.shared.report(limit::MEMBER_BYTES, group);
        Err(ErrorCode::GROUP_MAX_SIZE_REACHED)
    }

    pub fn config(&self, group_type: GroupType, group: &str) -> MembershipConfig {
        let config = GroupConfig::of(&self.env.image, &self.env.config, group);
        match group_type {
            GroupType::Consumer => config.consumer,
            GroupType::Share => config.share,
            GroupType::Streams => config.streams,
        }
    }

    pub fn task_config(&self, group: &str) -> TaskConfig {
        GroupConfig::of(&self.env.image, &self.env.config, group).tasks
    }

    pub fn arm(&mut self, group: &Arc<str>, timer: GroupTimer, after_ms: u64) {
        self.shared
            .timers
            .set(Timer::Group(Arc::clone(group), timer), self.now.ms().saturating_add(after_ms));
    }

    pub fn is_armed(&self, group: &Arc<str>, timer: GroupTimer) -> bool {
        self.shared.timers.is_armed(&Timer::Group(Arc::clone(group), timer))
    }

    pub fn cancel(&mut self, group: &Arc<str>, timer: GroupTimer) {
        self.shared.timers.cancel(&Timer::Group(Arc::clone(group), timer));
    }
}
