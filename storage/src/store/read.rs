//! The methods that return one log's state, and plan its reads and searches without I/O.

use super::cache::LogId;
use super::{MoveStatus, PartitionIx, Store, TimeSearch, VolumeIx, search};
use crate::batch::BatchInfo;
use crate::checkpoint::SegmentState;
use crate::disk::mutant::{self, Mutant};
use crate::index::Place;
use crate::layout;
use crate::partition::{OpenSegment, PartitionLog, Truncation};
use crate::producer;
use crate::read_plan::{ColdRead, ReadPlan, SegmentLocation};
use crate::wal::Lsn;
use crate::wal::writer::{CommitBuffer, WalWriter};

impl<B: CommitBuffer> Store<B> {
    /// The volume that holds a log.
    #[must_use]
    pub fn volume_of(&self, ix: PartitionIx) -> VolumeIx {
        self.log(ix).directory.volume
    }

    /// The WAL that a log's LSNs belong to.
    #[must_use]
    pub fn wal_of(&self, ix: PartitionIx) -> &WalWriter<B> {
        &self.volumes[self.volume_of(ix).index()].wal
    }

    /// The progress of a log's move, if it has one.
    #[must_use]
    pub fn move_status(&self, ix: PartitionIx) -> Option<MoveStatus> {
        self.moves.status(&self.shard, ix)
    }

    /// Whether a move has paused the log. Appends [must wait](Self::must_wait) then. `roll`, `note_high_watermark`,
    /// `note_in_memory` and `settle_transactions` do nothing, `delete` cancels the move, and any other change panics.
    #[must_use]
    pub fn is_paused(&self, ix: PartitionIx) -> bool {
        self.log(ix).rejects_changes()
    }

    /// First offset that may be read.
    #[must_use]
    pub fn start_offset(&self, ix: PartitionIx) -> i64 {
        self.log(ix).state.start
    }

    /// The first offset of the segment that holds an offset.
    #[must_use]
    pub fn segment_start(&self, ix: PartitionIx, offset: i64) -> i64 {
        let log = self.log(ix);
        let sealed = log.sealed.iter().find(|segment| segment.end > offset).map(|segment| segment.base);
        let rolled = || log.rolled.iter().find(|segment| segment.end > offset).map(|segment| segment.base);
        sealed.or_else(rolled).unwrap_or(log.active.base)
    }

    /// Offset after the last record.
    #[must_use]
    pub fn end_offset(&self, ix: PartitionIx) -> i64 {
        self.log(ix).end()
    }

    /// Offset after the last record that is durable.
    #[must_use]
    pub fn durable_offset(&self, ix: PartitionIx) -> i64 {
        self.log(ix).durable_end
    }

    /// The high watermark last noted, which survives restarts. Never below the log start.
    #[must_use]
    pub fn high_watermark(&self, ix: PartitionIx) -> i64 {
        self.log(ix).state.high_watermark
    }

    /// The frame from which on records may count before they are durable, once it is itself; none where they may not.
    #[must_use]
    pub fn in_memory_since(&self, ix: PartitionIx) -> Option<Lsn> {
        self.log(ix).state.in_memory
    }

    /// Whether a crash would leave the log [unverified](crate::recovery::Recovered::unverified).
    #[must_use]
    #[inline]
    pub fn has_quorum_durability(&self, ix: PartitionIx) -> bool {
        self.log(ix).state.quorum.is_some_and(|lsn| lsn <= self.wal_of(ix).durable())
    }

    /// Bytes of the partition's segments.
    #[must_use]
    pub fn bytes(&self, ix: PartitionIx) -> u64 {
        self.log(ix).bytes()
    }

    /// The partition's leader epoch history.
    #[must_use]
    pub fn epochs(&self, ix: PartitionIx) -> &crate::epochs::Epochs {
        &self.log(ix).state.epochs
    }

    /// The partition's idempotent producers.
    #[must_use]
    pub fn producers(&self, ix: PartitionIx) -> &producer::Producers {
        &self.log(ix).state.producers
    }

    /// What an idempotent producer's batch is: next in order, a duplicate, or wrong.
    #[must_use]
    pub fn judge(&self, ix: PartitionIx, info: &BatchInfo) -> producer::Verdict {
        self.log(ix).state.check_sequence(info)
    }

    /// Whether nothing can be appended to the partition because the block to append behind cannot be read. It is so until
    /// the next start, or until the log goes on elsewhere: it was cut, or all of it deleted. Reading, retention,
    /// truncation, deletion and checkpoints go on: all of the log is in its files, and it holds no file of the WAL.
    #[must_use]
    pub fn is_offline(&self, ix: PartitionIx) -> bool {
        self.log(ix).is_offline()
    }

