//! Damage of every kind: found, repaired where it can be, refused where not.

mod compacted;
mod interrupted;
mod lab;

use super::look::look;
use super::report::{Repair, Report};
use super::segments::check_partition;
use indicatif::ProgressBar;
use lab::{Lab, TOPIC, bases, filled, key, log_settings};
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::{Batch, Image, Record};
use ringlog_machine::control_plane::files::version_file::{self, BASE_FORMAT, FORMAT};
use ringlog_storage::disk::Disk;
use ringlog_storage::job::run;
use ringlog_storage::layout;
use ringlog_storage::recovery::Error;
use std::os::unix::fs::{FileExt, MetadataExt};
use uuid::Uuid;

#[test]
fn a_good_folder_has_no_findings_and_is_left_as_it_is() {
    let lab = filled();
    // As it is where the folder is a mount of its own.
    std::fs::create_dir(lab.path("lost+found")).unwrap();
    let before = lab.all_files();
    let (folder, report) = look(&lab.disk).unwrap();
    assert_eq!(report.findings, []);
    assert!(report.segments >= 4 && report.batches == 59, "{report:?}");
    assert_eq!((folder.partitions[&key(0)].end, folder.partitions[&key(1)].end), (102, 16));
    assert!(lab.all_files() == before, "a check changes nothing");
}

#[test]
fn a_log_that_was_cut_has_no_findings() {
    let lab = filled();
    let sealed = bases(&lab, 0)[1];
    for (cut, end) in [(Some(sealed + 5), sealed + 4), (None, 500)] {
        let mut life = lab.start();
        let ix = life.store.open(key(0), log_settings());
        match cut {
            Some(to) => assert!(life.store.truncate(ix, to)),
            None => life.store.restart_at(ix, end),
        }
        life.settle();
        life.append(0);
        drop(life);
        // Only the log knows of the cut: the checkpoint still names what was there before.
        let (folder, report) = look(&lab.disk).unwrap();
        assert_eq!((report.findings, folder.partitions[&key(0)].end), (Vec::new(), end + 2));
        assert_eq!(lab.start().read_all(0), end + 2);
    }
    // The cut is logged, and the process ends before it cuts any file.
    let mut life = lab.start();
    (0..40).for_each(|_| life.append(0));
    life.checkpoint();
    let ix = life.store.open(key(0), log_settings());
    assert!(life.store.truncate(ix, 510));
    while let Some((id, job)) = life.store.next_job() {
        let output = run(&lab.disk, &life.files, job).unwrap();
        life.store.job_done(id, output);
    }
    let submission = life.store.next_commit().expect("the frame of the cut");
    let path = life.store.wal_path(submission.file);
    let file = std::fs::OpenOptions::new().write(true).open(lab.path(&path)).unwrap();
    file.write_all_at(&submission.buffer, submission.position).unwrap();
    drop(life);
    assert!(bases(&lab, 0).len() > 1, "segments that were cut are still there");
    assert_eq!(lab.findings(), []);
    assert_eq!(lab.start().read_all(0), 510);
    assert_eq!(bases(&lab, 0).len(), 1);
    assert_eq!(lab.findings(), []);
}

#[test]
fn a_log_that_was_emptied_has_no_findings() {
    let lab = filled();
    let mut life = lab.start();
    let ix = life.store.open(key(1), log_settings());
    let end = life.store.end_offset(ix);
    life.store.roll(ix);
    life.store.advance_start(ix, end);
    life.settle();
    drop(life);
    // The checkpoint still names the segment, as the one that is appended to.
    assert!(bases(&lab, 1).is_empty());
    assert_eq!(lab.findings(), []);
}

#[test]
fn what_a_newer_binary_wrote_is_not_looked_at() {
    let lab = filled();
    std::fs::write(lab.path("LOCK"), b"").unwrap();
    let version = std::fs::read_to_string(lab.path("VERSION")).unwrap();
    let newer = version.replace(&format!("format = {BASE_FORMAT}"), &format!("format = {}", FORMAT + 1));
    std::fs::write(lab.path("VERSION"), newer).unwrap();
    let before = lab.all_files();
    for repair in [false, true] {
        let accept_loss = vec!["t/0".to_owned()];
        let args = super::CheckArgs { data_dir: vec![lab.path("")], json: false, repair, accept_loss };
        let refusal = super::run(&args).unwrap_err().to_string();
        assert!(refusal.contains("run the newer Ringlog version that wrote it"), "{refusal}");
    }
    assert!(lab.all_files() == before, "nothing is changed");
}

