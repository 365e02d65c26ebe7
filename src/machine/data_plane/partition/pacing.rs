//! Paces copies while producers write to the broker. A *copy* is the backlog of a replica that is out of sync.
//!
//! Each side keeps one piece in flight, so completions set the speed:
//!
//! - A leader sends a follower the next piece once the last one is acknowledged, after all other records of the connection.
//! - A follower appends the next piece once the last one is durable. It holds the rest, which closes the leader's window.
//!
//! On a long link, the leader adds the connection's rate times its round trip. Beside a mere trickle, pieces grow with
//! the rate too.
//!
//! More pieces are in flight if that is slower than a [`MinimumRate`], so a copy always gains on its leader.
//!
//! Partitions under min ISR are never paced. Nor is a replica that has nearly caught up: the high watermark may wait for it.

use super::action::{Actions, Lane};
use super::following::Following;
use super::quota::Quotas;
use super::replication::{LOOK_MS, Place, Replication};
use super::source::{Slot, Source};
use crate::base::io::gain::{self, PIECE_BYTES, Shortfall, WINDOW_MS};
use crate::base::io::{BURST_NS, Bucket, PERIOD_NS, Pressure};
use ringlog_storage::background::Debt;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::VecDeque;

/// A paced copy may queue for this part of the round trip. Without a queue, its rate could not grow.
const QUEUED_PART: u64 = 4;
/// The minimum rate without ingest.
const PIECES_PER_S_MIN: u64 = 64;
/// The time between two refills while copies wait. While no shard is loaded, a piece grows to the bytes that are copied in it.
const REFILL_MS: u64 = 5;
/// Copies leave this part of a connection's window to its other partitions.
const RESERVED_PART: u64 = 4;

/// The lowest rate of one direction: [`PIECES_PER_S_MIN`] plus what is [due](gain) for the copied partitions' ingest.
#[derive(Debug, Default)]
pub(super) struct MinimumRate {
    /// Has credit while copies are behind that rate.
    bucket: Bucket,
    /// Bytes produced to the copied partitions since the last report...
    ingest_bytes: u32,
    /// ... and their moving average, in bytes a second.
    ingest_per_s: u64,
    copied_bytes: u64,
    /// The size to which pieces have grown; 0 while a shard is loaded.
    light_piece: u64,
}

impl MinimumRate {
    #[inline]
    pub fn note_ingest(&mut self, bytes: u64) {
        // A follower estimates them from offsets that its leader sends, so they can be anything.
        self.ingest_bytes = self.ingest_bytes.saturating_add(bytes.try_into().unwrap_or(u32::MAX));
    }

    pub fn charge(&mut self, bytes: u64) {
        self.copied_bytes += bytes;
        self.bucket.spend(bytes);
    }

    /// Returns the bytes that were due in the elapsed time. A lead counts for a period, so that a short stall causes no burst.
    fn refill(&mut self, piece: u64, elapsed_ms: u64) -> u64 {
        let bytes_per_s = (PIECES_PER_S_MIN * piece + gain::due_bytes(self.ingest_per_s)) as f64;
        let elapsed_ns = BURST_NS.min(elapsed_ms * 1_000_000);
        self.bucket.refill(elapsed_ns, bytes_per_s, PERIOD_NS);
        (bytes_per_s * elapsed_ns as f64 / 1e9) as u64
    }

    /// Ends an interval, and returns the bytes that were copied in it.
    fn report(&mut self, elapsed_ms: u64, light_piece_max: u64) -> u64 {
        self.light_piece = (self.copied_bytes * REFILL_MS / elapsed_ms).min(light_piece_max);
        let ingest_per_s = u64::from(std::mem::take(&mut self.ingest_bytes)) * 1_000 / elapsed_ms;
        self.ingest_per_s = (3 * self.ingest_per_s + ingest_per_s) / 4;
        std::mem::take(&mut self.copied_bytes)
    }
}

/// The pacing state of a shard.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The smallest size of a piece; none while copies are not paced.
    piece: Option<u64>,
    pub sent: MinimumRate,
    pub received: MinimumRate,
    /// The followers' connections that have copies queued, in turn.
    turns: VecDeque<u64>,
    /// The followed partitions that hold records until the last piece is durable, in turn, and the size of those records.
    holding: VecDeque<PartitionIx>,
    pub held_bytes: u64,
    refilled_ms: u64,
    reported_ms: u64,
    /// Reads for followers have debt until this time.
    urgent_until_ms: u64,
    /// The bytes by which copies fell behind their minimum rate while they waited for files. Credit cannot show this,
    /// because it is limited to a burst.
    read_shortfall: Shortfall,
    /// A copy's read has finished since the last refill.
    has_read: bool,
    /// These describe the time since the last report: the [`Pressure`] of producers' writes, and whether a copy has waited...
    produced_ns: u64,
    has_waited: bool,
    /// ... and these the interval before it.
    was_copying: bool,
    limited_rate: Option<u64>,
    copied_bytes_total: u64,
}

