//! The tables of membership: every row by name, and every input meets exactly one.

use super::*;
use std::sync::LazyLock;
use uuid::Uuid;

fn peer(node: i32, folder: u128) -> Peer {
    Peer { node, directory: Uuid::from_u128(folder) }
}

fn members() -> Members {
    let mut members = Members::founding(Uuid::from_u128(9), &[peer(0, 100), peer(1, 101), peer(2, 102)]);
    members.learners = [3].into();
    members.directories.insert(3, Uuid::from_u128(103));
    members
}

static EVERYBODY: LazyLock<BTreeSet<i32>> = LazyLock::new(|| (0..100).collect());

/// Node 0 leads, and all are there.
fn facts() -> Facts<'static> {
    Facts { leader: 0, is_pending: false, is_caught_up: false, present: &EVERYBODY }
}

#[test]
fn every_change_has_one_next_step() {
    let caught_up = Facts { is_caught_up: true, ..facts() };
    let cases = [
        ("a voter already", facts(), Change::Voter(peer(1, 101)), Step::Done),
        ("a learner already", facts(), Change::Learner(peer(3, 103)), Step::Done),
        ("no member already", facts(), Change::Remove(7), Step::Done),
        ("new, to vote", facts(), Change::Voter(peer(7, 107)), Step::AddLearner(peer(7, 107))),
        ("new, to follow", facts(), Change::Learner(peer(7, 107)), Step::AddLearner(peer(7, 107))),
        ("a learner behind", facts(), Change::Voter(peer(3, 103)), Step::CatchUp),
        ("a learner that has caught up", caught_up, Change::Voter(peer(3, 103)), Step::Promote(3)),
        ("a learner on a new disk", caught_up, Change::Voter(peer(3, 5)), Step::RemoveLearner(3)),
        ("the same, to follow", facts(), Change::Learner(peer(3, 5)), Step::RemoveLearner(3)),
        ("a learner goes", facts(), Change::Remove(3), Step::RemoveLearner(3)),
        ("a voter on a new disk", caught_up, Change::Voter(peer(1, 5)), Step::Demote(1)),
        ("the same, to follow", facts(), Change::Learner(peer(1, 5)), Step::Demote(1)),
        ("a voter becomes learner", facts(), Change::Learner(peer(1, 101)), Step::Demote(1)),
        ("a voter goes", facts(), Change::Remove(1), Step::Demote(1)),
        ("a voter that comes back", facts(), Change::Member(peer(1, 101)), Step::Done),
        ("a learner that comes back", facts(), Change::Member(peer(3, 103)), Step::Done),
        ("one that was removed", facts(), Change::Member(peer(7, 107)), Step::AddLearner(peer(7, 107))),
        ("a voter's old folder", facts(), Change::Member(peer(1, 5)), Step::Refuse(Refused::Replaced)),
        ("a learner's old folder", facts(), Change::Member(peer(3, 5)), Step::Refuse(Refused::Replaced)),
        ("the leader becomes learner", facts(), Change::Learner(peer(0, 100)), Step::HandOver),
        ("the leader goes", facts(), Change::Remove(0), Step::HandOver),
        (
            "another folder with the leader's id",
            facts(),
            Change::Voter(peer(0, 5)),
            Step::Refuse(Refused::DuplicateNode),
        ),
    ];
    for (label, facts, change, step) in cases {
        assert_eq!(next_step(&members(), facts, change), step, "{label}");
        let pending = Facts { is_pending: true, ..facts };
        assert_eq!(next_step(&members(), pending, change), Step::Wait, "{label}, pending");
        let mut joint = members();
        joint.outgoing = [0, 1].into();
        assert_eq!(next_step(&joint, facts, change), Step::LeaveJoint, "{label}, joint");
    }
}

#[test]
fn a_leader_that_was_demoted_hands_over() {
    let facts = Facts { leader: 3, ..facts() };
    assert_eq!(next_step(&members(), facts, Change::Remove(3)), Step::HandOver);
    assert_eq!(next_step(&members(), facts, Change::Voter(peer(3, 5))), Step::HandOver);
}

#[test]
fn bounds_are_kept() {
    let mut one = Members::founding(Uuid::nil(), &[peer(0, 100)]);
    assert_eq!(next_step(&one, facts(), Change::Remove(0)), Step::Refuse(Refused::LastVoter));
    let many: Vec<Peer> = (0..VOTERS_MAX as i32).map(|node| peer(node, 1)).collect();
    one = Members::founding(Uuid::nil(), &many);
    one.learners = [50].into();
    one.directories.insert(50, Uuid::from_u128(1));
    let caught_up = Facts { is_caught_up: true, ..facts() };
    let refused = Step::Refuse(Refused::TooMany);
    assert_eq!(next_step(&one, caught_up, Change::Voter(peer(50, 1))), refused);
    for node in 100..100 + MEMBERS_MAX as i32 {
        one.learners.insert(node);
        one.directories.insert(node, Uuid::nil());
    }
    assert_eq!(next_step(&one, facts(), Change::Learner(peer(60, 1))), refused);
}

