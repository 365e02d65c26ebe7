//! The table of `--steady`, and its picture.

use crate::labels;
use crate::peers::Peer::{self, Bare, Baseline, Disk, Kafka, Ringlog};
use crate::plot::{BLUE, GREY, ORANGE, Panel, Picture};
use crate::report::{cell, markdown};
use crate::results::{Results, Second};
use Reference::{Other, Own};

/// What a figure of Ringlog is divided by.
#[derive(Clone, Copy)]
enum Reference {
    /// The same figure of another peer.
    Other(Peer),
    /// Another metric of the step, and its name.
    Own(&'static str, &'static str),
}

const CPU: &str = "broker_cpu_s_per_gb";
const KAFKA: &[Reference] = &[Other(Kafka)];
const STEADY_P99: &str = "steady_p99_ms";
const AGAINST_STEADY: &[Reference] = &[Own(STEADY_P99, "the steady p99"), Other(Kafka)];

/// Step, metric, title and references.
const ROWS: &[(&str, &str, &str, &[Reference])] = &[
    ("saturated", "mb_per_s", "saturated, 64 KiB requests: MB/s", &[Other(Kafka), Other(Bare)]),
    ("saturated", CPU, "saturated, 64 KiB requests: CPU, s/GB", &[Other(Kafka), Other(Bare)]),
    ("fixed-rate", "p50_us", "at 150 MB/s: p50, ms", &[Other(Kafka), Other(Bare)]),
    (
        "fixed-rate",
        "p99_us",
        "at 150 MB/s: p99, ms",
        &[Other(Kafka), Other(Bare), Own("p50_us", "Ringlog's p50")],
    ),
    ("first-second", STEADY_P99, "100 partitions at 150 MB/s: steady p99, ms", &[Other(Kafka), Other(Bare)]),
    (
        "first-second",
        "start_p99_ms",
        "100 partitions at 150 MB/s: worst p99 of 10 s from the first second, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second",
        "burst_p99_ms",
        "100 partitions at 150 MB/s: worst p99 of 10 s after a burst, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second",
        "reshaped_p99_ms",
        "100 partitions at 150 MB/s: worst p99 of 10 s with another shape, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second",
        "restart_p99_ms",
        "100 partitions at 150 MB/s: worst p99 of 10 s after a restart, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second-replicated",
        STEADY_P99,
        "three replicas at 50 MB/s: steady p99, ms",
        &[Other(Kafka), Other(Bare)],
    ),
    (
        "first-second-replicated",
        "start_p99_ms",
        "three replicas at 50 MB/s: worst p99 of 10 s from the first second, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second-replicated",
        "burst_p99_ms",
        "three replicas at 50 MB/s: worst p99 of 10 s after a burst, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second-replicated",
        "reshaped_p99_ms",
        "three replicas at 50 MB/s: worst p99 of 10 s with another shape, ms",
        AGAINST_STEADY,
    ),
    (
        "first-second-replicated",
        "restart_p99_ms",
        "three replicas at 50 MB/s: worst p99 of 10 s after a restart, ms",
        AGAINST_STEADY,
    ),
    ("large", "mb_per_s", "saturated, 900 KiB requests: MB/s", &[Other(Disk), Other(Bare)]),
    ("clients", "java_mb_per_s", "Java producer, three replicas: MB/s", KAFKA),
    ("clients", "java_cpu_s_per_gb", "Java producer, three replicas: CPU, s/GB", KAFKA),
    ("clients", "librdkafka_mb_per_s", "librdkafka, three replicas: MB/s", KAFKA),
    ("clients", "librdkafka_cpu_s_per_gb", "librdkafka, three replicas: CPU, s/GB", KAFKA),
    (
        "partitions",
        "many_cpu_s_per_gb",
        "10,000 active partitions: CPU, s/GB",
        &[Own("few_cpu_s_per_gb", "4 partitions")],
    ),
    ("tls", "added_s_per_gb", "CPU that TLS adds, s/GB", &[Own("cipher_s_per_gb", "the cipher")]),
    ("eight-producers", "mb_per_s", "8 producers, one 250 KiB request each: MB/s", &[]),
    ("one-record", "p50_us", "one record in flight: p50, ms", &[Other(Bare)]),
];

/// Empty without results.
pub fn table(results: &Results) -> String {
    let mut table = vec![
        ["Load and measure", "Ringlog", "Reference", "Result of the reference", "Ringlog / reference"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for &(step, metric, title, references) in ROWS {
        for (row, title) in results.labelled(&[(step, title)]) {
            let (ours, factor) = ((row.as_str(), metric, Ringlog), labels::metric(metric).1);
            let Some(figure) = results.spread(ours) else { continue };
            let compare = |reference: &Reference| {
                let (other, name) = match *reference {
                    Other(peer) => ((row.as_str(), metric, peer), peer.name()),
                    Own(metric, name) => ((row.as_str(), metric, Ringlog), name),
                };
                Some([
                    name.to_owned(),
                    results.spread(other)?.cell(factor),
                    cell(results.ratio(ours, other), 1.0),
                ])
            };
            let mut comparisons: Vec<_> =
                references.iter().chain(&[Other(Baseline)]).filter_map(compare).collect();
            comparisons.resize(comparisons.len().max(1), Default::default());
            let mut head = [title, figure.cell(factor)];
            for comparison in comparisons {
                table.push(std::mem::take(&mut head).into_iter().chain(comparison).collect());
            }
        }
    }
    markdown(&table)
}

pub fn picture(results: &Results) -> Option<Picture> {
    let peers = [(Ringlog, BLUE), (Kafka, ORANGE), (Bare, GREY)];
    let panel = |title, row: &str, is_logarithmic, value: fn(&Second) -> Option<f64>| {
        let series = results.series.get(row)?;
        let lines = peers.iter().filter_map(|(peer, colour)| {
            let points = series.get(peer)?.iter().filter_map(|second| Some((second.end_s, value(second)?)));
            Some((*colour, points.collect()))
        });
        Some(Panel { title, is_logarithmic, lines: lines.collect() })
    };
    let panels = [
        panel("Saturated: MB/s", "saturated", false, |second| Some(second.mb_per_s)),
        panel("At 150 MB/s: p99 of each second, ms", "fixed-rate", true, |second| second.p99_ms),
        panel("At 150 MB/s: p50 of each second, ms", "fixed-rate", true, |second| second.p50_ms),
    ];
    let panels: Vec<Panel> = panels.into_iter().flatten().collect();
    let measured = peers.iter().filter(|(peer, _)| results.series.values().any(|row| row.contains_key(peer)));
    let legend: Vec<_> = measured.map(|(peer, colour)| (peer.name(), *colour)).collect();
    (!panels.is_empty()).then(|| {
        Picture::panels(
            "64 KiB produce requests while retention deletes, all rounds in sequence",
            &legend,
            &panels,
        )
    })
}