impl Pacing {
    fn report<'a>(
        &mut self,
        now_ms: u64,
        quotas: &mut Quotas,
        window_bytes: u64,
        sources: impl Iterator<Item = &'a mut Source>,
    ) {
        let elapsed_ms = now_ms - std::mem::replace(&mut self.reported_ms, now_ms);
        let produced_ns = std::mem::take(&mut self.produced_ns);
        if produced_ns > 0 {
            quotas.paced_until_ms = now_ms + WINDOW_MS;
        }
        if produced_ns / 1_000_000 > elapsed_ms {
            quotas.loaded_until_ms = now_ms + WINDOW_MS;
        }
        let (is_paced, piece_max) = (now_ms < quotas.paced_until_ms, window_bytes / RESERVED_PART);
        if is_paced && self.piece.is_none() {
            // Drains the queues, which all round trips so far may have included.
            sources.for_each(|source| source.path.product_bytes = 0);
        }
        let piece = piece_max.clamp(1, PIECE_BYTES);
        self.piece = is_paced.then_some(piece);
        let light_max = if now_ms < quotas.loaded_until_ms { 0 } else { piece_max };
        let bytes = self.sent.report(elapsed_ms, light_max) + self.received.report(elapsed_ms, light_max);
        let rate = (bytes * 1_000 / elapsed_ms).max(PIECES_PER_S_MIN * piece);
        self.limited_rate = std::mem::take(&mut self.has_waited).then_some(rate);
        self.was_copying = bytes > 0 || self.limited_rate.is_some();
        self.copied_bytes_total += bytes;
    }

    /// The most bytes to send of a copy at once.
    pub fn piece_bytes(&self) -> usize {
        // A power of two changes rarely. Each decrease discards what was read ahead.
        self.piece.map_or(usize::MAX, |bytes| bytes.max(1 << self.sent.light_piece.max(1).ilog2()) as usize)
    }

    /// A file is read for a follower that producers wait for.
    pub fn note_urgent_read(&mut self) {
        self.urgent_until_ms = self.refilled_ms + 2 * LOOK_MS;
    }

    /// So many bytes of a copy were read from a file and sent.
    pub fn charge_read(&mut self, bytes: u64) {
        self.sent.charge(bytes);
        self.read_shortfall.settle(0, bytes, self.piece.unwrap_or(PIECE_BYTES));
        self.has_read = true;
    }

    /// Whether the next batch is a copy, for a follower whose log ends at `end`.
    pub fn receives_copy(&self, following: &Following, end: i64) -> bool {
        // The leader's high watermark may wait for a follower that is under a second behind.
        following.leader.lane == Lane::CatchUp
            && !following.is_urgent
            && following.lacks(end).saturating_mul(following.offset_bytes) > self.received.ingest_per_s
    }

    fn may_append(&self, unwritten_bytes: u64) -> bool {
        self.piece.is_none_or(|piece| {
            unwritten_bytes < piece.max(self.received.light_piece) || self.received.bucket.has_credit()
        })
    }

    /// Whether a partition must hold its copy, while so many copied bytes are not durable. It is then resumed later.
    pub fn must_hold(&mut self, ix: PartitionIx, unwritten_bytes: u64) -> bool {
        let must_hold = !self.may_append(unwritten_bytes);
        if must_hold && !self.holding.contains(&ix) {
            self.holding.push_back(ix);
        }
        self.has_waited |= must_hold;
        must_hold
    }
}

impl Replication {
    /// A leader or an in-sync follower has appended records.
    #[inline]
    pub(crate) fn note_producer_write(&mut self, bytes: usize) {
        self.pacing.produced_ns += Pressure::weight_ns(bytes as u64);
    }

