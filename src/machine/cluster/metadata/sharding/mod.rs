//! Which shard of a broker holds a partition.
//!
//! Every partition has a position between 0 and 1, and the shards of a broker divide that range into equal parts. The
//! mapping is monotone, so a shard shares partitions only with those shards of another broker whose parts overlap its own.
//! Brokers with `m` and `n` shards have fewer than `m + n` such pairs. With a remainder instead, 15 and 16 shards would have
//! 240 pairs, each with its own replication connections.
//!
//! ```text
//! 3 shards   |       0       |       1       |       2       |
//! 4 shards   |     0     |     1     |     2     |     3     |
//! position   0                     ^ a partition             1
//! ```
//!
//! | partition | position |
//! |---|---|
//! | with a shard key | its shard key, which the controller chose (`decide/shard_keys.rs`) |
//! | created by release 0.1.0, or before its level was raised | in part number `hash % base` of `base` equal parts |
//!
//! `base` is the broker's *hash base*. By default it is the broker's number of shards, which gives `hash % shards`. A
//! starting broker adopts the base that most brokers use, and states it in its registration. Recovery assigns all
//! partitions to shards at every start, so a new base moves no data.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | [`Sharding`]: one broker's mapping from partitions to shards |
//! | `keys` | shard keys in the image and in the metadata log |
//! | `loads` | the number of replicas and preferred leaders on each shard of each broker |
//! | `holders` | [`Holders`]: the shard that has each log in a running process |
//! | `moves` | changes of shard keys |
//! | `mutant` | deliberate bugs for the simulator |

mod holders;
pub(super) mod keys;
pub(super) mod loads;
pub(crate) mod moves;
pub mod mutant;
#[cfg(test)]
mod tests;

pub use holders::Holders;
pub use keys::ShardKey;
pub use moves::ShardMove;

use super::cow::CowMap;
use super::image::Image;
use super::record::Broker;
use mutant::Mutant;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The number of distinct positions.
pub(super) const POSITIONS: usize = 1 << ShardKey::BITS;
/// The most shards that a broker can have. A registration states the hash base as an `i16`.
pub const SHARDS_MAX: usize = i16::MAX as usize;

const _: () = assert!(SHARDS_MAX <= POSITIONS, "every shard has a shard key");

/// The shard keys of an image, and the loads that follow from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShardState {
    /// By topic id, for the topics that have any.
    pub keys: CowMap<Uuid, Arc<keys::TopicKeys>>,
    /// By broker id.
    pub loads: BTreeMap<i32, Arc<loads::ShardLoads>>,
}

/// How one broker process maps partitions to its shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sharding {
    shards: usize,
    hash_base: usize,
}

impl Sharding {
    /// The mapping that puts a partition without a shard key on shard `hash % shards`.
    #[must_use]
    pub fn new(shards: usize) -> Sharding {
        let shards = shards.clamp(1, SHARDS_MAX);
        Sharding { shards, hash_base: shards }
    }

    /// The mapping of a registered broker.
    #[must_use]
    pub fn of(broker: &Broker) -> Sharding {
        let own = Sharding::new(broker.capacity.cores as usize);
        let stated = broker.hash_base().and_then(|base| usize::try_from(base).ok());
        Sharding { hash_base: stated.filter(|base| *base > 0).unwrap_or(own.hash_base), ..own }
    }

    /// The mapping of a process with `shards` shards, from an image that holds its registration.
    #[must_use]
    pub fn of_process(image: &Image, node_id: i32, shards: usize) -> Sharding {
        let registered = image.broker(node_id).map(|broker| Sharding::of(broker));
        registered.filter(|it| it.shards == shards).unwrap_or(Sharding::new(shards))
    }

    /// The mapping for a process that is about to recover and register.
    ///
    /// The broker's previous registration counts among the others, so that brokers which start together choose the same
    /// base. The most common base can only gain brokers, so one rolling restart makes all of them agree.
    #[must_use]
    pub fn for_start(image: &Image, node_id: i32, shards: usize) -> Sharding {
        let own = Sharding::new(shards);
        if image.brokers().all(|broker| broker.id == node_id) {
            return own;
        }
        let mut users: BTreeMap<usize, usize> = BTreeMap::new();
        for broker in image.brokers() {
            *users.entry(Sharding::of(broker).hash_base).or_default() += 1;
        }
        let most_used = users.into_iter().max_by_key(|(base, users)| (*users, *base));
        Sharding { hash_base: most_used.map_or(own.hash_base, |(base, _)| base), ..own }
    }

    /// The hash base that a registration states for [`Sharding::of`], if one is needed.
    #[must_use]
    pub fn stated_hash_base(self) -> Option<i16> {
        let base = i16::try_from(self.hash_base).expect("a hash base is at most SHARDS_MAX");
        (self.hash_base != self.shards).then_some(base)
    }

    /// The number of shards.
    #[must_use]
    pub fn shards(self) -> usize {
        self.shards
    }

    /// The hash base. Brokers with the same one give each partition the same position.
    #[must_use]
    pub fn hash_base(self) -> usize {
        self.hash_base
    }

    /// The shard of a partition. One that the image does not know is treated as having no shard key.
    #[must_use]
    pub fn shard_of(self, image: &Image, partition: &PartitionKey) -> usize {
        self.shard_with(image.shard_key(partition), partition)
    }

    pub(super) fn shard_with(self, key: Option<ShardKey>, partition: &PartitionKey) -> usize {
        key.map_or_else(|| self.shard_by_hash(partition), |key| self.shard_by_key(key))
    }

    pub(crate) fn shard_by_key(self, key: ShardKey) -> usize {
        if mutant::on(Mutant::KeyModuloShards) {
            return usize::from(key) % self.shards;
        }
        usize::from(key) * self.shards / POSITIONS
    }

    /// The first position after those of a shard.
    pub(super) fn end_of(self, shard: usize) -> usize {
        ((shard + 1) * POSITIONS).div_ceil(self.shards)
    }

    /// The key in the middle of a shard's range.
    pub(crate) fn middle_of(self, shard: usize) -> ShardKey {
        ((2 * shard + 1) * POSITIONS / (2 * self.shards)) as ShardKey
    }

    fn shard_by_hash(self, partition: &PartitionKey) -> usize {
        let hash = hash(partition);
        let part = (hash >> 32) as usize % self.hash_base;
        // Fibonacci hashing: the offset within the part must not depend on the same few bits as the part.
        let offset = (hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - ShardKey::BITS)) as usize;
        (part * POSITIONS + offset) * self.shards / (self.hash_base * POSITIONS)
    }
}

/// FNV-1a of topic id and partition index. Brokers compute it for each other, so it must be the same in every version.
pub(crate) fn hash(partition: &PartitionKey) -> u64 {
    let bytes = partition.topic.as_bytes().iter().copied().chain(partition.partition.to_le_bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
