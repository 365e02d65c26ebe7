//! The owner of each partition in a running process.
//!
//! A partition must be opened on the shard to which recovery gave its log. Any other shard would open an empty log over
//! acknowledged records. Two rules ensure that:
//!
//! 1. A broker recovers only after it has caught up with the controller. Its image then has every partition that an earlier
//!    process opened, and with it the partition's shard key, which never changes.
//! 2. If the metadata were restored from an older copy, the disk can hold partitions that the image lacks. Each is *pinned*
//!    to the shard that has its log until the process ends, whatever key it gets if it is created again.

use super::Sharding;
use super::mutant::{self, Mutant};
use crate::cold::ColdCollect;
use crate::metadata::image::Image;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

/// The same on all shards of a process, and constant. Shards that hold different images therefore agree on the owner of
/// every partition that both of them know.
#[derive(Clone, Debug)]
pub struct ShardMap {
    sharding: Sharding,
    pinned: BTreeMap<PartitionKey, usize>,
}

impl ShardMap {
    /// The map of a process with `shards` shards, from an image that holds its registration. `recovered` lists the
    /// partitions that recovery found, each with the shard that has its log.
    #[must_use]
    pub fn new(
        image: &Image,
        node_id: i32,
        shards: usize,
        recovered: impl IntoIterator<Item = (PartitionKey, usize)>,
    ) -> ShardMap {
        let registered = image.broker(node_id).map(|broker| Sharding::of(broker));
        let sharding = registered.filter(|it| it.shards() == shards).unwrap_or(Sharding::new(shards));
        let needs_pin = |(key, shard): &(PartitionKey, usize)| {
            image.partition(key.topic, key.partition).is_none() || sharding.shard_of(image, key) != *shard
        };
        let recovered = recovered.into_iter().filter(|_| !mutant::on(Mutant::RecoveryIgnoresKeys));
        ShardMap { sharding, pinned: recovered.filter(needs_pin).cold_collect() }
    }

    /// The shard that owns a partition. For one that the image lacks the result is some shard.
    #[must_use]
    pub fn owner(&self, image: &Image, partition: &PartitionKey) -> usize {
        self.pinned.get(partition).copied().unwrap_or_else(|| self.sharding.shard_of(image, partition))
    }
}

impl Sharding {
    /// The shard to which recovery gives a partition's log.
    #[must_use]
    pub fn recovery_shard(self, image: &Image, partition: &PartitionKey) -> u32 {
        let key = image.shard_key(partition).filter(|_| !mutant::on(Mutant::RecoveryIgnoresKeys));
        u32::try_from(self.shard_with(key, partition)).expect("a shard number is below SHARDS_MAX")
    }
}
