//! Power cuts under the real binary, on ext4 and XFS. `docs/internals/testing.md` has the commands and the limits.
//!
//! | Module | Contents |
//! |---|---|
//! | `broker` | the broker's process |
//! | `load` | producers |
//! | `mover` | moves between two data directories |
//! | `shard_moves` | moves between shards |
//! | `model` | what the broker must still have, and the check |
//! | `compacted` | the same for a compacted topic |
//! | `rig` | the scenarios |
//! | `saturated` | cuts of one and of three brokers whose drives are at their limits |
//! | `backlog` | no cut: a consumer that is behind on such a drive |

mod backlog;
mod broker;
mod compacted;
mod load;
mod model;
mod mover;
mod rig;
mod saturated;
mod shard_moves;

use broker::Binary;
use load::{KEYED_MIXES, MIXES, MOVING_MIXES, Mix, ONLY_KEYED, ONLY_LARGE, is_keyed, is_reusing};
use rig::Scenario::{self, Idle, KillLoad, KillReady, KillRecovery, Load, Recovery, Stop};
use rig::{Rig, Stats};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{binary, folder};
use ringlog_tests::drive::disk::{Disk, Image, Survivors};
use ringlog_tests::drive::mount::{EXT4, EXT4_WITHOUT_JOURNAL, FileSystem, Mount, XFS};
use ringlog_tests::runner::skip;
use std::env;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The scenarios, in turn. A short run gets the first few.
const SCENARIOS: &[Scenario] =
    &[Load, KillRecovery, Load, Recovery, KillReady, Idle, Load, KillLoad, Load, Stop, Load];
const CUTS_DEFAULT: usize = 6;
const COMPACTED_CUTS_DEFAULT: usize = 4;
const MOVING_CUTS_DEFAULT: usize = 3;
const SATURATED_CUTS_DEFAULT: usize = 2;
/// A run then continues on a new disk with the next seed, so that a failure can be repeated without all cuts before it.
const CUTS_PER_DISK: usize = 50;
/// The same if another binary writes each disk first.
const CUTS_PER_UPGRADED_DISK: usize = 4;
/// A deliberate bug must be caught within this many cuts.
const MUTANT_CUTS_MAX: usize = 50;

#[test]
fn acknowledged_records_survive_on_ext4() {
    survives(EXT4, 1, MIXES, CUTS_DEFAULT);
}

#[test]
fn acknowledged_records_survive_on_xfs() {
    survives(XFS, 1, MIXES, CUTS_DEFAULT);
}

#[test]
fn gathered_records_survive_on_ext4() {
    saturated::survives(EXT4, 1, cuts(SATURATED_CUTS_DEFAULT));
}

#[test]
fn gathered_records_survive_on_xfs() {
    saturated::survives(XFS, 1, cuts(SATURATED_CUTS_DEFAULT));
}

#[test]
fn gathered_records_of_two_brokers_survive_on_ext4() {
    saturated::survives(EXT4, 2, cuts(SATURATED_CUTS_DEFAULT).div_ceil(10));
}

#[test]
fn gathered_records_of_three_brokers_survive_on_xfs() {
    saturated::survives(XFS, 3, (cuts(SATURATED_CUTS_DEFAULT) * 3).div_ceil(10));
}

#[test]
fn compacted_logs_survive_on_ext4() {
    survives(EXT4, 1, KEYED_MIXES, COMPACTED_CUTS_DEFAULT);
}

#[test]
fn compacted_logs_survive_on_xfs() {
    survives(XFS, 1, KEYED_MIXES, COMPACTED_CUTS_DEFAULT);
}

#[test]
fn moves_between_two_devices_survive_on_ext4() {
    survives(EXT4, 2, MOVING_MIXES, MOVING_CUTS_DEFAULT);
}

#[test]
fn moves_between_two_devices_survive_on_xfs() {
    survives(XFS, 2, MOVING_MIXES, MOVING_CUTS_DEFAULT);
}

#[test]
fn moves_between_shards_survive_on_ext4() {
    if is_available(EXT4) {
        let binary = Binary { path: binary().to_owned(), mutant: None };
        Run {
            file_system: EXT4,
            devices: 1,
            binary,
            first_binary: None,
            scenarios: &[Scenario::ShardMove],
            mixes: &[ONLY_LARGE],
            cuts: cuts(MOVING_CUTS_DEFAULT),
            seed: seed(),
        }
        .expect_success();
    }
}

