//! Sends requests to the group coordinators, on whichever shard they are, and carries out their effects.

use super::host::RequestToken;
use super::{Shard, coordinators, queries};
use crate::logging;
use crate::runtime::task::begin_later;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::Done;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use ringlog_machine::coordinators::coordinator::CoordinatorEffect;
use ringlog_machine::coordinators::group::FetchRequest;
use ringlog_machine::coordinators::membership::{GroupReply, GroupRequest};
use std::rc::Rc;

/// A coordinator's reply, and the times of the append that it waited for, if any.
pub type GroupResponse = (GroupReply, Done);

/// Sends a request to the coordinator of a partition of `__consumer_offsets`. A request that writes is failed after
/// `offsets.commit.timeout.ms`, but may still take effect.
pub(super) async fn request(shard: &Rc<Shard>, partition: i32, request: GroupRequest) -> GroupResponse {
    let owner = match coordinators::route(shard, OFFSETS_TOPIC, partition) {
        Ok(owner) => owner,
        Err(error) => return (request.refuse(error), Done::default()),
    };
    let timeout_reply = request.late();
    let response = async {
        if let GroupRequest::StableFetch(fetch) | GroupRequest::MemberFetch { fetch, is_stable: true, .. } =
            &request
            && needs_confirmation(shard, owner, partition, fetch).await
            && queries::confirm_leadership(shard).await.is_err()
        {
            return (request.refuse(ErrorCode::NOT_COORDINATOR), Done::default());
        }
        let handle = move |owner: &Rc<Shard>, sender| {
            let token = RequestToken::Group(sender);
            owner.input().handle_group_request(owner.timing.read_time(), partition, token, request);
        };
        shard.call(owner, handle).await
    };
    let Some(timeout_reply) = timeout_reply else { return response.await };
    let timeout_ms = i32::try_from(shard.config().offsets_commit_timeout_ms).unwrap_or(i32::MAX);
    shard.timers.within(timeout_ms, response).await.unwrap_or((timeout_reply, Done::default()))
}

/// A deposed coordinator would return offsets from before a committed transaction. Only members are fenced by a generation.
async fn needs_confirmation(shard: &Rc<Shard>, owner: usize, partition: i32, fetch: &FetchRequest) -> bool {
    if shard.image().topic_id(TRANSACTION_TOPIC).is_none() {
        return false;
    }
    let groups: Vec<String> = fetch.groups.iter().map(|group| group.group.clone()).collect();
    let lacks_members = move |owner: &Rc<Shard>| {
        let machine = owner.driver.machine();
        let coordinator = machine.groups().machine_of(machine.replicas.table(), partition);
        coordinator.is_some_and(|coordinator| !groups.iter().all(|group| coordinator.has_members(group)))
    };
    shard.compute(owner, lacks_members).await
}

pub(super) fn carry_out(shard: &Rc<Shard>, effect: CoordinatorEffect<RequestToken, GroupReply>) {
    match effect {
        CoordinatorEffect::Reply(token, reply, timing) => {
            let RequestToken::Group(token) = token else { unreachable!("`request` has made the token") };
            let _ = token.send((reply, timing.map(|timing| shard.timing.done(timing)).unwrap_or_default()));
        }
        CoordinatorEffect::Load(id) => begin_later(coordinators::load(Rc::clone(shard), id)),
        CoordinatorEffect::Job(job) => begin_later(coordinators::run_job(Rc::clone(shard), job)),
        CoordinatorEffect::Loaded { duration_us } => shard.counters().group_load_seconds.record(duration_us),
        CoordinatorEffect::LoadFailed { partition, error } => {
            logging::error!(topic = %OFFSETS_TOPIC, partition, %error, "cannot load consumer groups");
        }
        CoordinatorEffect::LimitReached { limit, id } => coordinators::log_limit(limit, &id),
        CoordinatorEffect::InvalidRecord { partition, error } => {
            logging::warn!(topic = %OFFSETS_TOPIC, partition, %error, "skipping invalid group record");
        }
    }
}

#[cfg(test)]
mod tests;
