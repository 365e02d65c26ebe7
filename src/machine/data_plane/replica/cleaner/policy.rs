//! How much of a log may be compacted, and when that is worth a pass.

use crate::cluster::config::CompactionConfig;
use ringlog_storage::checkpoint::SegmentState;
use ringlog_storage::disk::BLOCK;

/// A coordinator replays its whole log after each election. So its active segment is rolled as soon as it is larger than
/// this and than the compacted part, whatever `segment.bytes` is.
const COORDINATOR_ROLL_BYTES: u64 = 512 << 10;
/// A pass is cheap if the compacted part is at most this many times the new records, which count as at least one block.
const CHEAP_PASS_TIMES: u64 = 16;

/// The sealed segments of a log, divided at its clean offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub clean_bytes: u64,
    /// Committed, at least `min.compaction.lag.ms` old, and not compacted yet.
    pub dirty_bytes: u64,
    /// The end of the dirty bytes.
    pub end_offset: i64,
    /// Some of them are older than `max.compaction.lag.ms`.
    pub is_overdue: bool,
    /// A sealed segment after them cannot be compacted yet.
    is_blocked: bool,
}

impl Backlog {
    pub(super) fn of<'a>(
        sealed: impl Iterator<Item = &'a SegmentState>,
        clean_offset: i64,
        stable_offset: i64,
        config: &CompactionConfig,
        wall_ms: i64,
    ) -> Backlog {
        let is_young = |ms: i64| config.min_lag_ms > 0 && wall_ms.saturating_sub(ms) < config.min_lag_ms;
        let mut backlog = Backlog::default();
        for segment in sealed {
            if segment.end <= clean_offset {
                backlog.clean_bytes += segment.bytes;
            } else if segment.end > stable_offset || segment.newest_ms().is_some_and(is_young) {
                backlog.is_blocked = true;
                break;
            } else {
                backlog.dirty_bytes += segment.bytes;
                // The time of the first append counts too, so that a timestamp in the future cannot delay compaction.
                backlog.is_overdue |= [segment.first_timestamp, segment.created_ms]
                    .iter()
                    .any(|ms| is_overdue(*ms, config, wall_ms));
            }
            backlog.end_offset = segment.end;
        }
        backlog
    }

    pub fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes).max(1) as f64
    }

    /// As in Kafka, the ratio must exceed its minimum.
    pub(super) fn is_due(&self, config: &CompactionConfig) -> bool {
        self.is_overdue || self.dirty_ratio() > config.min_dirty_ratio
    }

    /// Whether the active segment is rolled, so that it can be compacted.
    ///
    /// A record can be overdue when it arrives, and every pass reads the whole log. So unless passes are cheap, timestamps
    /// cause at most one roll per `max.compaction.lag.ms`.
    pub(super) fn rolls(
        &self,
        active: &SegmentState,
        config: &CompactionConfig,
        has_coordinator: bool,
        last_pass_ms: Option<i64>,
        wall_ms: i64,
    ) -> bool {
        let may_pass = self.clean_bytes <= CHEAP_PASS_TIMES * active.bytes.max(BLOCK as u64)
            || last_pass_ms.is_none_or(|ms| is_overdue(ms, config, wall_ms));
        is_overdue(active.created_ms, config, wall_ms)
            || (is_overdue(active.first_timestamp, config, wall_ms) && may_pass && !self.is_blocked)
            || (has_coordinator && active.bytes > COORDINATOR_ROLL_BYTES.max(self.clean_bytes))
    }
}

fn is_overdue(ms: i64, config: &CompactionConfig, wall_ms: i64) -> bool {
    ms >= 0 && wall_ms.saturating_sub(ms) >= config.max_lag_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: CompactionConfig = CompactionConfig {
        min_dirty_ratio: 0.5,
        min_lag_ms: 0,
        max_lag_ms: i64::MAX,
        delete_retention_ms: 0,
    };

    /// Ten records and 100 bytes. Each record's timestamp is its offset.
    fn segment(base: i64) -> SegmentState {
        SegmentState {
            end: base + 10,
            bytes: 100,
            first_timestamp: base,
            max_timestamp: base + 9,
            ..SegmentState::empty(base)
        }
    }

    fn backlog(stable_offset: i64, config: &CompactionConfig) -> Backlog {
        Backlog::of([0, 10, 20].map(segment).iter(), 10, stable_offset, config, 100)
    }

    #[test]
    fn uncommitted_and_young_segments_are_not_dirty() {
        assert!(backlog(30, &CONFIG).is_due(&CONFIG));
        let half = Backlog {
            clean_bytes: 100,
            dirty_bytes: 100,
            end_offset: 20,
            is_overdue: false,
            is_blocked: true,
        };
        assert_eq!(backlog(29, &CONFIG), half);
        assert_eq!(backlog(30, &CompactionConfig { min_lag_ms: 72, ..CONFIG }), half);
        assert!(!half.is_due(&CONFIG));
    }

    #[test]
    fn the_maximum_lag_overrides_the_ratio_and_rolls_the_active_segment() {
        let config = CompactionConfig { max_lag_ms: 70, ..CONFIG };
        assert!(backlog(20, &config).is_due(&config));
        let backlog = backlog(30, &config);
        assert!(backlog.rolls(&segment(30), &config, false, None, 100));
        assert!(!backlog.rolls(&segment(31), &config, false, None, 100));
        assert!(!backlog.rolls(&SegmentState::empty(30), &config, true, None, 100));
    }

    #[test]
    fn old_timestamps_roll_a_large_log_once_per_maximum_lag() {
        let config = CompactionConfig { max_lag_ms: 70, ..CONFIG };
        let rolls = |backlog: Backlog, created_ms, last_pass_ms| {
            backlog.rolls(
                &SegmentState { created_ms, ..segment(30) },
                &config,
                false,
                Some(last_pass_ms),
                100,
            )
        };
        let (small, blocked) = (backlog(30, &config), backlog(20, &config));
        let large = Backlog { clean_bytes: 1 << 20, ..small };
        assert!(!rolls(large, 99, 31) && rolls(large, 99, 30) && rolls(large, 30, 99));
        assert!(rolls(small, 99, 99));
        assert!(!rolls(blocked, 99, 0) && rolls(blocked, 30, 0));
    }
}
