//! Whether a shard's foreground writes are a load, or only a trickle.

use super::cost::charged;
use super::{BURST_NS, IDLE_AFTER_NS};

/// A shard is loaded above this rate: a few percent of a core, or 300 tiny writes a second with their fixed cost.
const LIGHT_BYTES_PER_S: u64 = 10 << 20;
/// Consumers that are behind are held back only above this rate: unlike other background work, they have a client waiting.
const MODERATE_BYTES_PER_S: u64 = 2 * LIGHT_BYTES_PER_S;

/// Two leaky buckets of one shard's writes, for the light and the moderate rate. Each value is the time at which one is empty.
///
/// They count writes instead of the shard's CPU time, which includes the sending of backlogs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pressure(pub [u64; 2]);

impl Pressure {
    /// The time in which the light rate covers a write.
    #[inline]
    pub(crate) fn weight_ns(bytes: u64) -> u64 {
        charged(bytes) * (1_000_000_000 / LIGHT_BYTES_PER_S)
    }

    /// Adds a completed write. On a slow device, writes that take half of the time are a load at any rate.
    #[must_use]
    #[inline]
    pub fn with_write(self, now_ns: u64, bytes: u64, took_ns: u64) -> Pressure {
        let add = |empty_ns: u64, weight_ns: u64| {
            (empty_ns.max(now_ns) + weight_ns.max(2 * took_ns)).min(now_ns + BURST_NS + IDLE_AFTER_NS)
        };
        let moderate_ns = charged(bytes) * (1_000_000_000 / MODERATE_BYTES_PER_S);
        Pressure([add(self.0[0], Pressure::weight_ns(bytes)), add(self.0[1], moderate_ns)])
    }

    #[must_use]
    #[inline]
    pub fn is_light(self, now_ns: u64) -> bool {
        self.0[0] <= now_ns + BURST_NS
    }

    /// Whether the load is at most moderate. A light one is, too.
    #[must_use]
    #[inline]
    pub fn is_moderate(self, now_ns: u64) -> bool {
        self.0[1] <= now_ns + BURST_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_large_or_slow_writes_are_a_load_until_they_end() {
        const SECOND_NS: u64 = 1_000_000_000;
        for (per_s, kib, took_ms, is_light, is_moderate) in [
            (100, 4, 1, true, true),
            (305, 16, 1, false, true),
            (60, 256, 1, false, true),
            (1_000, 4, 0, false, false),
            (30, 1_024, 1, false, false),
            (100, 4, 8, false, false),
        ] {
            let pressure = (1..=per_s).fold(Pressure::default(), |pressure, write| {
                pressure.with_write(write * SECOND_NS / per_s, kib << 10, took_ms * 1_000_000)
            });
            assert_eq!(pressure.is_light(SECOND_NS), is_light, "{per_s} writes of {kib} KiB");
            assert_eq!(pressure.is_moderate(SECOND_NS), is_moderate, "{per_s} writes of {kib} KiB");
            assert!(pressure.is_light(SECOND_NS + IDLE_AFTER_NS));
        }
    }
}