/// Whatever the members are, asking again and again ends: with the change done, or refused.
#[test]
fn every_change_ends() {
    for leader in 0..3 {
        for node in 0..5 {
            for folder in [100 + node as u128, 5] {
                let wanted = peer(node, folder);
                let (voter, learner) = (Change::Voter(wanted), Change::Learner(wanted));
                for change in [voter, learner, Change::Member(wanted), Change::Remove(node)] {
                    let ended = follow(members(), leader, change);
                    assert!(ended < 8, "{change:?} under {leader} took {ended} steps");
                }
            }
        }
    }
}

fn follow(mut members: Members, leader: i32, change: Change) -> usize {
    let facts = Facts { leader, is_caught_up: true, ..facts() };
    let mut taken = 0;
    loop {
        let step = next_step(&members, facts, change);
        match step {
            Step::Done | Step::Refuse(_) | Step::HandOver => return taken,
            Step::AddLearner(peer) => {
                members.learners.insert(peer.node);
                members.directories.insert(peer.node, peer.directory);
            }
            Step::Promote(node) => {
                assert!(members.learners.remove(&node));
                members.voters.insert(node);
            }
            Step::Demote(node) => {
                assert!(members.voters.remove(&node) && node != leader);
                members.learners.insert(node);
            }
            Step::RemoveLearner(node) => {
                assert!(members.learners.remove(&node), "only learners are removed");
                members.directories.remove(&node);
            }
            Step::Wait | Step::CatchUp | Step::WaitForVoters(_) | Step::LeaveJoint => {
                unreachable!("{step:?}")
            }
        }
        assert!(!members.voters.is_empty());
        taken += 1;
    }
}

/// Applies a step as every node does, without Raft.
fn apply(members: &mut Members, step: &Step, change: Change) {
    let (entry, context) = entry_of(step, is_awaited(members, change)).unwrap();
    let (mut voters, mut learners) = (members.voters.clone(), members.learners.clone());
    match step {
        Step::AddLearner(Peer { node, .. }) | Step::Demote(node) => {
            voters.remove(node);
            learners.insert(*node);
        }
        Step::Promote(node) => {
            learners.remove(node);
            voters.insert(*node);
        }
        Step::RemoveLearner(node) => drop(learners.remove(node)),
        _ => unreachable!("{step:?}"),
    }
    let after = Members { voters, learners, ..members.clone() };
    members.take_over(&after.conf_state(), &entry, &folders_of(&context).unwrap());
}

/// Between any two steps the newcomer may be stopped, or its disk lost, too.
#[test]
fn a_voter_is_one_again_on_whichever_folder_stays() {
    for interrupted in 0..5 {
        let mut members = members();
        let mut folder = peer(1, 50);
        let mut was_member = false;
        for taken in 0.. {
            if taken == interrupted {
                folder = peer(1, 51);
                was_member = false;
            }
            let change = wanted(&members, folder, was_member);
            let facts = Facts { is_caught_up: true, ..facts() };
            match next_step(&members, facts, change) {
                Step::Done => break,
                step => apply(&mut members, &step, change),
            }
            // It is stopped at every step.
            was_member = members.knows(folder);
        }
        assert!(
            members.knows(folder) && members.voters.contains(&1) && members.awaited.is_empty(),
            "{members:?}"
        );
    }
}

#[test]
fn a_voter_that_was_removed_comes_back_as_a_learner() {
    let mut members = members();
    for change in [Change::Remove(1), wanted(&members, peer(1, 50), false), Change::Remove(1)] {
        while let step = next_step(&members, facts(), change)
            && !matches!(step, Step::Done | Step::CatchUp)
        {
            apply(&mut members, &step, change);
        }
    }
    assert!(members.awaited.is_empty());
    for was_member in [true, false] {
        let change = wanted(&members, peer(1, 50), was_member);
        assert_eq!(next_step(&members, facts(), change), Step::AddLearner(peer(1, 50)));
        assert!(!is_awaited(&members, change));
    }
}

/// Who took over while the demotion was done: the folder that is still to be added.
#[test]
fn an_awaited_voter_is_forgotten_when_it_is_removed() {
    let mut members = members();
    let change = wanted(&members, peer(1, 50), false);
    for step in [Step::Demote(1), Step::RemoveLearner(1)] {
        assert_eq!(next_step(&members, facts(), change), step);
        apply(&mut members, &step, change);
    }
    assert_eq!((members.awaited.clone(), members.directories.get(&1)), ([1].into(), None));
    let remove = Change::Remove(1);
    assert_eq!(next_step(&members, facts(), remove), Step::RemoveLearner(1));
    apply(&mut members, &Step::RemoveLearner(1), remove);
    assert_eq!(next_step(&members, facts(), remove), Step::Done);
}

