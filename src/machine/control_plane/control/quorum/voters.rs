//! Wishes to change the members: the leader keeps them, takes one step after the other to the oldest, and says when it
//! is done, refused, or late. What a step is, consensus decides (`consensus::membership`).

use crate::base::error::ErrorCode;
use crate::cluster::metadata::{ApiError, id_text};
use crate::control_plane::consensus::membership::{Change, Refused, Step, VOTERS_MAX};
use crate::control_plane::consensus::{Members, Peer, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Most wishes kept; one more is answered as if its time were over.
pub const WISHES_MAX: usize = 64;

/// A wanted change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterChange {
    /// The learner becomes a voter.
    Add(Peer),
    /// The voter becomes a learner; where its node is no broker of the cluster any more it is no member either.
    Remove(Peer),
    /// The learner of a broker that was forgotten is no member any more.
    Leave(i32),
}

impl VoterChange {
    fn node(self) -> i32 {
        match self {
            VoterChange::Add(peer) | VoterChange::Remove(peer) => peer.node,
            VoterChange::Leave(node) => node,
        }
    }

    /// What Kafka calls the one that it is about.
    fn key(self) -> String {
        match self {
            VoterChange::Add(peer) | VoterChange::Remove(peer) => key(peer),
            VoterChange::Leave(node) => format!("broker {node}"),
        }
    }
}

/// What came of a wish.
pub type Changed = Result<(), ApiError>;

/// What is to be done for a wish.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    /// Take the next step to this.
    Go(Change),
    /// Nothing yet. This is said if its time is over before that changes.
    Wait(String),
    /// It is over.
    Over(Changed),
}

#[derive(Debug)]
struct Wish<K> {
    change: VoterChange,
    /// Whether it may have been begun: then what it wants may be so already.
    is_begun: bool,
    deadline_ms: u64,
    /// What is said if its time is over.
    waits: String,
    key: K,
}

/// See the module's documentation. `K` is whoever waits.
#[derive(Debug)]
pub struct Wishes<K> {
    queue: VecDeque<Wish<K>>,
}

impl<K> Default for Wishes<K> {
    fn default() -> Self {
        Wishes { queue: VecDeque::new() }
    }
}

const BEHIND_ANOTHER: &str = "Request timed out waiting for leader to handle previous voter change request";

fn refuse(code: ErrorCode, message: impl Into<String>) -> Verdict {
    Verdict::Over(Err(ApiError::new(code, message)))
}

fn key(Peer { node, directory }: Peer) -> String {
    format!("ReplicaKey(id={node}, directoryId={})", id_text(directory))
}

fn all_voters(members: &Members) -> String {
    format!("[{}]", members.voting().map(key).collect::<Vec<_>>().join(", "))
}

/// What is to be done for a wish, by who the members are.
///
/// | wish | the node | not begun | begun |
/// |---|---|---|---|
/// | add | is a voter | DUPLICATE_VOTER | go on until that is settled |
/// | add | is a learner on that folder | go | go |
/// | add | is a learner on another | INVALID_VOTER_KEY | INVALID_VOTER_KEY |
/// | add | is no member | wait for it to join | wait for it to join |
/// | remove | is a voter on that folder | go | go |
/// | remove | is a learner on that folder | VOTER_NOT_FOUND | go on until that is settled |
/// | remove | is anything else | VOTER_NOT_FOUND | done |
/// | leave | is a broker again | done | done |
/// | leave | is a voter | INVALID_REQUEST | INVALID_REQUEST |
/// | leave | is a learner, or awaited on its next folder | go | go |
/// | leave | is anything else | BROKER_ID_NOT_REGISTERED | done |
fn judge(members: &Members, change: VoterChange, is_begun: bool, is_registered: bool) -> Verdict {
    if members.is_joint() && !is_begun {
        return Verdict::Wait(BEHIND_ANOTHER.to_owned());
    }
    match change {
        VoterChange::Add(voter) => judge_voter(members, voter, is_begun),
        VoterChange::Remove(voter) if members.knows(voter) && (members.is_voter(voter.node) || is_begun) => {
            Verdict::Go(if is_registered { Change::Learner(voter) } else { Change::Remove(voter.node) })
        }
        VoterChange::Remove(_) if is_begun => Verdict::Over(Ok(())),
        VoterChange::Remove(voter) => refuse(ErrorCode::VOTER_NOT_FOUND, not_removed(members, voter)),
        VoterChange::Leave(_) if is_registered => Verdict::Over(Ok(())),
        VoterChange::Leave(node) if members.is_voter(node) => Verdict::Over(Err(ApiError::is_voter(node))),
        VoterChange::Leave(node) if members.learners.contains(&node) || members.awaited.contains(&node) => {
            Verdict::Go(Change::Remove(node))
        }
        VoterChange::Leave(_) if is_begun => Verdict::Over(Ok(())),
        VoterChange::Leave(node) => Verdict::Over(Err(ApiError::not_registered(node))),
    }
}

