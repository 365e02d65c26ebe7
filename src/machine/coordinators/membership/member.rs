//! A member of a consumer, share or streams group. Its profile, its target and its current assignment are one record each.

use super::streams::task::Role;
use super::streams::{StreamsProfile, TaskOffset};
use super::subscriptions::{Names, encoded_bytes};
use super::{GroupType, Partitions, TopicPartition};
use crate::coordinators::group::protocol_bytes;
use bytes::Bytes;
use std::sync::Arc;

/// The approximate memory of a member with its timers, without its strings and partitions.
const MEMBER_BYTES: usize = 768;
const PARTITION_BYTES: usize = size_of::<TopicPartition>() + size_of::<i32>();
/// Includes the allocation of the subtopology id.
const TASK_OFFSET_BYTES: usize = size_of::<TaskOffset>() + 16;

/// What a member has declared about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Names,
    pub pattern: Option<Arc<str>>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<String>,
    pub classic: Option<ClassicProfile>,
    pub streams: Option<Box<StreamsProfile>>,
}

/// The JoinGroup request of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClassicProfile {
    pub session_timeout_ms: i32,
    /// The preferred one first.
    pub protocols: Vec<(String, Bytes)>,
}

impl Profile {
    /// Whether an assignor would see no difference.
    pub fn subscribes_like(&self, other: &Profile) -> bool {
        self.topics == other.topics
            && self.pattern == other.pattern
            && self.assignor == other.assignor
            && self.process_id() == other.process_id()
    }

    pub fn process_id(&self) -> Option<&str> {
        self.streams.as_ref().map(|streams| streams.process_id.as_str())
    }

    /// The approximate size of its record.
    pub fn encoded_bytes(&self) -> usize {
        self.own_bytes() + encoded_bytes(&self.topics)
    }

    /// Excludes the topic names, which members share.
    fn own_bytes(&self) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.assignor].into_iter().flatten();
        optional.chain([&self.client_id, &self.client_host]).map(String::len).sum::<usize>()
            + self.pattern.as_deref().map_or(0, str::len)
            + self.classic.as_ref().map_or(0, |classic| protocol_bytes(&classic.protocols))
            + self.streams.as_deref().map_or(0, StreamsProfile::bytes)
    }
}

/// The values are those of Kafka's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has the whole target of its epoch.
    #[default]
    Stable = 0,
    /// The member must revoke partitions before it gets the target epoch.
    Unrevoked = 1,
    /// The member waits for partitions that other members still own.
    Unreleased = 2,
}

impl MemberState {
    pub fn from_code(code: u8) -> MemberState {
        match code {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            _ => MemberState::Unreleased,
        }
    }
}

/// Partitions, each with the member epoch since which the member owns it (KIP-1251).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Owned {
    pub partitions: Partitions,
    /// In the order of `partitions`.
    pub epochs: Arc<[i32]>,
}

impl Owned {
    pub fn new(partitions: Partitions, since: impl FnMut(TopicPartition) -> i32) -> Owned {
        let epochs = partitions.iter().map(since).collect();
        Owned { partitions, epochs }
    }

    pub fn since(&self, partition: TopicPartition) -> Option<i32> {
        self.partitions.position(partition).map(|at| self.epochs[at])
    }
}

/// A member's current assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Current {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Owned,
    pub revoking: Owned,
}

impl Current {
    /// The partitions that no other member may get.
    pub fn exclusive(&self, group_type: GroupType) -> impl Iterator<Item = TopicPartition> {
        self.owned().filter(move |(key, _)| match group_type {
            GroupType::Consumer => true,
            GroupType::Share => false,
            GroupType::Streams => Role::of(*key) == Role::Active,
        })
    }

    pub fn owned(&self) -> impl Iterator<Item = TopicPartition> {
        self.assigned.partitions.iter().chain(self.revoking.partitions.iter())
    }

    pub fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }
}

#[derive(Default)]
pub(super) struct Member {
    pub id: Arc<str>,
    pub profile: Arc<Profile>,
    pub target: Partitions,
    pub current: Current,
    /// The last append that has changed the profile or the current assignment.
    pub last_append: u64,
    /// The first group epoch that includes the member's subscription.
    pub subscribed_epoch: i32,
    /// Since when the member waits for partitions.
    pub waiting_since_ms: Option<u64>,
    /// What a streams member has last reported about its state stores.
    pub task_offsets: Arc<[TaskOffset]>,
    pub task_end_offsets: Arc<[TaskOffset]>,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }

    pub fn bytes(&self) -> usize {
        let owned = self.current.assigned.partitions.len() + self.current.revoking.partitions.len();
        MEMBER_BYTES
            + self.id.len()
            + self.profile.own_bytes()
            + (self.target.len() + owned) * PARTITION_BYTES
            + (self.task_offsets.len() + self.task_end_offsets.len()) * TASK_OFFSET_BYTES
    }
}
