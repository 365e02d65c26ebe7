//! What followers and leaders say to each other on a connection of their own. Messages arrive in order or not at all: a
//! connection that breaks begins anew with fetches.
//!
//! A *slot* names a partition on one connection, from one fetch to the next of it: what was said before a fetch is told from
//! what answers it by that. A shard numbers its fetches, so that a leader also knows which of two connections is the newer
//! one: what was said on the other may arrive much later, where a link was cut.

use ringlog_storage::PartitionKey;

/// Where a follower's log ends, and from where on it wants records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchFrom {
    /// Names the partition from now on. Above all that this shard of the process has used before, on any connection.
    pub slot: u64,
    /// The partition.
    pub key: PartitionKey,
    /// The leader epoch that the follower knows.
    pub leader_epoch: i32,
    /// The log's end.
    pub offset: i64,
    /// By which the leader compares the two histories: the epoch of the log's last record. Where all were deleted it is the
    /// latest that the log knows, or 0 where it knows none. -1: nothing is compared.
    pub last_epoch: i32,
    /// What of it is durable; -1 of a log that is to begin anew with the batch at this offset.
    pub durable_end: i64,
}

/// More of a followed partition is durable at the follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurableEnd {
    /// The partition.
    pub slot: u64,
    /// Offset after the last durable record.
    pub end: i64,
}

/// What a follower says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Begin to send, or begin anew.
    Fetch(Vec<FetchFrom>),
    /// These slots are not followed any more.
    Leave(Vec<u64>),
    /// The records from this offset on came damaged.
    Damaged {
        /// The partition.
        slot: u64,
        /// Where the follower's log ends, or is to begin anew.
        offset: i64,
    },
    /// What has become durable, and how many bytes of records were taken on this connection.
    Ends {
        /// Bytes since the connection began.
        taken: u64,
        /// Each partition once.
        ends: Vec<DurableEnd>,
    },
    /// From where on the follower's disk has records of these slots: what lies below was deleted.
    Starts(Vec<(u64, i64)>),
}

/// How far consumers may read, and from where on there are records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The high watermark.
    pub high_watermark: i64,
    /// The log start. That of a tiered partition may be below the leader's local start.
    pub log_start: i64,
}

/// What stands before records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The partition.
    pub slot: u64,
    /// Where the leader's log was when they were read.
    pub mark: Mark,
}

/// What a leader says besides records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tell {
    /// Watermark and log start of partitions, each once.
    Marks(Vec<(u64, Mark)>),
    /// The follower's last record is of another history: the greatest epoch not above its own ended here.
    Parted {
        /// The partition.
        slot: u64,
        /// That epoch.
        epoch: i32,
        /// Offset after its last record at the leader.
        end: i64,
        /// The leader's log start and end.
        log: (i64, i64),
    },
    /// The leader has no record at the follower's end.
    OutOfRange {
        /// The partition.
        slot: u64,
        /// The leader's log start.
        start: i64,
        /// The leader's log end.
        end: i64,
    },
    /// The partition is not led here, or not in that epoch: ask again when more is known.
    Refused {
        /// The partition.
        slot: u64,
    },
}
