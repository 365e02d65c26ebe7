//! [Directed histories](crate::cluster::world::directed) on brokers with two directories. The partition starts in the first.

use crate::cluster::drive::Absence;
use crate::cluster::world::directed::{A, B, C, followers_lose_power_during_a_deletion};
use crate::cluster::world::wires::pair;
use crate::cluster::world::{CALM_US, Promise, World};
use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::directories::{DirectoryChange, DirectoryState};
use ringlog_machine::cluster::metadata::{Command, Reassign};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::MovePhase;

/// Runs a history. Afterwards all drives return, and the cluster must converge with everything that it has promised.
pub fn run(seed: u64, history: fn(&mut World, PartitionKey)) {
    run_with(seed, 2, false, history);
}

fn run_with(seed: u64, drives: usize, has_balancer: bool, history: fn(&mut World, PartitionKey)) {
    let mut world = World::with_nodes(Rng::new(seed), 4, 3..4).promising(Promise::Disks);
    world.directories.is_enabled = true;
    world.directories.has_balancer = has_balancer;
    world.configure_balancer();
    (0..4).for_each(|at| world.install_drives(at, drives, true));
    world.form();
    world.create_on_first_three("topic", 1);
    let key = world.keys[0];
    [A, B, C].into_iter().filter(|_| drives > 1).for_each(|at| world.move_to(at, key, 0));
    world.write_batches(&key, 20);
    history(&mut world, key);
    world.mend();
    [A, B, C].into_iter().for_each(|at| world.start(at));
    world.restore_directories();
    world.write_batches(&key, 1);
    world.until_well();
    world.compare();
}

#[test]
fn every_history_converges() {
    let histories = [
        a_move_commits_during_recovery,
        the_target_goes_missing_after_a_move,
        the_commit_of_a_move_is_late,
        an_eligible_replica_is_dropped,
        the_last_copy_is_dropped,
        a_deletion_follows_a_move,
        a_broker_crashes_before_its_move_commits,
        a_paused_leader_is_deposed_with_a_tail,
        the_last_leader_returns_from_a_snapshot,
    ];
    for history in histories {
        (1..=2).for_each(|seed| run(seed, history));
    }
}

#[test]
fn a_snapshot_of_an_only_data_directory_is_refused() {
    (1..=2).for_each(|seed| run_with(seed, 1, false, the_last_leader_returns_from_a_snapshot));
}

#[test]
fn the_balancer_replaces_an_offline_replica() {
    run_with(1, 2, true, |world, key| {
        world.check_repair(C, 0);
        assert!(!world.record(&key).replicas.contains(&(C as i32)));
    });
}

impl World {
    #[track_caller]
    fn await_state(&mut self, is_reached: impl Fn(&World) -> bool) {
        assert!(self.until_every(0, CALM_US, is_reached), "the history is stuck: {}", self.ails());
    }

    fn submit(&mut self, change: DirectoryChange) {
        self.command(Command::AlterDirectories(vec![change]));
    }

    fn start_move(&mut self, at: usize, key: PartitionKey, drive: usize) {
        let target = self.nodes[at].drives[drive].directory;
        self.submit(DirectoryChange::Move {
            node: at as i32,
            topic: key.topic,
            index: key.partition,
            target,
        });
    }

    /// Returns as soon as the move has committed, before its shard knows that.
    fn move_to(&mut self, at: usize, key: PartitionKey, drive: usize) {
        self.start_move(at, key, drive);
        self.await_state(|world| {
            world.assigned_to(at, world.nodes[at].drives[drive].directory).contains(&key)
        });
    }

    /// Moves `A`'s replica to its second drive, until the shard proposes the commit. Returns that change.
    fn move_until_ready(&mut self, key: PartitionKey) -> DirectoryChange {
        self.start_move(A, key, 1);
        self.await_state(|world| {
            let status = world.nodes[A].replica(&key).and_then(|it| it.store.move_status(it.ix));
            status.is_some_and(|status| status.phase == MovePhase::Ready)
        });
        let node = A as i32;
        let epoch = self.image.broker(node).expect("it is registered").epoch;
        let id = self.image.directory_move(node, &key).expect("the move has not ended").id;
        DirectoryChange::EndMove {
            node,
            epoch,
            topic: key.topic,
            index: key.partition,
            id,
            is_complete: true,
        }
    }

