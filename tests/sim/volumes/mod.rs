//! One store with three volumes. Logs move between them while they are appended to, truncated, expired, compacted and
//! deleted. Disks fill up, and the power fails at any disk operation.

mod directed;
mod host;
mod model;

use crate::counts::Counts;
use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use crate::seeds::{Simulated, must_be_caught, run_all};
use host::Host;
use model::{Kind, Model};
use ringlog_storage::compaction::{Budget, Pass, PassOptions, PassStatus};
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::disk::mutant::{self, Mutant};
use ringlog_storage::store::{LogSettings, MovePhase, PartitionIx, ReusePolicy, StartCause, VolumeIx};
use std::io;

const VOLUMES: [VolumeIx; 3] = [VolumeIx(0), VolumeIx(1), VolumeIx(2)];
const STARTS: usize = 4;

/// A partition during one run of the process.
struct Replica<'a> {
    model: &'a mut Model,
    ix: Option<PartitionIx>,
    pass: Option<Pass>,
}

struct Process<'a> {
    host: Host,
    rng: Rng,
    counts: &'a mut Counts,
}

impl Process<'_> {
    /// Opens the copy that counts, and discards the others.
    fn recover<'m>(&mut self, model: &'m mut Model) -> Replica<'m> {
        model.check_no_leak(&self.host);
        for volume in VOLUMES.into_iter().filter(|volume| Some(*volume) != model.home) {
            if self.host.store.volume(volume).unopened().contains(&model.key) {
                self.counts.note("copies discarded");
                self.host.store.volume_mut(volume).discard(&model.key);
            }
        }
        let ix = model.home.map(|home| self.open(model, home));
        Replica { model, ix, pass: None }
    }

    fn open(&mut self, model: &mut Model, volume: VolumeIx) -> PartitionIx {
        let settings = LogSettings {
            segment_bytes: self.rng.pick(&[20_000, 60_000, 400_000]),
            ..LogSettings::default()
        };
        let ix = self.host.store.volume_mut(volume).open(model.key, settings);
        model.resumed_segment =
            self.host.store.segments(ix).last().filter(|it| it.bytes > 0).map(|it| it.base);
        let policy = ReusePolicy {
            retention_ms: None,
            retention_bytes: Some(1),
            check_interval_ms: 1000,
            small_segment_bytes: 0,
        };
        self.host.store.set_reuse_policy(ix, Some(policy));
        model.home = Some(volume);
        model.epoch += 1;
        model.check_records(&self.host, ix);
        ix
    }

    fn step(&mut self, replica: &mut Replica<'_>) -> io::Result<()> {
        for _ in 0..self.rng.below(5) {
            self.host.step()?;
        }
        self.host.wait(self.rng.below(20));
        while self.host.store.next_event().is_some() {}
        let volume = self.rng.pick(&VOLUMES);
        if self.rng.percent(15) {
            self.host.disks[volume.index()].set_full(self.rng.percent(3));
        }
        let Some(ix) = replica.ix else {
            if self.host.store.volume(volume).can_open(&replica.model.key) {
                replica.ix = Some(self.open(replica.model, volume));
            }
            return Ok(());
        };
        if !self.host.store.is_truncating(ix) {
            replica.model.acknowledged = self.host.store.durable_offset(ix);
        }
        match self.rng.below(200) {
            0 if replica.pass.is_none() => {
                self.counts.note("deletions");
                self.host.store.delete(ix);
                (*replica.model, replica.ix) = (Model::new(replica.model.kind), None);
            }
            0..70 => self.step_move(replica.model, ix, volume),
            70..130 => {
                let (was_paused, bytes) = (self.is_paused(ix), self.rng.pick(&[300, 3000, 20_000]));
                let is_appended =
                    replica.model.append(&mut self.host, ix, self.rng.below(bytes), &mut self.rng);
                assert!(!(was_paused && is_appended), "a paused log has changed");
            }
            130..165 if replica.model.kind == Kind::Compacted => self.compact(replica, ix),
            _ => self.change(replica.model, ix),
        }
        Ok(())
    }

    fn is_paused(&self, ix: PartitionIx) -> bool {
        let status = self.host.store.move_status(ix);
        status.is_some_and(|status| matches!(status.phase, MovePhase::Pausing | MovePhase::Ready))
    }

    fn change(&mut self, model: &mut Model, ix: PartitionIx) {
        let (is_paused, store) = (self.is_paused(ix), &mut self.host.store);
        if store.is_truncating(ix) {
            return;
        }
        let (start, durable) = (store.start_offset(ix), store.durable_offset(ix));
        let (offset, is_moving) = (
            start + self.rng.below((durable - start).max(0) as u64 + 1) as i64,
            store.move_status(ix).is_some(),
        );
        match self.rng.below(20) {
            0 => store.roll(ix),
            1 => store.note_in_memory(ix, self.rng.percent(50)),
            2 => _ = store.note_high_watermark(ix, offset),
            3 | 4 if !is_paused && offset > start => {
                self.counts.add("retention during moves", u64::from(is_moving));
                model.start = model.start.max(offset);
                store.advance_start_for(ix, offset, StartCause::Retention);
            }
            5 if !is_paused && model.kind != Kind::Compacted && offset >= store.truncation_floor(ix) => {
                model.acknowledged = model.acknowledged.min(offset);
                model.epoch += 1;
                self.counts
                    .add("truncations during moves", u64::from(store.truncate(ix, offset) && is_moving));
            }
            6 => model.check_records(&self.host, ix),
            _ => store.settle_transactions(ix, offset),
        }
    }

    fn compact(&mut self, replica: &mut Replica<'_>, ix: PartitionIx) {
        let (is_paused, store) = (self.is_paused(ix), &mut self.host.store);
        let end_offset = store.sealed_segments(ix).last().map_or(0, |segment| segment.end);
        let is_due =
            end_offset > store.compaction_state(ix).clean_offset && !is_paused && self.rng.percent(30);
        if replica.pass.is_none() && is_due {
            let options = PassOptions {
                end_offset,
                high_watermark: end_offset,
                purge_offset: 0,
                delete_retention_ms: 0,
                merge_span_ms: i64::MAX,
                map_bytes: 16 << 10,
                map_load_factor: 0.9,
                batch_bytes_max: 1 << 20,
            };
            replica.pass = Some(store.begin_pass(ix, options));
        }
        (0..10).for_each(|_| self.step_pass(replica, ix));
    }

    fn step_pass(&mut self, replica: &mut Replica<'_>, ix: PartitionIx) {
        let (Some(pass), store) = (&mut replica.pass, &mut self.host.store) else { return };
        if !store.revalidate(ix, pass) {
            pass.cancel();
        }
        let disk = &self.host.disks[pass.volume().index()];
        match pass.status() {
            PassStatus::Working => {
                pass.run(disk, Budget { piece_bytes: 64 << 10, output_bytes: u64::MAX }, DecodeLimits::MAX)
            }
            PassStatus::Rewritten => _ = store.install(ix, pass),
            PassStatus::Ended(_) => {
                store.end_pass(ix, pass, 1);
                replica.pass = None;
            }
        }
    }

    fn step_move(&mut self, model: &mut Model, ix: PartitionIx, volume: VolumeIx) {
        let store = &mut self.host.store;
        let Some(status) = store.move_status(ix) else {
            if volume != store.volume_of(ix) && self.rng.percent(25) {
                store.begin_move(ix, volume);
            }
            return;
        };
        assert!(status.copied_bytes <= status.total_bytes && status.copied_offset <= store.end_offset(ix));
        match status.phase {
            MovePhase::Ready if model.home == Some(status.target) => {
                model.check_copy(&self.host, ix, status.target);
                let store = &mut self.host.store;
                self.counts.note("moves");
                self.counts.add("moves during checkpoints", u64::from(store.is_checkpointing()));
                self.counts.add(
                    "rewritten segments moved",
                    u64::from(store.compaction_state(ix).segment(store.segments(ix)[0].base).revision > 0),
                );
                self.counts.add(
                    "files of aborted ranges moved",
                    store.aborted(ix, 0..i64::MAX).files().len() as u64,
                );
                store.finish_move(ix);
            }
            MovePhase::Failed(cause) => {
                assert!(!cause.contains("cannot read"), "{cause}");
                self.counts.note("moves without space");
                store.cancel_move(ix);
            }
            phase if self.rng.percent(5) => {
                self.counts.add("ready moves cancelled", u64::from(phase == MovePhase::Ready));
                store.cancel_move(ix);
            }
            MovePhase::Copying => {
                store.set_move_budget(ix, self.rng.pick(&[0, 1, 30_000, u64::MAX, u64::MAX]))
            }
            MovePhase::CaughtUp => store.pause_move(ix),
            MovePhase::Pausing => {}
            MovePhase::Ready => {
                assert_eq!(
                    (status.copied_bytes, status.copied_offset),
                    (status.total_bytes, store.durable_offset(ix))
                );
                model.home = Some(status.target);
            }
        }
    }

    /// Without faults every move ends, and leaves one copy.
    fn finish(&mut self, replica: &mut Replica<'_>) {
        self.host.disks.iter().for_each(|disk| disk.set_full(false));
        self.host.settle();
        if let Some(ix) = replica.ix {
            for _ in 0..1000 {
                self.step_pass(replica, ix);
                if self.host.store.move_status(ix).is_some() {
                    self.step_move(replica.model, ix, VolumeIx::FIRST);
                    self.host.settle();
                }
            }
            assert_eq!(self.host.store.move_status(ix), None, "moves end");
            replica.model.check_records(&self.host, ix);
        }
        replica.model.check_no_leak(&self.host);
        assert!(VOLUMES.iter().all(|volume| self.host.store.volume(*volume).can_open(&replica.model.key)));
    }

    fn run(&mut self, models: &mut [Model], is_last: bool) {
        self.host.store.set_aborted_ranges_per_file(2);
        VOLUMES.iter().for_each(|volume| self.host.store.volume_mut(*volume).set_direct_run_bytes(1));
        let mut replicas: Vec<_> = models.iter_mut().map(|model| self.recover(model)).collect();
        self.host.disks[self.rng.index(VOLUMES.len())].crash_in((!is_last).then(|| self.rng.below(900)));
        for _ in 0..500 {
            let at = self.rng.index(replicas.len());
            let result = self.step(&mut replicas[at]);
            if self.host.disks.iter().any(SimDisk::has_crashed) {
                break;
            }
            result.expect("only a crash fails a job");
        }
        self.counts.add("direct bytes", self.host.store.direct_bytes());
        self.counts.add("segments reused", self.host.store.segments_reused());
        if is_last {
            replicas.iter_mut().for_each(|replica| self.finish(replica));
        }
    }
}

