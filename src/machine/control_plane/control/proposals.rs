//! This node's commands, from submission to result.
//!
//! Each command gets a sequence number, is sent to the active controller, and is retried until it has a reply or its
//! deadline passes. The image stores the outcomes, so a command that is sent twice takes effect once.

use super::context::{Context, Message};
use super::rpc::{CommandResponse, Purpose, Refused};
use super::{Effect, Event, Token};
use crate::base::backoff::{Backoff, jitter};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::{ApiError, Asked, COMMAND_BYTES_MAX, Command, OUTCOMES_MAX, Origin, Reply};
use ringlog_storage::random::SplitMix;
use std::collections::BTreeMap;

/// The most sequence numbers from the oldest open command to the next one. It limits the span and not the count:
/// otherwise one slow command would push the outcomes of later ones out of the image.
const IN_FLIGHT_MAX: u64 = OUTCOMES_MAX as u64;
const BACKOFF_MS_MIN: u64 = 20;
const BACKOFF_MS_MAX: u64 = 500;
/// The timeout of one attempt. A controller that is merely slow recognizes the retry.
const ATTEMPT_TIMEOUT_MS: u64 = 1_000;
/// The timeout of a command of this node's controller, such as fencing a broker.
const OWN_TIMEOUT_MS: u64 = 10_000;

const _: () = assert!(BACKOFF_MS_MAX < ATTEMPT_TIMEOUT_MS);

/// The source of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Host(Token),
    /// This broker's registration.
    Lifecycle,
    /// This node's active controller.
    Controller,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No leader is known.
    Unsent,
    Sent {
        to: i32,
        until_ms: u64,
    },
    BackingOff {
        until_ms: u64,
    },
}

struct Proposal {
    caller: Caller,
    command: Command,
    deadline_ms: u64,
    state: State,
    /// The failed attempts since the last change of leader.
    failures: u32,
    backoff: Backoff<BACKOFF_MS_MIN, BACKOFF_MS_MAX>,
}

impl Proposal {
    /// A controller's command follows from the sessions that it keeps, so it is never sent to another controller.
    fn ends_with_leadership(&self) -> bool {
        self.caller == Caller::Controller && !mutant::on(Mutant::OfficeOutlived)
    }

    fn is_sent_to(&self, node: i32) -> bool {
        matches!(self.state, State::Sent { to, .. } if to == node)
    }

    fn due_ms(&self) -> u64 {
        match self.state {
            State::Unsent => self.deadline_ms,
            State::Sent { until_ms, .. } | State::BackingOff { until_ms } => until_ms.min(self.deadline_ms),
        }
    }
}

/// A remote controller's reply that follows from entries which this node has not seen yet. It is held back so that a client
/// which gets the reply also finds its effect on this broker.
struct HeldReply {
    index: u64,
    from: i32,
    sequence: u64,
    reply: Reply,
}

/// Every submitted command ends in exactly one [`Message::Done`].
#[derive(Default)]
pub(super) struct Proposals {
    next_sequence: u64,
    /// The Raft leader, or the node that the last controller named as its successor.
    leader: Option<i32>,
    open: BTreeMap<u64, Proposal>,
    held: Vec<HeldReply>,
}

impl Proposals {
    pub(super) fn submit(&mut self, cx: &mut Context, caller: Caller, command: Command, deadline_ms: u64) {
        if let Err(error) = self.admit(&command) {
            return cx.send(Message::Done { caller, sequence: None, result: Err(error) });
        }
        let (sequence, backoff) = (self.next_sequence, Backoff::default());
        let proposal = Proposal { caller, command, deadline_ms, state: State::Unsent, failures: 0, backoff };
        let has_resigned = proposal.ends_with_leadership() && self.leader != Some(cx.node_id());
        self.next_sequence += 1;
        self.open.insert(sequence, proposal);
        if has_resigned {
            self.finish(cx, sequence, resigned());
        } else if deadline_ms <= cx.now_ms {
            self.finish(cx, sequence, timed_out());
        } else {
            self.send(cx, sequence);
        }
    }

