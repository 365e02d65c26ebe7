//! Samples the shards' logs for the balancer.

use super::{Message, NodeState, Shard};
use crate::clock::thread_cpu_ms;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::oneshot;
use crate::runtime::task::{TimeSlice, begin_later};
use ringlog_machine::control_plane::balance::LogSample;
use ringlog_machine::data_plane::replica::Partition;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

const PARTITIONS_PER_CLOCK_READ: usize = 64;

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
    for_each_partition(shard, |&Partition { ix, .. }| {
        let store = shard.store();
        by_volume[store.volume_of(ix).index()] += store.bytes(ix);
        if let Some(status) = store.move_status(ix) {
            by_volume[status.target.index()] += status.copied_bytes;
        }
    })
    .await;
    by_volume
}

async fn sample(shard: &Shard, only_moving: bool) -> Vec<LogSample> {
    let sample_of = |&Partition { ix, key: PartitionKey { topic, partition }, .. }: &Partition| {
        let store = shard.store();
        let (start_offset, end_offset) = (store.start_offset(ix), store.end_offset(ix));
        LogSample { topic, partition, bytes: store.bytes(ix), start_offset, end_offset }
    };
    let mut samples = Vec::from_iter((!only_moving).then(|| LogSample::of_shard(shard.id, thread_cpu_ms())));
    let (image, me, mut slice) = (shard.image(), shard.shared.node_id, TimeSlice::start());
    let moving =
        image.moving().filter(|(_, it)| it.adding.contains(&me) || (only_moving && it.leader == Some(me)));
    for ((topic, partition), _) in moving {
        samples.extend(shard.replicas().table().find(&PartitionKey { topic, partition }).map(sample_of));
        slice.yield_if_over().await;
    }
    if !only_moving {
        samples.reserve(shard.replicas().table().partitions().len());
        for_each_partition(shard, |it| samples.extend(it.is_leader.then(|| sample_of(it)))).await;
    }
    samples
}

/// Visits the open partitions in short turns.
async fn for_each_partition(shard: &Shard, mut visit: impl FnMut(&Partition)) {
    let (mut last, mut slice) = (None, TimeSlice::start());
    loop {
        let before = last;
        for partition in shard.replicas().table().partitions_after(before).take(PARTITIONS_PER_CLOCK_READ) {
            visit(partition);
            last = Some(partition.ix);
        }
        if last == before {
            return;
        }
        slice.yield_if_over().await;
    }
}
