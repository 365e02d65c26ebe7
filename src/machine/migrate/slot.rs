//! What the reader keeps for each partition, and the partition's entries in requests.

use super::batches::Compared;
use super::cursor::Cursor;
use crate::import::request::Checkpoint;
use crate::transfer::kafka::{EpochEnd, EpochQuery, FetchPartition, TopicPartition};
use crate::transfer::{Backoff, Calls};
use uuid::Uuid;

/// The source of a partition.
pub(super) struct Origin {
    pub at: TopicPartition,
    pub topic_id: Uuid,
    /// `delete.retention.ms`, if the topic is compacted.
    pub tombstone_ms: Option<i64>,
}

/// A partition's next request. The first two check a new leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Replacements,
    EpochEnd,
    LogStart,
    Backlog,
    Poll,
}

pub(super) struct Slot {
    pub generation: u64,
    pub origin: Origin,
    pub cursor: Cursor,
    pub leader: i32,
    pub compared: Compared,
    pub backoff: Backoff,
    pub is_failing: bool,
    /// Since when the source has ended below the copy. A new leader's high watermark can do so briefly.
    pub short_since_ms: Option<u64>,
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

    pub fn fetch(&self, max_bytes: i32) -> FetchPartition {
        let (at, topic_id, offset) = (self.origin.at.clone(), self.origin.topic_id, self.cursor.position);
        FetchPartition { at, topic_id, current_leader_epoch: self.cursor.leader_epoch, offset, max_bytes }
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
