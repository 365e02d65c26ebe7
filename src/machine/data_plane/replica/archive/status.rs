//! Reads the status of tiered partitions from a shard's replicas.

use super::Uploads;
use crate::base::time::Time;
use crate::data_plane::replica::{Host, Partition, ReplicaView};
use crate::tiered::archive::status::{LeaderStatus, Summary};
use ringlog_storage::store::PartitionIx;

impl LeaderStatus {
    /// `None` unless the partition is tiered and this broker leads it.
    pub fn of<H: Host>(
        replicas: ReplicaView<'_, H>,
        uploads: &Uploads,
        partition: &Partition,
        now: Time,
    ) -> Option<LeaderStatus> {
        let (uploads, store) = (uploads.status(partition.ix, now)?, replicas.store());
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

impl Summary {
    /// Adds a partition, if it is tiered and this broker leads it.
    pub fn add<H: Host>(
        &mut self,
        replicas: ReplicaView<'_, H>,
        uploads: &Uploads,
        ix: PartitionIx,
        now: Time,
    ) {
        let Some(partition) = replicas.table().get(ix) else { return };
        let Some(LeaderStatus { lag_bytes, lag_ms, error, .. }) =
            LeaderStatus::of(replicas, uploads, partition, now)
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
}