fn crash(disks: &[SimDisk], rng: &mut Rng) {
    let survives = rng.pick(&[Survives::Written, Survives::Percent(0), Survives::Percent(50)]);
    disks.iter().for_each(|disk| disk.power_on(survives));
}

struct Volumes;

impl Simulated for Volumes {
    const SEEDS: u64 = 20;
    const EXPECTED: &'static [&'static str] = &[
        "moves",
        "moves during checkpoints",
        "moves without space",
        "ready moves cancelled",
        "retention during moves",
        "truncations during moves",
        "rewritten segments moved",
        "files of aborted ranges moved",
        "copies discarded",
        "deletions",
        "direct bytes",
        "segments reused",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim volumes::moves";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        run(seed, counts, false)
    }
}

/// The same on drives that are short of time.
struct Gathering;

impl Simulated for Gathering {
    const SEEDS: u64 = 20;
    const EXPECTED: &'static [&'static str] = &["moves", "truncations during moves", "direct bytes"];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim volumes::gathering";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        run(seed, counts, true)
    }
}

fn run(seed: u64, counts: &mut Counts, gathers: bool) -> u64 {
    let mut rng = Rng::new(seed);
    let disks = VOLUMES.map(|_| SimDisk::new(rng.fork()));
    let mut models = [Kind::Idempotent, Kind::Transactional, Kind::Compacted].map(Model::new);
    for start in 1..=STARTS {
        let mut host = Host::start(&disks, rng.fork()).expect("recovery succeeds");
        if seed % 2 == 1 {
            VOLUMES.iter().for_each(|volume| host.store.volume_mut(*volume).set_checkpoint_step(1));
        }
        for volume in VOLUMES.into_iter().filter(|_| gathers) {
            host.store.volume_mut(volume).set_pace(crate::pace::random(&mut rng));
        }
        Process { host, rng: rng.fork(), counts }.run(&mut models, start == STARTS);
        crash(&disks, &mut rng);
        if rng.percent(30) {
            disks[rng.index(disks.len())].crash_in(Some(rng.below(30)));
            assert!(Host::start(&disks, rng.fork()).is_ok() || disks.iter().any(SimDisk::has_crashed));
            crash(&disks, &mut rng);
        }
    }
    disks.iter().fold(0, |hash, disk| hash ^ disk.trace())
}

#[test]
fn moves() {
    run_all::<Volumes>();
}

#[test]
fn gathering() {
    run_all::<Gathering>();
}

#[test]
fn a_gathered_marker_is_caught() {
    use ringlog_storage::wal::mutant::{Mutant, set};
    must_be_caught::<Gathering, _>(Mutant::MarkerGathered, set, "aborted transactions", 1);
}

#[test]
fn a_paused_log_that_changes_is_caught() {
    must_be_caught::<Volumes, _>(Mutant::PausedLogChanges, mutant::set, "a paused log has changed", 1);
}

#[test]
fn a_target_that_is_ready_before_it_is_durable_is_caught() {
    must_be_caught::<Volumes, _>(Mutant::ReadyBeforeDurable, mutant::set, "acknowledged records are lost", 1);
}
