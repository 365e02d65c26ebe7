//! Plans a consumer's read of one partition. Records in memory are returned at once; those in files are only located, so
//! that the host can reserve memory before it reads them.

mod plan;
mod subscription;

pub use plan::{Consumer, FetchBudget, PartitionFetch, PartitionRead, SegmentRead, Tier};
pub use subscription::Subscription;

use super::archive::read::{Outcome, ReadTotals};
use super::archive::{ArchiveSearch, SearchStep};
use super::{Host, Partition, RecordHandle, ReplicaManager, ReplicaView, export};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::BrokerState;
use crate::data_plane::fetch_session::FetchParams;
use ringlog_storage::PartitionKey;
use ringlog_storage::read_plan::{ColdRead, ReadPlan};
use ringlog_storage::store::PartitionIx;
use ringlog_storage::transactions::AbortedLookup;
use std::task::Poll;

impl<H: Host> ReplicaView<'_, H> {
    /// Plans the read of a partition, up to its high watermark or its last stable offset. If the result is loading,
    /// call [`read_archive`](ReplicaManager::read_archive).
    pub fn read(&self, fetch: &PartitionFetch, consumer: &Consumer, budget: FetchBudget) -> PartitionRead {
        let PartitionFetch { index, key, params } = *fetch;
        let readable = self.table.find(&key).and_then(|partition| {
            partition.check_epoch(params.current_leader_epoch)?;
            self.check_readable(partition, consumer.reads_followers).map(|()| partition)
        });
        let partition = match readable {
            Ok(partition) => partition,
            Err(error) => return PartitionRead::error(index, error),
        };
        let (store, offset) = (&self.logs.store, params.fetch_offset);
        let (log_start_offset, high_watermark) =
            (self.logs.log_start(partition), self.high_watermark(partition));
        let last_stable_offset = store.last_stable_offset(partition.ix, high_watermark);
        let empty = PartitionRead {
            high_watermark,
            last_stable_offset,
            log_start_offset,
            ..PartitionRead::error(index, ErrorCode::NONE)
        };
        if consumer.exports {
            let log = export::log_state(*self, partition, &params);
            let empty = PartitionRead { log: Some(Box::new(log)), ..empty };
            if log.is_diverged || offset < log_start_offset {
                return empty;
            }
            return self.read_records(partition, (&params, consumer), budget, empty);
        }
        if partition.is_restoring() {
            return PartitionRead::error(index, ErrorCode::REPLICA_NOT_AVAILABLE);
        }
        // A newer leader may have what lies beyond this log.
        let out_of_range = |is_beyond: bool| PartitionRead {
            needs_confirmation: is_beyond && partition.is_replicated,
            ..PartitionRead::error(index, ErrorCode::OFFSET_OUT_OF_RANGE)
        };
        if let Some(replica) = self.redirect(partition, consumer, offset) {
            return PartitionRead { preferred_replica: Some(replica), ..empty };
        }
        if params.last_fetched_epoch > partition.leader_epoch {
            // The consumer has read a deleted topic of the same name.
            return out_of_range(true);
        }
        if let Some(diverging) = self.diverging_epoch(partition, &params) {
            return PartitionRead { diverging_epoch: Some(diverging), ..empty };
        }
        if !(log_start_offset..=store.end_offset(partition.ix)).contains(&offset) {
            return out_of_range(offset > log_start_offset);
        }
        self.read_records(partition, (&params, consumer), budget, empty)
    }

    /// Adds the records to a result that has the partition's offsets.
    fn read_records(
        &self,
        partition: &Partition,
        (params, consumer): (&FetchParams, &Consumer),
        budget: FetchBudget,
        empty: PartitionRead,
    ) -> PartitionRead {
        let (store, key, offset) = (&self.logs.store, partition.key, params.fetch_offset);
        let limit = empty.limit(consumer);
        assert!(limit <= empty.high_watermark, "consumers read only committed records");
        let aborted = |end| {
            consumer
                .read_committed
                .then(|| store.aborted(partition.ix, offset..end))
                .filter(|found| !found.is_empty())
                .map(Box::new)
        };
        let max_bytes = budget.max_bytes(params);
        if max_bytes == 0 && !budget.is_empty && (store.start_offset(partition.ix)..limit).contains(&offset) {
            // The response is full. A consumer with a backlog has many such partitions in each request.
            return PartitionRead { has_more: true, ..empty };
        }
        let plan = store.plan_read(partition.ix, offset, limit, max_bytes);
        let is_compacted = !consumer.exports
            && (partition.compaction.is_some() || store.compaction_state(partition.ix).is_used());
        match plan {
            ReadPlan::OutOfRange if offset < store.start_offset(partition.ix) => {
                match partition.check_leader() {
                    Ok(()) if offset < limit => PartitionRead { tier: Tier::Loading, ..empty },
                    Ok(()) => empty,
                    Err(error) => PartitionRead::error(empty.index, error),
                }
            }
            ReadPlan::OutOfRange => PartitionRead::error(empty.index, ErrorCode::OFFSET_OUT_OF_RANGE),
            ReadPlan::Empty => empty,
            ReadPlan::Tail(tail) if tail.bytes <= max_bytes || budget.is_empty => {
                let mut read = PartitionRead {
                    bytes: tail.bytes,
                    memory: tail.bytes,
                    aborted: aborted(tail.end_offset),
                    has_more: tail.end_offset < limit,
                    records: tail.slices.into_iter().map(RecordHandle::Tail).collect(),
                    ..empty
                };
                read.trim(is_compacted, tail.end_offset);
                read
            }
            ReadPlan::Cold(segment) => {
                let (bytes, memory) =
                    (max_bytes.min(segment.bytes_left()).max(1), segment.memory_for(max_bytes));
                // A read ends with its segment.
                let has_more = segment.end < limit || segment.bytes > max_bytes as u64;
                let aborted = aborted(segment.end.min(limit));
                let allows_oversized = budget.is_empty;
                let file =
                    SegmentRead { key, segment, offset, limit, max_bytes, allows_oversized, is_compacted };
                PartitionRead { bytes, memory, has_more, from_file: Some(file), aborted, ..empty }
            }
            ReadPlan::Tail(_) => PartitionRead { has_more: true, ..empty },
        }
    }

    /// Whether the segment of a read has been replaced, truncated or archived. If that read has failed, it is planned again.
    pub fn is_replaced(&self, key: &PartitionKey, segment: &ColdRead) -> bool {
        self.table.find(key).is_ok_and(|partition| {
            let (store, ix) = (&self.logs.store, partition.ix);
            !store.is_read_current(ix, segment)
                || (self.logs.archive(partition).is_some() && segment.end <= store.start_offset(ix))
        })
    }

    /// A follower serves consumers only while it is in the ISR. At a replica that is further behind, a consumer would wait
    /// for long, or take the replica's log end for the leader's.
    pub(super) fn check_readable(
        &self,
        partition: &Partition,
        reads_followers: bool,
    ) -> Result<(), ErrorCode> {
        let is_in_sync_follower =
            || self.is_in_isr(partition) && self.logs.replication.is_following(partition.ix);
        partition
            .check_leader()
            .or_else(|error| if reads_followers && is_in_sync_follower() { Ok(()) } else { Err(error) })
    }

    /// Whether this broker's replica is in the ISR.
    pub fn is_in_isr(&self, partition: &Partition) -> bool {
        let record = self.metadata.image.partition(partition.key.topic, partition.key.partition);
        record.is_some_and(|record| record.isr.contains(&self.metadata.identity.node_id))
    }

    /// The follower that a consumer should read from instead (KIP-392): one in its rack and in the ISR that has `offset`.
    fn redirect(&self, partition: &Partition, consumer: &Consumer, offset: i64) -> Option<i32> {
        let rack = consumer.rack.as_deref()?;
        let is_in_rack = |id: i32| {
            let broker =
                self.metadata.image.broker(id).filter(|broker| broker.state == BrokerState::Unfenced);
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        // If another request returns with an offset that was redirected, the follower's copy may be corrupt.
        let has_returned = offset < self.high_watermark(partition)
            && partition
                .redirected
                .get()
                .is_some_and(|(at, request)| at == offset && request != consumer.request);
        // A follower would only send the consumer back for deleted records, and it may have deleted any that are archived.
        let is_deleted = offset < self.logs.store.start_offset(partition.ix)
            || self.logs.archive(partition).is_some_and(|archive| offset < archive.end);
        if has_returned || is_deleted || is_in_rack(self.metadata.identity.node_id) {
            return None;
        }
        let candidates = self.logs.leadership(partition)?.holders(offset).filter(|(id, _)| is_in_rack(*id));
        let (replica, _) = candidates.max_by_key(|(_, end_offset)| *end_offset)?;
        partition.redirected.set(Some((offset, consumer.request)));
        Some(replica)
    }

    fn diverging_epoch(&self, partition: &Partition, params: &FetchParams) -> Option<(i32, i64)> {
        if params.last_fetched_epoch < 0 {
            return None;
        }
        let (store, ix) = (&self.logs.store, partition.ix);
        let (epoch, end) =
            store.epochs(ix).end_offset_for(params.last_fetched_epoch, store.end_offset(ix))?;
        (epoch < params.last_fetched_epoch || end < params.fetch_offset).then_some((epoch, end))
    }
}