fn judge_voter(members: &Members, voter: Peer, is_begun: bool) -> Verdict {
    let is_same = members.knows(voter);
    if members.is_voter(voter.node) && !(is_begun && is_same) {
        let message = format!(
            "The voter id for {} is already part of the set of voters {}.",
            key(voter),
            all_voters(members)
        );
        refuse(ErrorCode::DUPLICATE_VOTER, message)
    } else if is_same {
        Verdict::Go(Change::Voter(voter))
    } else if members.directories.contains_key(&voter.node) {
        // Kafka waits for that folder, in vain.
        Verdict::Over(Err(ApiError::bare(ErrorCode::INVALID_VOTER_KEY)))
    } else {
        Verdict::Wait(format!("New voter {} is not ready to receive requests", key(voter)))
    }
}

fn not_removed(members: &Members, voter: Peer) -> String {
    format!("Cannot remove voter {} from the set of voters {}", key(voter), all_voters(members))
}

/// What a step says of its wish.
fn after(step: Result<Step, Refusal>, members: &Members, change: VoterChange) -> Verdict {
    let wait = |what: &str| Verdict::Wait(format!("Request timed out waiting for {what}"));
    match step {
        Ok(Step::Done) => Verdict::Over(Ok(())),
        Ok(Step::Refuse(Refused::LastVoter)) => {
            let last = members.voting().next().expect("there is a last one");
            let message = format!("{}: it is the last voter", not_removed(members, last));
            refuse(ErrorCode::VOTER_NOT_FOUND, message)
        }
        Ok(Step::Refuse(Refused::DuplicateNode | Refused::Replaced)) => {
            Verdict::Over(Err(ApiError::bare(ErrorCode::INVALID_VOTER_KEY)))
        }
        Ok(Step::Refuse(Refused::TooMany)) => refuse(
            ErrorCode::INVALID_REQUEST,
            format!("The quorum already has the maximum of {VOTERS_MAX} voters."),
        ),
        Err(Refusal::Size) => {
            refuse(ErrorCode::INVALID_REQUEST, format!("{} is not a valid node id.", change.node()))
        }
        Ok(Step::CatchUp) => Verdict::Wait(format!(
            "Aborted add voter operation for {} since it is lagging behind",
            change.key()
        )),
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

impl<K> Wishes<K> {
    /// Whether nothing is wished for.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// One more wish; `is_again` where it was begun before, perhaps by another leader.
    ///
    /// # Errors
    /// There are too many.
    pub fn add(&mut self, change: VoterChange, is_again: bool, deadline_ms: u64, key: K) -> Result<(), K> {
        if self.queue.len() >= WISHES_MAX {
            return Err(key);
        }
        let waits = BEHIND_ANOTHER.to_owned();
        self.queue.push_back(Wish { change, is_begun: is_again, deadline_ms, waits, key });
        Ok(())
    }

    /// Takes the next step to the oldest wish that can go on, with `take`, which asks consensus for it. Whoever is to
    /// be told goes into `told`. To be called at every tick of a leader.
    pub fn drive(
        &mut self,
        now_ms: u64,
        members: &Members,
        is_registered: impl Fn(i32) -> bool,
        take: impl FnOnce(Change) -> Result<Step, Refusal>,
        told: &mut Vec<(K, Changed)>,
    ) {
        self.end_late(now_ms, told);
        while let Some(wish) = self.queue.front_mut() {
            let node = wish.change.node();
            match judge(members, wish.change, wish.is_begun, is_registered(node)) {
                Verdict::Go(change) => {
                    wish.is_begun = true;
                    match after(take(change), members, wish.change) {
                        Verdict::Over(changed) => self.end_first(changed, told),
                        Verdict::Wait(what) => wish.waits = what,
                        Verdict::Go(_) => unreachable!("a step was taken"),
                    }
                    return;
                }
                Verdict::Wait(what) => {
                    wish.waits = what;
                    // One that waits for its node to come does not hold up the others.
                    if !members.is_joint() {
                        self.queue.rotate_left(1);
                    }
                    return;
                }
                Verdict::Over(changed) => self.end_first(changed, told),
            }
        }
    }

    fn end_first(&mut self, changed: Changed, told: &mut Vec<(K, Changed)>) {
        let wish = self.queue.pop_front().expect("it was the first");
        told.push((wish.key, changed));
    }

    fn end_late(&mut self, now_ms: u64, told: &mut Vec<(K, Changed)>) {
        for _ in 0..self.queue.len() {
            let wish = self.queue.pop_front().expect("so many are there");
            if now_ms < wish.deadline_ms {
                self.queue.push_back(wish);
            } else {
                told.push((wish.key, Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, wish.waits))));
            }
        }
    }

    /// Leadership is lost: whoever wished asks the next leader.
    pub fn resign(&mut self) -> impl Iterator<Item = K> {
        std::mem::take(&mut self.queue).into_iter().map(|wish| wish.key)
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

    /// 1 and 2 vote, 3 learns, 5 lost its folder.
    fn members() -> Members {
        let mut members = Members::founding(Uuid::from_u128(1), &[peer(1), peer(2)]);
        members.learners.insert(3);
        members.directories.insert(3, peer(3).directory);
        members.awaited.insert(5);
        members
    }

    /// Every row of `judge`'s table.
    #[test]
    fn what_is_done_for_a_wish() {
        use VoterChange::{Add, Leave, Remove};
        let members = members();
        let code = |change, is_begun| match judge(&members, change, is_begun, !matches!(change, Leave(_))) {
            Verdict::Over(Ok(())) => "done".to_owned(),
            Verdict::Over(Err(error)) => error.code.name().to_owned(),
            Verdict::Go(_) => "go".to_owned(),
            Verdict::Wait(_) => "wait".to_owned(),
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
        assert_eq!(judge(&members(), remove, false, true), Verdict::Go(Change::Learner(peer(2))));
        assert_eq!(judge(&members(), remove, false, false), Verdict::Go(Change::Remove(2)));
        assert_eq!(
            judge(&members(), VoterChange::Leave(3), false, true),
            Verdict::Over(Ok(())),
            "it is back"
        );
    }

    #[test]
    fn one_after_the_other_until_each_is_done() {
        let (mut wishes, mut told) = (Wishes::default(), Vec::new());
        wishes.add(VoterChange::Add(peer(3)), false, 100, 'a').unwrap();
        wishes.add(VoterChange::Remove(peer(2)), false, 100, 'b').unwrap();
        let mut members = members();
        let add = Change::Voter(peer(3));
        for step in [Ok(Step::CatchUp), Err(Refusal::Busy), Ok(Step::Promote(3))] {
            let take = |change| {
                assert_eq!(change, add);
                step
            };
            wishes.drive(10, &members, |_| true, take, &mut told);
        }
        assert!(told.is_empty());
        members.learners.remove(&3);
        members.voters.insert(3);
        wishes.drive(20, &members, |_| true, |_| Ok(Step::Done), &mut told);
        assert_eq!(told, [('a', Ok(()))]);
        let demote = |change| {
            assert_eq!(change, Change::Learner(peer(2)));
            Ok(Step::Demote(2))
        };
        wishes.drive(30, &members, |_| true, demote, &mut told);
        assert!(wishes.resign().eq(['b']) && wishes.is_empty());
    }

    #[test]
    fn one_that_waits_for_its_node_holds_up_nobody() {
        let (mut wishes, mut told) = (Wishes::default(), Vec::new());
        wishes.add(VoterChange::Add(peer(4)), false, 100, 'a').unwrap();
        wishes.add(VoterChange::Add(peer(3)), false, 100, 'b').unwrap();
        for _ in 0..2 {
            wishes.drive(10, &members(), |_| true, |_| Ok(Step::Done), &mut told);
        }
        assert_eq!(told, [('b', Ok(()))]);
        wishes.drive(100, &members(), |_| true, |_| unreachable!("it is late"), &mut told);
        let ('a', Err(error)) = &told[1] else { panic!("{told:?}") };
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
            let Verdict::Over(Err(error)) = after(step.clone(), &members(), VoterChange::Remove(peer(1)))
            else {
                panic!("{step:?}")
            };
            assert_eq!(error.code, code);
        }
    }

    #[test]
    fn no_more_wishes_than_there_may_be() {
        let mut wishes = Wishes::default();
        for key in 0..WISHES_MAX {
            wishes.add(VoterChange::Add(peer(4)), false, 1, key).unwrap();
        }
        assert_eq!(wishes.add(VoterChange::Add(peer(4)), false, 1, 999), Err(999));
    }
}
