//! A connection to a leader, at the follower: what is to be said on it.

use super::Map;
use super::message::{Ask, DurableEnd, FetchFrom};
use ringlog_storage::store::PartitionIx;
use std::collections::{BTreeMap, BTreeSet};

/// See the file's documentation. While it does not stand it is the wish for one.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub is_up: bool,
    /// Partitions that are followed over it.
    pub parts: BTreeSet<PartitionIx>,
    pub slots: Map<u64, PartitionIx>,
    /// What is to be asked for, by slot.
    pub fetches: BTreeMap<u64, FetchFrom>,
    leaves: Vec<u64>,
    /// Said of records that came damaged.
    pub damaged: Vec<Ask>,
    /// The ends to report with the next flush. Of several for one slot, the last counts.
    pub ends: Vec<DurableEnd>,
    pub starts: BTreeMap<u64, i64>,
    pub taken: u64,
    told_taken: u64,
}

impl Link {
    /// The connection is another one: nothing that was said counts any more.
    pub fn reset(&mut self, is_up: bool) {
        let parts = std::mem::take(&mut self.parts);
        *self = Link { is_up, parts, ..Link::default() };
    }

    /// A partition is not followed under this slot any more.
    pub fn leave(&mut self, slot: u64) {
        self.slots.remove(&slot);
        self.ends.retain(|end| end.slot != slot);
        self.starts.remove(&slot);
        self.stop(slot);
    }

    /// The leader is to send no more on this slot. Records that are in flight are still accepted.
    pub fn stop(&mut self, slot: u64) {
        if self.fetches.remove(&slot).is_none() {
            self.leaves.push(slot);
        }
    }

    /// Bytes that were taken and of which the leader has not heard: it sends no more until it does.
    pub fn untold(&self) -> u64 {
        // Deferred records were acknowledged early, and are not in `taken` while their log holds them back.
        self.taken.saturating_sub(self.told_taken)
    }

    /// Passes the pending messages to `send`, in order. Taken bytes get a message of their own from `quantum` on, and at
    /// most `allowed` of them are acknowledged.
    #[inline]
    pub fn say(&mut self, quantum: u64, allowed: u64, mut send: impl FnMut(Ask)) {
        if !self.is_up {
            return;
        }
        // The leader finds the partition by its slot, so these precede the messages that leave slots.
        self.damaged.drain(..).for_each(&mut send);
        if !self.leaves.is_empty() {
            send(Ask::Leave(std::mem::take(&mut self.leaves)));
        }
        if !self.fetches.is_empty() {
            send(Ask::Fetch(std::mem::take(&mut self.fetches).into_values().collect()));
        }
        if !self.starts.is_empty() {
            send(Ask::Starts(std::mem::take(&mut self.starts).into_iter().collect()));
        }
        let untold = self.untold();
        let told = untold.min(allowed);
        if !self.ends.is_empty() || told >= quantum || (0 < told && told < untold) {
            let mut ends: Vec<DurableEnd> = self.ends.drain(..).rev().collect();
            ends.sort_by_key(|end| end.slot);
            ends.dedup_by_key(|end| end.slot);
            self.told_taken += told;
            send(Ask::Ends { taken: self.told_taken, ends });
        }
    }
}
