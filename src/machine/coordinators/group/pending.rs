//! Offsets that are committed in transactions (TxnOffsetCommit). They take effect with their transaction's marker.
//!
//! Of two records for one offset, the later one in the log wins, whatever the order of the markers. Compaction does the same.

use super::coordinator::{Coordinator, Now, Phase};
use super::load::LoadError;
use super::offsets::{CommittedOffset, NO_TOPIC_ID};
use super::records::{RecordKey, decode_key, decode_offset_value};
use super::reply::{FetchedGroup, FetchedPartition, FetchedTopic};
use ringlog_storage::transactions::Outcome;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A group, a topic and a partition.
pub(super) type OffsetKey = (Rc<str>, String, i32);

#[derive(Default)]
struct Slot {
    in_flight: usize,
    /// The committed records of undecided transactions, with their producer ids, in the order of the log.
    undecided: Vec<(i64, CommittedOffset)>,
}

#[derive(Default)]
pub(super) struct PendingOffsets {
    slots: BTreeMap<OffsetKey, Slot>,
    by_producer: BTreeMap<i64, BTreeSet<OffsetKey>>,
}

impl PendingOffsets {
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn contains(&self, group: &Rc<str>, topic: &str, partition: i32) -> bool {
        self.slots.contains_key(&(Rc::clone(group), topic.to_owned(), partition))
    }

    fn change<T>(&mut self, key: &OffsetKey, change: impl FnOnce(&mut Slot) -> T) -> T {
        let slot = self.slots.entry(key.clone()).or_default();
        let result = change(slot);
        if slot.in_flight == 0 && slot.undecided.is_empty() {
            self.slots.remove(key);
        }
        result
    }

    /// A record is on its way to the log.
    pub fn begin(&mut self, key: &OffsetKey) {
        self.change(key, |slot| slot.in_flight += 1);
    }

    /// That record is committed, or has failed if there is no value.
    pub fn finish(&mut self, key: OffsetKey, producer_id: i64, value: Option<CommittedOffset>) {
        self.change(&key, |slot| slot.in_flight -= 1);
        if let Some(value) = value {
            self.insert(key, producer_id, value);
        }
    }

    fn insert(&mut self, key: OffsetKey, producer_id: i64, value: CommittedOffset) {
        self.change(&key, |slot| {
            slot.undecided.retain(|(other, _)| *other != producer_id);
            slot.undecided.push((producer_id, value));
        });
        self.by_producer.entry(producer_id).or_default().insert(key);
    }

    /// A record outside of transactions, or a tombstone, is committed. The earlier ones can no longer win.
    pub fn supersede(&mut self, group: &str, topic: &str, partition: i32) {
        if !self.is_empty() {
            self.change(&(group.into(), topic.to_owned(), partition), |slot| slot.undecided.clear());
        }
    }

    /// Ends a transaction, and returns the offsets that take effect.
    fn end(&mut self, producer_id: i64, outcome: Outcome) -> Vec<(OffsetKey, CommittedOffset)> {
        let take = |slot: &mut Slot| {
            let at = slot.undecided.iter().position(|(other, _)| *other == producer_id)?;
            let (_, value) = slot.undecided.remove(at);
            (outcome == Outcome::Commit).then(|| drop(slot.undecided.drain(..at))).map(|()| value)
        };
        let keys = self.by_producer.remove(&producer_id).unwrap_or_default();
        keys.into_iter().filter_map(|key| self.change(&key, take).map(|value| (key, value))).collect()
    }

    /// The topics and partitions for which a group has pending offsets.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, i32)> {
        let keys = self.slots.range((group.into(), String::new(), i32::MIN)..).map(|(key, _)| key);
        keys.take_while(move |key| &*key.0 == group).map(|(_, topic, partition)| (topic.as_str(), *partition))
    }

    /// Replaces the offsets that a transaction may still change. A fetch of all offsets also lists those that are only pending.
    pub fn mark_unstable(&self, fetched: &mut FetchedGroup, is_for_all: bool) {
        let unstable = |partition| FetchedPartition {
            partition,
            offset: -1,
            leader_epoch: -1,
            is_unstable: true,
            metadata: String::new(),
            topic_id: NO_TOPIC_ID,
        };
        let pending: BTreeSet<(&str, i32)> = self.of_group(&fetched.group).collect();
        for topic in &mut fetched.topics {
            let is_pending =
                |found: &FetchedPartition| pending.contains(&(topic.name.as_str(), found.partition));
            if is_for_all {
                topic.partitions.retain(|found| !is_pending(found));
            }
            topic
                .partitions
                .iter_mut()
                .filter(|found| is_pending(found))
                .for_each(|found| *found = unstable(found.partition));
        }
        for (name, partition) in pending.into_iter().filter(|_| is_for_all) {
            match fetched.topics.iter_mut().find(|topic| topic.name == name) {
                Some(topic) => topic.partitions.push(unstable(partition)),
                None => fetched.topics.push(FetchedTopic {
                    name: name.to_owned(),
                    topic_id: NO_TOPIC_ID,
                    partitions: vec![unstable(partition)],
                }),
            }
        }
    }
}

impl Coordinator {
    /// As [`load`](Self::load), for a record of a transaction.
    pub fn load_pending(&mut self, key: &[u8], value: &[u8], producer_id: i64) -> Result<(), LoadError> {
        if let RecordKey::Offset { group, topic, partition } = decode_key(key).map_err(LoadError::Key)? {
            self.pending.insert(
                (group.into(), topic, partition),
                producer_id,
                decode_offset_value(value).map_err(LoadError::Value)?,
            );
        }
        Ok(())
    }

    /// A marker was loaded or is committed.
    pub fn end_transaction(&mut self, now: Now, producer_id: i64, outcome: Outcome) {
        if let Phase::Resigned(_) = self.phase {
            return;
        }
        for ((group, topic, partition), value) in self.pending.end(producer_id, outcome) {
            self.group_to_load(&group, now.wall_ms).offsets.set_durable(&topic, partition, value);
        }
    }

    /// Whether a group has members. Their generation is committed, which proves that this coordinator led at that time.
    pub fn has_members(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|group| !group.members.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_record_wins_whatever_the_order_of_the_markers() {
        let mut pending = PendingOffsets::default();
        for offset in 1..=4 {
            let value = CommittedOffset {
                offset,
                leader_epoch: -1,
                metadata: String::new(),
                commit_ms: 0,
                expire_ms: None,
                topic_id: NO_TOPIC_ID,
            };
            pending.insert(("g".into(), "t".to_owned(), 0), offset, value);
        }
        assert!(pending.end(3, Outcome::Abort).is_empty());
        assert_eq!(pending.end(2, Outcome::Commit)[0].1.offset, 2);
        assert!(pending.end(1, Outcome::Commit).is_empty());
        assert_eq!(pending.of_group("g").count(), 1);
        pending.supersede("g", "t", 0);
        assert!(
            pending.end(4, Outcome::Commit).is_empty()
                && pending.is_empty()
                && pending.by_producer.is_empty()
        );
    }
}
