//! The model of one drive: its latency, the cost of each kind of operation, and its limits on bytes and operations. The
//! scheduler and the governor both decide by it. It is learned from completions, and needs no calibration.
//!
//! The highest sustained rates are lower bounds. One of them is *confirmed* as a limit once the drive has been saturated at
//! that rate, and only then do the governor and the estimate rely on it.
//!
//! | The drive | Its bytes | Then |
//! |---|---|---|
//! | is saturated | are near their peak; the larger the operations, the less near | they are the limit |
//! | is saturated | otherwise | operations are the limit |
//! | is saturated far below both peaks | | it stalls or has slowed down: both peaks fall, the faster the longer it lasts |
//! | is not saturated, well above a confirmed limit | | that limit is forgotten |
//!
//! Many drives read faster than they write. So writes have a peak of their own, which only a load of mostly writes
//! can confirm.
//!
//! The cost of an operation follows the durations of background pieces. At the limit on bytes those show the queue instead,
//! so the limit sets the cost of reads or of writes, whichever the load mostly has.

use super::cost::{Cost, Operation, Sample};
use super::rates::{OPERATION_BYTES_MAX, Rates, UNQUEUED_NS_MIN};
use serde::{Deserialize, Serialize};

// The levels of a load, as shares of a peak, a limit or the time.
/// A load below this share is negligible.
pub(super) const NOTABLE: f64 = 0.1;
/// A load of this share shows what the drive can do.
pub(super) const HEAVY: f64 = 0.7;
/// A load of this share queues. A limit is refuted if it is only this share of a load that does not.
pub(super) const NEAR: f64 = 0.85;
/// A load of this share has reached the limit.
pub(super) const REACHED: f64 = 0.95;
/// A drive that is saturated below this share of both peaks shows no limit. A burst can raise a peak by half.
const FAR_FROM_PEAK: f64 = 0.6;
/// Beside writes, a read byte counts as this many written ones. Drives read at most about twice as fast as they write.
const READ_WEIGHT: f64 = 0.5;
/// Operations of this mean size or less never use up a drive's bytes.
const SMALL_BYTES: f64 = 8192.0;
/// Those of a mean size up to this one have used them up [`NEAR`] their peak. The peak is then not lowered: the governor seeks
/// the point at which both limits are reached, and would follow it down. Larger ones have used them up at a [`HEAVY`] load,
/// and those near the largest size at any load.
const MEDIUM_BYTES: f64 = 65_536.0;
/// In each saturated period, the peak of the limit falls by this factor unless it is reached again. Far below both peaks, it
/// applies once more for each period in a row.
const DECAY: f64 = 1.0 - 1.0 / 64.0;

impl Rates {
    /// The scheduler lets flushes wait instead of commits, so while they fall behind, a queue for most of the time suffices.
    pub fn is_saturated(&self) -> bool {
        let is_behind = self.written_bytes < REACHED * (self.appended + self.logged);
        self.queued_share >= NEAR || (is_behind && self.queued_share > 0.5)
    }

    /// The written bytes that the load is worth, if it is mostly writes.
    fn as_writes(&self) -> Option<f64> {
        let read_bytes = self.bytes - self.written_bytes;
        (read_bytes < self.written_bytes).then_some(self.written_bytes + READ_WEIGHT * read_bytes)
    }

    pub fn has_large_operations(&self) -> bool {
        self.bytes > MEDIUM_BYTES * self.operations
    }
}

/// What a drive runs out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Limit {
    Bytes,
    Operations,
}

/// The highest sustained rate of bytes or operations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Peak {
    pub per_s: f64,
    /// Its value when it was last confirmed.
    confirmed: Option<f64>,
}

impl Peak {
    /// The rate, if it is confirmed as a limit.
    pub fn limit(&self) -> Option<f64> {
        self.confirmed.map(|_| self.per_s)
    }

    fn confirm(&mut self, rate: f64) {
        self.per_s = rate.max(self.per_s * DECAY);
        self.confirmed = Some(self.per_s);
    }
}

