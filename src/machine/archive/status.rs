//! The state of tiered replicas, for metrics and commands. The field names are JSON keys of DescribeArchive.

use crate::replica::{Host, Partition, ReplicaManager, Time};
use ringlog_storage::store::PartitionIx;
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

impl LeaderStatus {
    /// `None` unless the partition is tiered and this broker leads it.
    pub fn of<H: Host>(
        replicas: &ReplicaManager<H>,
        partition: &Partition,
        now: Time,
    ) -> Option<LeaderStatus> {
        let (uploads, store) = (replicas.uploads().status(partition.ix, now)?, replicas.store());
        let archive_end =
            replicas.image().archives().pointer(&partition.key).map_or(0, |pointer| pointer.end);
        Some(LeaderStatus {
            local_start_offset: store.start_offset(partition.ix).max(replicas.log_start(partition)),
            local_end_offset: replicas.high_watermark(partition),
            lag_bytes: store.bytes_from(partition.ix, archive_end),
            lag_ms: uploads.lag_ms,
            error: uploads.error,
        })
    }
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
    /// Adds a partition, if it is tiered and this broker leads it.
    pub fn add<H: Host>(&mut self, replicas: &ReplicaManager<H>, ix: PartitionIx, now: Time) {
        let Some(partition) = replicas.table().get(ix) else { return };
        let Some(LeaderStatus { lag_bytes, lag_ms, error, .. }) = LeaderStatus::of(replicas, partition, now)
        else {
            return;
        };
        self.merge(&Summary {
            partitions: 1,
            remote_bytes: replicas
                .image()
                .archives()
                .pointer(&partition.key)
                .map_or(0, |pointer| pointer.bytes),
            lag_bytes,
            lag_ms,
            failing_partitions: error.is_some().into(),
            upload_error: error
                .map(|error| format!("{}-{}: {error}", partition.topic, partition.key.partition)),
        });
    }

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
