//! The tables of `--transactions`.

use super::java::{MANY_PARTITIONS, MANY_PRODUCERS, ONE_PARTITION, ONE_PRODUCER};
use super::plain;
use crate::feature_page::{self, Section};
use crate::peers::Peer::{Baseline, Ringlog};
use crate::report::cell;
use crate::results::Results;

const RATE: &[(&str, &str)] = &[("per_s", "transactions/s")];
const LATENCY: &[(&str, &str)] = &[
    ("commit_p50_ms", "until the commit returns, p50, ms"),
    ("visible_p50_ms", "until the consumer has all records, p50, ms"),
    ("visible_p99_ms", "until the consumer has all records, p99, ms"),
    ("samples", "transactions per round"),
];
const CPU: &[(&str, &str)] = &[("large", "64 KiB requests, s/GB"), ("small", "one record per request, s/GB")];
const SECTIONS: [Section; 4] = [
    ("One producer", ONE_PRODUCER, RATE),
    ("100 producers", MANY_PRODUCERS, RATE),
    ("Committing in one partition", ONE_PARTITION, LATENCY),
    ("Committing in 100 partitions", MANY_PARTITIONS, LATENCY),
];

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let mut text = feature_page::sections(results, &SECTIONS);
    if let Some(baseline) = &results.baseline {
        let title = format!("Broker CPU of produce without transactions, against {baseline}");
        text += &feature_page::sections(results, &[(title.as_str(), plain::ROW, CPU)]);
        for (metric, _) in plain::LOADS {
            let ratio = results.ratio((plain::ROW, metric, Ringlog), (plain::ROW, metric, Baseline));
            text += &format!("\nRinglog / baseline, {metric} requests: {}\n", cell(ratio, 1.0));
        }
    }
    text
}
