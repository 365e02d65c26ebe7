//! Worlds with the durability `quorum` and drives that stall, and their checks. `histories` has the directed ones.

pub mod histories;

use super::{Event, Promise, ShardId, World, directories, tiering};
use crate::cluster::history::Batch;
use crate::counts::Counts;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::Command;
use ringlog_storage::PartitionKey;
use ringlog_storage::read_plan::ReadPlan;

pub const EXPECTED: &[&str] = &[
    "drives stalled",
    "power losses during a stall",
    "records acknowledged before the leader's disk",
    "records acknowledged before a follower's disk",
    "durability changed",
    "disks replaced",
    "partitions moved",
];

/// Runs a seed with all the usual faults too.
pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut rng = Rng::new(seed);
    let brokers = rng.pick(&[3, 3, 4, 5]);
    let mut world = World::with_nodes(rng, brokers, 0..3).with_stalls();
    match seed % 16 {
        0 => return directories::run_in(world, seed, counts),
        1 => return tiering::run_in(world, seed, counts),
        2..5 => world = world.transactional(),
        5 => world = world.compacted(),
        _ => {}
    }
    // A replica may lag only while all are in sync, so short runs from a healthy start find the most.
    world.set_up();
    world.inject_faults(2_500_000);
    world.check_convergence();
    world.finish(counts)
}

impl World {
    pub(super) fn with_stalls(mut self) -> World {
        self.has_stalls = true;
        self.settings.insert("ringlog.durability".to_owned(), "quorum".to_owned());
        self.sizes.replication.all_windows_bytes = self.rng.pick(&[64 << 10, 1 << 20, 1 << 20]);
        if self.promise == Promise::Memory { self.promising(Promise::Disks) } else { self }
    }

    /// No commit of a broker completes for so long.
    pub(super) fn stall(&mut self, at: usize, us: u64) {
        self.log(|| format!("the drives of broker {at} stall for {us} us"));
        self.counts.note("drives stalled");
        let node = &mut self.nodes[at];
        node.stalled_until_us = node.stalled_until_us.max(self.now_us + us);
        node.control.drive.stalled_ms += us / 1_000;
    }

    /// Stalls a broker's drives. Before that ends, any set of brokers may lose power at the same instant.
    pub(super) fn random_stall(&mut self) {
        if self.is_calm {
            return;
        }
        let (at, us) =
            (self.rng.index(self.nodes.len()), self.rng.pick(&[30_000, 300_000, 300_000, 1_200_000]));
        self.stall(at, us);
        if self.rng.percent(35) {
            self.counts.note("power losses during a stall");
            let (delay_us, percent) = (self.rng.below(us), self.rng.pick(&[60, 100]));
            for other in 0..self.nodes.len() {
                if self.rng.percent(percent) {
                    self.after(delay_us, Event::PowerLoss(other));
                }
            }
        }
        let pause_us = self.rng.between(50_000, 800_000);
        self.after(pause_us, Event::Stall);
    }

    /// A batch is acknowledged: enough disks have it, and the leader's unsynced records are within their budget.
    pub(super) fn check_synced(&mut self, id: ShardId, key: PartitionKey, batch: &Batch) {
        let leader = self.nodes[id.at].replica(&key).expect("the leader has it");
        let image = leader.shard.manager().image();
        let topic = image.topic(key.topic).expect("the leader knows the topic");
        let record = &topic.partitions[key.partition as usize];
        let synced = self.nodes.iter().filter(|node| node.has_synced(&key, batch)).count();
        assert!(
            synced + 1 >= record.isr.len() && synced > 0,
            "{key}: {batch:?} is acknowledged and synced on {synced} disks: {record:?}"
        );
        if let ReadPlan::Tail(unsynced) =
            leader.store.plan_read(leader.ix, leader.durable(), batch.end, 1 << 30)
        {
            assert!(
                unsynced.bytes as u64 <= self.sizes.replication.all_windows_bytes / 2,
                "{key}: unsynced records exceed their budget"
            );
            self.counts.note("records acknowledged before the leader's disk");
        } else if synced < record.isr.len() {
            self.counts.note("records acknowledged before a follower's disk");
        }
    }

    /// Nothing that goes into files beside the WAL depends on records that a crash may take.
    pub(super) fn check_derived_state(&self, id: ShardId) {
        for replica in self.shard(id).replicas() {
            let is_settled_late = replica.store.transactions(replica.ix).truncation_floor()
                <= replica.durable().max(replica.start());
            assert!(
                is_settled_late,
                "{}: {id:?} settles transactions beyond its durable end",
                replica.partition.key
            );
        }
    }

    /// After a reassignment to two replicas, one can crash before its disk records the end of `quorum`, and the other can lose
    /// its disk. The operator then elects the first, which must have every acknowledged record. Returns whether there was one.
    pub(super) fn elect_without_witness(&mut self) -> bool {
        let health = self.image.health();
        let stuck = health.awaiting_comparison().filter(|(key, node, _)| {
            let replicas = &self.record(key).replicas;
            replicas.len() == 2 && replicas.iter().all(|id| id == node || !health.is_witness(*id, key))
        });
        let partitions: Vec<_> =
            stuck.map(|(key, ..)| (self.topic_name(&key), vec![key.partition])).collect();
        if partitions.is_empty() {
            return false;
        }
        self.command(Command::ElectLeaders { unclean: true, partitions: Some(partitions) });
        true
    }

    /// Whether the other replicas can do without a broker's disk even if all of them lose power.
    pub(super) fn has_witnesses_without(&self, at: usize, key: &PartitionKey) -> bool {
        let record = self.record(key);
        let is_intact = |id: &i32| {
            *id == at as i32
                || record.adding.contains(id)
                || (self.image.health().is_witness(*id, key)
                    && !self.nodes[*id as usize].replica(key).is_some_and(|it| it.is_corrupt()))
        };
        !self.has_stalls || record.replicas.iter().all(is_intact)
    }
}