#[test]
fn a_damaged_sealed_segment_is_cut_at_the_last_good_batch() {
    let lab = filled();
    let all = bases(&lab, 0);
    let damaged = all[1];
    let path = layout::segment_file(&key(0), damaged);
    let whole = std::fs::read(lab.path(&path)).unwrap();
    lab.flip(&path, 2_500);
    let findings = lab.findings();
    assert_eq!(findings.len(), 1, "{findings:?}");
    let finding = &findings[0];
    assert_eq!((finding.path.as_str(), finding.touches[0].from), (path.as_str(), damaged + 4));
    assert_eq!(finding.touches[0].to, damaged + 6, "one batch of two records is touched");
    assert_eq!(
        (finding.loses[0].from, finding.loses[0].to, finding.loses[0].name()),
        (damaged + 4, 102, "t/0".into())
    );
    let Repair::Truncate { bytes, end, .. } = finding.repair else { panic!("{finding:?}") };
    assert_eq!(end, damaged + 4);

    assert!(lab.repair(&[]).unwrap().is_empty(), "nothing is given up unasked");
    assert!(lab.repair(&["t/9"]).unwrap_err().contains("no partition t/9"));
    lab.repair(&["t/0"]).unwrap();
    assert_eq!(lab.findings(), []);
    let aside = format!("stray/damaged/{TOPIC}/0/{damaged:020}.from-{bytes}");
    let kept = std::fs::read(lab.path(&aside)).unwrap();
    assert_eq!(kept.len() as u64 + bytes, whole.len() as u64, "the damaged bytes are kept");
    assert_eq!(kept[4096..], whole[bytes as usize + 4096..]);
    let later = std::fs::read(lab.path(&format!("stray/damaged/{TOPIC}/0/{:020}.from-0", all[2]))).unwrap();
    assert!(!later.is_empty(), "segments behind the damage are kept, too");

    let mut life = lab.start();
    assert_eq!((life.end(0), life.end(1)), (damaged + 4, 16));
    assert_eq!(life.read_all(0), damaged + 4);
    for _ in 0..20 {
        life.append(0);
    }
    life.checkpoint();
    assert_eq!(life.read_all(0), damaged + 44);
    drop(life);
    assert_eq!(lab.findings(), []);
    assert_eq!(lab.start().read_all(0), damaged + 44);
}

/// Their shard keys may be missing from the local metadata.
#[test]
fn a_repair_keeps_partitions_on_their_shards() {
    for first in 0..3 {
        let lab = filled();
        let sealed = bases(&lab, 0)[1];
        lab.recover_on(3, &|key| (first + key.partition.unsigned_abs()) % 3).unwrap();
        lab.flip(&layout::segment_file(&key(0), sealed), 100);
        lab.repair(&["t/0"]).unwrap();
        let (folder, report) = look(&lab.disk).unwrap();
        assert_eq!((report.findings, folder.partitions[&key(0)].end), (Vec::new(), sealed));
        assert_eq!([0, 1].map(|index| folder.shards[&key(index)]), [first, (first + 1) % 3]);
    }
}

#[test]
fn segments_behind_damage_are_moved_and_nothing_kept_before_is_lost() {
    let lab = filled();
    let [_, damaged, later, ..] = bases(&lab, 0)[..] else { panic!("several segments") };
    let inode = std::fs::metadata(lab.path(&layout::segment_file(&key(0), later))).unwrap().ino();
    let kept = layout::damaged_file(&key(0), later, 0);
    lab.disk.make_dirs(&layout::damaged_dir(&key(0))).unwrap();
    std::fs::write(lab.path(&kept), b"of an earlier repair").unwrap();
    lab.flip(&layout::segment_file(&key(0), damaged), 2_500);
    lab.repair(&["t/0"]).unwrap();
    assert_eq!(std::fs::read(lab.path(&kept)).unwrap(), b"of an earlier repair");
    let moved = std::fs::metadata(lab.path(&format!("{kept}.1"))).unwrap();
    assert_eq!(moved.ino(), inode, "a copy needs room");
}

#[test]
fn damage_at_the_start_of_a_segment_or_a_missing_one_ends_the_log_there() {
    for is_missing in [false, true] {
        let lab = filled();
        let damaged = bases(&lab, 0)[2];
        let path = layout::segment_file(&key(0), damaged);
        if is_missing {
            std::fs::remove_file(lab.path(&path)).unwrap();
        } else {
            lab.flip(&path, 100);
        }
        assert_eq!(lab.findings()[0].loses[0].from, damaged);
        lab.repair(&[&format!("{TOPIC}/0")]).unwrap();
        let mut life = lab.start();
        assert_eq!((life.end(0), life.read_all(0)), (damaged, damaged));
        life.append(0);
        assert_eq!(life.read_all(0), damaged + 2);
    }
}

