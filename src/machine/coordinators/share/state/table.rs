//! The states in memory, and their limits.

use super::record::FIXED_BYTES;
use crate::cluster::metadata::Topic;
use crate::coordinators::coordinator::{APPEND_BYTES_MAX, Environment};
use crate::data_plane::call::Stamp;
use crate::data_plane::call::share::{Stored, StoredRange};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The size of the records that reset all partitions of a group. A reset or a deletion must fit one batch.
const GROUP_RECORD_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(GROUP_RECORD_BYTES_MAX < APPEND_BYTES_MAX);

/// The memory of a state without its ranges. A map's nodes may be half empty.
const STATE_BYTES: usize = 2 * size_of::<(PartitionKey, Stored)>();

pub(super) const PARTITIONS_LIMIT: &str =
    "partitions per share group: use fewer topics or a shorter group id";
pub(super) const MEMORY_LIMIT: &str =
    "memory for share group state: raise ringlog.group.members.max.bytes, or delete unused share groups";

/// The states of one group.
pub type Partitions = BTreeMap<PartitionKey, Stored>;

/// A place in the table's order.
pub(super) type Position = (Arc<str>, PartitionKey);

#[derive(Default)]
pub(super) struct Table {
    /// No group is empty.
    groups: BTreeMap<Arc<str>, Partitions>,
    bytes: usize,
    /// The number of state epochs that were issued since the load.
    epochs: u64,
}

fn bytes_of(stored: &Stored) -> usize {
    STATE_BYTES + stored.snapshot.ranges.len() * size_of::<StoredRange>()
}

impl Table {
    pub fn groups(&self) -> &BTreeMap<Arc<str>, Partitions> {
        &self.groups
    }

    pub fn get(&self, group: &str, key: &PartitionKey) -> Option<&Stored> {
        self.groups.get(group)?.get(key)
    }

    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&PartitionKey, &Stored)> {
        self.groups.get(group).into_iter().flatten()
    }

    pub fn of_topic(&self, group: &str, topic: Uuid) -> impl Iterator<Item = (&PartitionKey, &Stored)> {
        let key = move |partition| PartitionKey { topic, partition };
        self.groups.get(group).into_iter().flat_map(move |states| states.range(key(0)..=key(i32::MAX)))
    }

    /// The positions from `first` on, or all.
    pub fn positions(&self, first: Option<&Position>) -> impl Iterator<Item = (&Arc<str>, &PartitionKey)> {
        let groups = match first {
            Some((group, _)) => self.groups.range::<Arc<str>, _>(group..),
            None => self.groups.range::<str, _>(..),
        };
        groups.flat_map(move |(group, states)| {
            let states = match first {
                Some((first_group, key)) if first_group == group => states.range(*key..),
                _ => states.range(..),
            };
            states.map(move |(key, _)| (group, key))
        })
    }

    pub fn insert(&mut self, group: &str, key: PartitionKey, mut stored: Stored) {
        stored.snapshot.ranges.shrink_to_fit();
        self.bytes += bytes_of(&stored);
        let replaced = match self.groups.get_mut(group) {
            Some(states) => states.insert(key, stored),
            None => self.groups.entry(group.into()).or_default().insert(key, stored),
        };
        self.bytes -= replaced.as_ref().map_or(0, bytes_of);
    }

    pub fn remove(&mut self, group: &str, key: &PartitionKey) {
        let Some(states) = self.groups.get_mut(group) else { return };
        self.bytes -= states.remove(key).as_ref().map_or(0, bytes_of);
        if states.is_empty() {
            self.groups.remove(group);
        }
    }

    /// Checks that a group may grow by so many states and ranges. The error names the limit.
    pub fn admit(
        &self,
        env: &Environment,
        group: &str,
        states: usize,
        ranges: usize,
    ) -> Result<(), &'static str> {
        let bytes = states * STATE_BYTES + ranges * size_of::<StoredRange>();
        let total = self.groups.get(group).map_or(0, BTreeMap::len) + states;
        if total * (FIXED_BYTES + group.len()) > GROUP_RECORD_BYTES_MAX {
            Err(PARTITIONS_LIMIT)
        } else if bytes > 0 && self.bytes + bytes > env.memory.member_bytes {
            Err(MEMORY_LIMIT)
        } else {
            Ok(())
        }
    }

    /// A state epoch above all committed ones. Append ids would repeat after a reload within one leader epoch. The count
    /// from the loaded end offset does not, because each state epoch comes with a record.
    pub fn next_state_epoch(&mut self, env: &Environment) -> Stamp {
        self.epochs += 1;
        Stamp { coordinator_epoch: env.leader_epoch, append: env.end_offset.unsigned_abs() + self.epochs }
    }

    /// [`Stored::initial_partitions`] for a new state.
    pub fn initial_partitions(&self, group: &str, topic: &Topic) -> i32 {
        let current = i32::try_from(topic.partitions.len()).expect("partitions of a topic are bounded");
        self.of_topic(group, topic.id).next().map_or(current, |(_, stored)| stored.initial_partitions)
    }

    pub fn check(&self) {
        let states = || self.groups.values().flat_map(BTreeMap::values);
        assert!(!self.groups.values().any(BTreeMap::is_empty), "a group goes with its last state");
        assert!(states().all(|stored| stored.snapshot.is_valid()), "ranges are ordered");
        assert_eq!(self.bytes, states().map(bytes_of).sum::<usize>(), "every state is counted");
    }
}
