//! Small and full volumes: the broker keeps running, and always starts. All brokers here have default sizes.

use bytes::Bytes;
use ringlog_storage::disk::RealDisk;
use ringlog_storage::recovery::space::wal_bytes;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{KEPT_FROM, PRODUCE, Resource, produce, produced, record};
use ringlog_tests::small_disk::{DISK_BYTES, SmallDisk, run, with_small_disk};
use std::io::Write;
use std::path::Path;

const STORAGE_ERROR: i16 = 56;
const PARTITIONS: i32 = 100;
const REFUSED: &str = "rejecting produce requests until space is freed";

fn start(data: &Path) -> Broker {
    Start::new(data).shards(3).set("log.retention.check.interval.ms", 1000).ready()
}

/// A topic whose partitions all get the same batch again and again.
struct Load {
    topic: &'static str,
    batch: Bytes,
    /// Batches that each partition has acknowledged.
    acknowledged: Vec<usize>,
}

impl Load {
    fn create(broker: &Broker, topic: &'static str) -> Load {
        broker.client().create_topic(topic, PARTITIONS, &[]);
        let value: Vec<u8> = (0..30_000u32).map(|n| (n % 251) as u8).collect();
        Load { topic, batch: record(&value), acknowledged: vec![0; PARTITIONS as usize] }
    }

    /// Sends one batch to each partition. Returns whether all were accepted.
    fn round(&mut self, client: &mut Client) -> bool {
        let parts: Vec<_> = (0..PARTITIONS).map(|at| (self.topic, at, self.batch.clone())).collect();
        let results = produced(&client.call(&produce(-1, &parts), PRODUCE));
        for (count, (error, offset)) in self.acknowledged.iter_mut().zip(&results) {
            if *error == 0 {
                assert_eq!(*offset, *count as i64);
                *count += 1;
            } else {
                assert_eq!(*error, STORAGE_ERROR);
            }
        }
        results.iter().all(|(error, _)| *error == 0)
    }

    fn bytes(&self) -> u64 {
        (self.acknowledged.iter().sum::<usize>() * self.batch.len()) as u64
    }

    fn until_refused(&mut self, broker: &Broker) {
        let mut client = broker.client();
        while self.round(&mut client) {
            assert!(self.bytes() < DISK_BYTES, "more was accepted than the volume holds");
        }
    }

    fn is_stored(&self, broker: &Broker) {
        let mut client = broker.client();
        for (partition, count) in (0..).zip(&self.acknowledged) {
            let stored = client.read_all(self.topic, partition, 0);
            assert_eq!(stored.len(), *count, "partition {partition}");
            assert!(stored.iter().all(|stored| stored.bytes[KEPT_FROM..] == self.batch[KEPT_FROM..]));
        }
    }
}

/// Takes all free space of a volume, as another program might.
fn fill(disk: &SmallDisk) {
    let path = disk.mount_point().join("ballast");
    let mut rest = std::fs::File::create(disk.mount_point().join("rest")).unwrap();
    let all = DISK_BYTES.to_string();
    run("fallocate", &["-l", &all, &path.display().to_string()]).expect_err("it gets what there is");
    while rest.write_all(&[1; 4096]).is_ok() {}
}

fn accepts_again(broker: &Broker, topic: &str) {
    let mut client = broker.client();
    eventually("produce is accepted again", || client.produce(topic, 0, record(b"again")).0 == 0);
}

#[test]
fn a_broker_that_filled_its_volume_starts_and_recovers_by_retention() {
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        let mut load = Load::create(&broker, "t");
        load.until_refused(&broker);
        broker.stop();
        let broker = start(&disk.data());
        load.is_stored(&broker);
        assert!(load.bytes() > DISK_BYTES / 2, "records got only {} bytes of the volume", load.bytes());
        load.until_refused(&broker);
        assert_eq!(broker.client().alter(Resource::Topic, "t", &[("retention.bytes", Some("0"))]), 0);
        accepts_again(&broker, "t");
        broker.stop();
    });
}

#[test]
fn a_broker_that_is_killed_on_a_volume_without_a_free_block_starts_and_recovers_by_a_deletion() {
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        let (mut load, mut client) = (Load::create(&broker, "t"), broker.client());
        client.create_topic("other", 1, &[]);
        (0..16).for_each(|_| assert!(load.round(&mut client)));
        fill(disk);
        broker.wait_stderr(REFUSED, 1);
        broker.kill();
        let broker = start(&disk.data());
        load.is_stored(&broker);
        load.until_refused(&broker);
        assert_eq!(broker.client().delete_topic("t"), 0);
        accepts_again(&broker, "other");
        broker.stop();
    });
}

/// On a large volume the WAL has the sizes that earlier versions gave it on every volume. A start of theirs that failed on a
/// full disk has also used up the RESERVE file.
#[test]
fn a_full_volume_with_a_large_wal_and_no_reserve_starts() {
    with_small_disk(|disk| {
        let large = folder();
        let broker = start(large.path());
        let (mut load, mut client) = (Load::create(&broker, "t"), broker.client());
        (0..8).for_each(|_| assert!(load.round(&mut client)));
        // The copy would lack the preallocated blocks of a file in preparation.
        eventually("each shard has WAL files of 4, 8 and 16 MiB", || {
            wal_bytes(&RealDisk::new(large.path())).is_ok_and(|bytes| bytes >= 3 * (28 << 20))
        });
        broker.kill();
        std::fs::remove_file(large.path().join("RESERVE")).unwrap();
        let (from, to) = (large.path().display().to_string(), disk.data().display().to_string());
        run("cp", &["-a", "--sparse=never", &from, &to]).unwrap();
        fill(disk);
        let broker = start(&disk.data());
        load.is_stored(&broker);
        broker.stop();
    });
}

#[test]
fn a_small_volume_takes_records_without_end_while_old_ones_are_deleted() {
    const KEPT: i64 = 12;
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        let mut client = broker.client();
        client.create_topic("t", 9, &[("segment.bytes", "2097152")]);
        let batch = record(&vec![7; 500_000]);
        let parts: Vec<_> = (0..9).map(|at| ("t", at, batch.clone())).collect();
        // More than the volume holds, of which a fifth is kept.
        for offset in 0..64 {
            assert_eq!(produced(&client.call(&produce(-1, &parts), PRODUCE)), [(0, offset); 9]);
            for partition in (0..9).filter(|_| offset > KEPT) {
                assert_eq!(client.delete_records("t", partition, offset - KEPT).0, 0);
            }
        }
        assert!(!broker.stderr().contains(REFUSED), "{}", broker.stderr());
        broker.stop();
    });
}

#[test]
fn a_member_of_a_cluster_starts_on_a_full_volume() {
    with_small_disk(|disk| {
        let mut cluster = Cluster::start(3);
        cluster.take(3).stop();
        let on_disk = tempfile::tempdir_in(disk.mount_point()).unwrap();
        let to = on_disk.path().display().to_string();
        let former = cluster.change_folder(3, on_disk);
        run("cp", &["-a", "--sparse=never", &format!("{}/.", former.path().display()), &to]).unwrap();
        fill(disk);
        cluster.start_again(&[3]);
        cluster.broker(3).wait_stderr(REFUSED, 1);
        std::fs::remove_file(disk.mount_point().join("ballast")).unwrap();
        eventually("it is ready", || cluster.broker(3).get("/health/ready").0 == 200);
    });
}
