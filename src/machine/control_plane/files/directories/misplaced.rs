//! Logs that recovery finds outside their assigned directories.
//!
//! Metadata from a quorum recovery or a backup can be older than a finished move. They then assign the replica to the deleted
//! source, where it would open empty, and the only copy would be discarded. The registration corrects such assignments.
//!
//! After a quorum recovery, a log that no online directory has may be in an offline one, and is reported there.

use crate::cluster::metadata::Image;
use crate::cluster::metadata::directories::DirectoryReport;
use crate::cluster::metadata::survivors::EPOCH_GAP;
use ringlog_storage::PartitionKey;
use ringlog_storage::recovery::Recovered;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Fills in [`DirectoryReport::misplaced`]. `online` has the id and the recovered state of each online directory.
pub fn report_misplaced<'a>(
    reports: &mut [DirectoryReport],
    online: impl Iterator<Item = (Uuid, &'a Recovered)>,
    image: &Image,
    node: i32,
) {
    let Some(broker) = image.broker(node).filter(|_| reports.len() > 1) else { return };
    let keys = |recovered: &Recovered| {
        recovered.shards.iter().flat_map(|shard| &shard.partitions).map(|log| log.key).collect()
    };
    let logs: BTreeMap<Uuid, BTreeSet<PartitionKey>> =
        online.map(|(id, recovered)| (id, keys(recovered))).collect();
    let assigned = |key: &PartitionKey| logs.get(&image.directory_of(node, key).unwrap_or(broker.directory));
    // Whether the replica may not have been opened since a quorum recovery, which resets the run counter.
    let is_unconfirmed = |key: &PartitionKey| {
        let record = image.partition(key.topic, key.partition);
        record.is_some_and(|it| it.leader_epoch >= EPOCH_GAP && it.replicas.contains(&node))
            && (broker.start == 0 || image.is_replica_offline(node, key))
    };
    let is_missing = |key: &&PartitionKey| {
        assigned(key).map_or_else(|| is_unconfirmed(key), |found| !found.contains(*key))
    };
    for report in reports.iter_mut() {
        let misplaced = logs.get(&report.id).into_iter().flatten().filter(is_missing);
        report.misplaced = misplaced.map(|key| (key.topic, key.partition)).collect();
    }
    if let Some(offline) = reports.iter_mut().find(|report| !logs.contains_key(&report.id)) {
        let keys =
            image.partitions().map(|(topic, partition, _)| PartitionKey { topic: topic.id, partition });
        // Also if the assigned directory is offline: it may have been dropped since this image.
        let absent =
            keys.filter(|key| is_unconfirmed(key) && logs.values().all(|found| !found.contains(key)));
        offline.misplaced = absent.map(|key| (key.topic, key.partition)).collect();
    }
}
