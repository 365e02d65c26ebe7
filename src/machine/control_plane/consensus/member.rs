//! Who belongs to the group: node ids, the folders they run on, and their part in it.
//!
//! Raft's ids begin at 1 and Kafka's nodes at 0, so a node's raft id is its node id and one. A node is known by its
//! folder too: the same node id with another folder is another member, which knows nothing of what its predecessor
//! voted for or acknowledged.

use super::mutant::{self, Mutant};
use raft::eraftpb::{ConfChangeV2, ConfState};
use ringlog_storage::codec::{Put, Take};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// A node on a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Peer {
    /// Kafka's node id, from 0.
    pub node: i32,
    /// The id of its data folder.
    pub directory: Uuid,
}

impl Peer {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.put_i32(self.node);
        out.put_uuid(self.directory);
    }

    pub(super) fn decode(take: &mut Take<'_>) -> Option<Peer> {
        Some(Peer { node: take.i32()?, directory: take.uuid()? })
    }
}

/// The raft id of a node.
pub(super) fn raft_id(node: i32) -> u64 {
    u64::try_from(node).expect("node ids are not negative: checked where they come from") + 1
}

/// The node of a raft id; none for raft's "nobody".
pub(super) fn node_of(raft_id: u64) -> Option<i32> {
    raft_id.checked_sub(1).map(|node| i32::try_from(node).expect("made from a node id"))
}

/// The members of the group after some entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The cluster's id, from the first entry; nil where the folder is fresh.
    pub cluster: Uuid,
    /// The voters that the first entry names.
    pub founders: Vec<Peer>,
    /// Nodes that vote; of a joint configuration, those that will vote afterwards.
    pub voters: BTreeSet<i32>,
    /// In a joint configuration the nodes that voted before it; else empty.
    pub outgoing: BTreeSet<i32>,
    /// Nodes that follow and do not vote.
    pub learners: BTreeSet<i32>,
    /// In a joint configuration those of `outgoing` that will be learners.
    pub learners_next: BTreeSet<i32>,
    /// The folder of every member.
    pub directories: BTreeMap<i32, Uuid>,
    /// Nodes that voted on a folder which is being replaced, and will on the next one. Whoever leads knows it, however often
    /// the newcomer is stopped, or replaced itself, before it votes.
    pub awaited: BTreeSet<i32>,
}

/// In lists of folders: the node is [awaited](Members::awaited).
const NO_FOLDER: Uuid = Uuid::nil();

impl Members {
    /// The members of a cluster that begins.
    #[must_use]
    pub fn founding(cluster: Uuid, voters: &[Peer]) -> Members {
        Members {
            cluster,
            founders: voters.to_vec(),
            voters: voters.iter().map(|peer| peer.node).collect(),
            directories: voters.iter().map(|peer| (peer.node, peer.directory)).collect(),
            ..Members::default()
        }
    }

    /// The first members after a quorum recovery: one voter, and the other survivors as learners. There are no founders,
    /// because no empty directory may adopt this cluster's first entry.
    pub(crate) fn recovered(cluster: Uuid, voter: i32, directories: BTreeMap<i32, Uuid>) -> Members {
        let learners = directories.keys().copied().filter(|node| *node != voter).collect();
        Members { cluster, voters: [voter].into(), learners, directories, ..Members::default() }
    }

    /// Whether the cluster began with a quorum recovery.
    pub(crate) fn is_recovered(&self) -> bool {
        self.founders.is_empty() && !self.cluster.is_nil()
    }

    /// Whether two majorities must agree to anything.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the node votes, in either half of a joint configuration.
    #[must_use]
    pub fn is_voter(&self, node: i32) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether the node votes, or is to as soon as its folder has taken another's place.
    #[must_use]
    pub fn is_to_vote(&self, node: i32) -> bool {
        self.is_voter(node) || self.awaited.contains(&node)
    }

    /// Whether the node is a member on just this folder.
    #[must_use]
    pub fn knows(&self, peer: Peer) -> bool {
        self.directories.get(&peer.node) == Some(&peer.directory)
    }

    /// All members.
    pub fn peers(&self) -> impl Iterator<Item = Peer> {
        self.directories.iter().map(|(node, directory)| Peer { node: *node, directory: *directory })
    }

    /// All that vote, in either half of a joint configuration.
    pub fn voting(&self) -> impl Iterator<Item = Peer> {
        self.peers().filter(|peer| self.is_voter(peer.node))
    }

    pub(super) fn conf_state(&self) -> ConfState {
        let ids = |nodes: &BTreeSet<i32>| nodes.iter().map(|node| raft_id(*node)).collect::<Vec<_>>();
        let mut state = ConfState::default();
        state.set_voters(ids(&self.voters));
        state.set_voters_outgoing(ids(&self.outgoing));
        state.set_learners(ids(&self.learners));
        state.set_learners_next(ids(&self.learners_next));
        state
    }

