//! HdrHistogram logs (V2): times in nanoseconds, interval by interval, which other tools read as well.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use hdrhistogram::serialization::interval_log::{IntervalLogWriter, IntervalLogWriterBuilder};
use hdrhistogram::serialization::{DeserializeError, Deserializer, V2DeflateSerializer};
use hdrhistogram::{AdditionError, Histogram};

use super::failure::Failure;
use ringlog_machine::base::escape;
use ringlog_platform::clock::wall_ms;

/// A log that is being written.
pub type Log<'a> = IntervalLogWriter<'a, 'a, Box<dyn Write>, V2DeflateSerializer>;

/// The start of the comment that describes a log's workload.
const WORKLOAD: &str = "Workload: ";

/// What went wrong with a log.
pub fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot write the HdrHistogram log: {error}"))
}

/// A new file for a log; without a name nothing is kept.
pub fn create(path: Option<&Path>) -> Result<Box<dyn Write>, Failure> {
    let Some(path) = path else { return Ok(Box::new(io::sink())) };
    let file = File::create(path).map_err(|error| failed(format!("{}: {error}", path.display())))?;
    Ok(Box::new(BufWriter::new(file)))
}

/// Begins a log; `what` says what it is of. Its intervals are told as the time since now.
pub fn begin<'a>(
    out: &'a mut Box<dyn Write>,
    serializer: &'a mut V2DeflateSerializer,
    what: &str,
) -> Result<Log<'a>, Failure> {
    let began = UNIX_EPOCH + Duration::from_millis(wall_ms().unsigned_abs());
    IntervalLogWriterBuilder::new()
        .add_comment(&format!("{what}; histograms in nanoseconds, interval maxima in milliseconds"))
        .with_start_time(began)
        .with_base_time(began)
        .with_max_value_divisor(1e6)
        .begin_log_with(out, serializer)
        .map_err(failed)
}

/// Describes the workload in a comment, which `ringlog latency plot` shows under its title.
pub fn write_workload(log: &mut Log<'_>, workload: &str) -> Result<(), Failure> {
    log.write_comment(&format!("{WORKLOAD}{}", escape::terminal(workload))).map_err(failed)
}

/// The description that [`write_workload`] wrote, if any.
pub fn read_workload(log: &[u8]) -> Option<String> {
    let mut comments = log.split(|byte| *byte == b'\n').map_while(|line| line.strip_prefix(b"#"));
    let workload = comments.find_map(|comment| comment.strip_prefix(WORKLOAD.as_bytes()))?;
    Some(String::from_utf8_lossy(workload).trim_end().to_owned())
}

/// An empty histogram of nanoseconds, three digits, from 100 ns.
pub fn new_histogram() -> Histogram<u64> {
    let mut histogram = Histogram::new_with_bounds(100, 3_600_000_000_000, 3).expect("the bounds are valid");
    histogram.auto(true);
    histogram
}

// The library's loops over buckets are generic. These functions compile them here, and not in the unoptimized caller.

/// Decodes one histogram of a log.
#[inline(never)]
pub fn decode(deserializer: &mut Deserializer, mut bytes: &[u8]) -> Result<Histogram<u64>, DeserializeError> {
    deserializer.deserialize(&mut bytes)
}

/// Adds `histogram` to `sum`.
#[inline(never)]
pub fn add(sum: &mut Histogram<u64>, histogram: &Histogram<u64>) -> Result<(), AdditionError> {
    sum.add(histogram)
}

/// The value at a quantile between 0 and 1.
#[inline(never)]
pub fn quantile(histogram: &Histogram<u64>, quantile: f64) -> u64 {
    histogram.value_at_quantile(quantile)
}
