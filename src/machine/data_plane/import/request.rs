//! The requests of an import, and their responses.
//!
//! | Step | Request |
//! |---|---|
//! | begin | [`Change::Create`], or [`Change::BeginRun`] and [`Action::Probe`] to resume |
//! | copy | [`Action::Append`], and sometimes [`Change::Save`] |
//! | finish | [`Change::Stop`], [`Action::Probe`], [`Change::Seal`], [`Action::Abort`], group offsets, [`Change::Open`] |
//!
//! Every request can be repeated after a lost response.

use crate::cluster::metadata::{ApiError, GivenSettings, NewTopic};
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The most partitions of one [`ImportRequest`].
pub const PARTITIONS_MAX: usize = 1_000;
/// The most topics of one [`Change`] that is not atomic, and of one [`DescribeImports`] or its response.
pub const TOPICS_MAX: usize = 1_000;
/// The most checkpoints of one [`Change::Save`]. A page of [`Described`] ends with the topic that reaches this number.
pub const CHECKPOINTS_MAX: usize = 5_000;
/// The most marks of one [`Change::MarkAccess`].
pub const MARKS_MAX: usize = 5_000;
/// The longest text in a [`Source`], and the longest [`Progress::halted`].
pub const TEXT_BYTES_MAX: usize = 1_024;

/// Import (20003). It goes to the leader of its partitions. The requests of one connection take effect in the order sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportRequest {
    /// How long the leader waits for its followers.
    pub timeout_ms: u32,
    /// A partition may occur several times.
    pub partitions: Vec<ImportPartition>,
}

/// One partition of an [`ImportRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportPartition {
    /// The destination's topic id, and the partition.
    pub key: PartitionKey,
    /// The topic's current run.
    pub run: u32,
    /// What the leader does.
    pub action: Action,
}

/// What a leader does for an [`ImportPartition`]. It responds when its whole log is committed and durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing. After the response, no earlier run changes the log. Allowed in every phase before [`Phase::Open`].
    Probe,
    /// Appends a range of the source's log. Allowed in [`Phase::Copying`].
    Append(Append),
    /// Appends an abort marker for each open transaction. Allowed in [`Phase::Sealed`].
    Abort,
}

/// Everything that the source holds from `expected_end` to the end of `records`, or to `end_offset` if that is higher.
///
/// The leader skips the part that its log already has, so a retry sends the same value again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append {
    /// The end of the previous append, or [`Imported::end_offset`] of a probe. It is 0 for a new partition.
    pub expected_end: i64,
    /// The source's log start. It may lie inside a batch. The destination's log start follows it, up to the log end.
    pub log_start: i64,
    /// The log is extended to this offset if the records end below it. It must not lie inside a batch of the source. Use
    /// the source's end for an empty partition or a gap at the end, and otherwise 0.
    pub end_offset: i64,
    /// Whole batches exactly as the source stores them, in order. There may be none, and gaps before and between them.
    pub records: Bytes,
}

/// The results in the order of the request.
///
/// | Error | Meaning |
/// |---|---|
/// | OUT_OF_ORDER_SEQUENCE_NUMBER | The log ends below `expected_end`. Resend the earlier appends, or probe if all succeeded. |
/// | PRODUCER_FENCED | A later run has begun, or the phase does not allow the action. |
/// | CORRUPT_MESSAGE, INVALID_RECORD, UNSUPPORTED_FOR_MESSAGE_FORMAT, MESSAGE_TOO_LARGE | The message names the offset. |
/// | UNKNOWN_LEADER_EPOCH, UNKNOWN_TOPIC_ID | The broker does not know this run or partition yet. Retry. |
/// | NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS, REQUEST_TIMED_OUT, KAFKA_STORAGE_ERROR and so on | As for Produce. Retry. |
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportResponse(pub Vec<Result<Imported, ApiError>>);

/// A log after an [`Action`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// The log end. The high watermark has reached it.
    pub end_offset: i64,
}

/// Which command imports a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// `ringlog migrate`. The topic is readable.
    Mirror,
    /// `ringlog restore`. The topic is unreadable until it is open.
    Restore,
}

/// Where a topic's records come from. Brokers interpret only the kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The command.
    pub kind: Kind,
    /// The id of the source cluster.
    pub cluster_id: String,
    /// The topic's id in that cluster. It is nil if the cluster has no topic ids.
    pub topic_id: Uuid,
    /// Identifies the restore point. It is empty for a mirror.
    pub point: String,
}

/// How far an import is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Records are being appended.
    Copying,
    /// Appends are refused, until another run begins.
    Stopped,
    /// The log ends are accepted. Copying cannot resume, because abort markers may have taken the next offsets.
    Sealed,
    /// The topic is an ordinary topic. Its state remains until the topic is deleted.
    Open,
}

/// The stored state of a topic's import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportState {
    /// It never changes.
    pub source: Source,
    /// Requests of earlier runs are refused. The first run is 1.
    pub run: u32,
    /// The phase.
    pub phase: Phase,
    /// Why the command cannot continue this topic.
    pub halted: Option<String>,
}

/// What a command stores about one partition. Brokers do not interpret it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The records below this offset are known to match the source.
    pub offset: i64,
    /// The source's leader epoch just before `offset`, or -1.
    pub source_epoch: i32,
    /// The wall-clock time at which the partition last caught up.
    pub caught_up_ms: i64,
    /// How many offsets the source deleted before they were copied.
    pub expired: i64,
    /// A leader epoch and high watermark of the source beyond `offset`. Records below it replace compacted ones that the
    /// copy lacks.
    pub relies_on: Option<(i32, i64)>,
}

