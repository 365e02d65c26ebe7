//! What the reader keeps for each partition, and the partition's entries in requests.

use super::batches::Compared;
use super::cursor::Cursor;
use super::overlap::{self, Overlap};
use super::refused;
use super::view::may_be_same;
use crate::contract::kafka::{EpochEnd, EpochQuery, FetchPartition, Fetched, TopicMetadata, TopicPartition};
use crate::contract::{CallError, Calls, RetryTimer};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::Checkpoint;
use uuid::Uuid;

/// The source of a partition.
pub(super) struct Origin {
    pub at: TopicPartition,
    pub topic_id: Uuid,
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_ms: Option<i64>,
    pub is_tiered: bool,
}

impl Origin {
    /// The leader and its epoch, unless it is older than `known_epoch`.
    pub fn leader(&self, topic: Option<&TopicMetadata>, known_epoch: i32) -> Result<(i32, i32), CallError> {
        let topic = topic.filter(|it| may_be_same(it.id, self.topic_id));
        let topic = topic.ok_or_else(|| refused(ErrorCode::UNKNOWN_TOPIC_ID))?;
        let partition = topic.partitions.get(self.at.partition as usize);
        match partition.and_then(|it| Some((it.leader?, it.leader_epoch))) {
            // A deposed leader would report a truncation. Without topic ids, a lower epoch can mean a new topic.
            Some((_, epoch)) if !self.topic_id.is_nil() && (0..known_epoch).contains(&epoch) => {
                let message = format!(
                    "the leader epoch of {} fell from {known_epoch} to {epoch} (if the source runs from old data \
                     directories, delete the copy and mirror the topic again)",
                    self.at
                );
                Err(CallError::Refused(ApiError::new(ErrorCode::LEADER_NOT_AVAILABLE, message)))
            }
            Some(leader) => Ok(leader),
            None if topic.error.is_error() => Err(refused(topic.error)),
            None => Err(refused(ErrorCode::LEADER_NOT_AVAILABLE)),
        }
    }
}

/// A partition's next request. The first two check a new leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Replacements,
    EpochEnd,
    LogStart,
    /// The outcome of a transaction whose marker may be lost.
    Outcome,
    Backlog,
    Poll,
}

/// Fetches that return no records although the source has some. A tiered Kafka 3.7 abandons a read of its store when the
/// fetch's wait ends, so the wait has to grow until it covers that read.
#[derive(Default)]
pub(super) struct Stall {
    pub wait_ms: i32,
    /// The time of the first such fetch since the last progress or report.
    pub since_ms: Option<u64>,
}

impl Stall {
    const WAIT_MS_MIN: i32 = 200;
    pub const WAIT_MS_MAX: i32 = 10_000;

    /// Counts such a fetch. Returns whether they have lasted for `limit_ms`.
    pub fn extend(&mut self, now_ms: u64, limit_ms: u64) -> bool {
        self.wait_ms = (2 * self.wait_ms).clamp(Stall::WAIT_MS_MIN, Stall::WAIT_MS_MAX);
        self.since_ms.get_or_insert(now_ms);
        self.since_ms.take_if(|since_ms| now_ms - *since_ms >= limit_ms).is_some()
    }
}

pub(super) struct Slot {
    pub generation: u64,
    pub origin: Origin,
    pub cursor: Cursor,
    pub leader: i32,
    /// The cursor waits until this check has ended.
    pub overlap: Overlap,
    /// The leader's count at the last fetch.
    pub outages: u64,
    pub compared: Compared,
    pub backoff: RetryTimer,
    pub is_failing: bool,
    /// Since when the source has ended below the copy. A new leader's high watermark can do so briefly.
    pub short_since_ms: Option<u64>,
    pub stall: Stall,
}

impl Slot {
    /// The first request to a new leader.
    pub fn first_need(&self) -> Need {
        if self.cursor.checkpoint.relies_on.is_some() {
            Need::Replacements
        } else {
            self.need_after_replacements()
        }
    }

