//! Consumer groups (KIP-848). Share and streams groups have the same membership, and use the functions at the end.

use super::groups::{call_coordinator, call_groups};
use super::{Call, MISMATCH};
use crate::runtime::task;
use crate::shard::{access, coordinators};
use kafka_protocol::messages::*;
use ringlog_api::access::Authorized;
use ringlog_api::groups::{check_assigned, limit_descriptions, once};
use ringlog_api::{Client, consumer_group_describe, consumer_group_heartbeat};
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::membership::{
    Description, GroupError, GroupReply, GroupRequest, GroupType, Heartbeat, HeartbeatReply,
    MemberDescription, Rights,
};
use std::collections::HashSet;

pub(super) async fn heartbeat(
    call: &Call,
    request: Authorized<ConsumerGroupHeartbeatRequest>,
) -> ConsumerGroupHeartbeatResponse {
    let host = format!("/{}", call.client_address);
    let client = Client { id: call.client_id.as_deref(), host: &host };
    let rights = access::of(call, &call.shard.image()).is_enforced().then(|| Rights {
        config: call.shard.security().config.acl.clone(),
        principal: call.session.principal().clone(),
        groups: call.groups.clone(),
        host: call.client_address,
    });
    let new_id = || call.shard.random_uuid();
    let heartbeat =
        consumer_group_heartbeat::plan(call.version, &request.into_inner(), client, rights, new_id);
    consumer_group_heartbeat::reply(send_heartbeat(call, heartbeat).await)
}

pub(super) async fn describe(
    call: &Call,
    request: Authorized<ConsumerGroupDescribeRequest>,
) -> ConsumerGroupDescribeResponse {
    let mut response = ConsumerGroupDescribeResponse::default();
    for (id, result) in descriptions(call, GroupType::Consumer, &request.group_ids).await {
        let image = call.shard.image();
        let result = convert_members(call, &image, result, consumer_group_describe::member).await;
        response.groups.push(consumer_group_describe::group(&request, &id, result, access::of(call, &image)));
    }
    response
}

pub(super) async fn send_heartbeat(call: &Call, heartbeat: Heartbeat) -> Result<HeartbeatReply, GroupError> {
    let group = heartbeat.group.clone();
    let GroupReply::Heartbeat(result) = call_coordinator(call, &group, heartbeat.into()).await else {
        unreachable!("{MISMATCH}")
    };
    result
}

/// Describes each group once, in the order of the request.
pub(super) async fn descriptions(
    call: &Call,
    group_type: GroupType,
    groups: &[GroupId],
) -> Vec<(String, Result<Description, GroupError>)> {
    let groups = once(groups);
    let results = |reply| match reply {
        GroupReply::Describe(results) => results,
        _ => unreachable!("{MISMATCH}"),
    };
    let request = |groups| GroupRequest::Describe(group_type, groups);
    let mut results = call_groups(call, groups, |group| group, request, results).await;
    limit_descriptions(&mut results, coordinators::log_limit);
    results
}

/// Takes the members out of a description, authorizes their topics and converts them. It yields, because a group may have
/// thousands.
pub(super) async fn convert_members<M>(
    call: &Call,
    image: &Image,
    result: Result<Description, GroupError>,
    convert: fn(&MemberDescription, &Image) -> M,
) -> Result<(Description, Vec<M>), GroupError> {
    let (mut description, mut members, mut checked) = (result?, Vec::new(), HashSet::new());
    for member in std::mem::take(&mut description.members) {
        check_assigned(access::of(call, image), image, &member, &mut checked)?;
        members.push(convert(&member, image));
        task::yield_if_needed().await;
    }
    Ok((description, members))
}
