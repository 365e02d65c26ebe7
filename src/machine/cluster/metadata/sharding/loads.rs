//! The number of replicas and preferred leaders on each shard of each broker.
//!
//! The image keeps these counts so that creating a topic does not walk all partitions. `leaders` counts preferred leaders,
//! because a shard key outlasts any failover.

use super::{ShardState, Sharding};
use crate::cluster::metadata::image::{Image, Load};
use crate::cluster::metadata::record::Broker;
use ringlog_storage::PartitionKey;
use std::sync::Arc;

/// One broker's counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardLoads {
    pub sharding: Sharding,
    /// By shard.
    pub loads: Vec<Load>,
}

impl ShardLoads {
    /// Counts the partitions of an image that a broker holds.
    pub fn count(image: &Image, broker: &Broker) -> ShardLoads {
        let sharding = Sharding::of(broker);
        let mut loads = vec![Load::default(); sharding.shards()];
        if image.load(broker.id).replicas > 0 {
            for (topic, partition, record) in image.partitions() {
                if record.replicas.contains(&broker.id) {
                    let load =
                        &mut loads[sharding.shard_of(image, &PartitionKey { topic: topic.id, partition })];
                    load.replicas += 1;
                    load.leaders += u64::from(record.replicas[0] == broker.id);
                }
            }
        }
        ShardLoads { sharding, loads }
    }
}

impl ShardState {
    /// Whether a broker's record changes the shards of its partitions, so that they must be counted again.
    pub fn needs_recount(&self, broker: &Broker) -> bool {
        self.loads.get(&broker.id).is_none_or(|known| known.sharding != Sharding::of(broker))
    }

    /// Adds a partition's replicas to the counts if `sign` is 1, and subtracts them if it is -1.
    pub fn count_replicas(&mut self, partition: &PartitionKey, replicas: &[i32], sign: i64) {
        let add = |count: &mut u64| *count = count.checked_add_signed(sign).expect("it was counted before");
        let key = self.key(partition);
        for id in replicas {
            let Some(broker) = self.loads.get_mut(id).map(Arc::make_mut) else { continue };
            let load = &mut broker.loads[broker.sharding.shard_with(key, partition)];
            add(&mut load.replicas);
            if *id == replicas[0] {
                add(&mut load.leaders);
            }
        }
    }

    pub fn check_loads(&self, image: &Image) {
        assert!(self.loads.keys().eq(image.brokers.keys()), "every broker has shard loads");
        for (broker, known) in image.brokers().zip(self.loads.values()) {
            assert_eq!(**known, ShardLoads::count(image, broker), "the shard loads of broker {}", broker.id);
        }
    }
}
