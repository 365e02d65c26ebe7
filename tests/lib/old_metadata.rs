//! Metadata as a single node wrote them before there was a Raft log (formats 1 to 3 of the data folder): files by hand,
//! for what carries them over.

use ringlog_machine::cluster::metadata::{Batch, Broker, METADATA_LEVEL, Record};
use ringlog_storage::disk::RealDisk;
use std::path::Path;

#[path = "old_metadata_files.rs"]
mod files;
pub use files::{log_file, log_path, snapshot_file};

/// A record as it was then, at level 1: starts were not counted, the outcomes of commands not remembered, partitions had
/// no shard keys, and there was no balancer.
fn as_then(record: Record) -> Option<Record> {
    match record {
        Record::Outcome { .. } | Record::BrokerEpochs { .. } => None,
        Record::ShardKeys { .. }
        | Record::FoundedWithBalancer(_)
        | Record::Rebalancing(_)
        | Record::BrokerMode { .. }
        | Record::Move { .. }
        | Record::ManualPartitions { .. }
        | Record::TargetFactor { .. } => None,
        Record::Feature { name, .. } if name == METADATA_LEVEL => Some(Record::Feature { name, level: 1 }),
        Record::Broker(broker) => Some(Record::Broker(Broker { start: 0, ..broker })),
        other => Some(other),
    }
}

/// Gives a stopped broker's folder the form that format 3 had, with the metadata that it holds now.
///
/// # Panics
/// When the folder is none.
pub fn to_format_3(data: &Path) {
    let image = ringlog_server::control::read_image(&RealDisk::new(data)).expect("the metadata are whole");
    let snapshot = image.to_snapshot().expect("a cluster has metadata");
    let records = snapshot.records.into_iter().filter_map(as_then).collect();
    let batch = Batch { offset: 0, base: None, records, ..snapshot };
    std::fs::remove_dir_all(data.join("metadata/raft")).expect("a folder of the Raft log");
    std::fs::write(data.join(log_path(1)), log_file(1, &[batch])).expect("there is room");
    let version = data.join("VERSION");
    let text = std::fs::read_to_string(&version).expect("the folder has a version");
    assert!(text.contains("format = 6"), "{text}");
    let lines = text.lines().filter(|line| !line.starts_with("founder_level"));
    let text = lines.collect::<Vec<_>>().join("\n").replace("format = 6", "format = 3");
    std::fs::write(version, text).expect("there is room");
}
