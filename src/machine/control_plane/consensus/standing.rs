//! How a node stands, for metrics, people and checks from outside, and what always holds of it.

use super::action::Role;
use super::member::{node_of, raft_id};
use super::node::Consensus;
use bytes::Bytes;
use raft::eraftpb::EntryType;
use std::collections::BTreeSet;

/// How a peer stands, seen from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer.
    pub node: i32,
    /// It holds the log up to here, durably.
    pub matched: u64,
    /// Whether it spoke lately.
    pub is_active: bool,
    /// Whether a snapshot is on its way to it.
    pub takes_snapshot: bool,
}

/// How the node stands, for metrics and people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Role, term, leader.
    pub role: Role,
    /// Everything up to here is committed.
    pub commit: u64,
    /// Everything up to here is applied.
    pub applied: u64,
    /// Index of the last entry, durable or not.
    pub last: u64,
    /// Index of the last snapshot.
    pub snapshot: u64,
    /// Writes under way.
    pub writes: usize,
    /// The peers, where this node leads.
    pub peers: Vec<PeerStatus>,
}

impl Consensus {
    /// What a member is known to hold, and where the log ends: indexes of entries. None unless this node leads.
    #[must_use]
    pub fn held_by(&self, node: i32) -> Option<(u64, u64)> {
        let raft = &self.raw.raft;
        let progress = self.is_leader().then(|| raft.prs().get(raft_id(node)))??;
        Some((progress.matched, raft.raft_log.last_index()))
    }

    /// Since when the oldest write is under way.
    #[must_use]
    pub fn writes_since_ms(&self) -> Option<u64> {
        self.gate.oldest_since_ms()
    }

    /// The entries behind an index that are applied here, as far as they are in memory: index and data, so many bytes or one
    /// entry. They are for a node whose own disk keeps it from taking them.
    #[must_use]
    pub fn applied_after(&self, index: u64, bytes_max: usize) -> Vec<(u64, Bytes)> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in self.view().entries_held().iter().filter(|entry| entry.index > index) {
            let is_next = entry.index == index + 1 + entries.len() as u64;
            if !is_next || entry.index > self.applied || (bytes > 0 && bytes + entry.data.len() > bytes_max) {
                break;
            }
            bytes += entry.data.len();
            let is_ours = entry.get_entry_type() == EntryType::EntryNormal;
            entries.push((entry.index, if is_ours { entry.data.clone() } else { Bytes::new() }));
        }
        entries
    }

    /// How the node stands.
    #[must_use]
    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let mut peers = Vec::new();
        if self.is_leader() {
            for (id, progress) in raft.prs().iter() {
                let node = node_of(*id).expect("members are nodes");
                let takes_snapshot = self.sending.contains_key(&node);
                let (matched, is_active) = (progress.matched, progress.recent_active);
                peers.push(PeerStatus { node, matched, is_active, takes_snapshot });
            }
            peers.sort_by_key(|peer| peer.node);
        }
        Status {
            role: self.role,
            commit: raft.raft_log.committed,
            applied: self.applied,
            last: raft.raft_log.last_index(),
            snapshot: self.view().snapshot_taken().map_or(0, |snapshot| snapshot.index),
            writes: self.gate.writes(),
            peers,
        }
    }

    /// Index, term and bytes of the entries in memory, for checks from outside.
    pub fn entries(&self) -> impl Iterator<Item = (u64, u64, &Bytes)> {
        let log = &self.raw.raft.raft_log;
        let unstable = log.unstable_entries();
        let held = self.view().entries_held();
        held.iter().chain(unstable).map(|entry| (entry.index, entry.term, &entry.data))
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.view().check();
        self.gate.check();
        let raft = &self.raw.raft;
        let log = &raft.raft_log;
        assert!(self.applied <= self.handed, "only what was handed out is applied");
        assert!(self.handed <= log.committed, "only what is committed is handed out");
        assert!(!self.raw.has_ready(), "every method ends with nothing left to hand out");
        assert!(self.members.is_sound(), "every member has a folder");
        assert!(self.sending.is_empty() || self.is_leader(), "only a leader sends snapshots");
        assert!(self.role.term == raft.term && self.role.leader == node_of(raft.leader_id));
        assert_eq!(self.hard.term, raft.term, "a write was asked for every term");
        assert_eq!(self.hard.vote, raft.vote, "and for every vote");
        if self.is_leader() {
            assert!(self.members.knows(self.settings.me), "a leader is a member");
        }
        if self.installs.is_empty() && raft.snap().is_none() {
            let state = raft.prs().conf().to_conf_state();
            let are = |ids: &[u64], nodes: &BTreeSet<i32>| {
                let known = |id: &u64| node_of(*id).is_some_and(|node| nodes.contains(&node));
                ids.len() == nodes.len() && ids.iter().all(known)
            };
            assert!(are(state.get_voters(), &self.members.voters), "raft's voters are the members'");
            assert!(are(state.get_learners(), &self.members.learners), "and so are its learners");
        }
    }
}
