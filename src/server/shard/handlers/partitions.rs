//! APIs that query partitions, on whichever shards they live.

use super::Call;
use crate::clock::wall_ms;
use crate::runtime::join::all;
use crate::shard::{Shard, queries};
use kafka_protocol::messages::*;
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ringlog_api::access::Authorized;
use ringlog_api::describe_compaction::{DescribeCompactionRequest, DescribeCompactionResponse};
use ringlog_api::partitions::About;
use ringlog_api::{delete_records, describe_producers, list_offsets, offset_for_leader_epoch};
use ringlog_machine::data_plane::replica::CompactionStatus;
use std::rc::Rc;

pub(super) async fn list_offsets(
    call: &Call,
    request: Authorized<ListOffsetsRequest>,
) -> ListOffsetsResponse {
    let mut plan = list_offsets::plan(call.version, &request, &call.shard.image());
    let read_committed = request.isolation_level == 1;
    let timeout_ms = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0);
    let list = async move |owner: &Rc<Shard>, query| {
        queries::list_offset_within(owner, query, read_committed, timeout_ms).await
    };
    let answers = queries::spread(&call.shard, plan.take_questions(), |query| query.key, list).await;
    list_offsets::reply(call.version, plan, answers)
}

pub(super) async fn delete_records(
    call: &Call,
    request: Authorized<DeleteRecordsRequest>,
) -> DeleteRecordsResponse {
    let mut plan = delete_records::plan(&request, call.view(&call.shard.image()), |topic| {
        let replicas = call.shard.replicas();
        replicas.table().topic(topic.id).expect("a shard knows every topic of its image").cleanup_policy.get()
    });
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let delete =
        async move |owner: &Rc<Shard>, query| queries::delete_records(owner, query, timeout_ms).await;
    let answers = queries::spread(&call.shard, plan.take_questions(), |query| query.key, delete).await;
    delete_records::reply(plan, answers)
}

pub(super) async fn offset_for_leader_epoch(
    call: &Call,
    request: Authorized<OffsetForLeaderEpochRequest>,
) -> OffsetForLeaderEpochResponse {
    let mut plan = offset_for_leader_epoch::plan(&request, &call.shard.image());
    let answers =
        queries::spread(&call.shard, plan.take_questions(), |query| query.key, queries::epoch_end).await;
    offset_for_leader_epoch::reply(plan, answers)
}

pub(super) async fn describe_compaction(
    call: &Call,
    request: Authorized<DescribeCompactionRequest>,
) -> DescribeCompactionResponse {
    let topic = call.shard.image().topic_id(&request.topic);
    let of_shard = |id| {
        call.shard.compute(id, move |shard| {
            let (replicas, wall_ms) = (shard.replicas(), wall_ms());
            let statuses = replicas.table().topic(topic?)?.local().filter_map(|ix| {
                let partition = replicas.table().get(ix)?;
                Some((partition.key.partition, CompactionStatus::of(replicas.view(), partition, wall_ms)?))
            });
            Some(statuses.collect::<Vec<_>>())
        })
    };
    let shards = all((0..call.shard.shared.shards).map(of_shard).collect()).await;
    DescribeCompactionResponse(Ok(shards.into_iter().flatten().flatten().collect()))
}

pub(super) async fn describe_producers(
    call: &Call,
    request: Authorized<DescribeProducersRequest>,
) -> DescribeProducersResponse {
    let mut plan = describe_producers::plan(&request, call.view(&call.shard.image()));
    let describe = async |owner: &Rc<Shard>, query: About<()>| {
        let (ix, store) = (owner.replicas().table().find(&query.key)?.ix, owner.store());
        Ok(describe_producers::states(store.producers(ix), store.transactions(ix)))
    };
    let answers = queries::spread(&call.shard, plan.take_questions(), |query| query.key, describe).await;
    describe_producers::respond(plan, answers)
}