/// A log without the files of its first two segments. Returns where the third one begins, too.
fn without_front() -> (Lab, i64) {
    let lab = filled();
    let [first, second, third, ..] = bases(&lab, 0)[..] else { panic!("several segments") };
    for base in [first, second] {
        std::fs::remove_file(lab.path(&layout::segment_file(&key(0), base))).unwrap();
    }
    (lab, third)
}

#[test]
fn where_the_first_segments_are_missing_the_others_stay() {
    let (lab, third) = without_front();
    let findings = lab.findings();
    assert!(findings.len() == 2 && findings.iter().all(|f| f.loses.is_empty()), "{findings:?}");
    let before = lab.all_files();
    assert_eq!(lab.repair(&["t/0"]), Ok(Vec::new()));
    assert!(lab.all_files() == before, "nothing is given up for them");
    let mut life = lab.start();
    assert_eq!(life.end(0), 102);
    let ix = life.store.open(key(0), log_settings());
    life.store.advance_start(ix, third);
    life.settle();
    assert_eq!(life.read_all(0), 102);
    drop(life);
    assert_eq!(lab.findings(), []);
}

#[test]
fn the_log_of_groups_is_cut_where_its_first_segments_are_missing() {
    let (lab, _) = without_front();
    let (folder, _) = look(&lab.disk).unwrap();
    let records = vec![Record::Topic { id: TOPIC, name: OFFSETS_TOPIC.to_owned() }];
    let (mut image, mut report) = (Image::default(), Report::default());
    image.replay(&Batch { offset: 1, base: None, timestamp_ms: 1, records });
    let partition = &folder.partitions[&key(0)];
    check_partition(&lab.disk, &image, partition, &ProgressBar::hidden(), &mut report).unwrap();
    let repairs: Vec<_> = report.findings.into_iter().map(|finding| finding.repair).collect();
    assert_eq!(repairs, [Repair::Truncate { segment: 0, bytes: 0, end: 0 }, Repair::WithEarlier]);
}

#[test]
fn a_damaged_active_segment_loses_what_the_log_still_has_behind_it_too() {
    let lab = filled();
    let path = layout::segment_file(&key(1), 0);
    // In the second of seven batches.
    lab.flip(&path, 1_500);
    let findings = lab.findings();
    let loses = (findings[0].loses[0].from, findings[0].loses[0].to);
    assert_eq!((findings.len(), loses), (1, (2, 16)));
    let damaged = std::fs::read(lab.path(&path)).unwrap();
    lab.repair(&["t/1"]).unwrap();
    let mut life = lab.start();
    assert_eq!((life.end(1), life.read_all(1), life.read_all(0)), (2, 2, 102));
    life.append(1);
    life.append(1);
    assert_eq!(life.read_all(1), 6);
    life.checkpoint();
    drop(life);
    assert_eq!(lab.findings(), []);
    let Repair::Truncate { bytes, .. } = findings[0].repair else { panic!("{findings:?}") };
    let aside = format!("stray/damaged/{TOPIC}/1/{:020}.from-{bytes}", 0);
    let kept = std::fs::read(lab.path(&aside)).unwrap();
    assert!(kept.starts_with(&damaged[bytes as usize..3_000]), "the damaged bytes are kept");
}

#[test]
fn no_index_is_left_where_the_log_is_said_to_be_shorter() {
    let lab = filled();
    lab.flip(&layout::segment_file(&key(1), 0), 1_500);
    // The repair ends where it would remove the index: a folder is not removed as a file is.
    let index = lab.path(&layout::index_file(&key(1), 0));
    std::fs::create_dir(&index).unwrap();
    assert!(lab.repair(&["t/1"]).unwrap_err().contains("run the same command again"));
    assert_eq!(lab.findings().len(), 1, "all of the segment is still recorded");
    std::fs::remove_dir(&index).unwrap();
    lab.repair(&["t/1"]).unwrap();
    assert_eq!(lab.findings(), []);
}

