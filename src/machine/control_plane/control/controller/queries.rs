//! Read-only requests to the balancer. The node that receives one makes a single attempt to reach the active controller; the
//! client retries.

use super::Controller;
use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use crate::control_plane::balance::{Query, Response};
use crate::control_plane::control::context::Context;
use crate::control_plane::control::rpc::{self, Purpose};
use crate::control_plane::control::{Effect, Token};
use std::collections::BTreeMap;

pub(crate) type BalanceResult = Result<Response, ApiError>;

/// Where the controller's response goes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sender {
    /// This node's host.
    Local(Token),
    /// A peer's request.
    Remote(Token),
}

pub(crate) fn not_controller<T>() -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::NOT_CONTROLLER, "The active controller cannot be reached, or is changing."))
}

/// The host's open queries.
#[derive(Default)]
pub(crate) struct Queries {
    /// There is at most one query for each client connection.
    deadlines: BTreeMap<Token, u64>,
}

impl Queries {
    pub(crate) fn submit(
        &mut self,
        cx: &mut Context,
        controller: &mut Controller,
        token: Token,
        query: Query,
        deadline_ms: u64,
    ) {
        self.deadlines.insert(token, deadline_ms);
        let timeout_ms = deadline_ms.saturating_sub(cx.now_ms);
        match cx.consensus.role().leader.filter(|leader| *leader != cx.node_id()) {
            Some(leader) => cx.request(leader, Purpose::Query(token), rpc::encode(&query), timeout_ms),
            None => controller.on_query(cx, Sender::Local(token), query),
        }
    }

    /// Passes on a result of this node's controller.
    pub(crate) fn respond(&mut self, cx: &mut Context, sender: Sender, result: BalanceResult) {
        match sender {
            Sender::Remote(token) => cx.respond(token, &result),
            Sender::Local(token) => self.finish(cx, token, result),
        }
    }

    /// Handles a remote controller's response. `None` if the request failed.
    pub(crate) fn on_response(&mut self, cx: &mut Context, token: Token, body: Option<&[u8]>) {
        self.finish(cx, token, body.and_then(rpc::decode).unwrap_or_else(not_controller));
    }

    fn finish(&mut self, cx: &mut Context, token: Token, result: BalanceResult) {
        if self.deadlines.remove(&token).is_some() {
            // The client's next request to this broker must see what the response reports.
            cx.loader.after_shards_apply(Effect::CompleteBalance { token, result });
        }
    }

    #[inline]
    pub(crate) fn tick(&mut self, cx: &mut Context) {
        let now_ms = cx.now_ms;
        for (token, _) in self.deadlines.extract_if(.., |_, deadline_ms| now_ms >= *deadline_ms) {
            cx.emit(Effect::CompleteBalance {
                token,
                result: Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT)),
            });
        }
    }
}
