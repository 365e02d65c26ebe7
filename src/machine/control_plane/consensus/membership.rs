//! How a wanted change of the members is reached: one step at a time, each its own entry, decided anew from the
//! members that are. Whoever wants a change asks until it is done, so that it survives a leader that does not.
//!
//! A voter is demoted before it is removed. A node that comes back on another folder is another member: the old
//! one is demoted and removed, the new one added as learner, and made a voter when it has caught up. Only a fresh folder
//! takes another's place. One that was a member before and comes back asks whether it is one still:
//!
//! | the node of a folder that comes back | then |
//! |---|---|
//! | is a member on that folder | nothing is to be done |
//! | is no member: it was removed | add it as learner |
//! | is a member on another folder, which took its place | refuse; [`when_replaced`] decides what the process does next |
//!
//! Whose node voted votes on its next folder. The members name it (`awaited`) from the step that takes its vote away to
//! the one that gives it back, so that nobody has to remember it meanwhile.
//!
//! Until a change of the voters is done it takes a majority of those before it and one of those after it. What a
//! leader begins without either is never done, and nothing else ever again. So it first asks who is there, each on
//! the folder that is the member's (`roll_call`):
//!
//! | the step | who is there | then |
//! |---|---|---|
//! | promote a learner | the learner, a majority of the voters, and one of them with it | promote |
//! | promote a learner | fewer | wait for those that are silent |
//! | demote a voter that is there | all voters | demote, or hand over where it leads |
//! | demote a voter that is there | not all | wait for those that are silent: a lost one goes before a sound one |
//! | demote a silent voter | a majority of the voters, and one of those that stay | demote |
//! | demote a silent voter | fewer | wait for those that are silent |

use super::member::{Folders, Members, Peer};
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};

use super::member::raft_id;
use ringlog_storage::codec::Take;
use std::collections::BTreeSet;

/// Most members of a group, learners included.
pub const MEMBERS_MAX: usize = 1_000;
/// Most voters: more only make every decision slower.
pub const VOTERS_MAX: usize = 9;

/// A wanted change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// This node on this folder is a voter; a predecessor on another folder gives way.
    Voter(Peer),
    /// This node on this folder is a learner; a voter is demoted.
    Learner(Peer),
    /// This node on this folder, which was a member before, is one still.
    Member(Peer),
    /// The node is no member.
    Remove(i32),
}

impl Change {
    /// The node that it is about.
    #[must_use]
    pub fn node(self) -> i32 {
        match self {
            Change::Voter(peer) | Change::Learner(peer) | Change::Member(peer) => peer.node,
            Change::Remove(node) => node,
        }
    }
}

/// What a folder that asks to be a member is to be. `was_member` says that it was one before.
#[must_use]
pub fn wanted(members: &Members, peer: Peer, was_member: bool) -> Change {
    let is_replaced = members.directories.get(&peer.node).is_some_and(|folder| *folder != peer.directory);
    if was_member && (is_replaced || !members.is_to_vote(peer.node)) {
        Change::Member(peer)
    } else if members.is_to_vote(peer.node) {
        Change::Voter(peer)
    } else {
        Change::Learner(peer)
    }
}

/// What a process does when the leader answers that another directory of its node has taken the place of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenReplaced {
    /// Ask again: the voters have not yet confirmed that the directory is not a stale copy.
    Wait,
    /// Join as a fresh directory does, and so replace the other one in turn. This is safe for Raft: the directory has kept
    /// its log and its vote, and counts again only once it has been added and promoted.
    Rejoin,
    /// The process was replaced while it ran, so another one has its node id.
    Exit,
}

/// `is_registered` is true once this process has registered as a broker. `takes_part` is [`super::Consensus::takes_part`].
#[must_use]
pub fn when_replaced(is_registered: bool, takes_part: bool) -> WhenReplaced {
    match (is_registered, takes_part) {
        (true, _) => WhenReplaced::Exit,
        (false, true) => WhenReplaced::Rejoin,
        (false, false) => WhenReplaced::Wait,
    }
}

