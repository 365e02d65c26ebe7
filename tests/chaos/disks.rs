//! Faults of disks: gone, full, slow, failing, and put back as they were.

use crate::check::{Partition, connect, view};
use crate::rounds::{CHANGES, FROZEN_MS, Made, Run, made, restart};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::eventually;
use ringlog_tests::loop_device;
use ringlog_tests::small_disk::{SmallDisk, run, with_small_disks};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What brokers say of a full disk.
pub(crate) const DISK_FULL: &[&str] =
    &["the disk is full", "the disk is almost full", "No space left on device"];
/// How long a disk takes nothing, again and again, ms.
const STALL_MS: u64 = 500;

/// The controller, and in a run of several rounds another node half of the time.
fn any(run: &mut Run, controller: usize) -> usize {
    if crate::rounds::rounds() == 1 || run.rng.below(2) == 0 { controller } else { run.other(&[controller]) }
}

/// Starts a broker that is down on an empty folder.
fn replace(run: &mut Run, made: &Made) {
    let (gone, other) = (made.gone[0], run.other(&made.gone));
    let id = i32::try_from(gone).unwrap();
    // Once it is fenced nothing new is placed on it.
    eventually("another broker tells what is lost", || {
        let told = connect(&run.cluster.address(other)).and_then(|mut stream| view(&mut stream));
        let Some(view) = told.ok().filter(|view| !view.serving.contains(&id)) else { return false };
        run.lost.extend(view.replicas.into_iter().filter(|(_, at)| *at == id).map(|(part, _)| part));
        true
    });
    std::fs::remove_dir_all(run.cluster.data(gone)).unwrap();
    restart(run, made);
}

#[test]
fn losing_a_disk() {
    let make = |run: &mut Run, controller| {
        let lost = any(run, controller);
        run.cluster.kill(lost);
        made(vec![lost])
    };
    Run::begin("an emptied data folder", 3, &[]).rounds(&[], make, replace);
}

/// What a broker says on a folder that has forgotten what it promised.
const RESTORED: &[&str] = &["stale copy"];

#[test]
fn restoring_an_older_copy() {
    let make = |chaos: &mut Run, controller| {
        let restored = any(chaos, controller);
        let (data, copy) =
            (chaos.cluster.data(restored), chaos.cluster.data(restored).with_extension("copy"));
        chaos.cluster.kill(restored);
        run("cp", &["-a", data.to_str().unwrap(), copy.to_str().unwrap()]).unwrap();
        chaos.cluster.spawn(restored);
        chaos.cluster.wait_ready(restored);
        chaos.until_acknowledged("behind the copy", CHANGES);
        chaos.cluster.kill(restored);
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(copy, data).unwrap();
        chaos.cluster.spawn(restored);
        chaos.cluster.fails(restored);
        made(vec![restored])
    };
    Run::begin("a data folder restored from an older copy", 3, &[]).rounds(RESTORED, make, replace);
}

/// A disk stands still, again and again.
pub(crate) fn stall(disks: &[SmallDisk], run: &mut Run, controller: usize) -> Made {
    let (slow, until_ms) = (any(run, controller), monotonic_ms() + FROZEN_MS);
    while monotonic_ms() < until_ms {
        let frozen = disks[slow - 1].freeze();
        std::thread::sleep(Duration::from_millis(STALL_MS));
        drop(frozen);
        std::thread::sleep(run.spell());
    }
    made(Vec::new())
}

#[test]
fn stalling_a_disk() {
    with_small_disks(3, |disks| {
        let make = |run: &mut Run, controller| stall(disks, run, controller);
        let data: Vec<PathBuf> = disks.iter().map(|disk| disk.data()).collect();
        Run::begin("a disk that stalls for 500 ms at a time", 3, &data).rounds(&[], make, |_, _| {});
    });
}

/// A disk that does not answer for longer than anybody waits: others must lead, and the broker must know.
#[test]
fn hanging_a_disk() {
    with_small_disks(3, |disks| {
        let make = |run: &mut Run, controller| {
            let hung = any(run, controller);
            let id = i32::try_from(hung).unwrap();
            let frozen = disks[hung - 1].freeze();
            for teller in run.cluster.ids() {
                eventually("others lead all that has other replicas", || {
                    let told = connect(&run.cluster.address(teller)).and_then(|mut stream| view(&mut stream));
                    let is_left = |(part, leader): (&Partition, &i32)| {
                        *leader != id || told.as_ref().is_ok_and(|view| view.replicas.contains_key(part))
                    };
                    told.as_ref().is_ok_and(|view| view.leaders.iter().all(is_left))
                });
            }
            std::thread::sleep(Duration::from_millis(FROZEN_MS));
            drop(frozen);
            made(Vec::new())
        };
        let data: Vec<PathBuf> = disks.iter().map(|disk| disk.data()).collect();
        Run::begin("a disk that does not answer", 3, &data).rounds(&[], make, |_, _| {});
    });
}

#[test]
fn failing_a_disk() {
    with_small_disks(3, |disks| {
        let make = |run: &mut Run, controller| {
            let failing = any(run, controller);
            let began_ms = monotonic_ms();
            let failing_disk = loop_device::fail(&disks[failing - 1].device()).unwrap();
            eventually("the broker says that its disk fails", || {
                run.cluster.lines_since(failing, began_ms).iter().any(|line| line.text.contains("fatal: "))
            });
            drop(failing_disk);
            run.cluster.fails(failing);
            made(vec![failing])
        };
        let heal = |run: &mut Run, made: &Made| {
            disks[made.gone[0] - 1].mount_again();
            restart(run, made);
        };
        let data: Vec<PathBuf> = disks.iter().map(|disk| disk.data()).collect();
        Run::begin("a disk that fails", 3, &data).rounds(&["fatal: "], make, heal);
    });
}

/// Pieces in which room is taken, MiB: ever smaller ones, until there is none.
const PIECES: [u64; 4] = [64, 16, 4, 1];

/// Fills the disk that holds a directory.
pub(crate) fn fill(path: &Path) {
    std::fs::create_dir_all(path).unwrap();
    for megabytes in PIECES {
        let (name, length) = (path.join(megabytes.to_string()), megabytes << 20);
        File::create(&name).unwrap();
        let name = name.display().to_string();
        let take =
            |n: u64| run("fallocate", &["-o", &(n * length).to_string(), "-l", &length.to_string(), &name]);
        let _ = (0..).take_while(|n| take(*n).is_ok()).count();
    }
    let mut last = File::create(path.join("last")).unwrap();
    while last.write_all(&[1; 4096]).is_ok() {}
}

/// Fills the controller's disk, which must be one of its own.
pub(crate) fn fill_the_controllers(run: &mut Run, controller: usize) -> Made {
    let began_ms = monotonic_ms();
    fill(&run.cluster.data(controller).with_file_name("filler"));
    eventually("the controller says that its disk is full", || {
        let lines = run.cluster.lines_since(controller, began_ms);
        lines.iter().any(|line| line.text.contains("the disk"))
    });
    made(Vec::new())
}

/// Makes room again on all disks that were filled.
pub(crate) fn make_room(run: &mut Run, _: &Made) {
    for id in run.cluster.ids() {
        let _ = std::fs::remove_dir_all(run.cluster.data(id).with_file_name("filler"));
    }
}

#[test]
fn filling_the_controllers_disk() {
    with_small_disks(3, |disks| {
        let data: Vec<PathBuf> = disks.iter().map(|disk| disk.data()).collect();
        let mut run = Run::begin("a full disk at the controller", 3, &data);
        run.rounds(DISK_FULL, fill_the_controllers, make_room);
    });
}
