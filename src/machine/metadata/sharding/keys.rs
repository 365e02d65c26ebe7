//! Shard keys in the image and in the metadata log.
//!
//! Keys travel as a topic setting under a reserved name, in the batch that creates their partitions and before the records
//! of those. So every image that has a partition has its key. The image keeps them apart from the topic's settings, where
//! clients neither see nor change them.
//!
//! ```text
//! name    ringlog.shard.keys
//! value   <index of the first partition>:<key>,<key>,...
//! ```

use super::mutant::{self, Mutant};
use crate::metadata::image::Image;
use crate::metadata::record::Record;
use ringlog_storage::PartitionKey;
use std::fmt::Write;
use std::sync::Arc;
use uuid::Uuid;

/// The name of the setting.
pub const SETTING: &str = "ringlog.shard.keys";

/// A partition's position in the range that a broker's shards divide among them. It never changes.
pub type ShardKey = u16;

/// The keys of one topic. The metadata level never falls, so the partitions without a key are the first ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicKeys {
    first: usize,
    keys: Vec<ShardKey>,
}

impl TopicKeys {
    fn parse(value: &str) -> Option<TopicKeys> {
        let (first, keys) = value.split_once(':')?;
        let keys = keys.split(',').map(|key| key.parse().ok()).collect::<Option<_>>()?;
        Some(TopicKeys { first: first.parse().ok()?, keys })
    }
}

/// The record that gives keys to the partitions of a topic from index `first` on.
pub fn record(topic: Uuid, first: usize, keys: &[ShardKey]) -> Record {
    let mut value = first.to_string();
    for (at, key) in keys.iter().enumerate() {
        write!(value, "{}{key}", if at == 0 { ':' } else { ',' }).expect("writing to a string cannot fail");
    }
    Record::TopicSetting { topic, name: SETTING.to_owned(), value: Some(value) }
}

impl Image {
    /// A partition's shard key. `None` if the partition is unknown, or was created below metadata level 4.
    #[doc(hidden)]
    #[must_use]
    pub fn shard_key(&self, partition: &PartitionKey) -> Option<ShardKey> {
        let topic = self.shard_keys.get(&partition.topic)?;
        topic.keys.get(usize::try_from(partition.partition).ok()?.checked_sub(topic.first)?).copied()
    }

    pub(in crate::metadata) fn apply_shard_keys(&mut self, topic: Uuid, value: Option<&str>) {
        let added = value.and_then(TopicKeys::parse).expect("the controller writes valid shard keys");
        let existing = self.topic(topic).expect("shard keys follow their topic").partitions.len();
        assert!(added.first >= existing, "an existing partition keeps its shard");
        match self.shard_keys.get_mut(&topic) {
            Some(known) => {
                assert_eq!(known.first + known.keys.len(), added.first, "shard keys have no gaps");
                Arc::make_mut(known).keys.extend(added.keys);
            }
            None => drop(self.shard_keys.insert(topic, Arc::new(added))),
        }
    }

    /// The record that restores a topic's keys from a snapshot.
    pub(in crate::metadata) fn shard_keys_record(&self, topic: Uuid) -> Option<Record> {
        let known = self.shard_keys.get(&topic).filter(|_| !mutant::on(Mutant::KeysNotInSnapshot))?;
        Some(record(topic, known.first, &known.keys))
    }

    pub(in crate::metadata) fn check_shard_keys(&self) {
        for (topic, known) in self.shard_keys.iter() {
            let partitions = self.topic(*topic).map(|topic| topic.partitions.len());
            assert_eq!(partitions, Some(known.first + known.keys.len()), "shard keys end with their topic");
        }
    }
}
