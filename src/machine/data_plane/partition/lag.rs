//! How far followers are behind, for people.

use super::replication::{LOOK_MS, Place, Replication};
use super::steps::STEP_PARTITIONS;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Included, Unbounded};

/// A follower that lacks records, or is not in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The partition, in the store...
    pub ix: PartitionIx,
    /// ... and by its name.
    pub key: PartitionKey,
    /// The broker that follows.
    pub follower: i32,
    /// Whether it is in sync, by the image.
    pub in_sync: bool,
    /// Records that are not durable there.
    pub records: u64,
    /// How old the oldest record is that it lacks, ms: seen every [`LOOK_MS`].
    pub ms: u64,
}

/// What the partitions that a shard leads lack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lags {
    /// Partitions with a replica that is not in sync.
    pub under_replicated: usize,
    /// Partitions that take nothing with `acks=all`, as fewer are in sync than `min.insync.replicas`.
    pub under_min_isr: usize,
    /// Followers that lack something.
    pub followers: Vec<Lag>,
}

/// How long followers in sync took to have what they lacked at a look: how many took so many ms.
pub type Delays = BTreeMap<u64, u64>;

impl Replication {
    /// Counts a delay. The looks that found one waited for already count as well.
    pub(super) fn note_delay(&mut self, ms: Option<u64>) {
        for ms in ms.into_iter().flat_map(|ms| (0..=ms).rev().step_by(LOOK_MS as usize)) {
            *self.delays.entry(ms).or_default() += 1;
        }
    }

    /// The delays since the last call.
    pub fn take_delays(&mut self) -> Delays {
        std::mem::take(&mut self.delays)
    }

    /// Acknowledged records that this broker's replica lacks, as far as it was told; none where it leads.
    #[must_use]
    pub fn lacks<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> u64 {
        match self.replicas.get(&ix).map(|replica| &replica.place) {
            Some(Place::Following(following)) => following.lacks(store.end_offset(ix)),
            _ => 0,
        }
    }

    /// Whether this broker leads a partition with followers, and none of them copies its records.
    pub(crate) fn has_lost_followers(&self, ix: PartitionIx) -> bool {
        let place = self.replicas.get(&ix).map(|replica| &replica.place);
        matches!(place, Some(Place::Leading(led)) if led.leads.has_lost_followers())
    }

    /// The partitions that this shard follows, and in which it has reached the leader's high watermark.
    #[must_use]
    pub fn caught_up<B: CommitBuffer>(&self, store: &Store<B>) -> Vec<PartitionKey> {
        let caught_up = self.replicas.iter().filter(|(ix, replica)| {
            matches!(&replica.place, Place::Following(it) if it.has_caught_up(store.end_offset(**ix)))
        });
        caught_up.map(|(_, replica)| replica.key).collect()
    }

    /// What is lacking now. Partitions whose followers have everything cost nothing.
    #[must_use]
    pub fn lags<B: CommitBuffer>(&self, now_ms: u64, store: &Store<B>) -> Lags {
        let (mut all, mut next) = (Lags::default(), Some(Unbounded));
        while let Some(first) = next {
            next = self.add_lags(&mut all, first, now_ms, store);
        }
        all
    }

    /// One step of that. Returns where the next one starts.
    pub fn add_lags<B: CommitBuffer>(
        &self,
        all: &mut Lags,
        first: Bound<PartitionIx>,
        now_ms: u64,
        store: &Store<B>,
    ) -> Option<Bound<PartitionIx>> {
        let mut rest = self.restless.range((first, Unbounded));
        for ix in rest.by_ref().take(STEP_PARTITIONS) {
            let Some(replica) = self.replicas.get(ix) else { continue };
            let Place::Leading(led) = &replica.place else { continue };
            let end = store.end_offset(*ix);
            let mut is_whole = true;
            for (follower, its_end, since_ms) in led.leads.lags() {
                let in_sync = led.leads.is_in_sync(follower);
                is_whole &= in_sync;
                if in_sync && its_end >= end {
                    continue;
                }
                let records = end.abs_diff(its_end.max(store.start_offset(*ix)).min(end));
                let ms = since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
                all.followers.push(Lag { ix: *ix, key: replica.key, follower, in_sync, records, ms });
            }
            all.under_replicated += usize::from(!is_whole);
            all.under_min_isr += usize::from(!led.leads.has_enough());
        }
        rest.next().copied().map(Included)
    }
}
