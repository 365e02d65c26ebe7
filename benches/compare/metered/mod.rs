//! The steps of `--metered`: brokers on drives in memory that have limits on bytes and operations. It needs root.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the drives, and the loads on one broker |
//! | `backlog` | consumers that are behind |
//! | `cluster` | three brokers: their rate, a broker that catches up, and a drive that stalls |
//! | `page` | the table |

pub mod backlog;
pub mod cluster;
pub mod page;

use std::process::Command;

use clap::ValueEnum;
use ringlog_test_support::meter::Limits;
use ringlog_tests::drive::disk::{Disk, Image, Survivors, reserve_memory};
use ringlog_tests::drive::mount::{Cache, EXT4, Mount, XFS};

use crate::generator::{Topic, number, without_errors};
use crate::peers::Peer;
use crate::process::memory_mib;
use crate::run::{Setup, Turn};
use crate::server::Server;
use crate::steady::clients::{Producer, java_producer};
use crate::timeline::{Recording, print_p99, timing};
use crate::{Outcome, disk};

const PARTITIONS: i32 = 100;
const WARM_UP_SECONDS: f64 = 10.0;
const MEASURED_SECONDS: f64 = 15.0;
/// Kafka's JVM needs this many times as long to warm up.
const KAFKA_WARM_UP_FACTOR: f64 = 3.0;
const BATCHES_OF_16_KIB: &str = "--batch-bytes 16KiB --partitions-per-request 25";

#[derive(clap::Args, Debug, Clone)]
pub struct MeteredArgs {
    /// The limits of the drive
    #[arg(long, value_name = "NAME", default_value = "cloud", requires = "metered")]
    drive: Profile,
    /// The file system on it
    #[arg(long, value_name = "NAME", default_value = "xfs", requires = "metered")]
    file_system: FileSystem,
    /// Consumers that are behind use TLS
    #[arg(long, requires = "metered")]
    pub tls: bool,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum Profile {
    /// 125 MB/s, 3,000 IOPS and 0.5 ms
    Cloud,
    /// 100 MB/s, 12,000 IOPS and 0.1 ms
    Local,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum FileSystem {
    Xfs,
    Ext4,
}

impl MeteredArgs {
    /// Keeps the results of each drive and file system in rows of their own.
    pub fn label(&self) -> String {
        format!("{:?}, {:?}{}", self.drive, self.file_system, if self.tls { ", tls" } else { "" })
            .to_lowercase()
    }

    fn limits(&self) -> Limits {
        match self.drive {
            Profile::Cloud => Limits::CLOUD,
            Profile::Local => Limits::LOCAL,
        }
    }
}

/// Starts brokers, each on a new drive with the limits of `--drive`. 0 shards is the default.
pub fn start(setup: &Setup, peer: Peer, brokers: usize, shards: usize) -> Outcome<Server> {
    let file_system = match setup.args.drive.file_system {
        FileSystem::Xfs => XFS,
        FileSystem::Ext4 => EXT4,
    };
    let (limits, (warm_up_s, seconds)) = (setup.args.drive.limits(), durations(setup, peer));
    reserve_memory((limits.bytes_per_s as f64 * (warm_up_s + seconds + 2.0)) as usize);
    let mount = |_| {
        Mount::metered(
            &Disk::new(Image::zeroed(), Survivors::All, 0),
            file_system,
            file_system.mkfs,
            Cache::None,
        )
    };
    let mounts = (0..brokers).map(mount).collect::<Result<Vec<_>, _>>()?;
    limit(&mounts, limits);
    Server::start_on_mounts(setup, peer, shards, mounts)
}

/// One broker with its default number of shards.
fn single(turn: &Turn) -> Outcome<Server> {
    start(turn.setup, turn.peer, 1, 0)
}

fn limit(mounts: &[Mount], limits: Limits) {
    mounts.iter().for_each(|mount| mount.set_limits(Some(limits)));
}

fn topic<'a>(server: &'a Server, partitions: i32, settings: &[&str]) -> Outcome<Topic<'a>> {
    let topic = Topic::new(server, "metered");
    topic.create(partitions, settings)?;
    Ok(topic)
}

fn mb_per_s(limits: Limits) -> f64 {
    limits.bytes_per_s as f64 / 1e6
}

/// Options of `ringlog bench` for 16 KiB batches at this share of a drive.
fn load_at(limits: Limits, share: f64) -> String {
    let rate = share * mb_per_s(limits);
    format!("produce --partitions {PARTITIONS} {BATCHES_OF_16_KIB} --connections 1 --rate {rate:.0}MB/s")
}

/// Runs `ringlog bench`, and records its share of the drive and its latencies.
fn measure(turn: &mut Turn, topic: &Topic, options: &str) -> Outcome<()> {
    let (server, drive_mb_per_s) = (topic.server, mb_per_s(turn.setup.args.drive.limits()));
    let (warm_up_s, seconds) = durations(turn.setup, turn.peer);
    let (report, intervals) = Recording::start(topic, options, warm_up_s, seconds)?.finish()?;
    turn.record_own("share", number(&report, "mb_per_s")? / drive_mb_per_s);
    turn.record_own("p50_ms", number(&report, "p50_us")? / 1e3);
    turn.record_own("p99_ms", number(&report, "p99_us")? / 1e3);
    turn.record_own("peak_mib", memory_mib(&server.pids, "VmHWM:")?);
    if turn.peer == Peer::Ringlog {
        let [most, amplification] = server
            .metrics(["ringlog_drive_produce_bytes_per_second_max", "ringlog_drive_write_amplification"]);
        turn.record_own("estimated_share", most / 1e6 / drive_mb_per_s);
        turn.record_own("amplification", amplification);
    }
    if turn.setup.args.headline.verbose {
        print_p99(turn.step, &intervals, |_| true);
    }
    print_state(turn, server)
}