#[test]
fn folders_travel_in_the_entry() {
    let (change, context) = entry_of(&Step::AddLearner(peer(0, 3)), false).unwrap();
    assert_eq!(change.changes[0].node_id, 1);
    assert_eq!(folders_of(&context), Some(Folders { added: vec![peer(0, 3)], awaited: Vec::new() }));
    let (_, context) = entry_of(&Step::AddLearner(peer(0, 3)), true).unwrap();
    assert_eq!(folders_of(&context), Some(Folders { added: vec![peer(0, 3)], awaited: vec![0] }));
    let (change, context) = entry_of(&Step::LeaveJoint, false).unwrap();
    assert!(change.changes.is_empty());
    assert_eq!(folders_of(&context), Some(Folders::default()));
    assert_eq!(entry_of(&Step::Done, false), None);
    assert_eq!(folders_of(b"x"), None);
}

/// The rows of the table, in words of their own.
fn rows(
    voters: &BTreeSet<i32>,
    present: &BTreeSet<i32>,
    leader: i32,
    node: i32,
) -> Vec<(&'static str, Step)> {
    let many = |voters: &BTreeSet<i32>| 2 * voters.iter().filter(|voter| present.contains(voter)).count();
    let silent = |voters: &BTreeSet<i32>| {
        Step::WaitForVoters(voters.iter().filter(|voter| !present.contains(voter)).copied().collect())
    };
    let is_there = present.contains(&node);
    let mut after = voters.clone();
    if !after.remove(&node) {
        after.insert(node);
        let enough = is_there && many(voters) > voters.len() && many(&after) > after.len();
        return [("promoted", enough, Step::Promote(node)), ("not promoted", !enough, silent(&after))]
            .into_iter()
            .filter_map(|(row, met, step)| met.then_some((row, step)))
            .collect();
    }
    let all = many(voters) == 2 * voters.len();
    let enough = many(voters) > voters.len() && many(&after) > after.len();
    let begun = if node == leader { Step::HandOver } else { Step::Demote(node) };
    [
        ("there, with all", is_there && all, begun.clone()),
        ("there, not with all", is_there && !all, silent(voters)),
        ("silent, without which a majority is there", !is_there && enough, begun),
        ("silent, and others with it", !is_there && !enough, silent(voters)),
    ]
    .into_iter()
    .filter_map(|(row, met, step)| met.then_some((row, step)))
    .collect()
}

/// Nodes 0 to `number` are voters, the two after them learners that have caught up.
fn group(number: i32) -> Members {
    let founders: Vec<Peer> = (0..number).map(|node| peer(node, 1)).collect();
    let mut members = Members::founding(Uuid::from_u128(9), &founders);
    members.learners = [number, number + 1].into();
    members.directories.extend(members.learners.iter().map(|node| (*node, Uuid::from_u128(1))));
    members
}

/// Whoever is there and whatever changes: one row says what comes next, and what is begun has its majorities.
#[test]
fn voters_change_only_with_those_who_are_to_agree() {
    let mut met = BTreeSet::new();
    for number in 1..=5 {
        let members = group(number);
        for subset in 0..1u32 << (number + 2) {
            let mut present: BTreeSet<i32> = (0..number + 2).filter(|node| subset >> node & 1 == 1).collect();
            present.insert(0);
            for node in (0..number + 2).filter(|node| number > 1 || *node >= number) {
                let facts = Facts { is_caught_up: true, present: &present, ..facts() };
                let is_voter = members.voters.contains(&node);
                let change = if is_voter { Change::Remove(node) } else { Change::Voter(peer(node, 1)) };
                let rows = rows(&members.voters, &present, 0, node);
                assert_eq!(rows.len(), 1, "{present:?}, {change:?}: {rows:?}");
                let step = next_step(&members, facts, change);
                assert_eq!(step, rows[0].1, "{present:?}, {change:?}: {}", rows[0].0);
                met.insert(rows[0].0);
                if let Step::WaitForVoters(silent) = step {
                    assert!(!silent.is_empty() && silent.is_disjoint(&present), "{change:?}: {silent:?}");
                }
            }
        }
    }
    assert_eq!(met.len(), 6, "every row is met: {met:?}");
}

/// What an operator of three voters meets who has lost a disk and asks for another voter to go.
#[test]
fn a_lost_voter_goes_before_a_sound_one() {
    let mut members = group(3);
    let present: BTreeSet<i32> = [0, 2, 3].into();
    let facts = Facts { is_caught_up: true, present: &present, ..facts() };
    let waits = Step::WaitForVoters([1].into());
    assert_eq!(next_step(&members, facts, Change::Remove(2)), waits);
    assert_eq!(next_step(&members, facts, Change::Remove(0)), waits, "nor does the leader hand over for it");
    assert_eq!(next_step(&members, facts, Change::Voter(peer(3, 1))), Step::Promote(3), "one more helps");
    assert_eq!(next_step(&members, facts, Change::Voter(peer(4, 1))), Step::WaitForVoters([1, 4].into()));
    assert_eq!(next_step(&members, facts, Change::Voter(peer(1, 7))), Step::Demote(1), "on its new folder");
    assert_eq!(next_step(&members, facts, Change::Remove(1)), Step::Demote(1));
    members.voters.remove(&1);
    members.learners.insert(1);
    assert_eq!(next_step(&members, facts, Change::Remove(2)), Step::Demote(2), "now it may");
}
