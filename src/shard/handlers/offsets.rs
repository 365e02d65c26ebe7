//! Offsets of groups: committed, fetched and deleted by the groups' coordinators.

use super::groups::{call_group, call_groups};
use super::{Call, MISMATCH};
use crate::api::access::Authorized;
use crate::api::{offset_commit, offset_delete, offset_fetch, txn_offset_commit};
use crate::shard::{access, transactions};
use kafka_protocol::messages::*;
use ringlog_machine::coordinator::GroupRequest;
use ringlog_machine::group::{FetchRequest, Reply, Request};

pub(super) async fn offset_commit(
    call: &Call,
    request: Authorized<OffsetCommitRequest>,
) -> OffsetCommitResponse {
    let (commit, plan) = offset_commit::plan(call.version, &request.into_inner(), &call.shard.image());
    let Some(commit) = commit else { return offset_commit::reply(plan, None) };
    let group = commit.group.clone();
    let Reply::Commit(reply) = call_group(call, &group, Request::Commit(commit)).await else {
        unreachable!("{MISMATCH}")
    };
    offset_commit::reply(plan, Some(&reply))
}

pub(super) async fn txn_offset_commit(
    call: &Call,
    request: Authorized<TxnOffsetCommitRequest>,
) -> TxnOffsetCommitResponse {
    let (id, group) = (request.transactional_id.to_string(), request.group_id.to_string());
    let (commit, outline) =
        match txn_offset_commit::plan(call.version, &request.into_inner(), &call.shard.image()) {
            Ok(planned) => planned,
            Err(refused) => return refused,
        };
    let Reply::Commit(reply) = call_group(call, &group, commit).await else { unreachable!("{MISMATCH}") };
    if let Some(reason) = txn_offset_commit::limit_reason(&reply) {
        transactions::log_limit(&id, &reason);
    }
    txn_offset_commit::reply(call.version, outline, Some(&reply))
}

pub(super) async fn offset_fetch(
    call: &Call,
    request: Authorized<OffsetFetchRequest>,
) -> OffsetFetchResponse {
    let version = call.version;
    let mut groups = offset_fetch::groups(version, &request);
    offset_fetch::name_topics(&mut groups, &call.shard.image());
    let are_all: Vec<bool> = groups.iter().map(|group| group.topics.is_none()).collect();
    let fetched = call_groups(
        call,
        groups,
        |group| &group.group,
        |groups| {
            // An earlier commit of this connection may not be in the log yet. Wait for it, even if the client did not
            // set `require_stable`.
            let fetch = offset_fetch::plan(version, &request, groups);
            if fetch.require_stable {
                GroupRequest::StableFetch(fetch)
            } else {
                Request::Fetch(FetchRequest { require_stable: true, ..fetch }).into()
            }
        },
        |reply| match reply {
            Reply::Fetch(reply) => reply.groups,
            _ => unreachable!("{MISMATCH}"),
        },
    );
    let mut fetched = fetched.await;
    let image = call.shard.image();
    offset_fetch::leave_out_gone(&mut fetched, &are_all, &image);
    offset_fetch::leave_out_hidden(&mut fetched, &are_all, access::of(call, &image));
    offset_fetch::reply(version, &request, &fetched)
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
