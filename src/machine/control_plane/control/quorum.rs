//! Admin requests that describe the quorum or change its voters. Only the Raft leader can answer them, so the node that
//! receives one forwards it, and retries until it has a response or the request times out.
//!
//! | file | what it does |
//! |---|---|
//! | `voters` | on the leader: the queue of voter changes |
//! | `figures` | Ringlog's own fields in DescribeQuorum |
//! | `membership` | joining the Raft group, and admitting nodes that join |
//! | `stability` | whether this node is ready for another broker to stop |

pub(super) mod figures;
pub(super) mod membership;
pub(super) mod stability;
pub(super) mod voters;

use super::context::Context;
use super::controller::Controller;
use super::reads::{Reader, Reads};
use super::rpc::{self, Purpose};
use super::{Effect, Token};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use crate::control_plane::consensus::{Members, Part, Peer, Role, Status};
use figures::{LogFigures, MemberFigures};
use membership::Membership;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;
use voters::{VoterChange, VoterChanges};

/// The most requests of this node that wait for the leader. Any more time out at once.
const PENDING_MAX: usize = 1_024;
const RETRY_MS: u64 = 50;
/// How long a change for the balancer may hold up those of operators.
const OWN_CHANGE_MS: u64 = 3_000;

/// A request to the Raft leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumRequest {
    Describe,
    /// `is_again` marks a retry: an earlier attempt may have made the change, perhaps under another leader.
    Change {
        change: VoterChange,
        is_again: bool,
    },
}

/// The response to a [`QuorumRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumResponse {
    /// The sender retries.
    NotLeader,
    Described(QuorumState),
    Changed(Result<(), ApiError>),
}

/// The quorum as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumState {
    pub leader: i32,
    pub term: u64,
    /// The commit index.
    pub commit: u64,
    /// The members, by node id.
    pub replicas: Vec<QuorumReplica>,
    /// Each voter's node id, and the host and port of its peer listener.
    pub places: Vec<(i32, String, u16)>,
    pub figures: LogFigures,
}

/// A member of the quorum. Times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReplica {
    pub node: i32,
    pub directory: Uuid,
    /// False for a learner.
    pub is_voter: bool,
    /// The index of the last entry that it is known to have.
    pub last: Option<u64>,
    /// When the leader last received a message from it.
    pub heard_ms: Option<i64>,
    /// When it last had all of the leader's entries.
    pub caught_up_ms: Option<i64>,
    pub figures: MemberFigures,
}

/// Where the leader's response goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyTo {
    /// This node's pending request with this number.
    Local(u64),
    /// A peer's request.
    Remote(Token),
    /// The balancer, which needs no response: it checks the members again.
    Balancer,
}

/// The state of the quorum, on its way through the host, which adds its metrics.
#[derive(Debug)]
pub struct Description {
    /// Complete except for `figures` and each replica's `figures.link`.
    pub state: QuorumState,
    reply_to: ReplyTo,
}

/// A request of this node that waits for the leader.
struct Pending {
    token: Token,
    request: QuorumRequest,
    deadline_ms: u64,
    /// When to send it next. `None` while it is in flight.
    send_ms: Option<u64>,
}

impl Pending {
    fn retry_at(&mut self, at_ms: u64) {
        self.send_ms = Some(at_ms);
        // The previous attempt may have taken effect.
        if let QuorumRequest::Change { is_again, .. } = &mut self.request {
            *is_again = true;
        }
    }
}

/// What the leader knows of a follower from its messages.
#[derive(Default)]
struct Follower {
    contact_ms: u64,
    /// The index of the leader's last entry at that time.
    leader_last: u64,
    caught_up_ms: Option<u64>,
}

impl Follower {
    /// The follower has the log up to `matched`, and the leader's ends at `last`.
    fn on_contact(&mut self, now_ms: u64, matched: u64, last: u64) {
        if matched >= last {
            self.caught_up_ms = Some(now_ms);
        } else if self.leader_last > 0 && matched >= self.leader_last {
            // It now has everything that the leader had at the previous contact.
            self.caught_up_ms = self.caught_up_ms.max(Some(self.contact_ms));
        }
        (self.contact_ms, self.leader_last) = (now_ms, last);
    }
}

#[derive(Default)]
pub(super) struct QuorumAdmin {
    pending: BTreeMap<u64, Pending>,
    last_number: u64,
    /// On the leader: the voter changes in progress.
    changes: VoterChanges<ReplyTo>,
    /// Empty except on the leader.
    followers: BTreeMap<i32, Follower>,
}

impl QuorumAdmin {
    pub(super) fn submit(
        &mut self,
        cx: &mut Context,
        reads: &mut Reads,
        token: Token,
        request: QuorumRequest,
        deadline_ms: u64,
    ) {
        if self.pending.len() >= PENDING_MAX {
            return cx.emit(timed_out(token));
        }
        self.last_number += 1;
        self.pending
            .insert(self.last_number, Pending { token, request, deadline_ms, send_ms: Some(cx.now_ms) });
        self.send_due(cx, reads);
    }

