//! `--readme`: the rows of the README's table, and the host's preparation for them. It needs root.
//!
//! The steps belong to other suites. Kafka starts once for each [`Site`](crate::steps::Site), so that its JVMs stay
//! warm, and a step warms up once for all its rounds.

use std::path::Path;

use ringlog_tests::drive::disk::reserve_memory;
use ringlog_tests::small_disk::SmallDisk;

use crate::failover::LEADER_KILLED;
use crate::peers::Peer::{Kafka, Ringlog};
use crate::report::{cell, markdown};
use crate::results::{Results, Spread};
use crate::steps::{self, Site};
use crate::{Args, Outcome, disk, labels, manual};

/// The length of a round of a continuous load.
pub const ROUND_SECONDS: f64 = 8.0;
const IMAGE_BYTES: u64 = 20 << 30;
const SMOKE_TEST_IMAGE_BYTES: u64 = 1 << 30;
/// The memory that stays available. It holds Ringlog's largest default caches on a host with 24 GiB, but not Kafka's
/// heap and the retained records of a steady load.
const AVAILABLE_BYTES: f64 = 10e9;
const RESERVED_BYTES_MAX: f64 = 24e9;

/// A step, its title, and its metrics with their labels.
type Load = (&'static str, &'static str, &'static [(&'static str, &'static str)]);

const THROUGHPUT: (&str, &str) = ("mb_per_s", "throughput, MB/s");
const LOADS: &[Load] = &[
    ("saturated", "One broker, saturated", &[THROUGHPUT, ("broker_cpu_s_per_gb", "CPU, s/GB")]),
    ("fixed-rate", "One broker at 150 MB/s", &[("p50_us", "produce p50, ms"), ("p99_us", "produce p99, ms")]),
    (
        "first-second",
        "A new broker at 150 MB/s, 100 partitions",
        &[("start_p99_ms", "worst p99 of 10 s, ms")],
    ),
    ("produce-one-record", "One record per request, pipelined", &[("requests_per_s", "requests/s")]),
    ("produce-one-in-flight", "One record at a time", &[("p50_us", "produce p50, ms")]),
    ("consume-backlog", "Reading a backlog again", &[THROUGHPUT]),
    ("java", "Modelled drive of 125 MB/s: 100 partitions, Java's defaults", &[THROUGHPUT]),
    (
        "backlog",
        "Modelled drive of 125 MB/s: a consumer catches up beside producers of 45 MB/s",
        &[("backlog_mb_per_s", "read from the drive, MB/s"), ("p99_ms", "produce p99, ms")],
    ),
    ("replicated", "Three replicas on modelled drives of 40 MB/s", &[THROUGHPUT]),
    (
        "tailing",
        "Three brokers on modelled drives, small batches",
        &[("p50_us", "end-to-end p50, ms"), ("p99_us", "end-to-end p99, ms")],
    ),
    ("kill", "`kill -9` of the leader", &[(LEADER_KILLED, "producer pause, ms")]),
];

/// Reserves memory, and unless there is a `--data-dir`, returns a disk for the brokers' data.
///
/// A virtual machine is slow to provide new pages and to discard. With most memory reserved, Kafka's page cache is
/// full and reuses its pages, as on a broker in use. The modelled drives store their data in that reserve.
pub fn prepare(args: &Args) -> Outcome<Option<SmallDisk>> {
    let uses_disk = steps::selected(steps::README, &args.only)?.iter().any(|step| step.site == Site::Disk);
    let create = |parent: &Path| {
        disk::written_drive(parent, if args.quick { SMOKE_TEST_IMAGE_BYTES } else { IMAGE_BYTES })
    };
    let disk = (uses_disk && args.data_dir.is_none()).then(|| create(&args.out)).transpose()?;
    if !args.quick {
        let spare_bytes = manual::memory_bytes("MemAvailable")? - AVAILABLE_BYTES;
        reserve_memory(spare_bytes.clamp(0.0, RESERVED_BYTES_MAX) as usize);
    }
    Ok(disk)
}

/// The medians, for the README. Empty without results.
pub fn summary(results: &Results) -> String {
    let median = |spread: Option<Spread>, factor: f64| {
        spread.map_or("–".to_owned(), |spread| rounded(spread.median * factor))
    };
    table(results, median)
}

/// The same rows with their ranges.
pub fn ranges(results: &Results) -> String {
    table(results, cell)
}

fn table(results: &Results, cell: impl Fn(Option<Spread>, f64) -> String) -> String {
    let mut table = vec![["Load", "Measure", "Ringlog", "Kafka"].map(str::to_owned).to_vec()];
    for (row, title, metrics) in LOADS.iter().filter(|(row, ..)| !results.peers(row).is_empty()) {
        let mut title = (*title).to_owned();
        for (metric, label) in *metrics {
            let [ringlog, kafka] = [Ringlog, Kafka]
                .map(|peer| cell(results.spread((row, metric, peer)), labels::metric(metric).1));
            table.push(vec![std::mem::take(&mut title), (*label).to_owned(), ringlog, kafka]);
        }
    }
    markdown(&table)
}

/// Two significant digits below 100 and three above, with a comma before the thousands.
fn rounded(value: f64) -> String {
    let unit = 10f64.powi((value.log10().floor() as i32 - 2).max(0));
    match ((value / unit).round() * unit) as u64 {
        whole @ 1000.. => format!("{},{:03}", whole / 1000, whole % 1000),
        _ if value >= 9.95 => format!("{value:.0}"),
        _ if value >= 0.995 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}
