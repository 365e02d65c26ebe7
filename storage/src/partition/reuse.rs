//! Which expired segments a partition keeps, to overwrite them with its next ones. That saves the discard, the allocation,
//! and the file system's metadata write behind each sync.
//!
//! ```text
//! OLD.log --the new log start is durable--> OLD.log.tmp --the first batch of NEW is durable--> NEW.log
//! ```
//!
//! A spare file remains a dropped segment of its log. So checkpoints name it, and a start, a full truncation or the partition's
//! deletion removes it. Its stale batches all lie below the base offset of the segment that takes it.

use crate::checkpoint::SegmentState;
use crate::disk::block_ceil;
use crate::wal::Lsn;
use std::collections::VecDeque;

/// The longest time that a spare file waits, and the longest time to overwrite it afterwards.
const LINGER_MS_MAX: u64 = 600_000;
/// A partition is no longer busy once a segment takes this many times longer than usual...
const SLOWDOWN_MAX: u64 = 4;
/// ... and at least this long.
const PAUSE_MS_MAX: u64 = 10_000;
/// Spare files beyond those for two retention intervals: expiry and rolls are not in step.
const EXTRA_FILES: u64 = 2;
/// How far a follower's log may be behind the one to which the leader has applied retention.
const FOLLOWER_LAG_BYTES: u64 = 32 << 20;
const FOLLOWER_LAG_MS: u64 = 2_000;

/// What a log needs to know of its retention to reuse segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReusePolicy {
    /// `retention.ms`.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`.
    pub retention_bytes: Option<u64>,
    /// The time between two retention checks.
    pub check_interval_ms: u64,
    /// Only larger segments are reused.
    pub small_segment_bytes: u64,
}

/// The file of an expired segment.
#[derive(Clone, Copy)]
pub(crate) struct SpareFile {
    /// The expired segment's base offset.
    pub base: i64,
    /// The file's size.
    pub bytes: u64,
    /// The frame that moved the log start past it.
    pub lsn: Lsn,
    expired_ms: u64,
    /// Whether it durably has a spare file's name.
    is_ready: bool,
}

/// A partition's spare files, and how fast it uses them.
#[derive(Default)]
pub(crate) struct SpareFiles {
    policy: Option<ReusePolicy>,
    /// Oldest first.
    files: VecDeque<SpareFile>,
    /// When the active segment got its first batch.
    begun_ms: Option<u64>,
    /// The same by the wall clock for the segment that was active when the log was opened, until the next one is full.
    resumed_wall_ms: Option<i64>,
    /// Moving average of the time that a segment takes to fill.
    fill_ms: Option<u64>,
}

impl SpareFiles {
    /// A log that was busy before a restart reuses segments from its first roll. Otherwise a whole generation of them would
    /// be freed at once, and the discards would stall commits.
    pub fn resuming(active: &SegmentState) -> SpareFiles {
        SpareFiles {
            resumed_wall_ms: (active.bytes > 0).then_some(active.created_ms),
            ..SpareFiles::default()
        }
    }

    /// An operator who changes retention expects to get the space back.
    pub fn set_policy(&mut self, policy: Option<ReusePolicy>) {
        let previous = std::mem::replace(&mut self.policy, policy);
        if previous != policy && (previous.is_some() || self.begun_ms.is_some()) {
            self.suspend();
        }
    }

    /// The partition does not count as busy until it has filled another whole segment.
    pub fn suspend(&mut self) {
        (self.begun_ms, self.resumed_wall_ms, self.fill_ms) = (None, None, None);
    }

    pub fn on_first_batch(&mut self, now_ms: u64, wall_ms: i64) {
        let bounded = |age_ms: u64| age_ms.clamp(1, LINGER_MS_MAX);
        let Some(begun_ms) = self.begun_ms.replace(now_ms) else {
            let age_ms = self.resumed_wall_ms.and_then(|ms| u64::try_from(wall_ms.saturating_sub(ms)).ok());
            self.fill_ms = age_ms.map(bounded);
            return;
        };
        // The age of a resumed segment includes the time without a process, so it does not enter the average.
        let average_ms = if self.resumed_wall_ms.take().is_some() { None } else { self.fill_ms };
        let last_ms = bounded(now_ms - begun_ms);
        self.fill_ms = Some(average_ms.map_or(last_ms, |average_ms| average_ms.midpoint(last_ms)));
    }

    /// How many files the partition will overwrite soon. `None` unless it is busy.
    fn capacity(&self, now_ms: u64) -> Option<u64> {
        let (policy, begun_ms, fill_ms) = (self.policy?, self.begun_ms?, self.fill_ms?);
        let is_on_time = now_ms - begun_ms <= (SLOWDOWN_MAX * fill_ms).clamp(PAUSE_MS_MAX, LINGER_MS_MAX);
        let wanted = 2 * policy.check_interval_ms.min(LINGER_MS_MAX) / fill_ms + EXTRA_FILES;
        (is_on_time && fill_ms <= LINGER_MS_MAX / 2).then(|| wanted.min(LINGER_MS_MAX / fill_ms))
    }

    pub fn is_busy(&self, now_ms: u64) -> bool {
        self.capacity(now_ms).is_some()
    }

