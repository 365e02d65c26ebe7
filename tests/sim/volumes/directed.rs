//! Fixed histories of one log and two volumes.

use super::host::Host;
use super::model::{Kind, Model};
use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use ringlog_storage::background::{Class, Debt};
use ringlog_storage::layout::segment_file;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::{LogSettings, MovePhase, PartitionIx, VolumeIx};
use std::io;

const SOURCE: VolumeIx = VolumeIx(0);
const TARGET: VolumeIx = VolumeIx(1);

struct Scene {
    host: Host,
    model: Model,
    ix: PartitionIx,
    rng: Rng,
}

impl Scene {
    /// The source has a log of about 200 kB.
    fn new(segment_bytes: u64, seed: u64) -> Scene {
        let (mut rng, mut model) = (Rng::new(seed), Model::new(Kind::Idempotent));
        let disks = [SOURCE, TARGET].map(|_| SimDisk::new(rng.fork()));
        let mut host = Host::start(&disks, rng.fork()).expect("new disks");
        let ix = host.store.open(model.key, LogSettings { segment_bytes, ..LogSettings::default() });
        model.home = Some(SOURCE);
        let mut scene = Scene { host, model, ix, rng };
        scene.produce(10);
        scene
    }

    fn produce(&mut self, records: usize) {
        (0..records).for_each(|_| assert!(self.model.append(&mut self.host, self.ix, 20_000, &mut self.rng)));
        self.host.drain();
        self.model.acknowledged = self.host.store.durable_offset(self.ix);
    }

    fn phase(&self) -> MovePhase {
        self.host.store.move_status(self.ix).expect("the log is moving").phase
    }

    /// Makes a whole move, in no time.
    fn move_to(&mut self, target: VolumeIx) -> io::Result<()> {
        self.host.store.begin_move(self.ix, target);
        while self.host.step()? {}
        self.host.store.pause_move(self.ix);
        while self.host.step()? {}
        self.model.home = Some(target);
        self.host.store.finish_move(self.ix);
        while self.host.step()? {}
        Ok(())
    }

    fn check_after_power_loss(mut self) {
        self.host.disks.iter().for_each(|disk| disk.power_on(Survives::Percent(self.rng.pick(&[0, 50]))));
        let mut host = Host::start(&self.host.disks, self.rng).expect("recovery succeeds");
        self.model.check_no_leak(&host);
        let home = self.model.home.expect("the log exists");
        let ix = host.store.volume_mut(home).open(self.model.key, LogSettings::default());
        self.model.check_records(&host, ix);
    }
}

#[test]
fn the_power_fails_at_each_disk_operation_of_a_move() {
    for volume in [SOURCE, TARGET] {
        for operations in 0.. {
            let mut scene = Scene::new(90_000, operations);
            scene.host.disks[volume.index()].crash_in(Some(operations));
            let is_done = scene.move_to(TARGET).is_ok();
            scene.check_after_power_loss();
            if is_done {
                assert!(operations > 10);
                break;
            }
        }
    }
}

#[test]
fn a_move_keeps_to_its_budget_and_catches_up_with_a_producer_without_rolling() {
    let mut scene = Scene::new(1 << 30, 1);
    scene.host.store.begin_move(scene.ix, TARGET);
    for round in 1..=3 {
        scene.host.store.set_move_budget(scene.ix, 8192);
        scene.produce(30);
        assert_eq!(scene.host.store.move_status(scene.ix).unwrap().copied_bytes, round * 8192);
    }
    scene.host.store.set_move_budget(scene.ix, u64::MAX);
    while scene.phase() == MovePhase::Copying {
        assert!(scene.model.append(&mut scene.host, scene.ix, 20_000, &mut scene.rng));
        (0..3).for_each(|_| _ = scene.host.step().unwrap());
        assert!(scene.model.values.len() < 150, "the move converges");
    }
    scene.host.store.pause_move(scene.ix);
    scene.host.drain();
    assert_eq!((scene.phase(), scene.host.store.segments(scene.ix).len()), (MovePhase::Ready, 1));
    scene.model.check_copy(&scene.host, scene.ix, TARGET);
}

