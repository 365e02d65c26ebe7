//! The store's side of [transactions](crate::transactions).

use super::jobs::Out;
use super::{PartitionIx, Store};
use crate::job::Work;
use crate::transactions::{AbortedLookup, Transactions};
use crate::wal::writer::CommitBuffer;
use std::ops::Range;

/// A log keeps about this many aborted ranges in memory and in its checkpoints, at 24 bytes each.
pub(super) const ABORTED_RANGES_PER_FILE: usize = 2_048;

impl<B: CommitBuffer> Store<B> {
    /// Lets the simulator use smaller files of aborted ranges.
    pub fn set_aborted_ranges_per_file(&mut self, count: usize) {
        self.aborted_ranges_per_file = count;
    }

    /// A log's transactions.
    #[must_use]
    pub fn transactions(&self, ix: PartitionIx) -> &Transactions {
        &self.log(ix).state.transactions
    }

    /// The offset below which every transaction has a committed marker. Retention moves it too, as in Kafka.
    #[must_use]
    pub fn last_stable_offset(&self, ix: PartitionIx, high_watermark: i64) -> i64 {
        let first = self.transactions(ix).first_undecided(high_watermark);
        first.map_or(high_watermark, |first| first.max(self.start_offset(ix)).min(high_watermark))
    }

    /// The end of the records that count as written with `ringlog.durability=async`. A transaction always needs the disk.
    #[must_use]
    pub fn async_end_offset(&self, ix: PartitionIx) -> i64 {
        let log = self.log(ix);
        log.state
            .transactions
            .first_undecided(log.durable_end)
            .map_or(log.end(), |first| first.max(log.durable_end))
    }

    /// The aborted ranges that a `read_committed` consumer of these offsets needs.
    #[must_use]
    pub fn aborted(&self, ix: PartitionIx, offsets: Range<i64>) -> AbortedLookup {
        let log = self.log(ix);
        // Compaction may have removed an earlier marker. Its range would then hide the producer's later transactions.
        let start = offsets.start.max(log.state.compaction.clean_offset);
        let mut lookup = log.state.transactions.aborted.lookup(&log.key, start..offsets.end);
        lookup.volume = log.directory.volume;
        lookup
    }

    /// The log can be truncated only at or above this offset, or fully.
    #[must_use]
    pub fn truncation_floor(&self, ix: PartitionIx) -> i64 {
        self.compaction_state(ix).truncation_floor().max(self.transactions(ix).truncation_floor())
    }

    /// Settles the transactions whose markers are committed, and moves aborted ranges to a file if there are enough.
    pub fn settle_transactions(&mut self, ix: PartitionIx, high_watermark: i64) {
        let count = self.aborted_ranges_per_file;
        let (volume, log) = self.volume_and_log(ix);
        if log.truncation.is_some() || log.directory.is_paused {
            return;
        }
        let transactions = &mut log.state.transactions;
        transactions.settle(high_watermark);
        if log.directory.is_durable
            && !log.flushing
            && !volume.jobs.is_disk_full()
            && let Some((file, bytes)) =
                transactions.aborted.next_file(count, transactions.truncation_floor())
        {
            log.flushing = true;
            let path = file.path(&log.key);
            volume.jobs.start(Work::WriteAborted { path, bytes }, Out::WriteAborted(ix, file));
        }
    }
}
