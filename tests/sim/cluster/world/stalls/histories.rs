//! Directed histories for the durability `quorum`, handovers and demotion. `A` leads a partition, and `B` and `C` follow.

use crate::cluster::world::directed::{self, A, B, C};
use crate::cluster::world::scenarios::NOTICED_US;
use crate::cluster::world::wires::pair;
use crate::cluster::world::{Promise, World};
use crate::disk::Survives;
use crate::rng::Rng;
use crate::seeds::env;
use ringlog_machine::cluster::metadata::{Command, Reassign};
use ringlog_storage::PartitionKey;

/// Until the broker crashes.
const LONG_US: u64 = 20_000_000;

fn healthy(seed: u64, brokers: usize) -> World {
    let mut world = World::with_nodes(Rng::new(seed), brokers, brokers - 3..brokers)
        .with_stalls()
        .promising(Promise::Disks);
    world.sizes.replication.all_windows_bytes = 256 << 10;
    world.form();
    world.create_on_first_three("topic", 3);
    world.write_everywhere();
    world.pause(500);
    world.until_well();
    world
}

pub fn run(seed: u64, history: fn(&mut World, PartitionKey)) {
    directed::run_in(healthy(seed, 6), history);
}

#[test]
fn every_history_converges() {
    let histories = [
        the_lagging_replica_returns_first,
        a_disk_is_destroyed_too,
        the_witness_has_diverged,
        only_the_lagging_replica_stays,
        quorum_begins_during_a_stall,
        a_leader_stalls_under_load,
        a_distant_replica_takes_over,
    ];
    for history in histories {
        (1..=3).for_each(|seed| run(seed, history));
    }
}

impl World {
    fn cut_power(&mut self, brokers: &[usize]) {
        brokers.iter().for_each(|at| self.crash(*at, Survives::Percent(0)));
    }

    /// Records are acknowledged that this replica has only in memory.
    fn lag(&mut self, key: &PartitionKey, at: usize) {
        self.stall(at, LONG_US);
        self.write_batches(key, 3);
        assert_eq!(self.record(key).isr.len(), 3, "no record has waited for the stalled drive");
    }

    fn set_replicas(&mut self, key: &PartitionKey, replicas: &[usize]) {
        let replicas = Some(replicas.iter().map(|at| *at as i32).collect());
        let partitions = vec![Reassign { topic: self.topic_name(key), index: key.partition, replicas }];
        self.command(Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
        self.await_commands();
    }

    fn elect_preferred(&mut self) {
        self.command(Command::ElectLeaders { unclean: false, partitions: None });
        self.await_commands();
    }

    /// All lose power. `C` is fenced last, so it stays eligible, and starts first.
    fn restart_only_c(&mut self) {
        self.cut_power(&[A, B, C]);
        self.start(B);
        self.until(NOTICED_US, |world| world.is_registered(B));
        self.cut_power(&[B]);
        self.pause(2_000);
        self.start(C);
        self.pause(2_000);
    }
}

/// `C` waits for one other replica, although that is neither in sync nor eligible.
pub fn the_lagging_replica_returns_first(world: &mut World, key: PartitionKey) {
    world.lag(&key, C);
    world.restart_only_c();
    assert_eq!(world.record(&key).leader, None);
    world.start(B);
    world.await_leader(&key, B);
}

/// `B` returns with an empty disk, and restarts once more. Only `A` has the records.
pub fn a_disk_is_destroyed_too(world: &mut World, key: PartitionKey) {
    world.lag(&key, C);
    world.restart_only_c();
    world.put_empty_disk(B);
    world.pause(4_000);
    world.kill(B);
    world.start(B);
    world.pause(2_000);
    assert_eq!(world.record(&key).leader, None);
}

/// `A` has a long tail that was never committed. `C` is complete, but stalls before it records that `A` has left the ISR.
pub fn the_witness_has_diverged(world: &mut World, key: PartitionKey) {
    world.set_replicas(&key, &[B, C, A]);
    world.cut.extend([pair(A, B), pair(A, C)]);
    (0..6).for_each(|_| world.write_to_leader(key));
    world.elect_preferred();
    world.await_leader(&key, B);
    world.write(key);
    world.pause(300);
    world.stall(C, LONG_US);
    world.pause(1_500);
    world.cut_power(&[B, C]);
    world.start(C);
    world.await_leader(&key, C);
}

pub fn only_the_lagging_replica_stays(world: &mut World, key: PartitionKey) {
    world.lag(&key, C);
    world.set_replicas(&key, &[C]);
    world.pause(300);
    world.cut_power(&[C]);
}

/// `C`'s disk does not know that its memory may count.
pub fn quorum_begins_during_a_stall(world: &mut World, key: PartitionKey) {
    world.set_option("topic", "ringlog.durability", "commit");
    world.pause(200);
    world.stall(C, LONG_US);
    world.set_option("topic", "ringlog.durability", "quorum");
    world.pause(200);
    world.write(key);
    world.pause(100);
    world.restart_only_c();
}

pub fn a_leader_stalls_under_load(world: &mut World, key: PartitionKey) {
    world.stall(A, 900_000);
    world.write_batches(&key, 70);
}

/// The last records that `A` has acknowledged with `acks=1` are still on their way.
pub fn a_distant_replica_takes_over(world: &mut World, key: PartitionKey) {
    world.set_replicas(&key, &[B, C, A]);
    world.nodes[B].replication_delay_us = 100_000;
    world.write_to_leader(key);
    world.pause(10);
    let end = world.nodes[A].durable_end(&key);
    world.elect_preferred();
    world.await_leader(&key, B);
    assert_eq!(world.nodes[B].end(&key), end, "a planned handover loses records");
    world.nodes[B].replication_delay_us = 0;
}

/// Runs a fault once a second under load.
fn for_seconds(world: &mut World, seconds: u64, fault: impl Fn(&mut World)) {
    for _ in 0..seconds {
        fault(world);
        for _ in 0..4 {
            world.write_everywhere();
            world.pause(250);
        }
    }
}

#[test]
fn a_slow_controller_is_demoted_and_returns() {
    let faults: [fn(&mut World, usize); 2] =
        [|world, at| world.stall(at, 300_000), |world, at| world.freeze(at, 200_000)];
    for (seed, fault) in (1..).zip(faults) {
        let mut world = healthy(seed, 3);
        let controller =
            |world: &World| *world.controllers.values().next_back().expect("the cluster has formed");
        let (at, other) = (controller(&world), (controller(&world) + 1) % 3);
        let isr_count = |world: &World| {
            world.keys.iter().filter(|key| world.record(key).isr.contains(&(at as i32))).count()
        };
        for_seconds(&mut world, 7, |world| fault(world, at));
        assert_eq!(world.image.health().demoted_brokers().collect::<Vec<_>>(), [at as i32]);
        assert_eq!((world.image.load(at as i32).leaders, isr_count(&world)), (0, 0));
        assert_ne!(controller(&world), at);
        world.kill(other);
        for_seconds(&mut world, 4, |world| fault(world, at));
        assert_eq!(isr_count(&world), 3, "the ISRs need it");
        world.start(other);
        for_seconds(&mut world, 20, |_| {});
        assert!(world.image.health().degraded().is_empty());
        assert_eq!((world.image.load(at as i32).leaders, isr_count(&world)), (1, 3));
        world.until_well();
        world.compare();
    }
}

impl World {
    fn demoted(&self) -> Vec<usize> {
        self.image.health().demoted_brokers().map(|id| id as usize).collect()
    }

