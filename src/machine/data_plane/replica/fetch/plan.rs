//! The arguments and the result of a planned read.

use crate::base::error::ErrorCode;
use crate::data_plane::export::LogState;
use crate::data_plane::export::wire::PartitionHead;
use crate::data_plane::export::wire::ReadState;
use crate::data_plane::fetch_session::{FetchParams, PartitionResult};
use crate::data_plane::replica::{RecordHandle, resume};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::HEADER_BYTES;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{FileRecords, Reading};
use ringlog_storage::transactions::AbortedLookup;
use std::sync::Arc;

/// The most memory of the archive's cache that a response holds, so that a slow client leaves the rest to others.
const CACHED_BYTES_MAX: usize = 8 << 20;

/// What a fetch request says about its sender.
#[derive(Clone, Default)]
pub struct Consumer {
    /// Identifies the request on this broker, by shard and number. A request may be planned more than once.
    pub request: (usize, u64),
    /// Whether followers serve it. A leader may have redirected it, whatever this broker's `replica.selector.class` is.
    pub reads_followers: bool,
    /// Its rack, if this broker redirects consumers to nearer replicas (KIP-392).
    pub rack: Option<Arc<str>>,
    /// Whether it reads only up to the last stable offset, and needs the aborted ranges.
    pub read_committed: bool,
    /// Whether it is a backup, which gets the batches as they are stored, and the [state of the log](PartitionRead::exported).
    pub exports: bool,
    /// Whether its records may be [piped](RecordHandle::Piped): they go to a socket as they are, without TLS.
    pub takes_pipes: bool,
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
    pub(super) cached_bytes: usize,
    /// The response has no records yet, so the next batch is returned whatever its size.
    pub(super) is_empty: bool,
}

impl FetchBudget {
    /// The budget of an empty response.
    #[must_use]
    pub fn new(max_bytes: usize) -> FetchBudget {
        FetchBudget { bytes: max_bytes, cached_bytes: CACHED_BYTES_MAX, is_empty: true }
    }

    /// Whether a read that was planned with a larger budget fits into this one.
    pub fn admits(self, fetch: &PartitionFetch, read: &PartitionRead) -> bool {
        let max_bytes = self.max_bytes(&fetch.params);
        self.is_empty || (read.bytes <= max_bytes && read.cached_bytes() <= self.cached_bytes)
    }

    /// Takes the records out of a read that this budget does not [admit](Self::admits). Returns what is left.
    #[must_use]
    pub fn fit(self, fetch: &PartitionFetch, read: &mut PartitionRead) -> FetchBudget {
        if !self.admits(fetch, read) {
            read.leave_out();
        }
        if let Some(file) = &mut read.from_file {
            file.max_bytes = file.max_bytes.min(self.bytes);
            // Each shard has allowed that for its own first read.
            file.allows_oversized &= self.is_empty;
        }
        self.after(read)
    }

    /// The most bytes of a partition's read, unless it is the first batch of the response.
    #[inline]
    pub(super) fn max_bytes(self, params: &FetchParams) -> usize {
        usize::try_from(params.max_bytes).unwrap_or(0).min(self.bytes)
    }

