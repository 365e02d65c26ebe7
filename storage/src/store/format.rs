//! Holds compaction and transactions back until the data directory has format 8, which their state needs.

use super::{Event, PartitionIx, Store};
use crate::batch::BatchInfo;
use crate::wal::writer::CommitBuffer;
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct FormatGate {
    is_open: bool,
    waiting: BTreeSet<PartitionIx>,
}

#[doc(hidden)]
impl<B: CommitBuffer> Store<B> {
    /// The data directory has format 8. The logs that have waited get [`Event::BlockLoaded`], on which appends are retried.
    pub fn enable_format_8(&mut self) {
        self.format.is_open = true;
        self.events.extend(std::mem::take(&mut self.format.waiting).into_iter().map(Event::BlockLoaded));
    }

    /// Whether a log waits for [`enable_format_8`](Self::enable_format_8).
    #[must_use]
    pub fn wants_format_8(&self) -> bool {
        !self.format.waiting.is_empty()
    }

    /// Whether a log may use format 8 now. If not, the store [wants](Self::wants_format_8) it.
    pub fn request_format_8(&mut self, ix: PartitionIx) -> bool {
        let may_use =
            self.format.is_open || self.compaction_state(ix).is_used() || self.transactions(ix).is_used();
        if !may_use {
            self.format.waiting.insert(ix);
        }
        may_use
    }

    /// Whether the append of a batch must wait for the format.
    pub fn must_wait_for_format(&mut self, ix: PartitionIx, info: &BatchInfo) -> bool {
        (info.is_emptied() || (info.is_transactional() && !info.is_control())) && !self.request_format_8(ix)
    }
}
