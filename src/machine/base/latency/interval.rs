//! The slowest requests of each API in one short interval. Any other request costs one comparison.

use std::collections::BTreeMap;

/// The requests that are kept for each API.
const KEPT: usize = 3;
/// A request displaces one only if it is slower by this fraction, the width of a histogram bucket. Otherwise every request
/// would do so while latency rises.
const MARGIN: u32 = 32;

/// APIs are identified by their slots. `T` describes a request.
#[derive(Debug)]
pub struct IntervalSlowest<T> {
    /// By slot: the ticks that a request must reach.
    thresholds: [u32; 1 << u8::BITS],
    /// By slot, the slowest first.
    kept: BTreeMap<u8, Vec<(u32, T)>>,
}

impl<T> Default for IntervalSlowest<T> {
    fn default() -> IntervalSlowest<T> {
        IntervalSlowest { thresholds: [0; 1 << u8::BITS], kept: BTreeMap::new() }
    }
}

impl<T> IntervalSlowest<T> {
    /// Whether a request is slow enough to [`add`](Self::add).
    #[inline]
    pub fn accepts(&self, slot: u8, ticks: u32) -> bool {
        ticks >= self.thresholds[usize::from(slot)]
    }

    /// Adds a request, and drops the fastest one of its API if there are too many.
    pub fn add(&mut self, slot: u8, ticks: u32, request: T) {
        let kept = self.kept.entry(slot).or_default();
        kept.insert(kept.partition_point(|(other, _)| *other >= ticks), (ticks, request));
        kept.truncate(KEPT);
        if let Some((fastest, _)) = kept.get(KEPT - 1) {
            self.thresholds[usize::from(slot)] = fastest.saturating_add(fastest / MARGIN + 1);
        }
    }

    /// Returns the requests, and starts the next interval.
    pub fn finish(&mut self) -> Vec<T> {
        std::mem::take(self).kept.into_values().flatten().map(|(_, request)| request).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(slowest: &mut IntervalSlowest<u32>, slot: u8, ticks: u32) -> bool {
        slowest.accepts(slot, ticks).then(|| slowest.add(slot, ticks, ticks)).is_some()
    }

    #[test]
    fn neither_another_api_nor_an_earlier_interval_hides_a_request() {
        let mut slowest = IntervalSlowest::default();
        let accepted = [700, 900, 600, 800, 500].map(|ticks| offer(&mut slowest, 0, ticks));
        assert_eq!(accepted, [true, true, true, true, false]);
        assert!(offer(&mut slowest, u8::MAX, 5));
        assert_eq!(slowest.finish(), [900, 800, 700, 5]);
        assert!(offer(&mut slowest, 0, 1));
        assert_eq!(slowest.finish(), [1]);
    }

    #[test]
    fn rising_latency_adds_few_requests() {
        let mut slowest = IntervalSlowest::default();
        let added = (10_000..100_000).filter(|ticks| offer(&mut slowest, 0, *ticks)).count();
        assert!(added < 250, "{added}");
        assert!(slowest.finish()[0] > 96_000);
    }
}
