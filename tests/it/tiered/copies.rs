//! Stores and data directories that are replaced by older copies, or cloned.

use super::features::run;
use super::*;
use crate::restart::{epoch_end, leader_epoch};
use std::fs;
use std::process::Command;

const KEEPS_SEGMENTS: [(&str, &str); 2] = [("local.retention.ms", "-2"), ("retention.ms", "-1")];

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Starts a broker, archives some offsets of `t`, and stops it.
fn archive(remote: &Remote, data: &Path, offsets: Range<i64>) {
    let broker = remote.start(data).ready();
    let mut client = broker.client();
    if offsets.start == 0 {
        create(&mut client, "t", 1, 1, &KEEPS_SEGMENTS);
    }
    for offset in offsets {
        append(&mut client, "t", 0, offset..offset + 1);
        wait_archived(&mut client, "t", 0, offset + 1);
    }
    broker.stop();
}

#[track_caller]
fn check_from_store(broker: &Broker, end: i64) {
    run(broker, "topic alter t --config local.retention.ms=1");
    wait_local_start(&mut broker.client(), "t", 0, end);
    check(broker, "t", 0, 0..end);
}

#[test]
fn a_store_without_the_last_uploads_gets_them_again() {
    let (remote, data, old) = (Remote::new(), folder(), folder());
    archive(&remote, data.path(), 0..1);
    copy(&remote.path(), old.path());
    archive(&remote, data.path(), 1..3);
    copy(old.path(), &remote.path());
    check_from_store(&remote.start(data.path()).ready(), 3);
}

#[test]
fn a_lost_manifest_is_derived_from_the_objects() {
    let (remote, data) = (Remote::new(), folder());
    archive(&remote, data.path(), 0..3);
    let broker = remote.start(data.path()).ready();
    check_from_store(&broker, 3);
    broker.stop();
    let mut manifests = remote.objects();
    manifests
        .retain(|path| path.iter().any(|part| part == "data") && path.metadata().unwrap().len() < 10_000);
    assert!(!manifests.is_empty());
    manifests.iter().for_each(|path| fs::remove_file(path).unwrap());
    check(&remote.start(data.path()).ready(), "t", 0, 0..3);
}

#[test]
fn a_broker_from_a_snapshot_continues_after_its_archive() {
    let (remote, data, snapshot) = (Remote::new(), folder(), folder());
    archive(&remote, data.path(), 0..1);
    copy(data.path(), snapshot.path());
    archive(&remote, data.path(), 1..3);
    let broker = remote.start(snapshot.path()).ready();
    append(&mut broker.client(), "t", 0, 3..4);
    check(&broker, "t", 0, 0..4);
    broker.wait_stderr("ringlog remote take-over", 1);
    run(&broker, "remote take-over");
    check_from_store(&broker, 4);
}

#[test]
fn a_clone_deletes_nothing() {
    let (remote, data, cloned) = (Remote::new(), folder(), folder());
    archive(&remote, data.path(), 0..1);
    copy(data.path(), cloned.path());
    let original = remote.start(data.path()).ready();
    check_from_store(&original, 1);
    let clone = remote.start(cloned.path()).ready();
    assert_eq!(clone.client().delete_topic("t"), 0);
    clone.wait_stderr("ringlog remote take-over", 1);
    append(&mut original.client(), "t", 0, 1..3);
    check_from_store(&original, 3);
    run(&original, "remote verify t --deep");
}

#[test]
fn archived_epochs_end_where_they_did() {
    let (remote, data) = (Remote::new(), folder());
    (0..3).for_each(|offset| archive(&remote, data.path(), offset..offset + 1));
    let broker = remote.start(data.path()).ready();
    let mut client = broker.client();
    check(&broker, "t", 0, 0..3);
    let epochs = 0..leader_epoch(&mut client);
    let mut ends = || Vec::from_iter(epochs.clone().map(|epoch| epoch_end(&mut client, epoch).1));
    let local = ends();
    assert!([1, 2, 3].iter().all(|end| local.contains(end)), "{local:?}");
    check_from_store(&broker, 3);
    assert_eq!(ends(), local);
}
