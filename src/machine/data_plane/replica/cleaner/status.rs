//! How the compaction of one replica is doing, for metrics and `topic describe`.

use crate::data_plane::replica::{Host, Partition, ReplicaView};
use serde::{Deserialize, Serialize};

/// The field names are keys of DescribeCompaction and of `topic describe --json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CompactionStatus {
    pub clean_offset: i64,
    pub purge_offset: i64,
    pub dirty_ratio: f64,
    pub backlog_bytes: u64,
    /// Whether the backlog calls for a pass.
    pub due: bool,
    /// When the last successful pass ended, in ms since 1970.
    pub last_pass_ms: Option<i64>,
    pub undecodable_batches: u32,
    /// Why the replica cannot be compacted.
    pub error: Option<String>,
}

impl CompactionStatus {
    /// `None` if the partition is not compacted.
    pub fn of<H: Host>(
        replicas: ReplicaView<'_, H>,
        partition: &Partition,
        wall_ms: i64,
    ) -> Option<CompactionStatus> {
        let (ix, backlog) = (partition.ix, replicas.compaction_backlog(partition, wall_ms)?);
        let state = replicas.store().compaction_state(ix);
        let corrupt =
            || replicas.logs.replication.is_corrupt(ix).then(|| "the replica waits for repair".to_owned());
        Some(CompactionStatus {
            clean_offset: state.clean_offset,
            purge_offset: state.purge_offset,
            dirty_ratio: backlog.dirty_ratio(),
            backlog_bytes: backlog.dirty_bytes,
            due: backlog.is_due(&partition.compaction?),
            last_pass_ms: state.last_pass_ms,
            undecodable_batches: state.undecodable_batches,
            error: replicas.cleaner().failure(ix).map(ToString::to_string).or_else(corrupt),
        })
    }
}
