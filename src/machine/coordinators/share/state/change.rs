//! Changes the states of one group, and collects the records for that.

use super::mutant::{self, Mutant};
use super::record::record;
use super::table::Table;
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::Topic;
use crate::coordinators::coordinator::Environment;
use crate::coordinators::group::StateRecord;
use crate::data_plane::call::share::{Load, Snapshot, Stored, Version, Write};
use ringlog_storage::PartitionKey;

/// The changes of one request. Each is applied at once.
pub(super) struct Change<'a> {
    pub now: Time,
    pub env: &'a Environment,
    pub table: &'a mut Table,
    pub group: &'a str,
    pub records: &'a mut Vec<StateRecord>,
    /// The limit that has refused a part of the request.
    pub limit: Option<&'static str>,
}

impl Change<'_> {
    pub fn load(&mut self, load: Load, is_subscribed: impl Fn(&Topic) -> bool) -> Result<Stored, ErrorCode> {
        let (Load { key, leader_epoch, .. }, image) = (load, &self.env.image);
        let found = image.topic(key.topic).zip(image.partition(key.topic, key.partition));
        let (topic, partition) = found.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let known = self.table.get(self.group, &key);
        if leader_epoch < known.map_or(0, |it| it.version.leader_epoch).max(partition.leader_epoch) {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        let stored = match known.cloned() {
            // One record per request is enough to prove that this coordinator is not deposed, and has missed no reset.
            Some(known) if known.version.leader_epoch == leader_epoch && !self.records.is_empty() => {
                return Ok(known);
            }
            Some(known) if known.version.leader_epoch == leader_epoch => known,
            Some(known) => {
                Stored { version: Version { leader_epoch, sequence: 0, ..known.version }, ..known }
            }
            None if is_subscribed(topic) => {
                self.admit(1, 0)?;
                let is_added = key.partition >= self.table.initial_partitions(self.group, topic);
                self.new_state(topic, leader_epoch, if is_added { 0 } else { -1 })
            }
            None => return Err(ErrorCode::GROUP_ID_NOT_FOUND),
        };
        self.store(key, stored.clone());
        Ok(stored)
    }

    pub fn write(&mut self, Write { key, version, snapshot }: Write) -> Result<(), ErrorCode> {
        let known = self.table.get(self.group, &key).ok_or(ErrorCode::FENCED_STATE_EPOCH)?;
        if known.version == version && known.snapshot == snapshot {
            return Ok(());
        }
        check_version(known.version, version)?;
        if !snapshot.is_valid() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let initial_partitions = known.initial_partitions;
        self.admit(0, snapshot.ranges.len().saturating_sub(known.snapshot.ranges.len()))?;
        self.store(
            key,
            Stored { version, snapshot, initial_partitions, written_epoch: version.leader_epoch },
        );
        Ok(())
    }

    pub fn reset(&mut self, topic: &Topic, key: PartitionKey, start_offset: i64) {
        let old = self.table.get(self.group, &key).map(|known| known.version);
        let new = self.new_state(topic, old.map_or(0, |old| old.leader_epoch), start_offset);
        let version = old.filter(|_| mutant::on(Mutant::ResetKeepsVersion)).unwrap_or(new.version);
        self.store(key, Stored { version, ..new });
    }

    pub fn delete(&mut self, key: &PartitionKey) {
        self.records.push(record(self.now, self.group, key, None));
        self.table.remove(self.group, key);
    }

    /// Checks that the group may grow by so many states and ranges.
    pub fn admit(&mut self, states: usize, ranges: usize) -> Result<(), ErrorCode> {
        self.table.admit(self.env, self.group, states, ranges).map_err(|limit| {
            self.limit = Some(limit);
            ErrorCode::GROUP_MAX_SIZE_REACHED
        })
    }

    fn new_state(&mut self, topic: &Topic, leader_epoch: i32, start_offset: i64) -> Stored {
        Stored {
            version: Version {
                state_epoch: self.table.next_state_epoch(self.env),
                leader_epoch,
                sequence: 0,
            },
            snapshot: Snapshot { start_offset, ranges: Vec::new() },
            initial_partitions: self.table.initial_partitions(self.group, topic),
            written_epoch: -1,
        }
    }

    fn store(&mut self, key: PartitionKey, stored: Stored) {
        self.records.push(record(self.now, self.group, &key, Some(&stored)));
        self.table.insert(self.group, key, stored);
    }
}

/// Checks that a write may replace the stored version.
fn check_version(stored: Version, new: Version) -> Result<(), ErrorCode> {
    if new.leader_epoch < stored.leader_epoch {
        return if mutant::on(Mutant::IgnoresLeaderEpoch) {
            Ok(())
        } else {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        };
    }
    let is_loaded = (new.state_epoch, new.leader_epoch) == (stored.state_epoch, stored.leader_epoch);
    let is_later = new.sequence > stored.sequence || mutant::on(Mutant::IgnoresSequence);
    if is_loaded && is_later { Ok(()) } else { Err(ErrorCode::FENCED_STATE_EPOCH) }
}
