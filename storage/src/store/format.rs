//! Holds compaction and transactions back until the data directory has format 8, which their state needs.

use super::PartitionIx;
use crate::partition::PartitionLog;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct FormatGate {
    is_open: bool,
    waiting: BTreeSet<PartitionIx>,
}

impl FormatGate {
    /// Returns the logs that have waited.
    pub fn open(&mut self) -> BTreeSet<PartitionIx> {
        self.is_open = true;
        std::mem::take(&mut self.waiting)
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether a log may use the format now. If not, it waits.
    pub fn request(&mut self, ix: PartitionIx, log: &PartitionLog) -> bool {
        let may_use = self.is_open || log.state.compaction.is_used() || log.state.transactions.is_used();
        if !may_use {
            self.waiting.insert(ix);
        }
        may_use
    }

    /// Whether a log of another volume may be stored here now. If not, it waits.
    pub fn admit(&mut self, ix: PartitionIx, log: &PartitionLog) -> bool {
        let fits = self.is_open || !(log.state.compaction.is_used() || log.state.transactions.is_used());
        if !fits {
            self.waiting.insert(ix);
        }
        fits
    }
}
