//! What seeds seldom meet, told step by step.

use super::wires::pair;
use super::{CALM_US, Event, Promise, Request, World};
use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::{Command, NewTopic};
use ringlog_storage::PartitionKey;

/// Until something is noticed, decided and heard of.
pub(super) const NOTICED_US: u64 = 5_000_000;

impl World {
    /// A healthy cluster with one record in each partition. Brokers 0 to 2 are the replicas and 3 to 5 the voters, so a
    /// scenario can stop any replica without losing the quorum.
    pub(super) fn untroubled(seed: u64) -> World {
        let mut world = World::with_nodes(Rng::new(seed), 6, 3..6).promising(Promise::Copies);
        world.form();
        world.create_on_first_three("topic", 3);
        world.write_everywhere();
        let is_well = world.until(CALM_US, |world| world.is_all_answered() && world.is_well());
        assert!(is_well, "{}", world.ails());
        world
    }

    pub(super) fn create_on_first_three(&mut self, name: &str, partitions: i32) {
        let assignments =
            (0..partitions).map(|first| (first, (0..3).map(|n| (first + n) % 3).collect())).collect();
        let name = name.to_owned();
        self.create(NewTopic {
            name,
            partitions: -1,
            replication_factor: -1,
            assignments,
            settings: Vec::new(),
        });
        self.await_commands();
    }

    /// Deletes records at the leader, once that knows of its leadership.
    pub(super) fn delete_at_leader(&mut self, key: &PartitionKey, most: i64) {
        assert!(self.until(NOTICED_US, |world| world.leader(key).is_some()), "{key} has no leader");
        self.delete_records(self.leader(key).expect("it was just found"), *key, most);
    }

    /// Waits until the controller has a broker lead a partition, with so many in sync.
    pub(super) fn until_led(&mut self, key: &PartitionKey, at: usize, in_sync: usize) {
        let is_so = |world: &World| {
            let record = world.record(key);
            record.leader == Some(at as i32) && record.isr.len() == in_sync
        };
        let is_led = self.until(NOTICED_US, is_so);
        assert!(is_led, "{key} is not led by broker {at}: {:?}", self.record(key));
    }

    /// So many batches are written to a partition one after the other, and acknowledged.
    pub(super) fn write_batches(&mut self, key: &PartitionKey, count: u64) {
        for _ in 0..count {
            self.write(*key);
            let is_told =
                self.until(NOTICED_US, |world| world.awaits_only(|it| matches!(it, Request::ArchivePoll(_))));
            assert!(is_told, "{key}: a record is not acknowledged: {:?}", self.record(key));
        }
    }

    /// A replica goes. The others write on, and the first records are deleted, perhaps all that there are.
    fn go_on_without(&mut self, key: &PartitionKey, away: usize) {
        self.crash(away, Survives::Written);
        let is_out = |world: &World| {
            let record = world.record(key);
            record.leader.is_some() && !record.isr.contains(&(away as i32))
        };
        assert!(self.until(NOTICED_US, is_out), "{key} waits for broker {away}: {:?}", self.record(key));
        let count = self.rng.between(1, 8);
        self.write_batches(key, count);
        let leader = self.record(key).leader.expect("it has just acknowledged") as usize;
        let end = self.nodes[leader].end(key);
        let most = 1 + self.rng.below(end as u64) as i64;
        self.delete_at_leader(key, most);
        let pause = self.rng.below(500_000);
        self.until(pause, |_| false);
    }

    /// A follower goes, too, and comes back when all that there was is deleted: its log is empty then, and knows no epoch.
    fn empties_a_follower(&mut self, key: &PartitionKey, away: usize) {
        let leader = self.record(key).leader.expect("two are there") as usize;
        let isr = self.record(key).isr.clone();
        let follower = isr.iter().map(|id| *id as usize).find(|at| *at != leader).expect("two are there");
        assert_ne!(follower, away);
        self.go_on_without(key, follower);
        self.delete_at_leader(key, i64::MAX);
        self.start(follower);
        let is_back = |world: &World| world.record(key).isr.contains(&(follower as i32));
        assert!(self.until(CALM_US, is_back), "{key}: broker {follower} stays out: {:?}", self.record(key));
    }

