//! A fixed load for minutes, with consumers at the tail and retention deleting, sampled every second.
//!
//! Each peer's result is a file of its own, so rounds and sustained runs can be repeated independently.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use ringlog::clock::{monotonic_ns, sleep_until_ns};
use ringlog_tests::client::Client;
use serde::{Deserialize, Serialize};

use super::generator::{Load, Topic, number};
use super::peers::Peer;
use super::process::{seconds_since, wait_until};
use super::run::Setup;
use super::server::{Layout, Server};
use super::{Outcome, disk, warm};

/// A setting of every broker. With the default, retention would run once in five minutes.
pub const RETENTION_CHECK: &str = "log.retention.check.interval.ms=2000";
/// Records stay for longer than the kernel's 30 s before writeback, so that Kafka has to write them.
const RETAINED_SECONDS: u64 = 40;
/// Segments per partition within the retention limit.
const RETAINED_SEGMENTS: u64 = 5;
/// The least `segment.bytes`.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// A point of a time series: seconds since the start, and the value.
pub type Point = (f64, f64);

/// The result for one peer.
#[derive(Serialize, Deserialize)]
pub struct Sustained {
    pub peer: Peer,
    pub seconds: u64,
    pub rate_mb_per_s: u64,
    pub partitions: u64,
    /// Per partition.
    pub retention_bytes: u64,
    pub segment_bytes: u64,
    /// Metrics of the whole run.
    pub totals: Vec<(String, f64)>,
    pub consumed_mb_per_s: Vec<Point>,
    pub p50_ms: Vec<Point>,
    pub p99_ms: Vec<Point>,
    pub disk_mb_per_s: Vec<Point>,
    pub stored_gb: Vec<Point>,
}

/// The saved results.
pub fn load(out: &Path) -> Outcome<Vec<Sustained>> {
    let files = Peer::all().map(|peer| file(out, peer, "json")).filter(|file| file.exists());
    files.map(|file| Ok(serde_json::from_slice(&fs::read(file)?)?)).collect()
}

/// Runs the load on a broker of its own, and saves the result.
pub fn run(setup: &Setup, peer: Peer, is_interrupted: &dyn Fn() -> bool) -> Outcome<()> {
    let (args, scale) = (&setup.args, &setup.scale);
    let (seconds, rate_mb_per_s) = args.sustained.map_or((2, 10), |seconds| (seconds, args.sustained_rate));
    let partitions = 2 * scale.connections() as u64;
    let retention_bytes = rate_mb_per_s * 1_000_000 * (seconds / 4).min(RETAINED_SECONDS) / partitions;
    let mut result = Sustained {
        peer,
        seconds,
        rate_mb_per_s,
        partitions,
        retention_bytes: retention_bytes.max(2 * SEGMENT_BYTES_MIN),
        segment_bytes: (retention_bytes / RETAINED_SEGMENTS).clamp(SEGMENT_BYTES_MIN, 1 << 30),
        totals: Vec::new(),
        consumed_mb_per_s: Vec::new(),
        p50_ms: Vec::new(),
        p99_ms: Vec::new(),
        disk_mb_per_s: Vec::new(),
        stored_gb: Vec::new(),
    };
    // If this run fails, the report must not show an earlier one.
    let _ = fs::remove_file(file(&args.out, peer, "json"));
    let server = Server::start(setup, peer, Layout::Default)?;
    warm::up(&server, scale)?;
    server.await_idle()?;
    let topic = Topic::new(&server, "sustained");
    let retention = format!("retention.bytes={}", result.retention_bytes);
    topic.create(partitions as i32, &[&retention, &format!("segment.bytes={}", result.segment_bytes)])?;
    let log = file(&args.out, peer, "hlog");
    let options = format!(
        "e2e --connections {} --partitions {partitions} --rate {rate_mb_per_s}MB/s --duration {seconds}s --warmup {}ms",
        scale.connections(),
        scale.warmup_ms
    );
    let mut load = topic.spawn_logged(&options, &log)?;
    result.sample_disk(&mut load, &server.dir, is_interrupted)?;
    let report = load.finish()?;
    for metric in ["mb_per_s", "broker_cpu_s_per_gb", "p50_us", "p99_us", "p999_us", "max_us", "errors"] {
        result.totals.push((metric.to_owned(), number(&report, metric)?));
    }
    result.read_intervals(&fs::read(log)?, number(&report, "bytes")? / number(&report, "requests")?)?;
    let mut client = Client::connect(&server.bootstrap);
    wait_until("retention has deleted a segment", || Ok(client.log_start(&topic.name, 0) > 0))?;
    Ok(fs::write(file(&args.out, peer, "json"), serde_json::to_vec(&result)?)?)
}

impl Sustained {
    /// Samples the device's writes and the size of the data until the load ends.
    fn sample_disk(&mut self, load: &mut Load, dir: &Path, is_interrupted: &dyn Fn() -> bool) -> Outcome<()> {
        let began_ns = monotonic_ns();
        let mut last = (0.0, disk::written_bytes(dir));
        for second in 1..=self.seconds {
            sleep_until_ns(began_ns + second * 1_000_000_000);
            if is_interrupted() {
                return Err("interrupted".into());
            }
            let (at, written) = (seconds_since(began_ns), disk::written_bytes(dir));
            if let Some((before, after)) = last.1.zip(written) {
                self.disk_mb_per_s.push((at, (after - before) as f64 / 1e6 / (at - last.0)));
            }
            self.stored_gb.push((at, disk::used_bytes(dir) as f64 / 1e9));
            last = (at, written);
            if !load.is_running()? {
                break;
            }
        }
        Ok(())
    }

    /// Reads the generator's log. Each interval holds the latencies of the batches that were consumed in it.
    fn read_intervals(&mut self, log: &[u8], batch_bytes: f64) -> Outcome<()> {
        for entry in IntervalLogIterator::new(log) {
            let LogEntry::Interval(interval) = entry.map_err(|error| format!("{error:?}"))? else { continue };
            let length = interval.duration().as_secs_f64();
            let end = interval.start_timestamp().as_secs_f64() + length;
            // What follows is the wait for the last responses.
            if end > self.seconds as f64 {
                break;
            }
            let encoded = STANDARD.decode(interval.encoded_histogram())?;
            let latency: Histogram<u64> = Deserializer::new().deserialize(&mut &encoded[..])?;
            self.consumed_mb_per_s.push((end, latency.len() as f64 * batch_bytes / 1e6 / length));
            if !latency.is_empty() {
                self.p50_ms.push((end, latency.value_at_quantile(0.5) as f64 / 1e6));
                self.p99_ms.push((end, latency.value_at_quantile(0.99) as f64 / 1e6));
            }
        }
        Ok(())
    }
}

fn file(out: &Path, peer: Peer, extension: &str) -> PathBuf {
    out.join(format!("sustained-{}.{extension}", peer.name().to_lowercase()))
}
