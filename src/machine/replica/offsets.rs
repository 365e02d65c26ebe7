//! Offset lookups: ListOffsets and OffsetForLeaderEpoch.

use super::{Host, Partition, ReplicaManager};
use crate::error::ErrorCode;

/// The special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The result of [`ReplicaManager::list_offset`].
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

impl<H: Host> ReplicaManager<H> {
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
        match timestamp {
            EARLIEST | EARLIEST_LOCAL => {
                let offset = self.logs.store.start_offset(partition.ix);
                let epoch = self.logs.store.epochs(partition.ix).epoch_at(offset);
                Ok(OffsetLookup::Found { offset, leader_epoch: epoch.unwrap_or(partition.leader_epoch) })
            }
            // Nothing is tiered.
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
                Ok(OffsetLookup::Found { offset: -1, leader_epoch: -1 })
            }
            _ if !self.logs.is_high_watermark_current(partition) => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            LATEST => Ok(OffsetLookup::Found { offset: limit, leader_epoch: partition.leader_epoch }),
            MAX_TIMESTAMP => Ok(OffsetLookup::Search { target: TimestampTarget::MaxTimestamp, limit }),
            0.. => Ok(OffsetLookup::Search { target: TimestampTarget::AtOrAfter(timestamp), limit }),
            _ => Err(ErrorCode::UNSUPPORTED_VERSION),
        }
    }

    /// The last epoch up to `epoch` that has records, and its end offset.
    ///
    /// The log of a single replica omits epochs without records. Clients have seen them in metadata, so such an epoch ends
    /// at the log end: any other response would make the client assume a truncation.
    pub fn epoch_end(&self, partition: &Partition, epoch: i32) -> Option<(i32, i64)> {
        let (epochs, end) = (self.logs.store.epochs(partition.ix), self.logs.store.end_offset(partition.ix));
        epochs.end_offset_for(epoch, end).or_else(|| {
            let latest = epochs.latest().map_or(epoch, |latest| latest.epoch);
            (0..=partition.leader_epoch).contains(&epoch).then_some((latest, end))
        })
    }
}
