//! Decisions about data directories.
//!
//! | file | what it decides |
//! |---|---|
//! | `report` | the directories of a registration |
//! | `claims` | the claims of replaced directories |
//! | `alter` | moves, and the flags of a directory |
//! | `drop` | giving up a directory |

mod alter;
pub(super) mod claims;
mod drop;
pub(super) mod report;
#[cfg(test)]
mod tests;

pub(crate) use alter::alter_directories;

use crate::base::error::ErrorCode;
use crate::cluster::metadata::command::ApiError;
use crate::cluster::metadata::directories::{Directory, DirectoryRecord, DirectoryState, choice};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::survivors::EPOCH_GAP;
use ringlog_storage::PartitionKey;
use std::borrow::Cow;
use uuid::Uuid;

/// The records of a decision in several steps, and the image with those applied.
pub(super) struct Draft<'a> {
    pub(super) image: Cow<'a, Image>,
    pub(super) records: Vec<Record>,
}

impl<'a> Draft<'a> {
    fn new(image: &'a Image) -> Draft<'a> {
        Draft { image: Cow::Borrowed(image), records: Vec::new() }
    }

    fn push(&mut self, record: Record) {
        self.image.to_mut().apply_record(&record);
        self.records.push(record);
    }

    fn extend(&mut self, records: Vec<Record>) {
        records.into_iter().for_each(|record| self.push(record));
    }

    /// Replaces one directory of a table.
    fn update(&mut self, node: i32, directory: &Directory) {
        let table = self.image.directories.of(node).expect("the directory is from this table");
        if !table.directories.contains(directory) {
            let updated =
                table.directories.iter().map(|it| if it.id == directory.id { directory } else { it });
            let record = table.with(updated.cloned().collect());
            self.push(record.of(node));
            self.cancel_blocked_moves(node);
        }
    }

    /// Cancels the moves whose source is offline, or whose target no longer accepts replicas.
    fn cancel_blocked_moves(&mut self, node: i32) {
        let image = &*self.image;
        let blocked = image.directory_moves().filter(|(of, key, it)| {
            *of == node && (image.is_replica_offline(node, key) || !image.accepts_replicas(node, it.target))
        });
        let records =
            blocked.map(|(_, key, _)| DirectoryRecord::Move { key, started: None }.of(node)).collect();
        self.extend(records);
    }

    /// Assigns the replicas of dropped directories to online ones, if there are any, unless another may have their log.
    fn vacate_dropped(&mut self, node: i32) {
        let image = &*self.image;
        let dropped = image.directories(node).iter().filter(|it| it.state == DirectoryState::Dropped);
        let (mut records, mut unplaced) = (Vec::new(), Vec::new());
        for key in dropped.flat_map(|it| replicas_in(image, node, it.id)) {
            match possible_holder(image, node, &key) {
                Some(directory) => records.push(DirectoryRecord::assignment(key, directory).of(node)),
                None => unplaced.push((key, image.shard_key(&key))),
            }
        }
        choice::assign(image, node, unplaced, &mut records);
        self.extend(records);
    }
}

/// The replicas that are assigned to a directory.
fn replicas_in(image: &Image, node: i32, directory: Uuid) -> Vec<PartitionKey> {
    let held = image.partitions().filter(|(_, _, partition)| partition.replicas.contains(&node));
    held.map(|(topic, partition, _)| PartitionKey { topic: topic.id, partition })
        .filter(|key| image.directory_of(node, key) == Some(directory))
        .take(image.directory_replicas(node, directory) as usize)
        .collect()
}

/// A directory that may have the log of a dropped replica. The metadata of a quorum recovery can be older than a
/// move, and the moved log would be deleted as a leftover if the replica opened elsewhere.
fn possible_holder(image: &Image, node: i32, key: &PartitionKey) -> Option<Uuid> {
    image.partition(key.topic, key.partition).filter(|it| it.leader_epoch >= EPOCH_GAP)?;
    let table = image.directories.of(node)?;
    let in_use = || table.directories.iter().filter(|it| it.state != DirectoryState::Dropped);
    // A registration has found a copy in the preferred directory.
    let preferred = in_use().find(|it| table.preferences.get(key) == Some(&it.id));
    preferred.or_else(|| in_use().find(|it| !it.is_online())).map(|it| it.id)
}

fn invalid(message: String) -> Result<(), ApiError> {
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}
