//! The term of the metadata under full load, on a disk that stands still again and again. It should not change.

use super::leader;
use super::nodes::Nodes;
use ringlog::clock::monotonic_ms;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::small_disk::{SmallDisk, run as run_program};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Between two stalls.
const STALL_EVERY: Duration = Duration::from_secs(10);
/// How long one is.
const STALL: Duration = Duration::from_millis(500);
/// Bytes of the disk: what the topic keeps, and the logs of three brokers.
const DISK_BYTES: u64 = 8 << 30;
/// Bytes that each partition keeps.
const RETENTION_BYTES: &str = "134217728";

/// Loads three brokers for so many seconds and prints how often the term changed.
pub fn run(seconds: u64) {
    let disk = SmallDisk::of(DISK_BYTES)
        .unwrap_or_else(|why| panic!("cannot mount a loop device; run --stable as root: {why}"));
    let settings = ["wal.max.bytes=268435456", "log.retention.check.interval.ms=1000"];
    let nodes = Nodes::Ringlog(Cluster::start_in(3, &disk.mount_point(), &settings));
    let configs = [("retention.bytes", RETENTION_BYTES), ("segment.bytes", "33554432")];
    nodes.client(1).create_topic("load", 6, &configs);
    let before = leader(&nodes, None);
    let Nodes::Ringlog(cluster) = &nodes else { unreachable!("made just above") };
    let mut load = Command::new(env!("CARGO_BIN_EXE_ringlog"))
        .args(["bench", "--bootstrap", &cluster.broker(1).address, "produce", "--topic", "load"])
        .args(["--partitions", "6", "--connections", "6", "--duration", &format!("{seconds}s")])
        .stdout(Stdio::inherit())
        .spawn()
        .expect("the binary runs");
    let end = monotonic_ms() + seconds * 1000;
    let point = disk.mount_point().display().to_string();
    let (mut stalls, mut changes, mut known) = (0, 0, before);
    while monotonic_ms() < end {
        std::thread::sleep(STALL_EVERY.min(Duration::from_millis(end - monotonic_ms().min(end))));
        run_program("fsfreeze", &["--freeze", &point]).expect("the disk can be frozen");
        std::thread::sleep(STALL);
        run_program("fsfreeze", &["--unfreeze", &point]).expect("the disk can be thawed");
        stalls += 1;
        let now = leader(&nodes, None);
        changes += u64::from(now != known);
        known = now;
    }
    let status = load.wait().expect("it was started");
    println!(
        "{seconds} s of load, {stalls} disk stalls of {} ms: Raft term {} to {}, {changes} changes; `ringlog bench` ended with {status}",
        STALL.as_millis(),
        before.1,
        known.1
    );
}
