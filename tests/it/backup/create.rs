//! `ringlog backup create` against a real broker, and its runbook.

use super::Backup;
use crate::runbooks::{code_block, shell};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::files::{contents, unchanged};
use ringlog_tests::gcs::Gcs;
use ringlog_tests::requests::record;
use ringlog_tests::small_disk::with_small_disk;
use serde_json::Value;
use std::path::Path;

fn start(data: &Path) -> Broker {
    let broker = Start::new(data).set("offsets.topic.num.partitions", 1).ready();
    broker.client().create_topic("orders", 2, &[("retention.ms", "-1")]);
    broker
}

fn append(broker: &Broker, records: usize, bytes: usize) {
    let (mut client, batch) = (broker.client(), record(&vec![b'x'; bytes]));
    (0..records).for_each(|_| assert_eq!(client.produce("orders", 0, batch.clone()).0, 0));
}

/// The offset and the size of each batch.
fn read(broker: &Broker, topic: &str) -> Vec<(i64, usize)> {
    let start = broker.client().log_start(topic, 0);
    broker.client().read_all(topic, 0, start).iter().map(|batch| (batch.base, batch.bytes.len())).collect()
}

fn restored(backup: &Backup, broker: &Broker, created: &Value) -> Vec<(i64, usize)> {
    let point = created["point"].to_string();
    let _ = backup.restore(broker, &["--point", &point, "--topic", "orders", "--as", &point]).done();
    read(broker, &point)
}

#[test]
fn each_point_keeps_its_records_through_deletions_and_a_recreated_topic() {
    let (data, backup) = (folder(), Backup::new());
    let broker = start(data.path());
    let point = || (backup.create(&broker), read(&broker, "orders"));
    let stored = || contents(backup.directory.path()).values().map(Vec::len).sum::<usize>();
    append(&broker, 3, 100_000);
    let (mut points, before) = (vec![point()], stored());

    append(&broker, 3, 100_000);
    assert_eq!(broker.client().delete_records("orders", 0, 2).0, 0);
    points.push(point());
    assert_eq!(points[1].0["uploaded_bytes"], stored() - before);
    assert!(stored() - before <= 306_000, "{}", points[1].0);

    append(&broker, 3, 10);
    assert_eq!(broker.client().delete_records("orders", 0, 8).0, 0);
    let ran = backup.start(&broker, &[]).end().done();
    assert!(ran.err.contains("deleted before any backup copied them, in partition orders-0"), "{}", ran.err);
    points.push((ran.json(), read(&broker, "orders")));

    assert_eq!(broker.client().delete_topic("orders"), 0);
    broker.client().create_topic("orders", 1, &[("retention.ms", "-1")]);
    append(&broker, 12, 20);
    points.push(point());
    for (created, expected) in points {
        assert_eq!(restored(&backup, &broker, &created), expected, "{created}");
    }
    broker.stop();
}

#[test]
fn killed_and_competing_writers_and_prunes_leave_a_complete_backup() {
    let (data, backup) = (folder(), Backup::new());
    let broker = start(data.path());
    let commits = || backup.directory.path().join("commits").read_dir().map_or(0, Iterator::count);
    let survivor = backup.start(&broker, &["--every", "30ms"]);
    survivor.wait_out("point");
    for _ in 0..4 {
        let (killed, before) = (backup.start(&broker, &["--every", "30ms", "--keep", "1ms"]), commits());
        eventually("the writers commit", || {
            append(&broker, 1, 10_000);
            commits() > before + 3
        });
        drop(killed);
    }
    survivor.interrupt();
    let _ = survivor.end().done();
    backup.verify();
    let created = backup.start(&broker, &["--keep", "1ms"]).end().done().json();
    assert_eq!(restored(&backup, &broker, &created), read(&broker, "orders"));
    broker.stop();
}

#[test]
fn mistakes_give_clear_errors_and_change_nothing() {
    let (data, other_data, backup) = (folder(), folder(), Backup::new());
    let (broker, other) = (start(data.path()), start(other_data.path()));
    backup.create(&broker);
    let before = contents(backup.directory.path());
    assert!(backup.start(&other, &["--every", "1s"]).end().failed().contains("belongs to cluster"));
    assert!(Backup::new().start(&broker, &["--topic", "odrers"]).end().failed().contains("no topic matches"));
    assert!(backup.start(&broker, &["--every", "0"]).end().misused().contains("--every"));
    assert!(backup.start(&broker, &["--keep", "30"]).end().misused().contains("add a unit"));
    assert!(broker.cli(&["backup", "create", "bucket"]).misused().contains("file:///"));
    unchanged(backup.directory.path(), &before);
    broker.stop();
    other.stop();
}

#[test]
fn a_narrower_selection_than_the_newest_points_is_refused() {
    let (data, backup) = (folder(), Backup::new());
    let broker = start(data.path());
    broker.client().create_topic("clicks", 1, &[]);
    let create = |flags: &str| backup.start(&broker, &flags.split(' ').collect::<Vec<_>>()).end();
    for same_or_wider in ["--topic clicks", "--topic c.*", "--topic clicks --topic orders"] {
        let _ = create(same_or_wider).done();
    }
    let before = contents(backup.directory.path());
    for flags in ["--keep 1ms", "--full", "--allow-partial", "--every 1s"] {
        assert!(create(&format!("--topic clicks {flags}")).failed().contains("leaves out orders"));
    }
    unchanged(backup.directory.path(), &before);

    std::fs::remove_dir_all(backup.directory.path().join("data")).unwrap();
    assert!(create("--topic clicks --topic orders").failed().contains("--full"));
    assert_eq!(create("--topic clicks --topic orders --full").done().json()["topics"], 2);
    broker.stop();
}

