//! Requests that the active controller decides outside of commands: to the balancer, and for security state. The node that
//! receives one makes a single attempt to reach the controller; the caller retries.

use super::context::Context;
use super::controller::ActiveController;
use super::rpc::{self, Purpose};
use super::{Effect, Token};
use crate::balance;
use crate::error::ErrorCode;
use crate::metadata::{ApiError, COMMAND_BYTES_MAX};
use crate::security::request as security;
use serde::Serialize;
use std::collections::BTreeMap;

pub(super) type BalanceResult = Result<balance::Response, ApiError>;
pub(super) type SecurityResult = Result<security::Response, ApiError>;

/// Where the controller's response goes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sender {
    /// This node's host.
    Local(Token),
    /// A peer's request.
    Remote(Token),
}

pub(super) fn not_controller<T>() -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::NOT_CONTROLLER, "The active controller cannot be reached, or is changing."))
}

/// The host's open requests of one kind, whose responses are of type `R`.
struct Pending<R> {
    complete: fn(Token, Result<R, ApiError>) -> Effect,
    /// There is at most one request for each client connection.
    deadlines: BTreeMap<Token, u64>,
}

impl<R> Pending<R> {
    /// Forwards the request to the leader. Returns whether it is for this node's controller instead.
    fn submit(
        &mut self,
        cx: &mut Context,
        (token, purpose): (Token, Purpose),
        request: &impl Serialize,
        deadline_ms: u64,
    ) -> bool {
        self.deadlines.insert(token, deadline_ms);
        let Some(leader) = cx.consensus.role().leader.filter(|leader| *leader != cx.node_id()) else {
            return true;
        };
        let body = rpc::encode(request);
        if body.len() > COMMAND_BYTES_MAX {
            self.finish(cx, token, Err(security::too_large()));
        } else {
            cx.request(leader, purpose, body, deadline_ms.saturating_sub(cx.now_ms));
        }
        false
    }

    fn finish(&mut self, cx: &mut Context, token: Token, result: Result<R, ApiError>) {
        if self.deadlines.remove(&token).is_some() {
            // The client's next request to this broker must see what the response reports.
            cx.loader.after_shards_apply((self.complete)(token, result));
        }
    }

    fn tick(&mut self, cx: &mut Context) {
        let now_ms = cx.now_ms;
        for (token, _) in self.deadlines.extract_if(.., |_, deadline_ms| now_ms >= *deadline_ms) {
            cx.emit((self.complete)(token, Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT))));
        }
    }
}

pub(super) struct ControllerRequests {
    balance: Pending<balance::Response>,
    security: Pending<security::Response>,
    /// A remote controller's results, each with the index that this node must reach first. Each is an open request's.
    held: BTreeMap<Token, (u64, SecurityResult)>,
}

impl ControllerRequests {
    pub(super) fn new() -> ControllerRequests {
        ControllerRequests {
            balance: Pending {
                complete: |token, result| Effect::CompleteBalance { token, result },
                deadlines: BTreeMap::new(),
            },
            security: Pending {
                complete: |token, result| Effect::CompleteSecurity { token, result },
                deadlines: BTreeMap::new(),
            },
            held: BTreeMap::new(),
        }
    }

    pub(super) fn submit_balance(
        &mut self,
        cx: &mut Context,
        controller: &mut ActiveController,
        token: Token,
        request: balance::Request,
        deadline_ms: u64,
    ) {
        if self.balance.submit(cx, (token, Purpose::Balance(token)), &request, deadline_ms) {
            controller.on_balance_request(cx, Sender::Local(token), request);
        }
    }

    pub(super) fn submit_security(
        &mut self,
        cx: &mut Context,
        controller: &mut ActiveController,
        token: Token,
        request: security::Request,
        deadline_ms: u64,
    ) {
        if self.security.submit(cx, (token, Purpose::Security(token)), &request, deadline_ms) {
            controller.on_security_request(Sender::Local(token), request);
        }
    }

    /// Passes on a result of this node's controller.
    pub(super) fn respond_balance(&mut self, cx: &mut Context, sender: Sender, result: BalanceResult) {
        match sender {
            Sender::Remote(token) => cx.respond(token, &result),
            Sender::Local(token) => self.balance.finish(cx, token, result),
        }
    }

    /// Passes on a result of this node's controller.
    pub(super) fn respond_security(&mut self, cx: &mut Context, sender: Sender, result: SecurityResult) {
        match sender {
            Sender::Remote(token) => cx.respond(token, &(cx.loader.applied_index(), result)),
            Sender::Local(token) => self.security.finish(cx, token, result),
        }
    }

    /// Handles a remote controller's response. `None` if the request failed.
    pub(super) fn on_balance_response(&mut self, cx: &mut Context, token: Token, body: Option<&[u8]>) {
        self.balance.finish(cx, token, body.and_then(rpc::decode).unwrap_or_else(not_controller));
    }

    /// Handles a remote controller's response. `None` if the request failed.
    pub(super) fn on_security_response(&mut self, cx: &mut Context, token: Token, body: Option<&[u8]>) {
        match body.and_then(rpc::decode) {
            Some((index, Ok(response))) if self.security.deadlines.contains_key(&token) => {
                self.held.entry(token).or_insert((index, Ok(response)));
            }
            Some((_, result)) => self.security.finish(cx, token, result),
            None => self.security.finish(cx, token, not_controller()),
        }
    }

    /// Releases the results whose entries have reached this node.
    pub(super) fn release(&mut self, cx: &mut Context) {
        let known = cx.loader.known_index();
        for (token, (_, result)) in self.held.extract_if(.., |_, (index, _)| *index <= known) {
            self.security.finish(cx, token, result);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        self.balance.tick(cx);
        self.security.tick(cx);
        self.held.retain(|token, _| self.security.deadlines.contains_key(token));
    }
}
