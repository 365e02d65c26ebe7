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
    // A block snapshot keeps the inodes.
    fs::remove_file(snapshot.path().join("LOCK")).unwrap();
    fs::hard_link(data.path().join("LOCK"), snapshot.path().join("LOCK")).unwrap();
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

/// The claims in the store, oldest first.
fn claims(remote: &Remote) -> Vec<PathBuf> {
    let markers = fs::read_dir(remote.path().join("owners")).unwrap().flatten();
    let entries = markers.flat_map(|marker| fs::read_dir(marker.path()).unwrap().flatten());
    let mut claims: Vec<PathBuf> = entries.map(|claim| claim.path()).collect();
    claims.sort();
    claims
}

#[test]
fn a_copy_of_a_stopped_broker_changes_nothing_in_the_store() {
    let (remote, data, copied, renamed) = (Remote::new(), folder(), folder(), folder());
    archive(&remote, data.path(), 0..2);
    let original = remote.start(data.path()).ready();
    check_from_store(&original, 2);
    original.stop();
    copy(data.path(), copied.path());
    let before = (claims(&remote), remote.objects());
    for deletes in [false, true] {
        let broker = remote.start(copied.path()).ready();
        if deletes {
            assert_eq!(broker.client().delete_topic("t"), 0);
        } else {
            append(&mut broker.client(), "t", 0, 2..3);
        }
        broker.wait_stderr("ringlog remote take-over", 1);
        broker.stop();
    }
    assert_eq!((claims(&remote), remote.objects()), before);

    // The same files at another path are no copy.
    fs::rename(data.path(), renamed.path()).unwrap();
    let original = remote.start(renamed.path()).ready();
    append(&mut original.client(), "t", 0, 2..3);
    check_from_store(&original, 3);
}

#[test]
fn voters_move_to_copies_one_by_one_but_need_a_take_over_together() {
    let remote = Remote::new();
    let mut cluster = remote.cluster(3, &[]);
    create(&mut cluster.client(1), "t", 1, 3, &KEEPS_SEGMENTS);
    let move_to_copies = |cluster: &mut Cluster, ids: &[i32], offset: i64| {
        ids.iter().for_each(|id| cluster.take(*id).stop());
        for id in ids {
            let copied = folder();
            copy(&cluster.data_dirs(*id)[0], copied.path());
            cluster.change_folder(*id, copied);
        }
        cluster.start_again(ids);
        crate::replication::whole(cluster, "t");
        append(&mut cluster.client(leader(cluster, "t", 0)), "t", 0, offset..offset + 1);
    };
    let wait_for_upload = |cluster: &Cluster, offset: i64| {
        wait_archived(&mut cluster.client(leader(cluster, "t", 0)), "t", 0, offset + 1);
    };
    for (offset, id) in [(0, 1), (1, 2)] {
        move_to_copies(&mut cluster, &[id], offset);
        wait_for_upload(&cluster, offset);
        // The first new claim may have been committed before the restart.
        for _ in 0..2 {
            let newest = claims(&remote).pop();
            eventually("the claim is renewed", || claims(&remote).pop() > newest);
        }
    }
    move_to_copies(&mut cluster, &[1, 2, 3], 2);
    cluster.broker(1).wait_stderr("ringlog remote take-over", 1);
    run(cluster.broker(1), "remote take-over");
    wait_for_upload(&cluster, 2);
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