#[test]
fn catches_a_wal_without_o_dsync() {
    let Some(run) = Run::with_mutant(EXT4, "WalNotSynced", &[Idle]) else { return };
    run.expect_failure();
}

#[test]
fn catches_a_direct_write_without_its_sync() {
    let Some(run) = Run::with_mutant(EXT4, "DirectWriteNotSynced", &[Load, Idle]) else { return };
    run.expect_failure();
}

/// A journal hides this bug: the checkpoint's own fsync commits all earlier metadata and flushes all earlier direct
/// writes. Without a journal the file system promises little, so the same history must pass without the bug.
#[test]
fn catches_a_checkpoint_before_its_syncs() {
    let Some(run) = Run::with_mutant(EXT4_WITHOUT_JOURNAL, "CheckpointBeforeSync", &[Stop]) else { return };
    let binary = Binary { mutant: None, ..run.binary.clone() };
    Run { binary, cuts: 1, ..run.clone() }.expect_success();
    run.expect_failure();
}

#[test]
fn catches_compacted_segments_that_are_removed_early() {
    let Some(run) = Run::with_mutant(EXT4, "InputsRemovedEarly", &[Load]) else { return };
    Run { mixes: &[ONLY_KEYED], ..run }.expect_failure();
}

/// A journal hides this bug too.
#[test]
fn catches_a_compacted_segment_without_its_sync() {
    let Some(run) = Run::with_mutant(EXT4_WITHOUT_JOURNAL, "OutputNotSynced", &[Stop]) else { return };
    let run = Run { mixes: &[ONLY_KEYED], ..run };
    let binary = Binary { mutant: None, ..run.binary.clone() };
    Run { binary, cuts: 1, ..run.clone() }.expect_success();
    run.expect_failure();
}

fn survives(file_system: FileSystem, devices: usize, mixes: &'static [Mix], cuts_default: usize) {
    if let Ok(only) = env::var("RINGLOG_POWERCUT_FS") {
        assert!([EXT4.name, XFS.name].contains(&only.as_str()), "RINGLOG_POWERCUT_FS is ext4 or xfs");
        if only != file_system.name {
            return skip(&format!("RINGLOG_POWERCUT_FS={only}"));
        }
    }
    if !is_available(file_system) {
        return;
    }
    let run = Run {
        file_system,
        devices,
        binary: Binary { path: binary().to_owned(), mutant: None },
        // An upgraded data directory keeps its metadata level, which may not allow compaction or moves.
        first_binary: env::var_os("RINGLOG_POWERCUT_FIRST_BIN")
            .filter(|_| devices == 1 && !mixes.iter().any(is_keyed))
            .map(|path| Binary { path: path.into(), mutant: None }),
        scenarios: SCENARIOS,
        mixes,
        cuts: cuts(cuts_default),
        seed: seed(),
    };
    run.expect_success();
}

/// Whether this host can create and mount the file system. Prints the reason if not.
fn is_available(file_system: FileSystem) -> bool {
    let disk = Disk::new(Image::zeroed(), Survivors::All, 0);
    let mount = Mount::new(&disk, file_system, file_system.mkfs, Duration::ZERO);
    mount.inspect_err(|reason| skip(&format!("cannot mount the disk, which needs root: {reason}"))).is_ok()
}

fn cuts(default: usize) -> usize {
    env::var("RINGLOG_POWERCUT_CUTS").map_or(default, |cuts| cuts.parse().expect("a number of cuts"))
}

fn seed() -> u64 {
    let given = env::var("RINGLOG_SEED").map(|seed| seed.parse().expect("the seed is a number"));
    given.unwrap_or_else(|_| uuid::Uuid::new_v4().as_fields().0.into())
}

/// Prints past libtest's capture, so that a long run shows its progress.
fn report(line: &str) {
    let _ = std::io::stderr().write_all(format!("powercut: {line}\n").as_bytes());
}

#[derive(Clone)]
struct Run {
    file_system: FileSystem,
    devices: usize,
    binary: Binary,
    /// Runs until the first cut of each disk.
    first_binary: Option<Binary>,
    scenarios: &'static [Scenario],
    mixes: &'static [Mix],
    cuts: usize,
    seed: u64,
}

