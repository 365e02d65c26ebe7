//! The kinds of operations, and the time that one takes.

use ringlog_storage::disk::block_floor;

/// The fixed cost of a request, as the bytes that would take as long. So only commits up to this size show the drive's latency.
pub(super) const REQUEST_BYTES: u64 = 32 << 10;
/// The speed that is assumed at first: that of a slow SSD.
const INITIAL_BYTES_PER_S: f64 = 350e6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    /// Its cost includes the flush of the device's cache.
    Write,
    /// Frees blocks, which the file system may discard.
    Free,
    /// Cannot be split: a sync, an allocation or an unlink.
    Metadata,
}

impl Operation {
    /// The smallest and the largest piece of a long operation. Smaller pieces would be mostly fixed cost.
    pub const fn piece_bytes(self) -> (u64, u64) {
        match self {
            Operation::Read | Operation::Write => (128 << 10, 4 << 20),
            Operation::Free => (384 << 10, 64 << 20),
            Operation::Metadata => (u64::MAX, u64::MAX),
        }
    }
}

/// The estimate for one kind of operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    ns_per_mib: u64,
}

impl Default for Cost {
    fn default() -> Cost {
        Cost::at(INITIAL_BYTES_PER_S)
    }
}

impl Cost {
    pub fn at(bytes_per_s: f64) -> Cost {
        Cost { ns_per_mib: ((1e9 * f64::from(1 << 20) / bytes_per_s) as u64).max(1) }
    }

    pub fn time_ns(self, bytes: u64) -> u64 {
        charged(bytes).saturating_mul(self.ns_per_mib) >> 20
    }

    /// The whole blocks that take this long.
    pub fn bytes_in(self, time_ns: u64) -> u64 {
        block_floor(((time_ns << 20) / self.ns_per_mib).saturating_sub(REQUEST_BYTES))
    }

    /// Moves the estimate one step towards a sample. It settles at the samples' median, so a stall barely moves it.
    ///
    /// Pieces that overlap share their latency, so their cost approaches their bytes over the device's bandwidth.
    pub fn record(&mut self, Sample { bytes, ahead_bytes, others_ns }: Sample, took_ns: u64) {
        let expected_ns = self.time_ns(ahead_bytes + bytes);
        // All pieces in flight make one step together.
        let step = self.ns_per_mib / 16 * charged(bytes) / (ahead_bytes + charged(bytes));
        if took_ns > expected_ns + others_ns {
            self.ns_per_mib += step.max(1);
        } else if took_ns <= expected_ns {
            self.ns_per_mib -= step;
        }
    }
}

/// What was at the device when a piece started.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub bytes: u64,
    /// The [`charged`] bytes of earlier pieces of the same operation.
    pub ahead_bytes: u64,
    /// The cost of the other operations' pieces. The piece may or may not wait for them.
    pub others_ns: u64,
}

/// A request's bytes and its fixed cost.
pub(super) fn charged(bytes: u64) -> u64 {
    bytes + REQUEST_BYTES
}
