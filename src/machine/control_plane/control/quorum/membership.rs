//! Both sides of joining the Raft group.
//!
//! A fresh data directory sends join requests until it is a member. A member sends them too while it is not serving or gets
//! no response from the controller, because it may have been removed or replaced. So does a node that is to vote in place of
//! its previous directory, however often it is restarted meanwhile.

use crate::cluster::config::peers::LISTENER;
use crate::cluster::metadata::Image;
use crate::control_plane::consensus::formation::difference;
use crate::control_plane::consensus::membership::{Refused, Step, WhenReplaced, wanted, when_replaced};
use crate::control_plane::control::broker::lifecycle::BrokerLifecycle;
use crate::control_plane::control::context::Context;
use crate::control_plane::control::rpc::{self, Address, JoinRequest, JoinResponse, Purpose};
use crate::control_plane::control::{Effect, Event, Exit, PeerView};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Shorter than an election timeout, because the leader acts on which voters have responded recently. A member that only
/// checks its membership sends one request per session timeout.
const JOIN_INTERVAL_MS: u64 = 100;
const JOIN_TIMEOUT_MS: u64 = 1_000;

pub(crate) struct Membership {
    /// The directory was fresh when the process started, and no leader has confirmed yet that it is a member.
    is_joining: bool,
    next_join_ms: u64,
    /// The voters' addresses, from the last join response.
    voters: Vec<Address>,
    /// The addresses of joining nodes, until the image has them.
    joiners: BTreeMap<i32, Address>,
    has_compared_voters: bool,
}

impl Membership {
    pub(crate) fn new(cx: &Context) -> Membership {
        Membership {
            is_joining: cx.consensus.members().directories.is_empty(),
            next_join_ms: 0,
            voters: Vec::new(),
            joiners: BTreeMap::new(),
            has_compared_voters: false,
        }
    }

    #[inline]
    pub(crate) fn tick(&mut self, cx: &mut Context, lifecycle: &BrokerLifecycle, connected: &[i32]) {
        // Without a peer listener the node would wait for the other voters for ever. By the first tick it has applied every
        // membership change that its log knows to be committed.
        if !cx.has_peer_listener() && cx.consensus.members().voting().any(|peer| peer.node != cx.node_id()) {
            cx.emit(Effect::Exit(Exit::NoPeerListener));
        }
        self.join_if_due(cx, lifecycle, connected);
        if lifecycle.is_serving() {
            self.compare_voters_once(cx);
        }
    }

    fn join_if_due(&mut self, cx: &mut Context, lifecycle: &BrokerLifecycle, connected: &[i32]) {
        let (me, members) = (cx.config.me, cx.consensus.members());
        let is_member = !self.is_joining && members.knows(me) && !members.awaited.contains(&me.node);
        let is_confirmed = is_member && lifecycle.is_serving() && lifecycle.is_in_touch(cx);
        if is_confirmed || cx.now_ms < self.next_join_ms || connected.is_empty() {
            return;
        }
        let Some(at) = own_address(cx) else { return };
        let body = rpc::encode(&JoinRequest { peer: me, at, was_member: !self.is_joining });
        // This node may not know which of them leads.
        for to in connected {
            cx.request(*to, Purpose::Join, body.clone(), JOIN_TIMEOUT_MS);
        }
        let interval_ms = if is_member { cx.config.quorum.broker_session_ms } else { JOIN_INTERVAL_MS };
        self.next_join_ms = cx.now_ms + interval_ms;
    }

    pub(crate) fn on_join_response(&mut self, cx: &mut Context, response: JoinResponse) {
        if response.is_retired && !cx.loader.has_shards() {
            cx.emit(Effect::Exit(Exit::Retired(cx.config.me.directory)));
        } else if response.is_replaced {
            match when_replaced(cx.loader.has_shards(), cx.consensus.takes_part()) {
                WhenReplaced::Wait => {}
                WhenReplaced::Rejoin => self.is_joining = true,
                WhenReplaced::Exit => cx.emit(Effect::Exit(Exit::Replaced)),
            }
            self.next_join_ms = self.next_join_ms.min(cx.now_ms + JOIN_INTERVAL_MS);
        }
        self.is_joining &= !response.is_done;
        if !response.voters.is_empty() && response.voters != self.voters {
            self.voters = response.voters;
            cx.is_peer_view_stale = true;
        }
    }