    /// Whether a truncation of the partition is under way.
    #[must_use]
    pub fn is_truncating(&self, ix: PartitionIx) -> bool {
        self.log(ix).truncation.is_some()
    }

    /// The frame that says where the log was cut, while the truncation is under way and that frame is logged.
    #[must_use]
    pub fn truncation_lsn(&self, ix: PartitionIx) -> Option<Lsn> {
        match self.log(ix).truncation {
            Some(Truncation::Logged(lsn, _) | Truncation::Cutting(lsn, _)) => Some(lsn),
            _ => None,
        }
    }

    /// Plans a read of whole batches from the one that holds `offset`, below `limit`, at least one batch if
    /// there is any, in at most `max_bytes` unless the first is larger.
    #[must_use]
    pub fn plan_read(&self, ix: PartitionIx, offset: i64, limit: i64, max_bytes: usize) -> ReadPlan {
        let log = self.log(ix);
        if offset < log.state.start || offset > log.end() {
            return ReadPlan::OutOfRange;
        }
        if offset >= limit {
            return ReadPlan::Empty;
        }
        // The cache may still hold the segments that compaction has replaced.
        let is_current =
            offset >= log.state.compaction.rewritten_end || mutant::on(Mutant::CacheKeptAfterCompaction);
        let cache = is_current.then_some(&self.shard.memory.cache);
        let cached = || cache?.read(LogId { ix, truncations: log.cuts }, offset, limit, max_bytes);
        match log.tail.read(offset, limit, max_bytes).or_else(cached) {
            Some(read) if read.bytes == 0 => ReadPlan::Empty,
            Some(read) => ReadPlan::Tail(read),
            None => ReadPlan::Cold(self.segment_at(ix, offset)),
        }
    }

    /// Plans a read from a file, even if the records are in memory too. Returns it with the end offset of the whole batches
    /// that the file has. `None` if the batch at `offset` is not written yet.
    #[must_use]
    pub fn plan_file_read(&self, ix: PartitionIx, offset: i64) -> Option<(ColdRead, i64)> {
        let log = self.log(ix);
        let read = (log.state.start..log.end()).contains(&offset).then(|| self.segment_at(ix, offset))?;
        let end = log.tail.first_offset_beyond(read.base, read.bytes).unwrap_or(read.end);
        (offset < end).then_some((read, end))
    }

    /// Whether a planned read is still to be trusted: the log was not cut since. What was read otherwise may be of
    /// records that are no more, or no records at all, and an error may mean no damage.
    #[must_use]
    pub fn is_read_current(&self, ix: PartitionIx, read: &ColdRead) -> bool {
        self.log(ix).cuts == read.cuts && !self.is_replaced(ix, read)
    }

    /// Whether compaction, a move or a patch has replaced the segment of a planned read. Its records are in another file then.
    #[must_use]
    pub fn is_replaced(&self, ix: PartitionIx, read: &ColdRead) -> bool {
        let log = self.log(ix);
        if read.cuts < log.directory.cuts_at_arrival {
            return true;
        }
        (log.first_segment()..log.state.compaction.rewritten_end).contains(&read.base)
            && self.segment_at(ix, read.base).location != read.location
    }

    /// The segments that may hold a record at or after `offset` with a timestamp of at least `timestamp`, as
    /// files. Records that are only in memory yet are in none of them.
    #[must_use]
    pub fn plan_reads_since(&self, ix: PartitionIx, offset: i64, timestamp: i64) -> Vec<ColdRead> {
        reads_since(self.log(ix), offset, timestamp)
    }

    /// The first offset from `offset` on whose timestamp may be at least `timestamp`, as far as is known without I/O.
    #[must_use]
    pub fn skip_older(&self, ix: PartitionIx, offset: i64, timestamp: i64) -> i64 {
        let log = self.log(ix);
        let sealed = log.sealed.iter().skip(log.sealed.partition_point(|s| s.end <= offset));
        let sealed = sealed.filter(|s| s.max_timestamp >= timestamp).map(|s| s.base);
        let open =
            log.rolled.iter().chain([&log.active]).filter(|s| s.end > offset && s.max_timestamp >= timestamp);
        let open =
            open.map(|s| if s.indexed_from == 0 { s.index.time_floor(timestamp).offset } else { s.base });
        sealed.chain(open).next().unwrap_or(log.end()).max(offset)
    }

