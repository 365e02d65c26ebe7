//! The metrics of tiered storage, for the whole broker. They are 0 while it is not used.

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::data_plane::replica::archive::{ReadTotals, UploadTotals};
use ringlog_machine::tiered::archive::status::Summary;
use std::fmt;

/// One shard's uploads and reads, and the tiered partitions that it leads.
#[derive(Debug)]
pub(crate) struct ArchiveSample {
    pub uploads: UploadTotals,
    pub reads: ReadTotals,
    pub summary: Summary,
}

/// The broker's object store.
pub(crate) struct StoreSample {
    pub is_failing: bool,
    pub deleted_archives: usize,
    pub requests: u64,
    pub errors: u64,
    pub uploaded_bytes: u64,
    pub downloaded_bytes: u64,
}

pub(crate) fn encode(
    encoder: &mut DescriptorEncoder<'_>,
    shards: &[&ArchiveSample],
    store: &StoreSample,
) -> fmt::Result {
    let mut all = Summary::default();
    shards.iter().for_each(|shard| all.merge(&shard.summary));
    let total = |value: fn(&ArchiveSample) -> u64| shards.iter().copied().map(value).sum::<u64>();
    for (name, help, value) in [
        ("remote_store_failing", "1 while the object store cannot be used.", f64::from(store.is_failing)),
        ("remote_partitions", "Tiered partitions that this broker leads.", all.partitions as f64),
        ("remote_size_bytes", "Size of the archives that this broker leads.", all.remote_bytes as f64),
        ("remote_upload_lag_bytes", "Bytes that are not archived yet.", all.lag_bytes as f64),
        ("remote_upload_lag_seconds", "The longest current wait for an upload.", all.lag_ms as f64 / 1e3),
        ("remote_failing_partitions", "Partitions whose uploads fail.", all.failing_partitions as f64),
        (
            "remote_cache_bytes",
            "Memory in use for archived records.",
            total(|it| it.reads.cache_bytes) as f64,
        ),
        ("remote_deleted_archives", "Archives that the cluster is deleting.", store.deleted_archives as f64),
    ] {
        encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
    }
    for (name, help, value) in [
        ("remote_requests", "Requests to the object store.", store.requests),
        ("remote_request_errors", "Failed requests to the object store.", store.errors),
        ("remote_uploaded_bytes", "Bytes written to the object store.", store.uploaded_bytes),
        ("remote_downloaded_bytes", "Bytes read from the object store.", store.downloaded_bytes),
        (
            "remote_uploaded_objects",
            "Objects with records that were written.",
            total(|it| it.uploads.objects),
        ),
        ("remote_upload_errors", "Failed uploads.", total(|it| it.uploads.errors)),
        ("remote_read_errors", "Failed or corrupt downloads.", total(|it| it.reads.errors)),
        (
            "remote_gap_offsets",
            "Offsets that were lost before their upload.",
            total(|it| it.uploads.gap_offsets),
        ),
    ] {
        encoder
            .encode_descriptor(name, help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}