    fn need_after_replacements(&self) -> Need {
        let has_epochs = self.cursor.checkpoint.source_epoch.min(self.cursor.leader_epoch) >= 0;
        if has_epochs { Need::EpochEnd } else { Need::Backlog }
    }

    /// Returns the next request.
    pub fn check(&self, need: Need, end: EpochEnd) -> Result<Need, String> {
        match need {
            Need::Replacements => {
                self.cursor.check_replacements(end).map(|()| self.need_after_replacements())
            }
            _ => self.cursor.check_epoch(end).map(|()| Need::Backlog),
        }
    }

    /// Repeats the check of the overlap if the leader has had an outage since the last fetch.
    pub fn prepare_fetch(&mut self, outages: u64) {
        if std::mem::replace(&mut self.outages, outages) != outages {
            self.overlap = self.cursor.overlap();
        }
    }

    pub fn fetch(&self, max_bytes: i32) -> FetchPartition {
        let (at, topic_id) = (self.origin.at.clone(), self.origin.topic_id);
        let (offset, max_bytes) = match self.overlap.offset() {
            Some(offset) => (offset, max_bytes.min(overlap::FETCH_BYTES)),
            None => (self.cursor.position, max_bytes),
        };
        FetchPartition { at, topic_id, current_leader_epoch: self.cursor.leader_epoch, offset, max_bytes }
    }

    /// Fetches one batch of the transaction that is checked next.
    pub fn outcome_query(&self) -> FetchPartition {
        let offset = self.cursor.markers.as_ref().and_then(|it| it.next_check());
        FetchPartition { offset: offset.expect("a check is due"), ..self.fetch(1) }
    }

    /// Returns the next request.
    pub fn check_outcome(&mut self, fetched: &Fetched) -> Result<Need, String> {
        let markers = self.cursor.markers.as_mut().expect("a check was due");
        markers.check(fetched)?;
        Ok(markers.next_check().map_or(Need::Backlog, |_| Need::Outcome))
    }

    pub fn epoch_query(&self, need: Need) -> EpochQuery {
        let Checkpoint { source_epoch, relies_on, .. } = self.cursor.checkpoint;
        let leader_epoch = relies_on.filter(|_| need == Need::Replacements).map_or(source_epoch, |it| it.0);
        EpochQuery {
            at: self.origin.at.clone(),
            current_leader_epoch: self.cursor.leader_epoch,
            leader_epoch,
        }
    }

    pub fn skip_to(&mut self, log_start: i64, warns: bool, calls: &mut Calls) -> Result<(), String> {
        if self.overlap.offset().is_some_and(|offset| offset < log_start) {
            return self.overlap.on_equal(log_start);
        }
        let expired = self.cursor.skip_to(log_start)?;
        // Only the first time, because Kafka Streams trims its repartition topics constantly.
        if warns && expired > 0 && expired == self.cursor.checkpoint.expired {
            calls.warn(format!(
                "{}: the source deleted {expired} offsets before they were copied",
                self.origin.at
            ));
        }
        Ok(())
    }

    pub fn succeed(&mut self) {
        self.backoff.reset();
        self.is_failing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::kafka::PartitionMetadata;

    #[test]
    fn an_older_leader_is_retried_with_the_reason() {
        let (id, at) = (Uuid::max(), TopicPartition { topic: "t".into(), partition: 0 });
        let origin = Origin { at, topic_id: id, tombstone_ms: None, is_tiered: false };
        let partitions = vec![PartitionMetadata { leader: Some(7), leader_epoch: 2, replicas: 1 }];
        let topic =
            TopicMetadata { name: "t".into(), id, error: ErrorCode::NONE, is_internal: false, partitions };
        assert_eq!(origin.leader(Some(&topic), 2).unwrap(), (7, 2));
        let error = origin.leader(Some(&topic), 3).unwrap_err();
        assert!(error.is_retriable() && error.to_string().contains("fell from 3 to 2"), "{error}");
    }
}
