//! What advances the log start offset: retention by time and size, DeleteRecords, and coordinator snapshots.
//!
//! The log start of a tiered partition is in its pointer, and `archive::retention` advances it.

use super::effect::Outbox;
use super::logs::Logs;
use super::queue::Queued;
use super::waits::{Waiter, WalWaiter};
use super::{
    Effect, Host, LogEvent, Partition, PartitionTable, ReplicaManager, ReplicaView, SECOND_MS, Until,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::config::{BrokerConfig, TopicConfig};
use crate::data_plane::partition::WalPosition;
use ringlog_storage::PartitionKey;
use ringlog_storage::checkpoint::SegmentState;
use ringlog_storage::store::{PartitionIx, ReusePolicy, StartCause};

/// The first retention check is at most this long after the start, as in Kafka. It is not immediate, because the clock of
/// a host that has just booted may be wrong.
pub const FIRST_RETENTION_MS: u64 = 30_000;
/// Segments of up to this size are cheap to delete and allocate, and are not reused.
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;
/// DeleteRecords waits for a backup's lease for half of its timeout, and at most this long.
const POSTPONE_MS_MAX: u64 = 15_000;

pub(super) fn interval_ms(config: &BrokerConfig) -> u64 {
    config.retention_check_interval_ms.max(SECOND_MS)
}

/// A compacted topic reuses no segments: they may hold values that a tombstone has deleted.
pub(super) fn reuse_policy(broker: &BrokerConfig, topic: &TopicConfig) -> Option<ReusePolicy> {
    let is_local = topic.remote_storage && !topic.remote_copy_disabled;
    (topic.cleanup_policy.delete && !topic.cleanup_policy.compact).then(|| ReusePolicy {
        retention_ms: if is_local { topic.local_retention_ms } else { topic.retention_ms },
        retention_bytes: if is_local { topic.local_retention_bytes } else { topic.retention_bytes },
        check_interval_ms: interval_ms(broker),
        small_segment_bytes: SMALL_SEGMENT_BYTES,
    })
}

/// A DeleteRecords request for one partition.
pub(super) struct Deletion<H: Host> {
    pub token: H::WaitToken,
    offset: i64,
    timeout_ms: u64,
    next: Step,
    /// Set once it has met a lease.
    pub postponed_until_ms: Option<u64>,
}

#[derive(Clone, Copy)]
enum Step {
    /// Wait until the appends that came before the request are durable, so that it can delete them.
    AwaitAppends,
    /// Advance the log start offset, and wait until that is durable.
    Advance,
    /// Wait until the followers have done the same.
    AwaitFollowers,
    Respond,
}

impl<H: Host> ReplicaManager<H> {
    /// Deletes the records below `offset`, or below the high watermark if it is -1. Completes `token` with the low
    /// watermark once no replica that may become leader has them. The timeout covers the wait for followers.
    pub fn delete_records(
        &mut self,
        now: Time,
        (key, leader_epoch): (&PartitionKey, i32),
        offset: i64,
        timeout_ms: u64,
        token: H::WaitToken,
    ) {
        let ix = match self.table.find_leader(key, leader_epoch) {
            Ok(partition) => partition.ix,
            Err(error) => return self.out.push(Effect::Completed(token, Err(error))),
        };
        let deletion =
            Deletion { token, offset, timeout_ms, next: Step::AwaitAppends, postponed_until_ms: None };
        if self.queues.len(ix) > 0 {
            self.queues.push_back(ix, Queued::Deletion(deletion));
        } else {
            self.continue_deletion(now, ix, deletion);
        }
    }

    pub(super) fn continue_deletion(&mut self, now: Time, ix: PartitionIx, deletion: Deletion<H>) {
        let partition = match self.table.leader(ix) {
            Ok(partition) => partition,
            Err(error) => return self.out.push(Effect::Completed(deletion.token, Err(error))),
        };
        match deletion.next {
            Step::AwaitAppends => {
                let until = (Until::Durable, self.logs.store.end_offset(ix));
                self.wait(
                    now,
                    ix,
                    until,
                    None,
                    Waiter::Deletion(Deletion { next: Step::Advance, ..deletion }),
                );
            }
            Step::Advance if self.logs.store.is_paused(ix) => self.waits.insert_paused(ix, deletion),
            Step::Advance => {
                let high_watermark = self.view().high_watermark(partition);
                let offset = if deletion.offset == -1 { high_watermark } else { deletion.offset };
                if !(0..=high_watermark).contains(&offset) {
                    return self
                        .out
                        .push(Effect::Completed(deletion.token, Err(ErrorCode::OFFSET_OUT_OF_RANGE)));
                }
                let until_ms = deletion
                    .postponed_until_ms
                    .unwrap_or(now.ms() + POSTPONE_MS_MAX.min(deletion.timeout_ms / 2));
                if offset > self.view().leased_from(now, partition) && now.ms() < until_ms {
                    let deletion = Deletion { offset, postponed_until_ms: Some(until_ms), ..deletion };
                    return self.waits.insert_paused(ix, deletion);
                }
                let frame = self.advance_start(ix, offset);
                let deletion = Deletion { offset, next: Step::AwaitFollowers, ..deletion };
                self.waits.insert_wal(frame, WalWaiter::Deletion(ix, deletion));
                self.complete_wal_waits(now, frame.volume);
            }
            Step::AwaitFollowers => {
                let (until, deadline_ms) =
                    ((Until::LowWatermark, deletion.offset), now.ms() + deletion.timeout_ms);
                let waiter = Waiter::Deletion(Deletion { next: Step::Respond, ..deletion });
                self.wait(now, ix, until, Some(deadline_ms), waiter);
            }
            Step::Respond => {
                let low_watermark = self.logs.offset(partition, Until::LowWatermark);
                self.out.push(Effect::Completed(deletion.token, Ok(low_watermark)));
            }
        }
    }

    pub(super) fn resume_postponed_deletions(&mut self, now: Time) {
        for (ix, deletion) in self.waits.take_postponed() {
            self.continue_deletion(now, ix, deletion);
        }
    }

    /// Advances the log start offset to `offset`, unless it is already there. Returns the WAL frame after which that is
    /// durable. The log must not be paused.
    ///
    /// For a tiered partition it only proposes the offset: [`Until::LowWatermark`] shows when that is committed.
    pub(crate) fn advance_start(&mut self, ix: PartitionIx, offset: i64) -> WalPosition {
        if self.archive.retention.request_start(ix, offset, &self.metadata.image, &mut self.proposals) {
            return WalPosition::last(ix, &self.logs.store);
        }
        advance_local_start(&self.table, &mut self.logs, &mut self.out, ix, offset, StartCause::Deletion)
    }

    /// Deletes segments by time and size, and expires idle producers.
    pub fn apply_retention(&mut self, now: Time) {
        self.queues.producers.expire(now, &self.metadata, &mut self.logs.store);
        self.cleaner.leases.remove_expired(now.ms());
        self.archive.retention.schedule();
        self.archive.collector.schedule_tombstones();
        let mut starts = Vec::new();
        for partition in self.table.partitions() {
            let (store, ix) = (&mut self.logs.store, partition.ix);
            if store.is_paused(ix) {
                self.schedule.retention_ms = self.schedule.retention_ms.min(now.ms() + SECOND_MS);
            } else if store.start_offset(ix) == store.end_offset(ix) {
                // The active segment may still hold deleted records. Rolling an empty segment does nothing.
                store.roll(ix);
            } else if !self.archive.retention.is_tiered(ix)
                && let Some(start) = self.view().retained_start(now, partition)
            {
                starts.push((ix, partition.topic.clone(), partition.key.partition, start));
            }
        }
        for (ix, topic, partition, log_start_offset) in starts {
            advance_local_start(
                &self.table,
                &mut self.logs,
                &mut self.out,
                ix,
                log_start_offset,
                StartCause::Retention,
            );
            self.out.push(Effect::Log(LogEvent::Retention { topic, partition, log_start_offset }));
        }
    }
}

impl<H: Host> ReplicaView<'_, H> {
    /// The first offset that a backup still needs.
    fn leased_from(&self, now: Time, partition: &Partition) -> i64 {
        let (store, ix) = (&self.logs.store, partition.ix);
        let bounds = self.cleaner.leases.bounds(now.ms(), partition, self.is_read_only(store.volume_of(ix)));
        bounds.uncopied.max(self.logs.log_start(partition))
    }

    /// The log start offset after retention, if retention advances it. The partition is not tiered.
    fn retained_start(&self, now: Time, partition: &Partition) -> Option<i64> {
        // A follower takes the log start offset from its leader.
        let is_follower = partition.is_replicated && !partition.is_leader;
        let config = &partition.config;
        if !config.cleanup_policy.delete
            || is_follower
            || partition.has_coordinator()
            || partition.is_importing()
        {
            return None;
        }
        let before = expired_before(now, config.retention_ms);
        let segments = self.logs.store.segments(partition.ix);
        let limit = self.high_watermark(partition).min(self.leased_from(now, partition));
        let start = retained_from(&segments, before, config.retention_bytes, limit)?;
        (start > self.logs.store.start_offset(partition.ix)).then_some(start)
    }
}

