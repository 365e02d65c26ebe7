//! Reads an active segment's partial last block back into its tail, so that an append can continue it. A log whose block
//! is unreadable is offline.

use super::PartitionIx;
use super::jobs::{Jobs, Out};
use super::logs::Logs;
use crate::disk::block_floor;
use crate::job::Work;
use crate::layout;
use crate::partition::PartitionLog;

#[derive(Default)]
pub(super) struct LastBlocks {
    loading: Vec<PartitionIx>,
    /// Logs that went offline. They may have recovered since.
    failed: Vec<PartitionIx>,
}

impl LastBlocks {
    /// Starts the read, unless it is in progress.
    pub fn load(&mut self, ix: PartitionIx, log: &PartitionLog, jobs: &mut Jobs) {
        if self.is_loading(ix) {
            return;
        }
        self.loading.push(ix);
        let (base, position) = (log.active.base, block_floor(log.active.bytes));
        let (path, len) = (layout::segment_file(&log.key, base), (log.active.bytes - position) as usize);
        jobs.start(Work::ReadBlock { path, position, len }, Out::ReadBlock { partition: ix, base });
    }

    pub fn is_loading(&self, ix: PartitionIx) -> bool {
        self.loading.contains(&ix)
    }

    pub fn on_read(&mut self, ix: PartitionIx) {
        assert!(self.is_loading(ix), "the read was started");
        self.loading.retain(|other| *other != ix);
    }

    pub fn set_offline(&mut self, ix: PartitionIx, log: &mut PartitionLog) {
        log.damage.last_block = Some((log.active.base, log.active.bytes));
        if !self.failed.contains(&ix) {
            self.failed.push(ix);
        }
    }

    pub fn offline_count(&self, logs: &Logs) -> usize {
        self.failed.iter().filter(|ix| logs.live(**ix).is_some_and(PartitionLog::is_offline)).count()
    }

    pub fn on_log_removed(&mut self, ix: PartitionIx) {
        self.failed.retain(|other| *other != ix);
    }
}
