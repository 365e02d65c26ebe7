//! Batches that were read from files. A member acquires far less than an efficient read returns, so each partition keeps its
//! last read for the next fetches.

use super::PartitionId;
use super::batches::Batches;
use crate::cluster::config::BrokerConfig;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A buffer is dropped after this time: a large response may wait for its memory.
const LIFETIME_MS: u64 = 1_000;
const READ_BYTES_MIN: usize = 56 << 10;
const READ_BYTES_MAX: usize = 504 << 10;

#[derive(Default)]
pub(super) struct Buffers {
    /// With their deadlines.
    by_partition: BTreeMap<PartitionId, (u64, Rc<Batches>)>,
    deadlines: BTreeSet<(u64, PartitionId)>,
    memory: usize,
    /// The buffers that were dropped, until the host is notified.
    pub dropped: Vec<PartitionId>,
}

fn memory_max(config: &BrokerConfig) -> usize {
    (config.budget_response_bytes / 4) as usize
}

/// The size of a read that leaves room for the buffers of all partitions, even if their memory is rounded up.
pub(super) fn read_bytes(config: &BrokerConfig, partitions: usize) -> usize {
    (memory_max(config) / 2 / partitions.max(1)).clamp(READ_BYTES_MIN, READ_BYTES_MAX)
}

impl Buffers {
    pub fn get(&self, id: PartitionId) -> Option<&Rc<Batches>> {
        self.by_partition.get(&id).map(|(_, batches)| batches)
    }

    /// Adds a buffer, and drops the oldest ones to make room.
    pub fn insert(&mut self, now_ms: u64, config: &BrokerConfig, id: PartitionId, batches: Batches) {
        self.memory += batches.memory;
        while self.memory > memory_max(config)
            && let Some(&(_, oldest)) = self.deadlines.first()
        {
            self.remove(oldest);
        }
        self.deadlines.insert((now_ms + LIFETIME_MS, id));
        let earlier = self.by_partition.insert(id, (now_ms + LIFETIME_MS, Rc::new(batches)));
        assert!(earlier.is_none(), "a buffer is dropped before the next read");
    }

    pub fn remove(&mut self, id: PartitionId) {
        if let Some((deadline_ms, batches)) = self.by_partition.remove(&id) {
            self.deadlines.remove(&(deadline_ms, id));
            self.memory -= batches.memory;
            self.dropped.push(id);
        }
    }

    #[inline]
    pub fn expire(&mut self, now_ms: u64) {
        while let Some(&(_, id)) = self.deadlines.first().filter(|(deadline_ms, _)| *deadline_ms <= now_ms) {
            self.remove(id);
        }
    }

    pub fn check(&self) {
        assert_eq!(self.by_partition.len(), self.deadlines.len());
        assert_eq!(self.by_partition.values().map(|(_, batches)| batches.memory).sum::<usize>(), self.memory);
    }
}
