//! Reads an HdrHistogram log into the figures that a plot shows. The tags are described in `record.rs`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{
    IntervalLogHistogram, IntervalLogIterator, LogEntry, LogIteratorError,
};

use crate::latency::record::{BY_LATENCY, IO, STALLS, band_of};
use ringlog_client::hdr::{self, new_histogram};
use ringlog_machine::base::latency::Stage;
use ringlog_server::telemetry::io::ClassReport;

/// The percentiles that are marked on the curve and broken down by stage, with the samples that each needs.
const PERCENTILES: [(&str, f64, u64); 4] =
    [("p50", 0.5, 2), ("p90", 0.9, 10), ("p99", 0.99, 100), ("p99.9", 0.999, 1_000)];

const NO_REQUESTS: &str = "the log contains no requests; record it while the broker is under load";

/// The requests of one API in one log.
pub struct Run {
    /// The name in the legend.
    pub name: String,
    /// `None` in a log of `ringlog bench`.
    pub api: Option<String>,
    /// The log's description of its workload.
    pub workload: Option<String>,
    /// All requests, in nanoseconds.
    pub latency: Histogram<u64>,
    /// From the start of the first interval to the end of the last one.
    pub seconds: f64,
    /// Those of [`PERCENTILES`] for which there are enough samples.
    pub percentiles: Vec<Percentile>,
    /// The intervals that have requests.
    pub intervals: Vec<Interval>,
    /// The intervals that have stalls.
    pub stalls: Vec<Interval>,
    /// Empty in a log of `ringlog bench` or of an older broker.
    pub io: Vec<IoInterval>,
    /// A broker's log with stages only at each interval's percentiles. These cannot be combined into those of the run.
    pub is_old_format: bool,
}

/// A percentile of a whole run.
pub struct Percentile {
    pub name: &'static str,
    pub quantile: f64,
    pub ns: u64,
    /// Nanoseconds per stage, which add up to `ns`. Empty if the log has no stages.
    pub stages: Vec<(Stage, f64)>,
}

/// One interval of a log.
pub struct Interval {
    /// Seconds since the start of the log.
    pub end_s: f64,
    pub p50_ns: u64,
    pub p99_ns: u64,
    pub max_ns: u64,
}

/// The background I/O of one interval.
pub struct IoInterval {
    pub start_s: f64,
    pub end_s: f64,
    pub classes: Vec<ClassReport>,
}

impl IoInterval {
    pub fn class(&self, name: &str) -> Option<&ClassReport> {
        self.classes.iter().find(|row| row.class == name)
    }
}

/// The lines of a log by tag. They stay encoded until needed, since a decoded histogram takes about 200 KB.
type Lines<'a> = BTreeMap<&'a str, Vec<IntervalLogHistogram<'a>>>;

/// Reads the requests of `api`, or of the API with the most requests.
pub fn run(name: String, log: &[u8], api: Option<&str>) -> Result<Run, String> {
    let lines = parse(log)?;
    let tag = choose_api(&lines, api)?;
    let (latency, intervals) = merge(&lines, tag)?;
    if latency.is_empty() {
        return Err(NO_REQUESTS.to_owned());
    }
    let mut stages = Vec::new();
    for stage in Stage::all().filter(|stage| stage.is_latency()) {
        stages.push((stage, merge(&lines, &format!("{tag}/{}{BY_LATENCY}", stage.name()))?.0));
    }
    let percentile = |(name, quantile, _): (&'static str, f64, u64)| {
        let ns = latency.value_at_quantile(quantile);
        Percentile { name, quantile, ns, stages: breakdown(&stages, ns) }
    };
    let supported = PERCENTILES.into_iter().filter(|(.., samples)| latency.len() >= *samples);
    let percentiles = supported.map(percentile).collect();
    let start_s = lines[tag][0].start_timestamp().as_secs_f64();
    let end_s = intervals.iter().map(|interval| interval.end_s).fold(0.0, f64::max);
    let has_tag = |suffix: &str| lines.keys().any(|tag| tag.ends_with(suffix));
    Ok(Run {
        name,
        api: (!tag.is_empty()).then(|| tag.to_owned()),
        workload: hdr::read_workload(log),
        latency,
        seconds: (end_s - start_s).max(1e-3),
        percentiles,
        intervals,
        stalls: merge(&lines, STALLS)?.1,
        io: io_intervals(&lines)?,
        is_old_format: has_tag("@p50") && !has_tag(BY_LATENCY),
    })
}