#[test]
fn what_the_log_still_holds_is_taken_from_there() {
    let lab = filled();
    // In the last block, which the log has an image of since it was appended to again.
    lab.flip(&layout::segment_file(&key(1), 0), 6_000);
    assert_eq!(lab.findings().len(), 1);
    let done = lab.repair(&["t/1"]).unwrap();
    assert!(done.len() == 1 && done[0].contains("no records were lost"), "{done:?}");
    let lost = version_file::read(&lab.disk, 1).unwrap().unwrap().lost;
    assert!(lost.is_empty(), "the controller is told of nothing: {lost:?}");
    assert_eq!(lab.findings(), []);
    assert_eq!(lab.start().read_all(1), 16);
}

#[test]
fn a_damaged_index_is_removed_without_loss() {
    let lab = filled();
    let index = layout::index_file(&key(0), bases(&lab, 0)[0]);
    lab.flip(&index, 60);
    let findings = lab.findings();
    assert_eq!((findings.len(), &findings[0].repair), (1, &Repair::RemoveIndex));
    lab.repair(&[]).unwrap();
    assert!(!lab.path(&index).exists());
    assert_eq!(lab.findings(), []);
}

#[test]
fn a_hole_in_the_log_is_cut_only_when_all_that_lose_are_named() {
    let lab = Lab::new();
    let mut life = lab.start();
    for partition in [0, 1, 0, 1, 0] {
        life.append(partition);
    }
    drop(life);
    let log = "wal/1/0/00000000.wal";
    // The third of five commits, of one block each behind the file's head.
    lab.flip(log, 3 * 4096 + 300);
    assert!(matches!(lab.recover(), Err(Error::Damaged { .. })), "the broker refuses to start");
    let findings = lab.findings();
    assert_eq!(findings.len(), 1);
    assert_eq!((findings[0].path.as_str(), findings[0].position), (log, Some(3 * 4096)));
    let loses: Vec<_> = findings[0].loses.iter().map(|o| (o.name(), o.from, o.to)).collect();
    assert_eq!(loses, [("t/0".to_owned(), 2, 6), ("t/1".to_owned(), 2, 4)]);
    let before = lab.all_files();
    assert!(lab.repair(&["t/0"]).unwrap_err().contains("--accept-loss t/1"));
    assert!(lab.all_files() == before, "a refusal changes nothing");
    lab.repair(&["t/0", "t/1"]).unwrap();
    assert_eq!(lab.findings(), []);
    let copy = std::fs::read(lab.path("stray/damaged/wal-1-0/00000000.wal")).unwrap();
    assert!(
        before.iter().any(|(path, bytes)| path.ends_with(log) && *bytes == copy),
        "the log is kept as it was"
    );
    let mut life = lab.start();
    assert_eq!((life.read_all(0), life.read_all(1)), (2, 2));
    life.append(0);
    assert_eq!(life.read_all(0), 4);
}

#[test]
fn older_damage_is_left_when_the_log_is_cut() {
    let lab = filled();
    let mut life = lab.start();
    for partition in [0, 1, 0, 1] {
        life.append(partition);
    }
    drop(life);
    let damaged = bases(&lab, 0)[1];
    lab.flip(&layout::segment_file(&key(0), damaged), 2_500);
    let generation = layout::read_current(&lab.disk).unwrap().unwrap().generation;
    // The first of the new commits.
    lab.flip(&layout::wal_file(generation, 0, 0), 4096 + 300);
    assert_eq!(lab.findings().len(), 2);
    lab.repair(&["t/0", "t/1"]).unwrap();
    let left = lab.findings();
    assert_eq!((left.len(), left[0].loses[0].from), (1, damaged + 4), "{left:?}");
    let mut life = lab.start();
    assert_eq!((life.end(0), life.end(1)), (102, 16), "only what the log has lost is gone");
    drop(life);
    lab.repair(&["t/0"]).unwrap();
    assert_eq!((lab.findings(), lab.start().end(0)), (Vec::new(), damaged + 4));
}

#[test]
fn what_is_left_for_another_run_is_not_lost_yet() {
    let lab = filled();
    let mut life = lab.start();
    (0..3).for_each(|_| life.append(1));
    drop(life);
    lab.flip(&layout::segment_file(&key(0), bases(&lab, 0)[1]), 2_500);
    let generation = layout::read_current(&lab.disk).unwrap().unwrap().generation;
    // The first of the new commits.
    lab.flip(&layout::wal_file(generation, 0, 0), 4096 + 300);
    let lost = || version_file::read(&lab.disk, 1).unwrap().unwrap().lost;
    lab.repair(&["t/0", "t/1"]).unwrap();
    assert_eq!(lost(), [(TOPIC, 1)], "the log had nothing of the other");
    lab.repair(&["t/0"]).unwrap();
    assert_eq!(lost(), [(TOPIC, 0), (TOPIC, 1)]);
}

