//! How the space of the data volume is divided.
//!
//! ```text
//! | records | WAL files | RESERVE file | unwritten records | headroom | reserve |
//!                                      `------------- free on the volume -------'
//! ```
//!
//! Produce is refused when the headroom is gone. The WAL files and the headroom together are what records can still take;
//! the shards may use a quarter of that for their WAL. So the WAL shrinks as the volume fills, and has given back its
//! free files before produce is refused.
//!
//! The coordinators go on into a part of the reserve, so that consumers can drain a full disk. Acknowledged records never
//! need that part: they count as unwritten, or are covered by the RESERVE file.
//!
//! Contract of [`DiskSpace`], a pure machine: a [`Sample`] in, a [`Plan`] out.

use ringlog_storage::disk::block_ceil;

/// Free space for checkpoints, metadata and deletions...
const RESERVE_BYTES: u64 = 256 << 20;
/// ... or this fraction of a small volume.
const RESERVE_PART: u64 = 8;
/// The coordinators may use this fraction of the reserve.
const COORDINATOR_PART: u64 = 2;
/// Produce is accepted again once the headroom is this fraction of the reserve, so that it does not flap.
const RESUME_PART: u64 = 8;
/// Smallest size of the file that keeps space for a start...
const FILE_BYTES: u64 = 64 << 20;
/// ... or this fraction of a small volume.
const FILE_PART: u64 = 32;
/// The WALs of all shards may take this fraction of the space that is left for records.
const WAL_PART: u64 = 4;
/// Bounds of a shard's smallest share: a smaller WAL would make produce wait for checkpoints all the time.
const SHARE_MIN: (u64, u64) = (4 << 20, 16 << 20);
/// Between those bounds, the smallest shares of all shards take this fraction of the volume.
const SHARE_MIN_PART: u64 = 16;
/// Bounds of the time between two samples, ms.
const PERIOD_MS: (u64, u64) = (10, 100);
/// The next sample comes before producers of this speed have used up the headroom.
const FILL_BYTES_PER_MS: u64 = 2 << 20;

/// The state of the volume, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Size of the volume.
    pub total: u64,
    pub free: u64,
    /// Size of the RESERVE file; 0 if there is none.
    pub file: u64,
    /// WAL files of all shards.
    pub wal: u64,
    /// Records that all shards have yet to write to segments.
    pub unwritten: u64,
    /// The most that recovery would write for one shard.
    pub recovery: u64,
}

/// What follows from a [`Sample`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Produce is refused.
    pub is_low: bool,
    /// The coordinators have used up their part of the reserve, and are refused too.
    pub is_exhausted: bool,
    /// Bytes that can be written before produce is refused.
    pub headroom: u64,
    /// Bytes that each shard may use for its WAL.
    pub share: u64,
    /// The size that the RESERVE file should have.
    pub file: u64,
    /// Time until the next sample, ms.
    pub period_ms: u64,
}

/// See the module's documentation.
pub struct DiskSpace {
    shards: u64,
    is_low: bool,
    share: u64,
}

/// Smallest size of the RESERVE file on a volume of `total` bytes.
pub fn file_bytes_min(total: u64) -> u64 {
    block_ceil(FILE_BYTES.min(total / FILE_PART).max(1))
}

impl DiskSpace {
    pub fn new(shards: usize) -> DiskSpace {
        DiskSpace { shards: shards.max(1) as u64, is_low: false, share: 0 }
    }

    #[inline]
    pub fn plan(&mut self, sample: Sample) -> Plan {
        let reserve = RESERVE_BYTES.min(sample.total / RESERVE_PART);
        let file_min = file_bytes_min(sample.total);
        // It does not change when the WAL or the RESERVE file does, so neither feeds back into the share.
        let for_records =
            (sample.free + sample.wal + sample.file).saturating_sub(sample.unwritten + reserve + file_min);
        self.follow(for_records / WAL_PART / self.shards, sample.total);
        // Recovery drains one shard at a time. The file grows in steps, and shrinks only with the share.
        let step = block_ceil(file_min / 2);
        let kept = sample.file.saturating_sub(file_min).min(self.share);
        let file = file_min + kept.max(sample.recovery) / step * step;
        let needed = sample.unwritten + file.saturating_sub(sample.file) + reserve;
        self.is_low = sample.free < needed + if self.is_low { reserve / RESUME_PART } else { 0 };
        let headroom = sample.free.saturating_sub(needed);
        let for_coordinators = sample.free.checked_sub(needed - reserve / COORDINATOR_PART);
        let writable = if self.is_low { for_coordinators } else { Some(headroom) };
        let period_ms =
            writable.map_or(PERIOD_MS.1, |bytes| (bytes / FILL_BYTES_PER_MS).clamp(PERIOD_MS.0, PERIOD_MS.1));
        Plan {
            is_low: self.is_low,
            is_exhausted: for_coordinators.is_none(),
            headroom,
            share: self.share,
            file,
            period_ms,
        }
    }

