//! Continues the requests whose offset is reached. `pending` fails the others.

use super::waits::{Entry, PendingAck, Waiter, WalWaiter};
use super::{CoordinatorEvent, Effect, Host, ReplicaManager, Until};
use crate::base::time::Time;
use ringlog_storage::store::{PartitionIx, VolumeIx};

impl<H: Host> ReplicaManager<H> {
    /// Continues `waiter` once a led partition has reached an offset, which may be at once.
    pub(super) fn wait(
        &mut self,
        now: Time,
        ix: PartitionIx,
        (until, offset): (Until, i64),
        deadline_ms: Option<u64>,
        waiter: Waiter<H>,
    ) {
        let partition = self.table.leader(ix).expect("only a leader waits for offsets");
        if self.logs.offset(partition, until) >= offset {
            return self.complete(now, ix, waiter);
        }
        self.waits.insert(ix, until, Entry { offset, deadline_ms, waiter });
        if deadline_ms.is_some_and(|deadline_ms| self.waits.add_deadline(deadline_ms, (ix, until, offset))) {
            self.out.push(Effect::Reschedule);
        }
    }

    /// A coordinator has replayed a led partition. Sends [`CoordinatorEvent::Committed`] once the high watermark has reached
    /// `offset`.
    pub fn await_committed(&mut self, now: Time, ix: PartitionIx, offset: i64) {
        let partition = self.table.get_mut(ix).expect("a led partition is open");
        assert!(partition.has_coordinator(), "only a coordinator's partition is replayed");
        partition.is_loading = false;
        self.wait(now, ix, (Until::HighWatermark, offset), None, Waiter::Coordinator);
    }

    /// A coordinator replays a led partition again.
    pub(crate) fn begin_reload(&mut self, ix: PartitionIx) {
        self.table.get_mut(ix).expect("a led partition is open").is_loading = true;
    }

    /// Reports a led partition to [`next_grown`](Self::next_grown) once its high watermark has moved or its leadership has
    /// ended.
    pub(crate) fn await_growth(&mut self, now: Time, ix: PartitionIx) {
        let next = self.view().high_watermark(self.table.get(ix).expect("a led partition is open")) + 1;
        self.wait(now, ix, (Until::HighWatermark, next), None, Waiter::Growth);
    }

    pub(crate) fn next_grown(&mut self) -> Option<PartitionIx> {
        self.out.grown.pop()
    }

    /// An offset of a partition may have moved: completes the waits that it has passed.
    pub fn complete_waits(&mut self, now: Time, ix: PartitionIx) {
        let offset = |manager: &Self, until| Some(manager.logs.offset(manager.table.get(ix)?, until));
        if let Some(partition) = self.table.get(ix) {
            self.logs.settle_transactions(partition);
        }
        for until in Until::ALL {
            if self.waits.len(ix, until) > 0
                && let Some(reached) = offset(self, until)
            {
                while let Some(waiter) = self.waits.pop_reached(ix, until, reached) {
                    self.complete(now, ix, waiter);
                }
            }
        }
        if self.waits.polled_offset(ix).is_some_and(|seen| offset(self, Until::HighWatermark) != Some(seen)) {
            self.pending().wake_polls(ix);
        }
    }

    fn complete(&mut self, now: Time, ix: PartitionIx, waiter: Waiter<H>) {
        match waiter {
            Waiter::Append(PendingAck { origin, ack, confirms_leadership: true, .. }) => {
                self.proposals.confirm_result(now, (ix, origin), Ok(ack), &self.table, &mut self.out);
            }
            Waiter::Append(PendingAck { origin, ack, .. }) => {
                self.out.respond(ix, origin, Ok(self.logs.with_frame(ix, ack)));
            }
            Waiter::Deletion(deletion) => self.continue_deletion(now, ix, deletion),
            Waiter::Import(written) => written.proceed(self, now, ix),
            Waiter::ImportGap => self.queues.imports.resume_later(ix, &mut self.out),
            Waiter::Coordinator => self.out.notify_coordinator(ix, CoordinatorEvent::Committed),
            Waiter::Growth => self.out.grown.push(ix),
        }
    }

    pub(super) fn complete_wal_waits(&mut self, now: Time, volume: VolumeIx) {
        while let Some(waiter) = self.waits.pop_wal(volume, &self.logs.store) {
            match waiter {
                WalWaiter::Deletion(ix, deletion) => self.continue_deletion(now, ix, deletion),
                WalWaiter::Import(ix, written) => written.proceed(self, now, ix),
            }
        }
    }
}
