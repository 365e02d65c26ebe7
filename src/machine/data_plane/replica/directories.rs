//! Which copy of a replica is opened, and which copies are deleted.
//!
//! A move by the previous process can be committed until this process has registered. So a broker with several directories
//! neither opens nor deletes a copy before its registration is in the image.

use super::metadata::Metadata;
use crate::cluster::metadata::Topic;
use crate::cluster::metadata::directories::{DirectoryChange, DirectoryState};
use crate::data_plane::partition::directory_mutant::{self as mutant, Mutant};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{Store, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;
use std::sync::Arc;
use uuid::Uuid;

impl Metadata {
    /// Whether the controller assigns this broker's replicas to directories.
    #[inline]
    pub fn has_assignments(&self) -> bool {
        self.identity.directories.len() > 1 || !self.image.directories(self.identity.node_id).is_empty()
    }

    /// The volume of a directory, if this process uses it.
    pub fn volume_of(&self, directory: Uuid) -> Option<VolumeIx> {
        (0..)
            .zip(self.identity.directories.iter())
            .find(|(_, id)| **id == directory)
            .map(|(at, _)| VolumeIx(at))
    }

    /// The path of a volume, for log messages.
    pub fn path_of(&self, volume: VolumeIx) -> String {
        let id = self.identity.directories[volume.index()];
        let known = self.image.directories(self.identity.node_id).iter().find(|known| known.id == id);
        known.map_or_else(|| id.to_string(), |known| known.path.to_string())
    }

    fn is_replica(&self, key: &PartitionKey) -> bool {
        let record = self.image.partition(key.topic, key.partition);
        record.is_some_and(|record| record.replicas.contains(&self.identity.node_id))
    }

    /// The directory of this broker's replica, if it has one and the assignment is final.
    fn assigned_directory(&self, key: &PartitionKey) -> Option<Uuid> {
        let directory = self.image.directory_of(self.identity.node_id, key)?;
        (self.is_replica(key) && self.is_registered(&self.image)).then_some(directory)
    }

    /// The volume of that directory, if it is online.
    pub fn assigned_volume(&self, key: &PartitionKey) -> Option<VolumeIx> {
        let directory = self.assigned_directory(key)?;
        let volume =
            self.volume_of(directory).filter(|_| !self.image.is_replica_offline(self.identity.node_id, key));
        volume.or(mutant::on(Mutant::OpensOfflineEmpty).then_some(VolumeIx::FIRST))
    }

    /// Whether a replica is assigned to another directory than that of `volume`.
    pub fn is_misplaced(&self, key: &PartitionKey, volume: VolumeIx) -> bool {
        self.assigned_directory(key).is_some_and(|directory| self.volume_of(directory) != Some(volume))
    }

    /// Deletes the unopened copies that no replica needs. `deleted` are the topics that this image has deleted.
    pub fn discard_copies<B: CommitBuffer>(&self, store: &mut Store<B>, deleted: &[Arc<Topic>]) {
        if !self.is_registered(&self.image) {
            return;
        }
        for volume in store.volumes() {
            let copies = store.volume(volume).unopened();
            for key in copies {
                let is_obsolete = match self.assigned_volume(&key) {
                    Some(assigned) if assigned == volume => {
                        mutant::on(Mutant::DiscardsAssignedCopy)
                            && store.volumes().any(|other| other != volume && store.volume(other).holds(&key))
                    }
                    Some(_) => true,
                    // If the assigned directory never returns, this copy is all that the broker has.
                    None if self.is_replica(&key) => mutant::on(Mutant::DiscardsWhileOffline),
                    // The data of an unknown topic are never deleted.
                    None => {
                        self.image.partition(key.topic, key.partition).is_some()
                            || deleted.iter().any(|topic| topic.id == key.topic)
                    }
                };
                if is_obsolete {
                    store.volume_mut(volume).discard(&key);
                }
            }
        }
    }

    /// The changes that make the image agree with `is_full`.
    pub fn fullness_changes(&self, is_full: impl Fn(VolumeIx) -> bool) -> Vec<DirectoryChange> {
        let (image, node) = (&self.image, self.identity.node_id);
        let online = image.directories(node).iter().filter(|known| known.state == DirectoryState::Online);
        let changes = online.filter_map(|known| {
            let (is_full, epoch) = (is_full(self.volume_of(known.id)?), self.broker_epoch(image)?);
            (is_full != known.is_full && self.is_registered(image)).then_some(DirectoryChange::SetFull {
                node,
                epoch,
                directory: known.id,
                is_full,
            })
        });
        changes.collect()
    }
}
