//! Takes a draining broker out of the quorum and the metadata. Each step follows from the image and the members alone, so a
//! new controller continues.
//!
//! | the draining broker | next step |
//! |---|---|
//! | votes, and is empty or fenced; the quorum would shrink; a learner can vote | promote the learner |
//! | the same, but the learners are only expected back | wait |
//! | votes, and is empty or fenced | demote it |
//! | is an empty, fenced learner | unregister it |
//! | is unregistered, but a member | remove the member |

use crate::cluster::metadata::Image;
use crate::cluster::metadata::balancing::{BrokerMode, StoredMode};
use crate::control_plane::consensus::{Members, Peer};
use crate::control_plane::control::VoterChange;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retirement {
    Members(VoterChange),
    Unregister(i32),
}

/// The next step for a node with this mode, if any is due.
pub(crate) fn next_step(
    image: &Image,
    members: &Members,
    node: i32,
    mode: StoredMode,
    is_dead: impl Fn(i32) -> bool,
) -> Option<Retirement> {
    let peer = |node: i32| Some(Peer { node, directory: *members.directories.get(&node)? });
    let (is_empty, is_fenced) = (image.load(node).replicas == 0, !image.is_active(node));
    match mode {
        StoredMode::Draining { voters } if members.is_voter(node) && (is_empty || is_fenced) => {
            let staying = members.voters.iter().filter(|id| image.broker_mode(**id) != BrokerMode::Draining);
            let change = match successor(image, members, node, is_dead).filter(|_| staying.count() < voters) {
                Some(learner) if is_ready(image, learner) => VoterChange::Add(peer(learner)?),
                Some(_) => return None,
                None => VoterChange::Remove(peer(node)?),
            };
            Some(Retirement::Members(change))
        }
        StoredMode::Draining { .. } if is_empty && is_fenced => Some(Retirement::Unregister(node)),
        StoredMode::Removed { directory } if members.knows(Peer { node, directory }) => {
            Some(Retirement::Members(VoterChange::Leave(node)))
        }
        _ => None,
    }
}

fn is_ready(image: &Image, learner: i32) -> bool {
    image.is_unfenced(learner) && image.broker_mode(learner) == BrokerMode::Active
}

/// The learner that is to vote in place of `node`: one that is ready, from the rack with the fewest other voters.
fn successor(image: &Image, members: &Members, node: i32, is_dead: impl Fn(i32) -> bool) -> Option<i32> {
    let rack = |id: i32| image.broker(id).and_then(|broker| broker.rack.as_deref());
    let voters_beside =
        |id: i32| members.voters.iter().filter(|voter| **voter != node && rack(**voter) == rack(id)).count();
    let stays = |id: &i32| {
        image.broker(*id).is_some() && image.broker_mode(*id) != BrokerMode::Draining && !is_dead(*id)
    };
    members
        .learners
        .iter()
        .copied()
        .filter(stays)
        .min_by_key(|id| (!is_ready(image, *id), voters_beside(*id)))
}

/// Why an empty, draining broker still votes, if that is due to other brokers.
pub(crate) fn obstacle(image: &Image, members: &Members) -> Option<String> {
    let is_leaving = |id: &i32| image.broker_mode(*id) == BrokerMode::Draining;
    let node = members.voters.iter().find(|id| is_leaving(id) && image.load(**id).replicas == 0)?;
    let mut others = members.voters.iter().chain(&members.learners).filter(|id| !is_leaving(id));
    let other = others.find(|id| !is_ready(image, **id))?;
    Some(format!(
        "broker {node} may keep its vote until broker {other} is active again, or is decommissioned"
    ))
}
