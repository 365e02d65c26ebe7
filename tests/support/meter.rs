//! A drive's limits, as those of a cloud volume: bytes and operations are limited separately, and reads and writes share both.

/// A larger request counts as several operations.
const OPERATION_BYTES_MAX: u64 = 256 << 10;
/// A drive that was idle makes up for this much time at once.
const BURST_NS: u64 = 5_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub bytes_per_s: u64,
    pub operations_per_s: u64,
    pub latency_ns: u64,
}

impl Limits {
    /// A basic network volume.
    pub const CLOUD: Limits =
        Limits { bytes_per_s: 125_000_000, operations_per_s: 3_000, latency_ns: 500_000 };
    /// An NVMe drive's ratio of bytes to operations, scaled down.
    pub const LOCAL: Limits =
        Limits { bytes_per_s: 100_000_000, operations_per_s: 12_000, latency_ns: 100_000 };
}

/// Tells when each request is done. It serves them in order.
#[derive(Clone, Copy, Debug)]
pub struct Meter {
    limits: Limits,
    /// Until when the earlier requests have used up the bytes, and the operations.
    used_ns: [u64; 2],
}

impl Meter {
    #[must_use]
    pub fn new(limits: Limits) -> Meter {
        Meter { limits, used_ns: [0; 2] }
    }

    /// Delays every request that arrives before `until_ns` until then.
    pub fn stall(&mut self, until_ns: u64) {
        self.used_ns = self.used_ns.map(|used_ns| used_ns.max(until_ns));
    }

    /// Returns when a request that arrives now is done.
    pub fn charge(&mut self, now_ns: u64, bytes: u64) -> u64 {
        let Limits { bytes_per_s, operations_per_s, latency_ns } = self.limits;
        let amounts = [(bytes, bytes_per_s), (bytes.div_ceil(OPERATION_BYTES_MAX).max(1), operations_per_s)];
        for (used_ns, (amount, per_s)) in self.used_ns.iter_mut().zip(amounts) {
            *used_ns = now_ns.saturating_sub(BURST_NS).max(*used_ns) + amount * 1_000_000_000 / per_s;
        }
        self.used_ns.into_iter().fold(now_ns, u64::max) + latency_ns
    }
}

#[test]
fn the_scarcer_limit_decides() {
    for (bytes, requests) in [(4_096, 3_000), (1_000_000, 125)] {
        let mut meter = Meter::new(Limits::CLOUD);
        let done_ns = (0..requests).map(|_| meter.charge(BURST_NS, bytes)).last().unwrap();
        assert_eq!((done_ns + 400_000) / 1_000_000, 1_000, "requests of {bytes} bytes");
    }
}
