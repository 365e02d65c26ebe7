//! The state of a group member, whatever its protocol.

use super::classic::Classic;
use super::commits::OldCommit;
use super::heartbeat::Heartbeats;
use super::{SESSION_TIMEOUT_MS, surely_within_us};
use ringlog_machine::cluster::metadata::{Image, Topic};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

/// The pattern of the members that have one. It matches a part of `output`, which must not count.
pub(super) const PATTERN: &str = "topic-[0-9]+|out";

#[derive(Clone, Debug, Default)]
pub(super) struct Subscription {
    pub topics: Vec<String>,
    pub has_pattern: bool,
}

impl Subscription {
    pub fn partitions(&self, image: &Image) -> BTreeSet<PartitionKey> {
        let is_subscribed = |name: &str| {
            self.topics.iter().any(|it| it == name) || (self.has_pattern && name.starts_with("topic-"))
        };
        image.topics().filter(|topic| is_subscribed(&topic.name)).flat_map(|topic| keys_of(topic)).collect()
    }
}

pub(super) fn keys_of(topic: &Topic) -> impl Iterator<Item = PartitionKey> {
    (0..topic.partitions.len() as i32).map(|partition| PartitionKey { topic: topic.id, partition })
}

#[derive(Debug)]
pub(super) enum Protocol {
    Classic(Classic),
    /// Of a consumer, share or streams group.
    Heartbeats(Heartbeats),
}

/// A client's view of its membership.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub group: usize,
    /// A restarted application keeps its slot, and with it its instance id.
    pub slot: u64,
    pub id: String,
    pub instance_id: Option<String>,
    /// The process of a stream thread.
    pub process: Option<u64>,
    /// The member epoch, or the generation.
    pub epoch: i32,
    pub subscription: Subscription,
    /// The partitions that it consumes, each with the epoch since which it does.
    pub owned: BTreeMap<PartitionKey, i32>,
    /// No coordinator may remove the member before this time. Afterwards it may be a zombie.
    pub lease_until_us: u64,
    /// It never returns to a coordinator with a lower leader epoch.
    pub coordinator_epoch: i32,
    /// A commit for a partition that it has revoked since.
    pub old_commit: Option<OldCommit>,
}

impl Member {
    /// `sent_us` is when the confirmed request was sent: the coordinator's timers start later.
    pub fn renew_lease(&mut self, sent_us: u64) {
        self.lease_until_us = self.lease_until_us.max(sent_us + surely_within_us(SESSION_TIMEOUT_MS));
    }

    pub fn must_revoke_for(&self, assignment: &BTreeSet<PartitionKey>) -> bool {
        self.owned.keys().any(|key| !assignment.contains(key))
    }

    pub fn adopt(&mut self, assignment: &BTreeSet<PartitionKey>) {
        let since = |key| self.owned.get(key).copied().unwrap_or(self.epoch);
        self.owned = assignment.iter().map(|key| (*key, since(key))).collect();
    }

    /// The coordinator has removed the member.
    pub fn fence(&mut self) {
        self.owned.clear();
        (self.epoch, self.lease_until_us, self.old_commit) = (0, 0, None);
    }
}

/// A running member.
#[derive(Debug)]
pub(super) struct Client {
    pub member: Member,
    pub protocol: Protocol,
    /// Changes whenever the client waits, so that it ignores earlier timers and responses.
    pub ticket: u64,
}
