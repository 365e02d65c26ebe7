//! An object store in a directory, with the archive of a tiered topic and a backup. Releases write both from 0.3.0 on.

use super::contents::{Contents, mixed_batch};
use super::features::{begin, cli, end};
use crate::broker::eventually;
use crate::cli::run;
use crate::cluster::Cluster;
use ringlog_storage::compression::Codec;
use tempfile::TempDir;

/// The tiered topic. Its records leave the disks as soon as they are archived.
const TOPIC: &str = "tiered";
/// The id of an aborted transaction in that topic, and the value of its record.
const ABORTED: &str = "discarded";
/// The timestamp for which ListOffsets returns the first offset on the leader's disk.
const LOCAL_START: i64 = -4;

/// The directory of the store. It must outlive the brokers.
pub struct Store(pub TempDir);

impl Store {
    /// The brokers' `ringlog.remote.url`.
    #[must_use]
    pub fn archive_url(&self) -> String {
        format!("file://{}/archive", self.0.path().display())
    }

    /// The URL of the backup.
    #[must_use]
    pub fn backup_url(&self) -> String {
        format!("file://{}/backup", self.0.path().display())
    }

    /// The settings of a broker that uploads to this store, and applies local retention, without delay.
    pub(super) fn settings(&self) -> [String; 5] {
        [
            "remote.log.storage.system.enable=true".into(),
            format!("ringlog.remote.url={}", self.archive_url()),
            "ringlog.remote.upload.interval.ms=100".into(),
            "log.retention.check.interval.ms=200".into(),
            // No replica may move because the host's disk is full.
            "ringlog.balance.disk.max.percent=100".into(),
        ]
    }

    /// Adds a restore point to the backup.
    pub(super) fn back_up(&self, cluster: &Cluster) {
        let _ = cluster.broker(1).cli(&["backup", "create", &self.backup_url()]).done();
    }

    /// Checks every object, and that the archive alone has the aborted transaction. `Contents` compares the batches.
    pub(super) fn verify(&self, cluster: &Cluster) {
        let broker = cluster.broker(1);
        wait_only_archived(cluster, 0);
        for (isolation, expected) in [("read_uncommitted", ABORTED), ("read_committed", "round 0")] {
            let first = cli(broker, &format!("consume {TOPIC} --count 1 --isolation {isolation}"), "").out;
            assert_eq!(first.trim(), expected);
        }
        cli(broker, &format!("remote verify {TOPIC} --deep"), "");
        let _ = run(&["backup", "verify", &self.backup_url(), "--deep"]).done();
    }
}

fn wait_only_archived(cluster: &Cluster, offset: i64) {
    eventually(&format!("offset {offset} has left the leader's disk"), || {
        let leader = Contents(&cluster.broker(1).address).leader(TOPIC, 0);
        leader.is_some_and(|mut leader| leader.list_offset(TOPIC, 0, LOCAL_START).2 > offset)
    });
}

/// Creates the tiered topic, which starts with the aborted transaction.
pub(super) fn create(cluster: &Cluster) {
    let settings = [("remote.storage.enable", "true"), ("local.retention.ms", "1")];
    Contents(&cluster.broker(1).address).create_topic(TOPIC, 1, &settings);
    begin(cluster, TOPIC, ABORTED);
    end(cluster, ABORTED, false);
    wait_only_archived(cluster, 1);
}

/// Appends a batch to the tiered topic, and waits until the leader has it only in the store.
pub(super) fn write(cluster: &Cluster, round: i32) {
    let offset = Contents(&cluster.broker(1).address).produce(TOPIC, 0, &mixed_batch(Codec::Lz4, round));
    wait_only_archived(cluster, offset);
}