fn advance_local_start<H: Host>(
    table: &PartitionTable,
    logs: &mut Logs<H::Buffer>,
    out: &mut Outbox<H>,
    ix: PartitionIx,
    offset: i64,
    cause: StartCause,
) -> WalPosition {
    if offset <= logs.store.start_offset(ix) {
        // Another request may have advanced it just now.
        return WalPosition::last(ix, &logs.store);
    }
    let partition = table.get(ix).expect("the store has just used the handle");
    assert!(offset <= logs.offset(partition, Until::HighWatermark), "only committed records are deleted");
    out.push(Effect::Reschedule);
    WalPosition::of(ix, logs.advance_start(partition, offset, cause), &logs.store)
}

/// The timestamp below which records have expired.
pub(super) fn expired_before(now: Time, retention_ms: Option<u64>) -> Option<i64> {
    retention_ms.map(|ms| now.wall_ms.saturating_sub(i64::try_from(ms).unwrap_or(i64::MAX)))
}

/// The end of the last segment that retention deletes, if it deletes any. It never deletes beyond `limit`.
///
/// By time, a segment goes if its newest record is older than `before`. Without timestamps the time of its last append
/// counts, and it stays if that is unknown too. By size, a segment goes if the rest still has at least `bytes`; as in
/// Kafka, only 0 deletes the last segment with records.
pub(super) fn retained_from(
    segments: &[SegmentState],
    before: Option<i64>,
    bytes: Option<u64>,
    limit: i64,
) -> Option<i64> {
    let mut total: u64 = segments.iter().map(|s| s.bytes).sum();
    let mut start = None;
    for segment in segments {
        let written = segment.newest_ms().filter(|_| segment.bytes > 0);
        let aged = written.zip(before).is_some_and(|(written, before)| written < before);
        let large = segment.bytes > 0 && bytes.is_some_and(|bytes| total - segment.bytes >= bytes);
        if !(aged || large) || segment.end > limit {
            break;
        }
        total -= segment.bytes;
        start = Some(segment.end);
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(ends: &[(i64, u64, i64)]) -> Vec<SegmentState> {
        let mut base = 0;
        ends.iter()
            .map(|(end, bytes, max_timestamp)| {
                let (end, bytes, max_timestamp) = (*end, *bytes, *max_timestamp);
                let segment = SegmentState { end, bytes, max_timestamp, ..SegmentState::empty(base) };
                base = end;
                segment
            })
            .collect()
    }

    #[test]
    fn time_takes_segments_from_the_oldest_on() {
        let all = segments(&[(10, 100, 50), (20, 100, 40), (30, 100, 90)]);
        assert_eq!(retained_from(&all, Some(60), None, 30), Some(20));
        assert_eq!(retained_from(&all, Some(50), None, 30), None, "not older than the limit");
        assert_eq!(retained_from(&all, Some(100), None, 30), Some(30), "the active segment too");
        assert_eq!(retained_from(&all, Some(100), None, 25), Some(20), "never what is not committed");
        assert_eq!(retained_from(&segments(&[(0, 0, -1)]), Some(100), None, 0), None, "nothing there");
    }

    #[test]
    fn records_without_timestamps_are_as_old_as_the_last_append() {
        let mut all = segments(&[(10, 100, -1), (20, 100, -1)]);
        assert_eq!(retained_from(&all, Some(i64::MAX), None, 20), None, "of no known age");
        (all[0].appended_ms, all[1].appended_ms) = (50, 70);
        assert_eq!(retained_from(&all, Some(50), None, 20), None);
        assert_eq!(retained_from(&all, Some(51), None, 20), Some(10));
        assert_eq!(retained_from(&all, Some(71), None, 20), Some(20));
        all[0].max_timestamp = 60;
        assert_eq!(retained_from(&all, Some(60), None, 20), None, "a timestamp goes first");
    }

    #[test]
    fn size_keeps_at_least_what_is_asked() {
        let all = segments(&[(10, 100, 50), (20, 100, 60), (30, 100, 70)]);
        assert_eq!(retained_from(&all, None, Some(150), 30), Some(10));
        assert_eq!(retained_from(&all, None, Some(100), 30), Some(20));
        assert_eq!(retained_from(&all, None, Some(1), 30), Some(20));
        assert_eq!(retained_from(&all, None, Some(0), 30), Some(30), "the active segment too");
        assert_eq!(retained_from(&all, None, Some(0), 29), Some(20), "never what is not committed");
        assert_eq!(retained_from(&segments(&[(0, 0, -1)]), None, Some(0), 0), None, "nothing there");
        assert_eq!(retained_from(&all, None, Some(300), 30), None);
    }
}
