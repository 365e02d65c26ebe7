//! How the quorum stands, as its leader sees it, and what is asked of the leader about it.

use super::voters::VoterChange;
use crate::cluster::metadata::ApiError;
use crate::control_plane::consensus::{Members, Peer, Status};
use crate::control_plane::control::{LogFigures, MemberFigures};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// What any broker asks of the one that leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumRequest {
    /// How does the quorum stand?
    Describe,
    /// Change its voters.
    Change {
        /// How.
        change: VoterChange,
        /// It was asked before, perhaps of another leader, who may have done it.
        is_again: bool,
    },
}

/// What the leader says to that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumResponse {
    /// It does not lead: ask again, elsewhere.
    NotLeader,
    /// To [`QuorumRequest::Describe`].
    Described(QuorumState),
    /// To [`QuorumRequest::Change`]: done, or why not.
    Changed(Result<(), ApiError>),
}

/// How the quorum stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumState {
    /// Who leads.
    pub leader: i32,
    /// In this term.
    pub term: u64,
    /// Everything up to this index is committed.
    pub commit: u64,
    /// The members, by node.
    pub replicas: Vec<QuorumReplica>,
    /// Where the voters are: node, host and port of the peers' listener.
    pub places: Vec<(i32, String, u16)>,
    /// What Kafka has no words for.
    #[serde(default)]
    pub figures: LogFigures,
}

/// How a member stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReplica {
    /// Its node.
    pub node: i32,
    /// Its folder.
    pub directory: Uuid,
    /// Whether it votes; else it is a learner.
    pub is_voter: bool,
    /// Index of the last entry that it is known to hold; none where nothing is known.
    pub last: Option<u64>,
    /// When it was heard of last, ms since 1970.
    pub heard_ms: Option<i64>,
    /// When it last held everything that the leader had, ms since 1970.
    pub caught_up_ms: Option<i64>,
    /// What Kafka has no words for.
    #[serde(default)]
    pub figures: MemberFigures,
}

/// What a leader has seen of a follower.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    heard_ms: u64,
    /// Index of the leader's last entry then.
    leader_last: u64,
    caught_up_ms: Option<u64>,
}

/// When a leader heard of its followers, and when they last held all that it had.
#[derive(Debug, Default)]
pub struct Followers {
    seen: BTreeMap<i32, Seen>,
}

impl Followers {
    /// A follower spoke. It holds the log up to `matched`; the leader's own ends at `last`.
    pub fn heard(&mut self, now_ms: u64, node: i32, matched: u64, last: u64) {
        let seen = self.seen.entry(node).or_default();
        if matched >= last {
            seen.caught_up_ms = Some(now_ms);
        } else if seen.leader_last > 0 && matched >= seen.leader_last {
            // What there was when it spoke before it has now: it was as far as the leader at that time.
            seen.caught_up_ms = seen.caught_up_ms.max(Some(seen.heard_ms));
        }
        (seen.heard_ms, seen.leader_last) = (now_ms, last);
    }

    /// Leadership is lost: what was seen says nothing of the next time.
    pub fn forget(&mut self) {
        self.seen.clear();
    }

    /// How the quorum stands; `wall_ms` is the time since 1970 at `now_ms`.
    #[must_use]
    pub fn describe(
        &self,
        now_ms: u64,
        wall_ms: i64,
        me: Peer,
        members: &Members,
        status: &Status,
    ) -> QuorumState {
        let wall = |at_ms: u64| wall_ms - i64::try_from(now_ms.saturating_sub(at_ms)).unwrap_or(i64::MAX);
        let replicas = members.peers().map(|Peer { node, directory }| {
            let seen = self.seen.get(&node);
            let matched = status.peers.iter().find(|peer| peer.node == node).map(|peer| peer.matched);
            let (last, heard_ms, caught_up_ms) = if node == me.node {
                (Some(status.last), Some(wall_ms), Some(wall_ms))
            } else {
                let caught_up_ms = seen.and_then(|seen| seen.caught_up_ms);
                (
                    matched.filter(|last| *last > 0),
                    seen.map(|seen| wall(seen.heard_ms)),
                    caught_up_ms.map(wall),
                )
            };
            let is_voter = members.is_voter(node);
            let figures = MemberFigures::default();
            QuorumReplica { node, directory, is_voter, last, heard_ms, caught_up_ms, figures }
        });
        QuorumState {
            leader: me.node,
            term: status.role.term,
            commit: status.commit,
            replicas: replicas.collect(),
            places: Vec::new(),
            figures: LogFigures::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::consensus::{Part, PeerStatus, Role};

    fn peer(node: i32) -> Peer {
        Peer { node, directory: Uuid::from_u128(100 + u128::try_from(node).unwrap()) }
    }

    fn described(followers: &Followers, matched: [u64; 3]) -> Vec<QuorumReplica> {
        let mut members = Members::founding(Uuid::from_u128(1), &[peer(1), peer(2)]);
        members.learners.insert(3);
        members.directories.insert(3, peer(3).directory);
        let peers = (1..).zip(matched).map(|(node, matched)| PeerStatus {
            node,
            matched,
            is_active: true,
            takes_snapshot: false,
        });
        let role = Role { part: Part::Leader, term: 4, leader: Some(1) };
        let peers = peers.collect();
        let status = Status { role, commit: 8, applied: 8, last: 9, snapshot: 0, writes: 0, peers };
        let state = followers.describe(1_000, 50_000, peer(1), &members, &status);
        assert_eq!((state.leader, state.term, state.commit), (1, 4, 8));
        state.replicas
    }

    #[test]
    fn voters_and_learners_with_what_they_hold() {
        let mut followers = Followers::default();
        followers.heard(900, 2, 9, 9);
        let replicas = described(&followers, [9, 9, 0]);
        let shown: Vec<_> = replicas
            .iter()
            .map(|r| (r.node, r.directory, r.is_voter, r.last, r.heard_ms, r.caught_up_ms))
            .collect();
        assert_eq!(
            shown,
            [
                (1, peer(1).directory, true, Some(9), Some(50_000), Some(50_000)),
                (2, peer(2).directory, true, Some(9), Some(49_900), Some(49_900)),
                (3, peer(3).directory, false, None, None, None),
            ]
        );
    }

    #[test]
    fn who_follows_a_growing_log_was_caught_up_when_it_spoke_before() {
        let mut followers = Followers::default();
        followers.heard(100, 2, 5, 5);
        followers.heard(200, 2, 5, 9);
        assert_eq!(described(&followers, [9, 5, 0])[1].caught_up_ms, Some(49_100), "what there was at 100");
        followers.heard(300, 2, 9, 12);
        assert_eq!(described(&followers, [12, 9, 0])[1].caught_up_ms, Some(49_200), "9 was the end at 200");
        followers.heard(400, 2, 10, 12);
        assert_eq!(
            described(&followers, [12, 10, 0])[1].caught_up_ms,
            Some(49_200),
            "it does not come nearer"
        );
        assert_eq!(described(&followers, [12, 10, 0])[1].heard_ms, Some(49_400));
        followers.forget();
        assert_eq!(described(&followers, [12, 10, 0])[1].heard_ms, None);
    }
}
