//! The leader's queue of voter changes. It takes one step at a time towards the oldest, until that is done, refused or
//! timed out. `consensus::membership` decides what each step is.

use crate::base::error::ErrorCode;
use crate::cluster::metadata::{ApiError, id_text};
use crate::control_plane::consensus::membership::{Change, Refused, Step, VOTERS_MAX};
use crate::control_plane::consensus::{Members, Peer, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The most queued changes. Any more time out at once.
const CHANGES_MAX: usize = 64;

/// A requested change of the quorum's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterChange {
    /// The learner becomes a voter.
    Add(Peer),
    /// The voter becomes a learner; if its broker is not registered, it leaves the quorum.
    Remove(Peer),
    /// The learner of an unregistered broker leaves the quorum.
    Leave(i32),
}

impl VoterChange {
    fn node(self) -> i32 {
        match self {
            VoterChange::Add(peer) | VoterChange::Remove(peer) => peer.node,
            VoterChange::Leave(node) => node,
        }
    }

    /// The member's name in Kafka's messages.
    fn key(self) -> String {
        match self {
            VoterChange::Add(peer) | VoterChange::Remove(peer) => key(peer),
            VoterChange::Leave(node) => format!("broker {node}"),
        }
    }
}

type Changed = Result<(), ApiError>;

/// What to do next for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    /// Take the next step towards this.
    Go(Change),
    /// The text is the error message if the change times out meanwhile.
    Wait(String),
    Over(Changed),
}

#[derive(Debug)]
struct Queued<K> {
    change: VoterChange,
    /// Whether it may have begun, so that it may also have taken effect.
    is_begun: bool,
    deadline_ms: u64,
    /// The error message if it times out.
    waits: String,
    key: K,
}

/// `K` identifies the caller that waits for a change.
#[derive(Debug)]
pub(super) struct VoterChanges<K> {
    queue: VecDeque<Queued<K>>,
}

impl<K> Default for VoterChanges<K> {
    fn default() -> Self {
        VoterChanges { queue: VecDeque::new() }
    }
}

const BEHIND_ANOTHER: &str = "Request timed out waiting for leader to handle previous voter change request";

fn refuse(code: ErrorCode, message: impl Into<String>) -> Next {
    Next::Over(Err(ApiError::new(code, message)))
}

fn key(Peer { node, directory }: Peer) -> String {
    format!("ReplicaKey(id={node}, directoryId={})", id_text(directory))
}

fn all_voters(members: &Members) -> String {
    format!("[{}]", members.voting().map(key).collect::<Vec<_>>().join(", "))
}

/// What to do next for a change, given the current members.
///
/// | change | the node | not begun | begun |
/// |---|---|---|---|
/// | add | is a voter | DUPLICATE_VOTER | go on until that is settled |
/// | add | is a learner with that directory | go | go |
/// | add | is a learner with another | INVALID_VOTER_KEY | INVALID_VOTER_KEY |
/// | add | is no member | wait for it to join | wait for it to join |
/// | remove | is a voter with that directory | go | go |
/// | remove | is a learner with that directory | VOTER_NOT_FOUND | go on until that is settled |
/// | remove | is anything else | VOTER_NOT_FOUND | done |
/// | leave | is a broker again | done | done |
/// | leave | is a voter | INVALID_REQUEST | INVALID_REQUEST |
/// | leave | is a learner, or awaited with its next directory | go | go |
/// | leave | is anything else | BROKER_ID_NOT_REGISTERED | done |
fn next_for(members: &Members, change: VoterChange, is_begun: bool, is_registered: bool) -> Next {
    if members.is_joint() && !is_begun {
        return Next::Wait(BEHIND_ANOTHER.to_owned());
    }
    match change {
        VoterChange::Add(voter) => next_for_new_voter(members, voter, is_begun),
        VoterChange::Remove(voter) if members.knows(voter) && (members.is_voter(voter.node) || is_begun) => {
            Next::Go(if is_registered { Change::Learner(voter) } else { Change::Remove(voter.node) })
        }
        VoterChange::Remove(_) if is_begun => Next::Over(Ok(())),
        VoterChange::Remove(voter) => refuse(ErrorCode::VOTER_NOT_FOUND, not_removed(members, voter)),
        VoterChange::Leave(_) if is_registered => Next::Over(Ok(())),
        VoterChange::Leave(node) if members.is_voter(node) => Next::Over(Err(ApiError::is_voter(node))),
        VoterChange::Leave(node) if members.learners.contains(&node) || members.awaited.contains(&node) => {
            Next::Go(Change::Remove(node))
        }
        VoterChange::Leave(_) if is_begun => Next::Over(Ok(())),
        VoterChange::Leave(node) => Next::Over(Err(ApiError::not_registered(node))),
    }
}

