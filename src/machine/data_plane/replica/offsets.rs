//! Offset lookups: ListOffsets and OffsetForLeaderEpoch.

use super::logs::Logs;
use super::{Host, Partition, ReplicaView};
use crate::base::error::ErrorCode;
use ringlog_storage::wal::writer::CommitBuffer;

/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The result of [`ReplicaView::list_offset`].
#[derive(Clone, Copy, Debug)]
pub enum OffsetLookup {
    /// The offset is known.
    Found {
        /// The offset, or -1.
        offset: i64,
        /// Its leader epoch, or -1.
        leader_epoch: i32,
    },
    /// The host must search the records.
    Search {
        /// The record to find.
        target: TimestampTarget,
        /// The offset to stop at.
        limit: i64,
    },
}

/// The record that a search by timestamp looks for.
#[derive(Clone, Copy, Debug)]
pub enum TimestampTarget {
    /// The first with at least this timestamp.
    AtOrAfter(i64),
    /// The first of those with the largest timestamp.
    MaxTimestamp,
}

impl<H: Host> ReplicaView<'_, H> {
    /// Looks up a timestamp, or one of Kafka's special values, in a partition that this broker leads.
    ///
    /// # Errors
    /// OFFSET_NOT_AVAILABLE while a new leader's high watermark may still be behind its predecessor's.
    pub fn list_offset(
        &self,
        partition: &Partition,
        timestamp: i64,
        read_committed: bool,
    ) -> Result<OffsetLookup, ErrorCode> {
        let limit =
            if read_committed { self.last_stable_offset(partition) } else { self.high_watermark(partition) };
        if let Some(found) = tier_offset(self.logs, partition, timestamp) {
            return Ok(found);
        }
        match timestamp {
            _ if !self.logs.is_high_watermark_current(partition) => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            LATEST => Ok(OffsetLookup::Found { offset: limit, leader_epoch: partition.leader_epoch }),
            MAX_TIMESTAMP => Ok(OffsetLookup::Search { target: TimestampTarget::MaxTimestamp, limit }),
            0.. => Ok(OffsetLookup::Search { target: TimestampTarget::AtOrAfter(timestamp), limit }),
            _ => Err(ErrorCode::UNSUPPORTED_VERSION),
        }
    }

    /// The last epoch up to `epoch` that has records, and its end offset. An archived epoch ends at the local start, which
    /// can miss an old truncation, but never invents one.
    pub fn epoch_end(&self, partition: &Partition, epoch: i32) -> Option<(i32, i64)> {
        self.logs.epoch_end(partition, epoch)
    }
}

/// Looks up the start or the end of a tier. `None` for other timestamps.
fn tier_offset<B: CommitBuffer>(
    logs: &Logs<B>,
    partition: &Partition,
    timestamp: i64,
) -> Option<OffsetLookup> {
    let (store, archive) = (&logs.store, logs.archive(partition));
    let found = |offset, leader_epoch| Some(OffsetLookup::Found { offset, leader_epoch });
    let with_epoch = |offset| {
        // The epoch of an archived offset is only in the store, and these lookups must work during an outage.
        let unknown = if offset < store.start_offset(partition.ix) { -1 } else { partition.leader_epoch };
        found(offset, store.epochs(partition.ix).epoch_at(offset).unwrap_or(unknown))
    };
    match timestamp {
        EARLIEST => with_epoch(logs.log_start(partition)),
        EARLIEST_LOCAL => with_epoch(store.start_offset(partition.ix).max(logs.log_start(partition))),
        LATEST_TIERED => match archive {
            Some(archive) if archive.log_start < archive.end => found(archive.end - 1, archive.last_epoch),
            _ => found(-1, -1),
        },
        EARLIEST_PENDING_UPLOAD => archive.map_or(found(-1, -1), |archive| with_epoch(archive.end)),
        _ => None,
    }
}
