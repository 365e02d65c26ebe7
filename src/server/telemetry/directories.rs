//! The metrics of each data directory.

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::base::io::{DriveState, Headroom, Limit};
use std::fmt;
use uuid::Uuid;

pub(crate) struct DirectorySample {
    /// A label besides the path, which a replaced drive shares with its successor.
    pub id: Uuid,
    pub path: String,
    pub replicas: u64,
    pub incoming_moves: u64,
    /// `None` while the directory is offline.
    pub usage: Option<Usage>,
}

#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub total_bytes: u64,
    pub free_bytes: u64,
    pub written_bytes: u64,
    pub stalled_ms: u64,
    pub segment_opens: u64,
    pub state: DriveState,
    /// Of its drive, which other directories may share.
    pub headroom: Headroom,
}

type Value = fn(&DirectorySample) -> Option<u64>;

const GAUGES: [(&str, &str, Value); 7] = [
    ("directory_online", "0 while the directory is failed or missing.", |dir| {
        Some(dir.usage.is_some().into())
    }),
    ("directory_bytes", "The directory's part of its file system.", |dir| Some(dir.usage?.total_bytes)),
    ("directory_free_bytes", "The directory's part of the free space.", |dir| Some(dir.usage?.free_bytes)),
    ("directory_full", "1 while the directory has no space for records.", |dir| {
        Some(dir.usage?.state.is_full.into())
    }),
    ("directory_stalled", "1 while a write has been pending for too long.", |dir| {
        Some(dir.usage?.state.is_stalled().into())
    }),
    ("directory_replicas", "Replicas that are assigned to the directory.", |dir| Some(dir.replicas)),
    ("directory_moves", "Replicas that are moving in from the broker's other directories.", |dir| {
        Some(dir.incoming_moves)
    }),
];

const COUNTERS: [(&str, &str, Value); 2] = [
    ("directory_written_bytes", "Bytes written to the directory's WALs, segments and checkpoints.", |dir| {
        Some(dir.usage?.written_bytes)
    }),
    ("directory_segment_opens", "Segments that were opened for reading.", |dir| {
        Some(dir.usage?.segment_opens)
    }),
];

type DriveValue = fn(&Headroom) -> Option<f64>;

/// A figure that is not known has no series.
const DRIVE_GAUGES: [(&str, &str, DriveValue); 6] = [
    ("drive_used_ratio", "The share of the drive's time that is used.", |drive| drive.used_ratio),
    (
        "drive_operations_limited",
        "1 if that share is of the limit on operations, 0 if of the limit on bytes.",
        |drive| Some(u8::from(drive.limit? == Limit::Operations).into()),
    ),
    ("drive_write_amplification", "Bytes written to the drive per produced byte.", |drive| {
        drive.write_amplification
    }),
    (
        "drive_produce_bytes_per_second",
        "The rate at which leaders and followers append on the drive.",
        |drive| Some(drive.produce_bytes_per_second as f64),
    ),
    ("drive_produce_bytes_per_second_max", "The estimate of that rate on the saturated drive.", |drive| {
        Some(drive.produce_bytes_per_second_max? as f64)
    }),
    (
        "drive_gathering",
        "1 while batches wait for their partition's turn, so that they are written once.",
        |drive| Some(u8::from(drive.is_gathering).into()),
    ),
];

impl DirectorySample {
    fn labels(&self) -> [(&'static str, String); 2] {
        [("directory", path_label(&self.path)), ("id", self.id.to_string())]
    }
}

/// The encoder does not escape label values.
pub(super) fn path_label(path: &str) -> String {
    path.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

pub(crate) fn encode(encoder: &mut DescriptorEncoder<'_>, dirs: &[DirectorySample]) -> fmt::Result {
    for (name, help, value) in GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (dir, value) in dirs.iter().filter_map(|dir| Some((dir, value(dir)?))) {
            family.encode_family(&dir.labels())?.encode_gauge(&value)?;
        }
    }
    for (name, help, value) in DRIVE_GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (dir, value) in dirs.iter().filter_map(|dir| Some((dir, value(&dir.usage?.headroom)?))) {
            family.encode_family(&dir.labels())?.encode_gauge(&value)?;
        }
    }
    for (name, help, value) in COUNTERS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (dir, value) in dirs.iter().filter_map(|dir| Some((dir, value(dir)?))) {
            family.encode_family(&dir.labels())?.encode_counter::<NoLabelSet, _, u64>(&value, None)?;
        }
    }
    let help = "Time in which WAL writes to the directory made no progress, including pauses of the process.";
    let mut family =
        encoder.encode_descriptor("directory_stalled_seconds", help, None, MetricType::Counter)?;
    for (dir, usage) in dirs.iter().filter_map(|dir| Some((dir, dir.usage?))) {
        let seconds = usage.stalled_ms as f64 / 1e3;
        family.encode_family(&dir.labels())?.encode_counter::<NoLabelSet, _, u64>(&seconds, None)?;
    }
    Ok(())
}