/// Divides a latency among the stages as the requests of its band divided their time, over the whole run.
fn breakdown(stages: &[(Stage, Histogram<u64>)], latency_ns: u64) -> Vec<(Stage, f64)> {
    let band = band_of(latency_ns);
    let in_band = |by_latency: &Histogram<u64>| -> f64 {
        let values = by_latency.iter_recorded().filter(|value| band_of(value.value_iterated_to()) == band);
        values.map(|value| value.count_at_value() as f64).sum()
    };
    let spent = stages.iter().map(|(stage, by_latency)| (*stage, in_band(by_latency)));
    let spent: Vec<(Stage, f64)> = spent.filter(|(_, ns)| *ns > 0.0).collect();
    let total: f64 = spent.iter().map(|(_, ns)| ns).sum();
    spent.into_iter().map(|(stage, ns)| (stage, ns / total * latency_ns as f64)).collect()
}

fn choose_api<'a>(lines: &Lines<'a>, wanted: Option<&str>) -> Result<&'a str, String> {
    let apis: Vec<&str> = lines.keys().copied().filter(|tag| !tag.contains('/') && *tag != STALLS).collect();
    if apis.is_empty() {
        return Err(NO_REQUESTS.to_owned());
    }
    // A log of `ringlog bench` has no tags, and can be compared with any API.
    if let Some(wanted) = wanted.filter(|_| !lines.contains_key("")) {
        let unknown =
            || format!("the log has no {wanted} requests; set --api to one of: {}", apis.join(", "));
        return apis.iter().copied().find(|api| *api == wanted).ok_or_else(unknown);
    }
    let mut busiest = (0, apis[0]);
    for api in apis {
        busiest = busiest.max((merge(lines, api)?.0.len(), api));
    }
    Ok(busiest.1)
}

/// The sum of the histograms with a tag, and a summary of each one that is not empty.
fn merge(lines: &Lines<'_>, tag: &str) -> Result<(Histogram<u64>, Vec<Interval>), String> {
    let (mut sum, mut intervals, mut deserializer) = (new_histogram(), Vec::new(), Deserializer::new());
    for line in lines.get(tag).into_iter().flatten() {
        let histogram = decode(&mut deserializer, line)?;
        hdr::add(&mut sum, &histogram).map_err(|error| damaged(line, &error))?;
        if !histogram.is_empty() {
            let [p50_ns, p99_ns] = [0.5, 0.99].map(|quantile| hdr::quantile(&histogram, quantile));
            intervals.push(Interval { end_s: end_of(line), p50_ns, p99_ns, max_ns: histogram.max() });
        }
    }
    Ok((sum, intervals))
}

fn io_intervals(lines: &Lines<'_>) -> Result<Vec<IoInterval>, String> {
    let (mut intervals, mut deserializer) = (BTreeMap::new(), Deserializer::new());
    for (tag, lines) in lines {
        let Some((class, figure)) = tag.strip_prefix(IO).and_then(|rest| rest.split_once('/')) else {
            continue;
        };
        for line in lines {
            let start = line.start_timestamp();
            let empty = IoInterval { start_s: start.as_secs_f64(), end_s: end_of(line), classes: Vec::new() };
            let interval = intervals.entry((start, line.duration())).or_insert(empty);
            if interval.class(class).is_none() {
                interval.classes.push(ClassReport { class: class.to_owned(), ..ClassReport::default() });
            }
            // The tags are sorted, so those of a class are adjacent.
            let row = interval.classes.last_mut().expect("the class has a row");
            let value = decode(&mut deserializer, line)?.max();
            match figure {
                "bytes" => row.bytes = value,
                "busy" => row.busy_ns = value,
                "wait" => row.wait_ns = value,
                "debt" => row.debt = value as f64 / 1e3,
                "slow" => row.slow_requests = value,
                _ => {}
            }
        }
    }
    Ok(intervals.into_values().collect())
}

