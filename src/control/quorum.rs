//! The quorum: how it stands, and changes of its voters. Both are the leader's to answer: a broker that is asked asks
//! on, until it has an answer or the time is over.

use super::calls::{self, Code};
use super::peers::{PeerState, Responder};
use super::{Control, Event, Reader};
use crate::clock::{monotonic_ms, wall_ms};
use crate::machine::consensus::{Part, Role, TICK_MS};
use crate::machine::controller::{Followers, MemberFigures, QuorumAsk, QuorumTold, Wishes};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::ApiError;
use futures_channel::oneshot;
use std::rc::Rc;

/// Requests of this broker's clients that wait for the leader; one more is answered as if its time were over.
const ASKS_MAX: usize = 1_024;
/// Between two tries to find the leader, ms.
const AGAIN_MS: u64 = 50;

/// Whom a leader answers.
pub(super) enum Asker {
    /// A request of this broker's own, by number.
    Here(u64),
    /// Another broker.
    There(Responder),
}

/// A request of this broker's client.
struct Ask {
    number: u64,
    ask: QuorumAsk,
    deadline_ms: u64,
    tell: oneshot::Sender<Result<QuorumTold, ErrorCode>>,
    /// When the leader is asked (again); none while an answer is on its way.
    due_ms: Option<u64>,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Quorum {
    asks: Vec<Ask>,
    number: u64,
    wishes: Wishes<Asker>,
    followers: Followers,
}

impl Ask {
    /// It was asked, and there was no answer that counts: the next one may have done it already.
    fn again(&mut self, at_ms: u64) {
        self.due_ms = Some(at_ms);
        if let QuorumAsk::Change { is_again, .. } = &mut self.ask {
            *is_again = true;
        }
    }
}

impl Quorum {
    /// Whether nothing is under way.
    pub(super) fn is_idle(&self) -> bool {
        self.asks.is_empty() && self.wishes.is_empty()
    }
}

impl Control {
    /// A client of this broker asks.
    pub(super) fn ask_quorum(
        &mut self,
        ask: QuorumAsk,
        deadline_ms: u64,
        tell: oneshot::Sender<Result<QuorumTold, ErrorCode>>,
    ) {
        if self.quorum.asks.len() >= ASKS_MAX {
            let _ = tell.send(Err(ErrorCode::REQUEST_TIMED_OUT));
            return;
        }
        let now_ms = monotonic_ms();
        self.quorum.number += 1;
        let number = self.quorum.number;
        self.quorum.asks.push(Ask { number, ask, deadline_ms, tell, due_ms: Some(now_ms) });
        // A node that has nobody to hear from ticks once a second.
        self.next_tick_ms = self.next_tick_ms.min(now_ms + TICK_MS);
        self.ask_leader(now_ms);
    }

    /// A member was heard of.
    pub(super) fn note_heard(&mut self, node: i32) {
        let now_ms = monotonic_ms();
        if self.state.image().broker(node).is_some() {
            self.desk.sessions.heard(now_ms, node);
        }
        if let Some((matched, last)) = self.machine.held_by(node) {
            self.quorum.followers.heard(now_ms, node, matched, last);
        }
    }

    /// Another node leads, or none: whoever wished something here asks there.
    pub(super) fn note_quorum_leader(&mut self, now_ms: u64, role: Role) {
        if role.part != Part::Leader {
            self.quorum.followers.forget();
            for asker in self.quorum.wishes.resign().collect::<Vec<_>>() {
                self.answer_quorum(asker, QuorumTold::NotLeader);
            }
        }
        // Who was asked before may be gone, or stand still, and never answer.
        let on_their_way = self.quorum.asks.iter_mut().filter(|ask| ask.due_ms.is_none());
        on_their_way.for_each(|ask| ask.again(now_ms));
        self.ask_leader(now_ms);
    }

    pub(super) fn tick_quorum(&mut self, now_ms: u64) {
        for late in self.quorum.asks.extract_if(.., |ask| now_ms >= ask.deadline_ms) {
            let _ = late.tell.send(Err(ErrorCode::REQUEST_TIMED_OUT));
        }
        self.drive_wishes(now_ms);
        self.ask_leader(now_ms);
    }

    fn drive_wishes(&mut self, now_ms: u64) {
        if self.quorum.wishes.is_empty() {
            return;
        }
        let mut told = Vec::new();
        let (members, image) = (self.machine.members().clone(), self.state.image());
        let (machine, out) = (&mut self.machine, &mut self.out);
        let is_registered = |node| image.broker(node).is_some();
        let take = |change| machine.change_surely(change, out);
        self.quorum.wishes.drive(now_ms, &members, is_registered, take, &mut told);
        for (asker, changed) in told {
            self.answer_quorum(asker, QuorumTold::Changed(changed));
        }
    }

