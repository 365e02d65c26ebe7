//! Durable before sent: no frame leaves that binds its sender to a term, a vote or an entry that its disk does not
//! hold yet; no folder votes for two candidates in one term, whatever crashes lie between; and what a folder said
//! before a crash it still knows after it.

use bytes::Bytes;
use ringlog_machine::control_plane::consensus::log::HardState;
use ringlog_machine::control_plane::consensus::{Peek, Peer, peek};
use std::collections::BTreeMap;

/// What a process' disk holds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Durable {
    pub hard: HardState,
    pub last: u64,
    /// The highest earlier `last` in this process.
    pub last_max: u64,
}

/// What a folder said to its peers.
#[derive(Clone, Copy, Debug, Default)]
struct Said {
    term: u64,
    /// The last vote, with its term.
    vote: Option<(u64, i32)>,
    /// The log up to here is durable. Lower again once a write was begun that cuts it.
    holds: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Promises {
    votes: BTreeMap<(Peer, u64), i32>,
    /// The hard state that each folder had last.
    held: BTreeMap<Peer, HardState>,
    said: BTreeMap<Peer, Said>,
    /// Frames are not compared with the disk as they leave: only a crash tells.
    pub only_after_crashes: bool,
    /// A folder that was restored from an older copy: it may promise nothing any more.
    restored: Option<Peer>,
}

impl Promises {
    /// A write of a folder is durable.
    pub fn holds(&mut self, folder: Peer, hard: HardState) {
        self.held.insert(folder, hard);
    }

    /// A write of a folder begins, after which its log ends at `last`.
    pub fn begins(&mut self, folder: Peer, last: u64) {
        let said = self.said.entry(folder).or_default();
        said.holds = said.holds.min(last);
    }

    /// A process starts with what its folder holds.
    pub fn starts(&self, folder: Peer, durable: &Durable) {
        if self.restored == Some(folder) {
            return;
        }
        let (hard, node) = (durable.hard, folder.node);
        let said = self.said.get(&folder).copied().unwrap_or_default();
        assert!(
            hard.term >= said.term,
            "node {node} forgot a term that it spoke in: {hard:?} after {said:?}"
        );
        if let Some((term, candidate)) = said.vote
            && term == hard.term
        {
            let votes_for = u64::try_from(candidate).expect("no node is negative") + 1;
            assert_eq!(hard.vote, votes_for, "node {node} forgot a vote that it gave: {said:?}");
        }
        assert!(durable.last >= said.holds, "node {node} forgot an entry that it acknowledged: {said:?}");
        let before = self.held.get(&folder).copied().unwrap_or_default();
        assert!(
            hard.term >= before.term,
            "the folder of {} forgot a term: {hard:?} after {before:?}",
            folder.node
        );
        let is_same = hard.term > before.term || before.vote == 0 || hard.vote == before.vote;
        assert!(is_same, "the folder of {} forgot a vote: {hard:?} after {before:?}", folder.node);
        assert!(hard.commit >= before.commit, "the folder of {} forgot what is committed", folder.node);
    }

    /// A folder is restored from an older copy.
    pub fn restored(&mut self, folder: Peer) {
        self.restored = Some(folder);
    }

    pub fn is_restored(&self, folder: Peer) -> bool {
        self.restored == Some(folder)
    }

    pub fn sends(&mut self, from: Peer, is_member: bool, frame: &Bytes, durable: &Durable) {
        let Some(peek) = peek(frame) else { return };
        let counts = peek.votes_for.is_some() || peek.holds.is_some() || peek.confirms;
        let is_restored = self.restored == Some(from);
        assert!(!(counts && is_restored), "a folder that was restored from an older copy takes part");
        // One sync can complete a write and a later one in which a new leader truncates it. The response to the old leader
        // then leaves late, as if the network had delayed it.
        let is_outdated = peek.term.is_some_and(|term| term < durable.hard.term);
        let mut promised = peek;
        promised.holds = peek.holds.map(|index| if is_outdated { index.min(durable.last) } else { index });
        self.note(from, promised);
        if let Some(term) = peek.term {
            assert!(
                self.only_after_crashes || term <= durable.hard.term,
                "{} speaks in term {term}, and its disk knows term {}",
                from.node,
                durable.hard.term
            );
        }
        if let Some(candidate) = peek.votes_for {
            assert!(is_member, "{} votes on a folder that is no member's", from.node);
            let term = peek.term.expect("a vote names its term");
            let vote = *self.votes.entry((from, term)).or_insert(candidate);
            assert_eq!(vote, candidate, "{} votes twice in term {term}", from.node);
        }
        if let Some(index) = peek.holds {
            let last = if is_outdated { durable.last_max.max(durable.last) } else { durable.last };
            assert!(
                self.only_after_crashes || index <= last,
                "{} says that it holds entry {index}, and its disk ends at {last}",
                from.node
            );
        }
    }

    fn note(&mut self, from: Peer, peek: Peek) {
        let said = self.said.entry(from).or_default();
        said.term = said.term.max(peek.term.unwrap_or(0));
        said.vote = peek.votes_for.and_then(|candidate| Some((peek.term?, candidate))).max(said.vote);
        said.holds = said.holds.max(peek.holds.unwrap_or(0));
    }
}