    /// The administrator has a broker lead a partition that nobody leads, whatever it lacks.
    pub(super) fn elect_uncleanly(&mut self, key: &PartitionKey, at: usize) {
        let is_there =
            |world: &World| world.record(key).leader.is_none() && world.image.is_unfenced(at as i32);
        assert!(self.until(NOTICED_US, is_there), "{key} is led: {:?}", self.record(key));
        let replica = self.nodes[at].replica(key).expect("an unfenced broker has opened its partitions");
        let (log, start) = self.surviving_log(replica);
        self.history.gives_up(*key, &log, start);
        if self.tiering.is_enabled {
            // A deleted archive may have left the log's start above the end of the current one.
            let end = self.image.archives().pointer(key).map_or(0, |pointer| pointer.end);
            self.history.moves_start(*key, if start > end { start } else { 0 });
        }
        let topic = self.topic_name(key);
        let partitions = Some(vec![(topic, vec![key.partition])]);
        self.command(Command::ElectLeaders { unclean: true, partitions });
        self.until_led(key, at, 1);
    }
}

/// A leader's disk hangs for good, with a record that nobody else has. One of three replicas is away, and the one that leads
/// then restarts.
fn a_successor_restarts_while_a_disk_hangs(seed: u64) {
    let mut world = World::untroubled(seed);
    let key = world.keys[0];
    let mut others: Vec<usize> = world.record(&key).replicas.iter().map(|id| *id as usize).collect();
    let hung = world.record(&key).leader.expect("all is well") as usize;
    others.retain(|at| *at != hung);
    let (successor, away) = (others[0], others[1]);
    world.crash(away, Survives::Written);
    world.until_led(&key, hung, 2);
    world.nodes[hung].slow_us = world.now_us..u64::MAX;
    // Just before others are to lead, so that nobody has fallen out of sync by then.
    world.until(900_000, |_| false);
    world.cut.insert(pair(hung, successor));
    world.write(key);
    world.until_led(&key, successor, 1);
    world.await_leader(&key, successor);
    world.cut.clear();
    let is_to_cut =
        |world: &World| world.nodes[hung].replica(&key).is_some_and(|it| it.store.is_truncating(it.ix));
    assert!(world.until(NOTICED_US, is_to_cut), "{key}: the logs have not parted");
    world.crash(successor, Survives::Written);
    // It has everything, and cannot lead before its disk answers.
    world.until_led(&key, hung, 1);
    world.start(successor);
    let is_led = world.until(NOTICED_US, |world| world.leader(&key).is_some_and(|id| id.at == successor));
    assert!(is_led, "{key} is led by nobody: {:?}", world.record(&key));
}

#[test]
fn who_is_eligible_leads_while_a_disk_hangs() {
    (1..=5).for_each(a_successor_restarts_while_a_disk_hangs);
}

/// A follower has fallen behind the log start, and gives up its log. Before its next fetch arrives, the leader deletes everything.
pub fn a_leader_is_emptied_before_a_log_begins_anew(seed: u64) {
    let mut world = World::untroubled(seed);
    let key = world.keys[0];
    let record = world.record(&key);
    let leader = record.leader.expect("all is well") as usize;
    let follower = record.replicas.iter().map(|id| *id as usize).find(|at| *at != leader);
    let follower = follower.expect("there are three");
    world.cut.insert(pair(leader, follower));
    world.write_batches(&key, 2);
    let behind = world.nodes[follower].end(&key);
    let is_ahead =
        |world: &World| world.nodes[leader].replica(&key).is_some_and(|it| it.high_watermark() > behind + 1);
    assert!(world.until(NOTICED_US, is_ahead), "{key}: the others do not go on without broker {follower}");
    world.delete_at_leader(&key, behind + 1);
    world.until(500_000, |_| false);
    world.cut.clear();
    let is_given_up =
        |world: &World| world.nodes[follower].replica(&key).is_some_and(|it| it.start() >= behind);
    assert!(world.until_every(0, NOTICED_US, is_given_up), "{key}: broker {follower} keeps its log");
    world.delete_at_leader(&key, i64::MAX);
    world.until_well();
}

#[test]
fn a_log_begins_anew_where_its_leaders_is_empty() {
    (1..=5).for_each(a_leader_is_emptied_before_a_log_begins_anew);
}

