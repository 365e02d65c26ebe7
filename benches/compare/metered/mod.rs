//! The steps of `--metered`: brokers on drives in memory that have limits on bytes and operations. It needs root.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the drives, and the loads on one broker |
//! | `backlog` | consumers that are behind |
//! | `cluster` | three brokers: their rate, and a broker that catches up |
//! | `page` | the table |

pub mod backlog;
pub mod cluster;
pub mod page;

use std::collections::BTreeMap;
use std::process::Command;

use clap::ValueEnum;
use ringlog_tests::drive::disk::{Disk, Image, Survivors, reserve_memory};
use ringlog_tests::drive::meter::Limits;
use ringlog_tests::drive::mount::{Cache, EXT4, Mount, XFS};

use crate::generator::{Topic, number, without_errors};
use crate::peers::Peer;
use crate::process::memory_mib;
use crate::run::Turn;
use crate::server::Server;
use crate::steady::clients::{committed_mb_per_s, java_producer};
use crate::timeline::{Recording, print_p99, timing};
use crate::{Outcome, process};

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

/// Brokers, each on a new drive.
struct Rig {
    server: Server,
    limits: Limits,
    /// Dropped after the brokers.
    mounts: Vec<Mount>,
}

impl Rig {
    fn start(turn: &Turn, limits: Limits, brokers: usize, shards: usize) -> Outcome<Rig> {
        let file_system = match turn.setup.args.drive.file_system {
            FileSystem::Xfs => XFS,
            FileSystem::Ext4 => EXT4,
        };
        let (warm_up_s, seconds) = durations(turn);
        reserve_memory(brokers * (limits.bytes_per_s as f64 * (warm_up_s + seconds + 2.0)) as usize);
        let mount = |_| {
            Mount::metered(
                &Disk::new(Image::zeroed(), Survivors::All, 0),
                file_system,
                file_system.mkfs,
                Cache::None,
            )
        };
        let mounts = (0..brokers).map(mount).collect::<Result<Vec<_>, _>>()?;
        mounts.iter().for_each(|mount| mount.set_limits(Some(limits)));
        let server = Server::start_on_drives(
            turn.setup,
            turn.peer,
            shards,
            mounts.iter().map(Mount::data_dir).collect(),
        )?;
        mounts.iter().zip(&server.pids).for_each(|(mount, pid)| mount.set_broker(Some(*pid)));
        Ok(Rig { server, limits, mounts })
    }

    /// One broker with its default number of shards.
    fn single(turn: &Turn) -> Outcome<Rig> {
        Rig::start(turn, turn.setup.args.drive.limits(), 1, 0)
    }

    /// Kills a single Ringlog broker, and starts it with more arguments.
    fn restart(&mut self, arguments: &[&str]) -> Outcome<()> {
        self.mounts[0].set_broker(None);
        self.server.restart_with(arguments, &BTreeMap::new())?;
        self.mounts[0].set_broker(Some(self.server.pids[0]));
        Ok(())
    }

    fn topic(&self, partitions: i32, settings: &[&str]) -> Outcome<Topic<'_>> {
        let topic = Topic::new(&self.server, "metered");
        topic.create(partitions, settings)?;
        Ok(topic)
    }

    fn mb_per_s(&self) -> f64 {
        self.limits.bytes_per_s as f64 / 1e6
    }

    /// Options of `ringlog bench` for 16 KiB batches at this share of the drive.
    fn load_at(&self, share: f64) -> String {
        format!(
            "produce --partitions {PARTITIONS} {BATCHES_OF_16_KIB} --connections 1 --rate {:.0}MB/s",
            share * self.mb_per_s()
        )
    }

    /// Runs `ringlog bench`, and records its share of the drive and its latencies.
    fn measure(&self, turn: &mut Turn, topic: &Topic, options: &str) -> Outcome<()> {
        let (warm_up_s, seconds) = durations(turn);
        let (report, intervals) = Recording::start(topic, options, warm_up_s, seconds)?.finish()?;
        turn.record_own("share", number(&report, "mb_per_s")? / self.mb_per_s());
        turn.record_own("p50_ms", number(&report, "p50_us")? / 1e3);
        turn.record_own("p99_ms", number(&report, "p99_us")? / 1e3);
        turn.record_own("peak_mib", memory_mib(&self.server.pids, "VmHWM:")?);
        if turn.peer == Peer::Ringlog {
            let [most, amplification] = self
                .server
                .metrics(["ringlog_drive_produce_bytes_per_second_max", "ringlog_drive_write_amplification"]);
            turn.record_own("estimated_share", most / 1e6 / self.mb_per_s());
            turn.record_own("amplification", amplification);
        }
        if turn.setup.args.headline.verbose {
            print_p99(turn.step, &intervals, |_| true);
            self.print_state(turn)?;
        }
        Ok(())
    }

    fn print_state(&self, turn: &Turn) -> Outcome<()> {
        if turn.peer == Peer::Ringlog {
            print!("{}", self.server.cli("cluster status")?);
        }
        for mount in &self.mounts {
            let mut findmnt = Command::new("findmnt");
            let device = process::output(
                findmnt.args(["--noheadings", "--output", "SOURCE", "--target"]).arg(mount.data_dir()),
            )?;
            print!(
                "{}",
                std::fs::read_to_string(format!(
                    "/sys/block/{}/stat",
                    device.trim().trim_start_matches("/dev/")
                ))?
            );
        }
        Ok(())
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        // The brokers are killed next, and their process ids may be used again.
        self.mounts.iter().for_each(|mount| mount.set_broker(None));
    }
}

