//! Moves partitions off busy shards.
//!
//! CPU time shows which shards need relief and which can take more. It includes connections, which do not move, so traffic
//! decides what moves. One key serves all replicas: a move must lower the sum of the squared traffic over all their shards,
//! and so moves end under constant load.

use super::{Presence, Situation};
use crate::cluster::metadata::Partition;
use crate::cluster::metadata::sharding::moves::may_move;
use crate::cluster::metadata::sharding::{ShardKey, ShardMove, Sharding};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

/// A leader also serves consumers and followers.
const LEADER_WEIGHT: f64 = 2.0;
/// A shard is relieved above this multiple of its broker's mean traffic.
const OVERLOAD: f64 = 1.5;
/// A smaller part of a shard's traffic is not worth a leader change.
const PART_MIN: f64 = 0.02;
/// The target must end below this part of the source's traffic, so that noise moves nothing.
const TARGET_MAX: f64 = 0.8;
/// On a full disk a move would wait, and retention does not reach a closed log.
const DISK_PERCENT_MAX: u64 = 99;

/// A broker, and one of its shards.
pub(super) type ShardId = (i32, usize);

/// A partition with traffic.
#[derive(Clone, Copy)]
struct Busy<'a> {
    key: PartitionKey,
    record: &'a Partition,
    bytes_per_s: f64,
}

impl Busy<'_> {
    fn weight(&self, node: i32) -> f64 {
        self.bytes_per_s * if self.record.leader == Some(node) { LEADER_WEIGHT } else { 1.0 }
    }
}

struct Planner<'a> {
    situation: &'a Situation,
    /// Each shard's traffic, and its partitions.
    shards: BTreeMap<ShardId, (f64, Vec<Busy<'a>>)>,
    /// A shard takes part in one move at a time.
    taken: BTreeSet<ShardId>,
}

pub(super) fn plan(situation: &Situation) -> Vec<ShardMove> {
    let mut sources: Vec<ShardId> = situation.loads.busy_shards(&situation.config).collect();
    if sources.is_empty() || !situation.knows_traffic {
        return Vec::new();
    }
    let mut planner = Planner::new(situation);
    sources.sort_by(|a, b| planner.traffic(*b).total_cmp(&planner.traffic(*a)));
    sources.into_iter().filter_map(|source| planner.relieve(source)).collect()
}

