//! How much of a log may be compacted, and when that is worth a pass.

use crate::machine::config::CompactionConfig;
use ringlog_storage::checkpoint::SegmentState;

/// A coordinator replays its whole log after each election. So its active segment is rolled as soon as it is larger than
/// this and than the compacted part, whatever `segment.bytes` is.
const COORDINATOR_ROLL_BYTES: u64 = 512 << 10;

/// The sealed segments of a log, divided at its clean offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backlog {
    pub clean_bytes: u64,
    /// Committed, at least `min.compaction.lag.ms` old, and not compacted yet.
    pub dirty_bytes: u64,
    /// The end of the dirty bytes.
    pub end_offset: i64,
    /// Some of them are older than `max.compaction.lag.ms`.
    pub is_overdue: bool,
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
                break;
            } else {
                backlog.dirty_bytes += segment.bytes;
                backlog.is_overdue |= is_overdue(segment, config, wall_ms);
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
    pub(super) fn rolls(
        &self,
        active: &SegmentState,
        config: &CompactionConfig,
        has_coordinator: bool,
        wall_ms: i64,
    ) -> bool {
        is_overdue(active, config, wall_ms)
            || (has_coordinator && active.bytes > COORDINATOR_ROLL_BYTES.max(self.clean_bytes))
    }
}

/// The time of the first append counts too, so that a timestamp in the future cannot delay compaction.
fn is_overdue(segment: &SegmentState, config: &CompactionConfig, wall_ms: i64) -> bool {
    [segment.first_timestamp, segment.created_ms]
        .iter()
        .any(|ms| *ms >= 0 && wall_ms.saturating_sub(*ms) >= config.max_lag_ms)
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
        let half = Backlog { clean_bytes: 100, dirty_bytes: 100, end_offset: 20, is_overdue: false };
        assert_eq!(backlog(29, &CONFIG), half);
        assert_eq!(backlog(30, &CompactionConfig { min_lag_ms: 72, ..CONFIG }), half);
        assert!(!half.is_due(&CONFIG));
    }

    #[test]
    fn the_maximum_lag_overrides_the_ratio_and_rolls_the_active_segment() {
        let config = CompactionConfig { max_lag_ms: 70, ..CONFIG };
        let backlog = backlog(20, &config);
        assert!(backlog.is_due(&config));
        assert!(backlog.rolls(&segment(30), &config, false, 100));
        assert!(!backlog.rolls(&segment(31), &config, false, 100));
        assert!(!backlog.rolls(&SegmentState::empty(30), &config, true, 100));
    }
}