fn next_for_new_voter(members: &Members, voter: Peer, is_begun: bool) -> Next {
    let is_same = members.knows(voter);
    if members.is_voter(voter.node) && !(is_begun && is_same) {
        let message = format!(
            "The voter id for {} is already part of the set of voters {}.",
            key(voter),
            all_voters(members)
        );
        refuse(ErrorCode::DUPLICATE_VOTER, message)
    } else if is_same {
        Next::Go(Change::Voter(voter))
    } else if members.directories.contains_key(&voter.node) {
        // Kafka waits for that directory until the timeout.
        Next::Over(Err(ApiError::bare(ErrorCode::INVALID_VOTER_KEY)))
    } else {
        Next::Wait(format!("New voter {} is not ready to receive requests", key(voter)))
    }
}

fn not_removed(members: &Members, voter: Peer) -> String {
    format!("Cannot remove voter {} from the set of voters {}", key(voter), all_voters(members))
}

/// What follows from the step that consensus has taken.
fn after(step: Result<Step, Refusal>, members: &Members, change: VoterChange) -> Next {
    let wait = |what: &str| Next::Wait(format!("Request timed out waiting for {what}"));
    match step {
        Ok(Step::Done) => Next::Over(Ok(())),
        Ok(Step::Refuse(Refused::LastVoter)) => {
            let last = members.voting().next().expect("there is a last one");
            let message = format!("{}: it is the last voter", not_removed(members, last));
            refuse(ErrorCode::VOTER_NOT_FOUND, message)
        }
        Ok(Step::Refuse(Refused::DuplicateNode | Refused::Replaced)) => {
            Next::Over(Err(ApiError::bare(ErrorCode::INVALID_VOTER_KEY)))
        }
        Ok(Step::Refuse(Refused::TooMany)) => refuse(
            ErrorCode::INVALID_REQUEST,
            format!("The quorum already has the maximum of {VOTERS_MAX} voters."),
        ),
        Err(Refusal::Size) => {
            refuse(ErrorCode::INVALID_REQUEST, format!("{} is not a valid node id.", change.node()))
        }
        Ok(Step::CatchUp) => {
            Next::Wait(format!("Aborted add voter operation for {} since it is lagging behind", change.key()))
        }
        Ok(Step::WaitForVoters(silent)) => wait(&format!("unresponsive voters {silent:?}")),
        Ok(Step::HandOver) => wait("leadership to move to another voter"),
        Ok(
            Step::Wait
            | Step::LeaveJoint
            | Step::AddLearner(_)
            | Step::Promote(_)
            | Step::Demote(_)
            | Step::RemoveLearner(_),
        ) => wait("voters to commit the latest voter change"),
        Err(_) => wait("leader to establish HWM and fence previous voter changes"),
    }
}

impl<K> VoterChanges<K> {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Queues a change, unless the queue is full. `is_again` marks a retry.
    pub fn add(&mut self, change: VoterChange, is_again: bool, deadline_ms: u64, key: K) -> Result<(), K> {
        if self.queue.len() >= CHANGES_MAX {
            return Err(key);
        }
        let waits = BEHIND_ANOTHER.to_owned();
        self.queue.push_back(Queued { change, is_begun: is_again, deadline_ms, waits, key });
        Ok(())
    }

