//! Consumers that are behind: beside producers on a drive with limits, and on recent or cached records on the host's own disk.

use std::collections::BTreeMap;
use std::path::Path;

use ringlog_platform::clock::monotonic_ns;

use super::{BATCHES_OF_16_KIB, PARTITIONS, durations, load_at, print_state, single, topic};
use crate::generator::{Topic, number, without_errors};
use crate::process::{cpu_during, seconds_since};
use crate::results::median;
use crate::run::Turn;
use crate::scale::SEGMENT_BYTES_MIN;
use crate::server::Server;
use crate::timeline::{self, Recording, timing};
use crate::{Outcome, disk};

const CONSUME: &str = "consume --passes 1 --connections 1";
/// The share of the drive that the producers beside a backlog use: 45 MB/s of the cloud profile.
const PRODUCER_SHARE: f64 = 0.36;
const TRICKLE: &str = "produce --partitions 1 --connections 1 --batch-bytes 16KiB --rate 5MB/s";
/// A load that is stopped runs at most this long.
const LOAD_SECONDS_MAX: f64 = 600.0;
const SHORT_FILL_SECONDS: f64 = 6.0;
const READERS: usize = 4;
const RECENT_PARTITIONS: i32 = 16;
const RECENT_BYTES: f64 = 2e9;
const CACHED_BYTES: f64 = 1.5e9;
/// The share of a cached backlog that is in sealed segments.
const SEALED_SHARE: f64 = 0.97;
/// Kafka's unmeasured passes. Ringlog has one, which loads the page cache.
const JVM_PASSES: usize = 6;
const CACHED_PASSES: usize = 5;

/// Saturates the drive for this long, and returns the topic's name.
fn fill(server: &Server, partitions: i32, seconds: f64) -> Outcome<String> {
    let topic = topic(server, partitions, &[])?;
    let shape = format!("--partitions {partitions} --connections 1 {BATCHES_OF_16_KIB} --in-flight 20");
    topic.run(&format!("produce {shape} {}", timing(0.0, seconds)))?;
    evict(server)?;
    Ok(topic.name)
}

fn evict(server: &Server) -> Outcome<()> {
    disk::settle(&server.log_dirs[0])?;
    disk::evict(&disk::segments(&server.log_dirs[0]));
    Ok(())
}

/// The seconds for which a backlog is written. Kafka's warm-up is part of that, unless an earlier step has used its JVM.
fn fill_seconds(turn: &Turn) -> f64 {
    let setup = turn.setup;
    if setup.args.readme { setup.scale.timed(SHORT_FILL_SECONDS) } else { durations(setup, turn.peer).0 }
}

/// Reads a topic with several consumers at once. Returns the size of the topic, and the MB/s of all together.
fn consume(topic: &Topic, readers: usize) -> Outcome<(f64, f64)> {
    let topic = Topic::existing(topic.server, &topic.name).with_tls(topic.server.tls.is_some());
    let loads = (0..readers).map(|_| topic.spawn(CONSUME)).collect::<Outcome<Vec<_>>>()?;
    let (mut bytes, mut seconds) = (0.0, 0.0_f64);
    for load in loads {
        let report = without_errors(load.finish()?)?;
        bytes = number(&report, "bytes")?;
        seconds = seconds.max(bytes / 1e6 / number(&report, "mb_per_s")?);
    }
    Ok((bytes, readers as f64 * bytes / 1e6 / seconds))
}

fn read_bytes(dir: &Path) -> Outcome<f64> {
    Ok(disk::read_bytes(dir).ok_or("the drive has no counters")? as f64)
}

/// One consumer reads the backlog of a topic, while producers write to 100 of its partitions. Only bytes from the drive count.
pub fn beside_producers(turn: &mut Turn, server: &mut Server, partitions: i32) -> Outcome<()> {
    if !turn.peer.is_kafka() {
        server.restart_with(&["--set", "ringlog.cache.backlog.bytes=0"], &BTreeMap::new())?;
    }
    let (server, fill_s) = (&*server, fill_seconds(turn));
    turn.repeat(&server.pids, |turn| {
        let topic = Topic::existing(server, &fill(server, partitions, fill_s)?);
        read_beside_producers(turn, &topic, &topic, fill_s / 2.0)
    })
}

/// The same just after a restart, while the producers write to another topic.
pub fn beside_other_producers(turn: &mut Turn) -> Outcome<()> {
    let (mut server, fill_s) = (single(turn)?, fill_seconds(turn));
    let name = fill(&server, PARTITIONS, fill_s)?;
    if !turn.peer.is_kafka() {
        server.restart_killed()?;
        evict(&server)?;
    }
    let other = Topic::new(&server, "other");
    other.create(PARTITIONS, &[])?;
    read_beside_producers(turn, &Topic::existing(&server, &name), &other, fill_s / 2.0)
}

