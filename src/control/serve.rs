//! What other brokers say and ask.

use super::Control;
use super::calls::{self, Code, Join, Joined, Whereabouts};
use super::peers::{Event, Responder};
use super::quorum::Asker;
use super::start::rejected;
use crate::clock::monotonic_ms;
use crate::machine::consensus::Peer;
use crate::machine::consensus::formation::Answer;
use crate::machine::consensus::membership::{Refused, Step, wanted};
use crate::machine::controller::{Heartbeat, QuorumAsk};
use crate::machine::metadata::{Asked, Endpoint, Image};
use crate::machine::partition::Leader;
use crate::machine::peer::Identity;
use crate::machine::peer::action::Hint;
use crate::machine::peer::admit::Refusal;
use crate::machine::peer::plan::LISTENER;
use crate::shard::{Message, Shard};
use futures_channel::oneshot;
use ringlog_net::peer::Request;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;

/// Most bytes of entries that are told at once.
const LEARN_BYTES: usize = 1 << 20;

/// Whether other brokers find a node there by its registration: it may be registered elsewhere, and have moved.
pub(super) fn is_found(image: &Image, at: &Whereabouts) -> bool {
    let is_it = |endpoint: &Endpoint| {
        endpoint.listener == LISTENER
            && (endpoint.host.as_str(), endpoint.port) == (at.host.as_str(), at.port)
    };
    image.broker(at.node).is_some_and(|broker| broker.endpoints.iter().any(is_it))
}

impl Control {
    pub(super) fn take_peer_event(&mut self, event: Event) {
        match event {
            Event::Raft { from, frame } => {
                if self.machine.step(from, &frame, &mut self.out).is_err() {
                    tracing::warn!(peer = from.node, "ignoring invalid Raft message");
                }
                self.note_heard(from.node);
            }
            Event::Asked { from, request, answer } => self.take_request(&from, &request, answer),
            Event::Follower { from, shard, socket } => {
                let accept = move |shard: &Rc<Shard>| shard.accept_follower(socket, &from);
                self.node.mailboxes[shard].send(Message::Run(Box::new(accept)));
            }
            Event::Up { .. } => {}
            Event::Gone { node } => self.desk.note_gone(monotonic_ms(), node),
            Event::Hint { node, hint } => self.take_hint(node, hint),
            Event::Refused { by, node, address, refusal } => self.note_refusal(&by, node, address, refusal),
        }
    }

    /// Connects a shard to one that leads partitions which it follows.
    pub(super) fn dial_leader(
        &self,
        leader: Leader,
        broker_epoch: i64,
        tell: oneshot::Sender<Option<TcpStream>>,
    ) {
        let Some(peers) = self.peers.clone() else { return };
        glommio::spawn_local(async move {
            let _ = tell.send(peers.dial_data(leader.node, leader.shard, broker_epoch).await);
        })
        .detach();
    }

    /// Another broker does not want this one. Where that is because the other belongs to another cluster, or because somebody
    /// else was given this one's node id, a broker that is registered goes on: it is the other that is wrong.
    fn note_refusal(&mut self, by: &Identity, node: i32, address: SocketAddr, refusal: Refusal) {
        if self.service.is_new() && self.claim.may_wait(refusal, self.node.quorum.node_id_wait_ms) {
            return;
        }
        let is_registered = self.service.epoch().is_some();
        if !is_registered && refusal == Refusal::WrongCluster && self.looks_on(by, node, address) {
            return;
        }
        let remedy = match refusal {
            _ if !is_registered => None,
            Refusal::WrongCluster => Some(
                "restart the peer with its original data directory, or with an empty one and --voters or --join",
            ),
            Refusal::DuplicateNodeId => Some("give the other process with this node id its own --node-id"),
            _ => None,
        };
        let Some(remedy) = remedy else {
            return self.node.refused(&format!("{}; nothing was changed", rejected(by, address, refusal)));
        };
        if self.strangers.insert(by.incarnation) {
            tracing::warn!(peer = by.node_id, %address, reason = refusal.to_string(), fix = remedy, "peer rejected this broker");
        }
    }

    /// Another cluster answers where this node was, and this broker is not registered: it cannot tell yet which of the two is
    /// wrong. Returns whether it goes on looking for its own cluster.
    fn looks_on(&mut self, by: &Identity, node: i32, address: SocketAddr) -> bool {
        let is_new = self.astray.note(by.directory, node);
        let is_up = |node: i32| self.peers.as_ref().is_some_and(|peers| peers.up(node));
        let looks_on = self.astray.may_be_found(self.me, self.machine.members(), is_up);
        if looks_on && is_new {
            let reason = Refusal::WrongCluster.to_string();
            tracing::warn!(peer = by.node_id, %address, reason, "peer rejected this broker; trying the other voters");
        }
        looks_on
    }

