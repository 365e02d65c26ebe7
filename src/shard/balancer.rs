//! Passes requests for the active controller to the control executor: the balancer's, and security changes. It also samples
//! the shard's logs for the balancer.

use super::{Message, NodeState, PROPOSAL_MS, Shard, outbox};
use crate::clock::monotonic_ms;
use crate::node::{ControllerCall, Forwarded};
use crate::runtime::mailbox::Mailbox;
use crate::runtime::oneshot;
use crate::runtime::task::{self, begin_later};
use crate::runtime::timer;
use ringlog_machine::balance::{LogSample, Request, Response};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::metadata::ApiError;
use ringlog_machine::security::request as security;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of one attempt. It is short, so that a client soon tries the next controller.
const REQUEST_TIMEOUT_MS: u64 = 5_000;
/// The pause before a security change is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Gives every shard the mailbox for its requests. It must be called before they accept clients.
pub(crate) fn connect(node: &NodeState, calls: &Arc<Mailbox<ControllerCall>>) {
    for mailbox in node.mailboxes.iter() {
        let calls = Arc::clone(calls);
        mailbox.send(Message::Run(Box::new(move |shard| _ = shard.requests.balancer.set(calls))));
    }
}

/// Makes one attempt at a request to the balancer.
pub(super) async fn request(shard: &Shard, request: Request) -> Result<Response, ApiError> {
    forward(shard, ControllerCall::Balance, request, monotonic_ms() + REQUEST_TIMEOUT_MS).await
}

/// Changes ACLs, credentials or quotas. It retries while the controller changes, because Kafka's clients do not.
pub(super) async fn alter_security(
    shard: &Shard,
    request: security::Request,
) -> Result<security::Response, ApiError> {
    let image = shard.image();
    if !image.do_brokers_support_security() {
        // An older controller would not respond.
        security::check_level(&image)?;
    }
    let deadline_ms = monotonic_ms() + PROPOSAL_MS;
    while monotonic_ms() < deadline_ms {
        match forward(shard, ControllerCall::Security, request.clone(), deadline_ms).await {
            Err(ApiError {
                code: ErrorCode::NOT_CONTROLLER | ErrorCode::THROTTLING_QUOTA_EXCEEDED, ..
            }) => {
                timer::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
    Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT))
}

async fn forward<Q, R>(
    shard: &Shard,
    call: fn(Forwarded<Q, R>) -> ControllerCall,
    request: Q,
    deadline_ms: u64,
) -> Result<R, ApiError> {
    let unavailable = || ApiError::bare(ErrorCode::NOT_CONTROLLER);
    let calls = shard.requests.balancer.get().ok_or_else(unavailable)?;
    let (reply, result) = oneshot::channel();
    outbox::flush(shard);
    calls.send(call(Forwarded { request, deadline_ms, reply }));
    result.await.map_err(|_| unavailable())?
}

/// Samples the logs that the broker leads or is adding. A shard that has stopped contributes nothing.
pub(crate) async fn sample_logs(node: &NodeState, only_moving: bool) -> Vec<LogSample> {
    let request = |mailbox: &Mailbox<Message>| {
        let (reply, samples) = oneshot::channel();
        mailbox.send(Message::Run(Box::new(move |shard| {
            let shard = Rc::clone(shard);
            begin_later(async move { drop(reply.send(sample(&shard, only_moving).await)) });
        })));
        samples
    };
    let mut all = Vec::new();
    for samples in node.mailboxes.iter().map(request).collect::<Vec<_>>() {
        all.extend(samples.await.unwrap_or_default());
    }
    all
}

async fn sample(shard: &Shard, only_moving: bool) -> Vec<LogSample> {
    let (image, me) = (shard.image(), shard.node.node_id);
    let moving =
        image.moving().filter(|(_, it)| it.adding.contains(&me) || (only_moving && it.leader == Some(me)));
    let mut keys: Vec<PartitionKey> =
        moving.map(|((topic, partition), _)| PartitionKey { topic, partition }).collect();
    if !only_moving {
        keys.extend(shard.replicas().table().partitions().filter(|it| it.is_leader).map(|it| it.key));
    }
    let mut samples = Vec::with_capacity(keys.len());
    for key in keys {
        let ix = shard.replicas().table().find(&key).map(|partition| partition.ix);
        samples.extend(ix.ok().map(|ix| {
            let (store, PartitionKey { topic, partition }) = (shard.store(), key);
            let (start_offset, end_offset) = (store.start_offset(ix), store.end_offset(ix));
            LogSample { topic, partition, bytes: store.bytes(ix), start_offset, end_offset }
        }));
        task::yield_if_needed().await;
    }
    samples
}
