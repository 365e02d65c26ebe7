//! The partitions that a connection's fetches need not read, because they are known to have no new records.
//!
//! The host leaves a long poll at each partition that it reads, and calls [`Subscription::invalidate`] when that completes.
//! It must not do so between planning a read and passing its result to [`Subscription::on_read`].

use super::{Consumer, PartitionFetch, PartitionRead};
use crate::base::error::ErrorCode;
use crate::data_plane::fetch_session::{FetchParams, FetchPartition};
use ringlog_storage::PartitionKey;

/// A fetch of `wanted` finds no records, and these offsets.
struct Idle<K> {
    wanted: FetchPartition<K>,
    high_watermark: i64,
    last_stable_offset: i64,
    log_start_offset: i64,
}

/// It has at most one entry for each replica on the broker. `K` is how the requests name a topic.
pub struct Subscription<K> {
    idle: hashbrown::HashMap<PartitionKey, Idle<K>, foldhash::fast::FixedState>,
}

impl<K> Default for Subscription<K> {
    fn default() -> Self {
        Subscription { idle: Default::default() }
    }
}

impl PartitionRead {
    /// The parameters with which the consumer will find no records until the partition changes, if they are known.
    #[inline]
    pub fn idle_params(&self, params: FetchParams, consumer: &Consumer) -> Option<FetchParams> {
        if self.is_urgent() || self.is_loading() || consumer.exports {
            return None;
        }
        if self.bytes == 0 {
            return Some(params);
        }
        // Redirects and diverging epochs depend on the offset.
        (consumer.rack.is_none() && params.last_fetched_epoch < 0)
            .then_some(FetchParams { fetch_offset: self.limit(consumer), ..params })
    }
}

impl<K: Clone> Subscription<K> {
    /// Records the result of a planned read.
    pub fn on_read(&mut self, topic: &K, fetch: &PartitionFetch, consumer: &Consumer, read: &PartitionRead) {
        let Some(params) = read.idle_params(fetch.params, consumer) else {
            return drop(self.invalidate(&fetch.key));
        };
        let PartitionRead { high_watermark, last_stable_offset, log_start_offset, .. } = *read;
        let wanted = FetchPartition { topic: topic.clone(), partition: fetch.key.partition, params };
        self.idle.insert(fetch.key, Idle { wanted, high_watermark, last_stable_offset, log_start_offset });
    }

    /// The result of a read, if it is known to be empty.
    #[inline]
    pub fn empty_read(&self, fetch: &PartitionFetch) -> Option<PartitionRead> {
        let Idle { high_watermark, last_stable_offset, log_start_offset, .. } =
            *self.idle.get(&fetch.key).filter(|idle| idle.wanted.params == fetch.params)?;
        Some(PartitionRead {
            high_watermark,
            last_stable_offset,
            log_start_offset,
            ..PartitionRead::error(fetch.index, ErrorCode::NONE)
        })
    }

    /// A partition has changed, or is no longer fetched. Returns it if it was idle.
    pub fn invalidate(&mut self, key: &PartitionKey) -> Option<FetchPartition<K>> {
        self.idle.remove(key).map(|idle| idle.wanted)
    }

    /// The same for all partitions.
    pub fn invalidate_all(&mut self) -> impl Iterator<Item = FetchPartition<K>> {
        self.idle.drain().map(|(_, idle)| idle.wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::partition::fixture::batch;
    use crate::data_plane::replica::FetchBudget;
    use crate::data_plane::replica::fixture::Broker;

    #[test]
    fn only_a_fetch_at_the_end_of_a_complete_read_is_known_to_be_empty() {
        let mut broker = Broker::new();
        let key = broker.create("t", &[1]);
        (0..2).for_each(|_| broker.produce(key, &batch(0, 10)));
        let at = |fetch_offset| {
            let params = FetchParams {
                fetch_offset,
                max_bytes: 1 << 20,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
            };
            PartitionFetch { index: 0, key, params }
        };
        for (offset, max_bytes, idle) in [(0, 1, None), (0, 1 << 20, Some(2)), (2, 1, Some(2)), (3, 1, None)]
        {
            let (mut subscription, consumer) = (Subscription::default(), Consumer::default());
            let read = broker.manager.view().read(&at(offset), &consumer, FetchBudget::new(max_bytes));
            subscription.on_read(&"t", &at(offset), &consumer, &read);
            assert_eq!((0..4).find(|offset| subscription.empty_read(&at(*offset)).is_some()), idle);
            assert_eq!(subscription.invalidate(&key).map(|it| it.params.fetch_offset), idle);
            assert!(subscription.empty_read(&at(2)).is_none());
        }
    }
}
