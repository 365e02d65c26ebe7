//! Chooses the shard keys of new partitions, once their replicas are placed.
//!
//! The shard boundaries of a partition's brokers divide the positions into intervals, each of which means one shard on
//! every replica. The partition gets the interval whose shards have, in this order:
//!
//! 1. the fewest leaders of its topic, on the preferred leader;
//! 2. the fewest replicas of its topic, on all its brokers together;
//! 3. the fewest leaders of all topics, and then the fewest replicas.
//!
//! Evenness within the topic comes first, as in `placement.rs`, because one topic often carries most of the traffic. The
//! totals spread small topics. Remaining ties, and the key within the interval, follow a low-discrepancy sequence, so that
//! the partitions are still spread when a broker restarts with another number of shards.

use crate::cluster::metadata::image::{Image, Load};
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::sharding::{POSITIONS, ShardKey, Sharding, keys};
use ringlog_storage::PartitionKey;
use std::ops::Range;
use uuid::Uuid;

/// [`POSITIONS`] divided by the golden ratio. It keeps the sequences of different leaders apart.
const BROKER_STEP: ShardKey = 40_503;

/// Chooses the keys of one command. It counts its own choices, so that the command's next topic goes elsewhere.
pub(super) struct KeyChooser<'a> {
    image: &'a Image,
    /// Sorted by id.
    brokers: Vec<BrokerShards>,
    /// The topics so far.
    topics: usize,
}

struct BrokerShards {
    id: i32,
    sharding: Sharding,
    /// The partitions of which it is the preferred leader.
    leaders: u64,
    shards: Vec<Shard>,
}

struct Shard {
    /// The first position after its own.
    end: usize,
    total: Load,
    /// Of the topic that is being placed.
    topic: Load,
}

impl<'a> KeyChooser<'a> {
    pub(super) fn new(image: &'a Image) -> KeyChooser<'a> {
        let brokers = image.shards.loads.iter().map(|(id, broker)| {
            let shards = broker.loads.iter().enumerate().map(|(shard, total)| Shard {
                end: broker.sharding.end_of(shard),
                total: *total,
                topic: Load::default(),
            });
            let leaders = broker.loads.iter().map(|load| load.leaders).sum();
            BrokerShards { id: *id, sharding: broker.sharding, leaders, shards: shards.collect() }
        });
        KeyChooser { image, brokers: brokers.collect(), topics: image.topic_count() }
    }

    /// The record with the keys of a topic's next partitions, which have these replicas. It must precede their records.
    pub(super) fn record(&mut self, topic: Uuid, placed: &[Vec<i32>]) -> Record {
        let first = self.count_existing(topic);
        // A busy record key has the same partition index in topics of equal size, so each topic starts with another index.
        let start = self.topics % placed.len().max(1);
        self.topics += 1;
        let mut keys: Vec<ShardKey> =
            placed[start..].iter().chain(&placed[..start]).map(|replicas| self.choose(replicas)).collect();
        keys.rotate_right(start);
        keys::record(topic, first, &keys)
    }

    /// Starts a topic's counts with the partitions that it has, and returns their number.
    fn count_existing(&mut self, topic: Uuid) -> usize {
        let shards = self.brokers.iter_mut().flat_map(|broker| &mut broker.shards);
        shards.for_each(|shard| shard.topic = Load::default());
        let existing = self.image.topic(topic).map_or(&[][..], |topic| &topic.partitions);
        for (partition, record) in (0..).zip(existing) {
            let partition = PartitionKey { topic, partition };
            let key = self.image.shard_key(&partition);
            for (rank, id) in record.replicas.iter().enumerate() {
                let at = self.index_of(*id);
                let broker = &mut self.brokers[at];
                add(&mut broker.shards[broker.sharding.shard_with(key, &partition)].topic, rank);
            }
        }
        existing.len()
    }

    fn index_of(&self, id: i32) -> usize {
        self.brokers.binary_search_by_key(&id, |broker| broker.id).expect("replicas are registered brokers")
    }

    fn choose(&mut self, replicas: &[i32]) -> ShardKey {
        let replicas: Vec<usize> = replicas.iter().map(|id| self.index_of(*id)).collect();
        let leader = &mut self.brokers[replicas[0]];
        // The van der Corput sequence 0, 1/2, 1/4, 3/4, 1/8 and so on. Both casts wrap on purpose.
        let rotation = (leader.id as ShardKey).wrapping_mul(BROKER_STEP);
        let target = usize::from((leader.leaders as ShardKey).reverse_bits().wrapping_add(rotation));
        leader.leaders += 1;
        let interval = self.best_interval(&replicas, target);
        let position = interval.start + (target + POSITIONS - interval.start) % POSITIONS % interval.len();
        let key = ShardKey::try_from(position).expect("an interval lies within the positions");
        for (rank, at) in replicas.into_iter().enumerate() {
            let broker = &mut self.brokers[at];
            let shard = &mut broker.shards[broker.sharding.shard_by_key(key)];
            add(&mut shard.topic, rank);
            add(&mut shard.total, rank);
        }
        key
    }

    /// The least loaded interval. Of equal ones, that is the one with `target`, or the next after it.
    fn best_interval(&self, replicas: &[usize], target: usize) -> Range<usize> {
        // Each broker's shards from the current interval on.
        let mut rest: Vec<&[Shard]> = replicas.iter().map(|at| &self.brokers[*at].shards[..]).collect();
        let mut start = 0;
        let intervals = std::iter::from_fn(|| {
            let leader = rest[0].first()?;
            let (mut end, mut in_topic, mut in_total) = (POSITIONS, 0, 0);
            for shard in rest.iter().map(|shards| &shards[0]) {
                end = end.min(shard.end);
                in_topic += shard.topic.replicas;
                in_total += shard.total.replicas;
            }
            let interval = std::mem::replace(&mut start, end)..end;
            let distance = if interval.contains(&target) {
                0
            } else {
                (interval.start + POSITIONS - target) % POSITIONS
            };
            let cost = (leader.topic.leaders, in_topic, leader.total.leaders, in_total, distance);
            for shards in rest.iter_mut().filter(|shards| shards[0].end == end) {
                *shards = &shards[1..];
            }
            Some((cost, interval))
        });
        intervals.min_by_key(|(cost, _)| *cost).expect("every broker has a shard").1
    }
}

/// Counts a replica. Rank 0 is the preferred leader.
fn add(load: &mut Load, rank: usize) {
    load.replicas += 1;
    load.leaders += u64::from(rank == 0);
}
