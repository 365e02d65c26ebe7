//! Sends commands and queries to the active controller, through the control executor's mailbox.

use super::{Shard, outbox};
use crate::clock::monotonic_ms;
use crate::node::ControlMessage;
use crate::runtime::oneshot;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::timer;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, Reply};
use ringlog_machine::cluster::security::request as security;
use ringlog_machine::control_plane::balance::{self, Change, Query};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use std::time::Duration;

/// The timeout of a request to the balancer. It is short, so that a client soon tries another broker.
const BALANCE_TIMEOUT_MS: u64 = 5_000;
/// The pause before a security change that found no room is submitted again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Submits a command, which the control node retries until the timeout. If this returns a reply, the command is committed
/// and every shard has applied it.
pub(super) async fn submit(shard: &Shard, command: Command, timeout_ms: u64) -> Result<Reply, ErrorCode> {
    let deadline_ms = monotonic_ms() + timeout_ms;
    let result = call(shard, |tell| ControlMessage::Submit { command, deadline_ms, tell }).await;
    result.unwrap_or(Err(ErrorCode::BROKER_NOT_AVAILABLE))
}

/// Changes ACLs, credentials or quotas.
pub(super) async fn alter_security(
    shard: &Shard,
    request: security::Request,
) -> Result<security::Response, ApiError> {
    let deadline_ms = monotonic_ms() + PROPOSAL_TIMEOUT_MS;
    while let Some(timeout_ms) = deadline_ms.checked_sub(monotonic_ms()) {
        match submit(shard, Command::AlterSecurity(request.clone()), timeout_ms).await {
            Ok(Reply::SecurityAltered(result)) => return result,
            Ok(_) => return Err(ApiError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)),
            // Too many commands are in flight, so this one was not sent. Kafka's clients would not retry it.
            Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => timer::sleep(RETRY_DELAY).await,
            Err(ErrorCode::POLICY_VIOLATION) => return Err(security::too_large()),
            Err(code) => return Err(ApiError::bare(code)),
        }
    }
    Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT))
}

/// Makes an operator's change to the balancer.
pub(super) async fn alter_balance(shard: &Shard, change: Change) -> Result<balance::Response, ApiError> {
    let explain = |code| match code {
        ErrorCode::REQUEST_TIMED_OUT => ApiError::new(
            ErrorCode::NOT_CONTROLLER,
            "The active controller cannot be reached, or is changing.",
        ),
        code => ApiError::bare(code),
    };
    match submit(shard, Command::AlterBalance(change), BALANCE_TIMEOUT_MS).await.map_err(explain)? {
        Reply::BalanceAltered(result) => result.map(|_| balance::Response::Done),
        _ => Err(ApiError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)),
    }
}

/// Makes one attempt to query the balancer.
pub(super) async fn query_balance(shard: &Shard, query: Query) -> Result<balance::Response, ApiError> {
    let deadline_ms = monotonic_ms() + BALANCE_TIMEOUT_MS;
    let result = call(shard, |reply| ControlMessage::QueryBalance { query, deadline_ms, reply }).await;
    result.unwrap_or_else(|| Err(ApiError::bare(ErrorCode::NOT_CONTROLLER)))
}

/// Sends a message and waits for its result. Returns `None` if the control executor has stopped.
pub(super) async fn call<T>(
    shard: &Shard,
    message: impl FnOnce(oneshot::Sender<T>) -> ControlMessage,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    outbox::flush(shard);
    shard.shared.control.send(message(sender));
    let result = receiver.await;
    pause(Step::Proposal).await;
    result.ok()
}
