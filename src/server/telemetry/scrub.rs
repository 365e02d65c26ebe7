//! The metrics of the scrub, for the whole broker.

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::data_plane::replica::scrub::ScrubStats;
use std::fmt;

pub(crate) fn encode(encoder: &mut DescriptorEncoder<'_>, shards: &[ScrubStats]) -> fmt::Result {
    let total = |value: fn(&ScrubStats) -> u64| shards.iter().map(value).sum::<u64>();
    let lag_ms = shards.iter().map(|it| it.lag_ms).max().unwrap_or(0);
    for (name, help, value) in [
        ("corrupt_replicas", "Replicas with damage that is not repaired.", total(|it| it.corrupt_replicas)),
        ("scrub_lag_seconds", "How far the scrub is behind its schedule.", lag_ms / 1_000),
    ] {
        encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
    }
    for (name, help, value) in [
        ("scrub_verified_bytes", "Bytes that the scrub has found intact.", total(|it| it.verified_bytes)),
        ("scrub_failures", "Replicas that the scrub found corrupt or unreadable.", total(|it| it.failures)),
        (
            "scrub_invalid_batches",
            "Intact batches in which the scrub found invalid records.",
            total(|it| it.invalid_batches),
        ),
    ] {
        encoder
            .encode_descriptor(name, help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}
