//! Shard keys in the image and in the metadata log.
//!
//! Keys are recorded in the batch that creates their partitions, before the records of those. So every image that has a
//! partition has its key.

use super::ShardState;
use super::mutant::{self, Mutant};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;
use ringlog_storage::PartitionKey;
use std::sync::Arc;
use uuid::Uuid;

/// A partition's position in the range that a broker's shards divide among them.
pub type ShardKey = u16;

/// The keys of one topic. The metadata level never falls, so the partitions without a key are the first ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicKeys {
    first: usize,
    keys: Vec<ShardKey>,
}

/// The record that gives keys to the partitions of a topic from index `first` on.
pub fn record(topic: Uuid, first: usize, keys: &[ShardKey]) -> Record {
    Record::ShardKeys { topic, first, keys: keys.to_vec() }
}

impl ShardState {
    pub fn key(&self, partition: &PartitionKey) -> Option<ShardKey> {
        let topic = self.keys.get(&partition.topic)?;
        topic.keys.get(usize::try_from(partition.partition).ok()?.checked_sub(topic.first)?).copied()
    }

    pub fn add_keys(&mut self, topic: Uuid, first: usize, keys: &[ShardKey]) {
        assert!(!keys.is_empty(), "a record has at least one shard key");
        match self.keys.get_mut(&topic) {
            Some(known) => {
                assert_eq!(known.first + known.keys.len(), first, "shard keys have no gaps");
                Arc::make_mut(known).keys.extend(keys);
            }
            None => drop(self.keys.insert(topic, Arc::new(TopicKeys { first, keys: keys.to_vec() }))),
        }
    }

    pub fn change_key(&mut self, partition: &PartitionKey, replicas: &[i32], key: ShardKey) {
        self.count_replicas(partition, replicas, -1);
        let topic = Arc::make_mut(self.keys.get_mut(&partition.topic).expect("only a key changes"));
        topic.keys[partition.partition as usize - topic.first] = key;
        self.count_replicas(partition, replicas, 1);
    }

    /// The record that restores a topic's keys from a snapshot.
    pub fn keys_record(&self, topic: Uuid) -> Option<Record> {
        let known = self.keys.get(&topic).filter(|_| !mutant::on(Mutant::KeysNotInSnapshot))?;
        Some(record(topic, known.first, &known.keys))
    }

    pub fn check_keys(&self, image: &Image) {
        for (topic, known) in self.keys.iter() {
            let partitions = image.topic(*topic).map(|topic| topic.partitions.len());
            assert_eq!(partitions, Some(known.first + known.keys.len()), "shard keys end with their topic");
        }
    }
}