    fn keep_only_first_replica(&mut self, key: PartitionKey) {
        let partitions = vec![Reassign {
            topic: self.topic_name(&key),
            index: key.partition,
            replicas: Some(vec![A as i32]),
        }];
        self.command(Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
        self.until_well();
    }

    /// A broker loses power, and comes back without a drive.
    fn restart_without(&mut self, at: usize, drive: usize) {
        self.crash(at, Survives::Percent(0));
        self.nodes[at].drives[drive].substitute = Some((Absence::Unmounted, SimDisk::new(self.rng.fork())));
        self.start(at);
        self.await_state(|world| world.is_serving(at));
    }

    /// Returns whether the controller has agreed.
    fn drop_first_drive(&mut self, at: usize, accept_data_loss: bool) -> bool {
        let directory = self.nodes[at].drives[0].directory;
        self.submit(DirectoryChange::Drop { node: at as i32, directory, accept_data_loss });
        self.await_commands();
        self.directory_state(at, 0) == Some(DirectoryState::Dropped)
    }
}

/// The move of a single replica commits after its restarted broker has recovered, and before it registers.
pub fn a_move_commits_during_recovery(world: &mut World, key: PartitionKey) {
    world.keep_only_first_replica(key);
    let commit = world.move_until_ready(key);
    world.crash(A, Survives::Percent(0));
    world.start(A);
    world.await_state(|world| world.nodes[A].process.as_ref().is_some_and(|process| process.plan.is_some()));
    world.nodes[A].is_cut_off = true;
    world.submit(commit);
    world.await_commands();
    assert_eq!(world.counts.get("moves committed during recovery"), 1);
}

/// A single replica has two complete copies after a restart, and is still assigned to the source.
pub fn a_broker_crashes_before_its_move_commits(world: &mut World, key: PartitionKey) {
    world.keep_only_first_replica(key);
    world.move_until_ready(key);
    world.crash(A, Survives::Percent(0));
}

/// Both copies of `A` have a record that its successor lacks. The move commits late, or starts again after a crash.
pub fn a_paused_leader_is_deposed_with_a_tail(world: &mut World, key: PartitionKey) {
    world.cut.extend([pair(A, B), pair(A, C)]);
    world.write(key);
    world.move_until_ready(key);
    world.nodes[A].is_cut_off = true;
    world.await_leader(&key, B);
    world.write(key);
    world.pause(100);
    if world.rng.percent(50) {
        world.kill(A);
    }
}

/// A single replica is assigned to a missing directory, and its source copy still exists.
pub fn the_target_goes_missing_after_a_move(world: &mut World, key: PartitionKey) {
    world.keep_only_first_replica(key);
    world.move_to(A, key, 1);
    world.restart_without(A, 1);
    assert_eq!(world.counts.get("copies kept for an offline replica"), 1);
}

/// A leader gets a write while the commit of its move is in transit. That arrives after a cancel and a second move.
pub fn the_commit_of_a_move_is_late(world: &mut World, key: PartitionKey) {
    let commit = world.move_until_ready(key);
    world.nodes[A].is_cut_off = true;
    world.write(key);
    world.pause(300);
    world.start_move(A, key, 0);
    world.start_move(A, key, 1);
    world.submit(commit);
    world.await_commands();
}

/// `C` is in the ELR when its directory is dropped.
pub fn an_eligible_replica_is_dropped(world: &mut World, key: PartitionKey) {
    world.set_option(&world.topic_name(&key), "min.insync.replicas", "3");
    world.await_commands();
    world.restart_without(C, 0);
    assert_eq!(world.record(&key).elr, [C as i32]);
    assert!(world.drop_first_drive(C, false), "the ISR has every record");
}

/// All replicas stop in turn. The leader, which stopped last, starts on a snapshot of its drive from the same run.
pub fn the_last_leader_returns_from_a_snapshot(world: &mut World, key: PartitionKey) {
    let snapshot = world.nodes[A].drives[0].disk.copy(world.rng.fork());
    world.write_batches(&key, 5);
    for at in [C, B, A] {
        world.shut_down(at, 10 * CALM_US);
        world.await_state(|world| world.nodes[at].process.is_none());
    }
    world.nodes[A].drives[0].substitute = Some((Absence::OldCopy, snapshot));
    world.start(A);
    world.await_state(|world| world.counts.get("old copies refused") == 1);
}

/// The operator gives up a single replica, which then accepts writes again.
pub fn the_last_copy_is_dropped(world: &mut World, key: PartitionKey) {
    world.keep_only_first_replica(key);
    world.restart_without(A, 0);
    assert!(!world.drop_first_drive(A, false), "a last copy is dropped without consent");
    world.history.gives_up(key, &[], 0);
    assert!(world.drop_first_drive(A, true), "the operator has accepted the loss");
}

/// The followers move to a WAL with lower LSNs, and lose power before a deletion is durable there.
pub fn a_deletion_follows_a_move(world: &mut World, key: PartitionKey) {
    [B, C].into_iter().for_each(|at| world.move_to(at, key, 1));
    world.pause(100);
    followers_lose_power_during_a_deletion(world, key);
}
