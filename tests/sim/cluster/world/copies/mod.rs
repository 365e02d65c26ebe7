//! One to five replicas, with every min ISR and durability. An acknowledged record stays readable while one intact copy exists.
//!
//! | file | what it does |
//! |---|---|
//! | `damage` | damages the files of several replicas at once, and checks that no repair removes a readable copy |
//! | `outage` | cuts the power of all brokers, and checks that the order of their return does not decide who is eligible |

mod damage;
mod outage;

use super::{Event, Fault, Promise, World};
use crate::counts::Counts;
use crate::rng::Rng;
use crate::seeds::{Simulated, must_be_caught, run_all, run_seed};
use ringlog_machine::cluster::metadata::{NewTopic, durability_mutant as election};
use ringlog_storage::PartitionKey;
use ringlog_storage::repair::mutant as repair;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Copies {
    pub is_enabled: bool,
    damage: Vec<damage::Damage>,
    /// The replicas that may truncate for a repair, by broker and run.
    verified: BTreeSet<(usize, u64, PartitionKey)>,
    /// The partitions that have had no leader since an outage: their leader epoch and their complete replicas before it.
    before_outage: BTreeMap<PartitionKey, (i32, Vec<i32>)>,
}

impl World {
    fn with_any_replicas(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let replicas = rng.pick(&[1, 2, 2, 2, 3, 3, 4, 5]);
        let brokers = replicas.max(3);
        let mut world =
            World::with_nodes(rng, brokers, 0..if brokers == 5 { 5 } else { 3 }).promising(Promise::Disks);
        world.copies.is_enabled = true;
        world.sizes.log.segment_bytes = world.rng.pick(&[4 << 10, 16 << 10]);
        world = match world.rng.below(4) {
            0 => world.compacted(),
            1 => world.tiered(),
            _ => world,
        };
        world.faults = vec![Fault::CutLink, Fault::Freeze, Fault::FullDisk, Fault::Mend];
        let durability = world.rng.pick(&["commit", "commit", "quorum", "quorum", "async"]);
        match durability {
            "async" => world.promise = Promise::Memory,
            _ => world.faults.extend([Fault::PowerLoss, Fault::PowerLoss, Fault::Crash, Fault::Stop]),
        }
        if durability == "quorum" {
            world = world.with_stalls();
        }
        world.form();
        let min_isr = world.rng.between(1, replicas as u64).to_string();
        let settings = [("ringlog.durability", durability), ("min.insync.replicas", &min_isr)];
        let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        let replication_factor = replicas as i16;
        world.create(NewTopic {
            name: "t".to_owned(),
            partitions: 2,
            replication_factor,
            settings,
            ..NewTopic::default()
        });
        world.await_commands();
        if world.tiering.is_enabled {
            world.set_up_tiering();
        }
        world.until_well();
        world
    }

    /// Runs the clients, and any faults that are scheduled.
    fn run_clients(&mut self, us: u64) {
        self.is_calm = false;
        self.after(0, Event::Client);
        self.until(us, |_| false);
        self.is_calm = true;
    }
}

struct AnyReplicas;

impl Simulated for AnyReplicas {
    const SEEDS: u64 = 200;
    const EXPECTED: &'static [&'static str] = &[
        "partitions damaged in several replicas",
        "truncated batches that were not overwritten",
        "segments patched",
        "logs verified before a truncation",
        "outages with a broker that stays down",
        "outages with a new disk",
    ];
    const REPEAT: &'static str = "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim copies::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut world = World::with_any_replicas(seed);
        world.run_clients(200_000);
        if seed.is_multiple_of(3) {
            world.survive_outage()
        } else {
            world.survive_damage()
        }
        world.finish(counts)
    }
}

#[test]
fn seeds() {
    run_all::<AnyReplicas>();
}

#[test]
fn a_damaged_follower_that_missed_a_tombstone_keeps_its_segments() {
    for seed in [4_078, 6_608, 15_715] {
        run_seed::<AnyReplicas>(seed, &mut Counts::new(AnyReplicas::EXPECTED));
    }
}

macro_rules! bugs {
    ($($name:ident: $bug:expr, $set:expr, $check:literal, from $seed:literal;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<AnyReplicas, _>($bug, $set, $check, $seed);
            }
        )*
    };
}

bugs! {
    catches_an_unverified_truncation: repair::Mutant::TruncatesUnverified, repair::set, "has no readable copy", from 29;
    catches_deleted_segments: repair::Mutant::TruncatedNotKept, repair::set, "has removed its readable copy", from 14;
    catches_a_repair_without_patches: repair::Mutant::NeverPatches, repair::set, "is not repaired", from 7;
    catches_an_unchecked_epoch: repair::Mutant::EpochUnchecked, repair::set, "is not repaired", from 7;
    catches_a_relabeled_batch: repair::Mutant::RelabelsUnasked, repair::set, "has relabeled", from 4;
    catches_an_unsynced_patch: repair::Mutant::PatchNotSynced, repair::set, "unreadable", from 56;
    catches_brokers_fenced_in_turn: election::Mutant::FencedInTurn, election::set, "is not eligible", from 12;
}
