//! The client side of ConsumerGroupHeartbeat, ShareGroupHeartbeat and StreamsGroupHeartbeat.

use super::commits::OldCommit;
use super::member::{Member, PATTERN};
use super::network::{RETRIABLE, RETRY_US, Sent};
use super::{GROUPS, SESSION_TIMEOUT_MS, World, streams};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::membership::{
    GroupError, GroupType, Heartbeat, HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH,
};
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    assignor: Option<&'static str>,
    /// An assignment that is not acknowledged yet, and when the application has finished revoking for it.
    pending: Option<(BTreeSet<PartitionKey>, u64)>,
    /// The last request has succeeded, so the next one omits the unchanged fields.
    is_confirmed: bool,
    has_new_subscription: bool,
}

fn identify(member: &Member, member_epoch: i32) -> Heartbeat {
    let (group, group_type) = GROUPS[member.group];
    Heartbeat {
        group_type,
        group: group.to_owned(),
        member_id: member.id.clone(),
        member_epoch,
        instance_id: member.instance_id.clone(),
        streams: member.process.map(|_| Box::default()),
        ..Heartbeat::default()
    }
}

pub(super) fn leave(member: &Member, returns: bool) -> Heartbeat {
    identify(member, if returns && member.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH })
}

impl Heartbeats {
    pub fn new(assignor: Option<&'static str>) -> Heartbeats {
        Heartbeats { assignor, ..Heartbeats::default() }
    }

    pub fn on_subscribed(&mut self) {
        self.has_new_subscription = true;
    }

    pub fn next_request(&mut self, member: &mut Member, image: &Image, now_us: u64) -> Heartbeat {
        let adopted = self.pending.take_if(|(_, due_us)| *due_us <= now_us);
        if let Some((assignment, _)) = &adopted {
            if let Some(key) = member.owned.keys().find(|key| !assignment.contains(key)) {
                member.old_commit = Some(OldCommit { key: *key, epoch: member.epoch });
            }
            member.adopt(assignment);
        }
        let is_full = !std::mem::take(&mut self.is_confirmed);
        let subscribes = std::mem::take(&mut self.has_new_subscription) || is_full;
        let mut heartbeat = identify(member, member.epoch);
        if heartbeat.group_type == GroupType::Streams {
            return streams::complete(heartbeat, member, image, is_full || adopted.is_some());
        }
        heartbeat.topics = subscribes.then(|| member.subscription.topics.clone());
        if heartbeat.group_type == GroupType::Consumer {
            let pattern = if member.subscription.has_pattern { PATTERN } else { "" };
            let owned = member.owned.keys().map(|key| (key.topic, key.partition));
            heartbeat.pattern = subscribes.then(|| pattern.to_owned());
            heartbeat.rebalance_timeout_ms = is_full.then_some(SESSION_TIMEOUT_MS as i32);
            heartbeat.assignor = self.assignor.filter(|_| is_full).map(str::to_owned);
            heartbeat.owned = (is_full || adopted.is_some()).then(|| owned.collect());
        }
        heartbeat
    }
}

impl World {
    /// Returns the time until the next heartbeat.
    pub(super) fn on_heartbeat_reply(
        &mut self,
        (member, client): (&mut Member, &mut Heartbeats),
        sent: &Sent,
        reply: &HeartbeatReply,
    ) -> u64 {
        assert!(reply.member_epoch >= member.epoch, "a member's epoch goes back: {member:?} gets {reply:?}");
        let has_missed_epoch = member.epoch != JOIN_EPOCH && sent.stored_epoch > Some(member.epoch);
        self.counts.add("previous member epochs accepted", u64::from(has_missed_epoch));
        self.counts.add("live classic groups converted", u64::from(sent.is_to_live_classic_group));
        (member.epoch, client.is_confirmed) = (reply.member_epoch, reply.member_epoch != JOIN_EPOCH);
        let tasks = reply.streams.as_ref().and_then(|reply| self.on_streams_reply(member, reply));
        if let Some(assignment) = tasks.as_ref().or(reply.assignment.as_ref()) {
            let assignment =
                assignment.iter().map(|(topic, partition)| PartitionKey { topic, partition }).collect();
            let due_us = match &client.pending {
                _ if !member.must_revoke_for(&assignment) => self.now_us,
                Some((_, due_us)) => *due_us,
                None => self.now_us + self.revocation_us(member),
            };
            client.pending = Some((assignment, due_us));
        }
        // During a revocation the rebalance timeout runs, whatever heartbeats arrive.
        let is_revoking =
            client.pending.as_ref().is_some_and(|(assignment, _)| member.must_revoke_for(assignment));
        if sent.is_current && !is_revoking {
            member.renew_lease(sent.at_us);
        }
        let interval_us = reply.heartbeat_interval_ms as u64 * 1_000;
        client
            .pending
            .as_ref()
            .map_or(interval_us, |(_, due_us)| due_us.saturating_sub(self.now_us).min(interval_us))
    }

    fn revocation_us(&mut self, member: &Member) -> u64 {
        if GROUPS[member.group].1 == GroupType::Share {
            return 0;
        }
        let is_stuck = !self.is_calm && self.rng.percent(3);
        self.counts.note(if is_stuck { "revocations beyond the rebalance timeout" } else { "revocations" });
        if is_stuck { SESSION_TIMEOUT_MS * 1_500 } else { self.rng.pick(&[0, 5_000, 150_000]) }
    }

    /// Returns the time until the next heartbeat.
    pub(super) fn on_heartbeat_error(
        &mut self,
        (member, client): (&mut Member, &mut Heartbeats),
        sent: &Sent,
        error: &GroupError,
    ) -> u64 {
        match error.code {
            code if RETRIABLE.contains(&code) => {}
            ErrorCode::UNRELEASED_INSTANCE_ID if member.epoch == JOIN_EPOCH => {
                self.counts.note("instance ids still in use");
                return 10 * RETRY_US;
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND
                if member.epoch != JOIN_EPOCH =>
            {
                // A member that has missed several epochs is fenced rightly.
                let is_justified =
                    member.lease_until_us <= self.now_us || sent.stored_epoch > Some(member.epoch);
                assert!(
                    is_justified,
                    "a coordinator has lost a confirmed member epoch: {member:?} gets {error:?}"
                );
                self.counts.note("members fenced");
                member.fence();
                client.pending = None;
            }
            _ => panic!("{member:?} gets {error:?}"),
        }
        RETRY_US
    }
}
