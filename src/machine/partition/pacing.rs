//! Keeps a shard's copies to the broker's [copy rate](super::copy_rate), plus 1.5 times the ingest of the copied partitions.
//!
//! A *copy* is the backlog of a replica that is out of sync. Each side paces it by its own producers' latency:
//!
//! - A leader sends copies in turn while it has credit, and after all other records of their connection.
//! - A follower appends them at once, but acknowledges them only as credit arrives. That closes the leader's window.
//!
//! Partitions under min ISR are never paced. Nor is a replica that has nearly caught up: the high watermark may wait for it.

use super::action::Actions;
use super::copy_rate::{INTERVAL_MS, Latencies, Usage};
use super::following::Following;
use super::link::Link;
use super::quota::Quotas;
use super::replication::{Place, Replication};
use super::source::Slot;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::Lsn;
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::VecDeque;

/// The time between two refills while copies wait for credit.
const REFILL_MS: u64 = 5;
/// Unused credit is kept for this long. More would be spent in a burst.
const BURST_MS: u64 = 25;
/// The most bytes of a paced copy that are sent at once. Producers' records wait for one piece at the follower's disk.
/// A piece must be large enough for a direct write: smaller ones are written twice, and make the follower's WAL grow.
const PIECE_BYTES: usize = 512 << 10;
/// Copies leave this part of a connection's window to its other partitions.
const RESERVED_PART: u64 = 4;
/// Bounds the ingest of one interval, which a follower estimates from offsets that its leader sends.
const INGEST_BYTES_MAX: u64 = 1 << 36;

/// The token bucket of one direction.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    /// None without a limit. Negative when overdrawn, because batches are never split.
    credit: Option<i64>,
    /// Bytes produced to the copied partitions since the last report...
    ingest_bytes: u64,
    /// ... and their moving average, in bytes a second.
    ingest_per_s: u64,
    copied_bytes: u64,
    was_limited: bool,
}

impl Allowance {
    pub fn note_ingest(&mut self, bytes: u64) {
        self.ingest_bytes = self.ingest_bytes.saturating_add(bytes).min(INGEST_BYTES_MAX);
    }

    pub fn charge(&mut self, bytes: u64) {
        self.copied_bytes += bytes;
        self.credit = self.credit.map(|credit| credit.saturating_sub_unsigned(bytes));
    }

    /// Pays for as much of `wanted` as one of so many equal shares of the credit covers. Returns the rest.
    pub fn pay(&mut self, wanted: u64, shares: u64) -> u64 {
        let paid = self.credit.map_or(wanted, |credit| wanted.min(credit.max(0).unsigned_abs() / shares));
        self.charge(paid);
        self.was_limited |= paid < wanted;
        wanted - paid
    }

    fn refill(&mut self, rate: Option<u64>, elapsed_ms: u64) {
        self.credit = rate.map(|rate| {
            let bytes = |ms: u64| ((rate + self.ingest_per_s * 3 / 2) * ms / 1_000).cast_signed();
            (self.credit.unwrap_or(0) + bytes(elapsed_ms.min(BURST_MS))).min(bytes(BURST_MS))
        });
    }

    fn report(&mut self, elapsed_ms: u64, usage: &mut Usage) {
        let ingest_per_s = std::mem::take(&mut self.ingest_bytes) * 1_000 / elapsed_ms;
        self.ingest_per_s = (3 * self.ingest_per_s + ingest_per_s) / 4;
        usage.copied_bytes += std::mem::take(&mut self.copied_bytes);
        usage.was_limited |= std::mem::take(&mut self.was_limited);
    }
}

/// The pacing state of a shard.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// This shard's part of the copy rate, in bytes a second; none for no limit.
    rate: Option<u64>,
    pub sent: Allowance,
    pub received: Allowance,
    /// The followers' connections that have copies queued, in turn.
    turns: VecDeque<u64>,
    latencies: Latencies,
    /// The WAL frames that in-sync followers have appended and that are not durable, with the time of each append.
    unwritten: VecDeque<(Lsn, u64)>,
    refilled_ms: u64,
    reported_ms: u64,
    /// These describe the last report.
    was_copying: bool,
    was_limited: bool,
    copied_bytes_total: u64,
}

impl Pacing {
    /// The most bytes to send of a copy at once.
    pub fn piece_bytes(&self) -> usize {
        if self.rate.is_some() { PIECE_BYTES } else { usize::MAX }
    }

    /// A replica out of sync has appended a batch of so many bytes, and its log now ends at `end`.
    pub fn note_received(
        &self,
        following: &Following,
        link: &mut Link,
        (bytes, end): (u64, i64),
        window: u64,
    ) {
        let lacking_bytes = following.lacks(end).saturating_mul(following.offset_bytes);
        // The leader's high watermark may wait for a follower that is under a second behind.
        let is_far_behind = lacking_bytes > window + self.received.ingest_per_s;
        if following.is_urgent {
            // It needs the whole window.
            link.unpaid = 0;
        } else if is_far_behind {
            link.unpaid += bytes;
        }
    }
}

impl Replication {
    /// A producer's batch was acknowledged after this time.
    #[inline]
    pub(crate) fn note_latency(&mut self, ns: u64) {
        self.pacing.latencies.record(ns / 1_000);
    }

    /// An in-sync follower has appended this frame. Producers wait for that write too.
    pub(crate) fn note_follower_write(&mut self, now_ns: u64, lsn: Lsn) {
        self.pacing.unwritten.push_back((lsn, now_ns));
    }