    /// Takes over the parts that raft computed, and what the entry says of the nodes that it changes.
    pub(super) fn take_over(&mut self, state: &ConfState, change: &ConfChangeV2, folders: &Folders) {
        let nodes = |ids: &[u64]| ids.iter().filter_map(|id| node_of(*id)).collect::<BTreeSet<i32>>();
        self.voters = nodes(state.get_voters());
        self.outgoing = nodes(state.get_voters_outgoing());
        self.learners = nodes(state.get_learners());
        self.learners_next = nodes(state.get_learners_next());
        for peer in &folders.added {
            self.directories.insert(peer.node, peer.directory);
        }
        for node in change.get_changes().iter().filter_map(|single| node_of(single.node_id)) {
            self.awaited.remove(&node);
        }
        if !mutant::on(Mutant::VoterForgotten) {
            self.awaited.extend(&folders.awaited);
        }
        let (voters, outgoing, learners) = (&self.voters, &self.outgoing, &self.learners);
        self.directories
            .retain(|node, _| voters.contains(node) || outgoing.contains(node) || learners.contains(node));
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_uuid(self.cluster);
        out.put_list(self.founders.iter(), |out, peer| peer.encode(out));
        for nodes in [&self.voters, &self.outgoing, &self.learners, &self.learners_next] {
            out.put_list(nodes.iter(), |out, node| out.put_i32(*node));
        }
        Folders { added: self.peers().collect(), awaited: self.awaited.iter().copied().collect() }
            .encode(out);
    }

    pub(super) fn decode(take: &mut Take<'_>) -> Option<Members> {
        let (cluster, founders) = (take.uuid()?, take.list(Peer::decode)?);
        let mut nodes = || Some(take.list(Take::i32)?.into_iter().collect::<BTreeSet<i32>>());
        let (voters, outgoing, learners, learners_next) = (nodes()?, nodes()?, nodes()?, nodes()?);
        let Folders { added, awaited } = Folders::decode(take)?;
        let directories = added.into_iter().map(|peer| (peer.node, peer.directory)).collect();
        let awaited = awaited.into_iter().collect();
        let members =
            Members { cluster, founders, voters, outgoing, learners, learners_next, directories, awaited };
        members.is_sound().then_some(members)
    }

    /// Whether every member has a folder and every folder a member, and no node is negative.
    pub(super) fn is_sound(&self) -> bool {
        let lists = [&self.voters, &self.outgoing, &self.learners];
        lists.iter().flat_map(|list| *list).all(|node| self.directories.contains_key(node))
            && self.directories.keys().all(|node| *node >= 0 && lists.iter().any(|list| list.contains(node)))
    }
}

/// What an entry that changes the members says besides Raft's part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Folders {
    /// The folders of the nodes that it adds.
    pub(super) added: Vec<Peer>,
    /// The nodes that are to vote once another folder of theirs can.
    pub(super) awaited: Vec<i32>,
}

impl Folders {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let awaited = self.awaited.iter().map(|node| Peer { node: *node, directory: NO_FOLDER });
        let all: Vec<Peer> = self.added.iter().copied().chain(awaited).collect();
        out.put_list(all.iter(), |out, peer| peer.encode(out));
    }

    pub(super) fn decode(take: &mut Take<'_>) -> Option<Folders> {
        let (awaited, added): (Vec<Peer>, _) =
            take.list(Peer::decode)?.into_iter().partition(|peer| peer.directory == NO_FOLDER);
        Some(Folders { added, awaited: awaited.iter().map(|peer| peer.node).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_travel_whole() {
        let peer = |node| Peer { node, directory: Uuid::from_u128(node as u128 + 7) };
        let mut members = Members::founding(Uuid::from_u128(1), &[peer(0), peer(1), peer(2)]);
        members.outgoing = [0, 1].into();
        members.learners = [5].into();
        members.directories.insert(5, Uuid::from_u128(12));
        members.awaited = [0, 7].into();
        let mut bytes = Vec::new();
        members.encode(&mut bytes);
        let mut take = Take(&bytes);
        assert_eq!(Members::decode(&mut take), Some(members.clone()));
        assert!(take.is_done());
        members.directories.remove(&5);
        bytes.clear();
        members.encode(&mut bytes);
        assert_eq!(Members::decode(&mut Take(&bytes)), None, "a member without a folder");
    }

    #[test]
    fn node_0_is_somebody_for_raft() {
        assert_eq!((raft_id(0), node_of(1), node_of(0)), (1, Some(0), None));
    }
}
