//! Tiered storage.

mod clouds;
mod copies;
mod deletion;
mod features;
mod manual;
mod outages;
mod reads;
mod recovery;
mod replicas;
mod retention;
mod salvage;
mod status;

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{FETCH, Stored, batches, create_topic, fetch, record};
use std::ops::Range;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The special timestamps of ListOffsets.
const LOG_START: i64 = -2;
const LOCAL_START: i64 = -4;
const LAST_ARCHIVED: i64 = -5;
const STORAGE_ERROR: i16 = 56;
/// Two such values fit a segment.
const VALUE_BYTES: usize = 400_000;
/// The settings of a topic whose records leave the disk as soon as possible.
const TIERED: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("segment.bytes", "1048576")];

/// A store in a temporary directory. It must outlive its brokers.
struct Remote(TempDir);

impl Remote {
    fn new() -> Remote {
        let remote = Remote(folder());
        std::fs::create_dir(remote.path()).unwrap();
        remote
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("store")
    }

    fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }

    fn settings(&self) -> Vec<String> {
        settings(&self.url())
    }

    fn start(&self, data: &Path) -> Start {
        start(data, &self.settings())
    }

    fn cluster(&self, brokers: i32, more: &[&str]) -> Cluster {
        cluster(brokers, &self.settings(), more)
    }

    /// The paths of all objects but the claims, in order.
    fn objects(&self) -> Vec<PathBuf> {
        let (mut objects, mut directories) = (Vec::new(), vec![self.path()]);
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.file_type() {
                    Ok(kind) if kind.is_file() => objects.push(entry.path()),
                    _ if ![".uploads", "owners"].iter().any(|name| entry.file_name() == *name) => {
                        directories.push(entry.path())
                    }
                    _ => {}
                }
            }
        }
        objects.sort();
        objects
    }

    /// Begins an outage. Like a mount point, an empty directory stays.
    fn unmount(&self) {
        std::fs::rename(self.path(), self.0.path().join("unmounted")).unwrap();
        std::fs::create_dir_all(self.path()).unwrap();
    }

    fn mount(&self) {
        eventually("the store is back", || {
            let _ = std::fs::remove_dir_all(self.path());
            std::fs::rename(self.0.path().join("unmounted"), self.path()).is_ok()
        });
    }
}

/// The settings of a broker that uploads and applies retention without delay.
pub(crate) fn settings(url: &str) -> Vec<String> {
    vec![
        "remote.log.storage.system.enable=true".into(),
        format!("ringlog.remote.url={url}"),
        "ringlog.remote.upload.interval.ms=100".into(),
        "ringlog.remote.delete.delay.ms=0".into(),
        // Local retention must not depend on how full the host's disk is.
        "ringlog.balance.disk.max.percent=100".into(),
        "log.retention.check.interval.ms=100".into(),
    ]
}

fn start(data: &Path, settings: &[String]) -> Start {
    settings.iter().fold(Start::new(data), |start, setting| start.args(&["--set", setting]))
}

fn cluster(brokers: i32, settings: &[String], more: &[&str]) -> Cluster {
    let all: Vec<&str> = settings.iter().map(String::as_str).chain(more.iter().copied()).collect();
    Cluster::start_with(brokers, &all)
}

/// Creates a topic with [`TIERED`], which `configs` override.
fn create(client: &mut Client, name: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) {
    let defaults = TIERED.iter().filter(|(name, _)| configs.iter().all(|(other, _)| other != name));
    let mut request = create_topic(name, partitions, &defaults.chain(configs).copied().collect::<Vec<_>>());
    request.topics[0].replication_factor = replicas;
    let result = client.call(&request, 6).topics.remove(0);
    assert_eq!(result.error_code, 0, "creating {name}: {:?}", result.error_message);
}

