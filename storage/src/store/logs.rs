//! The open partitions of a shard, by handle and by key.

use super::{PartitionIx, VolumeIx};
use crate::PartitionKey;
use crate::mutant::{self, Mutant};
use crate::partition::PartitionLog;
use hashbrown::HashMap;
use std::ops::{Index, IndexMut};

/// A shard with too many producers still keeps each for this long after its last write. Clients retry a batch for two to
/// five minutes by default.
pub const PRODUCERS_KEPT_MS: u64 = 600_000;
/// The producers with old records that a replica keeps while it catches up.
pub(super) const COPIED_PRODUCERS_MAX: usize = 20_000;

/// A deleted log loses its key at once, and keeps its handle until its files are removed. Indexing panics after that.
#[derive(Default)]
pub(super) struct Logs {
    /// By handle. Slots are never reused, so they are boxed: an empty one costs one word.
    slots: Vec<Option<Box<PartitionLog>>>,
    by_key: HashMap<PartitionKey, PartitionIx, foldhash::fast::RandomState>,
}

impl Logs {
    /// Adds a log without its key. The caller either adds the key or deletes the log.
    pub fn insert(&mut self, log: PartitionLog) -> PartitionIx {
        let ix = PartitionIx(u32::try_from(self.slots.len()).expect("partitions of a shard are bounded"));
        self.slots.push(Some(Box::new(log)));
        ix
    }

    pub fn insert_key(&mut self, key: PartitionKey, ix: PartitionIx) {
        assert!(self.by_key.insert(key, ix).is_none(), "a partition is opened once");
    }

    /// Forgets the key of a deleted log.
    pub fn remove_key(&mut self, key: &PartitionKey) {
        self.by_key.remove(key);
    }

    /// Drops a log whose files are removed.
    pub fn remove(&mut self, ix: PartitionIx) {
        assert!(self.slots[ix.0 as usize].take().is_some(), "a log is removed once");
    }

    pub fn find(&self, key: &PartitionKey) -> Option<PartitionIx> {
        self.by_key.get(key).copied()
    }

    #[inline]
    pub fn get(&self, ix: PartitionIx) -> Option<&PartitionLog> {
        self.slots[ix.0 as usize].as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, ix: PartitionIx) -> Option<&mut PartitionLog> {
        self.slots[ix.0 as usize].as_deref_mut()
    }

    /// The log, unless it is deleted.
    #[inline]
    pub fn live(&self, ix: PartitionIx) -> Option<&PartitionLog> {
        self.get(ix).filter(|log| log.deleted.is_none())
    }

    /// The log, unless it is deleted.
    #[inline]
    pub fn live_mut(&mut self, ix: PartitionIx) -> Option<&mut PartitionLog> {
        self.get_mut(ix).filter(|log| log.deleted.is_none())
    }

    /// The number of logs that are not deleted.
    pub fn live_count(&self) -> usize {
        self.by_key.len()
    }

    pub fn handles(&self) -> impl Iterator<Item = PartitionIx> {
        (0..self.slots.len()).map(|at| PartitionIx(at as u32)).filter(|ix| self.get(*ix).is_some())
    }

    pub fn of_volume(&self, volume: VolumeIx) -> impl Iterator<Item = &PartitionLog> {
        self.iter().filter(move |log| log.directory.volume == volume)
    }

    pub fn iter(&self) -> impl Iterator<Item = &PartitionLog> {
        self.slots.iter().filter_map(Option::as_deref)
    }

    /// See [`Store::expire_producers`](super::Store::expire_producers).
    pub fn expire_producers(&mut self, wall_ms: i64, expiration_ms: u64, wanted: usize) {
        let kept_ms = if mutant::on(Mutant::RecentProducersEvicted) { 0 } else { PRODUCERS_KEPT_MS };
        let mut idle_ms = expiration_ms;
        loop {
            let mut left = 0;
            for log in self.slots.iter_mut().flatten() {
                log.state.producers.set_time(wall_ms);
                log.state.keep_transactional_producers();
                log.state.producers.expire(wall_ms, idle_ms);
                left += log.state.producers.len();
            }
            if left <= wanted || idle_ms <= kept_ms {
                return;
            }
            idle_ms = (idle_ms / 2).max(kept_ms);
        }
    }

    pub fn postpone_producers(&mut self, ms: i64) {
        self.slots.iter_mut().flatten().for_each(|log| log.state.producers.postpone(ms));
    }

    #[cfg(test)]
    pub fn table_bytes(&self) -> usize {
        size_of_val(&self.slots[..])
    }
}

impl Index<PartitionIx> for Logs {
    type Output = PartitionLog;

    #[inline]
    fn index(&self, ix: PartitionIx) -> &PartitionLog {
        self.get(ix).expect("the handle of a partition that is there")
    }
}

impl IndexMut<PartitionIx> for Logs {
    #[inline]
    fn index_mut(&mut self, ix: PartitionIx) -> &mut PartitionLog {
        self.get_mut(ix).expect("the handle of a partition that is there")
    }
}