    /// Appends the next piece of the held copies, if the last one is durable.
    pub(crate) fn resume_copies<B: CommitBuffer>(
        &mut self,
        store: &mut Store<B>,
        wall_ms: i64,
        out: &mut Actions,
    ) {
        if self.pacing.holding.is_empty() {
            return;
        }
        self.note_durable(store);
        while self.pacing.may_append(self.intake.copied_bytes())
            && let Some(ix) = self.pacing.holding.pop_front()
        {
            self.go_on(ix, store, wall_ms, out);
        }
        let held_bytes = |ix| match self.replicas.get(ix).map(|replica| &replica.place) {
            Some(Place::Following(following)) => following.held_bytes(),
            _ => 0,
        };
        self.pacing.held_bytes = self.pacing.holding.iter().map(held_bytes).sum();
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
        now_ms >= self.pacing.reported_ms + LOOK_MS
    }

    /// Reports this shard's producers to the broker, and learns whether any shard has some.
    pub(crate) fn report_copies(&mut self, now_ms: u64, quotas: &mut Quotas) {
        self.pacing.report(now_ms, quotas, self.settings.window_bytes, self.sources.values_mut());
    }

    /// Grants the credit for the time since the last call, if there are copies.
    #[inline]
    pub(crate) fn refill_copies(&mut self, now_ms: u64) {
        let has_copies = self.pacing.was_copying || self.next_refill_ms().is_some();
        let pacing = &mut self.pacing;
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut pacing.refilled_ms, now_ms));
        if let Some(piece) = pacing.piece.filter(|_| has_copies) {
            let due = pacing.sent.refill(piece, elapsed_ms);
            pacing.received.refill(piece, elapsed_ms);
            if std::mem::take(&mut pacing.has_read)
                || self.sources.values().any(|source| source.is_reading && source.is_reading_copy)
            {
                pacing.read_shortfall.settle(due, 0, piece);
            }
        }
    }

    /// When [`refill_copies`](Self::refill_copies) is due.
    pub(crate) fn next_refill_ms(&self) -> Option<u64> {
        let Pacing { has_waited, limited_rate, holding, refilled_ms, .. } = &self.pacing;
        (*has_waited || limited_rate.is_some() || !holding.is_empty()).then_some(refilled_ms + REFILL_MS)
    }

    /// For metrics: the bytes of all copies so far, and their rate while they are held back.
    pub fn copy_stats(&self) -> (u64, Option<u64>) {
        (self.pacing.copied_bytes_total, self.pacing.limited_rate)
    }

    /// The debt of reads for followers. It is full for a partition under min ISR, or one whose high watermark waits for the
    /// reader. Otherwise it rises as paced copies wait for files while they are behind their minimum rate.
    #[inline]
    pub fn copy_debt(&self) -> Debt {
        let Pacing { piece, read_shortfall, refilled_ms, urgent_until_ms, .. } = &self.pacing;
        let is_reading = || self.sources.values().any(|source| source.is_reading);
        match piece {
            _ if refilled_ms < urgent_until_ms => Debt::FULL,
            Some(piece) if is_reading() => read_shortfall.debt(*piece),
            _ => Debt::NONE,
        }
    }

    /// Whether the next records of a follower's slot are paced.
    #[inline]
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

    /// Sends pieces of copies: connections in turn, and the partitions of each in turn.
    pub(super) fn send_copies<B: CommitBuffer>(&mut self, store: &Store<B>, out: &mut Actions) {
        while !self.pacing.turns.is_empty() {
            let first_within = |piece: Option<u64>| {
                let can_copy = |source: &Source| {
                    let (window, product) = (source.window_bytes(self.window()), source.path.product_bytes);
                    // A piece has whole batches, so it can be much smaller than its limit.
                    let paced = piece.map_or(u64::MAX, |piece| piece / 2 + product + product / QUEUED_PART);
                    source.can_copy(paced.min(window - window / RESERVED_PART))
                };
                self.pacing.turns.iter().position(|number| self.sources.get(number).is_some_and(can_copy))
            };
            let Pacing { piece, sent, .. } = &self.pacing;
            let piece = piece.filter(|_| !sent.bucket.has_credit()).map(|piece| piece.max(sent.light_piece));
            let Some(at) = first_within(piece) else {
                self.pacing.has_waited |= first_within(None).is_some();
                return;
            };
            let number = self.pacing.turns.remove(at).expect("it was found above");
            self.pacing.turns.push_back(number);
            let slot = self.sources.get_mut(&number).expect("it was found above").next_copy();
            self.send_records((number, slot), true, store, out);
            self.send(number, store, out);
        }
    }
}

#[cfg(test)]
mod tests;
