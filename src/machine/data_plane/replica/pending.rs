//! Long polls, and the failure of requests that wait or are queued. None of this changes a log.

use super::effect::Outbox;
use super::queue::AppendQueues;
use super::waits::{PendingAck, Waiter, Waits};
use super::{Acks, Effect, Host, Origin, ReplicaView, Until, hangs, import};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;

/// How often an append is checked again whose timeout has passed while it is not durable on this broker.
const LOCAL_WRITE_CHECK_MS: u64 = 50;

/// The requests of a shard that have no response yet.
pub struct PendingRequests<'a, H: Host> {
    pub(super) view: ReplicaView<'a, H>,
    pub(super) queues: &'a mut AppendQueues<H>,
    pub(super) waits: &'a mut Waits<H>,
    pub(super) out: &'a mut Outbox<H>,
}

/// How many requests of a partition have no response yet.
pub struct PendingCounts {
    pub queued: usize,
    /// Those that wait for an offset, indexed by [`Until`].
    pub waiting: [usize; 3],
    pub polls: usize,
}

impl<H: Host> PendingRequests<'_, H> {
    /// A long poll: completes `token` once the high watermark is not `seen` any more, or the partition cannot be read
    /// here. It may also complete earlier. The result has no meaning; the caller reads the partition again.
    pub fn await_records(
        &mut self,
        key: &PartitionKey,
        seen: i64,
        reads_followers: bool,
        token: H::WaitToken,
    ) {
        let readable = self
            .view
            .table
            .find(key)
            .ok()
            .filter(|found| self.view.check_readable(found, reads_followers).is_ok());
        match readable.map(|partition| (partition.ix, self.view.high_watermark(partition))) {
            Some((ix, high_watermark)) if high_watermark <= seen => {
                self.waits.add_poll(ix, high_watermark, token)
            }
            _ => self.out.push(Effect::Completed(token, Ok(-1))),
        }
    }

    /// Drops those long polls of a partition that `selects` accepts.
    pub fn cancel_polls(&mut self, key: &PartitionKey, selects: impl Fn(&H::WaitToken) -> bool) {
        if let Ok(partition) = self.view.table.find(key) {
            self.waits.cancel_polls(partition.ix, selects);
        }
    }

    pub fn wake_polls(&mut self, ix: PartitionIx) {
        for token in self.waits.take_polls(ix) {
            self.out.push(Effect::Completed(token, Ok(-1)));
        }
    }

    /// Wakes the long polls and share partitions that may wait for archived records.
    pub(super) fn wake_readers(&mut self, ix: PartitionIx) {
        self.wake_polls(ix);
        if !self.waits.take(ix, Until::HighWatermark, |waiter| matches!(waiter, Waiter::Growth)).is_empty() {
            self.out.grown.push(ix);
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
            Waiter::ImportGap => self.queues.imports.resume_later(ix, self.out),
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
            if until == Until::HighWatermark && self.view.logs.store.durable_offset(ix) < offset {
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
        let store = &self.view.logs.store;
        hangs::release_appends(self.view.host, store, self.waits, self.out);
        if self.view.logs.replication.is_restless() {
            self.waits.release_memory(|ix| store.durable_offset(ix), self.out);
        }
    }
}