impl<'a> Planner<'a> {
    fn new(situation: &'a Situation) -> Planner<'a> {
        let mut planner = Planner { situation, shards: BTreeMap::new(), taken: BTreeSet::new() };
        for (topic, partition, record) in situation.image.partitions() {
            let bytes_per_s = situation.loads.of((topic.id, partition)).bytes_per_s as f64;
            let busy = Busy { key: PartitionKey { topic: topic.id, partition }, record, bytes_per_s };
            for &node in record.replicas.iter().filter(|_| bytes_per_s > 0.0) {
                let shard = planner.sharding(node).shard_of(&situation.image, &busy.key);
                let (traffic, partitions) = planner.shards.entry((node, shard)).or_default();
                *traffic += busy.weight(node);
                partitions.push(busy);
            }
        }
        planner
    }

    fn sharding(&self, node: i32) -> Sharding {
        self.situation.image.broker(node).map_or(Sharding::new(1), |broker| Sharding::of(broker))
    }

    fn traffic(&self, shard: ShardId) -> f64 {
        self.shards.get(&shard).map_or(0.0, |(traffic, _)| *traffic)
    }

    /// A partition is unavailable until its replicas have moved, so all of them must be healthy.
    fn is_movable(&self, Busy { key, record, .. }: &Busy<'_>) -> bool {
        let Situation { image, brokers, rests, directories, .. } = self.situation;
        let is_ready = |node: &i32| {
            brokers.get(node).is_some_and(|it| {
                it.presence == Presence::Serving
                    && !it.is_behind
                    && it.disk_used_bytes <= it.disk_bytes / 100 * DISK_PERCENT_MAX
            }) && record.isr.contains(node)
                && !directories.resting.contains_key(&(*node, *key))
        };
        may_move(image, key, record)
            && !record.is_reassigning()
            && !rests.contains_key(&(key.topic, key.partition))
            && record.replicas.iter().all(is_ready)
    }

    /// The source and the target of each replica that a new key moves.
    fn changes(&self, busy: &Busy<'_>, key: ShardKey) -> Vec<[ShardId; 2]> {
        let shards = busy.record.replicas.iter().map(|&node| {
            let sharding = self.sharding(node);
            [(node, sharding.shard_of(&self.situation.image, &busy.key)), (node, sharding.shard_by_key(key))]
        });
        shards.filter(|[source, target]| source != target).collect()
    }

    /// Half of the fall in the sum of the squared traffic.
    fn gain(&self, busy: &Busy<'_>, key: ShardKey) -> Option<f64> {
        let gains = self.changes(busy, key).into_iter().map(|[source, target]| {
            let (weight, is_taken) =
                (busy.weight(source.0), self.taken.contains(&source) || self.taken.contains(&target));
            (!is_taken).then(|| weight * (self.traffic(source) - self.traffic(target) - weight))
        });
        gains.sum()
    }

    fn relieve(&mut self, source @ (node, _): ShardId) -> Option<ShardMove> {
        let ((traffic, partitions), sharding) = (self.shards.get(&source)?, self.sharding(node));
        let all = (0..sharding.shards()).map(|shard| (node, shard));
        if *traffic
            <= OVERLOAD * all.clone().map(|shard| self.traffic(shard)).sum::<f64>() / sharding.shards() as f64
        {
            return None;
        }
        let cpu = |shard| self.situation.loads.cpu_percent(shard);
        let (mut best, mut best_gain) = (None, 0.0);
        for busy in
            partitions.iter().filter(|it| it.weight(node) >= PART_MIN * traffic && self.is_movable(it))
        {
            let has_room = |target: &ShardId| {
                cpu(*target) <= cpu(source)
                    && self.traffic(*target) + busy.weight(node) <= TARGET_MAX * traffic
            };
            for key in all.clone().filter(has_room).map(|(_, shard)| sharding.middle_of(shard)) {
                if let Some(gain) = self.gain(busy, key).filter(|gain| *gain > best_gain) {
                    (best, best_gain) = (Some((*busy, key)), gain);
                }
            }
        }
        let (busy, key) = best?;
        self.taken.extend(self.changes(&busy, key).into_iter().flatten());
        Some(ShardMove {
            topic: busy.key.topic,
            index: busy.key.partition,
            partition_epoch: busy.record.partition_epoch,
            key,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::capacity::Capacity;
    use crate::cluster::metadata::fixture::Cluster;
    use crate::cluster::metadata::{Command, Registration};
    use crate::control_plane::balance::LogSample;
    use crate::control_plane::balance::moves::Rest;
    use std::sync::Arc;

    /// Three brokers of eight shards, with eight partitions on the first shard.
    fn cluster() -> Cluster {
        let mut cluster = Cluster::with_directories(3, &[]);
        for node in 1..=3 {
            let capacity = Capacity { cores: 8, ..Capacity::default() };
            cluster.register(Registration { capacity, ..cluster.next_process(node, &[]) }).unwrap();
        }
        let topic = cluster.topic("t", 8, 3);
        cluster.run(&Command::MoveShards(
            (0..8).map(|index| ShardMove { topic, index, partition_epoch: 0, key: 0 }).collect(),
        ));
        cluster
    }

    fn situation(cluster: &Cluster, cpu_percent: u64) -> Situation {
        let (image, mut situation) = (&cluster.image, Situation::of(Arc::new(cluster.image.clone())));
        for (second, node) in (0..2).flat_map(|second| (1..=3).map(move |node| (second, node))) {
            let logs = image.partitions().map(|(topic, partition, _)| LogSample {
                topic: topic.id,
                partition,
                bytes: second << 20,
                start_offset: 0,
                end_offset: second as i64,
            });
            let samples: Vec<_> = logs
                .chain((0..8).map(|shard| LogSample::of_shard(shard, second * cpu_percent * 10)))
                .collect();
            Arc::make_mut(&mut situation.loads).on_report(second * 1_000, image, node, &samples, 0);
        }
        situation
    }

    #[test]
    fn busy_partitions_leave_one_at_a_time_until_each_has_a_shard() {
        let mut cluster = cluster();
        for _ in 0..7 {
            let moves = plan(&situation(&cluster, 50));
            assert_eq!(moves.len(), 1);
            cluster.run(&Command::MoveShards(moves));
        }
        let situation = situation(&cluster, 50);
        assert_eq!(plan(&situation), []);
        assert_eq!(Planner::new(&situation).shards.len(), 3 * 8);
    }

    #[test]
    fn nothing_moves_with_spare_cpu_during_a_rest_or_without_a_replica() {
        let mut cluster = cluster();
        assert_eq!(plan(&situation(&cluster, 5)), []);
        let rests =
            cluster.image.partitions().map(|(topic, index, _)| ((topic.id, index), Rest::Moved)).collect();
        assert_eq!(plan(&Situation { rests, ..situation(&cluster, 50) }), []);
        cluster.fence(3);
        assert_eq!(plan(&situation(&cluster, 50)), []);
    }
}
