//! This node's commands, from submission to result. The [`Requester`] sends each to the active controller and retries it.

use super::context::Context;
use super::forwarding;
use super::rpc::{CommandResponse, Purpose};
use super::{Effect, Event, Token};
use crate::cluster::metadata::{ApiError, Asked, Command, Origin, Reply};
use crate::control_plane::control::requester::Action;
use crate::control_plane::control::{Refused, Requester, Ticket};
use std::collections::{BTreeMap, VecDeque};

/// The source of a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Host(Token),
    /// This broker's registration.
    Lifecycle,
    /// This node's active controller.
    Controller,
}

#[expect(clippy::large_enum_variant, reason = "only a few commands are queued")]
pub(super) enum Output {
    /// Pass the command to this node's controller.
    Local(Asked),
    /// The command is over. It has no sequence number if it was refused on submission.
    Done { caller: Caller, sequence: Option<u64>, result: Result<Reply, ApiError> },
}

/// A remote controller's reply that follows from entries which this node has not seen yet. It is held back so that a client
/// which gets the reply also finds its effect on this broker.
struct HeldReply {
    index: u64,
    from: i32,
    origin: Origin,
    reply: Reply,
}

pub(super) struct Proposals {
    requester: Requester,
    /// The output queue of `requester`.
    actions: Vec<Action>,
    callers: BTreeMap<Ticket, Caller>,
    held: Vec<HeldReply>,
    outputs: VecDeque<Output>,
}

impl Proposals {
    pub(super) fn new(cx: &Context) -> Proposals {
        Proposals {
            requester: Requester::new(cx.node_id(), cx.config.incarnation, cx.config.seed),
            actions: Vec::new(),
            callers: BTreeMap::new(),
            held: Vec::new(),
            outputs: VecDeque::new(),
        }
    }

    pub(super) fn submit(&mut self, cx: &Context, caller: Caller, command: Command, deadline_ms: u64) {
        let ticket = if is_above_level(cx, &command) {
            self.requester.submit_without_deduplication(cx.now_ms, command, deadline_ms, &mut self.actions)
        } else {
            self.requester.submit(cx.now_ms, command, deadline_ms, &mut self.actions)
        };
        self.track(caller, ticket);
    }

    /// Submits a command of this node's controller. It is never forwarded, and fails when the controller resigns.
    pub(super) fn submit_own(&mut self, cx: &Context, command: Command) {
        let ticket = self.requester.submit_own(cx.now_ms, command, &mut self.actions);
        self.track(Caller::Controller, ticket);
    }

    fn track(&mut self, caller: Caller, ticket: Result<Ticket, ApiError>) {
        match ticket {
            Ok(ticket) => drop(self.callers.insert(ticket, caller)),
            Err(error) => self.outputs.push_back(Output::Done { caller, sequence: None, result: Err(error) }),
        }
    }

    pub(super) fn on_leader(&mut self, cx: &Context, leader: Option<i32>) {
        self.requester.leader(cx.now_ms, leader, &mut self.actions);
    }

    pub(super) fn on_disconnected(&mut self, cx: &Context, node: i32) {
        self.requester.lost(cx.now_ms, node);
    }

    /// Handles a remote controller's response. `None` if the request failed.
    pub(super) fn on_response(
        &mut self,
        cx: &Context,
        from: i32,
        origin: Origin,
        response: Option<CommandResponse>,
    ) {
        match response {
            Some(CommandResponse { result: Ok(reply), index }) if index > cx.loader.known_index() => {
                self.held.push(HeldReply { index, from, origin, reply });
            }
            Some(response) => self.on_result(cx, from, &origin, response.result),
            None => self.on_result(cx, from, &origin, Err(Refused::Busy)),
        }
    }

    pub(super) fn on_result(
        &mut self,
        cx: &Context,
        from: i32,
        origin: &Origin,
        result: Result<Reply, Refused>,
    ) {
        self.requester.answered(cx.now_ms, from, origin, result, &mut self.actions);
    }

    pub(super) fn tick(&mut self, cx: &Context) {
        self.requester.tick(cx.now_ms, &mut self.actions);
    }

    /// Forwards the commands that are due, and returns the next thing for another part to handle.
    #[inline]
    pub(super) fn poll(&mut self, cx: &mut Context) -> Option<Output> {
        let known = cx.loader.known_index();
        for HeldReply { from, origin, reply, .. } in self.held.extract_if(.., |held| held.index <= known) {
            self.requester.answered(cx.now_ms, from, &origin, Ok(reply), &mut self.actions);
        }
        for action in self.actions.drain(..) {
            match action {
                // It has taken effect, and the next controller would decide it again.
                Action::Local(asked) | Action::Forward { asked, .. }
                    if is_above_level(cx, &asked.command)
                        && self.held.iter().any(|held| held.origin.sequence == asked.origin.sequence) => {}
                Action::Local(asked) => self.outputs.push_back(Output::Local(asked)),
                Action::Forward { to, asked, timeout_ms } => {
                    let (format, body) = forwarding::encode_request(cx.image().metadata_level(), &asked);
                    cx.request(to, Purpose::Command(asked.origin, format), body, timeout_ms);
                }
                Action::Done { ticket, result } => {
                    let caller = self.callers.remove(&ticket).expect("every ticket has a caller");
                    self.outputs.push_back(Output::Done { caller, sequence: Some(ticket.0), result });
                }
            }
        }
        self.outputs.pop_front()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.callers.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.requester.next_deadline()
    }

    pub(super) fn check(&self) {
        self.requester.check();
        assert_eq!(self.callers.len(), self.requester.in_flight(), "every command in flight has a caller");
    }
}

/// Whether the metadata level is too low for the controller to store the command's outcome.
fn is_above_level(cx: &Context, command: &Command) -> bool {
    command.min_level().is_some_and(|level| level > cx.image().metadata_level())
}

/// The result waits for the shards, so that the client's next request sees the change on any of them.
pub(super) fn complete(
    cx: &mut Context,
    token: Token,
    sequence: Option<u64>,
    result: Result<Reply, ApiError>,
) {
    let result = match result {
        Ok(Reply::Refused(error)) | Err(error) => Err(error.code),
        Ok(reply) => Ok(reply),
    };
    cx.report(Event::Resolved { token, sequence });
    cx.loader.after_shards_apply(Effect::Complete { token, result });
}