/// The end of a line's interval, in seconds since the start of the log.
fn end_of(line: &IntervalLogHistogram<'_>) -> f64 {
    line.start_timestamp().as_secs_f64() + line.duration().as_secs_f64()
}

fn decode(
    deserializer: &mut Deserializer,
    line: &IntervalLogHistogram<'_>,
) -> Result<Histogram<u64>, String> {
    let encoded = STANDARD.decode(line.encoded_histogram()).map_err(|error| damaged(line, &error))?;
    hdr::decode(deserializer, &encoded).map_err(|error| damaged(line, &error))
}

fn damaged(line: &IntervalLogHistogram<'_>, error: &dyn std::fmt::Display) -> String {
    format!("the histogram at {:.3} s is damaged: {error}", end_of(line))
}

fn parse(log: &[u8]) -> Result<Lines<'_>, String> {
    let mut lines = Lines::new();
    for entry in IntervalLogIterator::new(log) {
        let entry = entry.map_err(|LogIteratorError::ParseError { offset }| {
            let line = 1 + log[..offset].iter().filter(|byte| **byte == b'\n').count();
            format!(
                "line {line} is incomplete or not in HdrHistogram log format; use a file written by \
                 `ringlog latency --record` or `ringlog bench --hdr`"
            )
        })?;
        if let LogEntry::Interval(line) = entry {
            lines.entry(line.tag().map_or("", |tag| tag.as_str())).or_default().push(line);
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use hdrhistogram::serialization::V2DeflateSerializer;

    use super::*;
    use crate::latency::plot::draw;
    use crate::latency::record;
    use ringlog_machine::base::latency::Trace;
    use ringlog_server::telemetry::report::Report;
    use ringlog_server::telemetry::requests::RequestTimes;

    /// A count of requests, and the microseconds that each spent in each stage.
    type Requests<'a> = (u64, &'a [(Stage, u64)]);

    const FAST: &[(Stage, u64)] = &[(Stage::Append, 100), (Stage::Sync, 400)];
    const SLOW_SYNC: &[(Stage, u64)] = &[(Stage::Append, 100), (Stage::Sync, 7_900)];
    const STALLED: &[(Stage, u64)] = &[(Stage::Queue, 60_000), (Stage::Sync, 7_000)];

    /// The log that `ringlog latency --record` writes for these intervals of one second.
    fn recording(intervals: &[&[Requests<'_>]]) -> String {
        recording_with_io(intervals, &[])
    }

    fn recording_with_io(intervals: &[&[Requests<'_>]], io: &[ClassReport]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (mut out, mut serializer) = (hdr::create(Some(file.path())).unwrap(), V2DeflateSerializer::new());
        let mut log = hdr::begin(&mut out, &mut serializer, "test").unwrap();
        let (times, mut before) = (RequestTimes::default(), Report::default());
        for (second, requests) in (0..).zip(intervals) {
            for (count, stages) in *requests {
                let (mut trace, mut now_ns) = (Trace::new(0), 0);
                for (stage, us) in *stages {
                    now_ns += us * 1_000;
                    trace.mark(*stage, now_ns);
                }
                (0..*count).for_each(|_| times.record(0, &trace));
            }
            let executors = vec![times.report("shard 0".into(), |_| "Produce")];
            let now = Report { node_id: 1, uptime_ms: (second + 1) * 1_000, executors };
            record::write(&mut log, &now.since(&before), second * 1_000, 1_000).unwrap();
            record::write_io(&mut log, io, second * 1_000, 1_000).unwrap();
            before = now;
        }
        drop(log);
        drop(out);
        std::fs::read_to_string(file.path()).unwrap()
    }

    /// Six intervals, of which one has a stall. The mean of their p99.9 is 18 ms, but the run's p99.9 is 67 ms.
    fn rare_stall() -> String {
        let calm: &[Requests<'_>] = &[(980, FAST), (20, SLOW_SYNC)];
        recording(&[calm, calm, &[(970, FAST), (30, STALLED)], calm, calm, calm])
    }

    fn read(log: &str) -> Run {
        run("run".into(), log.as_bytes(), None).unwrap()
    }

    fn svg(run: Run) -> String {
        draw::plot(1200, None, &[run]).svg()
    }

    #[track_caller]
    fn assert_stages(percentile: &Percentile, expected: &[(Stage, u64)]) {
        let found = &percentile.stages;
        let sum: f64 = found.iter().map(|(_, ns)| ns).sum();
        assert!((sum - percentile.ns as f64).abs() < 1.0, "{found:?} add up to {}", percentile.ns);
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for ((stage, ns), (expected, us)) in found.iter().zip(expected) {
            assert!(*stage == *expected && (ns / 1e3 / *us as f64 - 1.0).abs() < 0.02, "{found:?}");
        }
    }

    #[test]
    fn stages_are_those_of_the_requests_at_the_percentile_of_the_whole_run() {
        let run = read(&rare_stall());
        assert_eq!(run.percentiles.len(), 4);
        for (percentile, expected) in run.percentiles.iter().zip([FAST, FAST, SLOW_SYNC, STALLED]) {
            assert_stages(percentile, expected);
        }
        let svg = svg(run);
        assert_eq!(svg.matches("\n66.6 ms\n").count(), 2, "p99.9 on the curve and at its bar: {svg}");
        assert!(svg.contains("Produce latency at 1000 requests/s") && svg.contains("queue 59.6 ms"), "{svg}");
    }

    #[test]
    fn intervals_are_weighted_by_their_requests() {
        let run = read(&recording(&[&[(900, &[(Stage::Sync, 1_000)])], &[(100, &[(Stage::Log, 1_000)])]]));
        assert_stages(&run.percentiles[0], &[(Stage::Log, 100), (Stage::Sync, 900)]);
    }

    #[test]
    fn requested_waits_and_percentiles_without_enough_samples_are_left_out() {
        let run = read(&recording(&[&[(99, &[(Stage::Wait, 500_000), (Stage::Read, 200)])]]));
        assert_eq!(run.percentiles.iter().map(|at| at.name).collect::<Vec<_>>(), ["p50", "p90"]);
        assert_stages(&run.percentiles[1], &[(Stage::Read, 200)]);
    }

    #[test]
    fn an_older_log_is_plotted_without_stages() {
        let log: String =
            rare_stall().split_inclusive('\n').filter(|line| !line.contains(BY_LATENCY)).collect();
        assert!(log.contains("Tag=Produce/sync@p99.9,"), "the tags of older versions are still written");
        let svg = svg(read(&log));
        assert!(
            svg.contains("66.6 ms") && svg.contains("no stage breakdown") && !svg.contains("sync"),
            "{svg}"
        );
    }

    #[test]
    fn background_io_is_plotted_with_its_totals() {
        let class = |name: &str| ClassReport { class: name.into(), ..ClassReport::default() };
        let deletion = ClassReport {
            bytes: 3_000_000,
            busy_ns: 200_000_000,
            wait_ns: 700_000_000,
            debt: 0.25,
            slow_requests: 1,
            ..class("deletion")
        };
        let io = [class("flush"), deletion, class("none")];
        let drawn = svg(read(&recording_with_io(&[&[(9, FAST)], &[]], &io)));
        let totals = "6.0 MB, 400 ms at the device, waited 1.4 s, debt up to 25%, 2 slow requests";
        assert!(drawn.contains(totals) && drawn.contains("\nnone\n") && !drawn.contains("flush"), "{drawn}");
        assert!(!svg(read(&rare_stall())).contains("Background"), "an older broker reports no classes");
    }

    #[test]
    fn a_single_request_is_plotted() {
        assert!(svg(read(&recording(&[&[(1, FAST)]]))).contains("<circle"));
    }

    #[test]
    fn errors_name_the_cause() {
        let error = |log: &str| run(String::new(), log.as_bytes(), None).err().unwrap();
        assert!(
            error("#comment\ntext\n").starts_with("line 2 is incomplete or not in HdrHistogram log format")
        );
        assert!(error("0.000,1.000,1.000,AAAA\n").starts_with("the histogram at 1.000 s is damaged"));
        assert!(error("").starts_with("the log contains no requests"));
    }
}
