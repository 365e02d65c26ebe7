//! The roll call: before the voters change, the leader asks all of them who is there.
//!
//! A change of the voters needs two majorities until it is done. Where one of them cannot be met any more, because a
//! voter's disk is lost and its node runs on another folder, nothing is ever decided again, and nobody can undo the
//! change. So a leader begins only what it has seen the voters for: each answers a question of just this call, from
//! the folder that the members name. An answer therefore shows that the folder was there after the change was asked
//! for, however late it arrives. `membership` decides who is enough.
//!
//! A voter answers only where it could bear its part: its folder takes part, and its disk takes entries.

use super::action::Actions;
use super::counting::unbound;
use super::frame::Frame;
use super::member::Peer;
use super::mutant::{self, Mutant};
use super::node::Consensus;
use std::collections::BTreeSet;

/// A call is over after so many election timeouts: whoever asks for a change asks again within that time.
const CALL_ELECTIONS: u64 = 5;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct RollCall {
    /// Of the last call, in this run.
    number: u64,
    /// Where one is under way.
    begun_ms: Option<u64>,
    present: BTreeSet<Peer>,
}

impl RollCall {
    /// What was heard is used up: the next change needs a call of its own.
    pub(super) fn end(&mut self) {
        self.begun_ms = None;
        self.present.clear();
    }
}

impl Consensus {
    /// The nodes that answered the call under way, and the one that calls.
    pub(super) fn present(&mut self) -> BTreeSet<i32> {
        if mutant::on(Mutant::VotersNotCalled) {
            return self.members.directories.keys().copied().collect();
        }
        let longest_ms = CALL_ELECTIONS * self.settings.timing.election_ms;
        if self.roll_call.begun_ms.is_some_and(|begun| self.now_ms >= begun + longest_ms) {
            self.roll_call.end();
        }
        let answered = self.roll_call.present.iter().filter(|peer| self.members.knows(**peer));
        answered.map(|peer| peer.node).chain([self.settings.me.node]).collect()
    }

    /// Asks the voters, and the node that is to be one, who have not answered yet.
    pub(super) fn call_roll(&mut self, node: i32, out: &mut Actions) {
        if self.roll_call.begun_ms.is_none() {
            self.roll_call.number += 1;
            self.roll_call.begun_ms = Some(self.now_ms);
        }
        let frame = Frame::Call { run: self.settings.incarnation, number: self.roll_call.number }.encode();
        let me = self.settings.me;
        let called = self.members.peers().filter(|peer| {
            let is_wanted = self.members.is_voter(peer.node) || peer.node == node;
            is_wanted && *peer != me && !self.roll_call.present.contains(peer)
        });
        out.extend(called.map(|to| unbound(to, frame.clone())));
    }

    /// A leader asks who is there.
    pub(super) fn called(&mut self, from: Peer, run: u64, number: u64, out: &mut Actions) {
        let is_member = self.counting.is_inside() && self.members.knows(self.settings.me);
        if is_member && self.can_take_entries() {
            out.push(unbound(from, Frame::Present { run, number }.encode()));
        }
    }

    /// A member is there.
    pub(super) fn is_there(&mut self, from: Peer, run: u64, number: u64) {
        let is_of_this = (run, number) == (self.settings.incarnation, self.roll_call.number);
        if is_of_this && self.roll_call.begun_ms.is_some() && self.members.knows(from) {
            self.roll_call.present.insert(from);
        }
    }
}
