//! Sends the markers of prepared transactions to the partitions' leaders, again and again until each is committed.

use super::journal::Journal;
use super::{Status, Transaction};
use crate::coordinators::coordinator::{Environment, Output};
use crate::data_plane::call::{Address, Call, Marker, Stamp};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A marker without a response is sent again after this time, and at once if its partition gets a new leader.
const RESEND_MS: u64 = 1_000;
/// The same for a marker that was refused.
const REFUSED_MS: u64 = 50;

/// A marker as it was last sent, and when it is due again.
type Unwritten = BTreeMap<PartitionKey, (Marker, u64)>;

#[derive(Default)]
pub(super) struct Markers {
    by_id: BTreeMap<Arc<str>, Unwritten>,
    /// No marker is due before this.
    due_ms: u64,
}

impl Markers {
    pub fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_id.keys()
    }

    /// Whether an id has markers that are not committed yet.
    pub fn has(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub fn next_deadline(&self) -> Option<u64> {
        (!self.by_id.is_empty()).then_some(self.due_ms)
    }

    /// Sends the markers of a transaction whose Prepare record is committed. Returns whether it needs none.
    pub fn begin(
        &mut self,
        now_ms: u64,
        env: &Environment,
        (id, transaction): (&Arc<str>, &Transaction),
        stamp: Stamp,
        journal: &mut Journal,
    ) -> bool {
        let Status::Prepare(outcome) = transaction.status else {
            panic!("only a prepared transaction has markers")
        };
        assert!(!self.has(id), "an id ends one transaction at a time");
        let (from, coordinator, producer) = (env.address, env.key.partition, transaction.producer);
        let marker = |key| Marker {
            from,
            coordinator,
            id: Arc::clone(id),
            producer,
            key,
            leader_epoch: -1,
            outcome,
            stamp,
        };
        let mut unwritten: Unwritten =
            transaction.partitions.keys().map(|key| (*key, (marker(*key), 0))).collect();
        send(now_ms, env, &mut unwritten, journal);
        if unwritten.is_empty() {
            return true;
        }
        self.due_ms = self.next_deadline().unwrap_or(now_ms + RESEND_MS);
        self.by_id.insert(Arc::clone(id), unwritten);
        false
    }

    /// Sends what is due. Returns the transactions whose remaining partitions were deleted.
    pub fn resend(&mut self, now_ms: u64, env: &Environment, journal: &mut Journal) -> Vec<Arc<str>> {
        self.by_id.values_mut().for_each(|unwritten| send(now_ms, env, unwritten, journal));
        self.due_ms =
            self.by_id.values().flat_map(BTreeMap::values).map(|(_, due_ms)| *due_ms).min().unwrap_or(0);
        self.by_id.extract_if(.., |_, unwritten| unwritten.is_empty()).map(|(id, _)| id).collect()
    }

    /// A leader has responded. Returns whether that was the transaction's last marker.
    pub fn on_response(&mut self, now_ms: u64, marker: &Marker, is_committed: bool) -> bool {
        let Some(unwritten) = self.by_id.get_mut(&marker.id) else { return false };
        let Some((_, due_ms)) = unwritten.get_mut(&marker.key).filter(|(sent, _)| sent.stamp == marker.stamp)
        else {
            return false;
        };
        if !is_committed {
            *due_ms = (now_ms + REFUSED_MS).min(*due_ms);
            self.due_ms = self.due_ms.min(*due_ms);
            return false;
        }
        unwritten.remove(&marker.key);
        unwritten.is_empty() && self.by_id.remove(&marker.id).is_some()
    }
}

fn send(now_ms: u64, env: &Environment, unwritten: &mut Unwritten, journal: &mut Journal) {
    // Both epochs come from one image. So every later leader of a partition knows this coordinator's epoch.
    let own_epoch = env.image.partition(env.key.topic, env.key.partition).map(|own| own.leader_epoch);
    unwritten.retain(|key, (marker, due_ms)| {
        let Some(partition) = env.image.partition(key.topic, key.partition) else { return false };
        if now_ms >= *due_ms || marker.leader_epoch != partition.leader_epoch {
            (marker.leader_epoch, *due_ms) = (partition.leader_epoch, now_ms + RESEND_MS);
            let to = Address::of_leader(&env.image, key).filter(|_| own_epoch == Some(env.leader_epoch));
            if let Some(to) = to {
                journal.push(Output::Call(to, Call::Marker(marker.clone())));
            }
        }
        true
    });
}