/// Runs a client that never ends, and records its rate and its share of a drive.
fn measure_client(turn: &mut Turn, topic: &Topic, client: Command, limits: Limits) -> Outcome<()> {
    let (warm_up_s, seconds) = durations(turn.setup, turn.peer);
    let mut producer = Producer::start(topic, PARTITIONS, client, warm_up_s)?;
    turn.repeat(&topic.server.pids, |turn| {
        let (committed, _) = producer.measure(seconds)?;
        turn.record_own("mb_per_s", committed);
        turn.record_own("share", committed / mb_per_s(limits));
        Ok(())
    })?;
    print_state(turn, topic.server)
}

/// With `--verbose`, prints the cluster's status and the drives' counters.
fn print_state(turn: &Turn, server: &Server) -> Outcome<()> {
    if !turn.setup.args.headline.verbose {
        return Ok(());
    }
    if turn.peer == Peer::Ringlog {
        print!("{}", server.cli("cluster status")?);
    }
    for dir in &server.log_dirs {
        print!("{}", std::fs::read_to_string(disk::device(dir)?.join("stat"))?);
    }
    Ok(())
}

/// The seconds of the warm-up and of the measurement.
fn durations(setup: &Setup, peer: Peer) -> (f64, f64) {
    let factor = if peer.is_kafka() { KAFKA_WARM_UP_FACTOR } else { 1.0 };
    (setup.scale.timed(factor * WARM_UP_SECONDS), setup.round_seconds(MEASURED_SECONDS))
}

fn saturate(turn: &mut Turn, shape: &str, settings: &[&str]) -> Outcome<()> {
    let server = single(turn)?;
    let topic = topic(&server, PARTITIONS, settings)?;
    measure(turn, &topic, &format!("produce --partitions {PARTITIONS} --connections 1 {shape}"))
}

pub fn batches_of_16_kib(turn: &mut Turn) -> Outcome<()> {
    saturate(turn, &format!("{BATCHES_OF_16_KIB} --in-flight 20"), &[])
}

pub fn batches_of_2_kib(turn: &mut Turn) -> Outcome<()> {
    saturate(turn, "--records-per-request 2 --partitions-per-request 100 --in-flight 100", &[])
}

pub fn batches_of_125_kib(turn: &mut Turn) -> Outcome<()> {
    saturate(turn, "--batch-bytes 125KiB --partitions-per-request 5 --in-flight 20", &[])
}

pub fn async_topic(turn: &mut Turn) -> Outcome<()> {
    saturate(turn, &format!("{BATCHES_OF_16_KIB} --in-flight 20"), &["ringlog.durability=async"])
}

pub fn java(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let (topic, limits) = (topic(server, PARTITIONS, &[])?, turn.setup.args.drive.limits());
    measure_client(turn, &topic, java_producer(&topic)?, limits)
}

/// An open loop at a share of the drive.
pub fn at_share(turn: &mut Turn, share: f64) -> Outcome<()> {
    let (server, load) = (single(turn)?, load_at(turn.setup.args.drive.limits(), share));
    measure(turn, &topic(&server, PARTITIONS, &[])?, &load)
}

/// More in flight than the broker's budget for produce requests holds.
pub fn overload(turn: &mut Turn) -> Outcome<()> {
    saturate(turn, &format!("{BATCHES_OF_16_KIB} --in-flight 1000"), &[])
}

/// Records of a quiet topic, beside a saturating one.
pub fn quiet_topic(turn: &mut Turn) -> Outcome<()> {
    let (server, (warm_up_s, seconds)) = (single(turn)?, durations(turn.setup, turn.peer));
    let (busy, quiet) = (topic(&server, PARTITIONS, &[])?, topic(&server, 1, &[])?);
    let options = "produce --partitions 1 --connections 1 --records-per-request 1 --rate 100/s";
    let load = quiet.spawn(&format!("{options} {}", timing(warm_up_s, seconds)))?;
    let shape = format!("{BATCHES_OF_16_KIB} --in-flight 20");
    measure(turn, &busy, &format!("produce --partitions {PARTITIONS} --connections 1 {shape}"))?;
    turn.record_own("quiet_p99_ms", number(&without_errors(load.finish()?)?, "p99_us")? / 1e3);
    Ok(())
}

/// Small requests that touch many shards, so that commits use up the drive's operations.
pub fn small_commits(turn: &mut Turn, shards: usize) -> Outcome<()> {
    let server = start(turn.setup, turn.peer, 1, shards)?;
    let shape = "--partitions 64 --partitions-per-request 16 --records-per-request 1 --record-size 100";
    measure(
        turn,
        &topic(&server, 64, &[])?,
        &format!("produce {shape} --connections 1 --rate {}/s", 390 * 16),
    )
}
