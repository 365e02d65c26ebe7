//! The shard that has each partition's log in a running process.
//!
//! A partition must be opened on the shard that has its log. Any other shard would open an empty log over acknowledged
//! records. So the image names the *owner*, which should have the log, and [`Holders`] names the shard that has it.

use super::Sharding;
use super::mutant::{self, Mutant};
use crate::cluster::metadata::image::Image;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The shard that has each partition's logs, shared by all shards of a process. Their images cannot tell: each shard applies
/// an image in its own time, and a move may outlast several.
#[derive(Debug, Default)]
pub struct Holders(BTreeMap<Uuid, BTreeMap<i32, Option<usize>>>);

impl Holders {
    /// Registers the logs that recovery found, before any shard starts.
    pub fn add_recovered(&mut self, logs: impl IntoIterator<Item = (PartitionKey, usize)>) {
        for (key, shard) in logs.into_iter().filter(|_| !mutant::on(Mutant::RecoveryIgnoresKeys)) {
            assert!(self.claim(&key, shard), "recovery gives all copies of {key} to one shard");
        }
    }

    /// Returns whether `shard` holds the partition. The first shard to claim a new one does.
    pub(crate) fn claim(&mut self, key: &PartitionKey, shard: usize) -> bool {
        *self.0.entry(key.topic).or_default().entry(key.partition).or_insert(Some(shard)) == Some(shard)
    }

    pub(crate) fn get(&self, key: &PartitionKey) -> Option<usize> {
        *self.0.get(&key.topic)?.get(&key.partition)?
    }

    /// With `None` the logs are between two shards, and no claim succeeds.
    pub(crate) fn set(&mut self, key: &PartitionKey, shard: Option<usize>) {
        if let Some(topic) = self.0.get_mut(&key.topic) {
            topic.insert(key.partition, shard);
        }
    }

    /// Every shard must know that the topic is deleted.
    pub(crate) fn remove_topic(&mut self, topic: Uuid) {
        self.0.remove(&topic);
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
