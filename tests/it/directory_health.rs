//! Metrics and health checks of a broker with two data directories, before and after one of them fails.

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::directories::KAFKA_STORAGE_ERROR;
use ringlog_tests::requests::record;
use std::fs;
use std::path::Path;

fn metric(broker: &Broker, name: &str, dir: &Path) -> Option<u64> {
    let prefix = format!("ringlog_directory_{name}{{directory=\"{}\"", dir.display());
    broker.get("/metrics").1.lines().find(|line| line.starts_with(&prefix))?.rsplit(' ').next()?.parse().ok()
}

#[test]
fn directories_on_one_file_system_count_its_space_once_and_their_writes_apart() {
    let (a, b) = (folder(), folder());
    let broker = Start::new(a.path()).data_dir(b.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    let half = ringlog_server::host::file_system_bytes(a.path()).unwrap() / 2;
    assert_eq!(broker.metric("ringlog_disk_bytes") as u64, 2 * half);
    for partition in 0..2 {
        let dir = client.log_dir_of("t", partition).unwrap();
        let value = |name| metric(&broker, name, &dir).unwrap();
        assert_eq!(["online", "bytes", "full", "replicas", "moves"].map(value), [1, half, 0, 1, 0]);
        assert!((1..=half).contains(&value("free_bytes")));
        let before = value("written_bytes_total");
        assert_eq!(client.produce("t", partition, record(&vec![7; 500_000])), (0, 0));
        assert!(value("written_bytes_total") >= before + 500_000);
    }
    assert_eq!(broker.get("/health/ready"), (200, "ok\n".to_owned()));
    broker.stop();
}

#[test]
fn after_a_failed_write_the_broker_is_ready_and_reports_the_offline_directory() {
    let (healthy, failing) = (folder(), folder());
    let (healthy, failing) = (healthy.path(), failing.path());
    // This makes it the home.
    Start::new(healthy).shards(1).ready().stop();
    let start = || Start::new(failing).data_dir(healthy).shards(1).ready();
    let mut broker = start();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    let [kept, offline] = [healthy, failing].map(|dir| client.log_dirs()[dir].partitions("t")[0]);

    // No segment can be created below a regular file. The shutdown tries that.
    let (topics, aside) = (failing.join("topics"), failing.join("aside"));
    fs::rename(&topics, &aside).unwrap();
    fs::write(&topics, "").unwrap();
    for partition in [kept, offline] {
        assert_eq!(client.produce("t", partition, record(b"a")), (0, 0));
    }
    drop(client);
    broker.signal("TERM");
    assert_eq!(broker.wait().code(), Some(1));
    broker.wait_stderr(&format!("fatal: data directory {}: ", failing.display()), 1);
    fs::remove_file(&topics).unwrap();
    fs::rename(&aside, &topics).unwrap();

    let broker = start();
    let body = format!("ok\nwarning: data directory {} is offline\n", failing.display());
    assert_eq!(broker.get("/health/ready"), (200, body));
    eventually("the shard is sampled", || metric(&broker, "online", failing) == Some(0));
    assert_eq!(["replicas", "free_bytes"].map(|name| metric(&broker, name, failing)), [Some(1), None]);
    assert_eq!(broker.client().produce("t", kept, record(b"b")), (0, 1));
    assert_eq!(broker.client().produce("t", offline, record(b"b")).0, KAFKA_STORAGE_ERROR);
    broker.stop();
}