    /// Runs a fault once a second until a state is reached, which must take at most `seconds`.
    fn inject_until(&mut self, seconds: u64, fault: impl Fn(&mut World), is_so: impl Fn(&World) -> bool) {
        let is_reached = (0..seconds).any(|_| {
            for_seconds(self, 1, &fault);
            is_so(self)
        });
        assert!(is_reached, "{:?}", self.image.health().degraded());
    }
}

#[test]
fn a_stalling_drive_stays_demoted_while_it_writes_more_than_its_peers() {
    let mut world = healthy(1, 3);
    world.inject_until(10, |world| world.stall(C, 500_000), |world| world.demoted() == [C]);
    for_seconds(&mut world, 20, |world| {
        assert_eq!(world.demoted(), [C]);
        world.stall(C, 500_000);
        world.nodes[C].control.drive.written_bytes += 4 << 20;
    });
    world.inject_until(15, |_| {}, |world| world.demoted().is_empty());
    world.until_well();
    world.compare();
}

/// With five brokers both could be demoted, and the stalling one would then stay in the ISRs.
#[test]
fn a_broker_on_probation_replaces_a_second_stalling_drive_in_the_isrs() {
    for brokers in [3, 5] {
        let mut world = healthy(1, brokers);
        for _ in 0..3 {
            world.inject_until(25, |_| {}, |world| world.demoted().is_empty());
            world.inject_until(10, |world| world.stall(C, 500_000), |world| world.demoted() == [C]);
        }
        let is_replaced = |world: &World| {
            let has = |key, at: usize| world.record(key).isr.contains(&(at as i32));
            world.keys.iter().all(|key| has(key, C) && !has(key, B))
        };
        world.inject_until(10, |world| world.stall(B, 500_000), is_replaced);
        for_seconds(&mut world, 15, |world| {
            assert!(is_replaced(world));
            world.stall(B, 500_000);
        });
        world.inject_until(15, |_| {}, |world| world.demoted().is_empty());
        world.until_well();
        world.compare();
    }
}

#[test]
fn a_distant_rack_is_not_degraded() {
    let mut world = healthy(1, 3);
    (world.nodes[C].replication_delay_us, world.nodes[C].control_delay_us) = (30_000, 30_000);
    for_seconds(&mut world, env("RINGLOG_SIM_SECONDS").unwrap_or(10), |world| {
        assert!(
            world.image.health().degraded().is_empty()
                && world.keys.iter().all(|key| world.record(key).isr.len() == 3)
        );
    });
}

#[test]
fn a_move_onto_a_demoted_broker_ends() {
    let mut world = healthy(1, 4);
    for_seconds(&mut world, 7, |world| world.freeze(3, 200_000));
    let key = world.keys[0];
    world.set_replicas(&key, &[A, B, 3]);
    world.pause(2_000);
    assert_eq!(world.image.health().demoted_brokers().collect::<Vec<_>>(), [3]);
    assert_eq!(world.record(&key).replicas, [0, 1, 3]);
}