    /// Each change of the share replaces the WAL files. So it is a power of two, and grows only with a margin.
    fn follow(&mut self, target: u64, total: u64) {
        let least = (total / SHARE_MIN_PART / self.shards).clamp(SHARE_MIN.0, SHARE_MIN.1);
        let target = target.max(least);
        if target < self.share || target / 3 >= self.share {
            self.share = 1 << target.ilog2();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn volume(total: u64, free: u64) -> Sample {
        Sample { total, free, file: file_bytes_min(total), ..Sample::default() }
    }

    #[test]
    fn a_large_volume_limits_nothing() {
        let plan = DiskSpace::new(63).plan(volume(1024 * GIB, 512 * GIB));
        assert_eq!(plan, Plan { is_low: false, share: 2 * GIB, file: 64 * MIB, period_ms: 100, ..plan });
    }

    #[test]
    fn the_share_shrinks_as_the_volume_fills_and_grows_with_a_margin() {
        let mut space = DiskSpace::new(3);
        let shares = [950, 700, 400, 550, 750, 0].map(|free| space.plan(volume(GIB, free * MIB)).share / MIB);
        assert_eq!(shares, [64, 32, 16, 16, 32, 16]);
        assert_eq!(DiskSpace::new(32).plan(volume(GIB, 0)).share, 4 * MIB);
    }

    #[test]
    fn the_growth_of_the_wal_does_not_change_its_share() {
        let grown = Sample { wal: 192 * MIB, ..volume(GIB, (950 - 192) * MIB) };
        assert_eq!(DiskSpace::new(3).plan(grown).share, 64 * MIB);
    }

    #[test]
    fn unwritten_records_and_a_missing_file_count_as_used() {
        let is_low = |sample| DiskSpace::new(1).plan(sample).is_low;
        let sample = volume(GIB, 150 * MIB);
        assert!(!is_low(sample));
        assert!(is_low(Sample { unwritten: 23 * MIB, ..sample }));
        assert!(is_low(Sample { file: 0, ..sample }));
    }

    #[test]
    fn the_coordinators_use_half_of_the_reserve_and_no_space_of_acknowledged_records() {
        let plan = |sample| DiskSpace::new(1).plan(sample);
        let sample = volume(GIB, 64 * MIB);
        assert_eq!(plan(sample), Plan { is_low: true, is_exhausted: false, period_ms: 10, ..plan(sample) });
        assert!(plan(Sample { unwritten: 1, ..sample }).is_exhausted);
        assert!(plan(Sample { file: 0, ..sample }).is_exhausted);
        assert!(plan(Sample { recovery: 16 * MIB, ..sample }).is_exhausted);
    }

    #[test]
    fn produce_resumes_only_with_a_margin() {
        let mut space = DiskSpace::new(1);
        let lows = [128, 127, 143, 144].map(|free| space.plan(volume(GIB, free * MIB)).is_low);
        assert_eq!(lows, [false, true, true, false]);
    }

    #[test]
    fn the_file_follows_what_recovery_would_write() {
        let mut space = DiskSpace::new(1);
        let mut file = |free, file, recovery| {
            space.plan(Sample { file: file * MIB, recovery: recovery * MIB, ..volume(GIB, free * MIB) }).file
                / MIB
        };
        assert_eq!(file(900, 32, 15), 32);
        assert_eq!(file(900, 32, 100), 128);
        assert_eq!(file(800, 128, 0), 128, "it is not resized at every checkpoint");
        assert_eq!(file(100, 128, 0), 48);
    }
}