/// What is known besides the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts<'a> {
    /// The node that leads and decides.
    pub leader: i32,
    /// Whether a change was proposed that is not applied yet.
    pub is_pending: bool,
    /// Whether the node in question has nearly all of the log.
    pub is_caught_up: bool,
    /// The nodes that answered, on their members' folders, when they were asked for this change.
    pub present: &'a BTreeSet<i32>,
}

/// The next step to a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing is left to do.
    Done,
    /// Another change comes first.
    Wait,
    /// The two majorities become one first.
    LeaveJoint,
    /// The learner has to catch up first.
    CatchUp,
    /// These voters have to be heard from first: without them the change might never be done. They were asked just
    /// now; one that is still named when the change is asked for again is down, cut off, out of room, or its folder
    /// is lost: then it is to be removed or replaced before another voter is.
    WaitForVoters(BTreeSet<i32>),
    /// Leadership goes to another voter first.
    HandOver,
    /// Add the node as learner.
    AddLearner(Peer),
    /// Make the learner a voter.
    Promote(i32),
    /// Make the voter a learner.
    Demote(i32),
    /// Remove the learner.
    RemoveLearner(i32),
    /// It is refused.
    Refuse(Refused),
}

/// Why a change of the members is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// It would leave no voter.
    LastVoter,
    /// The leader runs on another folder under the same node id.
    DuplicateNode,
    /// The folder was a member's, and another one of the same node took its place.
    Replaced,
    /// There are as many members or voters as there may be.
    TooMany,
}

/// How the node of a change stands in the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Absent,
    Learner { same_folder: bool },
    Voter { same_folder: bool },
}

/// The next step to a change.
#[must_use]
pub fn next_step(members: &Members, facts: Facts<'_>, change: Change) -> Step {
    if facts.is_pending {
        return Step::Wait;
    }
    if members.is_joint() {
        return Step::LeaveJoint;
    }
    let (node, directory) = match change {
        Change::Voter(peer) | Change::Learner(peer) | Change::Member(peer) => {
            (peer.node, Some(peer.directory))
        }
        Change::Remove(node) => (node, None),
    };
    let same_folder = members.directories.get(&node).copied() == directory;
    let standing = if members.voters.contains(&node) {
        Standing::Voter { same_folder }
    } else if members.learners.contains(&node) {
        Standing::Learner { same_folder }
    } else {
        Standing::Absent
    };
    step_of(members, facts, change, standing)
}

fn step_of(members: &Members, facts: Facts<'_>, change: Change, standing: Standing) -> Step {
    match (change, standing) {
        (Change::Remove(node), Standing::Absent) if members.awaited.contains(&node) => {
            Step::RemoveLearner(node)
        }
        (Change::Remove(_), Standing::Absent)
        | (Change::Voter(_), Standing::Voter { same_folder: true })
        | (Change::Learner(_), Standing::Learner { same_folder: true })
        | (
            Change::Member(_),
            Standing::Learner { same_folder: true } | Standing::Voter { same_folder: true },
        ) => Step::Done,
        (Change::Member(_), Standing::Learner { .. } | Standing::Voter { .. }) => {
            Step::Refuse(Refused::Replaced)
        }
        (Change::Voter(peer) | Change::Learner(peer) | Change::Member(peer), Standing::Absent) => {
            if members.directories.len() >= MEMBERS_MAX {
                Step::Refuse(Refused::TooMany)
            } else {
                Step::AddLearner(peer)
            }
        }
        (Change::Voter(peer), Standing::Learner { same_folder: true }) => {
            if members.voters.len() >= VOTERS_MAX {
                Step::Refuse(Refused::TooMany)
            } else if facts.is_caught_up {
                promote(members, facts, peer.node)
            } else {
                Step::CatchUp
            }
        }
        (Change::Voter(peer) | Change::Learner(peer), Standing::Learner { same_folder: false }) => {
            remove(facts, peer.node)
        }
        (Change::Remove(node), Standing::Learner { .. }) => remove(facts, node),
        (Change::Voter(peer), Standing::Voter { same_folder: false }) => {
            demote(members, facts, peer.node, true)
        }
        (Change::Learner(peer), Standing::Voter { same_folder }) => {
            demote(members, facts, peer.node, !same_folder)
        }
        (Change::Remove(node), Standing::Voter { .. }) => demote(members, facts, node, false),
    }
}

