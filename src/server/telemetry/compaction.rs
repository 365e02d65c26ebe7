//! The metrics of log compaction, for the whole broker.

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::data_plane::replica::{CleanerTotals, CompactionStatus};
use std::fmt;

/// One shard's cleaner and compacted replicas.
#[derive(Debug)]
pub(crate) struct CompactionSample {
    pub totals: CleanerTotals,
    pub replicas: Vec<CompactionStatus>,
}

pub(crate) fn encode(
    encoder: &mut DescriptorEncoder<'_>,
    shards: &[&CompactionSample],
    wall_ms: i64,
) -> fmt::Result {
    let replicas = || shards.iter().flat_map(|shard| &shard.replicas);
    let sum = |value: fn(&CompactionStatus) -> u64| replicas().map(value).sum::<u64>() as f64;
    let last_pass_ms = replicas().filter_map(|replica| replica.last_pass_ms).max().unwrap_or(wall_ms);
    for (name, help, value) in [
        (
            "compaction_max_dirty_ratio",
            "The highest dirty ratio of a compacted replica.",
            replicas().map(|replica| replica.dirty_ratio).fold(0.0, f64::max),
        ),
        (
            "compaction_backlog_bytes",
            "Bytes that may be compacted and have not been.",
            sum(|replica| replica.backlog_bytes),
        ),
        (
            "compaction_due_partitions",
            "Replicas whose dirty ratio or lag calls for a pass.",
            sum(|replica| replica.due.into()),
        ),
        (
            "compaction_last_pass_age_seconds",
            "Time since the last successful pass, or 0 before the first.",
            wall_ms.saturating_sub(last_pass_ms).max(0) as f64 / 1e3,
        ),
        (
            "compaction_uncleanable_partitions",
            "Replicas whose last pass has failed, or that wait for repair.",
            sum(|replica| replica.error.is_some().into()),
        ),
        (
            "compaction_undecodable_batches",
            "Batches that are kept because their records cannot be read.",
            sum(|replica| replica.undecodable_batches.into()),
        ),
    ] {
        encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
    }
    let total =
        |value: fn(CleanerTotals) -> u64| shards.iter().map(|shard| value(shard.totals)).sum::<u64>() as f64;
    for (name, help, value) in [
        ("compaction_passes", "Successful passes.", total(|totals| totals.passes)),
        (
            "compaction_pass_seconds",
            "Duration of the passes that have ended.",
            total(|totals| totals.pass_ns) / 1e9,
        ),
        ("compaction_read_bytes", "Bytes that passes have read.", total(|totals| totals.read_bytes)),
        ("compaction_written_bytes", "Bytes that passes have written.", total(|totals| totals.written_bytes)),
    ] {
        encoder
            .encode_descriptor(name, help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}
