//! The report's names for rows and metrics.

use super::loads;
use super::partitions::IDLE_CLUSTER_PARTITIONS;
use super::run::Setup;

/// The rows that get a section, in order. [`title`] fills in the braces.
pub const ROWS: &[(&str, &str)] = &[
    ("produce-64k", "Produce, 64 KiB requests, closed loop ({spread}, 4 in flight on each)"),
    ("produce-64k-deep", "Produce, 64 KiB requests with 4 MiB in flight ({spread})"),
    ("produce-900k", "Produce, 900 KiB requests, closed loop ({spread}, 2 in flight on each)"),
    ("produce-900k-limited", "Produce, 900 KiB requests, on a device limited to {limit} MB/s"),
    ("produce-one-record", "Produce, one-record requests ({spread}, 64 in flight on each)"),
    ("produce-one-in-flight", "Produce, one record at a time"),
    ("produce-open-loop", "Produce latency at {rate}"),
    ("end-to-end", "End-to-end latency at {rate}"),
    ("consume-backlog", "Consume a backlog of {backlog} GB twice"),
    ("consume-in-memory", "Consume 200 MB repeatedly, from memory"),
    ("restart", "Restart after kill -9, with the backlog and a second of full load"),
    ("produce-1000-partitions", "1,000 partitions, 10 batches of 4 KiB in each request"),
    ("shards-used", "8 partitions on 8 shards"),
    (
        "cross-shard",
        "Requests that span shards: 4 batches of 16 KiB at 150 MB/s (12 partitions, 3 connections)",
    ),
    ("idle", "Idle broker"),
    ("idle-three", "Three idle brokers with {idle} replicated partitions"),
    ("partitions", "2,000 idle partitions"),
    ("first-writes", "Create 10,000 partitions and write a record to each"),
    ("generator", "Generator check: 5,000 records/s, against Kafka's ProducerPerformance (whole ms)"),
    ("request-one-record", "Cost per request: one record, 64 in flight on each of 2 connections"),
    ("request-64k", "Cost per request: 64 KiB, 4 in flight on each of 2 connections"),
    ("request-one-in-flight", "Cost per request: one record at a time"),
    ("request-fetch", "Cost per request: fetching up to 1 MiB from memory"),
];

/// Each metric's label, and the factor that converts it to the label's unit.
const METRICS: &[(&str, &str, f64)] = &[
    ("broker_cpu_s_per_gb", "CPU, s/GB", 1.0),
    ("broker_cpu_us_per_request", "CPU, µs/request", 1.0),
    ("cpu_s_per_gb_on_1", "1 shard: CPU, s/GB", 1.0),
    ("cpu_s_per_gb_on_2", "2 shards: CPU, s/GB", 1.0),
    ("cores_used", "cores used", 1.0),
    ("mb_per_s", "MB/s", 1.0),
    ("written_per_byte", "bytes written per byte", 1.0),
    ("share_of_limit", "share of the limit", 1.0),
    ("shards", "shards used", 1.0),
    ("requests_per_s", "requests/s", 1.0),
    ("p50_us", "p50, ms", 1e-3),
    ("p99_us", "p99, ms", 1e-3),
    ("p999_us", "p99.9, ms", 1e-3),
    ("first_pass_broker_cpu_s_per_gb", "first pass: CPU, s/GB", 1.0),
    ("first_pass_mb_per_s", "first pass: MB/s", 1.0),
    ("start_ms", "start, ms", 1.0),
    ("first_record_ms", "start until the first record, ms", 1.0),
    ("memory_mib", "memory, MiB", 1.0),
    ("memory_peak_mib", "peak memory, MiB", 1.0),
    ("memory_kib_each", "memory per partition, KiB", 1.0),
    ("idle_cpu_percent_of_core", "CPU, % of a core", 1.0),
    ("ready_ms", "ready, ms", 1.0),
    ("errors", "failed or unanswered requests", 1.0),
    ("records_per_s", "records/s", 1.0),
    ("java_records_per_s", "java: records/s", 1.0),
    ("java_p50_us", "java: p50, ms", 1e-3),
    ("java_p99_us", "java: p99, ms", 1e-3),
    ("syscalls", "system calls", 1.0),
    ("allocated_bytes", "allocated KiB", 1.0 / 1024.0),
    ("copied_bytes", "copied KiB", 1.0 / 1024.0),
    ("thread_switches", "context switches", 1.0),
];

/// Completes a title of [`ROWS`].
pub fn title(row: &str, template: &str, setup: &Setup) -> String {
    let spread = loads::shape(row, setup)
        .map(|shape| format!("{} partitions, {} connections", shape.partitions, shape.connections));
    template
        .replace("{spread}", &spread.unwrap_or_default())
        .replace("{rate}", &loads::rate(setup).replace("MB/s", " MB/s"))
        .replace("{limit}", &setup.scale.device_limit_mb_per_s.to_string())
        .replace("{backlog}", &(setup.scale.backlog_bytes / 1e9).to_string())
        .replace("{idle}", &IDLE_CLUSTER_PARTITIONS.to_string())
}

/// A metric's label and factor. A metric that is not listed is its own label.
pub fn metric(name: &str) -> (&str, f64) {
    METRICS
        .iter()
        .find(|(metric, ..)| *metric == name)
        .map_or((name, 1.0), |(_, label, factor)| (label, *factor))
}

/// Whether more of a metric is better.
pub fn is_gain(metric: &str) -> bool {
    metric.ends_with("_per_s") || ["share_of_limit", "shards"].contains(&metric)
}