    fn send_due(&mut self, cx: &mut Context, reads: &mut Reads) {
        let Some(leader) = cx.consensus.role().leader else { return };
        let mut due = Vec::new();
        for (number, pending) in &mut self.pending {
            if pending.send_ms.take_if(|send_ms| cx.now_ms >= *send_ms).is_some() {
                due.push((*number, pending.request.clone(), pending.deadline_ms.saturating_sub(cx.now_ms)));
            }
        }
        for (number, request, timeout_ms) in due {
            if leader == cx.node_id() {
                self.serve(cx, reads, ReplyTo::Local(number), request, timeout_ms);
            } else {
                cx.request(leader, Purpose::Quorum { number }, rpc::encode(&request), timeout_ms);
            }
        }
    }

    /// Handles the response to a pending request. `None` if the attempt failed.
    pub(super) fn on_response(&mut self, cx: &mut Context, number: u64, response: Option<QuorumResponse>) {
        let Some(pending) = self.pending.get_mut(&number) else { return };
        match response {
            None | Some(QuorumResponse::NotLeader) => pending.retry_at(cx.now_ms + RETRY_MS),
            Some(response) => {
                cx.emit(Effect::CompleteQuorum { token: pending.token, result: Ok(response) });
                self.pending.remove(&number);
            }
        }
    }

    pub(super) fn on_role(&mut self, cx: &mut Context, reads: &mut Reads, role: Role) {
        if role.part != Part::Leader {
            self.followers.clear();
            for reply_to in self.changes.resign().collect::<Vec<_>>() {
                self.reply(cx, reply_to, QuorumResponse::NotLeader);
            }
        }
        // The previous leader may be gone or paused, and never respond.
        for pending in self.pending.values_mut().filter(|pending| pending.send_ms.is_none()) {
            pending.retry_at(cx.now_ms);
        }
        self.send_due(cx, reads);
    }

    /// A Raft frame has arrived from this node.
    pub(super) fn on_contact(&mut self, cx: &Context, node: i32) {
        if let Some((matched, last)) = cx.consensus.held_by(node) {
            self.followers.entry(node).or_default().on_contact(cx.now_ms, matched, last);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context, reads: &mut Reads) {
        self.pending.retain(|_, pending| {
            let is_late = cx.now_ms >= pending.deadline_ms;
            if is_late {
                cx.emit(timed_out(pending.token));
            }
            !is_late
        });
        self.advance_changes(cx);
        self.send_due(cx, reads);
    }

    /// Handles a request whose sender takes this node for the leader.
    pub(super) fn serve(
        &mut self,
        cx: &mut Context,
        reads: &mut Reads,
        reply_to: ReplyTo,
        request: QuorumRequest,
        timeout_ms: u64,
    ) {
        match request {
            _ if !cx.is_leader() => self.reply(cx, reply_to, QuorumResponse::NotLeader),
            // This node may have been deposed without knowing it, so a majority must confirm its leadership first.
            QuorumRequest::Describe => reads.begin(cx, Reader::Describe(reply_to)),
            QuorumRequest::Change { change, is_again } => {
                // Time out a little before the sender does, so that it learns what the change was waiting for.
                let deadline_ms = cx.now_ms + timeout_ms - timeout_ms / 10;
                self.begin_change(cx, reply_to, change, is_again, deadline_ms);
            }
        }
    }

    /// Begins a change for the balancer, unless another one is in progress.
    pub(super) fn begin_own_change(&mut self, cx: &mut Context, change: VoterChange) {
        if cx.is_leader() && self.changes.is_empty() {
            self.begin_change(cx, ReplyTo::Balancer, change, true, cx.now_ms + OWN_CHANGE_MS);
        }
    }

    fn begin_change(
        &mut self,
        cx: &mut Context,
        reply_to: ReplyTo,
        change: VoterChange,
        is_retry: bool,
        deadline_ms: u64,
    ) {
        if self.changes.add(change, is_retry, deadline_ms, reply_to).is_ok() {
            return self.advance_changes(cx);
        }
        let message = "Too many voter changes are pending. Retry later.";
        self.reply(
            cx,
            reply_to,
            QuorumResponse::Changed(Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message))),
        );
    }

    fn advance_changes(&mut self, cx: &mut Context) {
        if self.changes.is_empty() {
            return;
        }
        let (members, mut finished) = (cx.consensus.members().clone(), Vec::new());
        let is_registered = |node| cx.loader.image().broker(node).is_some();
        let step = |change| cx.consensus.change_surely(change, &mut cx.actions);
        self.changes.drive(cx.now_ms, &members, is_registered, step, &mut finished);
        for (reply_to, result) in finished {
            self.reply(cx, reply_to, QuorumResponse::Changed(result));
        }
    }

    /// Describes the quorum, after a read has confirmed that this node's state is current.
    pub(super) fn describe(
        &mut self,
        cx: &mut Context,
        controller: &Controller,
        membership: &Membership,
        reply_to: ReplyTo,
    ) {
        if !cx.is_leader() {
            return self.reply(cx, reply_to, QuorumResponse::NotLeader);
        }
        let (status, loads) = (cx.consensus.status(), controller.loads(cx));
        let mut replicas = self.replicas(cx, cx.consensus.members(), &status);
        for replica in &mut replicas {
            replica.figures.load = loads.get(&replica.node).copied();
        }
        let state = QuorumState {
            leader: cx.node_id(),
            term: status.role.term,
            commit: status.commit,
            replicas,
            places: membership
                .voter_addresses(cx)
                .into_iter()
                .map(|at| (at.node, at.host, at.port))
                .collect(),
            figures: LogFigures::default(),
        };
        cx.emit(Effect::Describe(Box::new(Description { state, reply_to })));
    }

    fn replicas(&self, cx: &Context, members: &Members, status: &Status) -> Vec<QuorumReplica> {
        let wall_ms = |at_ms: u64| cx.wall_offset_ms.saturating_add_unsigned(at_ms);
        let replica = |Peer { node, directory }| {
            let (last, contact_ms, caught_up_ms) = if node == cx.node_id() {
                (Some(status.last), Some(cx.now_ms), Some(cx.now_ms))
            } else {
                let matched = status.peers.iter().find(|peer| peer.node == node).map(|peer| peer.matched);
                let follower = self.followers.get(&node);
                (
                    matched.filter(|it| *it > 0),
                    follower.map(|it| it.contact_ms),
                    follower.and_then(|it| it.caught_up_ms),
                )
            };
            QuorumReplica {
                node,
                directory,
                is_voter: members.is_voter(node),
                last,
                heard_ms: contact_ms.map(wall_ms),
                caught_up_ms: caught_up_ms.map(wall_ms),
                figures: MemberFigures::default(),
            }
        };
        members.peers().map(replica).collect()
    }

    pub(super) fn on_described(&mut self, cx: &mut Context, description: Description) {
        self.reply(cx, description.reply_to, QuorumResponse::Described(description.state));
    }

    fn reply(&mut self, cx: &mut Context, reply_to: ReplyTo, response: QuorumResponse) {
        match reply_to {
            ReplyTo::Local(number) => self.on_response(cx, number, Some(response)),
            ReplyTo::Remote(token) => cx.respond(token, &response),
            ReplyTo::Balancer => {}
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.changes.is_empty()
    }

    pub(super) fn check(&self, cx: &Context) {
        assert!(self.pending.len() <= PENDING_MAX, "pending requests are bounded");
        assert!(cx.is_leader() || self.changes.is_empty(), "only the leader changes the voters");
    }
}

