//! What a partition's leader knows about its producers' transactions, and which batches and markers that lets pass.
//!
//! Nothing here is stored, and no rule depends on old markers, which compaction and retention remove.
//!
//! | Danger | Rule |
//! |---|---|
//! | A batch opens a transaction that no marker will end. | It needs a verification from this leadership. |
//! | The marker overtakes that verification. | A marker voids every verification with a lower stamp, even one in flight. |
//! | A deposed coordinator verifies, or sends a marker. | Its epoch is below the image's, or below the highest one heard. |
//! | A repeated marker ends the next transaction. | Its stamp is below that transaction's verification. |
//!
//! A transaction from an earlier leadership has no verification here. No older marker can reach it, because a marker names
//! one leader epoch, and a coordinator that knows that epoch verifies for no earlier one.

use crate::data_plane::call::{Stamp, Verify};
use ringlog_storage::store::PartitionIx;
use ringlog_storage::transactions::Producer;
use ringlog_storage::transactions::mutant::{self, Mutant};
use std::collections::BTreeMap;

/// A partition and a producer id.
pub(super) type Key = (PartitionIx, i64);

/// A verification in flight.
pub(super) struct Asked<W> {
    pub verify: Verify,
    pub deadline_ms: u64,
    /// The highest stamp of the producer's markers since the request.
    pub marker: Option<Stamp>,
    /// The producer's writes, in the order of their arrival.
    pub waiting: Vec<W>,
}

pub(in crate::data_plane::replica) struct Fence<W> {
    /// The producer epoch and the stamp of each verification, until its transaction's marker.
    verified: BTreeMap<Key, (i16, Stamp)>,
    pub(super) asked: BTreeMap<Key, Asked<W>>,
    /// The highest epoch heard from each coordinator partition.
    coordinator_epochs: BTreeMap<i32, i32>,
    last_ticket: u64,
}

impl<W> Default for Fence<W> {
    fn default() -> Fence<W> {
        Fence {
            verified: BTreeMap::new(),
            asked: BTreeMap::new(),
            coordinator_epochs: BTreeMap::new(),
            last_ticket: 0,
        }
    }
}

impl<W> Fence<W> {
    pub(super) fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// A coordinator has sent a message.
    pub(super) fn hear(&mut self, coordinator: i32, stamp: Stamp) {
        let highest = self.coordinator_epochs.entry(coordinator).or_default();
        *highest = stamp.coordinator_epoch.max(*highest);
    }

    /// Whether no later coordinator is known, given the epoch of its partition in the image.
    pub(super) fn is_current(&self, coordinator: i32, stamp: Stamp, image_epoch: Option<i32>) -> bool {
        Some(stamp.coordinator_epoch) >= self.coordinator_epochs.get(&coordinator).copied().max(image_epoch)
    }

    /// `__transaction_state` was deleted, so its epochs start again.
    pub fn forget_coordinators(&mut self) {
        self.coordinator_epochs.clear();
    }

    pub(super) fn is_verified(&self, ix: PartitionIx, producer: Producer) -> bool {
        self.verified.get(&(ix, producer.id)).is_some_and(|(epoch, _)| *epoch == producer.epoch)
    }

    /// A current coordinator has confirmed a verification. It counts unless a marker has overtaken it.
    pub(super) fn on_verified(&mut self, ix: PartitionIx, asked: &Asked<W>, stamp: Stamp) {
        if asked.marker < Some(stamp) || mutant::on(Mutant::LateVerificationAccepted) {
            self.verified.insert((ix, asked.verify.producer.id), (asked.verify.producer.epoch, stamp));
        }
    }

    /// Whether a marker belongs to an earlier transaction than the verified one.
    pub(super) fn is_late(&self, key: Key, stamp: Stamp) -> bool {
        self.verified.get(&key).is_some_and(|(_, verified)| stamp < *verified)
            && !mutant::on(Mutant::LateMarkerAccepted)
    }

    /// A marker was appended. An operator's has no stamp.
    pub fn on_marker(&mut self, key: Key, stamp: Option<Stamp>) {
        self.verified.remove(&key);
        if let Some(asked) = self.asked.get_mut(&key) {
            asked.marker = asked.marker.max(stamp);
        }
    }

    /// A leadership has ended. Returns the writes that waited.
    pub(super) fn clear(&mut self, ix: PartitionIx) -> Vec<W> {
        let keys = (ix, i64::MIN)..=(ix, i64::MAX);
        self.verified.extract_if(keys.clone(), |_, _| true).for_each(drop);
        self.asked.extract_if(keys, |_, _| true).flat_map(|(_, asked)| asked.waiting).collect()
    }
}