    /// Takes the next step of the oldest change that can proceed, by calling `take`, and appends the changes that are over
    /// to `finished`. The leader calls it at every tick.
    pub fn drive(
        &mut self,
        now_ms: u64,
        members: &Members,
        is_registered: impl Fn(i32) -> bool,
        take: impl FnOnce(Change) -> Result<Step, Refusal>,
        finished: &mut Vec<(K, Changed)>,
    ) {
        self.end_late(now_ms, finished);
        while let Some(queued) = self.queue.front_mut() {
            let node = queued.change.node();
            match next_for(members, queued.change, queued.is_begun, is_registered(node)) {
                Next::Go(change) => {
                    queued.is_begun = true;
                    match after(take(change), members, queued.change) {
                        Next::Over(changed) => self.end_first(changed, finished),
                        Next::Wait(what) => queued.waits = what,
                        Next::Go(_) => unreachable!("a step was taken"),
                    }
                    return;
                }
                Next::Wait(what) => {
                    queued.waits = what;
                    // A change that waits for its node to join does not hold up the others.
                    if !members.is_joint() {
                        self.queue.rotate_left(1);
                    }
                    return;
                }
                Next::Over(changed) => self.end_first(changed, finished),
            }
        }
    }

    fn end_first(&mut self, changed: Changed, finished: &mut Vec<(K, Changed)>) {
        let queued = self.queue.pop_front().expect("it was the first");
        finished.push((queued.key, changed));
    }

