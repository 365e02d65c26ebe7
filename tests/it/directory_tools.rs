//! `check`, `dump` and `doctor` with several data directories.

use ringlog_tests::broker::{Broker, Start, folder};
use ringlog_tests::cli::{Ran, run};
use ringlog_tests::files::{contents, files, flip, partition_folder, unchanged};
use ringlog_tests::requests::record;
use ringlog_tests::small_disk;
use std::fs;
use std::path::Path;
use uuid::Uuid;

fn command(args: &[&str], dirs: &[&Path]) -> Ran {
    let dirs = dirs.iter().flat_map(|dir| ["--data-dir", dir.to_str().unwrap()]);
    run(&args.iter().copied().chain(dirs).collect::<Vec<_>>())
}

fn start([home, other]: [&Path; 2]) -> Start {
    Start::new(home)
        .data_dir(other)
        .shards(1)
        .set("ringlog.balance.mode", "off")
        .set("wal.max.bytes", 16 << 20)
}

/// Puts partition N of the topic `t` into directory N, with two records each, and stops the broker.
fn fill(broker: Broker, dirs: [&Path; 2]) -> Uuid {
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    for (partition, dir) in (0..).zip(dirs) {
        client.move_replica("t", partition, dir);
        for offset in 0..2 {
            assert_eq!(client.produce("t", partition, record(&[7; 10_000])), (0, offset));
        }
    }
    let topic = client.topic_id("t");
    broker.stop();
    topic
}

fn corrupt_second_record(dir: &Path, topic: Uuid, partition: i32) {
    flip(&files(&partition_folder(dir, topic, partition), "log")[0], 15_000);
}

#[test]
fn check_repairs_all_directories_or_one_alone() {
    let root = folder();
    let paths = ["a", "b", "away"].map(|name| root.path().join(name));
    let [home, other, away] = paths.each_ref().map(|path| path.as_path());
    let dirs = [home, other];
    let topic = fill(start(dirs).ready(), dirs);
    let report = command(&["check", "--json"], &[other, home]).done().json();
    assert_eq!(report["directories"][0]["data_dir"], other.to_str().unwrap());
    assert_eq!([0, 1].map(|at| report["directories"][at]["batches"].clone()), [2, 2]);
    assert!(
        command(&["check"], &[other]).done().out.contains(&format!("{} was not checked", home.display()))
    );
    assert!(command(&["check"], &[home, home]).misused().contains("listed twice"));

    let dump = |kind, dir, extension| -> String {
        files(dir, extension)
            .iter()
            .map(|file| run(&["dump", kind, file.to_str().unwrap()]).done().out)
            .collect()
    };
    let metadata = home.join("metadata");
    assert!(dump("metadata", metadata.as_path(), "log").contains(other.to_str().unwrap()));
    assert!(dump("checkpoint", other, "ckpt").contains(&topic.to_string()));

    fs::rename(home, away).unwrap();
    assert!(command(&["check"], &[other]).failed().contains("metadata log is not in"));
    let _ = command(&["check"], &[other, away]).done();
    fs::rename(away, home).unwrap();

    (0..).zip(dirs).for_each(|(partition, dir)| corrupt_second_record(dir, topic, partition));
    assert!(command(&["check"], &dirs).failed().starts_with("2 findings"));
    let before = contents(home);
    let unknown = command(&["check", "--repair", "--accept-loss", "t/0", "--accept-loss", "t/2"], &dirs);
    assert!(unknown.failed().contains("no partition t/2"));
    let _ = command(&["check", "--repair", "--accept-loss", "t/1"], &[other]).done();
    unchanged(home, &before);
    let _ = command(&["check", "--repair", "--accept-loss", "t/0"], &dirs).done();
    let broker = start(dirs).ready();
    assert_eq!([0, 1].map(|partition| broker.client().read_all("t", partition, 0).len()), [1, 1]);
}

#[test]
fn damage_in_a_leftover_copy_is_no_finding() {
    let root = folder();
    let paths = ["a", "b", "metadata", "saved"].map(|name| root.path().join(name));
    let [first, second, metadata, saved] = paths.each_ref().map(|path| path.as_path());
    let dirs = [first, second];
    let start = || start(dirs).set("metadata.log.dir", metadata.display()).ready();
    let topic = fill(start(), dirs);
    small_disk::run("cp", &["-a", second.to_str().unwrap(), saved.to_str().unwrap()]).unwrap();
    let broker = start();
    broker.client().move_replica("t", 1, first);
    // The next entry of the Raft log records that the move is committed.
    broker.client().create_topic("later", 1, &[]);
    broker.stop();
    // As if the broker had crashed before it deleted the source.
    for name in ["wal", "checkpoint", "topics"] {
        fs::remove_dir_all(second.join(name)).unwrap();
        fs::rename(saved.join(name), second.join(name)).unwrap();
    }
    corrupt_second_record(second, topic, 1);
    let report = command(&["check", "--repair"], &dirs).done().out;
    assert!(report.contains("the replica is in another directory"), "{report}");
    assert_eq!(start().client().read_all("t", 1, 0).len(), 2);
}

#[test]
fn doctor_checks_each_directory_and_their_layout() {
    let root = folder();
    let (outer, inner) = (root.path().join("a"), root.path().join("a/b"));
    let report = command(&["doctor", "--json"], &[&inner, &outer]).json();
    let of = |check: &str, key: &str| -> Vec<&str> {
        let findings = report["findings"].as_array().unwrap().iter().filter(|it| it["check"] == check);
        findings.map(|it| it[key].as_str().unwrap()).collect()
    };
    assert_eq!(of("disk flush", "data_dir"), [&inner, &outer].map(|dir| dir.to_str().unwrap()));
    assert_eq!([of("paths", "level"), of("devices", "level")], [["fail"], ["warn"]]);
    assert!(of("metadata log", "fix")[0].contains("metadata.log.dir to a directory on mirrored"));
    assert!(!outer.exists());
}
