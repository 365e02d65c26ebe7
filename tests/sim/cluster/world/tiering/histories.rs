//! Histories that random seeds rarely produce. Each starts with one tiered topic, whose partition `A` leads.

use super::Faults;
use crate::cluster::world::directed::{A, B, C};
use crate::cluster::world::scenarios::NOTICED_US;
use crate::cluster::world::wires::pair;
use crate::cluster::world::{Promise, World};
use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::{Command, Reassign};
use ringlog_machine::tiered::archive::pointer::ArchiveChange;
use ringlog_machine::tiered::objects::{MemoryStore, ObjectName};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;

/// A broker without a replica.
const D: usize = 3;
/// Values of `local.retention.ms` and `local.retention.bytes`.
const SHORT: (&str, &str) = ("100", "-2");
const UNLIMITED: (&str, &str) = ("-2", "-2");

/// Runs a history. Afterwards the cluster must converge, with everything that it has promised.
pub fn run(seed: u64, history: fn(&mut World, PartitionKey)) {
    run_counted(seed, history, &mut Counts::new(&[]));
}

pub fn run_counted(seed: u64, history: fn(&mut World, PartitionKey), counts: &mut Counts) -> u64 {
    let mut world = World::with_nodes(Rng::new(seed), 4, D..D + 1).promising(Promise::Disks).tiered();
    world.form();
    world.create_on_first_three("topic", 1);
    let key = world.keys[0];
    world.set_option("topic", "min.insync.replicas", "1");
    world.keep_locally(&key, SHORT);
    world.write_batches(&key, 3);
    history(&mut world, key);
    world.mend();
    world.mend_store();
    [A, B, C].into_iter().for_each(|at| world.start(at));
    world.until_well();
    world.compare();
    world.write_batches(&key, 1);
    world.check_archives_converge();
    world.check_store_empties();
    world.finish(counts)
}

macro_rules! tests {
    ($($history:ident),*) => {
        mod passes {
            $(
                #[test]
                fn $history() {
                    let seeds = 2 * crate::seeds::env("RINGLOG_SIM_SCALE").unwrap_or(1);
                    (1..=seeds).for_each(|seed| super::run(seed, super::$history));
                }
            )*
        }
    };
}

tests!(
    a_seeded_leader_gets_a_retry,
    a_short_log_is_elected,
    a_follower_falls_behind_the_archive,
    both_tiers_hold_the_same_records,
    the_cluster_restarts_during_an_outage,
    the_store_is_unmounted,
    the_store_loses_files,
    another_copy_takes_over,
    a_leader_starts_above_a_new_archive,
    timestamps_are_in_the_future
);

impl World {
    fn keep_locally(&mut self, key: &PartitionKey, limits: (&str, &str)) {
        self.configure_tiering(key, limits, "false");
        self.await_commands();
        self.pause(100);
    }

    fn await_tiered(&mut self, key: &PartitionKey) {
        self.await_none("tiering does not converge", |world| world.unfinished_tiering(key));
    }

