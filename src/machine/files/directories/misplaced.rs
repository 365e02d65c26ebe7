//! Logs that recovery finds outside their assigned directories.
//!
//! Metadata from a quorum recovery or a backup can be older than a finished move. They then assign the replica to the deleted
//! source, where it would open empty, and the only copy would be discarded. The registration corrects such assignments.

use crate::metadata::Image;
use crate::metadata::directories::DirectoryReport;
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
    let is_missing = |key: &&PartitionKey| {
        let assigned = image.directory_of(node, key).unwrap_or(broker.directory);
        logs.get(&assigned).is_some_and(|found| !found.contains(*key))
    };
    for report in reports {
        let misplaced = logs.get(&report.id).into_iter().flatten().filter(is_missing);
        report.misplaced = misplaced.map(|key| (key.topic, key.partition)).collect();
    }
}
