//! The operator's requests to the balancer. The node that receives one makes a single attempt to reach the active
//! controller; the client retries.

use super::context::Context;
use super::rpc::{self, Purpose};
use super::{Effect, Token};
use crate::machine::balance::{Request, Response};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::ApiError;
use std::collections::BTreeMap;

pub(super) type BalanceResult = Result<Response, ApiError>;

/// Where the controller's response goes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sender {
    /// This node's host.
    Local(Token),
    /// A peer's request.
    Remote(Token),
}

pub(super) fn not_controller() -> BalanceResult {
    Err(ApiError::new(ErrorCode::NOT_CONTROLLER, "The active controller cannot be reached, or is changing."))
}

#[derive(Default)]
pub(super) struct BalanceRequests {
    /// The deadline of each request of the host. There is at most one for each client connection.
    pending: BTreeMap<Token, u64>,
}

impl BalanceRequests {
    /// Returns the request if it is for this node's controller.
    pub(super) fn submit(
        &mut self,
        cx: &mut Context,
        token: Token,
        request: Request,
        deadline_ms: u64,
    ) -> Option<Request> {
        self.pending.insert(token, deadline_ms);
        let Some(leader) = cx.consensus.role().leader.filter(|leader| *leader != cx.node_id()) else {
            return Some(request);
        };
        cx.request(
            leader,
            Purpose::Balance(token),
            rpc::encode(&request),
            deadline_ms.saturating_sub(cx.now_ms),
        );
        None
    }

    pub(super) fn respond(&mut self, cx: &mut Context, sender: Sender, result: BalanceResult) {
        match sender {
            Sender::Remote(token) => cx.respond(token, &result),
            Sender::Local(token) => {
                if self.pending.remove(&token).is_some() {
                    // The client's next request to this broker must see what the response reports.
                    cx.loader.after_shards_apply(Effect::CompleteBalance { token, result });
                }
            }
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        let now_ms = cx.now_ms;
        for (token, _) in self.pending.extract_if(.., |_, deadline_ms| now_ms >= *deadline_ms) {
            cx.emit(Effect::CompleteBalance {
                token,
                result: Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT)),
            });
        }
    }
}