    /// Plans the search for the first record that may be read, below `limit`, whose timestamp is at least `timestamp`.
    #[must_use]
    pub fn search(&self, ix: PartitionIx, timestamp: i64, limit: i64) -> TimeSearch {
        search::plan(self.log(ix), timestamp, limit)
    }

    /// Plans the search for the readable record below `limit` with the largest timestamp. It finds nothing if that
    /// timestamp is below `at_least`, which is one of the [guesses](Self::max_timestamp_guesses).
    #[must_use]
    pub fn search_max_timestamp(&self, ix: PartitionIx, at_least: i64, limit: i64) -> TimeSearch {
        search::plan_max_timestamp(self.log(ix), at_least, limit)
    }

    /// Lower bounds to try in turn with [`search_max_timestamp`](Self::search_max_timestamp): the higher the bound, the
    /// less is read. A segment's largest timestamp may belong to a deleted record or to one at or above `limit`, so only
    /// the last bound always succeeds. There are none if no record is readable.
    #[must_use]
    pub fn max_timestamp_guesses(&self, ix: PartitionIx, limit: i64) -> Vec<i64> {
        search::max_timestamp_guesses(self.log(ix), limit)
    }

    /// Bytes of the log from the batch that holds `offset` on: exact but for what lies between two entries of the index where
    /// the segment is open, and for the whole segment where it is not.
    #[must_use]
    pub fn bytes_from(&self, ix: PartitionIx, offset: i64) -> u64 {
        let log = self.log(ix);
        let sealed = log.sealed.iter().rev().take_while(|s| s.end > offset).map(|s| s.bytes);
        let open = log.rolled.iter().chain([&log.active]).filter(|s| s.end > offset);
        let open = open.map(|s| s.bytes - if offset > s.base { s.index.floor(offset).position } else { 0 });
        sealed.sum::<u64>() + open.sum::<u64>()
    }

    fn segment_at(&self, ix: PartitionIx, offset: i64) -> ColdRead {
        let log = self.log(ix);
        if let Some(sealed) = log.sealed.get(log.sealed.partition_point(|s| s.end <= offset)) {
            return sealed_read(log, sealed);
        }
        let open = log.rolled.iter().chain([&log.active]).find(|s| s.end > offset);
        let open = open.expect("an offset below the log's end lies in a segment");
        let start = Some(open.index.floor(offset)).filter(|at| at.position >= open.indexed_from);
        open_read(log, open, start)
    }

    /// All segments, oldest first; the last one is appended to.
    #[must_use]
    pub fn segments(&self, ix: PartitionIx) -> Vec<SegmentState> {
        let log = self.log(ix);
        let open = log.rolled.iter().chain([&log.active]).map(OpenSegment::state);
        log.sealed.iter().copied().chain(open).collect()
    }
}

/// See [`Store::plan_reads_since`].
pub(super) fn reads_since(log: &PartitionLog, offset: i64, timestamp: i64) -> Vec<ColdRead> {
    let sealed = log.sealed.iter().filter(|s| s.end > offset && s.max_timestamp >= timestamp);
    let open = log.rolled.iter().chain([&log.active]);
    let open = open.filter(|s| s.end > offset && s.max_timestamp >= timestamp);
    // The index in memory cannot tell what times lie before the part that it knows.
    let start = |s: &OpenSegment| (s.indexed_from == 0).then(|| s.index.time_floor(timestamp));
    sealed.map(|s| sealed_read(log, s)).chain(open.map(|s| open_read(log, s, start(s)))).collect()
}

fn sealed_read(partition: &PartitionLog, segment: &SegmentState) -> ColdRead {
    let id = partition.state.compaction.segment(segment.base);
    ColdRead {
        location: SegmentLocation::local(
            partition.directory.volume,
            id.log_file(&partition.key),
            id.index_file(&partition.key),
        ),
        base: segment.base,
        end: segment.end,
        bytes: segment.bytes,
        sealed: true,
        direct: false,
        unindexed: 0,
        start: None,
        cuts: partition.cuts,
        epochs: partition.state.epochs.within(segment.base..segment.end),
    }
}

fn open_read(partition: &PartitionLog, segment: &OpenSegment, start: Option<Place>) -> ColdRead {
    ColdRead {
        location: SegmentLocation::local(
            partition.directory.volume,
            layout::segment_file(&partition.key, segment.base),
            layout::index_file(&partition.key, segment.base),
        ),
        base: segment.base,
        end: segment.end,
        bytes: segment.written,
        sealed: false,
        direct: false,
        unindexed: segment.indexed_from,
        start,
        cuts: partition.cuts,
        epochs: partition.state.epochs.within(segment.base..segment.end),
    }
}

#[cfg(test)]
mod tests;
