//! Consumers that read a shard's partitions in sequence, with the backlog cache and read-ahead that serve them. Reads ahead
//! stay in progress, and their results wait, across whatever else the shard does.

use crate::counts::Counts;
use crate::disk::SimDisk;
use crate::model::Model;
use crate::rng::Rng;
use crate::shard::{Crashed, Shard};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::BLOCK;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::reader::Reading;
use std::collections::BTreeMap;
use std::task::{Poll, Waker};

const MAX_BYTES: usize = 3_000;

/// The consumers of one shard.
#[derive(Default)]
pub struct Backlog {
    /// The next offset of each partition's consumer.
    offsets: BTreeMap<PartitionKey, i64>,
    ahead: Vec<Reading>,
}

/// Gives the backlog cache a chance to grow or shrink.
pub fn resize_cache(shard: &mut Shard, rng: &mut Rng, counts: &mut Counts) {
    let cache = shard.store.backlog_cache_mut();
    let allowed = rng.pick(&[40 << 10, usize::MAX, usize::MAX, usize::MAX]);
    if let Some(resize) = cache.next_resize(allowed) {
        cache.resized(resize.run());
        counts.note("backlog cache resized");
    }
}

/// Starts a read ahead, and continues one by a piece.
fn read_ahead(shard: &mut Shard, disk: &SimDisk, rng: &mut Rng) {
    let ahead = &mut shard.backlog.ahead;
    ahead.extend(shard.segments.next_ahead(0, ahead.len(), rng.percent(30)));
    if ahead.is_empty() {
        return;
    }
    let mut reading = ahead.swap_remove(rng.index(ahead.len()));
    match shard.segments.read_on(disk, &mut reading, rng.pick(&[4 * BLOCK, usize::MAX])).transpose() {
        Some(result) => shard.segments.finished(&reading, result.as_ref().ok().map(|(records, _)| records)),
        None => ahead.push(reading),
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
        if let ReadPlan::Cold(plan) = shard.store.plan_read(shard.parts[&key], offset, end, MAX_BYTES) {
            let mut reading = Reading::planned(plan, offset, end, MAX_BYTES);
            match shard.segments.take_ahead(0, &mut reading, Waker::noop()) {
                Poll::Pending => counts.note("reads that wait for a read ahead"),
                Poll::Ready(Some((records, next))) => {
                    model.get(&key).check_read(offset, end, MAX_BYTES, records.as_bytes(), next);
                    shard.backlog.offsets.insert(key, next);
                    counts.note("reads served by read-ahead");
                }
                Poll::Ready(None) => {
                    // Its errors are checked by the plain read below.
                    let found = shard.segments.read_on(disk, &mut reading, usize::MAX).ok().flatten();
                    shard.segments.finished(&reading, found.as_ref().map(|(records, _)| records));
                    let next = shard.read(key, offset, end, MAX_BYTES, model, counts)?;
                    shard.backlog.offsets.insert(key, next.unwrap_or(end));
                }
            }
        } else {
            let next = shard.read(key, offset, end, MAX_BYTES, model, counts)?;
            shard.backlog.offsets.insert(key, next.unwrap_or(end));
        }
        read_ahead(shard, disk, rng);
    }
    if disk.has_crashed() { Err(Crashed) } else { Ok(()) }
}