    fn take_hint(&mut self, node: i32, hint: Hint) {
        let Hint::Gone { incarnation, .. } = hint else { return };
        let Some(broker) = self.state.image().broker(node).cloned() else { return };
        // Proof is of a process: another one may be registered by now.
        if incarnation.is_some_and(|gone| gone != broker.incarnation) {
            return;
        }
        self.machine.leader_process_gone(node, &mut self.out);
        let (now_ms, mut commands) = (monotonic_ms(), Vec::new());
        self.desk.sessions.gone(now_ms, node, broker.epoch, self.state.image(), &mut commands);
        self.desk.want(commands);
    }

    /// A request that is not understood is not answered: a broker of a newer version asks in the older way, too. Nor is a
    /// stranger's: who is no member may ask what this is, and to become one.
    fn take_request(&mut self, from: &Identity, request: &Request, answer: Responder) {
        let (code, asker) = (Code::of(request.code), Peer { node: from.node_id, directory: from.directory });
        if !matches!(code, Some(Code::What | Code::Join)) && !self.machine.members().knows(asker) {
            return tracing::debug!(
                peer = from.node_id,
                code = request.code,
                "ignoring request from a non-member"
            );
        }
        match code {
            Some(Code::What) => answer.answer(calls::answer(&Answer::of(self.machine.members()))),
            Some(Code::Decide) => {
                if let Ok(asked) = Asked::decode(&request.body)
                    && asked.origin.node == from.node_id
                    && asked.origin.incarnation == from.incarnation
                {
                    self.desk.asked(from.node_id, asked, answer);
                }
            }
            Some(Code::Beat) => {
                let heartbeat = calls::decode::<Heartbeat>(&request.body);
                if let Some(heartbeat) = heartbeat.filter(|heartbeat| heartbeat.id == from.node_id) {
                    answer.answer(calls::answer(&self.take_heartbeat(&heartbeat)));
                }
            }
            Some(Code::Join) => {
                if let Some(join) = calls::decode::<Join>(&request.body)
                    && join.peer == asker
                {
                    answer.answer(calls::answer(&self.join(join)));
                }
            }
            Some(Code::Quorum) => {
                if let Some(ask) = calls::decode::<QuorumAsk>(&request.body) {
                    self.take_quorum_ask(ask, u64::from(request.timeout_ms), Asker::There(answer));
                }
            }
            Some(Code::Learn) => {
                if let Some(index) = calls::decode::<u64>(&request.body) {
                    answer.answer(calls::answer(&self.machine.applied_after(index, LEARN_BYTES)));
                }
            }
            None => {
                tracing::debug!(peer = from.node_id, code = request.code, "ignoring unknown peer request")
            }
        }
    }

    /// Takes the next step to making a folder a member: a learner, or a voter where its node is one on another folder.
    /// One that was a member before is what it was, unless it was removed.
    fn join(&mut self, Join { peer, at, was_member }: Join) -> Joined {
        let members = self.machine.members();
        let change = wanted(members, peer, was_member);
        // Every voter is asked by it before it takes part, and answers on a connection of its own.
        if members.is_voter(self.me.node) && !is_found(self.state.image(), &at) {
            self.is_situation_new |= self.joining.insert(peer.node, at.clone()).as_ref() != Some(&at);
        }
        let step = self.machine.change(change, &mut self.out);
        Joined {
            is_done: matches!(step, Ok(Step::Done)),
            is_replaced: matches!(step, Ok(Step::Refuse(Refused::Replaced))),
            voters: self.whereabouts(),
        }
    }

    /// Where the voters are, by their registrations and what they said when they joined; this one itself included.
    pub(super) fn whereabouts(&self) -> Vec<Whereabouts> {
        let image = self.state.image();
        let own = self.node.peer_address.clone();
        let of = |node: i32| {
            if let Some((host, port)) = own.clone().filter(|_| node == self.me.node) {
                return Some(Whereabouts { node, host, port });
            }
            let registered = image.broker(node).and_then(|broker| {
                let endpoint = broker.endpoints.iter().find(|endpoint| endpoint.listener == LISTENER)?;
                Some(Whereabouts { node, host: endpoint.host.clone(), port: endpoint.port })
            });
            registered.or_else(|| self.joining.get(&node).cloned())
        };
        self.machine.members().voting().filter_map(|peer| of(peer.node)).collect()
    }
}
