//! What ends a wait: the offset is reached, the deadline passes, or the partition can no longer reach it.

use super::waits::{Entry, PendingAck, Waiter, WalWaiter};
use super::{Acks, CoordinatorEvent, Effect, Host, Origin, ReplicaManager, Time, Until, hangs, import};
use crate::error::ErrorCode;
use crate::partition::WalPosition;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use ringlog_storage::wal::Lsn;

/// How often an append is checked again whose timeout has passed while it is not durable on this broker.
const LOCAL_WRITE_CHECK_MS: u64 = 50;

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
        let next = self.high_watermark(self.table.get(ix).expect("a led partition is open")) + 1;
        self.wait(now, ix, (Until::HighWatermark, next), None, Waiter::Growth);
    }

    pub(crate) fn next_grown(&mut self) -> Option<PartitionIx> {
        self.out.grown.pop()
    }

    /// Completes `token` once a frame of a volume's WAL is durable. The offset in the result has no meaning.
    pub fn await_durable(&mut self, now: Time, volume: VolumeIx, lsn: Lsn, token: H::WaitToken) {
        self.waits.insert_wal(WalPosition { volume, lsn }, WalWaiter::Host(token));
        self.complete_wal_waits(now, volume);
    }

    /// A long poll: completes `token` once the high watermark is not `seen` any more, or the partition cannot be read
    /// here. It may also complete earlier. The result has no meaning; the caller reads the partition again.
    pub fn await_records(
        &mut self,
        key: &PartitionKey,
        seen: i64,
        reads_followers: bool,
        token: H::WaitToken,
    ) {
        let readable =
            self.table.find(key).ok().filter(|found| self.check_readable(found, reads_followers).is_ok());
        match readable.map(|partition| (partition.ix, self.high_watermark(partition))) {
            Some((ix, high_watermark)) if high_watermark <= seen => {
                self.waits.add_poll(ix, high_watermark, token)
            }
            _ => self.out.push(Effect::Completed(token, Ok(-1))),
        }
    }

    /// Drops those long polls of a partition that `selects` accepts.
    pub fn cancel_polls(&mut self, key: &PartitionKey, selects: impl Fn(&H::WaitToken) -> bool) {
        if let Ok(partition) = self.table.find(key) {
            self.waits.cancel_polls(partition.ix, selects);
        }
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
            self.wake_polls(ix);
        }
    }

    fn complete(&mut self, now: Time, ix: PartitionIx, waiter: Waiter<H>) {
        match waiter {
            Waiter::Append(PendingAck { origin, ack, .. }) => {
                self.out.respond(ix, origin, Ok(self.logs.with_frame(ix, ack)));
            }
            Waiter::Deletion(deletion) => self.continue_deletion(now, ix, deletion),
            Waiter::Import(written) => written.proceed(self, now, ix),
            Waiter::ImportGap => import::resume_later(self, ix),
            Waiter::Coordinator => self.out.notify_coordinator(ix, CoordinatorEvent::Committed),
            Waiter::Growth => self.out.grown.push(ix),
        }
    }

    pub(super) fn complete_wal_waits(&mut self, now: Time, volume: VolumeIx) {
        while let Some(waiter) = self.waits.pop_wal(volume, &self.logs.store) {
            match waiter {
                WalWaiter::Deletion(ix, deletion) => self.continue_deletion(now, ix, deletion),
                WalWaiter::Import(ix, written) => written.proceed(self, now, ix),
                WalWaiter::Host(token) => self.out.push(Effect::Completed(token, Ok(-1))),
            }
        }
    }

    pub fn wake_polls(&mut self, ix: PartitionIx) {
        for token in self.waits.take_polls(ix) {
            self.out.push(Effect::Completed(token, Ok(-1)));
        }
    }

    fn fail(&mut self, ix: PartitionIx, waiter: Waiter<H>, error: ErrorCode) {
        match waiter {
            // The batch was appended, and `acks=0` promises no more than that.
            Waiter::Append(PendingAck { origin, acks: Acks::None, ack, .. }) => {
                self.out.respond(ix, origin, Ok(ack))
            }
            Waiter::Append(PendingAck { origin, .. }) => self.out.respond(ix, origin, Err(error.into())),
            Waiter::Deletion(deletion) => self.out.push(Effect::Completed(deletion.token, Err(error))),
            Waiter::Import(written) => self.out.push(import::failed(written.token, error)),
            // The request is still queued, and finds the error itself.
            Waiter::ImportGap => import::resume_later(self, ix),
            // It has resigned.
            Waiter::Coordinator => {}
            Waiter::Growth => self.out.grown.push(ix),
        }
    }

    /// Fails every wait for an offset of a partition.
    pub fn fail_waits(&mut self, ix: PartitionIx, error: ErrorCode) {
        for deletion in self.waits.take_paused(ix) {
            self.fail(ix, Waiter::Deletion(deletion), error);
        }
        for until in Until::ALL {
            for entry in self.waits.take(ix, until, |_| true) {
                self.fail(ix, entry.waiter, error);
            }
        }
    }

    /// Fails the client appends that wait for followers. A coordinator keeps waiting, because it needs a definite result:
    /// its records are in the log, and will either be committed or be truncated by another leader.
    pub fn fail_unreplicated(&mut self, ix: PartitionIx, error: ErrorCode) {
        let is_client = |waiter: &Waiter<H>| {
            matches!(
                waiter,
                Waiter::Append(PendingAck { origin: Origin::Client(_) | Origin::DeadLetter(_), .. })
                    | Waiter::Import(_)
                    | Waiter::ImportGap
            )
        };
        for entry in self.waits.take(ix, Until::HighWatermark, is_client) {
            self.fail(ix, entry.waiter, error);
        }
    }

    pub(super) fn expire_waits(&mut self, now: Time) {
        for position @ (ix, until, offset) in self.waits.take_due(now.ms()) {
            // The timeout does not bound the local write: a producer would retry records that only needed the disk.
            if until == Until::HighWatermark && self.logs.store.durable_offset(ix) < offset {
                self.waits.add_deadline(now.ms() + LOCAL_WRITE_CHECK_MS, position);
                continue;
            }
            while let Some(waiter) = self.waits.pop_expired(position, now.ms()) {
                self.fail(ix, waiter, ErrorCode::REQUEST_TIMED_OUT);
            }
        }
    }

    /// Releases the request memory of appends that wait only for followers. Those may be down for long, and without a
    /// majority of the voters the ISR cannot shrink.
    pub fn release_request_memory(&mut self) {
        let store = &self.logs.store;
        hangs::release_appends(&self.host, &self.metadata.config, store, &mut self.waits, &mut self.out);
        if self.logs.replication.is_restless() {
            self.waits.release_memory(|ix| store.durable_offset(ix), &mut self.out);
        }
    }

    /// The number of requests that wait for an offset of a partition.
    pub fn waiting(&self, ix: PartitionIx, until: Until) -> usize {
        self.waits.len(ix, until)
    }

    /// The number of long polls on a partition.
    pub fn polls(&self, ix: PartitionIx) -> usize {
        self.waits.polls(ix)
    }
}
