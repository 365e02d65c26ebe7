//! Makes brokers gather batches and write them in runs, which needs data directory format 10. They do so only on a
//! saturated drive, so they are recorded on slow ones. That needs root.

use super::contents::{Contents, TIMESTAMP};
use super::fixture::utf8;
use crate::broker::eventually;
use crate::cli;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::drive::disk::{Disk, Image, Survivors};
use crate::drive::mount::{Cache, EXT4, Mount};
use crate::files::files;
use crate::requests::{PRODUCE, batch, produce, produced};
use crate::small_disk::run;
use kafka_protocol::messages::ProduceRequest;
use ringlog_test_support::meter::Limits;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The topic of the gathered batches.
pub(super) const TOPIC: &str = "gathered";
/// The format that allows runs.
pub const FORMAT: u32 = 10;
/// No leader or ISR may change because a drive is slow.
pub(super) const SETTINGS: &[&str] =
    &["replica.lag.time.max.ms=30000", "broker.session.timeout.ms=30000", "ringlog.demotion.enable=false"];
const LIMITS: Limits = Limits { bytes_per_s: 4_000_000, operations_per_s: 8_000, latency_ns: 200_000 };
const PARTITIONS: i32 = 16;
/// A partition's batches in flight are too few for a direct write without gathering.
const BATCHES_IN_FLIGHT: usize = 6;
const VALUE_BYTES: usize = 8 << 10;
/// What each broker writes directly once its directories have the format.
const DIRECT_BYTES: f64 = 1e6;

/// One drive for each broker, mounted over its data directories.
pub(super) struct Drives {
    mounts: Vec<Mount>,
    /// Each directory on a drive, and the data directory that it covers.
    directories: Vec<(PathBuf, PathBuf)>,
}

impl Drives {
    /// The brokers' directories must be empty.
    pub fn mount(cluster: &Cluster, ids: &[i32]) -> Drives {
        let mut drives = Drives { mounts: Vec::new(), directories: Vec::new() };
        for id in ids {
            let disk = Disk::new(Image::zeroed(), Survivors::All, 0);
            let mount = Mount::metered(&disk, EXT4, EXT4.mkfs, Cache::Volatile(Duration::ZERO));
            let mount = mount.expect("this user may mount");
            for (index, target) in cluster.data_dirs(*id).into_iter().enumerate() {
                let source = mount.data_dir().join(index.to_string());
                run("mkdir", &["-p", utf8(&source)]).expect("the drive is empty");
                run("mount", &["--bind", utf8(&source), utf8(&target)]).expect("this user may mount");
                drives.directories.push((source, target));
            }
            drives.mounts.push(mount);
        }
        drives
    }

    /// Precedes a start, because a broker that has seen a faster drive needs long to learn a lower limit.
    pub fn slow_down(&self) {
        self.mounts.iter().for_each(|mount| mount.set_limits(Some(LIMITS)));
    }

    /// Saturates the drives until every broker has written runs. All batches are acknowledged afterwards.
    pub fn saturate(&self, cluster: &Cluster) {
        let contents = Contents(&cluster.broker(1).address);
        contents.create_topic(TOPIC, PARTITIONS, &[]);
        (0..PARTITIONS).for_each(|partition| {
            _ = contents.produce(TOPIC, partition, &batch(&[b"first"], TIMESTAMP, None))
        });
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _done = SetOnDrop(&is_done);
            for partition in 0..PARTITIONS {
                let (leader, is_done) =
                    (contents.leader(TOPIC, partition).expect("it has a leader"), &is_done);
                scope.spawn(move || flood(leader, partition, is_done));
            }
            // Only child processes may touch the drives.
            let line = format!("format = {FORMAT}");
            for (source, _) in &self.directories {
                eventually("a directory has the format", || {
                    run("grep", &["-qx", &line, utf8(&source.join("VERSION"))]).is_ok()
                });
            }
            let written = |id: i32| cluster.broker(id).metric("ringlog_direct_write_bytes_total");
            for (id, before) in Vec::from_iter(cluster.ids().into_iter().map(|id| (id, written(id)))) {
                eventually("a broker writes runs", || written(id) >= before + DIRECT_BYTES);
            }
        });
    }

    /// Moves the files of the brokers, which have ended, into the directories that the drives covered.
    pub fn unmount(mut self) {
        self.mounts.iter().for_each(|mount| mount.set_limits(None));
        while let Some((source, target)) = self.directories.pop() {
            run("umount", &["--lazy", utf8(&target)]).expect("it is mounted");
            run("cp", &["-aT", "--sparse=always", utf8(&source), utf8(&target)]).expect("there is space");
        }
    }
}

impl Drop for Drives {
    fn drop(&mut self) {
        self.directories.iter().for_each(|(_, target)| _ = run("umount", &["--lazy", utf8(target)]));
    }
}

/// Ends the producers, also after a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn flood(mut leader: Client, partition: i32, is_done: &AtomicBool) {
    let (mut in_flight, mut number) = (VecDeque::new(), 0);
    loop {
        while in_flight.len() < BATCHES_IN_FLIGHT && !is_done.load(Ordering::Relaxed) {
            number += 1;
            let records = batch(&[&[b'g'; VALUE_BYTES]], TIMESTAMP + number, None);
            in_flight.push_back(leader.send(&produce(-1, &[(TOPIC, partition, records)]), PRODUCE));
        }
        let Some(id) = in_flight.pop_front() else { return };
        assert_eq!(produced(&leader.receive::<ProduceRequest>(PRODUCE, id))[0].0, 0);
    }
}

/// Whether the WAL in one of a broker's directories has a direct frame of several batches.
#[must_use]
pub fn has_run(directories: &[PathBuf]) -> bool {
    let has_run = |file: &Path| {
        let frames = cli::run(&["dump", "wal", "--json", utf8(file)]).json_lines();
        frames.iter().any(|frame| frame["segment_position"].is_u64() && frame["batches"][1].is_object())
    };
    directories.iter().flat_map(|directory| files(&directory.join("wal"), "wal")).any(|file| has_run(&file))
}
