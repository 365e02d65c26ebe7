//! Records the damage that reads have found, so that it is repaired.

use super::effect::Outbox;
use super::logs::Logs;
use super::metadata::Metadata;
use super::{Effect, FileCheck, Host, PartitionTable};
use crate::base::error::ErrorCode;
use ringlog_storage::PartitionKey;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::store::PartitionIx;

/// The part of the manager that failed reads, the scrub and repairs use.
pub struct Damage<'a, H: Host> {
    pub(super) metadata: &'a Metadata,
    pub(super) table: &'a PartitionTable,
    pub(super) logs: &'a mut Logs<H::Buffer>,
    pub(super) out: &'a mut Outbox<H>,
}

impl<H: Host> Damage<'_, H> {
    /// A read of a segment file has failed. Returns the error for the client. If the file is corrupt, another replica in
    /// the ISR takes over.
    pub fn on_read_error(
        &mut self,
        key: &PartitionKey,
        offset: i64,
        segment: &ColdRead,
        is_corrupt: bool,
    ) -> ErrorCode {
        let partition = match self.table.find(key) {
            Ok(partition) => partition,
            Err(error) => return error,
        };
        let ix = partition.ix;
        if offset < self.logs.log_start(partition) {
            // The records were deleted after the read was planned.
            return ErrorCode::OFFSET_OUT_OF_RANGE;
        }
        if is_corrupt
            && offset >= self.logs.store.start_offset(ix)
            && self.logs.store.is_read_current(ix, segment)
        {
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
        self.logs.on_corrupt(ix, offset);
        self.out.push(Effect::Reschedule);
    }

    /// A [`PeerEffect::CheckFile`](super::PeerEffect::CheckFile) has found the batch corrupt.
    pub fn on_corrupt_file(&mut self, check: &FileCheck) {
        if self.logs.is_read_current(self.table, check.ix, &check.read, check.offset) {
            self.on_corrupt_records(check.ix, check.offset);
        }
    }
}