/// A run of a topic's import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Run {
    /// The destination's topic id.
    pub topic: Uuid,
    /// [`ImportState::run`].
    pub run: u32,
}

/// What [`Change::Save`] stores for one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// By partition. The other partitions keep their checkpoints.
    pub checkpoints: Vec<(i32, Checkpoint)>,
    /// Sets [`ImportState::halted`]. `None` leaves it as it is.
    pub halted: Option<String>,
}

/// AlterImports (20004). Any broker serves it. A topic may occur only once.
///
/// A change with an outdated [`Run`], or in the wrong phase, fails with PRODUCER_FENCED. A deleted topic gives
/// UNKNOWN_TOPIC_ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates topics in [`Phase::Copying`]. An existing topic gives TOPIC_ALREADY_EXISTS, also on a retry.
    Create {
        /// The topics.
        topics: Vec<(NewTopic, Source)>,
        /// Whether the topics are only checked.
        validate_only: bool,
    },
    /// Begins the next run, in [`Phase::Copying`]. It fails from [`Phase::Sealed`] on.
    BeginRun(Vec<Uuid>),
    /// Raises the number of partitions to at least this count.
    AddPartitions(Vec<(Run, i32)>),
    /// Sets these topic settings, and removes those without a value.
    Configure(Vec<(Run, GivenSettings)>),
    /// Stores the command's progress. Allowed in every phase before [`Phase::Open`].
    Save(Vec<(Run, Progress)>),
    /// Begins the next run, in [`Phase::Stopped`]. From that phase on it only returns the current run.
    Stop(Vec<Uuid>),
    /// Moves from [`Phase::Stopped`] to [`Phase::Sealed`]. It changes all topics or none.
    Seal(Vec<Run>),
    /// Moves from [`Phase::Sealed`] to [`Phase::Open`], with leader epochs above the given one, which is the highest of the
    /// source's partitions. It changes all topics or none.
    Open(Vec<(Run, i32)>),
    /// Deletes topics that are not open.
    Delete(Vec<Run>),
    /// Stores or removes the marks by which a mirror recognizes the ACLs and roles that it has copied. Brokers do not
    /// interpret them. It has no results. Level 15.
    MarkAccess {
        /// The id of the source cluster.
        cluster_id: String,
        /// The marks.
        marks: Vec<Uuid>,
        /// False removes them.
        exists: bool,
    },
}

impl Change {
    /// The name in the audit log.
    pub fn name(&self) -> &'static str {
        match self {
            Change::Create { .. } => "create",
            Change::BeginRun(_) => "begin_run",
            Change::AddPartitions(_) => "add_partitions",
            Change::Configure(_) => "configure",
            Change::Save(_) => "save",
            Change::Stop(_) => "stop",
            Change::Seal(_) => "seal",
            Change::Open(_) => "open",
            Change::Delete(_) => "delete",
            Change::MarkAccess { .. } => "mark_access",
        }
    }

    /// The existing topics that it changes.
    pub fn topic_ids(&self) -> Vec<Uuid> {
        match self {
            Change::Create { .. } | Change::MarkAccess { .. } => Vec::new(),
            Change::BeginRun(ids) | Change::Stop(ids) => ids.clone(),
            Change::AddPartitions(topics) | Change::Open(topics) => {
                topics.iter().map(|(run, _)| run.topic).collect()
            }
            Change::Configure(topics) => topics.iter().map(|(run, _)| run.topic).collect(),
            Change::Save(topics) => topics.iter().map(|(run, _)| run.topic).collect(),
            Change::Seal(runs) | Change::Delete(runs) => runs.iter().map(|run| run.topic).collect(),
        }
    }
}

/// The response to a [`Change`]: each topic's current run, in the order of the request.
pub type Changed = Result<Vec<Result<Run, ApiError>>, ApiError>;

/// DescribeImports (20005). Any broker serves it, with all changes that were committed before the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribeImports {
    /// Topic names, or `None` for all. Topics that do not exist or were not imported are omitted.
    pub topics: Option<Vec<String>>,
    /// [`Described::next`] of the previous page.
    pub after: Option<Uuid>,
    /// Whether the response includes checkpoints.
    pub with_checkpoints: bool,
    /// The id of the source cluster whose [`Described::access_marks`] the response includes.
    pub marks_of: Option<String>,
}

/// One page of the response to [`DescribeImports`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Described {
    /// By id.
    pub topics: Vec<ImportedTopic>,
    /// Set if another page follows.
    pub next: Option<Uuid>,
    /// Whether the cluster accepts tiered topics.
    #[serde(default)]
    pub can_tier: bool,
    /// What [`Change::MarkAccess`] has stored. `None` unless it was requested, and below level 15.
    #[serde(default)]
    pub access_marks: Option<BTreeSet<Uuid>>,
}

/// A topic that is or was imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedTopic {
    /// The name in the destination.
    pub name: String,
    /// The id in the destination.
    pub id: Uuid,
    /// The number of partitions.
    pub partitions: i32,
    /// The import.
    pub state: ImportState,
    /// By partition.
    pub checkpoints: BTreeMap<i32, Checkpoint>,
}
