//! The state of tiered replicas, for metrics and commands. The field names are JSON keys of DescribeArchive.

use serde::{Deserialize, Serialize};

/// The local log and the uploads of a tiered partition's leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaderStatus {
    /// The first offset on the leader's disk.
    pub local_start_offset: i64,
    /// The high watermark.
    pub local_end_offset: i64,
    /// The bytes after the archive end, rounded up to a segment at most.
    pub lag_bytes: u64,
    /// How long records have waited for this leader to upload them.
    pub lag_ms: u64,
    /// Why uploads fail.
    pub error: Option<String>,
}

/// The totals of some tiered partitions, each counted at its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Their number.
    pub partitions: u64,
    /// The size of their archives.
    pub remote_bytes: u64,
    /// The sum of [`LeaderStatus::lag_bytes`].
    pub lag_bytes: u64,
    /// The highest [`LeaderStatus::lag_ms`].
    pub lag_ms: u64,
    /// The partitions whose uploads fail.
    pub failing_partitions: u64,
    /// The name and the error of one of those.
    pub upload_error: Option<String>,
}

impl Summary {
    /// Adds the totals of other partitions.
    pub fn merge(&mut self, other: &Summary) {
        self.partitions += other.partitions;
        self.remote_bytes += other.remote_bytes;
        self.lag_bytes += other.lag_bytes;
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.failing_partitions += other.failing_partitions;
        if self.upload_error.is_none() {
            self.upload_error.clone_from(&other.upload_error);
        }
    }
}