#[derive(Debug, Default)]
pub struct Model {
    pub(super) bytes: Peak,
    pub(super) written_bytes: Peak,
    pub(super) operations: Peak,
    /// The saturated periods in a row that were far below both peaks.
    slow_periods: i32,
    /// By operation: whether a limit has set its cost in the last period.
    is_limited: [bool; 4],
    /// The time of the fastest recent small commit; 0 before the first.
    latency_ns: u64,
    /// By operation.
    costs: [Cost; 4],
}

impl Model {
    /// The latency without queueing, for [`queued_ns`](super::queued_ns).
    #[must_use]
    pub fn latency_ns(&self) -> u64 {
        self.latency_ns
    }

    pub(super) fn cost(&self, operation: Operation) -> Cost {
        self.costs[operation as usize]
    }

    /// Learns from a piece of background work.
    pub(super) fn record_piece(&mut self, operation: Operation, sample: Sample, took_ns: u64) {
        if !self.is_limited[operation as usize] {
            self.costs[operation as usize].record(sample, took_ns);
        }
    }

    /// Learns from the fastest small commit of a period. The latency of a drive can rise, but queueing must not pass for that.
    pub(super) fn record_commit(&mut self, took_ns: u64, rates: &Rates, has_turns: bool) {
        let first_ns = if rates.is_saturated() { UNQUEUED_NS_MIN } else { took_ns };
        let known_ns = if self.latency_ns == 0 { first_ns } else { self.latency_ns };
        let may_rise = !rates.is_saturated() && !has_turns;
        self.latency_ns = took_ns.min(known_ns + if may_rise { known_ns / 32 } else { 0 });
    }

    /// Whether small operations are near their peak while bytes are left. Clients that wait for each other can keep a drive
    /// there without ever saturating it.
    pub(super) fn has_more_bytes_than_operations(&self, rates: &Rates) -> bool {
        rates.operations >= NEAR * self.operations.per_s
            && rates.bytes < (NEAR * self.bytes.per_s).min(MEDIUM_BYTES * rates.operations)
    }

    /// Learns from rates that were sustained. Returns the limit that the drive is at, if any.
    pub(super) fn observe(&mut self, rates: &Rates) -> Option<Limit> {
        let limit = self.update_peaks(rates);
        let main = if rates.as_writes().is_some() { Operation::Write } else { Operation::Read };
        self.is_limited = Default::default();
        if limit == Some(Limit::Bytes) {
            let peak = if main == Operation::Write { self.written_bytes } else { self.bytes };
            (self.costs[main as usize], self.is_limited[main as usize]) = (Cost::at(peak.per_s), true);
        }
        limit
    }

