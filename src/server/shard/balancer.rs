//! Samples the shards' logs for the balancer.

use super::{Message, NodeState, Shard};
use crate::runtime::mailbox::Mailbox;
use crate::runtime::oneshot;
use crate::runtime::task::{self, begin_later};
use ringlog_machine::balance::LogSample;
use ringlog_storage::PartitionKey;
use std::rc::Rc;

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
    let (image, me) = (shard.image(), shard.shared.node_id);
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
