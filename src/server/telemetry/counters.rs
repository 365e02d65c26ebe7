//! The metrics of one shard. A new metric is one row of the table here.

use super::latency::Latency;
use super::metrics::{Counter, Gauge};
use super::replication::{self, ReplicaLags};
use super::requests::RequestTimes;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

macro_rules! shard_counters {
    ($($name:ident: $kind:ident = $help:literal,)*) => {
        /// What one shard counts. A field is exported as `ringlog_<field>` with the label `shard`; counters end in `_total`.
        #[derive(Debug, Default)]
        #[repr(align(128))]
        pub struct ShardCounters {
            $(#[doc = $help] pub $name: $kind,)*
            /// Followers that are behind.
            pub replica_lags: ReplicaLags,
            /// Where the time of requests goes.
            pub times: RequestTimes,
            /// Whether the shard has a ledger to hand over.
            pub has_usage: AtomicBool,
        }


        pub(super) fn encode(shards: &[Arc<ShardCounters>], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
            $(encode_family(encoder, stringify!($name), $help, shards, |shard| &shard.$name)?;)*
            replication::encode(encoder, shards.iter().map(|shard| &shard.replica_lags))
        }
    };
}

shard_counters! {
    connections: Gauge = "Open client connections.",
    connections_accepted: Counter = "Client connections accepted.",
    malformed_frames: Counter = "Client connections closed because of an invalid request.",
    requests: Counter = "Client requests of all APIs.",
    requests_forwarded: Counter = "Requests, or parts of requests, forwarded to another shard.",
    produce_requests: Counter = "Produce requests.",
    produce_bytes: Counter = "Bytes of record batches appended as the leader.",
    produce_records: Counter = "Records appended as the leader.",
    fetch_requests: Counter = "Fetch requests.",
    fetch_bytes: Counter = "Bytes of record batches sent to consumers.",
    fetch_sessions: Gauge = "Cached incremental fetch sessions.",
    fetch_sessions_evicted: Counter = "Incremental fetch sessions evicted from the cache.",
    replicated_bytes: Counter = "Bytes of record batches sent to followers.",
    isr_shrinks: Counter = "Followers removed from the ISR of partitions that this broker leads.",
    isr_expansions: Counter = "Followers added to the ISR of partitions that this broker leads.",
    leaderships_taken: Counter = "Times that this broker became the leader of an existing partition.",
    replication_delay_seconds: Latency = "Time that in-sync followers took to catch up with the leader, sampled ten times a second while they are behind.",
    group_load_seconds: Latency = "Time that a new group coordinator took to load its partition of the offsets topic.",
    partitions_under_replicated: Gauge = "Partitions that this broker leads with a replica outside the ISR.",
    partitions_under_min_isr: Gauge = "Partitions that this broker leads with an ISR below min.insync.replicas. They refuse acks=all.",
    budget_produce_bytes: Gauge = "Memory reserved for produce requests.",
    budget_responses_bytes: Gauge = "Memory reserved for responses.",
    budget_requests_bytes: Gauge = "Memory reserved for requests other than produce.",
    budget_waits: Counter = "Times that a connection waited for memory.",
    partitions: Gauge = "Partition replicas on the shard.",
    partitions_offline: Gauge = "Replicas that refuse writes because the end of their log is unreadable.",
    wal_commits: Counter = "Group commits of the write-ahead log.",
    wal_bytes: Counter = "Bytes written to the write-ahead log.",
    wal_used_bytes: Gauge = "Bytes of the write-ahead log that no checkpoint covers.",
    tail_memory_bytes: Gauge = "Memory used by the cache of recent records.",
    interruptions_useful: Counter = "Watchdog interruptions that woke the shard with work pending.",
    stalls: Counter = "Times that the shard served no request for longer than ringlog.stall.ms.",
    stalled_us: Counter = "Total duration of stalls, in microseconds.",
    major_faults: Counter = "Major page faults on the shard's thread. Each stalls all its partitions.",
    backlog_cache_bytes: Gauge = "Memory used by the cache of older records, for consumers that are behind.",
    direct_write_bytes: Counter = "Bytes written straight to segments instead of the write-ahead log.",
    spliced_bytes: Counter = "Bytes of segments that were read for consumers and followers without a copy.",
    segments_reused: Counter = "Segments that overwrite the file of an expired one instead of allocating a new file.",
    replica_copy_bytes: Counter = "Bytes sent or received under the adaptive throttle, for replicas that are out of sync.",
    replica_copy_limit_bytes_per_second: Gauge = "The rate to which the adaptive throttle holds copies; 0 while it holds none back.",
    search_bytes: Counter = "Bytes of record batches that searches and index builds have read.",
    search_gaps: Counter = "Offset ranges that searches could not examine.",
    fetch_partition_reads: Counter = "Reads of partitions planned for fetches. Partitions that are known to be idle need none.",
    shard_moves: Counter = "Replicas that have moved to another shard.",
    shard_messages: Counter = "Messages from other shards and threads.",
}

fn encode_family(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    shards: &[Arc<ShardCounters>],
    field: fn(&ShardCounters) -> &dyn EncodeMetric,
) -> fmt::Result {
    let Some(first) = shards.first() else { return Ok(()) };
    // The encoder adds the full stop itself.
    let help = help.trim_end_matches('.');
    let mut family =
        encoder.encode_descriptor(name, &format!("{help}."), None, field(first).metric_type())?;
    for (index, shard) in shards.iter().enumerate() {
        field(shard).encode(family.encode_family(&[("shard", index.to_string())])?)?;
    }
    Ok(())
}
