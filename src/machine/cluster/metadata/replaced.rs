//! Data directories that a node no longer runs on, and the partitions that may still depend on them.
//!
//! A broker that registers with another directory loses its place in every ISR and ELR. The old directory may be intact,
//! though: a mistyped path, or a volume that was not mounted. So for each partition that is left without a leader, the image
//! keeps a [`Claim`] of the old directory. A claim holds while the partition stays in the same leader epoch: no broker has
//! led it, so nothing was acknowledged that the directory lacks.
//!
//! Claims are stored as broker settings under a reserved name. A claim is checked when it is used.

use super::record::{Partition, Record};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The place that a replaced directory had in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The partition's leader epoch once the directory was replaced.
    pub(super) leader_epoch: i32,
    /// It was in the ISR or the ELR, so it holds every acknowledged record.
    pub(super) is_eligible: bool,
    /// It was the leader, or the last known leader.
    pub(super) led_last: bool,
}

/// The claims of one directory, by topic id and partition index.
pub type Claims = BTreeMap<(Uuid, i32), Claim>;

impl Claim {
    /// The claim that `node` leaves when its new directory changes a partition from `before` to `after`.
    pub(super) fn of(node: i32, before: &Partition, after: &Partition) -> Option<Claim> {
        let is_eligible = is_complete(before, node);
        let led_last = before.leader.or(before.last_known_leader) == Some(node);
        let claim = Claim { leader_epoch: after.leader_epoch, is_eligible, led_last };
        (after.leader.is_none() && (is_eligible || led_last)).then_some(claim)
    }

    /// Whether no broker has led the partition since the claim was made.
    pub(super) fn holds(self, partition: &Partition) -> bool {
        partition.leader.is_none() && partition.leader_epoch == self.leader_epoch
    }

    /// The partition with `node` back in its place.
    pub(super) fn restore(self, node: i32, partition: &Partition) -> Partition {
        assert!(self.holds(partition), "a directory may lack what a later leader acknowledged");
        assert!(partition.replicas.contains(&node), "removing a replica raises the leader epoch");
        let mut restored = partition.clone();
        if self.is_eligible && !is_complete(partition, node) {
            restored.elr.push(node);
        }
        if self.led_last {
            restored.last_known_leader = Some(node);
        }
        restored
    }
}

/// Whether a replica is known to hold every acknowledged record.
fn is_complete(partition: &Partition, node: i32) -> bool {
    partition.isr.contains(&node) || partition.elr.contains(&node)
}

/// The record that stores a directory's claims, or drops them if there are none.
pub(super) fn record(node: i32, directory: Uuid, claims: &Claims) -> Record {
    Record::ReplacedDirectory { node, directory, claims: claims.clone() }
}

/// Whether the node has the only copy of a partition that is known to be complete.
pub(super) fn has_sole_copy(partition: &Partition, node: i32) -> bool {
    let has_copy = is_complete(partition, node) || partition.last_known_leader == Some(node);
    has_copy && partition.isr.iter().chain(&partition.elr).all(|id| *id == node)
}

/// The replaced directories that have claims, by node and directory id. Some claims may no longer hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReplacedDirectories(BTreeMap<(i32, Uuid), Arc<Claims>>);

impl ReplacedDirectories {
    pub(super) fn of_node(&self, node: i32) -> impl Iterator<Item = (Uuid, &Claims)> {
        let of_node = self.0.range((node, Uuid::nil())..=(node, Uuid::max()));
        of_node.map(|((_, directory), claims)| (*directory, &**claims))
    }

    pub(super) fn contains(&self, node: i32, directory: Uuid) -> bool {
        self.0.contains_key(&(node, directory))
    }

    pub(super) fn set(&mut self, node: i32, directory: Uuid, claims: &Claims) {
        if claims.is_empty() {
            self.0.remove(&(node, directory));
        } else {
            self.0.insert((node, directory), Arc::new(claims.clone()));
        }
    }

    /// The records that restore them from a snapshot.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        records.extend(self.0.iter().map(|((node, directory), claims)| record(*node, *directory, claims)));
    }
}
