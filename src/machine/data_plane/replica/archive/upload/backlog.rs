//! What a leader may upload, and when.

use crate::data_plane::replica::archive::{ArchiveOptions, Context};
use crate::data_plane::replica::{Host, Partition, Until};
use crate::tiered::archive::mutant::{self, Mutant};
use std::ops::Range;

/// The budget holds this many objects, so that reading one overlaps with writing others.
const OBJECTS_PER_BUDGET_MIN: usize = 4;
/// Short local retention causes no more than a round in this time.
const RETENTION_WAIT_MS_MIN: u64 = 1_000;

/// The size of a full object.
pub(super) fn object_bytes(options: &ArchiveOptions) -> usize {
    options.object_bytes.min(options.upload_bytes / OBJECTS_PER_BUDGET_MIN).max(1)
}

/// Invariant B: the records below this offset are committed, durable, and in no undecided transaction.
pub(super) fn stable_end<H: Host>(cx: &Context<'_, H>, partition: &Partition) -> i64 {
    let durable = cx.logs.offset(partition, Until::Durable);
    if mutant::on(Mutant::UploadsUnstable) {
        return durable;
    }
    cx.logs
        .store
        .last_stable_offset(partition.ix, cx.logs.offset(partition, Until::HighWatermark).min(durable))
}

/// The size of these offsets. Sealed segments count whole or not at all.
pub(super) fn estimate_bytes<H: Host>(
    cx: &Context<'_, H>,
    partition: &Partition,
    offsets: Range<i64>,
) -> u64 {
    let from = |offset| cx.logs.store.bytes_from(partition.ix, offset);
    from(offsets.start).saturating_sub(from(offsets.end))
}

/// How long these offsets may wait for an object to fill.
pub(super) fn wait_ms<H: Host>(cx: &Context<'_, H>, partition: &Partition, offsets: Range<i64>) -> u64 {
    let (config, store) = (&partition.config, &cx.logs.store);
    // Local retention may want a closed segment at any time. Consumers cannot pass a gap before it is filled.
    let is_needed = store.segment_start(partition.ix, offsets.end).max(store.start_offset(partition.ix))
        > offsets.start
        || config.local_retention_bytes == Some(0);
    let retention_ms = if is_needed { 0 } else { config.local_retention_ms.unwrap_or(u64::MAX) };
    retention_ms.max(RETENTION_WAIT_MS_MIN).min(cx.metadata.config.remote.upload_interval_ms)
}

/// Since when committed records have waited under this leader. It does not trust their timestamps.
#[derive(Default)]
pub(super) struct Lag {
    pub since_ms: Option<u64>,
    /// The records from this offset on were committed after this time.
    sample: Option<(i64, u64)>,
}

impl Lag {
    pub fn update(&mut self, now_ms: u64, unarchived: Range<i64>) {
        let passed = self.sample.take_if(|(offset, _)| *offset <= unarchived.start);
        let since_ms = passed.map(|(_, at_ms)| at_ms).or(self.since_ms).unwrap_or(now_ms);
        self.since_ms = (!unarchived.is_empty()).then_some(since_ms);
    }

    pub fn on_round(&mut self, now_ms: u64, high_watermark: i64) {
        self.sample.get_or_insert((high_watermark, now_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_a_busy_partition_stays_bounded_and_grows_once_uploads_stop() {
        let mut lag = Lag::default();
        for now in 0..100 {
            lag.update(now, now as i64..now as i64 + 2);
            lag.on_round(now, now as i64 + 2);
            assert!(now - lag.since_ms.unwrap() < 4);
        }
        lag.update(500, 99..600);
        assert_eq!(lag.since_ms, Some(96));
        lag.update(501, 600..600);
        assert_eq!(lag.since_ms, None);
    }
}
