//! A load that runs while the driver does other things, and its latencies second by second.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use ringlog_platform::clock::{monotonic_ns, sleep_until_ns};
use serde_json::Value;

use super::Outcome;
use super::generator::{Load, Topic, without_errors};
use super::process::poll_until;
use super::results::shown;

/// The generator sends its first request this long after it has created its log.
const GENERATOR_DELAY_S: f64 = 0.02;

/// The responses of about one second.
pub struct Interval {
    /// Seconds since the measurement began.
    pub span: Range<f64>,
    /// In nanoseconds.
    pub latencies: Histogram<u64>,
}

/// A running `ringlog bench` that logs its latencies.
pub struct Recording {
    load: Load,
    log: PathBuf,
}

impl Recording {
    /// Returns when the warm-up ends and the measurement begins.
    pub fn start(topic: &Topic, options: &str, warmup_s: f64, seconds: f64) -> Outcome<Recording> {
        let log = topic.server.dir.join("recording.hlog");
        let mut load = topic.spawn_logged(&format!("{options} {}", timing(warmup_s, seconds)), &log)?;
        poll_until("the load runs", Duration::from_millis(5), || Ok(log.exists() || !load.is_running()?))?;
        sleep_until_ns(monotonic_ns() + ((GENERATOR_DELAY_S + warmup_s) * 1e9) as u64);
        Ok(Recording { load, log })
    }

    /// Waits for the end of the load. Returns the generator's report and the intervals.
    pub fn finish(self) -> Outcome<(Value, Vec<Interval>)> {
        let (report, intervals) = (without_errors(self.load.finish()?)?, read(&self.log)?);
        fs::remove_file(&self.log)?;
        Ok((report, intervals))
    }

    /// Ends the load now.
    pub fn stop(mut self) -> Outcome<Vec<Interval>> {
        self.load.interrupt()?;
        Ok(self.finish()?.1)
    }
}

/// The generator's options for a warm-up and a measurement.
pub fn timing(warmup_s: f64, seconds: f64) -> String {
    format!("--warmup {:.0}ms --duration {:.0}ms", warmup_s * 1e3, seconds * 1e3)
}

/// Reads an HdrHistogram log.
pub fn read(log: &Path) -> Outcome<Vec<Interval>> {
    let mut intervals = Vec::new();
    for entry in IntervalLogIterator::new(&fs::read(log)?) {
        let entry = entry.map_err(|error| format!("invalid latency log: {error:?}"))?;
        let LogEntry::Interval(interval) = entry else { continue };
        let start = interval.start_timestamp().as_secs_f64();
        let encoded = STANDARD.decode(interval.encoded_histogram())?;
        let latencies = Deserializer::new().deserialize(&mut &encoded[..])?;
        intervals.push(Interval { span: start..start + interval.duration().as_secs_f64(), latencies });
    }
    Ok(intervals)
}

pub fn merge<'a>(intervals: impl IntoIterator<Item = &'a Interval>) -> Outcome<Histogram<u64>> {
    let mut all = Histogram::new(3)?;
    intervals.into_iter().try_for_each(|interval| all.add(&interval.latencies))?;
    Ok(all)
}

/// NaN without any response.
pub fn quantile_ms(latencies: &Histogram<u64>, quantile: f64) -> f64 {
    if latencies.is_empty() { f64::NAN } else { latencies.value_at_quantile(quantile) as f64 / 1e6 }
}

/// Prints each interval's p99, in brackets if the interval is not counted.
pub fn print_p99(label: &str, intervals: &[Interval], is_counted: impl Fn(&Interval) -> bool) {
    let cell = |interval: &Interval| {
        let p99 = shown(quantile_ms(&interval.latencies, 0.99));
        if is_counted(interval) { p99 } else { format!("({p99})") }
    };
    let long = intervals.iter().filter(|interval| interval.span.end - interval.span.start > 0.1);
    println!("  {label}, p99 per second, ms: {}", long.map(cell).collect::<Vec<_>>().join(" "));
}