impl<H: Host> ReplicaManager<H> {
    /// Completes a result of [`read`](ReplicaView::read) that [is loading](PartitionRead::is_loading), before any other input. If
    /// it is still loading afterwards, the partition's long polls are woken when it should be read again.
    pub fn read_archive(
        &mut self,
        now: Time,
        fetch: &PartitionFetch,
        consumer: &Consumer,
        budget: FetchBudget,
        read: &mut PartitionRead,
    ) {
        let ix = self.table.find(&fetch.key).expect("the read was just planned").ix;
        let (offset, limit, max_bytes) =
            (fetch.params.fetch_offset, read.limit(consumer), budget.max_bytes(&fetch.params));
        let offsets = offset..limit.min(self.logs.store.start_offset(ix));
        let fits = |bytes, memory| budget.is_empty || (bytes <= max_bytes && memory <= budget.cached_bytes);
        match self
            .with_archive(now, |archive, cx| archive.reads.read(cx, (ix, offsets), consumer, max_bytes, fits))
        {
            Ok(Outcome::Loading) => {}
            Ok(Outcome::NoRoom) => (read.tier, read.has_more) = (Tier::Cached, true),
            Ok(Outcome::Records { extent, bytes, end_offset, aborted }) => {
                let skips_empty = extent.has_empty_batches() && !consumer.exports;
                (read.tier, read.has_more) = (Tier::Cached, end_offset < limit);
                (read.bytes, read.memory) = (bytes.len(), extent.memory());
                read.aborted =
                    (!aborted.is_empty()).then(|| Box::new(AbortedLookup::of(offset..end_offset, aborted)));
                read.records.push(RecordHandle::Archived(extent, bytes));
                read.trim(skips_empty, end_offset);
            }
            Err(error) => *read = PartitionRead::error(read.index, error),
        }
    }

    /// Continues an [`OffsetLookup::Search`](super::OffsetLookup::Search) through the offsets below the local log.
    ///
    /// # Errors
    /// The store has failed, or this broker no longer leads the partition.
    pub fn search_archive(&mut self, now: Time, search: &mut ArchiveSearch) -> Result<SearchStep, ErrorCode> {
        self.with_archive(now, |archive, cx| search.step(&mut archive.reads, cx))
    }

    /// The exact [`epoch_end`](ReplicaView::epoch_end) of an archived epoch. `None` if the epoch is not archived, or the store fails.
    /// While it is pending, the partition's long polls are woken when it should be called again.
    pub fn archived_epoch_end(&mut self, now: Time, ix: PartitionIx, epoch: i32) -> Poll<Option<(i32, i64)>> {
        self.with_archive(now, |archive, cx| archive.epochs.find(cx, ix, epoch))
    }

    /// What reads of the archive have used.
    pub fn archive_reads(&self) -> ReadTotals {
        self.archive.reads.totals()
    }
}