    fn update_peaks(&mut self, rates: &Rates) -> Option<Limit> {
        let writes = rates.as_writes();
        for (peak, rate) in [
            (&mut self.bytes, rates.bytes),
            (&mut self.written_bytes, writes.unwrap_or(rates.written_bytes)),
            (&mut self.operations, rates.operations),
        ] {
            peak.per_s = peak.per_s.max(rate);
            peak.confirmed.take_if(|limit| !rates.is_saturated() && NEAR * rate > *limit);
        }
        let slow_periods = std::mem::take(&mut self.slow_periods);
        if !rates.is_saturated() || rates.operations == 0.0 {
            return None;
        }
        let written_share = writes.map_or(0.0, |bytes| bytes / self.written_bytes.per_s);
        let (bytes_share, mean_bytes) =
            (written_share.max(rates.bytes / self.bytes.per_s), rates.bytes / rates.operations);
        if bytes_share.max(rates.operations / self.operations.per_s) < FAR_FROM_PEAK {
            self.slow_periods = slow_periods + 1;
            self.bytes.per_s *= DECAY.powi(self.slow_periods);
            self.operations.per_s *= DECAY.powi(self.slow_periods);
            self.written_bytes.per_s *= if writes.is_some() { DECAY.powi(self.slow_periods) } else { 1.0 };
            return None;
        }
        let is_large = mean_bytes >= HEAVY * OPERATION_BYTES_MAX as f64
            || (rates.has_large_operations() && bytes_share >= HEAVY);
        if !is_large && (mean_bytes <= SMALL_BYTES || bytes_share < NEAR) {
            self.operations.confirm(rates.operations);
            return Some(Limit::Operations);
        }
        self.bytes.confirm(if is_large { rates.bytes } else { self.bytes.per_s });
        if let Some(bytes) = writes {
            self.written_bytes.confirm(if is_large { bytes } else { self.written_bytes.per_s });
        }
        self.operations.confirmed.take_if(|limit| rates.operations > *limit);
        Some(Limit::Bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rates(mb: f64, operations: f64, queued_share: f64) -> Rates {
        Rates { bytes: mb * 1e6, operations, queued_share, ..Rates::default() }
    }

    #[test]
    fn a_peak_is_a_limit_only_after_saturation() {
        let mut model = Model::default();
        assert_eq!((model.observe(&rates(60.0, 500.0, 0.3)), model.bytes.limit()), (None, None));
        assert_eq!(model.observe(&rates(125.0, 600.0, 1.0)), Some(Limit::Bytes));
        assert_eq!((model.bytes.limit(), model.operations.limit()), (Some(125e6), None));
        assert_eq!(model.observe(&rates(48.0, 3_000.0, 1.0)), Some(Limit::Operations));
        assert_eq!((model.bytes.limit(), model.operations.limit()), (Some(125e6), Some(3_000.0)));
    }

    #[test]
    fn the_limit_sets_the_cost_while_pieces_queue() {
        let mut model = Model::default();
        let costs_ms = [(0.3, 2), (1.0, 80), (0.3, 2)].map(|(queued_share, took_ms)| {
            model.observe(&rates(125.0, 500.0, queued_share));
            for _ in 0..100 {
                let sample = Sample { bytes: 1 << 20, ..Sample::default() };
                model.record_piece(Operation::Read, sample, took_ms * 1_000_000);
            }
            (model.cost(Operation::Read).time_ns(1 << 20) + 500_000) / 1_000_000
        });
        assert_eq!(costs_ms, [2, 9, 2]);
    }

    #[test]
    fn bytes_are_left_only_beside_many_small_operations() {
        let mut model = Model::default();
        model.observe(&rates(125.0, 500.0, 1.0));
        let has_more_bytes = [(90.0, 2_900.0), (120.0, 2_900.0), (40.0, 1_000.0)].map(|(mb, operations)| {
            model.observe(&rates(mb, operations, 0.5));
            model.has_more_bytes_than_operations(&rates(mb, operations, 0.5))
        });
        assert_eq!(has_more_bytes, [true, false, false]);
    }

    #[test]
    fn a_stall_confirms_nothing_and_a_faster_drive_refutes_a_limit() {
        let mut model = Model::default();
        model.observe(&rates(100.0, 1_000.0, 0.0));
        assert_eq!((model.observe(&rates(10.0, 50.0, 1.0)), model.bytes.limit()), (None, None));
        model.observe(&rates(100.0, 500.0, 1.0));
        model.observe(&rates(130.0, 500.0, 0.1));
        assert_eq!(model.bytes.limit(), None);
    }

    #[test]
    fn the_limit_follows_a_drive_that_slows_down() {
        let mut model = Model::default();
        model.observe(&rates(500.0, 2_000.0, 1.0));
        (0..15).for_each(|_| _ = model.observe(&rates(125.0, 500.0, 1.0)));
        assert!(model.bytes.limit().is_some_and(|limit| limit < 250e6), "{model:?}");
        (0..35).for_each(|_| _ = model.observe(&rates(125.0, 500.0, 1.0)));
        assert_eq!(model.bytes.limit(), Some(125e6));
    }
}