    /// On the leader, takes the next step towards making the sender a member: a learner, or a voter if its node votes with
    /// another directory. A former member keeps its role unless it was removed.
    pub(crate) fn on_join_request(&mut self, cx: &mut Context, request: JoinRequest) -> JoinResponse {
        let JoinRequest { peer, at, was_member } = request;
        let members = cx.consensus.members();
        let change = wanted(members, peer, was_member);
        // The sender queries every voter before it takes part, and each responds on a connection that it opens itself.
        if members.is_voter(cx.node_id()) && !is_registered(cx.image(), &at) {
            cx.is_peer_view_stale |= self.joiners.insert(peer.node, at.clone()) != Some(at);
        }
        let step = cx.consensus.change(change, &mut cx.actions);
        let is_replaced = step == Ok(Step::Refuse(Refused::Replaced));
        let is_retired = is_replaced
            && !cx.image().directories(peer.node).is_empty()
            && cx.image().broker(peer.node).is_some_and(|broker| broker.directory != peer.directory);
        JoinResponse {
            is_done: step == Ok(Step::Done),
            is_replaced,
            is_retired,
            voters: self.voter_addresses(cx),
        }
    }

    fn compare_voters_once(&mut self, cx: &mut Context) {
        let members = cx.consensus.members();
        if self.has_compared_voters || self.is_joining || members.is_joint() {
            return;
        }
        self.has_compared_voters = true;
        if let Some((added, missing)) = difference(&cx.config.listed_voters, members) {
            cx.report(Event::VotersDiffer { added, missing });
        }
    }

    /// The voters' addresses, including this node's, from their registrations or else their join requests.
    pub(crate) fn voter_addresses(&self, cx: &Context) -> Vec<Address> {
        let address_of = |node: i32| {
            let own = own_address(cx).filter(|own| own.node == node);
            own.or_else(|| registered_addresses(cx.image(), node).next())
                .or_else(|| self.joiners.get(&node).cloned())
        };
        cx.consensus.members().voting().filter_map(|peer| address_of(peer.node)).collect()
    }

    pub(crate) fn peer_view(&mut self, cx: &Context, lifecycle: &BrokerLifecycle) -> PeerView {
        let (members, image) = (cx.consensus.members(), cx.image());
        self.joiners.retain(|_, at| !is_registered(image, at));
        // A serving broker finds the voters in its image.
        let voters = self.voters.iter().filter(|_| !lifecycle.is_serving());
        PeerView {
            cluster_id: Some(members.cluster).filter(|id| !id.is_nil()).or(image.cluster_id()),
            broker_epoch: lifecycle.epoch(),
            image: Arc::clone(image),
            voters: members.voters.union(&members.outgoing).copied().collect(),
            others: self.joiners.values().chain(voters).map(Address::place).collect(),
            has_shards: cx.loader.has_shards(),
        }
    }
}

fn own_address(cx: &Context) -> Option<Address> {
    cx.config.peer_address.clone().map(|(host, port)| Address { node: cx.node_id(), host, port })
}

fn registered_addresses(image: &Image, node: i32) -> impl Iterator<Item = Address> {
    let endpoints = image.broker(node).into_iter().flat_map(|broker| &broker.endpoints);
    let endpoints = endpoints.filter(|endpoint| endpoint.listener == LISTENER);
    endpoints.map(move |endpoint| Address { node, host: endpoint.host.clone(), port: endpoint.port })
}

/// Whether the node is registered with this address. It may have moved since it registered.
fn is_registered(image: &Image, at: &Address) -> bool {
    registered_addresses(image, at.node).any(|registered| registered == *at)
}
