//! What a broker tells, as lines of a HdrHistogram log. Their tags say what they are of:
//!
//! | tag | values |
//! |---|---|
//! | `Produce` | whole requests |
//! | `Produce/sync` | one of their stages, of those requests that spent time in it |
//! | `Produce/sync@p99` | what the requests around a quantile of the interval spent in it, on average: one value |
//! | `Produce/sync@latency` | request latencies, weighted by the stage: a count is nanoseconds spent in it |
//! | `(stalls)` | times in which a shard served nobody, if there were any |
//! | `(io)/flush/bytes` | a figure of a class of background I/O: one value, omitted if it is 0 |
//!
//! Percentiles of intervals cannot be combined into those of a run, but the `@latency` histograms can be added up. Their values
//! are the lower bounds of *bands*: the ranges of latency, up to 25 % wide, for which the broker sums the time in each stage.

use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::interval_log::Tag;

use ringlog_client::failure::Failure;
use ringlog_client::hdr::{self, new_histogram};
use ringlog_machine::base::latency::{Stage, TICK_NS};
use ringlog_server::telemetry::histogram::{bucket_of, range_of};
use ringlog_server::telemetry::io::{ClassReport, NO_CLASS};
use ringlog_server::telemetry::report::{ApiReport, Counts, Report};
use ringlog_server::telemetry::requests::ALIKE_BUCKETS;

/// The quantiles at which stages are told together, and their names.
const QUANTILES: [(f64, &str); 3] = [(0.5, "p50"), (0.99, "p99"), (0.999, "p99.9")];

/// The tag of times in which a shard served nobody.
pub const STALLS: &str = "(stalls)";

/// The tag suffix of request latencies weighted by the time in a stage.
pub const BY_LATENCY: &str = "@latency";

/// The tag prefix of background I/O. Older versions ignore these tags because of the slash.
pub const IO: &str = "(io)/";

/// The band that contains a request latency.
pub fn band_of(latency_ns: u64) -> usize {
    bucket_of(u32::try_from(latency_ns / TICK_NS).unwrap_or(u32::MAX)) / ALIKE_BUCKETS
}

/// Writes what happened in so many ms, which began so long after the log.
pub fn write(log: &mut hdr::Log<'_>, report: &Report, at_ms: u64, took_ms: u64) -> Result<(), Failure> {
    let (start, length) = (Duration::from_millis(at_ms), Duration::from_millis(took_ms));
    let mut line = |tag: &str, histogram: &Histogram<u64>| {
        let tag = Tag::new(tag).expect("names of APIs and stages have neither commas nor spaces");
        log.write_histogram(histogram, start, length, Some(tag)).map_err(hdr::failed)
    };
    for api in report.merged() {
        line(&api.api, &histogram_of(&api.total))?;
        for (stage, counts) in api.stages.iter().filter(|(_, counts)| counts.count() > 0) {
            line(&format!("{}/{stage}", api.api), &histogram_of(counts))?;
        }
        for stage in Stage::all() {
            let weighted = by_latency(&api, stage);
            if !weighted.is_empty() {
                line(&format!("{}/{}{BY_LATENCY}", api.api, stage.name()), &weighted)?;
            }
        }
        for (part, name) in QUANTILES {
            for (stage, us) in api.stages_at(part) {
                let mut one = new_histogram();
                one.saturating_record((us * 1e3) as u64);
                line(&format!("{}/{stage}@{name}", api.api), &one)?;
            }
        }
    }
    let mut stalls = new_histogram();
    report.stalls().for_each(|(_, stall)| stalls.saturating_record(stall.us * 1_000));
    if stalls.is_empty() { Ok(()) } else { line(STALLS, &stalls) }
}

/// Writes an interval's background I/O. The slow requests of [`NO_CLASS`] are written even if there were none, which
/// distinguishes an idle device from an older broker.
pub fn write_io(
    log: &mut hdr::Log<'_>,
    classes: &[ClassReport],
    at_ms: u64,
    took_ms: u64,
) -> Result<(), Failure> {
    let (start, length) = (Duration::from_millis(at_ms), Duration::from_millis(took_ms));
    for row in classes {
        let debt = (row.debt * 1e3).round() as u64;
        let figures = [
            ("bytes", row.bytes),
            ("busy", row.busy_ns),
            ("wait", row.wait_ns),
            ("debt", debt),
            ("slow", row.slow_requests),
        ];
        for (figure, value) in figures {
            if value > 0 || (row.class == NO_CLASS && figure == "slow") {
                let mut one = Histogram::<u64>::new(3).expect("the precision is valid");
                one.record(value).map_err(hdr::failed)?;
                let tag = format!("{IO}{}/{figure}", row.class);
                let tag = Tag::new(&tag).ok_or_else(|| hdr::failed(format!("invalid tag {tag:?}")))?;
                log.write_histogram(&one, start, length, Some(tag)).map_err(hdr::failed)?;
            }
        }
    }
    Ok(())
}

fn by_latency(api: &ApiReport, stage: Stage) -> Histogram<u64> {
    let mut histogram = new_histogram();
    for (band, sums) in &api.alike {
        if let Some(ticks) = sums.get(stage as usize).filter(|ticks| **ticks > 0) {
            let (lower_bound, _) = range_of(band * ALIKE_BUCKETS);
            histogram.saturating_record_n(u64::from(lower_bound) * TICK_NS, ticks * TICK_NS);
        }
    }
    histogram
}

fn histogram_of(counts: &Counts) -> Histogram<u64> {
    let mut histogram = new_histogram();
    for (bucket, count) in &counts.buckets {
        let (least, greatest) = range_of(*bucket);
        let middle = (u64::from(least) + u64::from(greatest)) / 2;
        histogram.saturating_record_n(middle * TICK_NS, *count);
    }
    histogram
}
