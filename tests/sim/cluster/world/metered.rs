//! Drives with limits on bytes and operations, whose shards gather batches and take turns. Any world can have them.

use super::{ShardId, World, directories, shard_moves, stalls};
use crate::counts::Counts;
use crate::pace;
use crate::rng::Rng;
use crate::seeds::{Simulated, run_all, run_seed};
use ringlog_storage::store::VolumeIx;
use ringlog_test_support::meter::{Limits, Meter};
use std::cell::Cell;
use std::collections::BTreeMap;

thread_local! {
    /// Whether the worlds that are made now get such drives.
    static IS_WANTED: Cell<bool> = const { Cell::new(false) };
}

pub(super) struct Metered {
    limits: Limits,
    /// The turns that a volume may have in flight.
    turns: usize,
    /// Divides the time with faults. Many short runs cover more combinations of pace, sizes and features.
    pub shortening: u64,
    /// By node and volume.
    meters: BTreeMap<(usize, VolumeIx), Meter>,
}

impl Metered {
    pub fn if_wanted(rng: &mut Rng) -> Option<Metered> {
        IS_WANTED.get().then(|| {
            let (bytes_per_s, operations_per_s) = (rng.pick(&[8, 30]) << 20, rng.pick(&[600, 3_000]));
            let limits =
                Limits { bytes_per_s, operations_per_s, ..rng.pick(&[Limits::CLOUD, Limits::LOCAL]) };
            Metered {
                limits,
                turns: rng.pick(&[1, 2]),
                shortening: rng.pick(&[2, 6, 6, 6]),
                meters: BTreeMap::new(),
            }
        })
    }
}

impl World {
    /// How long a write waits for the limits of its drive.
    pub(super) fn charge_drive(&mut self, id: ShardId, volume: VolumeIx, bytes: u64) -> u64 {
        let Some(Metered { limits, meters, .. }) = &mut self.metered else { return 0 };
        let meter = meters.entry((id.at, volume)).or_insert_with(|| Meter::new(*limits));
        meter.charge(self.now_us * 1_000, bytes) / 1_000 - self.now_us
    }

    pub(super) fn change_pace(&mut self, id: ShardId) {
        if self.metered.is_none() || !self.rng.percent(5) {
            return;
        }
        for volume in self.shard(id).manager().store().volumes() {
            let pace = pace::random(&mut self.rng);
            self.shard_mut(id).machine.replicas.store_mut().volume_mut(volume).set_pace(pace);
        }
    }

    /// Returns whether the volume has taken a turn.
    pub(super) fn take_turn(&mut self, id: ShardId, volume: VolumeIx) -> bool {
        let Some(turns) = self.metered.as_ref().map(|metered| metered.turns) else { return false };
        let store = self.shard_mut(id).machine.replicas.store_mut();
        let (wants_turn, in_flight) =
            (store.volume(volume).wants_turn(), store.volume(volume).turns_in_flight());
        let takes = wants_turn && in_flight < turns;
        if takes {
            store.volume_mut(volume).take_turn();
        }
        self.counts.add(if takes { "turns" } else { "waits for a turn" }, u64::from(wants_turn));
        takes
    }
}

fn briefly(mut world: World, counts: &mut Counts) -> u64 {
    world.fault_every_us = 150_000;
    world.set_up();
    world.inject_faults(4_000_000);
    world.check_convergence();
    world.finish(counts)
}

struct WithMeteredDrives;

impl Simulated for WithMeteredDrives {
    const SEEDS: u64 = 120;
    const SHORT: u64 = 60;
    const EXPECTED: &'static [&'static str] =
        &["turns", "waits for a turn", "logs cut", "replicas moved between shards"];
    const REPEAT: &'static str = "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim metered::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        IS_WANTED.set(true);
        let trace = match seed % 6 {
            0 => briefly(World::new(seed), counts),
            1 => briefly(World::new(seed).transactional(), counts),
            2 => briefly(World::new(seed).compacted(), counts),
            3 => directories::run(seed, counts),
            4 => stalls::run(seed, counts),
            _ => shard_moves::run(seed, counts),
        };
        IS_WANTED.set(false);
        trace
    }
}

#[test]
fn seeds() {
    run_all::<WithMeteredDrives>();
}

/// A move between shards just before the end, and a segment that is set aside before its creation is durable.
#[test]
fn rare_seeds() {
    for seed in [1_001_669, 1_003_460] {
        run_seed::<WithMeteredDrives>(seed, &mut Counts::new(WithMeteredDrives::EXPECTED));
    }
}