#[test]
fn a_hole_that_cannot_be_read_may_touch_every_partition_of_the_shard() {
    let lab = Lab::new();
    let mut life = lab.start();
    for partition in [2, 0, 1, 0] {
        life.append(partition);
    }
    drop(life);
    // The commit's head itself.
    lab.flip("wal/1/0/00000000.wal", 3 * 4096 + 2);
    let findings = lab.findings();
    let names: Vec<_> = findings[0].loses.iter().map(super::report::Offsets::name).collect();
    assert!(findings[0].what.contains("any partition of the shard may be affected"));
    assert_eq!(names, ["t/0", "t/2"], "t/1 is known to nobody any more");
    assert!(lab.repair(&["t/0"]).is_err());
}

#[test]
fn what_cannot_be_repaired_is_refused() {
    let lab = filled();
    let current = layout::read_current(&lab.disk).unwrap().unwrap();
    let checkpoint = layout::checkpoint_file(current.generation, 0, 1);
    lab.flip(&checkpoint, 70);
    let findings = lab.findings();
    assert_eq!((findings.len(), findings[0].path.as_str()), (1, checkpoint.as_str()));
    assert!(lab.repair(&["t/0"]).unwrap_err().contains("--repair cannot fix"));

    for path in ["VERSION", "wal/CURRENT"] {
        let lab = filled();
        lab.flip(path, 3);
        assert!(!lab.findings().is_empty(), "{path}");
    }
}

#[test]
fn damaged_and_missing_metadata_are_named_with_what_to_do() {
    let (log, snapshot) = ("metadata/raft/000000000001.log", "metadata/raft/000000000001.snapshot");
    let (current, behind) = ("metadata/raft/current", 4096 + 90);
    for (path, at, what) in [
        (current, Some(3), "the file is corrupt"),
        (snapshot, Some(60), "the snapshot is corrupt"),
        (snapshot, None, "the file is missing, but metadata/raft/current refers to it"),
        (log, Some(9), "the header block is corrupt"),
        (log, Some(behind), "committed metadata is corrupt at byte 4096"),
        (log, None, "the file is missing, but metadata/raft/current refers to it"),
        (current, None, "the data directory has data but no metadata"),
    ] {
        let lab = filled();
        match at {
            Some(at) => lab.flip(path, at),
            None => std::fs::remove_file(lab.path(path)).unwrap(),
        }
        let findings = lab.findings();
        let text = findings[0].text();
        assert!(text.contains(what) && text.contains("restore it from a backup"), "{path}: {text}");
        assert!(path == current || text.contains(path), "{path}: {text}");
        assert!(lab.repair(&["t/0"]).is_err(), "no metadata, no repair");
    }
}

#[test]
fn a_generation_file_that_says_nothing_is_named_with_what_to_do() {
    let damaged = filled();
    damaged.flip(layout::CURRENT, 0);
    let missing = filled();
    std::fs::remove_file(missing.path(layout::CURRENT)).unwrap();
    for (lab, what) in [(damaged, "the file is corrupt"), (missing, "the file is missing")] {
        let findings = lab.findings();
        assert_eq!(findings.len(), 1, "{findings:?}");
        let text = findings[0].text();
        assert!(text.starts_with(&format!("wal/CURRENT: {what}")), "{text}");
        assert!(text.contains("restore it from a backup"), "{text}");
        assert!(lab.repair(&["t/0"]).is_err(), "nothing can be told of the log");
    }
}

#[test]
fn strangers_are_found_and_what_was_set_aside_is_noted() {
    let lab = filled();
    std::fs::write(lab.path("topics/notes.txt"), b"x").unwrap();
    std::fs::write(lab.path(&format!("{}/00000000000000009999.log", layout::partition_dir(&key(0)))), b"x")
        .unwrap();
    std::fs::create_dir_all(lab.path("stray/old")).unwrap();
    std::fs::create_dir_all(lab.path(&layout::topic_dir(Uuid::from_u128(9)))).unwrap();
    let (_, report) = look(&lab.disk).unwrap();
    let paths: Vec<_> = report.findings.iter().map(|f| f.path.as_str()).collect();
    assert_eq!(paths.len(), 2, "{paths:?}");
    assert!(paths.contains(&"topics/notes.txt"));
    assert_eq!(report.notes.len(), 2, "{:?}", report.notes);
}
