//! Fixed sequences for groups. Broker `A` leads the first partition of the only topic, and `B` and `C` follow. The voters hold
//! the offsets topic, so that the leader and the coordinator fail separately.

use super::sessions::SessionId;
use super::{GROUPS, SETTLE_US, World};
use crate::cluster::world::Promise;
use crate::cluster::world::directed::{A, B, C};
use crate::cluster::world::wires::pair;
use crate::rng::Rng;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::coordinators::membership::GroupType;
use ringlog_storage::PartitionKey;

const CONSUMERS: usize = 0;
const QUEUE: usize = 2;
const _: () =
    assert!(matches!((GROUPS[CONSUMERS].1, GROUPS[QUEUE].1), (GroupType::Consumer, GroupType::Share)));

/// The first coordinator, and its followers.
const VOTERS: [usize; 3] = [3, 4, 5];

/// Runs a history. A consumer group and a share group start with one member each, and must converge afterwards.
pub fn run(seed: u64, history: fn(&mut World, PartitionKey)) {
    let mut world = World::with_nodes(Rng::new(seed), 6, 3..6).promising(Promise::Disks).with_members();
    world.settings.insert("group.share.partition.max.record.locks".to_owned(), "100".to_owned());
    world.form();
    world.create_on_first_three("topic", 2);
    let (key, assignments) = (world.keys[0], vec![(0, VOTERS.map(|at| at as i32).into())]);
    let name = OFFSETS_TOPIC.to_owned();
    world.create(NewTopic {
        name,
        partitions: -1,
        replication_factor: -1,
        assignments,
        settings: Vec::new(),
    });
    world.configure_queue(QUEUE, "earliest", false);
    world.await_images();
    world.members.active = vec![CONSUMERS, QUEUE];
    [CONSUMERS, QUEUE].into_iter().for_each(|group| world.consume_all_topics(group));
    world.write_batches(&key, 2);
    world.check_group_converges(CONSUMERS);
    world.check_queue_drains(QUEUE);
    history(&mut world, key);
    world.mend();
    (0..world.nodes.len()).for_each(|at| world.start(at));
    world.check_groups();
}

#[test]
fn every_history_converges() {
    let histories = [
        a_partition_is_added,
        a_member_stalls_until_the_window_is_full,
        an_idle_leader_misses_a_reset,
        a_coordinator_loses_its_tail,
        an_unclean_election_shortens_a_shared_log,
    ];
    for history in histories {
        (1..=2).for_each(|seed| run(seed, history));
    }
}

/// No member changes, so only the new partition can cause an assignment.
pub fn a_partition_is_added(world: &mut World, key: PartitionKey) {
    world.add_partition(key);
}

/// The coordinator cannot replicate a join and an accept. Then it dies, and so does the partition's leader.
pub fn a_coordinator_loses_its_tail(world: &mut World, key: PartitionKey) {
    let [coordinator, followers @ ..] = VOTERS;
    world.cut.extend(followers.map(|at| pair(coordinator, at)));
    world.start_member(CONSUMERS, 0);
    world.write(key);
    world.pause(100);
    [coordinator, A].into_iter().for_each(|at| world.kill(at));
}

/// A member keeps the first records of the window until its locks expire. It acknowledges them when another member has them.
pub fn a_member_stalls_until_the_window_is_full(world: &mut World, key: PartitionKey) {
    let offset = world.nodes[A].end(&key);
    let stall = |world: &mut World, slot| {
        let client = world.members.in_slot(QUEUE, slot).expect("the member is running");
        let session = SessionId { client, group: QUEUE, at: A };
        let is_held = world.until_every(0, SETTLE_US / 2, |world| world.holds(session, &key, offset));
        assert!(is_held, "{key}: a record stays locked: {offset}");
        world.park_session(session, SETTLE_US);
        session
    };
    world.write(key);
    let first = stall(world, 1);
    world.start_member(QUEUE, 0);
    world.subscribe(world.members.in_slot(QUEUE, 0).expect("it was just started"), world.consumable_topics());
    for _ in 0..70 {
        world.write(key);
        world.pause(5);
    }
    let second = stall(world, 0);
    world.park_session(first, 0);
    world.park_session(second, 100_000);
}

/// The leader has nothing to write, so only the next member's session can show it the reset.
pub fn an_idle_leader_misses_a_reset(world: &mut World, key: PartitionKey) {
    world.alter_offsets(QUEUE, world.topic_name(&key), [(key, 1)].into());
}

/// The group accepts records that `C` lacks. `C` then leads, and gets other records at the same offsets.
fn an_unclean_election_shortens_a_shared_log(world: &mut World, key: PartitionKey) {
    world.set_option("topic", "min.insync.replicas", "1");
    world.await_commands();
    let end = world.nodes[C].end(&key);
    world.kill(C);
    world.write_batches(&key, 4);
    world.check_queue_drains(QUEUE);
    [A, B].into_iter().for_each(|at| world.kill(at));
    world.start(C);
    // `C` cannot load the state until the new records are in its log.
    let client = world.members.in_slot(QUEUE, 1).expect("the member is running");
    let session = SessionId { client, group: QUEUE, at: C };
    world.park_session(session, SETTLE_US);
    world.elect_uncleanly(&key, C);
    world.members.groups[QUEUE].queue.reset(key, Some(end), world.now_us);
    world.write_batches(&key, 2);
    world.park_session(session, 0);
}
