//! Plans a consumer's read of one partition. Records in memory are returned at once; those in files are only located, so
//! that the host can reserve memory before it reads them.

use super::{Effect, Host, Partition, RecordHandle, ReplicaManager, export, resume};
use crate::error::ErrorCode;
use crate::export::LogState;
use crate::export::wire::PartitionHead;
use crate::fetch_session::{FetchParams, PartitionResult};
use crate::metadata::BrokerState;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::HEADER_BYTES;
use ringlog_storage::read_plan::{ColdRead, ReadPlan};
use ringlog_storage::reader::{ColdRecords, Reading};
use ringlog_storage::store::PartitionIx;
use ringlog_storage::transactions::AbortedLookup;
use std::sync::Arc;

/// The most bytes that a response takes from files while the disk writes commits. The response holds that memory
/// until its last read is done, and tail consumers need memory too. A client 100 ms away still gets 40 MB/s.
const DIRECT_BYTES_MAX: usize = 4 << 20;

/// What a fetch request says about its sender.
#[derive(Clone, Default)]
pub struct Consumer {
    /// Identifies the request on this broker, by shard and number. A request may be planned more than once.
    pub request: (usize, u64),
    /// Whether followers serve it. A leader may have redirected it, whatever this broker's `replica.selector.class` is.
    pub reads_followers: bool,
    /// Its rack, if this broker redirects consumers to nearer replicas (KIP-392).
    pub rack: Option<Arc<str>>,
    /// Whether sealed segments are copied into memory instead of mapped, because the response is encrypted.
    pub copies_records: bool,
    /// Whether it reads only up to the last stable offset, and needs the aborted ranges.
    pub read_committed: bool,
    /// Whether it is a backup, which gets the batches as they are stored, and the [state of the log](PartitionRead::exported).
    pub exports: bool,
}

/// One partition of a fetch request.
#[derive(Clone, Copy)]
pub struct PartitionFetch {
    /// Its index in the request.
    pub index: usize,
    /// The partition.
    pub key: PartitionKey,
    /// Offset, size limit and epochs.
    pub params: FetchParams,
}

/// How many more bytes a response may hold.
#[derive(Clone, Copy)]
pub struct FetchBudget {
    bytes: usize,
    direct_bytes: usize,
    /// The response has no records yet, so the next batch is returned whatever its size.
    is_empty: bool,
}

impl FetchBudget {
    /// The budget of an empty response.
    #[must_use]
    pub fn new(max_bytes: usize) -> FetchBudget {
        FetchBudget { bytes: max_bytes, direct_bytes: DIRECT_BYTES_MAX, is_empty: true }
    }

    /// Whether a read that was planned with a larger budget fits into this one.
    pub fn admits(self, fetch: &PartitionFetch, read: &PartitionRead) -> bool {
        let max_bytes = usize::try_from(fetch.params.max_bytes).unwrap_or(0).min(self.bytes);
        self.is_empty || (read.bytes <= max_bytes && read.direct_bytes() <= self.direct_bytes)
    }

    /// Takes the records out of a read that this budget does not [admit](Self::admits). Returns what is left.
    #[must_use]
    pub fn fit(self, fetch: &PartitionFetch, read: &mut PartitionRead) -> FetchBudget {
        if !self.admits(fetch, read) {
            (read.records, read.from_file, read.resume_offset, read.aborted) = (Vec::new(), None, None, None);
            (read.bytes, read.memory, read.has_more) = (0, 0, true);
        }
        if let Some(file) = &mut read.from_file {
            file.max_bytes = file.max_bytes.min(self.bytes);
            // Each shard has allowed that for its own first read.
            file.allows_oversized &= self.is_empty;
        }
        self.after(read)
    }

    /// What is left after a partition's read.
    #[must_use]
    pub fn after(self, read: &PartitionRead) -> FetchBudget {
        FetchBudget {
            bytes: self.bytes.saturating_sub(read.bytes),
            direct_bytes: self.direct_bytes.saturating_sub(read.direct_bytes()),
            is_empty: self.is_empty && read.bytes == 0,
        }
    }
}

/// Records that must still be read from a segment file. Any shard may read them.
pub struct SegmentRead {
    /// The partition.
    pub key: PartitionKey,
    /// The segment.
    pub segment: ColdRead,
    /// The first offset to read.
    pub offset: i64,
    /// The offset to stop at.
    pub limit: i64,
    /// The most bytes to return.
    pub max_bytes: usize,
    /// Whether a first batch above `max_bytes` is returned.
    pub allows_oversized: bool,
    /// Empty batches are left out. The records are copied, because nothing may search a mapping for them.
    pub(crate) is_compacted: bool,
}

impl SegmentRead {
    /// The read for a consumer.
    #[must_use]
    pub fn reading(&self, consumer: &Consumer) -> Reading {
        let reading = Reading::planned(self.segment.clone(), self.offset, self.limit, self.max_bytes)
            .copied(consumer.copies_records || self.is_compacted);
        if consumer.exports { reading } else { reading.skipping_empty() }
    }
}