    /// Asks the leader what is due.
    fn ask_leader(&mut self, now_ms: u64) {
        let leader = self.machine.role().leader;
        let mut due = Vec::new();
        for ask in &mut self.quorum.asks {
            if ask.due_ms.is_some_and(|due_ms| now_ms >= due_ms) {
                ask.due_ms = leader.is_none().then_some(now_ms + AGAIN_MS);
                due.extend(leader.map(|leader| (leader, ask.number, ask.ask.clone(), ask.deadline_ms)));
            }
        }
        for (leader, number, ask, deadline_ms) in due {
            if leader == self.me.node {
                self.take_quorum_ask(ask, deadline_ms.saturating_sub(now_ms), Asker::Here(number));
                continue;
            }
            let (peers, events) = (self.peers.clone(), Rc::clone(&self.events));
            glommio::spawn_local(async move {
                let told = match peers {
                    Some(peers) => {
                        let request = calls::request(Code::Quorum, &ask);
                        peers.request(leader, request, deadline_ms).await.ok()
                    }
                    None => None,
                };
                let told = told.and_then(|answer| calls::decode(&answer.body));
                events.push(Event::Quorum { number, told });
            })
            .detach();
        }
    }

    /// What this node is asked as the leader.
    pub(super) fn take_quorum_ask(&mut self, ask: QuorumAsk, left_ms: u64, asker: Asker) {
        let now_ms = monotonic_ms();
        if self.machine.role().part != Part::Leader {
            return self.answer_quorum(asker, QuorumTold::NotLeader);
        }
        match ask {
            // Another one may lead by now, and this one not know it: a majority is to confirm it first.
            QuorumAsk::Describe => {
                self.unasked.push(Reader::Describe(asker));
                self.ask_reads();
            }
            QuorumAsk::Change { change, is_again } => {
                // A little earlier than the asker gives up: it is told what its wish waited for.
                let deadline_ms = now_ms + left_ms - left_ms / 10;
                match self.quorum.wishes.add(change, is_again, deadline_ms, asker) {
                    Ok(()) => self.drive_wishes(now_ms),
                    Err(asker) => {
                        let message = "Too many voter changes are pending. Retry later.";
                        let error = ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message);
                        self.answer_quorum(asker, QuorumTold::Changed(Err(error)));
                    }
                }
            }
        }
    }

    /// A majority has said that what this node knows is the newest. If it leads, it knows how the quorum stands.
    pub(super) fn describe_quorum(&mut self, asker: Asker) {
        if self.machine.role().part != Part::Leader {
            return self.answer_quorum(asker, QuorumTold::NotLeader);
        }
        let now_ms = monotonic_ms();
        let (members, status) = (self.machine.members(), self.machine.status());
        let mut state = self.quorum.followers.describe(now_ms, wall_ms(), self.me, members, &status);
        state.figures = self.published.log_figures(&status);
        let links = self.peers.as_ref().map(|peers| peers.status()).unwrap_or_default();
        for replica in &mut state.replicas {
            let load = self.desk.sessions.load(now_ms, replica.node);
            // One may be known by its address, too.
            let known = links.iter().filter(|peer| peer.node == Some(replica.node));
            let link = known.max_by_key(|peer| peer.is_up).map(PeerState::link_figures);
            replica.figures = MemberFigures { load, link };
        }
        state.places = self.whereabouts().into_iter().map(|at| (at.node, at.host, at.port)).collect();
        self.answer_quorum(asker, QuorumTold::Described(state));
    }

    fn answer_quorum(&mut self, asker: Asker, told: QuorumTold) {
        match asker {
            Asker::Here(number) => self.note_quorum_told(number, Some(told)),
            Asker::There(responder) => responder.answer(calls::answer(&told)),
        }
    }

    /// What the leader said, or who was taken for it.
    pub(super) fn note_quorum_told(&mut self, number: u64, told: Option<QuorumTold>) {
        let asks = &mut self.quorum.asks;
        let Some(at) = asks.iter().position(|ask| ask.number == number) else { return };
        match told {
            Some(told) if told != QuorumTold::NotLeader => {
                let _ = asks.remove(at).tell.send(Ok(told));
            }
            _ => asks[at].again(monotonic_ms() + AGAIN_MS),
        }
    }
}