/// The seconds of the warm-up and of the measurement.
fn durations(turn: &Turn) -> (f64, f64) {
    let factor = if turn.peer.is_kafka() { KAFKA_WARM_UP_FACTOR } else { 1.0 };
    (turn.setup.scale.timed(factor * WARM_UP_SECONDS), turn.setup.scale.timed(MEASURED_SECONDS))
}

fn saturate(turn: &mut Turn, shape: &str, settings: &[&str]) -> Outcome<()> {
    let rig = Rig::single(turn)?;
    let topic = rig.topic(PARTITIONS, settings)?;
    rig.measure(turn, &topic, &format!("produce --partitions {PARTITIONS} --connections 1 {shape}"))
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

pub fn java(turn: &mut Turn) -> Outcome<()> {
    let rig = Rig::single(turn)?;
    let (topic, (warm_up_s, seconds)) = (rig.topic(PARTITIONS, &[])?, durations(turn));
    let mb_per_s = committed_mb_per_s(&topic, PARTITIONS, java_producer(&topic)?, warm_up_s, seconds)?;
    turn.record_own("share", mb_per_s / rig.mb_per_s());
    if turn.setup.args.headline.verbose { rig.print_state(turn) } else { Ok(()) }
}

/// An open loop at a share of the drive.
pub fn at_share(turn: &mut Turn, share: f64) -> Outcome<()> {
    let rig = Rig::single(turn)?;
    rig.measure(turn, &rig.topic(PARTITIONS, &[])?, &rig.load_at(share))
}

/// More in flight than the broker's budget for produce requests holds.
pub fn overload(turn: &mut Turn) -> Outcome<()> {
    saturate(turn, &format!("{BATCHES_OF_16_KIB} --in-flight 1000"), &[])
}

/// Records of a quiet topic, beside a saturating one.
pub fn quiet_topic(turn: &mut Turn) -> Outcome<()> {
    let rig = Rig::single(turn)?;
    let (busy, quiet, (warm_up_s, seconds)) =
        (rig.topic(PARTITIONS, &[])?, rig.topic(1, &[])?, durations(turn));
    let options = "produce --partitions 1 --connections 1 --records-per-request 1 --rate 100/s";
    let load = quiet.spawn(&format!("{options} {}", timing(warm_up_s, seconds)))?;
    let shape = format!("{BATCHES_OF_16_KIB} --in-flight 20");
    rig.measure(turn, &busy, &format!("produce --partitions {PARTITIONS} --connections 1 {shape}"))?;
    turn.record_own("quiet_p99_ms", number(&without_errors(load.finish()?)?, "p99_us")? / 1e3);
    Ok(())
}

/// Small requests that touch many shards, so that commits use up the drive's operations.
pub fn small_commits(turn: &mut Turn, shards: usize) -> Outcome<()> {
    let rig = Rig::start(turn, turn.setup.args.drive.limits(), 1, shards)?;
    let shape = "--partitions 64 --partitions-per-request 16 --records-per-request 1 --record-size 100";
    rig.measure(turn, &rig.topic(64, &[])?, &format!("produce {shape} --connections 1 --rate {}/s", 390 * 16))
}
