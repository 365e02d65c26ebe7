//! The messages of share groups between partition leaders and group coordinators. Like every [`Call`], they go one way,
//! and may be lost, repeated, reordered or late. The sender of a request retries it.
//!
//! | error in a response | what the leader does |
//! |---|---|
//! | FENCED_LEADER_EPOCH | drops its state: a later leader has loaded it |
//! | FENCED_STATE_EPOCH | drops its state and loads again: it was reset or deleted, or a later write is stored |
//! | GROUP_ID_NOT_FOUND | fails the fetch: there is no state, and no share group with this id subscribes to the topic |
//! | any other | retries |

use crate::base::error::ErrorCode;
use crate::data_plane::call::{Address, Call, Stamp};
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use std::sync::Arc;

/// The most partitions that a leader puts into one call.
pub const CALL_PARTITIONS_MAX: usize = 500;
/// A leader adds no further write to a call that has this many ranges.
pub const CALL_RANGES_MAX: usize = 20_000;

/// The stored state of a record, with Kafka's numbers. Locks are not stored: an acquired record is stored as available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredState {
    /// It may be delivered.
    Available = 0,
    /// It was accepted.
    Acknowledged = 2,
    /// It is on its way to the dead-letter topic.
    Archiving = 3,
    /// It is not delivered again.
    Archived = 4,
}

/// Consecutive offsets with the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRange {
    /// The first offset.
    pub first: i64,
    /// The last offset, inclusive.
    pub last: i64,
    /// Their state.
    pub state: StoredState,
    /// How often they were delivered.
    pub delivery_count: i16,
}

/// A group's progress in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// All records below it are finished. It is -1 until a leader has written the first one.
    pub start_offset: i64,
    /// Ascending, disjoint, and not below the start offset. Unlisted offsets are available.
    pub ranges: Vec<StoredRange>,
}

impl Snapshot {
    /// The number of finished offsets from the start offset on.
    #[must_use]
    pub fn finished(&self) -> i64 {
        let is_finished = |state| matches!(state, StoredState::Acknowledged | StoredState::Archived);
        self.ranges.iter().filter(|it| is_finished(it.state)).map(|it| it.last - it.first + 1).sum()
    }

    /// Whether the offsets are ordered as the fields require.
    pub(crate) fn is_valid(&self) -> bool {
        let end = self.ranges.iter().try_fold(self.start_offset, |end, range| {
            range.last.checked_add(1).filter(|_| 0 <= end && end <= range.first && range.first <= range.last)
        });
        end.is_some_and(|end| end >= -1)
    }
}

/// Orders the snapshots of one group and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Identifies the creation or the last reset. A later one is higher.
    pub state_epoch: Stamp,
    /// The epoch of the last leader that has loaded the state.
    pub leader_epoch: i32,
    /// Rises with every write, not necessarily by one. It is 0 in a new leader epoch or state epoch. A leader that drops
    /// its state and loads it again must continue above every sequence that it has sent, because a write may be late.
    pub sequence: u64,
}

/// What the coordinator stores for one group and partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Its version.
    pub version: Version,
    /// Its content.
    pub snapshot: Snapshot,
    /// The topic's partition count when the group got its first state for the topic. As in Kafka, later partitions start
    /// at offset 0 whatever `share.auto.offset.reset` is, so that none of their records is skipped.
    pub initial_partitions: i32,
    /// The leader epoch of the last write, or -1 after a creation or reset. The snapshot covers no record of a later epoch.
    pub written_epoch: i32,
}

/// Fences the earlier leaders of a partition, and requests its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// The partition.
    pub key: PartitionKey,
    /// The epoch in which the sender leads it.
    pub leader_epoch: i32,
    /// Identifies the request within that epoch.
    pub ticket: u64,
}

/// The response to a [`Load`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loaded {
    /// The request.
    pub load: Load,
    /// The committed state.
    pub result: Result<Stored, ErrorCode>,
}

/// Replaces the state of a partition. It needs the stored epochs, and a higher sequence. An exact repeat succeeds too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The partition.
    pub key: PartitionKey,
    /// The new version.
    pub version: Version,
    /// The new content.
    pub snapshot: Snapshot,
}

/// The response to a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The partition.
    pub key: PartitionKey,
    /// The version in the request.
    pub version: Version,
    /// Whether it is committed.
    pub result: Result<(), ErrorCode>,
}

/// The two ends of a load or a write. A response repeats it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The leader of the partitions.
    pub from: Address,
    /// The group's partition of `__consumer_offsets`.
    pub coordinator: i32,
    /// The group.
    pub group: Arc<str>,
}

/// Identifies an append to a dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The leader of the source partition.
    pub from: Address,
    /// The group.
    pub group: Arc<str>,
    /// The partition that the records come from.
    pub source: PartitionKey,
    /// The epoch in which the sender leads it.
    pub leader_epoch: i32,
    /// Identifies the request within that epoch.
    pub ticket: u64,
    /// The partition of the dead-letter topic.
    pub target: PartitionKey,
}

/// A message. The partitions of one request become one append, and get one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareCall {
    /// To a coordinator.
    Load(Route, Vec<Load>),
    /// Its response.
    Loaded(Route, Vec<Loaded>),
    /// To a coordinator.
    Write(Route, Vec<Write>),
    /// Its response.
    Written(Route, Vec<Written>),
    /// To the leader of the target, with one record batch.
    DeadLetter(DeadLetter, Bytes),
    /// Its response: whether the batch is committed.
    DeadLetterDone(DeadLetter, Result<(), ErrorCode>),
}

impl ShareCall {
    /// The route of a request to a coordinator. Every other message goes to a partition's leader.
    #[must_use]
    pub fn to_coordinator(&self) -> Option<&Route> {
        match self {
            ShareCall::Load(route, _) | ShareCall::Write(route, _) => Some(route),
            _ => None,
        }
    }

    /// The response that fails this request or replaces this response, and its destination.
    #[must_use]
    pub fn refuse(self, error: ErrorCode) -> (Address, Call) {
        let loaded = |load| Loaded { load, result: Err(error) };
        let written = |key, version| Written { key, version, result: Err(error) };
        let (to, response) = match self {
            ShareCall::Load(route, all) => {
                (route.from, ShareCall::Loaded(route, all.into_iter().map(loaded).collect()))
            }
            ShareCall::Loaded(route, all) => {
                (route.from, ShareCall::Loaded(route, all.iter().map(|it| loaded(it.load)).collect()))
            }
            ShareCall::Write(route, all) => (
                route.from,
                ShareCall::Written(route, all.iter().map(|it| written(it.key, it.version)).collect()),
            ),
            ShareCall::Written(route, all) => (
                route.from,
                ShareCall::Written(route, all.iter().map(|it| written(it.key, it.version)).collect()),
            ),
            ShareCall::DeadLetter(letter, _) | ShareCall::DeadLetterDone(letter, _) => {
                (letter.from, ShareCall::DeadLetterDone(letter, Err(error)))
            }
        };
        (to, Call::Share(response))
    }
}
