//! How long the device takes for an operation.

use ringlog_storage::disk::block_floor;

/// The fixed cost of a request, as the bytes that would take as long.
const REQUEST_BYTES: u64 = 32 << 10;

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

impl Cost {
    /// That of a slow SSD.
    pub const INITIAL: Cost = Cost { ns_per_mib: 3_000_000 };

    pub fn time_ns(self, bytes: u64) -> u64 {
        (bytes + REQUEST_BYTES).saturating_mul(self.ns_per_mib) >> 20
    }

    /// The whole blocks that take this long.
    pub fn bytes_in(self, time_ns: u64) -> u64 {
        block_floor(((time_ns << 20) / self.ns_per_mib).saturating_sub(REQUEST_BYTES))
    }

    /// Moves the estimate one step towards a sample. It settles at the samples' median, so a stall barely moves it.
    pub fn record(&mut self, bytes: u64, took_ns: u64) {
        let step = self.ns_per_mib / 16;
        if took_ns > self.time_ns(bytes) {
            self.ns_per_mib += step.max(1);
        } else {
            self.ns_per_mib -= step;
        }
    }
}
