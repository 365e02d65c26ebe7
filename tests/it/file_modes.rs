//! Other users of the host cannot read what the broker and the offline commands write, whatever the umask.

use ringlog_tests::broker::{Start, binary, folder};
use ringlog_tests::confine::clear_umask;
use ringlog_tests::files::{files, flip};
use ringlog_tests::requests::record;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn is_open(path: &Path) -> bool {
    path.metadata().unwrap().mode() & 0o077 != 0
}

#[track_caller]
fn assert_all_closed(directory: &Path) {
    for path in entries(directory) {
        assert!(!is_open(&path), "{}", path.display());
        if path.is_dir() {
            assert_all_closed(&path);
        }
    }
}

/// Runs a broker that writes records. Its directories are below `root`.
fn produce(root: &Path, data_dirs: &[&str], topic: &str) {
    let first = Start::new(&root.join(data_dirs[0]));
    let mut start = (data_dirs[1..].iter().fold(first, |start, name| start.data_dir(&root.join(name))))
        .shards(1)
        .set("metadata.log.dir", root.join("metadata").display())
        .set("ringlog.audit.enable", true);
    clear_umask(start.command());
    let broker = start.ready();
    let mut client = broker.client();
    client.create_topic(topic, 2, &[]);
    for partition in [0, 0, 1, 1] {
        assert_eq!(client.produce(topic, partition, record(&[7; 10_000])).0, 0);
    }
    broker.stop();
}

#[test]
fn new_files_are_closed_to_other_users() {
    for data_dirs in [&["a"][..], &["a", "b"]] {
        let root = folder();
        produce(root.path(), data_dirs, "t");
        assert_all_closed(root.path());
    }
}

#[test]
fn offline_commands_close_their_files() {
    let root = folder();
    let data = root.path().join("a");
    produce(root.path(), &["a"], "t");
    for segment in files(&data.join("topics"), "log") {
        flip(&segment, 5_000);
    }
    for line in ["check --repair --accept-loss t/0 --accept-loss t/1", "recover-quorum --accept-data-loss"] {
        std::fs::remove_file(data.join("LOCK")).unwrap();
        let mut command = Command::new(binary());
        clear_umask(command.args(line.split(' ')).arg("--data-dir").arg(&data));
        let output = command.output().unwrap();
        assert!(data.join("LOCK").exists() && data.join("stray/damaged").exists(), "{output:?}");
        assert_all_closed(root.path());
    }
}

#[test]
fn a_start_closes_the_directories_of_an_older_release() {
    for data_dirs in [&["a"][..], &["a", "b"]] {
        let root = folder();
        produce(root.path(), data_dirs, "t");
        assert!(Command::new("chmod").args(["-R", "go+rX"]).arg(root.path()).status().unwrap().success());
        produce(root.path(), data_dirs, "u");
        for directory in entries(root.path()) {
            assert!(is_open(&directory), "the operator chooses the mode of {}", directory.display());
            for path in entries(&directory).iter().filter(|path| path.is_dir()) {
                assert!(!is_open(path), "{}", path.display());
            }
        }
    }
}
