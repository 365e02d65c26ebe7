//! Repairs that end at any of their steps.

use super::lab::{Lab, TOPIC, bases, filled, key, log_settings};
use crate::check::look::look;
use crate::check::repair::repair;
use crate::check::report::Offsets;
use crate::check::unfinished::{self, Unfinished};
use crate::check::{CheckArgs, run};
use ringlog_machine::control_plane::files::version_file;
use ringlog_storage::PartitionKey;
use ringlog_storage::checkpoint::{Checkpoint, Kind};
use ringlog_storage::disk::{Disk, Entry, File, Open, RealDisk, replace_file};
use ringlog_storage::layout;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

/// A disk on which so many more changes of folders succeed.
struct Dying {
    disk: RealDisk,
    left: AtomicU64,
}

impl Dying {
    fn step(&self) -> io::Result<()> {
        let left = self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        left.map(|_| ()).map_err(|_| io::Error::other("it is over"))
    }
}

impl Disk for Dying {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        self.disk.open(path, how)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        self.disk.list(dir)
    }

    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        self.disk.make_dirs(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.step()?;
        self.disk.sync_dir(dir)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.step()?;
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        self.step()?;
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

#[test]
fn no_segment_goes_while_the_log_still_counts_on_it() {
    // In the middle of a segment, and at its beginning.
    for at in [2_500, 100] {
        let (mut steps, mut is_done) = (0, false);
        while !is_done {
            let lab = filled();
            let all = bases(&lab, 0);
            lab.flip(&layout::segment_file(&key(0), all[1]), at);
            let damage = lab.findings()[0].loses[0].from;
            let dying = Dying { disk: RealDisk::new(lab.dir.path()), left: AtomicU64::new(steps) };
            let (folder, report) = look(&lab.disk).unwrap();
            is_done = repair(&dying, &folder, &report, &["t/0".to_owned()]).is_ok();
            let counts = lab.findings().iter().any(|finding| !finding.loses.is_empty());
            assert!(!counts || bases(&lab, 0) == all, "after {steps} steps");
            // A start comes in between, and appends.
            if !counts {
                let mut life = lab.start();
                assert_eq!((life.end(0), life.read_all(0)), (damage, damage));
                life.append(0);
                assert_eq!(life.read_all(0), damage + 2);
            }
            steps += 1;
        }
        assert!(steps > 10, "it has many");
    }
}

/// A hole in the log, and behind it a log start that let go of segments. The first that is left is damaged.
fn holed() -> (Lab, i64) {
    let lab = filled();
    let start = bases(&lab, 0)[2];
    let mut life = lab.start();
    life.append(1);
    let ix = life.store.open(key(0), log_settings());
    life.store.advance_start(ix, start);
    life.settle();
    drop(life);
    lab.flip(&layout::segment_file(&key(0), start), 2_500);
    let generation = layout::read_current(&lab.disk).unwrap().unwrap().generation;
    // The first commit, which has the append.
    lab.flip(&layout::wal_file(generation, 0, 0), 4096 + 300);
    (lab, start)
}

#[test]
fn a_repair_that_is_repeated_gives_up_no_more_than_the_first_run_would() {
    let accept = ["t/0", "t/1"];
    let (mut steps, mut is_done) = (0, false);
    while !is_done {
        let (lab, start) = holed();
        let all = bases(&lab, 0);
        let dying = Dying { disk: RealDisk::new(lab.dir.path()), left: AtomicU64::new(steps) };
        let (folder, report) = look(&lab.disk).unwrap();
        assert_eq!((all[0], report.findings.len()), (start, 2), "{:?}", report.findings);
        is_done = repair(&dying, &folder, &report, &accept.map(str::to_owned)).is_ok();
        if !is_done {
            lab.repair(&accept).unwrap();
        }
        let (folder, report) = look(&lab.disk).unwrap();
        let left: Vec<i64> = report.findings.iter().flat_map(|f| &f.loses).map(|loses| loses.from).collect();
        assert_eq!((report.findings.len(), left), (1, vec![start + 4]), "after {steps} steps");
        assert_eq!(folder.partitions[&key(0)].state.log_start, start, "after {steps} steps");
        assert_eq!(bases(&lab, 0), all, "after {steps} steps");
        steps += 1;
    }
    assert!(steps > 10, "it has many");
}

/// A log whose fourth commit of six is damaged, and a checkpoint that knows all of them to be durable. Partition 2 has
/// nothing from there on.
fn stated() -> Lab {
    let lab = Lab::new();
    let mut life = lab.start();
    for partition in [2, 0, 1, 0, 1, 0] {
        life.append(partition);
    }
    drop(life);
    let checkpoint = Checkpoint {
        kind: Kind::Delta,
        generation: 1,
        shard: 0,
        sequence: 1,
        covered: 0,
        durable: 6,
        entries: Vec::new(),
    };
    replace_file(&lab.disk, &layout::checkpoint_file(1, 0, 1), &checkpoint.encode()).unwrap();
    lab.flip(&layout::wal_file(1, 0, 0), 4 * 4096 + 300);
    lab
}

#[test]
fn a_cut_that_is_repeated_needs_no_more_names_than_the_first() {
    let accept = ["t/0", "t/1"];
    let (mut steps, mut was_vague, mut is_cut) = (0, false, false);
    while !is_cut {
        let lab = stated();
        let dying = Dying { disk: RealDisk::new(lab.dir.path()), left: AtomicU64::new(steps) };
        let (folder, report) = look(&lab.disk).unwrap();
        assert!(repair(&dying, &folder, &report, &accept.map(str::to_owned)).is_err());
        let holes = look(&lab.disk).unwrap().0.holes;
        was_vague |= holes.values().any(|hole| hole.is_vague);
        is_cut = holes.is_empty();
        lab.repair(&accept).unwrap_or_else(|refusal| panic!("after {steps} steps: {refusal}"));
        let (folder, report) = look(&lab.disk).unwrap();
        let ends: Vec<i64> = folder.partitions.values().map(|partition| partition.end).collect();
        assert_eq!((report.findings, ends), (Vec::new(), vec![2; 3]), "after {steps} steps");
        let lost = version_file::read(&lab.disk, 1).unwrap().unwrap().lost;
        assert_eq!(lost, [(TOPIC, 0), (TOPIC, 1)], "after {steps} steps");
        steps += 1;
    }
    assert!(was_vague, "what was cut said whose it was");
}

#[test]
fn what_only_frames_behind_a_hole_tell_of_can_be_named_each_time() {
    // The metadata do not know its topic.
    let gone = PartitionKey { topic: Uuid::from_u128(0x71), partition: 0 };
    let (mut steps, mut is_done) = (0, false);
    while !is_done {
        let lab = Lab::new();
        let mut life = lab.start();
        life.append(0);
        life.append(0);
        life.append_to(gone);
        let ix = life.store.open(gone, log_settings());
        life.store.delete(ix);
        life.settle();
        drop(life);
        // The second of four commits.
        lab.flip(&layout::wal_file(1, 0, 0), 2 * 4096 + 300);
        let (folder, report) = look(&lab.disk).unwrap();
        let names: Vec<String> = report.findings[0].loses.iter().map(Offsets::name).collect();
        assert_eq!(names, ["t/0".to_owned(), gone.to_string()]);
        let dying = Dying { disk: RealDisk::new(lab.dir.path()), left: AtomicU64::new(steps) };
        is_done = repair(&dying, &folder, &report, &names).is_ok();
        if !is_done {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            lab.repair(&names).unwrap_or_else(|refusal| panic!("after {steps} steps: {refusal}"));
        }
        assert_eq!((lab.findings(), lab.start().end(0)), (Vec::new(), 2), "after {steps} steps");
        steps += 1;
    }
    assert!(steps > 10, "it has many");
}

#[test]
fn only_a_hole_that_was_accepted_is_cut_without_names() {
    // Shard and first frame of the cut that was accepted; the hole begins with frame 4.
    for (cut, is_accepted) in [((0, 4), true), ((0, 5), false), ((1, 4), false)] {
        let lab = stated();
        version_file::note_lost(&lab.disk, [(TOPIC, 0)]).unwrap();
        unfinished::note(&lab.disk, &Unfinished { cuts: [cut].into(), ..Unfinished::default() }).unwrap();
        assert_eq!(lab.repair(&[]).is_ok(), is_accepted, "{cut:?}");
    }
}

#[test]
fn a_repair_that_was_interrupted_is_a_finding_until_one_ends_or_the_broker_runs() {
    let check = |lab: &Lab, repair: bool| {
        let args = CheckArgs { data_dir: vec![lab.path("")], json: false, repair, accept_loss: Vec::new() };
        run(&args).map_err(|failure| failure.to_string())
    };
    let interrupted = || {
        let lab = filled();
        version_file::note_lost(&lab.disk, [(TOPIC, 0)]).unwrap();
        let starts = [(key(0), 10)].into();
        unfinished::note(&lab.disk, &Unfinished { starts, ..Unfinished::default() }).unwrap();
        assert!(check(&lab, false).unwrap_err().starts_with("1 finding: "));
        lab
    };
    let log_start = |lab: &Lab| look(&lab.disk).unwrap().0.partitions[&key(0)].state.log_start;
    let lab = interrupted();
    assert_eq!((check(&lab, true), check(&lab, false), log_start(&lab)), (Ok(()), Ok(()), 10));

    let lab = interrupted();
    version_file::note_registered(&lab.disk).unwrap();
    assert_eq!(check(&lab, false), Ok(()));
    // Another repair has nothing to do with it.
    lab.flip(&layout::segment_file(&key(0), bases(&lab, 0)[1]), 2_500);
    lab.repair(&["t/0"]).unwrap();
    assert_eq!((check(&lab, false), log_start(&lab)), (Ok(()), 0));
}
