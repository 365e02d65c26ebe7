//! What a single node wrote before there was a Raft log: it is carried over once, and what is damaged or gone of it is
//! missed.

use super::files::{ME, draw};
use crate::disk::SimDisk;
use crate::old_metadata::{log_file, log_path, snapshot_file};
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::{Batch, Image, Record};
use ringlog_machine::control_plane::consensus::Members;
use ringlog_machine::control_plane::consensus::log::Stored;
use ringlog_machine::control_plane::files::metadata_log;
use ringlog_machine::control_plane::files::raft_log::{self, RaftLog};
use ringlog_storage::disk::{Disk, make_dirs_durably, replace_file};
use std::io::ErrorKind;
use std::sync::Arc;
use uuid::Uuid;

const CLUSTER: Uuid = Uuid::from_u128(4);
const SNAPSHOT: &str = "metadata/snapshot";

/// The cluster's id at offset 0, a feature's level at each one behind it.
fn batches(offsets: std::ops::Range<i64>) -> Vec<Batch> {
    let record = |offset| match offset {
        0 => Record::Cluster { id: CLUSTER },
        _ => Record::Feature { name: "f".into(), level: i16::try_from(offset).expect("a small number") },
    };
    let batch = |offset: i64| {
        let base = (offset > 0).then(|| offset - 1);
        Batch { offset, base, timestamp_ms: 1, records: vec![record(offset)] }
    };
    offsets.map(batch).collect()
}

fn image(batches: &[Batch]) -> Image {
    let mut image = Image::default();
    batches.iter().for_each(|batch| image.replay(batch));
    image
}

fn disk<const FILES: usize>(files: [(String, Vec<u8>); FILES]) -> SimDisk {
    let disk = SimDisk::new(Rng::new(8));
    make_dirs_durably(&disk, "metadata").expect("there is room");
    for (path, bytes) in files {
        replace_file(&disk, &path, &bytes).expect("there is room");
    }
    disk
}

/// The offset up to which everything is there.
#[track_caller]
fn reaches(disk: &SimDisk) -> Option<i64> {
    let found = metadata_log::read(disk).expect("it is whole");
    let due = image(&batches(0..found.offset().map_or(0, |offset| offset + 1)));
    assert_eq!(found.to_snapshot(), due.to_snapshot());
    found.offset()
}

#[track_caller]
fn refused(disk: &SimDisk, what: &str) {
    let error = metadata_log::read(disk).expect_err("it is damaged");
    assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
    assert!(error.to_string().contains(what), "{what:?} was due in {error}");
}

#[test]
fn metadata_of_a_single_node_are_carried_over() {
    assert!(raft_log::carried_over(&disk([])).expect("nothing is no error").is_none());
    let snapshot = image(&batches(0..3)).to_snapshot().expect("it is not empty");
    let disk =
        disk([(SNAPSHOT.to_owned(), snapshot_file(&snapshot)), (log_path(7), log_file(7, &batches(1..5)))]);
    assert_eq!(reaches(&disk), Some(4), "what the snapshot holds too is passed over");
    let carried = raft_log::carried_over(&disk).expect("it is whole").expect("there is some");
    let snapshot = image(&batches(0..5)).to_snapshot().expect("it is not empty");
    assert_eq!(carried.cluster, CLUSTER);
    assert_eq!(Batch::decode(&carried.image).expect("it is a batch"), snapshot);

    let read = raft_log::read(&disk).expect("there is nothing of Raft's yet");
    assert!(read.stored.is_fresh());
    let stored = Stored::founding(Members::founding(carried.cluster, &[ME]), carried.image.clone());
    RaftLog::open(Arc::new(disk.clone()), &read, &stored, draw(8)).expect("there is room");
    raft_log::remove_carried_over(&disk).expect("the disk works");
    assert!(raft_log::carried_over(&disk).expect("nothing is no error").is_none());
    let kept = raft_log::read(&disk).expect("it is whole").stored;
    assert_eq!(kept.snapshot().expect("the first entry").data, carried.image);
    assert!(disk.list("metadata").expect("it is there").iter().all(|entry| entry.is_dir));
}

#[test]
fn files_that_are_gone_are_missed() {
    let (first, second) = (log_file(1, &batches(0..2)), log_file(2, &batches(2..4)));
    assert_eq!(reaches(&disk([(log_path(1), first.clone()), (log_path(2), second.clone())])), Some(3));
    refused(&disk([(log_path(2), second.clone())]), "metadata/snapshot: the snapshot is missing");
    let third = log_file(3, &batches(4..5));
    refused(
        &disk([(log_path(1), first.clone()), (log_path(3), third.clone())]),
        "000000000003.log: metadata batch 2 is missing before batch 4",
    );
    // Where nothing follows in the next file, the numbers tell.
    let empty = log_file(4, &[]);
    let whole = [(log_path(1), first), (log_path(2), second), (log_path(4), empty.clone())];
    refused(&disk(whole), "metadata/snapshot: the snapshot is missing");
    refused(&disk([(log_path(4), empty)]), "metadata/snapshot: the snapshot is missing");
    // Versions before this one began the first file anew with a higher number.
    assert_eq!(reaches(&disk([(log_path(2), log_file(2, &batches(0..2)))])), Some(1));
}

#[test]
fn damage_is_told_from_what_a_crash_left() {
    let path = log_path(1);
    let log = log_file(1, &batches(0..3));
    let whole = disk([(path.clone(), log.clone())]);
    for (byte, what) in [
        (9, "the header block of a log with committed metadata is corrupt"),
        (4096 + 70, "committed metadata is corrupt at byte 4096"),
        (3 * 4096 + 70, "committed metadata is corrupt at byte 12288"),
    ] {
        whole.flip(&path, byte, 3);
        refused(&whole, what);
        whole.flip(&path, byte, 3);
    }
    // A batch that none behind it states to be durable may be torn, and a file that holds nothing else its head.
    let torn = disk([(path.clone(), log[..4 * 4096].to_vec())]);
    torn.flip(&path, 3 * 4096 + 70, 3);
    assert_eq!(reaches(&torn), Some(1));
    let begun = disk([(path.clone(), log), (log_path(2), log_file(2, &[])[..4096].to_vec())]);
    begun.flip(&log_path(2), 9, 3);
    assert_eq!(reaches(&begun), Some(2));
    let snapshot = image(&batches(0..2)).to_snapshot().expect("it is not empty");
    let damaged = disk([(SNAPSHOT.to_owned(), snapshot_file(&snapshot))]);
    damaged.flip(SNAPSHOT, 30, 0);
    refused(&damaged, "metadata/snapshot: the metadata snapshot is corrupt");
}
