//! Offsets of groups: committed, fetched and deleted by the groups' coordinators.

use super::groups::{call_group, call_groups};
use super::{Call, MISMATCH};
use crate::shard::uses;
use crate::shard::{access, transactions};
use kafka_protocol::messages::*;
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetFetchRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ringlog_api::access::Authorized;
use ringlog_api::{Api, offset_commit, offset_delete, offset_fetch, txn_offset_commit};
use ringlog_machine::coordinators::group::{Reply, Request};
use ringlog_machine::coordinators::membership::GroupReply;
use ringlog_machine::coordinators::membership::GroupRequest;

pub(super) async fn offset_commit(
    call: &Call,
    request: Authorized<OffsetCommitRequest>,
) -> OffsetCommitResponse {
    let ids: Vec<_> = request.topics.iter().map(|topic| topic.topic_id).collect();
    let (commit, plan) = offset_commit::plan(call.version, &request.into_inner(), &call.shard.image());
    let Some(commit) = commit else { return offset_commit::reply_with_ids(plan, &ids, None) };
    let (group, audited) = (commit.group.clone(), uses::audited_commit(&call.shard, &commit));
    let Reply::Commit(reply) = call_group(call, &group, Request::Commit(commit)).await else {
        unreachable!("{MISMATCH}")
    };
    audited.iter().for_each(|commit| uses::on_commit(call, commit, &reply));
    offset_commit::reply_with_ids(plan, &ids, Some(&reply))
}

pub(super) async fn txn_offset_commit(
    call: &Call,
    request: Authorized<TxnOffsetCommitRequest>,
) -> TxnOffsetCommitResponse {
    let (id, group) = (request.transactional_id.to_string(), request.group_id.to_string());
    let ids = txn_offset_commit::topic_ids(&request);
    let (commit, outline) =
        match txn_offset_commit::plan(call.version, &request.into_inner(), &call.shard.image()) {
            Ok(planned) => planned,
            Err(refused) => return refused,
        };
    let GroupRequest::CommitInTransaction(offsets, ..) = &commit else { unreachable!("{MISMATCH}") };
    let audited = uses::audited_commit(&call.shard, offsets);
    let Reply::Commit(reply) = call_group(call, &group, commit).await else { unreachable!("{MISMATCH}") };
    audited.iter().for_each(|commit| uses::on_commit(call, commit, &reply));
    if let Some(reason) = txn_offset_commit::limit_reason(&reply) {
        transactions::log_limit(&id, &reason);
    }
    txn_offset_commit::reply(call.version, outline, &ids, Some(&reply))
}

pub(super) async fn offset_fetch(
    call: &Call,
    request: Authorized<OffsetFetchRequest>,
) -> OffsetFetchResponse {
    let (version, mut request) = (call.version, request.into_inner());
    let unknown = offset_fetch::resolve_ids(version, &mut request, &call.shard.image());
    let mut groups = offset_fetch::groups(version, &request);
    offset_fetch::name_topics(&mut groups, &call.shard.image());
    let are_all: Vec<bool> = groups.iter().map(|group| group.topics.is_none()).collect();
    let fetched = call_groups(
        call,
        offset_fetch::with_members(groups, &request),
        |(group, _)| &group.group,
        |groups| offset_fetch::to_request(version, &request, groups),
        |reply| match reply {
            GroupReply::Plain(Reply::Fetch(reply)) => reply.groups,
            _ => unreachable!("{MISMATCH}"),
        },
    );
    let mut fetched = fetched.await;
    let image = call.shard.image();
    offset_fetch::leave_out_gone(&mut fetched, &are_all, &image);
    offset_fetch::leave_out_hidden(&mut fetched, &are_all, access::of(call, &image));
    offset_fetch::add_ids(version, &mut fetched, &are_all, &image);
    let mut response = offset_fetch::reply(version, &request, &fetched);
    OffsetFetchRequest::merge(&mut response, unknown);
    response
}

pub(super) async fn offset_delete(
    call: &Call,
    request: Authorized<OffsetDeleteRequest>,
) -> OffsetDeleteResponse {
    let (delete, plan) = offset_delete::plan(&request.into_inner(), &call.shard.image());
    let Some(delete) = delete else { return offset_delete::reply(plan, None) };
    let group = delete.group.clone();
    let Reply::OffsetDelete(reply) = call_group(call, &group, Request::OffsetDelete(delete)).await else {
        unreachable!("{MISMATCH}")
    };
    offset_delete::reply(plan, Some(&reply))
}