/// Waits until a running broker serves the partition, and returns its id.
#[track_caller]
fn leader(cluster: &Cluster, name: &str, partition: i32) -> i32 {
    let mut found = None;
    eventually("the partition has a leader", || {
        let serves = |id: &i32| offset(&mut cluster.client(*id), name, partition, -1).is_some();
        found = cluster.ids().into_iter().find(serves);
        found.is_some()
    });
    found.unwrap()
}

/// The value that [`append`] writes at an offset.
fn value(offset: i64) -> Vec<u8> {
    offset.to_be_bytes().repeat(VALUE_BYTES / 8)
}

/// Appends one batch for each offset.
#[track_caller]
fn append(client: &mut Client, name: &str, partition: i32, offsets: Range<i64>) {
    eventually("the broker leads", || offset(client, name, partition, -1).is_some());
    for offset in offsets {
        assert_eq!(client.produce(name, partition, record(&value(offset))), (0, offset));
    }
}

/// The result of ListOffsets, or `None` for an error.
fn offset(client: &mut Client, name: &str, partition: i32, timestamp: i64) -> Option<i64> {
    let (error, _, offset) = client.list_offset(name, partition, timestamp);
    (error == 0).then_some(offset)
}

/// Waits until the archive has all offsets below `end`.
#[track_caller]
pub(crate) fn wait_archived(client: &mut Client, name: &str, partition: i32, end: i64) {
    eventually("the records are archived", || {
        offset(client, name, partition, LAST_ARCHIVED) >= Some(end - 1)
    });
}

/// Waits until the leader has no offset below `start` on its disk.
#[track_caller]
fn wait_local_start(client: &mut Client, name: &str, partition: i32, start: i64) {
    eventually("the records leave the disk", || offset(client, name, partition, LOCAL_START) >= Some(start));
}

/// Reads up to the high watermark. Like a consumer, it retries after empty responses and storage errors.
#[track_caller]
fn read(client: &mut Client, name: &str, partition: i32, from: i64) -> Vec<Stored> {
    let (mut all, mut next) = (Vec::<Stored>::new(), from);
    eventually("the consumer reaches the end", || {
        let mut response = client.call(&fetch(500, 1, &[(name, partition, next)]), FETCH);
        let data = response.responses.remove(0).partitions.remove(0);
        assert!([0, STORAGE_ERROR].contains(&data.error_code), "error {} at {next}", data.error_code);
        all.extend(batches(data.records.unwrap_or_default()));
        next = all.last().map_or(from, |last| last.end);
        data.error_code == 0 && next >= data.high_watermark
    });
    all
}

/// Checks that the partition consists of what [`append`] wrote at these offsets.
#[track_caller]
fn check(broker: &Broker, name: &str, partition: i32, offsets: Range<i64>) {
    let mut client = broker.client();
    eventually("the log start is right", || {
        offset(&mut client, name, partition, LOG_START) == Some(offsets.start)
    });
    let all = read(&mut client, name, partition, offsets.start);
    assert_eq!(all.iter().map(|batch| batch.base).collect::<Vec<_>>(), Vec::from_iter(offsets));
    for Stored { base, bytes, .. } in all {
        // The last byte is the record's header count.
        assert!(bytes[..bytes.len() - 1].ends_with(&value(base)), "offset {base} has another value");
    }
}

/// Moves an archived partition to another of three brokers, and checks that the new replica was seeded.
pub(crate) fn check_seeding(cluster: &Cluster) {
    create(&mut cluster.client(1), "seeded", 1, 1, &[("local.retention.ms", "-2"), ("retention.ms", "-1")]);
    let first = leader(cluster, "seeded", 0);
    let (second, mut client) = (first % 3 + 1, cluster.client(first));
    append(&mut client, "seeded", 0, 0..1);
    wait_archived(&mut client, "seeded", 0, 1);
    crate::moving::reassign(&mut client, "seeded", &[second]);
    wait_local_start(&mut cluster.client(second), "seeded", 0, 1);
}
