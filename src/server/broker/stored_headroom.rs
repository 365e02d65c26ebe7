//! Keeps the estimate of a drive's highest produce rate across restarts. The file is not synced. Without it, the
//! estimate is unknown until the drive is saturated again.

use crate::clock::monotonic_ms;
use crate::device::Meter;
use crate::logging;
use ringlog_storage::disk::{Disk, Open, parent, read_file};

/// In a directory of hints that the previous release knows, so that its `check` passes after a rollback.
const HEADROOM: &str = "scrub/headroom";
/// The least time between two writes.
const INTERVAL_MS: u64 = 5_000;
/// The file is written again once it is off by this fraction.
const CHANGE_PART: u64 = 20;

pub(super) struct StoredHeadroom {
    /// The file's content; 0 if there is no estimate.
    bytes_per_s: u64,
    next_ms: u64,
}

impl StoredHeadroom {
    /// Gives the meter the stored estimate, if there is one.
    pub fn load(disk: &dyn Disk, meter: &Meter) -> StoredHeadroom {
        let text = String::from_utf8(read_file(disk, HEADROOM).unwrap_or_default()).unwrap_or_default();
        let bytes_per_s = text.strip_suffix('\n').and_then(|line| line.parse().ok()).filter(|rate| *rate > 0);
        bytes_per_s.into_iter().for_each(|rate| meter.resume(rate));
        StoredHeadroom { bytes_per_s: bytes_per_s.unwrap_or(0), next_ms: 0 }
    }

    pub fn update(&mut self, disk: &dyn Disk, meter: &Meter) {
        if monotonic_ms() < self.next_ms {
            return;
        }
        self.next_ms = monotonic_ms() + INTERVAL_MS;
        let rate = meter.headroom().produce_bytes_per_second_max.unwrap_or(0);
        if rate.abs_diff(self.bytes_per_s) <= self.bytes_per_s / CHANGE_PART {
            return;
        }
        let file = disk.make_dirs(parent(HEADROOM)).and_then(|()| disk.open(HEADROOM, Open::Replace));
        match file.and_then(|file| file.write_at(0, format!("{rate}\n").as_bytes())) {
            Ok(()) => self.bytes_per_s = rate,
            Err(error) => logging::debug!(%error, "cannot store the drive's headroom"),
        }
    }
}
