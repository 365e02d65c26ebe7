//! Admin requests that describe the quorum or change its voters. Only the Raft leader can answer them, so the node that
//! receives one forwards it, and retries until it has a response or the request times out.

pub(super) mod figures;
pub(super) mod membership;
pub(super) mod stability;
pub(super) mod state;
pub(super) mod voters;

use super::context::Context;
use super::controller::ActiveController;
use super::quorum::membership::Membership;
use super::reads::{Reader, Reads};
use super::rpc::{self, Purpose};
use super::{Effect, Token};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use crate::control_plane::consensus::{Part, Role};
use crate::control_plane::control::{
    Followers, QuorumRequest, QuorumResponse, QuorumState, VoterChange, Wishes,
};
use std::collections::BTreeMap;

/// The most requests of this node that wait for the leader. Any more time out at once.
const PENDING_MAX: usize = 1_024;
const RETRY_MS: u64 = 50;
/// How long a change for the balancer may hold up those of operators.
const OWN_CHANGE_MS: u64 = 3_000;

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

#[derive(Default)]
pub(super) struct QuorumAdmin {
    pending: BTreeMap<u64, Pending>,
    last_number: u64,
    /// On the leader: the voter changes in progress.
    changes: Wishes<ReplyTo>,
    /// On the leader: when each follower last responded and was last caught up.
    followers: Followers,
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
            self.followers.forget();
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
            self.followers.heard(cx.now_ms, node, matched, last);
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
        controller: &ActiveController,
        membership: &Membership,
        reply_to: ReplyTo,
    ) {
        if !cx.is_leader() {
            return self.reply(cx, reply_to, QuorumResponse::NotLeader);
        }
        let (members, status) = (cx.consensus.members(), cx.consensus.status());
        let mut state = self.followers.describe(cx.now_ms, cx.wall_ms(), cx.config.me, members, &status);
        for replica in &mut state.replicas {
            replica.figures.load = controller.load_of(cx, replica.node);
        }
        state.places =
            membership.voter_addresses(cx).into_iter().map(|at| (at.node, at.host, at.port)).collect();
        cx.emit(Effect::Describe(Box::new(Description { state, reply_to })));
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
