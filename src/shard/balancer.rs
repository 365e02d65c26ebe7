//! A shard's side of the balancer: it passes the operator's requests to the control executor, and samples its logs.

use super::{Message, Shard, outbox};
use crate::clock::monotonic_ms;
use crate::machine::balance::{LogSample, Request, Response};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::ApiError;
use crate::node::{BalanceCall, Node};
use crate::runtime::mailbox::Mailbox;
use crate::runtime::reactor;
use crate::runtime::task::begin_later;
use futures_channel::oneshot;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

/// The timeout of one attempt. It is short, so that a client soon tries the next controller.
const REQUEST_TIMEOUT_MS: u64 = 5_000;

/// Gives every shard the mailbox for its requests. It must be called before they accept clients.
pub(crate) fn connect(node: &Node, calls: &Arc<Mailbox<BalanceCall>>) {
    for mailbox in &node.mailboxes {
        let calls = Arc::clone(calls);
        mailbox.send(Message::Run(Box::new(move |shard| _ = shard.requests.balancer.set(calls))));
    }
}

/// Sends a request to the active controller.
pub(super) async fn request(shard: &Shard, request: Request) -> Result<Response, ApiError> {
    let unavailable = || ApiError::bare(ErrorCode::NOT_CONTROLLER);
    let calls = shard.requests.balancer.get().ok_or_else(unavailable)?;
    let (reply, result) = oneshot::channel();
    outbox::flush(shard);
    calls.send(BalanceCall { request, deadline_ms: monotonic_ms() + REQUEST_TIMEOUT_MS, reply });
    reactor::remote(result).await.map_err(|_| unavailable())?
}

/// Samples the logs that the broker leads or is adding. A shard that has stopped contributes nothing.
pub(crate) async fn sample_logs(node: &Node, only_moving: bool) -> Vec<LogSample> {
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
        glommio::yield_if_needed().await;
    }
    samples
}
