//! Sends requests to the group coordinators, on whichever shard they are, and carries out their effects.

use super::{Shard, file_reads};
use crate::machine::coordinator::{CoordinatorEffect, LoadId, LoadStep};
use crate::machine::error::ErrorCode;
use crate::machine::group::{Reply, Request};
use crate::machine::latency::Done;
use crate::machine::metadata::OFFSETS_TOPIC;
use crate::machine::replica::{Place, SegmentRead};
use crate::runtime::task::begin_later;
use futures_channel::oneshot;
use ringlog_net::TopicRef;
use std::rc::Rc;

/// A coordinator's reply, and the times of the append that it waited for, if any.
pub type GroupResponse = (Reply, Done);

/// Sends a request to the coordinator of a partition of `__consumer_offsets`. A request that writes is failed after
/// `offsets.commit.timeout.ms`, but may still take effect.
pub(super) async fn request(shard: &Rc<Shard>, partition: i32, request: Request) -> GroupResponse {
    let owner = match shard.topic(&TopicRef::Name(OFFSETS_TOPIC)).and_then(|topic| topic.place(partition)) {
        Some(Place::Local(_)) => shard.id,
        Some(Place::Shard(owner)) => owner,
        Some(Place::OtherBrokers) => return (request.refuse(ErrorCode::NOT_COORDINATOR), Done::default()),
        None => return (request.refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE), Done::default()),
    };
    if owner != shard.id {
        shard.counters().requests_forwarded.increment();
    }
    let timeout_reply = request.late();
    let response = shard.call(owner, move |owner, token| {
        owner.input().handle_group_request(owner.timing.read_time(), partition, token, request);
    });
    let Some(timeout_reply) = timeout_reply else { return response.await };
    let timeout_ms = i32::try_from(shard.config().offsets_commit_timeout_ms).unwrap_or(i32::MAX);
    shard.timers.within(timeout_ms, response).await.unwrap_or((timeout_reply, Done::default()))
}

pub(super) fn carry_out(shard: &Rc<Shard>, effect: CoordinatorEffect<oneshot::Sender<GroupResponse>, Reply>) {
    match effect {
        CoordinatorEffect::Reply(token, reply, timing) => {
            let _ = token.send((reply, timing.map(|timing| shard.timing.done(timing)).unwrap_or_default()));
        }
        CoordinatorEffect::Load(id) => begin_later(load(Rc::clone(shard), id)),
        CoordinatorEffect::Loaded { duration_us } => shard.counters().group_load_seconds.record(duration_us),
        CoordinatorEffect::LoadFailed { partition, error } => {
            tracing::error!(topic = %OFFSETS_TOPIC, partition, %error, "cannot load consumer groups");
        }
        CoordinatorEffect::InvalidRecord { partition, error } => {
            tracing::warn!(topic = %OFFSETS_TOPIC, partition, %error, "skipping invalid group record");
        }
    }
}

async fn load(shard: Rc<Shard>, id: LoadId) {
    loop {
        // A log in memory never waits for I/O, and may be large.
        glommio::yield_if_needed().await;
        shard.pulse().beat();
        let step = shard.input().load_groups(shard.timing.read_time(), id);
        match step {
            LoadStep::Continue => {}
            LoadStep::Done => return,
            LoadStep::Read(read) => {
                let SegmentRead { offset, limit, max_bytes, .. } = read;
                let segment = read.segment.clone();
                let result = file_reads::read_once(&shard, move |segments, disk| {
                    segments.read_copy(disk, &segment, offset, limit, max_bytes)
                })
                .await;
                shard.input().on_groups_read(shard.timing.read_time(), id, &read, result);
            }
        }
    }
}

#[cfg(test)]
mod tests;