#[test]
fn only_the_last_directory_of_a_store_is_created() {
    let (data, mount) = (folder(), folder());
    let parent = mount.path().join("volume");
    let (url, missing) =
        (format!("file://{}", parent.display()), format!("{} does not exist", parent.display()));
    let broker = Start::new(data.path()).set("offsets.topic.num.partitions", 1);
    let broker = broker
        .set("remote.log.storage.system.enable", true)
        .set("ringlog.remote.url", format!("{url}/archive"))
        .ready();
    broker.client().create_topic("orders", 1, &[]);
    let create = || broker.cli(&["backup", "create", &format!("{url}/backup")]);
    assert!(create().failed().contains(&missing));
    eventually("the broker reports its store", || {
        broker.cli(&["cluster", "status", "--json"]).out.contains(&missing)
    });
    assert!(!parent.exists());

    std::fs::create_dir(&parent).unwrap();
    let _ = create().done();
    eventually("the broker creates its store", || parent.join("archive").exists());
    broker.stop();
}

#[test]
fn throttling_with_status_400_is_retried() {
    let (data, server) = (folder(), Gcs::throttling());
    let broker = start(data.path());
    append(&broker, 1, 10);
    let (url, endpoint) = (server.url("backup"), server.endpoint());
    let credentials = format!("file:{}", server.key_file().display());
    let store = [url.as_str(), "--endpoint", &endpoint, "--credentials", &credentials];
    for command in [&["backup", "create"][..], &["restore", "--topic", "orders", "--as", "copy"]] {
        let _ = broker.cli(&[command, &store].concat()).done();
    }
    assert_eq!(read(&broker, "copy"), read(&broker, "orders"));
    broker.stop();
}

#[test]
fn a_bucket_that_forbids_and_throttles_overwrites_takes_backups() {
    let (data, server) = (folder(), Gcs::strict());
    let broker = start(data.path());
    let (url, endpoint) = (server.url("backup"), server.endpoint());
    let credentials = format!("file:{}", server.key_file().display());
    let store = [url.as_str(), "--endpoint", &endpoint, "--credentials", &credentials];
    for _ in 0..2 {
        append(&broker, 1, 10);
        let _ = broker.cli(&[&["backup", "create"][..], &store].concat()).done();
    }
    let pruned = run(&[&["backup", "prune", "--keep", "1ms"][..], &store].concat());
    assert!(pruned.status == Some(1) && pruned.err.contains("retention policy"), "{pruned:?}");
    let _ = broker.cli(&[&["restore", "--topic", "orders", "--as", "copy"][..], &store].concat()).done();
    assert_eq!(read(&broker, "copy"), read(&broker, "orders"));
    broker.stop();
}

#[test]
fn a_full_disk_fails_the_backup_and_keeps_the_earlier_points() {
    with_small_disk(|disk| {
        let data = folder();
        let broker = start(data.path());
        let backup = Backup { url: format!("file://{}", disk.data().display()), ..Backup::new() };
        backup.create(&broker);
        let [spare, ballast] = ["spare", "ballast"].map(|name| disk.mount_point().join(name));
        std::fs::write(&spare, vec![1; 200_000]).unwrap();
        let filled = ringlog_tests::small_disk::run("fallocate", &["-l", "1G", ballast.to_str().unwrap()]);
        assert!(filled.is_err());
        std::fs::remove_file(spare).unwrap();
        append(&broker, 4, 500_000);
        let ran = backup.start(&broker, &[]).end();
        assert!(ran.failed().contains("space"), "{}", ran.err);
        let _ = run(&["backup", "list", &backup.url]).done();
        std::fs::remove_file(ballast).unwrap();
        assert_eq!(backup.create(&broker)["point"], 2);
        backup.verify();
        broker.stop();
    });
}

#[test]
fn the_runbook_restores_a_topic_and_a_cluster() {
    let (data, new_data, backup) = (folder(), folder(), Backup::new());
    let (broker, new) = (start(data.path()), Start::new(new_data.path()).ready());
    let follow = |text: &str, broker: &Broker| {
        shell(&format!("backup={}\n{}", backup.url, code_block(text)), backup.directory.path(), broker);
    };
    append(&broker, 3, 10);
    let expected = read(&broker, "orders");
    follow("ringlog backup create", &broker);
    append(&broker, 1, 10);
    follow("--as orders-before", &broker);
    assert_eq!(read(&broker, "orders-before"), expected);
    assert_eq!(broker.client().delete_topic("orders"), 0);
    follow("--topic orders --groups", &broker);
    assert_eq!(read(&broker, "orders"), expected);
    follow("restore $backup --dry-run", &new);
    assert_eq!(read(&new, "orders"), expected);
    broker.stop();
    new.stop();
}
