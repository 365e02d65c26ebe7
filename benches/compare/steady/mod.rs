//! The steps of `--steady`: throughput, CPU and latency while retention deletes as much as is written.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the loads of `ringlog bench` |
//! | `clients` | Java's and librdkafka's producers on three brokers |
//! | `costs` | many partitions, TLS, and one record in flight |
//! | `first_second` | p99 from a broker's first second, after a burst and after a restart |
//! | `page` | the tables and the picture |

pub mod clients;
pub mod costs;
pub mod first_second;
pub mod page;

use std::time::Duration;

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ringlog_tests::client::Client;
use ringlog_tests::requests;

use crate::generator::{Topic, number};
use crate::peers::Peer;
use crate::probe::Probe;
use crate::process::{PATIENCE, memory_mib, poll_until};
use crate::results::{Second, shown};
use crate::run::Turn;
use crate::scale::SEGMENT_BYTES_MIN;
use crate::server::{Layout, Server};
use crate::timeline::{Interval, Recording, print_p99, quantile_ms, timing};
use crate::{Outcome, disk, kafka};

/// From retention's first deletion to the measurement, and the length of that.
const SETTLE_SECONDS: f64 = 30.0;
const MEASURED_SECONDS: f64 = 30.0;
/// The unmeasured start of each later round on the same topic.
const NEXT_ROUND_SECONDS: f64 = 0.5;
const DISK_SECONDS: f64 = 5.0;
/// At the fixed rate, records stay for longer than the kernel's 30 s before writeback, so that Kafka has to write them.
const RETAINED_BYTES: f64 = 6e9;
const RETAINED_SEGMENTS: u64 = 5;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

const SATURATING: &str = "--batch-bytes 64KiB --connections 4 --in-flight 5";

/// Runs a step on a new broker, once the machine is quiet.
pub fn on_new_broker(turn: &mut Turn, run: fn(&mut Turn, &mut Server) -> Outcome<()>) -> Outcome<()> {
    let _probe = quiet(turn)?;
    let mut server = Server::start(turn.setup, turn.peer, Layout::Observed)?;
    run(turn, &mut server)
}

pub fn saturated(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    measure(turn, server, SATURATING, 4, 1.0)
}

pub fn fixed_rate(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    measure(turn, server, &format!("--batch-bytes 64KiB --rate {}", turn.setup.scale.steady_rate), 4, 1.0)
}

pub fn large(turn: &mut Turn) -> Outcome<()> {
    if turn.peer != Peer::Disk {
        const SHAPE: &str = "--batch-bytes 900KiB --connections 4 --in-flight 5";
        return on_new_broker(turn, |turn, server| measure(turn, server, SHAPE, 4, 1.0));
    }
    let (setup, _probe) = (turn.setup, quiet(turn)?);
    let seconds = if setup.scale.is_full { setup.scale.timed(DISK_SECONDS) } else { 0.0 };
    turn.record_own("mb_per_s", disk::stream(setup.data_dir(), seconds)?);
    Ok(())
}

pub fn eight_producers(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    measure(turn, server, "--batch-bytes 250KiB --connections 8 --in-flight 1", 8, 1.0 / 3.0)
}

/// `factor` scales the durations and the retained bytes.
fn measure(turn: &mut Turn, server: &Server, shape: &str, partitions: i32, factor: f64) -> Outcome<()> {
    let (setup, topic) = (turn.setup, Topic::new(server, "steady"));
    let (mut settle_s, seconds) = if turn.peer == Peer::Bare {
        (setup.scale.timed(1.0), MEASURED_SECONDS / 3.0)
    } else {
        let filling = if setup.args.readme { SATURATING } else { shape };
        fill(turn, &topic, filling, partitions, RETAINED_BYTES * factor, RETAINED_SEGMENTS)?;
        (settle_seconds(turn, factor), MEASURED_SECONDS * factor)
    };
    let options = format!("produce {shape} --partitions {partitions}");
    turn.repeat(&server.pids, |turn| {
        let warm_up_s = std::mem::replace(&mut settle_s, setup.scale.timed(NEXT_ROUND_SECONDS));
        record(turn, server, Recording::start(&topic, &options, warm_up_s, setup.round_seconds(seconds))?)
    })
}

fn record(turn: &mut Turn, server: &Server, load: Recording) -> Outcome<()> {
    let counters = Counters::read(turn, server);
    let (report, intervals) = load.finish()?;
    for metric in ["mb_per_s", "broker_cpu_s_per_gb", "p50_us", "p99_us", "p999_us"] {
        turn.record_own(metric, number(&report, metric)?);
    }
    let seconds = by_second(&intervals, number(&report, "bytes")? / number(&report, "requests")?);
    if turn.setup.args.headline.verbose {
        print_p99("steady", &intervals, |_| true);
        let rates: Vec<_> = seconds.iter().map(|second| shown(second.mb_per_s)).collect();
        println!("  MB/s per second: {}", rates.join(" "));
    }
    turn.record_series(seconds);
    counters.map_or(Ok(()), |counters| counters.print_change(server))
}

