//! Keeps the batches of an idempotent producer in order.

use super::{Host, Partition};
use crate::base::awaited::WAIT_MS;
use crate::base::time::Time;
use ringlog_storage::batch::{BatchInfo, NO_SEQUENCE};
use ringlog_storage::producer::{SequenceError, Verdict};
use ringlog_storage::store::{PartitionIx, Store};

/// The sequence numbers in the logs, and those of rejected batches.
pub(super) struct Sequences<'a, H: Host> {
    pub host: &'a H,
    pub store: &'a Store<H::Buffer>,
    pub expiration_ms: u64,
}

impl<H: Host> Sequences<'_, H> {
    /// Checks the sequence numbers of an idempotent producer. A log accepts any first batch of a producer that it does
    /// not know, unless an earlier batch was rejected and will be retried (see [`expect_retry`](super::ReplicaView::expect_retry)).
    ///
    /// Also returns whether the producer is unknown.
    pub fn check(
        &self,
        now: Time,
        partition: &Partition,
        info: &BatchInfo,
        bumps_epoch: bool,
    ) -> (Verdict, bool) {
        if !info.has_producer_id() || info.base_sequence < 0 {
            return (Verdict::Append, false);
        }
        let result = self.store.judge(partition.ix, info);
        let depends_on_order =
            matches!(result, Verdict::Append | Verdict::Refused(SequenceError::OutOfOrder { .. }));
        if !depends_on_order || self.is_known(now, partition.ix, info.producer_id) {
            return (result, false);
        }
        (self.check_first(now, partition, info, bumps_epoch), true)
    }

    fn check_first(&self, now: Time, partition: &Partition, info: &BatchInfo, bumps_epoch: bool) -> Verdict {
        let (found, producer) = (info.base_sequence, (info.producer_id, info.producer_epoch));
        if bumps_epoch
            && found > 0
            && self.store.transactions(partition.ix).open_of(info.producer_id).is_none()
        {
            return Verdict::Refused(SequenceError::OutOfOrder { found, expected: 0 });
        }
        // The rejected request may have named the topic either way.
        let names = [&*partition.topic, &partition.key.topic.to_string()];
        let keys = names.map(|name| (name, partition.key.partition, producer));
        let expected = self.host.with_awaited(|awaited| {
            // Earlier batches may be waiting at the previous leader. A producer retries in order, so one refusal is enough.
            if found > 0
                && partition.is_elected_within(now.ms(), WAIT_MS)
                && !keys.iter().any(|key| awaited.contains(*key))
            {
                awaited.refused(now.ms(), keys[0], found);
                return Some(NO_SEQUENCE);
            }
            keys.into_iter().find_map(|key| awaited.before(now.ms(), key, found))
        });
        expected.map_or(Verdict::Append, |expected| {
            Verdict::Refused(SequenceError::OutOfOrder { found, expected })
        })
    }

    /// Whether a log knows a producer's last sequence number. A copy of a compacted log may have an earlier one.
    pub fn is_known(&self, now: Time, ix: PartitionIx, producer_id: i64) -> bool {
        let expired_ms = now.wall_ms.saturating_sub_unsigned(self.expiration_ms);
        let producers = self.store.producers(ix);
        producers.knows(producer_id) && !producers.may_be_stale(producer_id, expired_ms)
    }
}
