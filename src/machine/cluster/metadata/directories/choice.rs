//! Chooses the directory of a new replica.
//!
//! The directories that accept replicas divide the range of shard keys, as the shards do. A replica takes the emptiest
//! directory that overlaps its shard, so that a shard writes to few WALs and its commits stay large.
//!
//! ```text
//! 2 shards        |           0           |           1           |
//! 3 directories   |       a       |       b       |       c       |
//! ```
//!
//! The emptiest has the fewest replicas of the topic, and then the fewest of all topics for its size. New partitions are
//! also spread evenly, because one topic often carries most of the traffic: a partition takes a directory outside its shard's
//! range if those inside already have their share.

use super::Directory;
use super::table::assignments;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::sharding::{ShardKey, Sharding};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::ops::Range;
use uuid::Uuid;

/// The emptiest directory that overlaps a partition's shard, by the replicas of all topics. `None` if no directory accepts
/// replicas, or without a table.
#[must_use]
pub fn choose(image: &Image, node: i32, key: &PartitionKey) -> Option<Uuid> {
    let chooser = Chooser::among(image, node, |it| image.accepts_replicas(node, it.id))?;
    let at = chooser.emptiest(chooser.overlapping(key, image.shard_key(key)));
    Some(chooser.candidates[at].id)
}

/// Appends the assignments of the replicas that `records` add to `image`.
pub fn assign_new_replicas(image: &Image, records: &mut Vec<Record>) {
    if image.directories.is_empty() {
        return;
    }
    let mut new_keys: BTreeMap<Uuid, (usize, &[ShardKey])> = BTreeMap::new();
    let mut added: BTreeMap<i32, Vec<Replica>> = BTreeMap::new();
    for record in records.iter() {
        match record {
            Record::ShardKeys { topic, first, keys } => _ = new_keys.insert(*topic, (*first, keys)),
            Record::Partition { topic, index, partition } => {
                let key = PartitionKey { topic: *topic, partition: *index };
                let before = image.partition(*topic, *index).map_or(&[][..], |before| &before.replicas);
                for node in partition.replicas.iter().filter(|node| !before.contains(node)) {
                    let new_key = || new_keys.get(topic).map(|(first, keys)| keys[*index as usize - first]);
                    added.entry(*node).or_default().push((key, image.shard_key(&key).or_else(new_key)));
                }
            }
            _ => {}
        }
    }
    for (node, replicas) in added {
        assign(image, node, replicas, records);
    }
}

/// A partition and its shard key, which the image may not have yet.
pub type Replica = (PartitionKey, Option<ShardKey>);

/// Appends assignments for a node's replicas, unless it has no online directory or no table. If no directory accepts
/// replicas, full ones are used, and then any online one.
pub fn assign(image: &Image, node: i32, mut replicas: Vec<Replica>, records: &mut Vec<Record>) {
    let chooser = Chooser::among(image, node, |it| image.accepts_replicas(node, it.id))
        .or_else(|| Chooser::among(image, node, |it| image.is_directory_open(node, it)))
        .or_else(|| Chooser::among(image, node, Directory::is_online));
    let Some(mut chooser) = chooser else { return };
    replicas.sort_unstable();
    for of_topic in replicas.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let PartitionKey { topic, partition } = of_topic[0].0;
        chooser.count_topic(topic);
        let chosen = match image.partition(topic, partition) {
            Some(_) => of_topic.iter().map(|replica| chooser.place(replica)).collect(),
            None => chooser.spread(of_topic),
        };
        records.extend(assignments(node, topic, chosen.into_iter()));
    }
}

/// Chooses for one node, and counts its own choices.
struct Chooser<'a> {
    image: &'a Image,
    node: i32,
    sharding: Sharding,
    /// At least one.
    candidates: Vec<Candidate>,
}

struct Candidate {
    id: Uuid,
    /// Its size, or 1 for all if any size is unknown.
    weight: u64,
    replicas: u64,
    /// The replicas of the topic that is being placed.
    of_topic: usize,
}