    /// What is left after a partition's read.
    #[must_use]
    #[inline]
    pub fn after(self, read: &PartitionRead) -> FetchBudget {
        FetchBudget {
            bytes: self.bytes.saturating_sub(read.bytes),
            cached_bytes: self.cached_bytes.saturating_sub(read.cached_bytes()),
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
    /// Whether empty batches are left out.
    pub(crate) is_compacted: bool,
}

impl SegmentRead {
    /// The read for a consumer.
    #[must_use]
    pub fn reading(&self, consumer: &Consumer) -> Reading {
        let reading = Reading::planned(self.segment.clone(), self.offset, self.limit, self.max_bytes);
        let reading = if self.allows_oversized { reading } else { reading.within_limit() };
        // The batches of a compacted log are inspected, and some are left out.
        let reading = if consumer.takes_pipes && !self.is_compacted { reading.piped() } else { reading };
        if consumer.exports { reading } else { reading.skipping_empty() }
    }
}

/// Where the records of a read are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// In the local log.
    Local,
    /// In the archive, and not in the result yet.
    Loading,
    /// In the archive's cache.
    Cached,
}

/// The result of a [`PartitionFetch`].
pub struct PartitionRead {
    /// The partition's index in the request.
    pub index: usize,
    /// The partition's error.
    pub error: ErrorCode,
    /// The error holds only if this broker is still the leader: see `ReplicaManager::confirm_leadership`.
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
    /// The offset after them, once they are read.
    pub end_offset: i64,
    /// Where they are.
    pub tier: Tier,
    /// The records, if they must still be read.
    pub from_file: Option<SegmentRead>,
    /// The size of the records, or an upper bound before they are read.
    pub bytes: usize,
    /// The memory that they use, or will use.
    pub memory: usize,
    /// The partition has more records than fit, so waiting would not fill the response.
    pub has_more: bool,
    /// The read has found no records, and continues here: see [`ResumedReads`](crate::data_plane::replica::ResumedReads).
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
            end_offset: -1,
            tier: Tier::Local,
            from_file: None,
            bytes: 0,
            memory: 0,
            has_more: false,
            resume_offset: None,
            log: None,
        }
    }

    /// Takes the records out. The consumer gets them with its next fetch.
    pub(crate) fn leave_out(&mut self) {
        (self.records, self.from_file, self.resume_offset, self.aborted) = (Vec::new(), None, None, None);
        (self.bytes, self.memory, self.has_more) = (0, 0, true);
    }

    /// Its file has been replaced, so the same offset is planned again.
    pub fn plan_again(&mut self) {
        (self.bytes, self.memory) = (0, 0);
        self.resume_offset = self.from_file.take().map(|file| file.offset);
    }

    /// Whether its aborted ranges must still be read from files.
    #[inline]
    pub fn lacks_aborted(&self) -> bool {
        self.aborted.iter().any(|lookup| lookup.files().len() > 0)
    }

    fn cached_bytes(&self) -> usize {
        if self.tier == Tier::Cached { self.memory } else { 0 }
    }

    /// Whether it lacks archived records: see [`ReplicaManager::read_archive`](crate::data_plane::replica::ReplicaManager::read_archive).
    #[inline]
    pub fn is_loading(&self) -> bool {
        self.tier == Tier::Loading
    }

    /// The offset at which a consumer's records end.
    pub(super) fn limit(&self, consumer: &Consumer) -> i64 {
        if consumer.read_committed { self.last_stable_offset } else { self.high_watermark }
    }

    /// Takes the result of the read from a file: batches, and the offset after them.
    pub fn fill(&mut self, file: &SegmentRead, records: FileRecords, end_offset: i64) {
        (self.bytes, self.memory) = (0, 0);
        if records.bytes() > 0 {
            let records = RecordHandle::from(records);
            (self.bytes, self.memory) = (records.bytes(), records.memory());
            self.records.push(records);
            self.trim(file.is_compacted, end_offset);
            self.aborted.iter_mut().for_each(|aborted| aborted.end_at(end_offset));
        } else {
            self.aborted = None;
        }
    }

    /// Leaves out empty batches. If that leaves no records, the read continues at `end_offset`.
    pub(super) fn trim(&mut self, is_compacted: bool, end_offset: i64) {
        self.end_offset = end_offset;
        if is_compacted {
            self.records = resume::trim(&self.records);
            self.bytes = self.records.iter().map(|handle| handle.as_bytes().len()).sum();
        }
        self.resume_offset = (self.bytes == HEADER_BYTES).then_some(end_offset);
    }

    /// Whether a long poll with this result responds now, whatever its size.
    #[inline]
    pub fn is_urgent(&self) -> bool {
        self.has_more
            || self.error.is_error()
            || self.diverging_epoch.is_some()
            || self.preferred_replica.is_some()
    }

    /// Whether a long poll with these results responds now.
    #[must_use]
    #[inline]
    pub fn satisfies(reads: &[PartitionRead], min_bytes: usize) -> bool {
        let min_bytes =
            if min_bytes == 0 && reads.iter().any(PartitionRead::is_loading) { 1 } else { min_bytes };
        reads.iter().map(|read| read.bytes).sum::<usize>() >= min_bytes
            || reads.iter().any(PartitionRead::is_urgent)
    }

    /// The result of a backup's finished read.
    pub fn exported(&self) -> PartitionHead {
        match (&self.log, self.error) {
            (Some(log), _) => {
                let ranges = self.aborted.iter().flat_map(|lookup| lookup.loaded());
                let aborted = (self.tier == Tier::Cached)
                    .then(|| ranges.map(|it| (it.producer_id, it.first_offset..it.marker_offset)).collect());
                Ok((ReadState { log: **log, aborted }, self.bytes))
            }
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
