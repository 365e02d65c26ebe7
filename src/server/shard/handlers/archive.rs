//! DescribeArchive.

use super::Call;
use crate::remote::store_error;
use crate::runtime::join::all;
use crate::runtime::task;
use crate::shard::Shard;
use ringlog_api::access::Authorized;
use ringlog_api::describe_archive::{
    DescribeArchiveRequest, DescribeArchiveResponse, Described, PAGE_PARTITIONS, StoreInfo,
};
use ringlog_machine::tiered::archive::status::{LeaderStatus, Summary};
use ringlog_storage::PartitionKey;
use std::rc::Rc;

pub(super) async fn describe(
    call: &Call,
    request: Authorized<DescribeArchiveRequest>,
) -> DescribeArchiveResponse {
    let (shard, image) = (&call.shard, call.shard.image());
    let (archives, remote) = (image.archives(), shard.shared.remote.as_deref());
    let config = &shard.shared.settings.broker.remote;
    let mut described = Box::new(Described {
        is_in_use: !archives.is_empty() || image.brokers().any(|broker| broker.has_remote_store()),
        deleted_archives: archives.counts().1,
        claim: archives.claim(),
        store: remote.map(|remote| StoreInfo {
            url: remote.url().to_owned(),
            // A user name or a query may contain a secret.
            endpoint: config.endpoint.clone().filter(|endpoint| !endpoint.contains(['@', '?'])),
            region: config.region.clone(),
            addressing: config.addressing.clone(),
        }),
        store_error: store_error(remote, &image),
        ..Described::default()
    });
    match request.topic.as_deref().map(|name| image.topic_named(name)) {
        Some(Some(topic)) if archives.id(topic.id).is_some() => {
            let count = topic.partitions.len() as i32;
            let first = request.first_partition.clamp(0, count);
            let (topic, end) = (topic.id, count.min(first + PAGE_PARTITIONS));
            let keys = move || (first..end).map(move |partition| PartitionKey { topic, partition });
            described.pointers = keys().map(|key| (key.partition, archives.pointer(&key).copied())).collect();
            described.next_partition = (end < count).then_some(end);
            let calls =
                (0..shard.shared.shards).map(|id| shard.compute(id, move |owner| leaders(owner, keys())));
            described.leaders = all(calls.collect()).await.into_iter().flatten().collect();
        }
        None if !archives.is_empty() => {
            let calls = (0..shard.shared.shards).map(|id| {
                shard.call(id, |owner, result| {
                    let owner = Rc::clone(owner);
                    task::begin_later(async move { drop(result.send(summarize(&owner).await)) });
                })
            });
            let summaries: Vec<Summary> = all(calls.collect()).await;
            summaries.iter().for_each(|summary| described.summary.merge(summary));
        }
        _ => {}
    }
    DescribeArchiveResponse(Ok(described))
}

fn leaders(shard: &Shard, keys: impl Iterator<Item = PartitionKey>) -> Vec<(i32, LeaderStatus)> {
    let (replicas, now) = (shard.replicas(), shard.timing.read_time());
    let partitions = keys.filter_map(|key| replicas.table().find(&key).ok());
    partitions
        .filter_map(|it| {
            Some((it.key.partition, LeaderStatus::of(replicas.view(), replicas.uploads(), it, now)?))
        })
        .collect()
}

/// The totals of the tiered partitions that a shard leads. It yields between partitions.
pub(in crate::shard) async fn summarize(shard: &Shard) -> Summary {
    let (image, now, mut summary) = (shard.image(), shard.timing.read_time(), Summary::default());
    for id in image.archives().topics() {
        let Some(topic) = shard.replicas().table().topic(id).cloned() else { continue };
        for ix in topic.local() {
            summary.add(shard.replicas().view(), shard.replicas().uploads(), ix, now);
            task::yield_if_needed().await;
        }
        task::yield_if_needed().await;
    }
    summary
}