impl<'a> Chooser<'a> {
    fn among(image: &'a Image, node: i32, is_usable: impl Fn(&Directory) -> bool) -> Option<Chooser<'a>> {
        let usable = || image.directories(node).iter().filter(|it| is_usable(it));
        let has_sizes = usable().map(|it| it.total_bytes).min()? > 0;
        let candidates = usable().map(|it| Candidate {
            id: it.id,
            weight: if has_sizes { it.total_bytes } else { 1 },
            replicas: image.directory_replicas(node, it.id),
            of_topic: 0,
        });
        Some(Chooser {
            image,
            node,
            sharding: Sharding::of(image.broker(node)?),
            candidates: candidates.collect(),
        })
    }

    fn position(&self, directory: Option<Uuid>) -> Option<usize> {
        self.candidates.iter().position(|it| Some(it.id) == directory)
    }

    fn count_topic(&mut self, topic: Uuid) {
        let Chooser { image, node, .. } = *self;
        self.candidates.iter_mut().for_each(|it| it.of_topic = 0);
        let existing = image.topic(topic).map_or(&[][..], |topic| &topic.partitions);
        for (partition, _) in (0..).zip(existing).filter(|(_, it)| it.replicas.contains(&node)) {
            if let Some(at) = self.position(image.directory_of(node, &PartitionKey { topic, partition })) {
                self.candidates[at].of_topic += 1;
            }
        }
    }

    fn overlapping(&self, key: &PartitionKey, shard_key: Option<ShardKey>) -> Range<usize> {
        let (shard, shards) = (self.sharding.shard_with(shard_key, key), self.sharding.shards());
        let count = self.candidates.len();
        shard * count / shards..((shard + 1) * count).div_ceil(shards)
    }

    fn emptiest(&self, range: Range<usize>) -> usize {
        let load = |at: &usize| {
            let Candidate { weight, replicas, of_topic, .. } = self.candidates[*at];
            (of_topic, (u128::from(replicas + 1) << 64) / u128::from(weight))
        };
        range.min_by_key(load).expect("every shard overlaps a directory")
    }

    fn take(&mut self, at: usize, key: &PartitionKey) -> (i32, Uuid) {
        let candidate = &mut self.candidates[at];
        candidate.replicas += 1;
        candidate.of_topic += 1;
        (key.partition, candidate.id)
    }

    /// Places a replica of an existing partition.
    fn place(&mut self, (key, shard_key): &Replica) -> (i32, Uuid) {
        let preferred = self.image.directories.of(self.node).and_then(|table| table.preferences.get(key));
        let at = self
            .position(preferred.copied())
            .unwrap_or_else(|| self.emptiest(self.overlapping(key, *shard_key)));
        self.take(at, key)
    }

    /// Places the replicas of a topic's new partitions.
    fn spread(&mut self, replicas: &[Replica]) -> Vec<(i32, Uuid)> {
        // Every directory is filled up to `share`, and `spare` of them get one more.
        let needed =
            |share: usize| self.candidates.iter().map(|it| share.saturating_sub(it.of_topic)).sum::<usize>();
        let mut share = 0;
        while needed(share + 1) <= replicas.len() {
            share += 1;
        }
        let mut spare = replicas.len() - needed(share);
        let (mut chosen, mut displaced) = (Vec::with_capacity(replicas.len()), Vec::new());
        for (key, shard_key) in replicas {
            let at = self.emptiest(self.overlapping(key, *shard_key));
            let count = self.candidates[at].of_topic;
            if count < share || (count == share && spare > 0) {
                spare -= usize::from(count == share);
                chosen.push(self.take(at, key));
            } else {
                displaced.push(key);
            }
        }
        for key in displaced {
            chosen.push(self.take(self.emptiest(0..self.candidates.len()), key));
        }
        chosen
    }
}
