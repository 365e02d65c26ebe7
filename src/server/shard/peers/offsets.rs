//! Queries another broker for the offset ranges of partitions that it leads, for consumer lag.
//!
//! Each request has a connection of its own, so it never waits behind records or disturbs replication. It goes to the
//! leader's first shard, which collects the ranges from all shards. The control plane cannot carry it, because it does not
//! connect two brokers that are not voters.

use super::connection::Connection;
use super::dial;
use super::frame::{self, ENTRIES_MAX, Message};
use crate::runtime::join;
use crate::shard::Shard;
use crate::telemetry::consumer_lag::{OffsetRange, Ranges};
use ringlog_machine::data_plane::partition::{Broken, Lane, Leader};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// How long a connected leader may take to respond.
const TIMEOUT_MS: i32 = 5_000;

/// Returns the ranges of partitions on any brokers. It leaves out those whose leader does not respond.
pub(in crate::shard) async fn ranges(shard: &Rc<Shard>, keys: &[PartitionKey]) -> Ranges {
    let mut by_leader: BTreeMap<i32, Vec<PartitionKey>> = BTreeMap::new();
    for key in keys {
        if let Some(leader) = shard.image().partition(key.topic, key.partition).and_then(|it| it.leader) {
            by_leader.entry(leader).or_default().push(*key);
        }
    }
    let queries = by_leader.into_iter().map(|(leader, keys)| async move {
        if leader == shard.shared.node_id {
            Ranges::from_iter(local_ranges(shard, keys.into()).await)
        } else {
            query(shard, leader, &keys).await.unwrap_or_default()
        }
    });
    join::all(queries.collect()).await.into_iter().flatten().collect()
}

/// Returns the ranges of those partitions that broker `node` leads, or the reason for a failure.
pub(in crate::shard) async fn query(
    shard: &Rc<Shard>,
    node: i32,
    keys: &[PartitionKey],
) -> Result<Ranges, &'static str> {
    let mut ranges = Ranges::new();
    for keys in keys.chunks(ENTRIES_MAX) {
        let socket = dial(shard, Leader { node, shard: 0, lane: Lane::Tail }).await;
        let connection = socket.and_then(|socket| Connection::open(shard, socket));
        let connection = connection.ok_or("cannot connect to the leader's peer port")?;
        shard.peers.losses.borrow_mut().watch(node, &connection);
        connection.push([frame::offsets_request(keys)]);
        let mut response = None;
        let receive = |message: Message<'_>| {
            let Message::OffsetsResponse(found) = message else { return Err(Broken) };
            response = Some(found);
            connection.close();
            Ok(())
        };
        let _ = shard
            .timers
            .within(TIMEOUT_MS, connection.read(shard, node, super::MESSAGE_BYTES_PER_TURN, receive))
            .await;
        connection.close();
        ranges.extend(response.ok_or("the leader did not respond")?);
    }
    Ok(ranges)
}

/// Responds to a request.
pub(super) async fn serve(shard: Rc<Shard>, connection: Rc<Connection>, keys: Arc<[PartitionKey]>) {
    connection.push([frame::offsets_response(&local_ranges(&shard, keys).await)]);
}

async fn local_ranges(shard: &Rc<Shard>, keys: Arc<[PartitionKey]>) -> Vec<(PartitionKey, OffsetRange)> {
    let mut ranges = Vec::new();
    for owner in 0..shard.shared.shards {
        let keys = Arc::clone(&keys);
        ranges.extend(shard.compute(owner, move |owner| led_ranges(owner, &keys)).await);
    }
    ranges
}

fn led_ranges(shard: &Shard, keys: &[PartitionKey]) -> Vec<(PartitionKey, OffsetRange)> {
    let replicas = shard.replicas();
    let range = |key: &PartitionKey| {
        let partition = replicas.table().find(key).ok().filter(|partition| partition.is_leader)?;
        let log_start = replicas.view().log_start(partition);
        Some((*key, OffsetRange { log_start, high_watermark: replicas.view().high_watermark(partition) }))
    };
    keys.iter().filter_map(range).collect()
}
