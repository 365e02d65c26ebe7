//! The requests of a backup, and their responses. Their names are part of the wire format.

use crate::base::error::ErrorCode;
use crate::cluster::config::Settings;
use crate::cluster::security::acl::Acl;
use crate::cluster::security::request::{CredentialChange, QuotaChange};
use crate::cluster::security::role::Members;
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The most partitions or coordinators in one request. A command sends several requests at once.
pub const PARTITIONS_MAX: usize = 400;
/// The longest lease. It can be renewed.
pub const LEASE_MS_MAX: u64 = 60_000;
/// A hold ends by itself after this time.
pub const HOLD_MS_MAX: u64 = 2_000;

/// A request to one broker. It gets a `Result<Response, ApiError>`, and may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// To the partitions' leader. Returns [`Response::Partitions`].
    Export(Export),
    /// To any broker. Returns [`Response::Metadata`], with every change that was committed before the request.
    Metadata,
    Alter(Alter),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    pub action: Action,
    pub partitions: Vec<Position>,
}

/// Every action returns the [`LogState`] of each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Reads whole batches up to the high watermark, without waiting for more. The first batch of a response may exceed
    /// both limits. Partitions that do not fit get no records.
    Read { max_bytes: u32, partition_max_bytes: u32 },
    /// Takes or renews the lease `id`, or ends it with a duration of 0. Meanwhile the log start and the purge offset do not
    /// pass [`Position::offset`], and compaction does not pass the last stable offset at the lease's first request.
    /// A lease is best effort. Each attempt at a point needs a new random id, so that compaction advances.
    Lease { id: u64, duration_ms: u64 },
    /// Fails with OFFSET_NOT_AVAILABLE while a new leader's high watermark may be behind its predecessor's.
    Cut,
}

/// How far a backup has copied a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub topic: Uuid,
    pub partition: i32,
    /// From [`Metadata`]. A leader in any other epoch refuses the partition.
    pub leader_epoch: i32,
    /// The first offset that is not copied.
    pub offset: i64,
    /// The leader epoch of the last copied batch, or -1.
    pub last_epoch: i32,
}

impl Position {
    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.topic, partition: self.partition }
    }
}

/// A leader's log, at the moment at which the records of the response were chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    pub log_start: i64,
    /// The first offset on the leader's disk. A divergence at or below it is not reported.
    pub local_start: i64,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// Tombstones and markers may be missing below this offset.
    pub purge_offset: i64,
    /// Records below this offset may have replaced earlier ones, also in a pass that has not ended. It must not exceed the
    /// cut's *last stable offset*: a restore aborts the transactions that were open at the cut.
    pub compacted_end: i64,
    /// The copy ends in records that this log has never had, or has lost.
    pub is_diverged: bool,
    /// The size of the log's segments.
    pub bytes: u64,
    /// An estimate of the bytes from the position on.
    pub remaining_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    pub log: LogState,
    /// For archived records: the producer id and the offsets before the marker of each aborted transaction among them.
    pub aborted: Option<Vec<(i64, std::ops::Range<i64>)>>,
    /// Batches as they are stored: contiguous, with fillers and markers. The first may begin below the position. There are
    /// none if the position is diverged or below the log start.
    pub records: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Alter {
    /// To the leader of these partitions of `__transaction_state`. They defer new commits, and return
    /// [`Response::Holds`] once the markers of all decided commits are committed. `id` is random.
    Hold { id: u64, coordinators: Vec<i32> },
    /// Ends a hold, and returns [`Response::Holds`]. The hold was unbroken if both responses have the same stamp.
    Release { id: u64, coordinators: Vec<i32> },
    /// To any broker: a restore point is committed. Returns [`Response::Done`].
    Report,
    /// To any broker: creates the credentials of users that have none. Existing users keep their passwords, so a restore
    /// cannot lock itself out. Returns [`Response::Done`]. See [`Request::credentials`].
    Credentials(Vec<CredentialChange>),
    /// To any broker: renews a lost [claim](crate::tiered::archive::owner) to the archives. Returns [`Response::Done`].
    TakeOver,
}

/// Identifies one uninterrupted period in which a coordinator decides no commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldStamp {
    pub leader_epoch: i32,
    pub number: u64,
}

/// Lists have the order and the length of the request's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Partitions(Vec<Result<Exported, ErrorCode>>),
    Metadata(Box<Metadata>),
    /// REQUEST_TIMED_OUT for a hold that has ended by itself.
    Holds(Vec<Result<HoldStamp, ErrorCode>>),
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// As Kafka's Metadata response has it.
    pub cluster_id: String,
    /// By name, with the internal topics.
    pub topics: Vec<TopicMetadata>,
    /// What a topic inherits for retention and cleanup, and whatever else the cluster or this broker sets for all topics.
    /// The keys are topic settings.
    pub topic_defaults: Settings,
    pub group_settings: BTreeMap<String, Settings>,
    pub acls: Vec<Acl>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: Members,
    pub quotas: Vec<QuotaChange>,
    /// By user.
    pub credentials: Vec<CredentialChange>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMetadata {
    pub name: String,
    pub id: Uuid,
    pub replication_factor: i16,
    /// Its own settings. They override [`Metadata::topic_defaults`].
    pub settings: Settings,
    /// It is being mirrored or restored, so no coordinator here decides its transactions.
    pub is_importing: bool,
    pub partitions: Vec<Leader>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// `None` if the partition is offline.
    pub node: Option<i32>,
    pub epoch: i32,
}