/// The result of a [`PartitionFetch`].
pub struct PartitionRead {
    /// The partition's index in the request.
    pub index: usize,
    /// The partition's error.
    pub error: ErrorCode,
    /// The error holds only if this broker is still the leader: see [`ReplicaManager::confirm_leadership`].
    pub needs_confirmation: bool,
    /// The high watermark, or -1.
    pub high_watermark: i64,
    /// The last stable offset, or -1.
    pub last_stable_offset: i64,
    /// For `read_committed`: the aborted ranges among the records, if there may be any. The host loads their files last.
    pub aborted: Option<Box<AbortedLookup>>,
    /// The log start offset, or -1.
    pub log_start_offset: i64,
    /// The last epoch that the consumer shares with this log, and its end offset (KIP-595).
    pub diverging_epoch: Option<(i32, i64)>,
    /// The replica to read from instead.
    pub preferred_replica: Option<i32>,
    /// The records.
    pub records: Vec<RecordHandle>,
    /// The records, if they must still be read.
    pub from_file: Option<SegmentRead>,
    /// The size of the records, or an upper bound before they are read.
    pub bytes: usize,
    /// The memory that they use, or will use.
    pub memory: usize,
    /// The partition has more records than fit, so waiting would not fill the response.
    pub has_more: bool,
    /// The read has found no records, and continues here: see [`ResumedReads`](super::ResumedReads).
    pub resume_offset: Option<i64>,
    /// For a backup: the log when the read was planned. A later purge offset would not hold for these records.
    pub log: Option<Box<LogState>>,
}

impl PartitionRead {
    /// A result without records or offsets.
    #[must_use]
    pub fn error(index: usize, error: ErrorCode) -> PartitionRead {
        PartitionRead {
            index,
            error,
            needs_confirmation: false,
            high_watermark: -1,
            last_stable_offset: -1,
            aborted: None,
            log_start_offset: -1,
            diverging_epoch: None,
            preferred_replica: None,
            records: Vec::new(),
            from_file: None,
            bytes: 0,
            memory: 0,
            has_more: false,
            resume_offset: None,
            log: None,
        }
    }

    /// The bytes that it will read from a busy disk.
    fn direct_bytes(&self) -> usize {
        self.from_file.as_ref().filter(|file| file.segment.direct).map_or(0, |_| self.bytes)
    }

    /// Takes the result of the read from a file: batches, and the offset after them.
    pub fn fill(&mut self, file: &SegmentRead, records: ColdRecords, end_offset: i64) {
        (self.bytes, self.memory) = (0, 0);
        if records.len() <= file.max_bytes || file.allows_oversized {
            (self.bytes, self.memory) = (records.len(), records.memory());
            self.records.push(RecordHandle::Cold(records));
            self.trim(file.is_compacted, end_offset);
            self.aborted.iter_mut().for_each(|aborted| aborted.end_at(end_offset));
        } else {
            self.aborted = None;
        }
    }

    /// Leaves out empty batches. If that leaves no records, the read continues at `end_offset`.
    fn trim(&mut self, is_compacted: bool, end_offset: i64) {
        if is_compacted {
            self.records = resume::trim(&self.records);
            self.bytes = self.records.iter().map(|handle| handle.as_bytes().len()).sum();
        }
        self.resume_offset = (self.bytes == HEADER_BYTES).then_some(end_offset);
    }

    /// Whether a long poll with these results responds now.
    #[must_use]
    pub fn satisfies(reads: &[PartitionRead], min_bytes: usize) -> bool {
        let is_urgent = |read: &PartitionRead| {
            read.has_more
                || read.error.is_error()
                || read.diverging_epoch.is_some()
                || read.preferred_replica.is_some()
        };
        reads.iter().map(|read| read.bytes).sum::<usize>() >= min_bytes || reads.iter().any(is_urgent)
    }

    /// The result of a backup's finished read.
    pub fn exported(&self) -> PartitionHead {
        match (&self.log, self.error) {
            (Some(log), _) => Ok((**log, self.bytes)),
            // The records were deleted after the read was planned. A retry returns the new log start.
            (None, ErrorCode::OFFSET_OUT_OF_RANGE) => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            (None, error) => Err(error),
        }
    }

    /// What the fetch session needs to know.
    #[must_use]
    pub fn for_session(&self) -> PartitionResult {
        PartitionResult {
            has_data: self.bytes > 0,
            error: self.error,
            high_watermark: self.high_watermark,
            log_start_offset: self.log_start_offset,
            has_preferred_replica: self.preferred_replica.is_some(),
            has_diverging_epoch: self.diverging_epoch.is_some(),
        }
    }
}