    fn move_replicas(&mut self, key: &PartitionKey, to: &[usize]) {
        let replicas = Some(to.iter().map(|at| *at as i32).collect());
        let partitions = vec![Reassign { topic: self.topic_name(key), index: key.partition, replicas }];
        self.command(Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
        self.until_well();
    }

    fn write_record(&mut self, key: PartitionKey, mut builder: BatchBuilder, timestamp: i64) {
        builder.push(timestamp, None, Some(b"value"), &[]);
        let id = self.leader(&key).expect("the cluster has converged");
        assert!(self.produce_batch(id, key, &builder.build(0, -1)), "an idle broker takes records");
        assert!(self.until(NOTICED_US, World::is_all_answered), "{key}: a record is not acknowledged");
    }

    /// All replicas lose power. One returns and leads, whatever it lacks.
    fn leave_only(&mut self, key: &PartitionKey, at: usize) {
        [A, B, C].into_iter().for_each(|at| self.crash(at, Survives::Percent(50)));
        let is_noticed = |world: &World| (0..D as i32).all(|id| !world.image.is_unfenced(id));
        assert!(self.until(NOTICED_US, is_noticed), "dead brokers are not fenced");
        self.start(at);
        assert!(self.until(NOTICED_US, |world| world.is_serving(at)), "broker {at} does not start");
        if self.record(key).leader.is_none() {
            self.counts.note("unclean elections");
            self.elect_uncleanly(key, at);
        }
        self.await_leader(key, at);
    }
}

/// Replicas take turns to lead alone, so their logs are shorter than the archive, longer, or divergent.
pub fn unclean_elections(world: &mut World, key: PartitionKey) {
    world.tiering.faults = Faults::some(&mut world.rng);
    let may_disable = world.rng.percent(40);
    for _ in 0..world.rng.between(10, 40) {
        let (at, count) = (world.rng.pick(&[A, B, C]), world.rng.between(1, 8));
        match world.rng.below(17) {
            0..4 => world.leave_only(&key, at),
            4..9 => world.write_batches(&key, count),
            9..12 => world.start(at),
            12 => world.delete_at_leader(&key, (count * count) as i64),
            13 => world.tiering.faults.down_until_us = world.now_us + count * 400_000,
            14 => world.keep_locally(&key, UNLIMITED),
            15 if may_disable => {
                world.disable_tiering(&key);
                world.keep_locally(&key, SHORT);
            }
            _ => world.enable_tiering(&key),
        }
        (0..3).for_each(|_| world.start_random_reader(key));
        let ms = world.rng.pick(&[0, 20, 200, 1_200]);
        world.pause(ms);
    }
}

/// `D` joins, copies no archived record, and becomes the only replica.
pub fn a_seeded_leader_gets_a_retry(world: &mut World, key: PartitionKey) {
    let (builder, timestamp) = (|| BatchBuilder::new(Codec::None).producer(7, 0, 0), world.time(A).wall_ms);
    world.keep_locally(&key, UNLIMITED);
    world.write_record(key, builder(), timestamp);
    world.await_tiered(&key);
    let end = world.led(&key).end();
    world.move_replicas(&key, &[D]);
    assert_eq!(world.led(&key).start(), end, "a new replica copies archived records");
    world.lose_power(D, 10_000);
    world.until_well();
    world.write_record(key, builder(), timestamp);
    assert_eq!(world.led(&key).end(), end, "a retry of an archived batch is appended");
}

pub fn a_short_log_is_elected(world: &mut World, key: PartitionKey) {
    world.kill(C);
    world.write_batches(&key, 5);
    world.pause(1_000);
    world.leave_only(&key, C);
}

/// `C` gets the pointers but not the records.
pub fn a_follower_falls_behind_the_archive(world: &mut World, key: PartitionKey) {
    world.keep_locally(&key, UNLIMITED);
    world.write_batches(&key, 10);
    world.cut.insert(pair(A, C));
    world.write_batches(&key, 5);
    world.pause(1_000);
    world.keep_locally(&key, SHORT);
    world.pause(2_000);
}

/// A new leader applies size retention (KAFKA-20732).
pub fn both_tiers_hold_the_same_records(world: &mut World, key: PartitionKey) {
    world.keep_locally(&key, UNLIMITED);
    world.write_batches(&key, 30);
    world.await_tiered(&key);
    world.kill(A);
    world.await_leader(&key, B);
    world.set_option("topic", "retention.bytes", "40000");
    assert!(world.until(NOTICED_US, |world| world.led(&key).log_start() > 0), "nothing expires");
}

pub fn the_cluster_restarts_during_an_outage(world: &mut World, key: PartitionKey) {
    world.await_tiered(&key);
    // Otherwise the power loss could undo the deletion of local segments, which would then serve the readers.
    world.write_batches(&key, 1);
    world.tiering.faults.down_until_us = u64::MAX;
    [A, B, C, D].into_iter().for_each(|at| world.lose_power(at, 10_000));
    world.until_well();
    world.write_batches(&key, 10);

    assert!(world.until(NOTICED_US, |world| world.led(&key).start() > 1), "archived segments stay local");
    world.delete_at_leader(&key, 1);
    (0..10).for_each(|_| world.start_random_reader(key));
    world.pause(2_500);
    assert_eq!(world.counts.get("deletions acknowledged"), 1);
    assert!(world.counts.get("fetches failed by the store") > 0);
}

/// The brokers see an empty mount point. A new archive has no manifest that they could miss there.
pub fn the_store_is_unmounted(world: &mut World, key: PartitionKey) {
    world.check_archives_converge();
    world.tiering.faults.unmounted = Some(MemoryStore::default());
    world.start_random_reader(key);
    world.pause(100);
    world.disable_tiering(&key);
    world.keep_locally(&key, SHORT);
    world.write_batches(&key, 5);
    world.pause(4_000);
    assert!(world.tiering.faults.unmounted.as_ref().is_some_and(|it| it.objects.is_empty()));
}

/// `D` was seeded from an archive that is then deleted. The next archive starts at `A`'s local start, and `D` leads.
pub fn a_leader_starts_above_a_new_archive(world: &mut World, key: PartitionKey) {
    world.keep_locally(&key, UNLIMITED);
    world.write_batches(&key, 5);
    world.await_tiered(&key);
    world.move_replicas(&key, &[A, D]);
    let start = world.led(&key).start();
    world.tiering.faults.down_until_us = u64::MAX;
    world.disable_tiering(&key);
    world.keep_locally(&key, UNLIMITED);
    assert_eq!(world.led(&key).log_start(), start, "disabling leaves the leader's local log");
    world.kill(A);
    world.await_leader(&key, D);
    world.mend_store();
    assert!(world.until(NOTICED_US, |world| world.counts.get("gaps archived") > 0), "the gap stays");
}

pub fn timestamps_are_in_the_future(world: &mut World, key: PartitionKey) {
    world.write_record(key, BatchBuilder::new(Codec::None), world.time(A).wall_ms + 600_000);
    world.await_tiered(&key);
}

/// The store is rolled back, loses the archive, or loses any one file, while the replicas still have the records.
pub fn the_store_loses_files(world: &mut World, key: PartitionKey) {
    world.disable_tiering(&key);
    world.keep_locally(&key, UNLIMITED);
    world.write_batches(&key, 5);
    world.check_archives_converge();
    let old = world.tiering.store.memory.clone();
    world.write_batches(&key, 10);
    world.check_archives_converge();
    let store = &mut world.tiering.store;
    let files = Vec::from_iter(store.objects().map(|(prefix, id)| prefix.name(id)));
    match world.rng.below(3) {
        0 => store.memory = old,
        1 => store.memory.objects.retain(|name, _| !files.contains(name)),
        _ => drop(store.memory.objects.remove(&files[world.rng.index(files.len())])),
    }
    world.keep_locally(&key, SHORT);
    world.await_tiered(&key);
    world.check_store_is_complete();
}

/// A clone's claim appears in the store. The cluster changes nothing there until it takes over.
pub fn another_copy_takes_over(world: &mut World, key: PartitionKey) {
    world.check_archives_converge();
    let (marker, claim) =
        (world.image.archives().marker().expect("it has uploaded"), world.image.archives().claim());
    let rival = ObjectName::new(&format!("owners/{marker}/{:020}-{:016x}", claim.generation + 9, 0))
        .expect("the name is valid");
    world.tiering.store.memory.objects.insert(rival, "\n".into());
    assert!(
        world.until(NOTICED_US, |world| world.image.archives().claim().is_lost()),
        "the rival is not noticed"
    );
    world.pause(500);
    let before = world.tiering.store.memory.objects.clone();
    world.write_batches(&key, 5);
    world.delete_at_leader(&key, 3);
    world.pause(3_000);
    assert!(world.tiering.store.memory.objects == before, "the store of another owner is changed");
    let from = world.image.archives().claim();
    let to = from.taking_over(world.time(A).wall_ms, 1);
    world.command(Command::AlterArchives(vec![ArchiveChange::SetClaim { from, to }]));
    world.await_commands();
}
