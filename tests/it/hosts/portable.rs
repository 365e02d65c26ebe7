//! Hosts without io_uring, and the file systems of containers.

use super::{as_normal_user, assert_serves, stopped_log};
use crate::startup::{Unprivileged, refused};
use ringlog_tests::broker::{Broker, Start, binary, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::confine;
use ringlog_tests::requests::record;
use ringlog_tests::runner::{skip, skip_without_io_uring};
use serde_json::Value;
use std::path::PathBuf;
use std::process::Command;

pub const WARNING: &str = "using the portable I/O back end";

fn assert_backend(broker: &Broker, name: &str) {
    let (_, metrics) = broker.get("/metrics");
    assert!(metrics.contains(&format!("ringlog_io_backend_info{{backend=\"{name}\"}} 1")), "{metrics}");
}

/// Stops a broker that must have fallen back, for this reason.
fn assert_fell_back(broker: Broker, reason: &str) {
    assert_backend(&broker, "portable");
    let log = stopped_log(broker);
    let warnings: Vec<_> = log.lines().filter(|line| line.contains(WARNING)).collect();
    assert!(matches!(warnings[..], [line] if line.contains(reason)), "{log}");
}

#[test]
fn a_filter_that_kills_for_io_uring_costs_one_warning() {
    let data = folder();
    let mut start = Start::new(data.path());
    confine::kill_at(start.command(), libc::SYS_io_uring_setup);
    let broker = start.ready();
    assert_serves(&broker, 4);
    assert_fell_back(broker, "reason=");
}

#[test]
fn an_arbitrary_user_needs_no_locked_memory() {
    let place = Unprivileged::new();
    let mut start = as_normal_user(&place, 64_003);
    confine::limit(start.command(), libc::RLIMIT_MEMLOCK, 0);
    let broker = start.ready();
    assert_serves(&broker, 4);
    assert_fell_back(broker, "raise it with `ulimit -l`");
}

#[test]
fn doctor_fails_without_io_uring_only_if_it_is_required() {
    let data = folder();
    for (setting, backend, level) in [("auto", "portable", "warn"), ("uring", "uring", "fail")] {
        let mut doctor = Command::new(binary());
        doctor.args(["doctor", "--json", "--set", &format!("ringlog.io={setting}"), "--data-dir"]);
        confine::block_io_uring(doctor.arg(data.path()));
        let report: Value = serde_json::from_slice(&doctor.output().unwrap().stdout).unwrap();
        let finding =
            |name| report["findings"].as_array().unwrap().iter().find(|it| it["check"] == name).unwrap();
        assert_eq!([&finding("I/O back end")["found"], &finding("io_uring")["level"]], [backend, level]);
    }
}

#[test]
fn each_back_end_recovers_what_the_other_has_acknowledged() {
    if skip_without_io_uring() {
        return;
    }
    let (data, mut written) = (folder(), Vec::new());
    for backend in ["uring", "portable", "uring"] {
        let broker = Start::new(data.path()).set("ringlog.io", backend).ready();
        assert_backend(&broker, backend);
        let mut client = broker.client();
        if written.is_empty() {
            client.create_topic("t", 1, &[]);
        }
        assert!(client.read_all("t", 0, 0).into_iter().map(|it| it.bytes).eq(written));
        for bytes in [10, 600_000, 10] {
            assert_eq!(client.produce("t", 0, record(&vec![7; bytes])).0, 0);
        }
        written = client.read_all("t", 0, 0).into_iter().map(|it| it.bytes).collect();
        broker.kill();
    }
    assert_eq!(written.len(), 9);
}

#[test]
fn a_cluster_mixes_the_back_ends() {
    if skip_without_io_uring() {
        return;
    }
    let mut cluster = Cluster::start(2);
    cluster.configure(&["ringlog.io=portable"]);
    cluster.join(3);
    let cli = |line: &str| cluster.broker(3).cli(&line.split(' ').collect::<Vec<_>>());
    let status = cli("cluster status --json").json();
    assert_eq!([0, 1, 2].map(|at| &status["members"][at]["io"]), ["uring", "uring", "portable"]);
    let created = cli("topic create t --partitions 3 --replication-factor 3 --config min.insync.replicas=3");
    assert_eq!(created.status, Some(0), "{created:?}");
    for partition in 0..3 {
        let accepts = |id| cluster.client(id).produce("t", partition, record(b"x")).0 == 0;
        eventually("all replicas have a record", || (1..=3).any(accepts));
    }
}

#[test]
fn a_file_system_without_preallocation_keeps_records() {
    let data = folder();
    let start = || {
        let mut start = Start::new(data.path());
        confine::block(start.command(), libc::SYS_fallocate, libc::EOPNOTSUPP);
        start.ready()
    };
    let broker = start();
    broker.wait_stderr("the file system has no fallocate", 1);
    assert_serves(&broker, 1);
    broker.kill();
    let broker = start();
    assert_eq!(broker.client().read_all("t", 0, 0).len(), 1);
    broker.stop();
}

/// A mounted file system.
struct Mount(PathBuf);

impl Mount {
    fn new(kind: &str, options: &str, at: PathBuf) -> Option<Mount> {
        let output = Command::new("mount").args(["-t", kind, "-o", options, kind]).arg(&at).output().unwrap();
        if !output.status.success() {
            skip(&String::from_utf8_lossy(&output.stderr));
        }
        output.status.success().then(|| Mount(at))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Kills a broker of each back end, which must lose nothing.
fn assert_keeps_records(mount: &Mount) {
    for backend in ["auto", "portable"] {
        let start = || Start::new(&mount.0.join(backend)).shards(1).set("ringlog.io", backend).ready();
        let broker = start();
        assert_serves(&broker, 1);
        broker.kill();
        let broker = start();
        assert_eq!(broker.client().read_all("t", 0, 0).len(), 1);
        broker.stop();
    }
}

#[test]
fn overlayfs_keeps_records() {
    let [lower, upper, work, merged] = [(); 4].map(|()| folder());
    let [lower, upper, work] = [&lower, &upper, &work].map(|dir| dir.path().display());
    let options = format!("lowerdir={lower},upperdir={upper},workdir={work}");
    let Some(mount) = Mount::new("overlay", &options, merged.path().to_owned()) else { return };
    assert_keeps_records(&mount);
}

#[test]
fn a_file_system_without_direct_io_needs_ephemeral() {
    let data = folder();
    let start = || {
        let mut start = Start::new(data.path()).set("ringlog.io", "portable");
        confine::block_direct_io(start.command());
        start
    };
    refused(start(), "without direct I/O (O_DIRECT): use ext4 or XFS, or add --ephemeral");
    let broker = start().args(&["--ephemeral"]).ready();
    broker.wait_stderr("the file system has no direct I/O", 1);
    assert_serves(&broker, 2);
    broker.stop();
}