fn timed_out(token: Token) -> Effect {
    Effect::CompleteQuorum { token, result: Err(ErrorCode::REQUEST_TIMED_OUT) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::Image;
    use crate::control_plane::consensus::PeerStatus;
    use crate::control_plane::control::fixture::{ME, context, peer};

    #[test]
    fn voters_and_learners_are_described_with_their_progress() {
        let mut cx = context(&[ME, 8], &Image::default());
        (cx.now_ms, cx.wall_offset_ms) = (1_000, 49_000);
        let mut members = cx.consensus.members().clone();
        members.learners.insert(9);
        members.directories.insert(9, peer(9).directory);
        let peers = [(8, 5), (9, 0)].map(|(node, matched)| PeerStatus {
            node,
            matched,
            is_active: true,
            takes_snapshot: false,
        });
        let status = Status { last: 5, peers: peers.into(), ..cx.consensus.status() };
        let mut quorum = QuorumAdmin::default();
        quorum.followers.entry(8).or_default().on_contact(900, 5, 5);
        let replicas = quorum.replicas(&cx, &members, &status);
        let shown: Vec<_> = replicas
            .iter()
            .map(|it| (it.node, it.directory, it.is_voter, it.last, it.heard_ms, it.caught_up_ms))
            .collect();
        assert_eq!(
            shown,
            [
                (ME, peer(ME).directory, true, Some(5), Some(50_000), Some(50_000)),
                (8, peer(8).directory, true, Some(5), Some(49_900), Some(49_900)),
                (9, peer(9).directory, false, None, None, None),
            ]
        );
        quorum.on_role(
            &mut cx,
            &mut Reads::default(),
            Role { part: Part::Follower, term: 2, leader: Some(8) },
        );
        assert_eq!(quorum.replicas(&cx, &members, &status)[1].heard_ms, None);
    }

    #[test]
    fn a_follower_of_a_growing_log_was_caught_up_at_its_previous_contact() {
        let mut follower = Follower::default();
        for (now_ms, matched, last, caught_up_ms) in
            [(100, 5, 5, 100), (200, 5, 9, 100), (300, 9, 12, 200), (400, 10, 12, 200)]
        {
            follower.on_contact(now_ms, matched, last);
            assert_eq!((follower.contact_ms, follower.caught_up_ms), (now_ms, Some(caught_up_ms)));
        }
    }
}