/// A leader may be a learner: it won its election before it knew of its own demotion.
fn remove(facts: Facts<'_>, node: i32) -> Step {
    if node == facts.leader { Step::HandOver } else { Step::RemoveLearner(node) }
}

/// Whether more than half of the voters are there.
fn is_majority(voters: &BTreeSet<i32>, present: &BTreeSet<i32>) -> bool {
    voters.intersection(present).count() > voters.len() / 2
}

fn promote(members: &Members, facts: Facts<'_>, node: i32) -> Step {
    let mut after = members.voters.clone();
    after.insert(node);
    let is_enough = is_majority(&members.voters, facts.present) && is_majority(&after, facts.present);
    if is_enough && facts.present.contains(&node) {
        Step::Promote(node)
    } else {
        Step::WaitForVoters(after.difference(facts.present).copied().collect())
    }
}

fn demote(members: &Members, facts: Facts<'_>, node: i32, is_other_folder: bool) -> Step {
    let mut after = members.voters.clone();
    after.remove(&node);
    let is_enough = if facts.present.contains(&node) {
        members.voters.is_subset(facts.present)
    } else {
        is_majority(&members.voters, facts.present) && is_majority(&after, facts.present)
    };
    if node == facts.leader && is_other_folder {
        Step::Refuse(Refused::DuplicateNode)
    } else if members.voters.len() == 1 {
        Step::Refuse(Refused::LastVoter)
    } else if !is_enough {
        Step::WaitForVoters(members.voters.difference(facts.present).copied().collect())
    } else if node == facts.leader {
        Step::HandOver
    } else {
        Step::Demote(node)
    }
}

/// Whether the node of a change has lost, or loses by it, a vote that it is to have again.
pub(super) fn is_awaited(members: &Members, change: Change) -> bool {
    matches!(change, Change::Voter(peer) if members.is_to_vote(peer.node))
}

/// The entry of a step, with what it says of folders; none where a step is no entry. `is_awaited` is for the node that
/// the step is about.
pub(super) fn entry_of(step: &Step, is_awaited: bool) -> Option<(ConfChangeV2, Vec<u8>)> {
    let single = |node: i32, kind| {
        let mut single = ConfChangeSingle { node_id: raft_id(node), ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        single
    };
    let mut change = ConfChangeV2::default();
    let mut folders = Folders::default();
    let mut awaits = |node: i32| folders.awaited.extend(is_awaited.then_some(node));
    match step {
        Step::AddLearner(peer) => {
            change.set_changes(vec![single(peer.node, ConfChangeType::AddLearnerNode)].into());
            awaits(peer.node);
            folders.added.push(*peer);
        }
        Step::RemoveLearner(node) => {
            change.set_changes(vec![single(*node, ConfChangeType::RemoveNode)].into());
            awaits(*node);
        }
        // Changes of voters go by joint consensus, left by an entry of its own: raft-rs' automatic leaving is
        // forgotten when the leader steps down at the wrong moment.
        Step::Promote(node) => {
            change.set_transition(ConfChangeTransition::Explicit);
            change.set_changes(vec![single(*node, ConfChangeType::AddNode)].into());
        }
        Step::Demote(node) => {
            change.set_transition(ConfChangeTransition::Explicit);
            change.set_changes(vec![single(*node, ConfChangeType::AddLearnerNode)].into());
            awaits(*node);
        }
        Step::LeaveJoint => {}
        Step::Done
        | Step::Wait
        | Step::CatchUp
        | Step::WaitForVoters(_)
        | Step::HandOver
        | Step::Refuse(_) => return None,
    }
    let mut context = Vec::new();
    folders.encode(&mut context);
    Some((change, context))
}

/// What an entry says of folders.
pub(super) fn folders_of(context: &[u8]) -> Option<Folders> {
    let mut take = Take(context);
    let folders = Folders::decode(&mut take)?;
    take.is_done().then_some(folders)
}

#[cfg(test)]
mod tests;