    fn end_late(&mut self, now_ms: u64, finished: &mut Vec<(K, Changed)>) {
        for _ in 0..self.queue.len() {
            let queued = self.queue.pop_front().expect("the queue has this many");
            if now_ms < queued.deadline_ms {
                self.queue.push_back(queued);
            } else {
                finished.push((queued.key, Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, queued.waits))));
            }
        }
    }

    /// The leadership is lost. Returns the callers, which retry with the next leader.
    pub fn resign(&mut self) -> impl Iterator<Item = K> {
        std::mem::take(&mut self.queue).into_iter().map(|queued| queued.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn peer(node: i32) -> Peer {
        Peer { node, directory: Uuid::from_u128(100 + u128::try_from(node).unwrap()) }
    }

    fn other(node: i32) -> Peer {
        Peer { node, directory: Uuid::from_u128(7) }
    }

    /// 1 and 2 vote, 3 learns, 5 lost its directory.
    fn members() -> Members {
        let mut members = Members::founding(Uuid::from_u128(1), &[peer(1), peer(2)]);
        members.learners.insert(3);
        members.directories.insert(3, peer(3).directory);
        members.awaited.insert(5);
        members
    }

    /// Every row of `next_for`'s table.
    #[test]
    fn each_change_gets_the_step_of_its_row() {
        use VoterChange::{Add, Leave, Remove};
        let members = members();
        let code = |change, is_begun| match next_for(&members, change, is_begun, !matches!(change, Leave(_)))
        {
            Next::Over(Ok(())) => "done".to_owned(),
            Next::Over(Err(error)) => error.code.name().to_owned(),
            Next::Go(_) => "go".to_owned(),
            Next::Wait(_) => "wait".to_owned(),
        };
        for (change, fresh, begun) in [
            (Add(peer(2)), "DUPLICATE_VOTER", "go"),
            (Add(other(2)), "DUPLICATE_VOTER", "DUPLICATE_VOTER"),
            (Add(peer(3)), "go", "go"),
            (Add(other(3)), "INVALID_VOTER_KEY", "INVALID_VOTER_KEY"),
            (Add(peer(4)), "wait", "wait"),
            (Remove(peer(2)), "go", "go"),
            (Remove(other(2)), "VOTER_NOT_FOUND", "done"),
            (Remove(peer(3)), "VOTER_NOT_FOUND", "go"),
            (Remove(other(3)), "VOTER_NOT_FOUND", "done"),
            (Remove(peer(4)), "VOTER_NOT_FOUND", "done"),
            (Leave(2), "INVALID_REQUEST", "INVALID_REQUEST"),
            (Leave(3), "go", "go"),
            (Leave(4), "BROKER_ID_NOT_REGISTERED", "done"),
            (Leave(5), "go", "go"),
        ] {
            assert_eq!(code(change, false), fresh, "{change:?}");
            assert_eq!(code(change, true), begun, "{change:?}, begun");
        }
    }

    #[test]
    fn a_broker_of_the_cluster_stays_a_learner() {
        let remove = VoterChange::Remove(peer(2));
        assert_eq!(next_for(&members(), remove, false, true), Next::Go(Change::Learner(peer(2))));
        assert_eq!(next_for(&members(), remove, false, false), Next::Go(Change::Remove(2)));
        assert_eq!(
            next_for(&members(), VoterChange::Leave(3), false, true),
            Next::Over(Ok(())),
            "it is back"
        );
    }

    #[test]
    fn one_after_the_other_until_each_is_done() {
        let (mut changes, mut finished) = (VoterChanges::default(), Vec::new());
        changes.add(VoterChange::Add(peer(3)), false, 100, 'a').unwrap();
        changes.add(VoterChange::Remove(peer(2)), false, 100, 'b').unwrap();
        let mut members = members();
        let add = Change::Voter(peer(3));
        for step in [Ok(Step::CatchUp), Err(Refusal::Busy), Ok(Step::Promote(3))] {
            let take = |change| {
                assert_eq!(change, add);
                step
            };
            changes.drive(10, &members, |_| true, take, &mut finished);
        }
        assert!(finished.is_empty());
        members.learners.remove(&3);
        members.voters.insert(3);
        changes.drive(20, &members, |_| true, |_| Ok(Step::Done), &mut finished);
        assert_eq!(finished, [('a', Ok(()))]);
        let demote = |change| {
            assert_eq!(change, Change::Learner(peer(2)));
            Ok(Step::Demote(2))
        };
        changes.drive(30, &members, |_| true, demote, &mut finished);
        assert!(changes.resign().eq(['b']) && changes.is_empty());
    }

    #[test]
    fn one_that_waits_for_its_node_holds_up_no_other() {
        let (mut changes, mut finished) = (VoterChanges::default(), Vec::new());
        changes.add(VoterChange::Add(peer(4)), false, 100, 'a').unwrap();
        changes.add(VoterChange::Add(peer(3)), false, 100, 'b').unwrap();
        for _ in 0..2 {
            changes.drive(10, &members(), |_| true, |_| Ok(Step::Done), &mut finished);
        }
        assert_eq!(finished, [('b', Ok(()))]);
        changes.drive(100, &members(), |_| true, |_| unreachable!("it is late"), &mut finished);
        let ('a', Err(error)) = &finished[1] else { panic!("{finished:?}") };
        assert_eq!(error.code, ErrorCode::REQUEST_TIMED_OUT);
        let name = "ReplicaKey(id=4, directoryId=AAAAAAAAAAAAAAAAAAAAaA)";
        assert_eq!(error.message, format!("New voter {name} is not ready to receive requests"));
    }

    #[test]
    fn refusals_of_consensus_have_kafkas_codes() {
        for (step, code) in [
            (Ok(Step::Refuse(Refused::LastVoter)), ErrorCode::VOTER_NOT_FOUND),
            (Ok(Step::Refuse(Refused::DuplicateNode)), ErrorCode::INVALID_VOTER_KEY),
            (Ok(Step::Refuse(Refused::TooMany)), ErrorCode::INVALID_REQUEST),
            (Err(Refusal::Size), ErrorCode::INVALID_REQUEST),
        ] {
            let Next::Over(Err(error)) = after(step.clone(), &members(), VoterChange::Remove(peer(1))) else {
                panic!("{step:?}")
            };
            assert_eq!(error.code, code);
        }
    }

    #[test]
    fn the_queue_is_bounded() {
        let mut changes = VoterChanges::default();
        for key in 0..CHANGES_MAX {
            changes.add(VoterChange::Add(peer(4)), false, 1, key).unwrap();
        }
        assert_eq!(changes.add(VoterChange::Add(peer(4)), false, 1, 999), Err(999));
    }
}