/// The consumer begins after `lead_s`.
fn read_beside_producers(turn: &mut Turn, read: &Topic, written: &Topic, lead_s: f64) -> Outcome<()> {
    let (dir, load) = (&read.server.log_dirs[0], load_at(turn.setup.args.drive.limits(), PRODUCER_SHARE));
    let producers = Recording::start(written, &load, lead_s, LOAD_SECONDS_MAX)?;
    let (before, began_ns) = (read_bytes(dir)?, monotonic_ns());
    consume(read, 1)?;
    turn.record_own("backlog_mb_per_s", (read_bytes(dir)? - before) / 1e6 / seconds_since(began_ns));
    let intervals = producers.stop()?;
    turn.record_own("p99_ms", timeline::quantile_ms(&timeline::merge(&intervals)?, 0.99));
    if turn.setup.args.headline.verbose {
        timeline::print_p99(turn.step, &intervals, |_| true);
    }
    print_state(turn, read.server)
}

/// Several consumers read one uncached backlog beside a small producer.
pub fn shared(turn: &mut Turn) -> Outcome<()> {
    let mut server = single(turn)?;
    let name = fill(&server, PARTITIONS, fill_seconds(turn))?;
    if !turn.peer.is_kafka() {
        server.restart_killed()?;
        evict(&server)?;
    }
    let (other, dir) = (topic(&server, 1, &[])?, &server.log_dirs[0]);
    let producer = Recording::start(&other, TRICKLE, 0.5, LOAD_SECONDS_MAX)?;
    let before = read_bytes(dir)?;
    let (bytes, mb_per_s) = consume(&Topic::existing(&server, &name), READERS)?;
    turn.record_own("device_bytes_per_byte", (read_bytes(dir)? - before) / bytes);
    turn.record_own("all_readers_mb_per_s", mb_per_s);
    producer.stop().map(drop)
}

/// Consumers read what was just written to one shard, on the host's own disk.
pub fn recent(turn: &mut Turn) -> Outcome<()> {
    let dir = tempfile::tempdir_in(turn.setup.data_dir())?;
    let server = Server::start_on_drives(turn.setup, turn.peer, 1, vec![dir.path().to_owned()])?;
    let (topic, other) = (Topic::new(&server, "recent"), Topic::new(&server, "trickle"));
    topic.create(RECENT_PARTITIONS, &[])?;
    let producer = Recording::start(&other, TRICKLE, 0.5, LOAD_SECONDS_MAX)?;
    let began_ns = monotonic_ns();
    topic.fill(RECENT_PARTITIONS, RECENT_BYTES * turn.setup.scale.timed(1.0).min(1.0))?;
    let filled_s = seconds_since(began_ns);
    for (metric, readers) in
        [("1_reader_mb_per_s", 1), ("1_reader_again_mb_per_s", 1), ("4_readers_mb_per_s", READERS)]
    {
        turn.record_own(metric, consume(&topic, readers)?.1);
    }
    let intervals = producer.stop()?;
    let beside_readers =
        timeline::merge(intervals.iter().filter(|interval| interval.span.start >= filled_s))?;
    turn.record_own("producer_p99_ms", timeline::quantile_ms(&beside_readers, 0.99));
    turn.record_own("4_readers_without_producer_mb_per_s", consume(&topic, READERS)?.1);
    Ok(())
}

/// Consumers read sealed segments that are only in the page cache, on the host's own disk.
pub fn cached(turn: &mut Turn) -> Outcome<()> {
    let (dir, scale) = (tempfile::tempdir_in(turn.setup.data_dir())?, &turn.setup.scale);
    let mut server = Server::start_on_drives(turn.setup, turn.peer, 1, vec![dir.path().to_owned()])?;
    let bytes = CACHED_BYTES * scale.timed(1.0).min(1.0);
    let segment_bytes = SEGMENT_BYTES_MIN.max((SEALED_SHARE * bytes / f64::from(PARTITIONS)) as u64);
    let topic = Topic::new(&server, "cached");
    topic.create(PARTITIONS, &[&format!("segment.bytes={segment_bytes}")])?;
    topic.fill(PARTITIONS, bytes)?;
    let (topic, is_kafka) = (topic.name, turn.peer.is_kafka());
    // A new process has the pages in the cache, but not in its mappings.
    let restart = |server: &mut Server| -> Outcome<()> {
        if !is_kafka {
            server.restart_killed()?;
        }
        server.settle()
    };
    restart(&mut server)?;
    let passes = if scale.is_full { CACHED_PASSES } else { 1 };
    for _ in 0..if is_kafka && scale.is_full { JVM_PASSES } else { 1 } {
        consume(&Topic::existing(&server, &topic), 1)?;
    }
    for (name, readers, is_first) in
        [("first_pass", 1, true), ("1_reader", 1, false), ("3_readers", 3, false)]
    {
        let pass = |_| {
            if is_first {
                restart(&mut server)?;
            }
            cpu_during(&server.pids, || consume(&Topic::existing(&server, &topic), readers))
        };
        let passes = (0..passes).map(pass).collect::<Outcome<Vec<_>>>()?;
        let costs = passes.iter().map(|(cpu_s, (bytes, _))| cpu_s * 1e9 / bytes / readers as f64);
        turn.record_own(&format!("{name}_cpu_s_per_gb"), median(costs.collect()));
        turn.record_own(
            &format!("{name}_mb_per_s"),
            median(passes.iter().map(|(_, (_, rate))| *rate).collect()),
        );
    }
    Ok(())
}