/// The unmeasured load after retention has begun. Kafka's is longer, so that it removes files and its JVM is warm.
fn settle_seconds(turn: &Turn, factor: f64) -> f64 {
    // There Kafka is warm already, and removes files at once.
    if turn.setup.args.readme {
        return turn.setup.scale.timed(SETTLE_SECONDS / 2.0);
    }
    let delay = if turn.peer.is_kafka() { kafka::DELETE_DELAY_SECONDS } else { 0.0 };
    delay + turn.setup.scale.timed(SETTLE_SECONDS * factor)
}

/// Waits until the machine has recovered from the previous step.
fn quiet<'a>(turn: &Turn<'a>) -> Outcome<Option<Probe<'a>>> {
    let probe = turn.setup.scale.is_full.then(|| Probe::start(turn.setup)).transpose()?;
    probe.as_ref().map(Probe::await_quiet).transpose()?;
    Ok(probe)
}

/// Creates a topic that retains `bytes` in so many segments of each partition.
fn create_with_retention(
    turn: &Turn,
    topic: &Topic,
    partitions: i32,
    bytes: f64,
    segments: u64,
) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let retained = scale.sized(bytes) as u64 / partitions as u64;
    let segment = (retained / segments).max(SEGMENT_BYTES_MIN);
    topic.create(partitions, &[&format!("retention.bytes={retained}"), &format!("segment.bytes={segment}")])
}

/// Creates a topic that retains `bytes`, and writes until retention has deleted from every partition.
fn fill(turn: &Turn, topic: &Topic, shape: &str, partitions: i32, bytes: f64, segments: u64) -> Outcome<()> {
    let scale = &turn.setup.scale;
    create_with_retention(turn, topic, partitions, bytes, segments)?;
    let shape = if scale.is_full { shape } else { "--rate 40MB/s" };
    let timing = timing(0.0, PATIENCE.as_secs_f64());
    let mut load = topic.spawn(&format!("produce --partitions {partitions} {shape} {timing}"))?;
    poll_until("retention deletes", Duration::from_millis(200), || {
        if !load.is_running()? {
            return Err("the load ended before retention began".into());
        }
        Ok(offsets(topic, partitions, EARLIEST).is_some_and(|starts| !starts.contains(&0)))
    })?;
    load.interrupt()?;
    load.finish().map(drop)
}

/// An offset of each partition, in any order. `None` unless each has exactly one leader.
fn offsets(topic: &Topic, partitions: i32, timestamp: i64) -> Option<Vec<i64>> {
    let partition =
        |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
    let wanted = ListOffsetsTopic::default()
        .with_name(requests::topic(&topic.name))
        .with_partitions((0..partitions).map(partition).collect());
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![wanted]);
    let brokers = topic.server.bootstrap.split(',');
    let all =
        brokers.flat_map(|address| Client::connect(address).call(&request, 7).topics.remove(0).partitions);
    let found: Vec<i64> = all.filter(|one| one.error_code == 0).map(|one| one.offset).collect();
    (found.len() == partitions as usize).then_some(found)
}

fn by_second(intervals: &[Interval], request_bytes: f64) -> Vec<Second> {
    let second = |Interval { span, latencies }: &Interval| {
        let quantile = |quantile| (!latencies.is_empty()).then(|| quantile_ms(latencies, quantile));
        let mb_per_s = latencies.len() as f64 * request_bytes / 1e6 / (span.end - span.start);
        Second { end_s: span.end, mb_per_s, p50_ms: quantile(0.5), p99_ms: quantile(0.99) }
    };
    // The last interval includes the wait for the last responses.
    intervals.iter().take(intervals.len().max(2) - 1).map(second).collect()
}

/// What `--verbose` shows of Ringlog's write path.
struct Counters([f64; 5]);

impl Counters {
    const NAMES: [&str; 5] = [
        "ringlog_produce_bytes_total",
        "ringlog_replicated_bytes_total",
        "ringlog_direct_write_bytes_total",
        "ringlog_segments_reused_total",
        "ringlog_trash_bytes",
    ];

    fn read(turn: &Turn, server: &Server) -> Option<Counters> {
        let is_wanted =
            turn.setup.args.headline.verbose && matches!(turn.peer, Peer::Ringlog | Peer::Baseline);
        is_wanted.then(|| Counters(server.metrics(Counters::NAMES)))
    }

    fn print_change(self, server: &Server) -> Outcome<()> {
        let now = server.metrics(Counters::NAMES);
        let [produced, replicated, direct, reused, trash] = std::array::from_fn(|at| now[at] - self.0[at]);
        println!(
            "  direct bytes: {:.0} %, segments reused: {reused}, trash: {:+.0} MB, peak memory: {:.0} MiB",
            100.0 * direct / (produced + replicated),
            trash / 1e6,
            memory_mib(&server.pids, "VmHWM:")?
        );
        server.print_slowest()
    }
}
