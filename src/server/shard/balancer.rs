//! Samples the shards' logs for the balancer.

use super::{Message, NodeState, Shard};
use crate::clock::thread_cpu_ms;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::oneshot;
use crate::runtime::task::{TimeSlice, begin_later};
use ringlog_machine::balance::LogSample;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

/// Samples the logs that the broker leads or is adding. A shard that has stopped contributes nothing.
pub(crate) async fn sample_logs(node: &NodeState, only_moving: bool) -> Vec<LogSample> {
    let request = |mailbox: &Mailbox<Message>| {
        let (reply, samples) = oneshot::channel();
        mailbox.send(Message::Run(Box::new(move |shard| {
            let shard = Rc::clone(shard);
            begin_later(async move {
                drop(reply.send((sample(&shard, only_moving).await, log_bytes(&shard, only_moving).await)))
            });
        })));
        samples
    };
    let (dirs, mut all) = (node.data_dirs.online(), Vec::new());
    let mut used: Vec<u64> =
        dirs.iter().map(|dir| dir.room.bytes.get().saturating_sub(dir.room.free_bytes.get())).collect();
    let file_system = |at: usize| (Arc::as_ptr(&dirs[at].device), dirs[at].room.bytes.get());
    for reply in node.mailboxes.iter().map(request).collect::<Vec<_>>() {
        let (samples, by_volume) = reply.await.unwrap_or_default();
        all.extend(samples);
        for (volume, bytes) in by_volume.into_iter().enumerate() {
            for at in (0..dirs.len()).filter(|at| file_system(*at) == file_system(volume)) {
                used[at] = used[at].saturating_sub(bytes);
            }
        }
    }
    if dirs.len() > 1 && !only_moving {
        all.extend(dirs.iter().zip(used).map(|(dir, bytes)| LogSample::of_other_files(dir.id, bytes)));
    }
    all
}

/// The size of the logs and of their unfinished copies, by volume. Empty if the report does not need it.
async fn log_bytes(shard: &Shard, only_moving: bool) -> Vec<u64> {
    if only_moving || shard.storage.has_one_volume() {
        return Vec::new();
    }
    let mut by_volume = vec![0; shard.shared.data_dirs.online().len()];
    let mut slice = TimeSlice::start();
    let all: Vec<_> = shard.replicas().table().partitions().map(|partition| partition.ix).collect();
    for ix in all {
        if shard.replicas().table().get(ix).is_some() {
            let store = shard.store();
            by_volume[store.volume_of(ix).index()] += store.bytes(ix);
            if let Some(status) = store.move_status(ix) {
                by_volume[status.target.index()] += status.copied_bytes;
            }
        }
        slice.yield_if_over().await;
    }
    by_volume
}

async fn sample(shard: &Shard, only_moving: bool) -> Vec<LogSample> {
    let mut slice = TimeSlice::start();
    let (image, me) = (shard.image(), shard.shared.node_id);
    let moving =
        image.moving().filter(|(_, it)| it.adding.contains(&me) || (only_moving && it.leader == Some(me)));
    let mut keys: Vec<PartitionKey> =
        moving.map(|((topic, partition), _)| PartitionKey { topic, partition }).collect();
    if !only_moving {
        keys.extend(shard.replicas().table().partitions().filter(|it| it.is_leader).map(|it| it.key));
    }
    let mut samples = Vec::with_capacity(keys.len());
    samples.extend((!only_moving).then(|| LogSample::of_shard(shard.id, thread_cpu_ms())));
    for key in keys {
        let ix = shard.replicas().table().find(&key).map(|partition| partition.ix);
        samples.extend(ix.ok().map(|ix| {
            let (store, PartitionKey { topic, partition }) = (shard.store(), key);
            let (start_offset, end_offset) = (store.start_offset(ix), store.end_offset(ix));
            LogSample { topic, partition, bytes: store.bytes(ix), start_offset, end_offset }
        }));
        slice.yield_if_over().await;
    }
    samples
}