/// A replica is away while the others write and delete records. Those lose power, and it leads although it lacks what they have. What
/// it acknowledges from then on is there whoever leads later, also where the others' logs start behind that.
pub fn an_unclean_election(seed: u64, counts: &mut Counts) -> u64 {
    // What the new leader has alone is acknowledged: no disk may be lost.
    let mut world = World::untroubled(seed).promising(Promise::Disks);
    let key = world.keys[0];
    let topic = world.topic_name(&key);
    world.set_option(&topic, "min.insync.replicas", "1");
    world.await_commands();
    let replicas: Vec<usize> = world.record(&key).replicas.iter().map(|id| *id as usize).collect();
    let (late, shared, alone) = (world.rng.pick(&replicas), world.rng.below(4), world.rng.below(9));
    world.write_batches(&key, shared);
    world.go_on_without(&key, late);
    if world.rng.below(2) == 0 {
        world.empties_a_follower(&key, late);
    }
    let others: Vec<usize> = replicas.iter().copied().filter(|at| *at != late).collect();
    others.iter().for_each(|at| world.crash(*at, Survives::Percent(50)));
    world.start(late);
    world.elect_uncleanly(&key, late);
    world.write_batches(&key, alone);
    for at in others {
        let pause = world.rng.below(500_000);
        world.until(pause, |_| false);
        world.start(at);
    }
    // One of the three loses power once more, perhaps while it copies or is copied from.
    let (pause, at) = (world.rng.below(1_000_000), world.rng.pick(&replicas));
    world.until(pause, |_| false);
    world.crash(at, Survives::Percent(50));
    world.start(at);
    world.until_well();
    world.compare();
    let leader = world.record(&key).leader.expect("all is well") as usize;
    world.crash(leader, Survives::Written);
    let is_led = |world: &World| world.record(&key).leader.is_some_and(|id| id as usize != leader);
    assert!(world.until(NOTICED_US, is_led), "{key} is led by nobody: {:?}", world.record(&key));
    world.write_batches(&key, 1);
    world.start(leader);
    world.until_well();
    world.compare();
    world.consume_everything();
    world.finish(counts)
}

/// All replicas lose power while records count in their memory, which those do not outlive. Who led last leads again once nobody
/// else can have more. What all disks had is there, and so is all that is acknowledged from then on.
pub fn all_lose_their_memory(seed: u64, counts: &mut Counts) -> u64 {
    let mut world = World::untroubled(seed).promising(Promise::Memory);
    let key = world.keys[0];
    let topic = world.topic_name(&key);
    world.set_option(&topic, "ringlog.durability", "async");
    world.until(NOTICED_US / 10, |_| false);
    let count = world.rng.between(1, 9);
    world.write_batches(&key, count);
    let replicas: Vec<usize> = world.record(&key).replicas.iter().map(|id| *id as usize).collect();
    let durable =
        replicas.iter().map(|at| world.nodes[*at].durable_end(&key)).min().expect("there are three");
    let mut kept = world.nodes[replicas[0]].replica(&key).expect("it is a replica").log();
    kept.retain(|batch| batch.end <= durable);
    world.history.gives_up(key, &kept, 0);
    for at in replicas {
        let (survives, back) = (world.rng.pick(&[0, 50]), world.rng.pick(&[10_000, 300_000, 2_000_000]));
        world.crash(at, Survives::Percent(survives));
        world.after(back, Event::Start(at));
    }
    world.until(NOTICED_US, |_| false);
    world.until_well();
    world.write_batches(&key, 1);
    world.until_well();
    world.compare();
    world.consume_everything();
    world.finish(counts)
}

/// One bit flips in a file of any replica. The scrub gets the records back.
fn a_bit_flips(seed: u64) {
    let mut world = World::untroubled(seed);
    let key = world.keys[0];
    let at = world.record(&key).replicas[seed as usize % 3] as usize;
    let file = |world: &World| {
        let replica = world.nodes[at].replica(&key)?;
        replica
            .store
            .plan_file_read(replica.ix, replica.start())
            .filter(|(read, end)| (read.base, read.end) == (replica.start(), *end))
    };
    assert!(world.until(60_000_000, |world| file(world).is_some()), "{key} is never written out");
    let (id, now, (read, _)) = (
        world.shard_with(at, &key).expect("it is open"),
        world.time(at),
        file(&world).expect("it is written"),
    );
    let (byte, bit) = (world.rng.below(read.bytes), world.rng.below(8) as u8);
    let shard = world.shard_mut(id);
    shard.volume_for(&read).disk.flip(&read.location.to_string(), byte, bit);
    assert_eq!(shard.scrub_all(now), 1, "bit {bit} of byte {byte}");
    shard.corrupt.insert(key, read);
    world.note_gone(id, key);
    world.pump(id);
    world.until_well();
    let now = world.time(at);
    assert_eq!(world.shard_mut(id).scrub_all(now), 0);
}

#[test]
fn a_flipped_bit_is_found_and_repaired() {
    (1..=10).for_each(a_bit_flips);
}
