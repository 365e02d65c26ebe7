//! The request and the response of SearchRecords. Their names are part of the wire format.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::{AddAssign, Range};
use uuid::Uuid;

/// A request ends at the first batch boundary after this time. The wait for its turn does not count.
pub const REQUEST_MS_MAX: u64 = 250;
/// The size of a response's matches and gaps, before base64.
pub const MATCH_BYTES_MAX: usize = 1 << 20;
/// The largest request body. It has room for the largest conditions with every byte escaped.
pub const REQUEST_BYTES_MAX: usize = 256 << 10;
/// How a broker interprets text and field conditions. A client of release 0.5.0 discards the matches of a lower version.
pub const MATCHER_VERSION: u32 = 2;

/// Searches one partition on its leader. It gets a `Result<Response, ApiError>`, and may be repeated.
///
/// | Error | Cause |
/// |---|---|
/// | those of Fetch | the leader has changed, the topic is unknown, or Read is denied |
/// | OFFSET_NOT_AVAILABLE | the first offset is not readable yet, as on a new leader; retry |
/// | INVALID_REQUEST | the message says what is wrong with the conditions |
/// | POLICY_VIOLATION | search is disabled on this broker |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub topic: Uuid,
    pub partition: i32,
    pub offsets: Range<i64>,
    /// The [`Response::last_epoch`] of the response that ended at `offsets.start`, or -1.
    pub last_epoch: i32,
    pub read_committed: bool,
    /// Whether offsets that are only in the archive are read. Otherwise they are a gap.
    #[serde(default)]
    pub remote: bool,
    pub conditions: Conditions,
    /// The response ends after this many matches.
    pub matches_max: Option<u32>,
}

impl Request {
    pub fn has_valid_offsets(&self) -> bool {
        (0..=self.offsets.end).contains(&self.offsets.start)
    }

    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.topic, partition: self.partition }
    }
}

/// All conditions must hold. An unknown one is refused, because ignoring it would return wrong records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Conditions {
    /// The whole key.
    pub key: Option<Binary>,
    pub headers: Vec<HeaderCondition>,
    /// Each occurs in the key, the value, or a header's name or value, as stored or with JSON's escapes replaced.
    pub contains: Vec<String>,
    /// Likewise.
    pub regexes: Vec<String>,
    /// Applies to `contains` and `regexes`.
    pub ignore_case: bool,
    pub fields: Vec<FieldCondition>,
    /// The lowest timestamp.
    pub since_ms: Option<i64>,
    /// Timestamps are below this.
    pub until_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeaderCondition {
    pub name: String,
    /// `None` accepts any value.
    pub value: Option<String>,
}

/// A field of a value that is JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldCondition {
    /// RFC 6901, such as `/customer/id`. The step `*` selects all elements or members, of which one must match.
    pub pointer: String,
    #[serde(default)]
    pub operator: Operator,
    /// Equals a string with this text, and the JSON scalar that it spells. So `7` finds `7`, `7.0` and `"7"`.
    pub value: String,
}

/// A missing field meets no condition, not even `NotEqual`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operator {
    #[default]
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// Every offset from the request's first to `next_offset` was examined, excluded by an index, or is in a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// By offset.
    pub matches: Vec<Match>,
    /// By offset. They do not overlap, and contain no match.
    pub gaps: Vec<Gap>,
    /// Above the request's first offset unless its range is empty, and at most its end.
    pub next_offset: i64,
    /// The leader epoch of the offset before `next_offset`, or -1.
    pub last_epoch: i32,
    pub stats: Stats,
    /// The broker reads nothing from this connection for so long, because of a quota.
    pub throttle_ms: i32,
    /// The broker's [`MATCHER_VERSION`].
    #[serde(default)]
    pub matcher_version: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Match {
    pub offset: i64,
    pub timestamp: i64,
    pub is_log_append_time: bool,
    pub leader_epoch: i32,
    /// `None` for a record above [`MATCH_BYTES_MAX`], which the client fetches.
    pub content: Option<Content>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub key: Option<Binary>,
    pub value: Option<Binary>,
    pub headers: Vec<(Binary, Option<Binary>)>,
}

/// Offsets that were not examined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub offsets: Range<i64>,
    pub cause: GapCause,
    /// For the user. It may be empty.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// A checksum or a batch header is wrong, or the disk cannot read the bytes.
    Corrupt,
    /// The bytes are as the producer sent them, but cannot be decoded.
    Undecodable,
    MemoryLimit,
    PatternLimit,
    /// The log starts after these offsets.
    Deleted,
    /// The records are only in the archive, and the request is not [`remote`](Request::remote).
    Archived,
    /// The log has lost records since the search began.
    Diverged,
    /// Only clients report this cause.
    Denied,
    /// Only clients report this cause. It also stands for the causes of newer brokers.
    #[serde(other)]
    Unavailable,
}

impl fmt::Display for GapCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            GapCause::Corrupt => "corrupt data",
            GapCause::Undecodable => "undecodable records",
            GapCause::MemoryLimit => "memory limit",
            GapCause::PatternLimit => "too large for this pattern; use a shorter one or smaller repetitions",
            GapCause::Deleted => "deleted during the search",
            GapCause::Archived => "only in tiered storage; search with --remote",
            GapCause::Diverged => "the log has diverged",
            GapCause::Denied => "not authorized",
            GapCause::Unavailable => "partition unavailable",
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// Bytes of the log, from files or from memory.
    pub bytes_read: u64,
    pub records_examined: u64,
    /// Offsets that the key index or the time index has excluded.
    pub offsets_excluded: u64,
    /// Records that met all other conditions, but whose value a field condition could not parse.
    pub values_not_json: u64,
}

impl AddAssign for Stats {
    fn add_assign(&mut self, other: Stats) {
        self.bytes_read += other.bytes_read;
        self.records_examined += other.records_examined;
        self.offsets_excluded += other.offsets_excluded;
        self.values_not_json += other.values_not_json;
    }
}

/// Bytes that are base64 in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Binary(pub Vec<u8>);

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Binary, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map(Binary).map_err(serde::de::Error::custom)
    }
}
