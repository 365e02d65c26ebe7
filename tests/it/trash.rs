//! Deleted segments pass through the trash, across restarts and on a full volume.

use ringlog_storage::layout::TRASH;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::files::files;
use ringlog_tests::requests::record;
use ringlog_tests::small_disk::{self, DISK_BYTES, with_small_disk};
use std::fs::{self, File};
use std::path::Path;

const VALUE: &[u8] = &[7; 900_000];
const GAUGE: &str = "ringlog_trash_bytes";

fn start(data: &Path) -> Broker {
    Start::new(data).shards(1).ready()
}

fn wait_until_empty(broker: &Broker) {
    let entries = || fs::read_dir(broker.data.join(TRASH)).map_or(0, Iterator::count);
    eventually("the trash is empty", || broker.metric(GAUGE) == 0.0 && entries() == 0);
}

#[test]
fn a_stop_leaves_the_trash_and_the_next_start_empties_it() {
    let data = folder();
    let (broker, topics) = (start(data.path()), data.path().join("topics"));
    let mut client = broker.client();
    client.create_topic("t", 1, &[("segment.bytes", "1048576")]);
    (0..3).for_each(|_| assert_eq!(client.produce("t", 0, record(VALUE)).0, 0));
    eventually("a segment is sealed", || !files(&topics, "idx").is_empty());
    let reader = File::open(files(&topics, "idx")[0].with_extension("log")).unwrap();
    assert_eq!(client.delete_topic("t"), 0);
    eventually("the topic's directory is gone", || fs::read_dir(&topics).unwrap().count() == 0);
    assert!(broker.metric(GAUGE) >= VALUE.len() as f64);
    broker.stop();
    assert!(reader.metadata().unwrap().len() >= VALUE.len() as u64);
    assert_ne!(fs::read_dir(data.path().join(TRASH)).unwrap().count(), 0);
    drop(run(&["check", "--data-dir", data.path().to_str().unwrap()]).done());
    let broker = start(data.path());
    assert!(broker.metric(GAUGE) >= VALUE.len() as f64);
    drop(reader);
    wait_until_empty(&broker);
    broker.stop();
}

#[test]
fn a_volume_that_is_full_of_trash_starts_and_refuses_no_produce() {
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        broker.client().create_topic("t", 1, &[]);
        broker.stop();
        fs::create_dir_all(disk.data().join(TRASH)).unwrap();
        let path = disk.data().join(TRASH).join("topics.1000");
        small_disk::run("fallocate", &["-l", &DISK_BYTES.to_string(), path.to_str().unwrap()])
            .expect_err("it gets what there is");
        let broker = start(&disk.data());
        assert_eq!(broker.client().produce("t", 0, record(VALUE)).0, 0);
        wait_until_empty(&broker);
        assert!(!broker.stderr().contains("rejecting produce"), "{}", broker.stderr());
        broker.stop();
    });
}
