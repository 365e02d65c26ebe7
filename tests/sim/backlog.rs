//! Consumers that read a shard's partitions in sequence, and the backlog cache that serves them.

use crate::counts::Counts;
use crate::disk::SimDisk;
use crate::model::Model;
use crate::rng::Rng;
use crate::shard::{Crashed, Shard};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

const MAX_BYTES: usize = 3_000;

/// The consumers of one shard.
#[derive(Default)]
pub struct Backlog {
    /// The next offset of each partition's consumer.
    offsets: BTreeMap<PartitionKey, i64>,
}

/// Gives the backlog cache a chance to grow or shrink.
pub fn resize_cache(shard: &mut Shard, rng: &mut Rng, counts: &mut Counts) {
    let cache = shard.store.backlog_cache_mut();
    cache.set_allowed(rng.pick(&[40 << 10, usize::MAX, usize::MAX, usize::MAX]));
    cache.shrink();
    if cache.wants_memory() {
        cache.grow(rng.pick(&[20 << 10, 200 << 10]));
        counts.note("backlog cache resized");
    }
}

/// A partition's consumer makes a few reads, each of which is compared with the model.
pub fn consume(
    shard: &mut Shard,
    disk: &SimDisk,
    key: PartitionKey,
    rng: &mut Rng,
    model: &mut Model,
    counts: &mut Counts,
) -> Result<(), Crashed> {
    for _ in 0..rng.between(1, 4) {
        let (start, end) = (model.get(&key).start(), model.get(&key).end());
        let known = shard.backlog.offsets.get(&key).filter(|offset| (start..end).contains(offset));
        let offset = known.copied().unwrap_or(start);
        let next = shard.read(key, offset, end, MAX_BYTES, model, counts)?;
        shard.backlog.offsets.insert(key, next.unwrap_or(end));
    }
    if disk.has_crashed() { Err(Crashed) } else { Ok(()) }
}