#[test]
fn the_pause_waits_for_no_checkpoint_cycle_and_no_paced_copy() {
    let mut scene = Scene::new(90_000, 1);
    let mut other = Model::new(Kind::Compacted);
    let ix = scene.host.store.volume_mut(TARGET).open(other.key, LogSettings::default());
    assert!(other.append(&mut scene.host, ix, 100, &mut scene.rng));
    scene.host.store.begin_move(scene.ix, TARGET);
    scene.host.drain();
    scene.host.is_held = |_, job| job.name() == "sync segments" || job.class() == Some(Class::Copy);
    scene.host.store.begin_checkpoint();
    scene.produce(1);
    scene.host.store.set_move_budget(scene.ix, 0);
    scene.host.store.pause_move(scene.ix);
    scene.host.drain();
    assert_eq!((scene.phase(), scene.host.store.is_checkpointing()), (MovePhase::Ready, true));
    scene.model.home = Some(TARGET);
    scene.check_after_power_loss();
}

#[test]
fn a_full_target_or_an_unreadable_source_fails_only_the_move() {
    for expected in ["the target directory is full", "cannot read"] {
        let mut scene = Scene::new(50_000, 1);
        if expected == "cannot read" {
            scene.host.disks[0].spoil(&segment_file(&scene.model.key, 2), 4096);
        } else {
            scene.host.disks[1].set_full(true);
        }
        scene.host.store.begin_move(scene.ix, TARGET);
        scene.host.drain();
        assert!(matches!(scene.phase(), MovePhase::Failed(cause) if cause.contains(expected)));
        scene.produce(1);
        assert_eq!(scene.model.acknowledged, 11);
        scene.host.store.cancel_move(scene.ix);
        scene.host.drain();
        scene.model.check_no_leak(&scene.host);
    }
}

#[test]
fn a_read_from_before_a_move_is_stale_even_after_the_move_back() {
    let mut scene = Scene::new(50_000, 1);
    let ReadPlan::Cold(read) = scene.host.store.plan_read(scene.ix, 0, 1, 1) else {
        panic!("the record is evicted")
    };
    for target in [TARGET, SOURCE] {
        scene.move_to(target).unwrap();
        scene.host.settle();
        assert!(scene.host.read(&read, 0, 1).is_err());
        assert!(
            scene.host.store.is_replaced(scene.ix, &read)
                && !scene.host.store.is_read_current(scene.ix, &read)
        );
        scene.model.check_records(&scene.host, scene.ix);
    }
}

#[test]
fn a_deleted_key_opens_empty_once_its_deletion_is_in_a_checkpoint() {
    let mut scene = Scene::new(50_000, 1);
    let key = scene.model.key;
    scene.host.store.delete(scene.ix);
    scene.host.drain();
    assert_eq!([SOURCE, TARGET].map(|volume| scene.host.store.volume(volume).can_open(&key)), [false, true]);
    scene.host.settle();
    scene.ix = scene.host.store.volume_mut(SOURCE).open(key, LogSettings::default());
    scene.produce(2);
    assert_eq!(scene.model.acknowledged, 2);
    scene.check_after_power_loss();
}

#[test]
fn lagging_segment_writes_hold_only_their_own_volume() {
    let mut scene = Scene::new(1 << 30, 1);
    scene.host.is_held = |_, job| job.name() == "write segments";
    scene.produce(20);
    let mut other = Model::new(Kind::Compacted);
    let ix = scene.host.store.volume_mut(TARGET).open(other.key, LogSettings::default());
    assert!(other.append(&mut scene.host, ix, 100, &mut scene.rng));
    scene.host.store.roll(ix);
    scene.host.drain();
    let [slow, healthy] = [SOURCE, TARGET].map(|volume| scene.host.store.volume(volume));
    assert!(slow.segments_lag() && healthy.has_jobs_out() && !healthy.segments_lag());
    assert_eq!((slow.flush_debt(), healthy.flush_debt()), (Debt::FULL, Debt::NONE));
}