    /// Submits a command of this node's controller. It is never forwarded, and fails when the controller resigns.
    pub(super) fn submit_own(&mut self, cx: &mut Context, command: Command) {
        self.submit(cx, Caller::Controller, command, cx.now_ms + OWN_TIMEOUT_MS);
    }

    fn admit(&self, command: &Command) -> Result<(), ApiError> {
        if self.next_sequence - self.oldest() >= IN_FLIGHT_MAX {
            // This is the one error of a topic change that Kafka's admin client retries by itself.
            let message = "Too many metadata changes are waiting for the controller. Retry later.";
            return Err(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message));
        }
        if command.encode().len() > COMMAND_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }

    /// Every command with a lower sequence number is over.
    fn oldest(&self) -> u64 {
        self.open.first_key_value().map_or(self.next_sequence, |(sequence, _)| *sequence)
    }

    fn select(&self, matches: impl Fn(&Proposal) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, proposal)| matches(proposal)).map(|(sequence, _)| *sequence).collect()
    }

    fn send(&mut self, cx: &mut Context, sequence: u64) {
        let origin =
            Origin { node: cx.node_id(), incarnation: cx.config.incarnation, sequence, low: self.oldest() };
        let proposal = self.open.get_mut(&sequence).expect("only an open command is sent");
        let Some(to) = self.leader else {
            proposal.state = State::Unsent;
            return;
        };
        assert!(cx.now_ms < proposal.deadline_ms, "no command is sent after its deadline");
        let timeout_ms = ATTEMPT_TIMEOUT_MS.min(proposal.deadline_ms - cx.now_ms);
        proposal.state = State::Sent { to, until_ms: cx.now_ms + timeout_ms };
        let asked = Asked { origin, command: proposal.command.clone() };
        if to == cx.node_id() {
            cx.send(Message::Command(asked));
        } else {
            cx.request(to, Purpose::Command { sequence }, asked.encode(), timeout_ms);
        }
    }

    fn back_off(&mut self, cx: &Context, sequence: u64) {
        let proposal = self.open.get_mut(&sequence).expect("only an open command fails");
        let wait_ms =
            jitter(proposal.backoff.next_exact(), random(cx.config.seed, sequence, proposal.failures));
        proposal.failures = proposal.failures.saturating_add(1);
        proposal.state = State::BackingOff { until_ms: cx.now_ms + wait_ms };
    }

    fn finish(&mut self, cx: &mut Context, sequence: u64, result: Result<Reply, ApiError>) {
        let caller = self.open.remove(&sequence).expect("a command ends once").caller;
        cx.send(Message::Done { caller, sequence: Some(sequence), result });
    }

    /// Raft's leader has changed. A new one gets every open command at once.
    pub(super) fn on_leader(&mut self, cx: &mut Context, leader: Option<i32>) {
        self.set_leader(cx, leader);
        let Some(leader) = leader else { return };
        self.tick(cx);
        for sequence in self.select(|proposal| !proposal.is_sent_to(leader)) {
            let proposal = self.open.get_mut(&sequence).expect("it was just selected");
            proposal.failures = 0;
            proposal.backoff.reset();
            self.send(cx, sequence);
        }
    }

    fn set_leader(&mut self, cx: &mut Context, leader: Option<i32>) {
        self.leader = leader;
        if leader != Some(cx.node_id()) {
            for sequence in self.select(Proposal::ends_with_leadership) {
                self.finish(cx, sequence, resigned());
            }
        }
    }

    /// The connection to this node has closed, so its responses are lost.
    pub(super) fn on_disconnected(&mut self, cx: &Context, node: i32) {
        for sequence in self.select(|proposal| proposal.is_sent_to(node)) {
            self.back_off(cx, sequence);
        }
    }

    /// Handles a remote controller's response. `None` if the request failed.
    pub(super) fn on_response(
        &mut self,
        cx: &mut Context,
        from: i32,
        sequence: u64,
        response: Option<CommandResponse>,
    ) {
        match response {
            Some(CommandResponse { result: Ok(reply), index }) if index > cx.loader.known_index() => {
                self.held.push(HeldReply { index, from, sequence, reply });
            }
            Some(response) => self.on_result(cx, from, sequence, response.result),
            None => self.on_result(cx, from, sequence, Err(Refused::Busy)),
        }
    }

    /// Handles one held reply whose entries have arrived. Returns whether there was one.
    #[inline]
    pub(super) fn release_held(&mut self, cx: &mut Context) -> bool {
        let Some(at) = self.held.iter().position(|held| held.index <= cx.loader.known_index()) else {
            return false;
        };
        let HeldReply { from, sequence, reply, .. } = self.held.remove(at);
        self.on_result(cx, from, sequence, Ok(reply));
        true
    }

    /// Handles the result of any attempt. It is ignored if the command is over.
    pub(super) fn on_result(
        &mut self,
        cx: &mut Context,
        from: i32,
        sequence: u64,
        result: Result<Reply, Refused>,
    ) {
        let Some(proposal) = self.open.get(&sequence) else { return };
        let is_latest_attempt = proposal.is_sent_to(from);
        match result {
            Ok(Reply::Refused(error)) if is_retriable(error.code) => {
                if is_latest_attempt {
                    self.back_off(cx, sequence);
                }
            }
            Ok(reply) => self.finish(cx, sequence, Ok(reply)),
            Err(Refused::TooLarge) => self.finish(cx, sequence, Err(too_large())),
            Err(_) if !is_latest_attempt => {}
            Err(refused) => {
                // This command follows a hint only after the backoff: two nodes may each name the other as the leader.
                self.back_off(cx, sequence);
                if let Refused::NotController { leader: Some(leader) } = refused
                    && leader != from
                    && self.leader.is_none_or(|known| known == from)
                {
                    self.set_leader(cx, Some(leader));
                    self.tick(cx);
                    for sequence in self.select(|proposal| proposal.state == State::Unsent) {
                        self.send(cx, sequence);
                    }
                }
            }
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        for sequence in self.select(|proposal| proposal.due_ms() <= cx.now_ms) {
            let proposal = &self.open[&sequence];
            if proposal.deadline_ms <= cx.now_ms {
                self.finish(cx, sequence, timed_out());
            } else if matches!(proposal.state, State::Sent { .. }) {
                self.back_off(cx, sequence);
            } else {
                self.send(cx, sequence);
            }
        }
    }

    /// An idle node has no open command, so no timeout here needs a deadline.
    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn check(&self, cx: &Context) {
        assert!(
            self.next_sequence - self.oldest() <= IN_FLIGHT_MAX,
            "the image can store every open outcome"
        );
        for (sequence, proposal) in &self.open {
            assert!(*sequence < self.next_sequence, "no sequence number is used twice");
            assert!(
                proposal.state != State::Unsent || self.leader.is_none(),
                "a known leader gets every command"
            );
            assert!(
                !proposal.ends_with_leadership() || self.leader == Some(cx.node_id()),
                "a controller's commands end when it resigns"
            );
        }
    }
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

/// Whether the command was not decided: the image has no room for its outcome, or this process is not registered yet.
fn is_retriable(code: ErrorCode) -> bool {
    [ErrorCode::THROTTLING_QUOTA_EXCEEDED, ErrorCode::OPERATION_NOT_ATTEMPTED].contains(&code)
}

fn too_large() -> ApiError {
    let message =
        "The request exceeds the maximum size of a metadata log entry. Split it into smaller requests.";
    ApiError::new(ErrorCode::POLICY_VIOLATION, message)
}

fn timed_out() -> Result<Reply, ApiError> {
    let message = "The controller did not respond in time. The change may or may not have been applied.";
    Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message))
}

fn resigned() -> Result<Reply, ApiError> {
    Err(ApiError::new(ErrorCode::NOT_CONTROLLER, "This node is no longer the active controller."))
}

/// A number that follows from the arguments alone.
fn random(seed: u64, sequence: u64, failures: u32) -> u64 {
    let mix = |state: u64, part: u64| SplitMix::new(state ^ part).draw();
    [seed, sequence, failures.into()].into_iter().fold(0x9e37_79b9_7f4a_7c15, mix)
}

#[cfg(test)]
mod tests;
