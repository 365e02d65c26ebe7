//! The operator, who changes the cluster's members.

use super::node::Node;
use super::world::{World, running};
use ringlog::machine::consensus::membership::{Change, Refused, Step, WhenReplaced, wanted, when_replaced};
use ringlog::machine::consensus::{Peer, Refusal};

impl World {
    /// Who was removed is wanted after all, on the folder that it runs on by now.
    pub fn take_back(&mut self) {
        if let Some(peer) = self.returns.take() {
            let process = self.nodes[peer.node as usize].process.as_ref();
            self.wish_for(process.map_or(peer, |process| process.me));
        }
    }

    /// Whether a node that was to be a member again is one, on the folder that it runs on.
    fn is_back(&self, wish: Change) -> bool {
        let (Change::Voter(peer) | Change::Learner(peer)) = wish else { return true };
        let process = self.nodes[peer.node as usize].process.as_ref();
        self.replaced != Some(peer.node)
            || process.is_some_and(|process| {
                let machine = &process.machine;
                !self.promises.is_restored(peer)
                    && process.me == peer
                    && machine.takes_part()
                    && machine.members().knows(peer)
            })
    }

    /// What is asked of the leader for a wish. A newcomer asks for itself, and remembers nothing but whether its folder was a
    /// member's when it started.
    fn asked(&self, leader: usize, wish: Change) -> Option<Change> {
        let (Change::Voter(peer) | Change::Learner(peer)) = wish else { return Some(wish) };
        if self.newcomer != Some(peer.node) {
            return Some(wish);
        }
        let process = self.nodes[peer.node as usize].process.as_ref().filter(|process| process.me == peer)?;
        let members = self.nodes[leader].process.as_ref()?.machine.members();
        Some(wanted(members, peer, process.was_member))
    }

    /// The operator asks the leader for the next step of every wish.
    /// A node whose folder is refused gets an empty disk, sooner or later.
    pub fn operator(&mut self) {
        let is_refused = |node: &Node| node.process.as_ref().is_some_and(|process| process.refused);
        if let Some(at) = self.nodes.iter().position(is_refused)
            && (self.is_calm || self.rng.percent(20))
        {
            self.wipe(at);
        }
        let Some(at) = self.leader() else { return };
        let Some(wish) = self.wishes.first().copied() else { return };
        let Some(change) = self.asked(at, wish) else { return self.wishes.rotate_left(1) };
        let process = running(&mut self.nodes[at]);
        let answer = process.machine.change_surely(change, &mut process.out);
        self.say(|| format!("operator at node {at}: {wish:?} as {change:?}: {answer:?}"));
        match answer {
            // A folder restored from a copy of before it joined is a member's, and not back.
            Ok(Step::Done) if !self.is_back(wish) => self.wishes.rotate_left(1),
            Ok(Step::Done) => {
                self.wishes.remove(0);
                if let Change::Voter(Peer { node, .. }) | Change::Learner(Peer { node, .. }) = wish
                    && self.replaced == Some(node)
                {
                    self.replaced = None;
                }
                if matches!(wish, Change::Remove(_)) {
                    self.take_back();
                }
            }
            Ok(Step::AddLearner(_)) => self.counts.note("members added"),
            Ok(Step::Promote(_)) => self.counts.note("voters promoted"),
            Ok(Step::Demote(_)) => self.counts.note("voters removed"),
            Ok(Step::WaitForVoters(_)) => {
                self.counts.note("changes that waited for voters");
                self.wishes.rotate_left(1);
            }
            Ok(Step::Refuse(Refused::Replaced)) => {
                let process = running(&mut self.nodes[wish.node() as usize]);
                match when_replaced(process.control.life.epoch().is_some(), process.machine.takes_part()) {
                    WhenReplaced::Wait => self.wishes.rotate_left(1),
                    WhenReplaced::Rejoin => process.was_member = false,
                    WhenReplaced::Exit => panic!("node {} is replaced while it runs", wish.node()),
                }
            }
            Ok(Step::Refuse(why)) => panic!("the wish {wish:?} is refused: {why:?}"),
            Ok(_) | Err(Refusal::NotLeader { .. } | Refusal::HandingOver | Refusal::Busy) => {
                // Another wish may be nearer: a learner that is down catches up with nobody.
                self.wishes.rotate_left(1);
            }
            Err(other) => panic!("the wish {wish:?}: {other:?}"),
        }
        self.act(at);
    }
}
