//! Plain forms of the Kafka messages that the commands use. The host chooses versions and encodes them.

use crate::access::Rules;
use bytes::Bytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::Acl;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// A partition by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: i32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A result for each partition of a request, in its order.
pub type PerPartition<T> = Vec<Result<T, ErrorCode>>;

/// One broker's view of the cluster, which may be stale.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    pub cluster_id: String,
    pub brokers: Vec<i32>,
    pub topics: Vec<TopicMetadata>,
}

#[derive(Clone, Debug)]
pub struct TopicMetadata {
    pub name: String,
    /// Nil before Kafka 2.8.
    pub id: Uuid,
    pub error: ErrorCode,
    pub is_internal: bool,
    /// By index.
    pub partitions: Vec<PartitionMetadata>,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionMetadata {
    pub leader: Option<i32>,
    /// -1 before Kafka 2.4.
    pub leader_epoch: i32,
    pub replicas: usize,
}

/// A consumer's fetch without a session. The broker fills the partitions in order.
#[derive(Clone, Debug)]
pub struct Fetch {
    pub max_wait_ms: i32,
    pub max_bytes: i32,
    pub read_committed: bool,
    pub partitions: Vec<FetchPartition>,
}

#[derive(Clone, Debug)]
pub struct FetchPartition {
    pub at: TopicPartition,
    /// Replaces the name if the broker supports that and no id of the request is nil.
    pub topic_id: Uuid,
    /// -1 skips the check.
    pub current_leader_epoch: i32,
    pub offset: i64,
    pub max_bytes: i32,
}

/// A partition that a throttled broker left out has THROTTLING_QUOTA_EXCEEDED instead.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub log_start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
    /// With `read_committed`: the producer id and first offset of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
    /// The last batch may be incomplete.
    pub records: Bytes,
}

#[derive(Clone, Debug)]
pub struct ListOffsets {
    pub position: Position,
    /// With the current leader epoch, or -1.
    pub partitions: Vec<(TopicPartition, i32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    LogStart,
    LastStable,
    HighWatermark,
}

#[derive(Clone, Debug)]
pub struct EpochQuery {
    pub at: TopicPartition,
    pub current_leader_epoch: i32,
    pub leader_epoch: i32,
}

/// Both fields are -1 if the leader does not know the epoch.
#[derive(Clone, Copy, Debug)]
pub struct EpochEnd {
    pub leader_epoch: i32,
    pub end_offset: i64,
}

/// The owner of settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Topic(String),
    Group(String),
}

/// Names of settings with their new values.
pub type ConfigChanges = Vec<(String, Option<String>)>;

/// The effective value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    pub value: String,
    /// Whether it is set on the resource itself, and not inherited.
    pub is_own: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub name: String,
    /// Such as `consumer`, `connect` or `share`. Empty for a group that only stores offsets.
    pub protocol_type: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    pub at: TopicPartition,
    pub offset: i64,
    pub metadata: String,
}

impl GroupOffset {
    pub(crate) fn from_start(at: TopicPartition) -> GroupOffset {
        GroupOffset { at, offset: 0, metadata: String::new() }
    }
}

/// The ACLs and roles that a cluster had at one moment.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Kafka has no roles.
    pub rules: Rules,
    /// Whether the cluster has ACLs turned off, and so lists none.
    pub is_off: bool,
    /// It is 0 for Kafka.
    pub metadata_level: i16,
    /// Those of the ACLs that no Ringlog cluster accepts, each with the reason.
    pub invalid: BTreeMap<Acl, String>,
    /// Describes the ACLs that Ringlog cannot represent.
    pub unsupported: Vec<String>,
}

/// Whether Kafka's own clients retry after this code.
#[must_use]
pub fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::REPLICA_NOT_AVAILABLE
            | ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::NOT_CONTROLLER
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::UNSTABLE_OFFSET_COMMIT
            | ErrorCode::THROTTLING_QUOTA_EXCEEDED
    )
}
