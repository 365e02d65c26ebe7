//! Whether the control plane can rely on this node while another broker stops.

use crate::control_plane::consensus::{Members, Peer};
use std::fmt;

/// Why it cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instability {
    /// The broker is starting, fenced or stopping.
    NotServing,
    /// The controller has not responded for a session timeout.
    NoController,
    /// The node is still joining the quorum, or has yet to take over the vote of its previous directory.
    Joining,
    /// A joint configuration needs two majorities, so it may tolerate no failure.
    VotersChanging,
    /// This unfenced voter has no connection to the node, so the two could not elect a leader.
    UnreachedBy(i32),
}

impl fmt::Display for Instability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Instability::NotServing => f.write_str("the broker is starting, fenced or stopping"),
            Instability::NoController => f.write_str("the broker cannot reach the controller"),
            Instability::Joining => {
                f.write_str("the broker has not taken its place in the metadata quorum yet")
            }
            Instability::VotersChanging => f.write_str("the voters of the metadata quorum are changing"),
            Instability::UnreachedBy(voter) => write!(f, "voter {voter} has no connection to the broker"),
        }
    }
}

/// Checks a serving node's place in the quorum. `is_missing` is true of an unfenced broker that has no connection to it.
pub(crate) fn of_member(
    me: Peer,
    members: &Members,
    is_missing: impl Fn(i32) -> bool,
) -> Option<Instability> {
    if !members.knows(me) || members.awaited.contains(&me.node) {
        return Some(Instability::Joining);
    }
    if members.is_joint() {
        return Some(Instability::VotersChanging);
    }
    members
        .voters
        .iter()
        .find(|voter| **voter != me.node && is_missing(**voter))
        .copied()
        .map(Instability::UnreachedBy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_node_is_stable_once_it_has_its_role_and_the_voters_reach_it() {
        let peers = [1, 2, 3].map(|node| Peer { node, directory: Uuid::from_u128(node as u128) });
        let voter = Members::founding(Uuid::max(), &peers);
        let learner = Members { voters: [2, 3].into(), learners: [1].into(), ..voter.clone() };
        let awaited = Members { awaited: [1].into(), ..learner.clone() };
        let promoted = Members { outgoing: [2, 3].into(), ..voter.clone() };
        let replaced = Members { directories: [(1, Uuid::max())].into(), ..voter.clone() };
        for (members, missing, expected) in [
            (&voter, 1, None),
            (&voter, 4, None),
            (&learner, 4, None),
            (&voter, 3, Some(Instability::UnreachedBy(3))),
            (&learner, 2, Some(Instability::UnreachedBy(2))),
            (&awaited, 4, Some(Instability::Joining)),
            (&replaced, 4, Some(Instability::Joining)),
            (&promoted, 4, Some(Instability::VotersChanging)),
        ] {
            assert_eq!(of_member(peers[0], members, |node| node == missing), expected, "{members:?}");
        }
    }
}