    /// Whether retention accounts for the removal of `segment` from a log that keeps `kept_bytes`.
    pub fn is_expired(&self, segment: &SegmentState, kept_bytes: u64, wall_ms: i64) -> bool {
        let Some(policy) = self.policy else { return false };
        let age_ms = segment.newest_ms().map_or(0, |ms| wall_ms.saturating_sub(ms).max(0).cast_unsigned());
        let nearly = |limit: u64, lag: u64| limit - lag.min(limit / 2);
        policy.retention_bytes.is_some_and(|limit| kept_bytes >= nearly(limit, FOLLOWER_LAG_BYTES))
            || policy.retention_ms.is_some_and(|limit| age_ms >= nearly(limit, FOLLOWER_LAG_MS))
    }

    /// Keeps a segment that frame `lsn` has expired, if the partition will overwrite it soon.
    pub fn offer(&mut self, segment: &SegmentState, lsn: Lsn, now_ms: u64) {
        let is_large = self.policy.is_some_and(|policy| segment.bytes > policy.small_segment_bytes);
        if is_large && self.capacity(now_ms).is_some_and(|files| (self.files.len() as u64) < files) {
            let (base, bytes) = (segment.base, block_ceil(segment.bytes));
            self.files.push_back(SpareFile { base, bytes, lsn, expired_ms: now_ms, is_ready: false });
        }
    }

    fn position(&self, base: i64) -> Option<usize> {
        self.files.binary_search_by_key(&base, |file| file.base).ok()
    }

    pub fn contains(&self, base: i64) -> bool {
        self.position(base).is_some()
    }

    /// The rename of an expired segment is durable.
    pub fn on_renamed(&mut self, base: i64) {
        if let Some(at) = self.position(base) {
            self.files[at].is_ready = true;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    #[inline]
    pub fn has_ready(&self) -> bool {
        self.files.front().is_some_and(|file| file.is_ready)
    }

    pub fn take_ready(&mut self) -> Option<SpareFile> {
        self.files.pop_front_if(|file| file.is_ready)
    }

    /// Takes a file that has to be removed: it has waited too long, or the partition is not busy.
    pub fn take_unwanted(&mut self, now_ms: u64) -> Option<SpareFile> {
        let is_busy = self.is_busy(now_ms);
        self.files.pop_front_if(|file| !is_busy || now_ms - file.expired_ms > LINGER_MS_MAX)
    }

    /// A full truncation removes the files.
    pub fn clear(&mut self) {
        self.files.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spares(check_interval_ms: u64) -> SpareFiles {
        let (retention_ms, retention_bytes) = (Some(60_000), Some(1 << 30));
        let policy = ReusePolicy { retention_ms, retention_bytes, check_interval_ms, small_segment_bytes: 0 };
        SpareFiles { policy: Some(policy), ..SpareFiles::default() }
    }

    fn segment(base: u64) -> SegmentState {
        SegmentState { bytes: 1, max_timestamp: 0, ..SegmentState::empty(base.cast_signed()) }
    }

    /// The rolls that find no spare file in the second of two hours.
    fn misses(fill_ms: u64, check_interval_ms: u64) -> u64 {
        let (mut spares, mut expired, mut misses) = (spares(check_interval_ms), 0, 0);
        for roll in 1..7_200_000 / fill_ms {
            let now_ms = roll * fill_ms;
            let check_ms = now_ms - now_ms % check_interval_ms;
            if check_ms + fill_ms > now_ms {
                for base in std::mem::replace(&mut expired, roll)..roll {
                    spares.offer(&segment(base), 0, check_ms);
                    spares.on_renamed(base.cast_signed());
                }
            }
            while spares.take_unwanted(now_ms).is_some() {}
            spares.on_first_batch(now_ms, 0);
            misses += u64::from(spares.take_ready().is_none() && now_ms > 3_600_000);
        }
        misses
    }

    #[test]
    fn a_busy_partition_always_finds_a_spare_file_and_a_slow_one_never() {
        for check_interval_ms in [1_000, 30_000, 300_000] {
            for fill_ms in [33, 560, 4_300, 72_000, 215_000] {
                assert_eq!(misses(fill_ms, check_interval_ms), 0, "{fill_ms} ms, {check_interval_ms} ms");
            }
            assert_eq!(misses(360_000, check_interval_ms), 9);
        }
    }

    #[test]
    fn spare_files_are_bounded_in_number_and_age() {
        let mut spares = spares(1_000);
        spares.on_first_batch(0, 0);
        spares.on_first_batch(500, 0);
        (0..100).for_each(|base| spares.offer(&segment(base), 0, 500));
        assert_eq!(spares.files.len(), 6);
        (1_000..=LINGER_MS_MAX).step_by(500).for_each(|now_ms| spares.on_first_batch(now_ms, 0));
        assert!(spares.take_unwanted(LINGER_MS_MAX + 500).is_none());
        assert!(spares.take_unwanted(LINGER_MS_MAX + 501).is_some());
    }

    #[test]
    fn a_long_stop_does_not_delay_reuse_beyond_the_second_roll() {
        let mut spares = SpareFiles { resumed_wall_ms: Some(0), ..spares(300_000) };
        spares.on_first_batch(0, 3_600_000);
        assert_eq!(spares.capacity(0), None);
        spares.on_first_batch(4_000, 3_604_000);
        assert_eq!(spares.capacity(4_000), Some(150));
    }

    #[test]
    fn a_follower_recognizes_retention_despite_its_lag() {
        let is_expired = |kept_mib: u64, wall_ms| spares(1).is_expired(&segment(0), kept_mib << 20, wall_ms);
        assert!(is_expired(1_000, 0) && is_expired(0, 59_000));
        assert!(!is_expired(900, 50_000));
    }
}
