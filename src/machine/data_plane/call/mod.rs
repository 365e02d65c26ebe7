//! The messages between coordinators and partition leaders, and those of repairs. They go one way from shard to shard, and may be
//! lost, repeated, reordered or late. A response repeats its request, so neither side needs a connection's state.

pub mod repair;
pub mod share;

use crate::base::error::ErrorCode;
use crate::cluster::metadata::Image;
use crate::cluster::metadata::sharding::Sharding;
use repair::{RepairCall, Response};
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::{Outcome, Producer};
use serde::{Deserialize, Serialize};
use share::ShareCall;
use std::sync::Arc;

/// How long a request waits for the previous transaction's markers before it gets CONCURRENT_TRANSACTIONS.
pub const HOLD_MS: u64 = 1_000;

/// A shard of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address {
    /// The broker.
    pub node: i32,
    /// Its shard.
    pub shard: usize,
}

impl Address {
    /// The shard that leads a partition.
    pub(crate) fn of_leader(image: &Image, key: &PartitionKey) -> Option<Address> {
        Address::of_replica(image, key, image.partition(key.topic, key.partition)?.leader?)
    }

    /// The shard of a broker that holds a partition.
    pub(crate) fn of_replica(image: &Image, key: &PartitionKey, node: i32) -> Option<Address> {
        Some(Address { node, shard: Sharding::of(image.broker(node)?).shard_of(image, key) })
    }
}

/// Orders the decisions about one transactional id. A marker's stamp is above those of its own transaction's verifications,
/// and below those of the next transaction's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// The number of the coordinator's append that holds the decision, or 0 if it has loaded it.
    pub append: u64,
}

/// Asks whether a partition is part of a producer's ongoing transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verify {
    /// The partition's leader.
    pub from: Address,
    /// The partition of `__transaction_state`.
    pub coordinator: i32,
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer.
    pub producer: Producer,
    /// The partition.
    pub key: PartitionKey,
    /// The epoch in which the sender leads it.
    pub leader_epoch: i32,
    /// Whether the partition is added if it is missing (KIP-890).
    pub adds: bool,
    /// Identifies the request within that epoch.
    pub ticket: u64,
}

/// Ends a transaction in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The coordinator.
    pub from: Address,
    /// Its partition of `__transaction_state`.
    pub coordinator: i32,
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer.
    pub producer: Producer,
    /// The partition.
    pub key: PartitionKey,
    /// The only leader epoch in which the marker may be appended.
    pub leader_epoch: i32,
    /// The outcome.
    pub outcome: Outcome,
    /// The stamp of the Prepare record.
    pub stamp: Stamp,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// To a coordinator.
    Verify(Verify),
    /// Its response.
    Verified(Verify, Result<Stamp, ErrorCode>),
    /// To a partition's leader.
    Marker(Marker),
    /// Its response: whether the marker is committed.
    MarkerDone(Marker, bool),
    /// A message of a share group.
    Share(ShareCall),
    /// A message of a repair.
    Repair(RepairCall),
}

impl Call {
    /// The response that fails this request or replaces this response, and its destination.
    pub(crate) fn refuse(self, error: ErrorCode) -> (Address, Call) {
        match self {
            Call::Verify(verify) | Call::Verified(verify, _) => {
                (verify.from, Call::Verified(verify, Err(error)))
            }
            Call::Marker(marker) | Call::MarkerDone(marker, _) => {
                (marker.from, Call::MarkerDone(marker, false))
            }
            Call::Share(call) => call.refuse(error),
            Call::Repair(RepairCall::Request(request) | RepairCall::Response(request, _)) => {
                (request.from, Call::Repair(RepairCall::Response(request, Response::Unavailable)))
            }
        }
    }
}
