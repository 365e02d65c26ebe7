//! Changes of shard keys. `replica/shard_moves.rs` carries them out.

use super::ShardKey;
use crate::base::topics::is_internal;
use crate::cluster::metadata::{Image, Partition, Record};
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// A new shard key for a partition. It is dropped if the partition has changed since it was planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMove {
    pub topic: Uuid,
    pub index: i32,
    pub partition_epoch: i32,
    pub key: ShardKey,
}

/// Whether a partition's key may change now. A log is closed while it moves, so it needs disk space, and cannot take part
/// in a move between directories. A coordinator would have to load its state again.
pub(crate) fn may_move(image: &Image, key: &PartitionKey, partition: &Partition) -> bool {
    let is_free = |node: &i32| {
        image.directory_move(*node, key).is_none() && !image.directories(*node).iter().any(|it| it.is_full)
    };
    image.shard_key(key).is_some()
        && image.topic(key.topic).is_some_and(|topic| !is_internal(&topic.name))
        && image.importing(key.topic).is_none()
        && partition.leader.is_some()
        && partition.replicas.iter().all(is_free)
}

/// The new leader epoch makes clients, coordinators and followers look for the partition again.
pub(crate) fn decide(image: &Image, moves: &[ShardMove], records: &mut Vec<Record>) {
    let mut moved = BTreeSet::new();
    for &ShardMove { topic, index, partition_epoch, key: shard_key } in moves {
        let key = PartitionKey { topic, partition: index };
        if let Some(before) = image.partition(topic, index)
            && before.partition_epoch == partition_epoch
            && may_move(image, &key, before)
            && moved.insert(key)
        {
            let partition = Partition {
                leader_epoch: before.leader_epoch + 1,
                partition_epoch: partition_epoch + 1,
                ..Partition::clone(before)
            };
            records.extend([
                Record::ShardKeyChanged(key, shard_key),
                Record::Partition { topic, index, partition },
            ]);
        }
    }
}
