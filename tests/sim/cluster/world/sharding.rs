//! Checks which shards hold each partition.

use super::World;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::sharding::Sharding;
use ringlog_storage::PartitionKey;

impl World {
    /// Only a move changes the key of a partition, whether the image comes from the log or from a snapshot.
    pub(super) fn check_keys_are_kept(&self, before: &Image) {
        for key in self.keys.iter().filter(|key| self.image.topic(key.topic).is_some()) {
            let epoch = |image: &Image| image.partition(key.topic, key.partition).map(|it| it.leader_epoch);
            if self.shard_moves.is_enabled && epoch(&self.image) > epoch(before) {
                continue;
            }
            assert_eq!(self.image.shard_key(key), before.shard_key(key), "{key}: its shard key has changed");
        }
    }

    /// In a cluster that has converged, one shard of each replica's broker has the partition. The ranges of their shards
    /// overlap, which keeps the number of connections linear.
    pub(super) fn check_shards(&self) {
        for &key in &self.keys {
            let replicas = self.record(&key).replicas.iter().map(|id| self.place(*id, &key));
            let places: Vec<(Sharding, usize)> = replicas.collect();
            let (first, first_shard) = places[0];
            for (other, other_shard) in places {
                let overlap = first_shard * other.shards() < (other_shard + 1) * first.shards()
                    && other_shard * first.shards() < (first_shard + 1) * other.shards();
                assert!(overlap, "{key}: the shards of its replicas do not overlap");
            }
        }
    }

    /// A broker's sharding, and its shard that has the partition open.
    fn place(&self, id: i32, key: &PartitionKey) -> (Sharding, usize) {
        let sharding = Sharding::of(self.image.broker(id).expect("replicas are registered"));
        let shards = self.nodes[id as usize].shards().iter().enumerate();
        let owners: Vec<usize> = shards.filter_map(|(at, shard)| shard.replica(key).map(|_| at)).collect();
        assert_eq!(owners, [sharding.shard_of(&self.image, key)], "{key}: the shards that have it on {id}");
        (sharding, owners[0])
    }
}
