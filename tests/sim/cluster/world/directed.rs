//! Short histories that random seeds rarely produce. Each starts on a healthy cluster in which broker `A` leads a partition
//! and `B` and `C` follow, and is judged by the usual checkers. `mutants` names the bugs that each one exposes.

use super::scenarios::NOTICED_US;
pub use super::security::{an_acl_deletion_is_retried, an_acl_is_recreated_before_a_retry};
pub use super::tombstones::{
    a_copy_alternates_between_leaders, a_replica_misses_tombstones, an_unclean_election_undoes_compaction,
    uncommitted_values_are_truncated,
};
use super::wires::pair;
use super::{Promise, World};
use crate::disk::Survives;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::Command;
use ringlog_storage::PartitionKey;

pub(super) const A: usize = 0;
pub(super) const B: usize = 1;
pub(super) const C: usize = 2;

/// Runs a history. Afterwards the cluster must converge, with everything that it has promised.
pub fn run(seed: u64, history: fn(&mut World, PartitionKey)) {
    run_in(World::untroubled(seed), history);
}

pub(super) fn run_in(mut world: World, history: fn(&mut World, PartitionKey)) {
    let key = world.keys[0];
    history(&mut world, key);
    world.is_calm = true;
    world.mend();
    [A, B, C].into_iter().for_each(|at| world.start(at));
    world.until_well();
    world.compare();
    world.check_compaction_converges();
    world.check_commits_are_kept();
}

#[test]
fn every_history_converges() {
    let histories = [
        an_uncommitted_tail_is_lost,
        a_former_leader_returns_with_a_tail,
        a_follower_has_an_epoch_that_its_leader_lacks,
        the_isr_dies_one_by_one,
        a_follower_misses_two_elections,
        followers_lose_power_during_a_deletion,
        a_fetch_arrives_after_its_successor,
        an_eligible_replica_loses_its_memory,
        a_joining_replica_loses_its_memory,
        a_replica_misses_tombstones,
        a_copy_alternates_between_leaders,
        uncommitted_values_are_truncated,
        an_unclean_election_undoes_compaction,
        an_acl_deletion_is_retried,
        an_acl_is_recreated_before_a_retry,
    ];
    for history in histories {
        (1..=3).for_each(|seed| run(seed, history));
    }
}

impl World {
    pub(super) fn pause(&mut self, ms: u64) {
        self.until(ms * 1_000, |_| false);
    }

    pub(super) fn kill(&mut self, at: usize) {
        self.crash(at, Survives::Written);
    }

    pub(super) fn await_leader(&mut self, key: &PartitionKey, at: usize) {
        let is_led = self.until(NOTICED_US, |world| world.leader(key).is_some_and(|id| id.at == at));
        assert!(is_led, "{key} is not led by broker {at}: {:?}", self.record(key));
    }

    /// Creates the offsets topic on the same brokers, and returns its partition.
    fn add_group(&mut self) -> PartitionKey {
        self.create_on_first_three(OFFSETS_TOPIC, 1);
        self.until_well();
        self.check_commits_are_kept();
        PartitionKey { topic: self.image.topic_id(OFFSETS_TOPIC).expect("it was just created"), partition: 0 }
    }

    fn acknowledge_from_memory(&mut self, key: &PartitionKey) {
        self.promise = Promise::Memory;
        self.set_option(&self.topic_name(key), "ringlog.durability", "async");
        self.pause(500);
    }
}

/// Only `A` and `B` have a record and an offset commit. Clients read at `B`, as a follower and as the leader. Then `C` leads.
pub fn an_uncommitted_tail_is_lost(world: &mut World, key: PartitionKey) {
    let group = world.add_group();
    world.cut.extend([pair(A, C), pair(B, C)]);
    world.write(key);
    world.commit_offset(world.leader(&group).expect("the cluster has converged"), group);
    world.pause(50);
    let at_b = |world: &World, key| world.shard_with(B, &key).expect("it is a replica");
    world.consume_all(at_b(world, key), key);
    world.kill(A);
    world.await_leader(&key, B);
    world.pause(100);
    world.consume_all(at_b(world, key), key);
    world.fetch_offsets(at_b(world, group), group);
    world.kill(B);
    world.await_leader(&key, C);
}

