//! The inputs and effects of a [`ShareManager`](super::ShareManager).

use super::DeadLetterJob;
use crate::base::error::ErrorCode;
use crate::cluster::metadata::NewTopic;
use crate::data_plane::call::Stamp;
use crate::data_plane::replica::{Consumer, PartitionRead, RecordHandle};
use ringlog_storage::PartitionKey;
use std::ops::Range;
use std::sync::Arc;

/// Identifies the owner of locks within one broker process. A session that was closed never has the same one again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub(super) u64);

/// A member with a share session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub group: Arc<str>,
    pub holder: Holder,
}

/// Identifies one group's state of one partition on a shard. It changes when the state is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(pub(super) u64);

/// Identifies a long poll. The host chooses both fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Poll {
    pub shard: usize,
    pub number: u64,
}

/// What a member reports about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckKind {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

/// The same report for consecutive offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub offsets: Range<i64>,
    pub kind: AckKind,
}

/// A partition and its acknowledgements, which must be ascending and disjoint.
pub type PartitionAcks = (PartitionKey, Vec<Acknowledgement>);

/// What a response still has room for. It is passed from shard to shard.
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    pub(super) records: i64,
    pub(super) bytes: usize,
    /// Whether `records` also holds within a batch.
    pub(super) is_strict: bool,
    pub(super) is_empty: bool,
    /// Set if the response is reserved for records with this delivery count.
    pub(super) isolated_count: Option<i16>,
}

impl Quota {
    /// The quota of an empty response. Without `is_strict`, the last batch is acquired to its end.
    #[must_use]
    pub fn new(max_records: i32, max_bytes: usize, is_strict: bool) -> Quota {
        Quota {
            records: max_records.into(),
            bytes: max_bytes,
            is_strict,
            is_empty: true,
            isolated_count: None,
        }
    }

    /// Whether nothing more is acquired.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.records <= 0
    }
}

/// Consecutive offsets that a member has locked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<i64>,
    /// Includes this delivery.
    pub delivery_count: i16,
}

/// One partition's part of a response: records or an error.
pub struct Delivery {
    pub key: PartitionKey,
    pub error: ErrorCode,
    /// The whole batches that contain the acquired offsets.
    pub records: Vec<RecordHandle>,
    /// Ascending.
    pub acquired: Vec<Acquired>,
}

impl Delivery {
    /// A delivery without records.
    #[must_use]
    pub fn new(key: PartitionKey, error: ErrorCode) -> Delivery {
        Delivery { key, error, records: Vec::new(), acquired: Vec::new() }
    }

    /// The size of the records.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.records.iter().map(|handle| handle.as_bytes().len()).sum()
    }
}

/// The result of [`acquire`](super::ShareManager::acquire).
pub struct Acquisition {
    /// Only the partitions with records or an error.
    pub deliveries: Vec<Delivery>,
    /// What is left. It is full if the member's session is closed.
    pub quota: Quota,
    /// Whether available records are being read from a file, or a partition's state is being confirmed. Both end soon.
    pub is_pending: bool,
}

/// A read that the host completes as it does for a fetch: it reads `from_file`, and loads the files of `aborted`.
pub struct ShareRead {
    pub key: PartitionKey,
    /// The first offset.
    pub offset: i64,
    /// For [`SegmentRead::reading`](crate::data_plane::replica::SegmentRead::reading).
    pub consumer: Consumer,
    /// If it has no records afterwards, the read is planned again later.
    pub read: PartitionRead,
}

/// Work for the host. `T` is its request token.
pub enum ShareEffect<T> {
    /// Respond to `acknowledge`, with a result for each partition. After NOT_LEADER_OR_FOLLOWER or
    /// COORDINATOR_NOT_AVAILABLE, the acknowledgement may have taken effect.
    Acknowledged(T, Vec<ErrorCode>),
    /// Call `acquire` again, unless the poll has ended.
    Wake(Poll),
    /// Complete a read, and report `on_read`. Its memory stays in use until `ReleaseBuffer`.
    Read(PartitionId, Box<ShareRead>),
    /// The records of the last `Read` are dropped.
    ReleaseBuffer(PartitionId),
    /// Find the first record with at least this timestamp, and report `on_search` with its offset, or else with `end`.
    Search { id: PartitionId, key: PartitionKey, timestamp: i64, end: i64 },
    /// Complete the read, run the job on its records off the shard, and report `on_dead_letters`.
    CopyDeadLetters(PartitionId, Box<ShareRead>, DeadLetterJob),
    /// Propose to create a dead-letter topic. There is no report.
    CreateTopic(Box<NewTopic>),
    /// Log that dead letters cannot be written. They are retried.
    DeadLettersFailed { group: Arc<str>, topic: Arc<str>, reason: &'static str },
    /// Log that a limit is reached.
    LimitReached { limit: &'static str, group: Arc<str> },
}

/// The gauges and totals of one shard. Totals count offsets.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareStats {
    pub sessions: u64,
    pub partitions: u64,
    pub records_locked: u64,
    /// Records that wait for their dead letters.
    pub dead_letters_pending: u64,
    pub acquired: u64,
    pub accepted: u64,
    /// By an acknowledgement, or by closing a session.
    pub released: u64,
    pub rejected: u64,
    /// Lock timeouts.
    pub expired: u64,
    /// Records that have reached the delivery limit.
    pub exhausted: u64,
    pub dead_letters: u64,
    /// Failed attempts.
    pub dead_letter_failures: u64,
}

/// A loaded partition, for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionView {
    pub leader_epoch: i32,
    pub state_epoch: Stamp,
    /// It may not be committed yet.
    pub start_offset: i64,
}