    /// The WAL is durable up to this frame.
    #[inline]
    pub(crate) fn note_commit(&mut self, now_ns: u64, durable: Lsn) {
        while let Some((_, began_ns)) = self.pacing.unwritten.pop_front_if(|(lsn, _)| *lsn <= durable) {
            self.note_latency(now_ns.saturating_sub(began_ns));
        }
    }

    /// A led partition has grown by so many bytes.
    pub(crate) fn note_ingest(&mut self, ix: PartitionIx, bytes: u64) {
        if !self.pacing.was_copying {
            return;
        }
        let Some(Place::Leading(led)) = self.replicas.get(&ix).map(|replica| &replica.place) else { return };
        let copies = led.followers.iter().filter(|(number, slot)| {
            let source = &self.sources[number];
            self.is_copy(source.node, &source.slots[slot])
        });
        let bytes = bytes * copies.count() as u64;
        self.pacing.sent.note_ingest(bytes);
    }

    /// Sets whether a followed partition is under min ISR.
    pub(crate) fn set_urgent(&mut self, ix: PartitionIx, is_urgent: bool) {
        if let Some(following) = self.following(ix) {
            following.is_urgent = is_urgent;
        }
    }

    /// Whether [`report_copies`](Self::report_copies) is due.
    pub(crate) fn is_copy_report_due(&self, now_ms: u64) -> bool {
        now_ms >= self.pacing.reported_ms + INTERVAL_MS
    }

    /// Reports latencies and copies to the broker, and takes this shard's new rate.
    pub(crate) fn report_copies(&mut self, now_ms: u64, quotas: &mut Quotas) {
        let pacing = &mut self.pacing;
        let elapsed_ms = now_ms - std::mem::replace(&mut pacing.reported_ms, now_ms);
        let mut usage = Usage { latencies: std::mem::take(&mut pacing.latencies), ..Usage::default() };
        pacing.sent.report(elapsed_ms, &mut usage);
        pacing.received.report(elapsed_ms, &mut usage);
        pacing.rate = quotas.copies.report(now_ms, &usage, pacing.was_copying);
        (pacing.was_copying, pacing.was_limited) = (usage.is_copying(), usage.was_limited);
        pacing.copied_bytes_total += usage.copied_bytes;
    }

    /// Grants the credit for the time since the last call. The next [`flush`](Self::flush) uses it.
    pub(crate) fn refill_copies(&mut self, now_ms: u64) {
        let pacing = &mut self.pacing;
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut pacing.refilled_ms, now_ms));
        pacing.sent.refill(pacing.rate, elapsed_ms);
        pacing.received.refill(pacing.rate, elapsed_ms);
        self.talkative.append(&mut self.intake.held_back);
    }

    /// When [`refill_copies`](Self::refill_copies) is due.
    pub(crate) fn next_refill_ms(&self) -> Option<u64> {
        let Pacing { was_limited, sent, received, refilled_ms, .. } = &self.pacing;
        (*was_limited || sent.was_limited || received.was_limited).then_some(refilled_ms + REFILL_MS)
    }

    /// For metrics: the bytes of all copies so far, and the rate while it holds copies back.
    #[doc(hidden)]
    pub fn copy_stats(&self) -> (u64, Option<u64>) {
        (self.pacing.copied_bytes_total, self.pacing.rate.filter(|_| self.pacing.was_limited))
    }

    /// Whether the next records of a follower's slot are paced.
    pub(super) fn is_copy(&self, follower: i32, slot: &Slot) -> bool {
        !slot.is_at_end
            && self.leadership(slot.ix).is_some_and(|leads| leads.has_enough() && !leads.waits_for(follower))
    }

    /// Makes a slot wait for its turn in [`send_copies`](Self::send_copies).
    pub(super) fn queue_copy(&mut self, number: u64, slot: u64) {
        self.sources.get_mut(&number).expect("the slot has a connection").enqueue_copy(slot);
        if !self.pacing.turns.contains(&number) {
            self.pacing.turns.push_back(number);
        }
    }

    /// Checks the queued copies again with the next flush: a partition may be under min ISR now, or wait for its follower.
    pub(super) fn review_copies(&mut self) {
        self.pacing.turns.retain(|number| {
            let Some(source) = self.sources.get_mut(number) else { return false };
            source.queue.append(&mut source.copies);
            self.ready.insert(*number);
            !source.queue.is_empty()
        });
    }

    /// Sends pieces of copies while there is credit: connections in turn, and the partitions of each in turn.
    pub(super) fn send_copies<B: CommitBuffer>(&mut self, store: &Store<B>, out: &mut Actions) {
        while !self.pacing.turns.is_empty() {
            let window = self.window() - self.window() / RESERVED_PART;
            let can_copy =
                |number: &u64| self.sources.get(number).is_some_and(|source| source.can_copy(window));
            let Some(at) = self.pacing.turns.iter().position(can_copy) else { return };
            if self.pacing.sent.credit.is_some_and(|credit| credit <= 0) {
                self.pacing.sent.was_limited = true;
                return;
            }
            let number = self.pacing.turns.remove(at).expect("it was found above");
            self.pacing.turns.push_back(number);
            let slot = self.sources.get_mut(&number).expect("it was found above").next_copy();
            self.send_records((number, slot), true, store, out);
            self.send(number, store, out);
        }
    }
}

#[cfg(test)]
#[path = "pacing_tests.rs"]
mod tests;