impl<H: Host> ReplicaManager<H> {
    /// Plans the read of a partition, up to its high watermark or its last stable offset. `is_disk_busy` says
    /// whether commits are being written.
    pub fn read(
        &self,
        fetch: &PartitionFetch,
        consumer: &Consumer,
        budget: FetchBudget,
        is_disk_busy: impl FnOnce() -> bool,
    ) -> PartitionRead {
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
            (store.start_offset(partition.ix), self.high_watermark(partition));
        let last_stable_offset = store.last_stable_offset(partition.ix, high_watermark);
        let empty = PartitionRead {
            high_watermark,
            last_stable_offset,
            log_start_offset,
            ..PartitionRead::error(index, ErrorCode::NONE)
        };
        if consumer.exports {
            let log = export::log_state(self, partition, &params);
            let empty = PartitionRead { log: Some(Box::new(log)), ..empty };
            if log.is_diverged || offset < log_start_offset {
                return empty;
            }
            return self.read_records(partition, (&params, consumer), budget, is_disk_busy, empty);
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
        self.read_records(partition, (&params, consumer), budget, is_disk_busy, empty)
    }

    /// Adds the records to a result that has the partition's offsets.
    fn read_records(
        &self,
        partition: &Partition,
        (params, consumer): (&FetchParams, &Consumer),
        budget: FetchBudget,
        is_disk_busy: impl FnOnce() -> bool,
        empty: PartitionRead,
    ) -> PartitionRead {
        let (store, key, offset) = (&self.logs.store, partition.key, params.fetch_offset);
        let limit = if consumer.read_committed { empty.last_stable_offset } else { empty.high_watermark };
        assert!(limit <= empty.high_watermark, "consumers read only committed records");
        let aborted = |end| {
            consumer
                .read_committed
                .then(|| store.aborted(partition.ix, offset..end))
                .filter(|found| !found.is_empty())
                .map(Box::new)
        };
        let mut max_bytes = usize::try_from(params.max_bytes).unwrap_or(0).min(budget.bytes);
        let mut plan = store.plan_read(partition.ix, offset, limit, max_bytes);
        if let ReadPlan::Cold(segment) = &mut plan
            && is_disk_busy()
        {
            segment.direct = true;
            max_bytes = max_bytes.min(budget.direct_bytes);
        }
        let is_compacted = !consumer.exports
            && (partition.compaction.is_some() || store.compaction_state(partition.ix).is_used());
        match plan {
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
            ReadPlan::Cold(segment) if max_bytes > 0 || budget.is_empty => {
                let bytes = max_bytes.max(1).min(usize::try_from(segment.bytes).unwrap_or(usize::MAX));
                // A read ends with its segment.
                let has_more = segment.end < limit || segment.bytes > bytes as u64;
                let aborted = aborted(segment.end.min(limit));
                let is_copied = segment.is_cached() && (consumer.copies_records || is_compacted);
                let memory =
                    if is_copied { Reading::memory_for_copy(bytes) } else { segment.memory_for(max_bytes) };
                let allows_oversized = budget.is_empty;
                let file =
                    SegmentRead { key, segment, offset, limit, max_bytes, allows_oversized, is_compacted };
                PartitionRead { bytes, memory, has_more, from_file: Some(file), aborted, ..empty }
            }
            ReadPlan::Tail(_) | ReadPlan::Cold(_) => PartitionRead { has_more: true, ..empty },
        }
    }

    /// Whether compaction has replaced the segment of a read. If that read has failed, it is planned again.
    pub fn is_replaced(&self, key: &PartitionKey, segment: &ColdRead) -> bool {
        self.table.find(key).is_ok_and(|partition| self.logs.store.is_replaced(partition.ix, segment))
    }

    /// A read of a segment file has failed. Returns the error for the client. If the file is corrupt, another replica in
    /// the ISR takes over.
    pub fn on_read_error(
        &mut self,
        key: &PartitionKey,
        offset: i64,
        segment: &ColdRead,
        is_corrupt: bool,
    ) -> ErrorCode {
        let Ok(partition) = self.table.find(key) else { return ErrorCode::UNKNOWN_TOPIC_OR_PARTITION };
        let ix = partition.ix;
        if offset < self.logs.store.start_offset(ix) {
            // The records were deleted after the read was planned.
            return ErrorCode::OFFSET_OUT_OF_RANGE;
        }
        if is_corrupt && self.logs.store.is_read_current(ix, segment) {
            self.on_corrupt_records(ix, offset);
        }
        ErrorCode::KAFKA_STORAGE_ERROR
    }

    /// A file of aborted ranges could not be read for a fetch from `offset`. Returns whether the log still needs the file:
    /// retention or compaction may have removed it since the plan.
    pub fn on_aborted_file_error(
        &mut self,
        key: &PartitionKey,
        offset: i64,
        file: &str,
        is_corrupt: bool,
    ) -> bool {
        let Ok(ix) = self.table.find(key).map(|partition| partition.ix) else { return false };
        let offset = offset.max(self.logs.store.start_offset(ix));
        let is_needed = self.logs.store.aborted(ix, offset..i64::MAX).files().any(|path| path == file);
        if is_needed && is_corrupt {
            self.on_corrupt_records(ix, offset);
        }
        is_needed
    }

    /// A partition cannot be read from `offset` on. If it has other replicas, this broker copies it from them again.
    pub fn on_corrupt_records(&mut self, ix: PartitionIx, offset: i64) {
        self.logs.replication.note_lost(ix, offset, &mut self.logs.actions);
        self.out.push(Effect::Reschedule);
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
        // A follower would only send the consumer back for deleted records.
        let is_deleted = offset < self.logs.store.start_offset(partition.ix);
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