impl Run {
    /// Has only large appends: the fsyncs of other partitions would often hide the bug. Returns nothing, and prints why,
    /// if it cannot run here.
    fn with_mutant(
        file_system: FileSystem,
        mutant: &'static str,
        scenarios: &'static [Scenario],
    ) -> Option<Run> {
        let Some(path) = env::var_os("RINGLOG_MUTANT_BIN") else {
            skip("RINGLOG_MUTANT_BIN does not name a debug build");
            return None;
        };
        let binary = Binary { path: path.into(), mutant: Some(mutant) };
        let run = Run {
            file_system,
            devices: 1,
            binary,
            first_binary: None,
            scenarios,
            mixes: &[ONLY_LARGE],
            cuts: MUTANT_CUTS_MAX,
            seed: seed(),
        };
        is_available(file_system).then_some(run)
    }

    fn expect_success(&self) {
        if let Err(error) = self.execute() {
            panic!("{error}");
        }
    }

    fn expect_failure(&self) {
        let error = self.execute().expect_err("the deliberate bug was not caught");
        report(&format!("{} caught: {error}", self.label()));
    }

    /// Returns the first fault of the broker.
    fn execute(&self) -> Result<(), String> {
        let per_disk = if self.first_binary.is_some() { CUTS_PER_UPGRADED_DISK } else { CUTS_PER_DISK };
        let (started_ms, mut stats) = (monotonic_ms(), Stats::default());
        for (done, seed) in (0..self.cuts).step_by(per_disk).zip(self.seed..) {
            let mut rig = Rig::new(self.file_system, self.devices, self.mixes, seed, &mut stats);
            let cuts = per_disk.min(self.cuts - done);
            let result = catch_unwind(AssertUnwindSafe(|| self.run_disk(&mut rig, done, cuts)));
            if matches!(result, Ok(Ok(()))) {
                continue;
            }
            let mut context = format!("{}, RINGLOG_SEED={seed}, in {}", self.file_system.name, rig.history);
            if let Some(image) = rig.image.as_ref().filter(|_| self.binary.mutant.is_none()) {
                let path = folder().keep();
                for device in 0..self.devices {
                    image
                        .save(device, &path.join(format!("disk{device}.img")))
                        .expect("there is space for the image");
                }
                context += &format!("; the disks after the last cut are in {}", path.display());
            }
            let result = result.unwrap_or_else(|_| panic!("the run broke off ({context})"));
            return result.map_err(|error| format!("{error} ({context})"));
        }
        if self.binary.mutant.is_none() && self.cuts >= CUTS_PER_DISK {
            let moves_shards = self.scenarios.contains(&Scenario::ShardMove);
            assert!(
                moves_shards || stats.has_lost_sectors_and_direct_writes(),
                "the run proves too little: {stats}"
            );
            assert!(
                (self.devices == 1 && !moves_shards) || stats.has_completed_and_interrupted_moves(),
                "too few moves: {stats}"
            );
        }
        let cuts_min = if self.mixes.iter().all(is_keyed) { COMPACTED_CUTS_DEFAULT } else { CUTS_PER_DISK };
        if self.mixes.iter().any(is_keyed) && self.cuts >= cuts_min {
            assert!(stats.has_compacted(), "the cleaner has removed nothing: {stats}");
        }
        if self.mixes.iter().any(is_reusing) && self.cuts >= CUTS_DEFAULT {
            assert!(stats.has_reused_segments(), "no segment was expired and reused: {stats}");
        }
        let seconds = (monotonic_ms() - started_ms) / 1000;
        report(&format!("{} passed in {seconds} s, RINGLOG_SEED={}: {stats}", self.label(), self.seed));
        Ok(())
    }

    fn run_disk(&self, rig: &mut Rig<'_>, done: usize, cuts: usize) -> Result<(), String> {
        for (index, scenario) in self.scenarios.iter().cycle().take(cuts).enumerate() {
            let first_binary = self.first_binary.as_ref().filter(|_| index == 0);
            rig.run(*scenario, first_binary.unwrap_or(&self.binary))?;
            report(&format!("{} {}/{}: {}", self.label(), done + index + 1, self.cuts, rig.history));
        }
        rig.finish(&self.binary)
    }

    fn label(&self) -> String {
        let name = self.file_system.name;
        self.binary.mutant.map_or(name.to_owned(), |mutant| format!("{name} with {mutant}"))
    }
}
