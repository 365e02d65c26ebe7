//! The operator, who wants certain members. Nodes join by themselves, and so take the place of their previous directory. The
//! operator promotes learners through the admin API, and removes running members, which that API cannot do, through consensus.

use super::client::Purpose;
use super::node::Node;
use super::world::{World, running};
use ringlog_machine::control_plane::consensus::membership::{Change, Step};
use ringlog_machine::control_plane::consensus::{Peer, Refusal};
use ringlog_machine::control_plane::control::{QuorumRequest, VoterChange};

impl World {
    /// The removed node is wanted after all, with the directory that it has now.
    pub fn take_back(&mut self) {
        if let Some(peer) = self.returns.take() {
            let process = self.nodes[peer.node as usize].process.as_ref();
            self.wish_for(process.map_or(peer, |process| process.me));
        }
    }

    /// Whether a node that was to be a member again is one, with the directory that it runs on.
    fn is_back(&self, wish: Change) -> bool {
        let (Change::Voter(peer) | Change::Learner(peer)) = wish else { return true };
        let process = self.nodes[peer.node as usize].process.as_ref();
        self.replaced != Some(peer.node)
            || process.is_some_and(|process| {
                let consensus = process.consensus();
                !self.promises.is_restored(peer)
                    && process.me == peer
                    && consensus.takes_part()
                    && consensus.members().knows(peer)
            })
    }

    /// Works on the first wish. A node whose directory was refused gets an empty disk, sooner or later.
    pub fn operator(&mut self) {
        let is_refused = |node: &Node| node.process.as_ref().is_some_and(|process| process.refused);
        if let Some(at) = self.nodes.iter().position(is_refused)
            && (self.is_calm || self.rng.percent(20))
        {
            self.wipe(at);
        }
        let (Some(at), Some(wish)) = (self.leader(), self.wishes.first().copied()) else { return };
        let members = running(&mut self.nodes[at]).consensus().members();
        let is_done = match wish {
            Change::Voter(peer) | Change::Learner(peer) if !members.knows(peer) || members.is_joint() => {
                false
            }
            Change::Voter(peer) if !members.is_voter(peer.node) => {
                self.promote(peer);
                false
            }
            // For anything but a removal this only confirms that the leader's members are current.
            _ => self.step_towards(at, wish),
        };
        // A directory restored from a copy of before it joined is a member, but is not back.
        if !is_done || !self.is_back(wish) {
            // Another wish may be nearer: a learner that is down cannot catch up.
            return self.wishes.rotate_left(1);
        }
        self.wishes.remove(0);
        if matches!(wish, Change::Remove(_)) {
            self.take_back();
        } else if self.replaced == Some(wish.node()) {
            self.replaced = None;
        }
    }

    /// Sends AddVoter to any node, unless one is in flight. A node that replaces a voter must get its vote without help.
    fn promote(&mut self, peer: Peer) {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let is_in_flight = processes.any(|it| it.pending.values().any(|it| matches!(it, Purpose::AddVoter)));
        if self.newcomer != Some(peer.node) && !is_in_flight {
            let at = self.rng.pick(&self.serving());
            let request = QuorumRequest::Change { change: VoterChange::Add(peer), is_again: false };
            self.request_quorum(at, request, Purpose::AddVoter);
        }
    }

    /// Has the leader take the next step of a change. Returns whether the change is done.
    fn step_towards(&mut self, at: usize, change: Change) -> bool {
        let (consensus, out) = running(&mut self.nodes[at]).endpoint.node.consensus_mut();
        let step = consensus.change_surely(change, out);
        self.say(|| format!("operator at node {at}: {change:?}: {step:?}"));
        self.act(at);
        match step {
            Ok(Step::WaitForVoters(_)) => self.counts.note("changes that waited for voters"),
            Ok(Step::Refuse(_)) | Err(Refusal::Size | Refusal::NoPart | Refusal::NoRoom) => {
                panic!("{change:?} is refused: {step:?}")
            }
            _ => {}
        }
        step == Ok(Step::Done)
    }
}