/// `A` has a record that no other replica has. Its successor acknowledges others at the same offsets.
pub fn a_former_leader_returns_with_a_tail(world: &mut World, key: PartitionKey) {
    world.cut.extend([pair(A, B), pair(A, C)]);
    world.write(key);
    world.pause(50);
    world.kill(A);
    world.await_leader(&key, B);
    world.cut.clear();
    world.write_batches(&key, 4);
}

/// `C` has a long tail of epoch 0, and `B` a short one of epoch 1. Then `C` leads (KIP-279).
pub fn a_follower_has_an_epoch_that_its_leader_lacks(world: &mut World, key: PartitionKey) {
    world.cut.extend([pair(A, B), pair(B, C)]);
    (0..5).for_each(|_| world.write(key));
    world.pause(50);
    world.kill(A);
    world.await_leader(&key, B);
    world.write(key);
    world.pause(50);
    world.kill(B);
    world.await_leader(&key, C);
}

/// `C` dies and misses a record. `B` dies while an offset commit is in flight, and then `A`. `C` is the first to return.
pub fn the_isr_dies_one_by_one(world: &mut World, key: PartitionKey) {
    let group = world.add_group();
    world.kill(C);
    world.write_batches(&key, 1);
    world.until_led(&group, A, 2);
    world.kill(B);
    world.commit_offset(world.leader(&group).expect("its leader is running"), group);
    world.until_led(&key, A, 1);
    world.pause(100);
    world.kill(A);
    world.start(C);
    world.pause(2_000);
    world.start(A);
    world.await_leader(&key, A);
}

/// `C` gets no metadata while the leadership goes from `A` to `B` and back, so it fetches from `A` in an old epoch.
pub fn a_follower_misses_two_elections(world: &mut World, key: PartitionKey) {
    world.nodes[C].is_cut_off = true;
    world.kill(A);
    world.until_led(&key, B, 1);
    world.start(A);
    world.until_led(&key, B, 2);
    world.command(Command::ElectLeaders { unclean: false, partitions: None });
    world.await_leader(&key, A);
    world.write_batches(&key, 1);
    world.pause(500);
}

/// The followers have a deletion only in memory when all replicas lose power. One of them leads next.
pub fn followers_lose_power_during_a_deletion(world: &mut World, key: PartitionKey) {
    for at in [B, C] {
        world.nodes[at].slow_us = world.now_us..u64::MAX;
    }
    world.delete_at_leader(&key, i64::MAX);
    world.pause(400);
    [A, B, C].into_iter().for_each(|at| world.crash(at, Survives::Percent(0)));
    world.mend();
    [B, C].into_iter().for_each(|at| world.start(at));
    assert!(world.until(NOTICED_US, |world| world.leader(&key).is_some()), "{key} has no leader");
}

/// `C` loses a connection whose first fetch is in transit. That fetch may arrive after `C` has caught up on the next one.
pub fn a_fetch_arrives_after_its_successor(world: &mut World, key: PartitionKey) {
    world.cut.insert(pair(A, C));
    world.write_batches(&key, 2);
    world.cut.clear();
    let follower = world.shard_with(C, &key).expect("it is a replica");
    let link = |world: &World| {
        world
            .shard(follower)
            .links
            .iter()
            .find(|(leader, _)| leader.node == A as i32)
            .map(|(_, number)| *number)
    };
    assert!(
        world.until_every(0, NOTICED_US, |world| link(world).is_some()),
        "{key}: the follower stays away"
    );
    world.break_wire(link(world).expect("it was just found"));
    world.pause(5_000);
}

/// `C` is down. `B` has an acknowledged record only in memory when it loses power, so it must not stay eligible.
pub fn an_eligible_replica_loses_its_memory(world: &mut World, key: PartitionKey) {
    world.acknowledge_from_memory(&key);
    world.kill(C);
    world.until_led(&key, A, 2);
    world.pause(200);
    world.nodes[B].slow_us = world.now_us..u64::MAX;
    world.write_batches(&key, 1);
    world.crash(B, Survives::Percent(0));
}

/// `C` catches up in memory, and may lose power while its leader asks the controller to add it to the ISR (KIP-903).
pub fn a_joining_replica_loses_its_memory(world: &mut World, key: PartitionKey) {
    world.acknowledge_from_memory(&key);
    world.cut.insert(pair(A, C));
    world.write_batches(&key, 2);
    world.nodes[C].slow_us = world.now_us..world.now_us + 400_000;
    world.cut.clear();
    // This enables `lose_joining`.
    world.is_calm = false;
    world.pause(1_000);
}
