//! Forms a new quorum from the stopped brokers that survived the loss of a majority of the voters.
//!
//! One survivor's metadata become the first snapshot of a cluster with a **new cluster id**. That survivor is its only
//! voter. The others import the same snapshot and are its learners. Every version refuses a peer of another cluster in the
//! handshake, so no old directory can vote, lead or replicate there, whatever term it has reached.

use super::loader::{decode_snapshot, encode_snapshot, stored_image};
use crate::cluster::metadata::survivors::{Survival, for_survivors};
use crate::cluster::metadata::{DecodeError, Image, LevelState};
use crate::control_plane::consensus::log::{Snapshot, Stored};
use crate::control_plane::consensus::{Members, Peer};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// What a recovery does to one data directory.
#[non_exhaustive]
pub struct Recovery {
    /// Replaces the whole Raft log.
    pub snapshot: Snapshot,
    /// The directory's metadata so far.
    pub before: Image,
    /// The metadata in `snapshot`.
    pub after: Image,
    /// What is left of each partition. Only [`plan`] decides that.
    pub partitions: BTreeMap<PartitionKey, Survival>,
    /// The directory has later metadata than those that `snapshot` was made from.
    pub drops_metadata: bool,
}

/// Why a directory is not recovered.
#[derive(Debug)]
pub enum Refusal {
    /// The metadata cannot be decoded.
    Undecodable(DecodeError),
    /// The cluster has this metadata level, which is below the floor. Its release might not read the result.
    LevelTooOld(i16),
    /// The broker has not registered with this directory.
    NotRegistered,
    /// The broker is a quorum by itself.
    OnlyVoter,
    /// A survivor is not a registered broker.
    UnknownBroker(i32),
    /// The snapshot is not from a recovery that names this directory as another survivor.
    NotListed,
    /// The directory already belongs to the snapshot's cluster.
    AlreadyImported,
}

/// Makes `me` the only voter of the new cluster `cluster`, and `others` its learners.
///
/// Every entry in the log counts: the majority may have committed those that this node does not know to be committed.
///
/// # Errors
/// The directory cannot be recovered, or need not be.
pub fn plan(stored: &Stored, me: Peer, others: &[i32], cluster: Uuid) -> Result<Recovery, Refusal> {
    let before = stored_image(stored).map_err(Refusal::Undecodable)?;
    if LevelState::of(&before) == LevelState::TooOld {
        return Err(Refusal::LevelTooOld(before.metadata_level()));
    }
    assert_ne!(before.cluster_id(), Some(cluster), "only a new cluster id keeps the old voters out");
    if before.broker(me.node).is_none_or(|broker| broker.directory != me.directory) {
        return Err(Refusal::NotRegistered);
    }
    if stored.has_only_voter(me) {
        return Err(Refusal::OnlyVoter);
    }
    let survivors: BTreeSet<i32> = others.iter().copied().chain([me.node]).collect();
    let directory = |id: &i32| Ok((*id, before.broker(*id).ok_or(Refusal::UnknownBroker(*id))?.directory));
    let directories = survivors.iter().map(directory).collect::<Result<_, Refusal>>()?;
    let members = Members::recovered(cluster, me.node, directories);
    let (index, term) = (stored.last_index() + 1, stored.last_term() + 1);
    let (after, partitions) = for_survivors(&before, (cluster, index.cast_signed()), me.node, &survivors);
    let snapshot = Snapshot { index, term, members, data: encode_snapshot(&after) };
    Ok(Recovery { snapshot, before, after, partitions, drops_metadata: false })
}

/// Makes `me` a learner of the cluster that another survivor has [planned](plan).
///
/// # Errors
/// The snapshot is not for this directory.
pub fn import(stored: &Stored, me: Peer, snapshot: Snapshot) -> Result<Recovery, Refusal> {
    let members = &snapshot.members;
    // A second import would erase the votes and entries since the first one.
    if stored.snapshot().is_some_and(|own| own.members.cluster == members.cluster) {
        return Err(Refusal::AlreadyImported);
    }
    if !members.is_recovered() || !members.knows(me) || members.is_voter(me.node) {
        return Err(Refusal::NotListed);
    }
    to_snapshot(stored, snapshot)
}

/// Completes a recovery that was interrupted after it had replaced the Raft log.
///
/// # Errors
/// The metadata cannot be decoded.
pub fn resume(stored: &Stored) -> Result<Recovery, Refusal> {
    let snapshot = stored.snapshot().expect("a recovery writes a snapshot");
    Ok(Recovery { drops_metadata: false, ..to_snapshot(stored, Snapshot::clone(snapshot))? })
}

fn to_snapshot(stored: &Stored, snapshot: Snapshot) -> Result<Recovery, Refusal> {
    Ok(Recovery {
        before: stored_image(stored).map_err(Refusal::Undecodable)?,
        after: decode_snapshot(&snapshot.data).map_err(Refusal::Undecodable)?,
        partitions: BTreeMap::new(),
        drops_metadata: (stored.last_term() + 1, stored.last_index() + 1) > (snapshot.term, snapshot.index),
        snapshot,
    })
}
