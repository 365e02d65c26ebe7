//! The requests about share groups (KIP-932) that the group coordinator serves: membership and start offsets.

use super::consumer_groups::{convert_members, descriptions, send_heartbeat};
use super::groups::call_coordinator;
use super::{Call, MISMATCH};
use crate::runtime::join::all;
use crate::runtime::task;
use crate::shard::{access, peers};
use kafka_protocol::messages::*;
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};
use ringlog_api::access::Authorized;
use ringlog_api::{
    Client, alter_share_group_offsets, delete_share_group_offsets, describe_share_group_offsets,
    share_group_describe, share_group_heartbeat,
};
use ringlog_machine::coordinators::membership::{GroupError, GroupReply, GroupRequest, GroupType};
use ringlog_machine::coordinators::share::state::{OffsetsRequest, TopicOffsets};

/// How many groups of one request are described concurrently.
const CONCURRENT_GROUPS_MAX: usize = 128;

pub(super) async fn heartbeat(
    call: &Call,
    request: Authorized<ShareGroupHeartbeatRequest>,
) -> ShareGroupHeartbeatResponse {
    let host = format!("/{}", call.client_address);
    let client = Client { id: call.client_id.as_deref(), host: &host };
    let heartbeat = share_group_heartbeat::plan(&request.into_inner(), client);
    share_group_heartbeat::reply(send_heartbeat(call, heartbeat).await)
}

pub(super) async fn describe(
    call: &Call,
    request: Authorized<ShareGroupDescribeRequest>,
) -> ShareGroupDescribeResponse {
    let mut response = ShareGroupDescribeResponse::default();
    for (id, result) in descriptions(call, GroupType::Share, &request.group_ids).await {
        let image = call.shard.image();
        let result = convert_members(call, &image, result, share_group_describe::member).await;
        response.groups.push(share_group_describe::group(&request, &id, result, access::of(call, &image)));
    }
    response
}

pub(super) async fn describe_offsets(
    call: &Call,
    request: Authorized<DescribeShareGroupOffsetsRequest>,
) -> DescribeShareGroupOffsetsResponse {
    let requests = describe_share_group_offsets::plan(&request.into_inner());
    let mut results = Vec::with_capacity(requests.len());
    for chunk in requests.chunks(CONCURRENT_GROUPS_MAX) {
        results.extend(all(chunk.iter().map(|request| offsets(call, request.clone())).collect()).await);
        task::yield_if_needed().await;
    }
    let keys = describe_share_group_offsets::lag_partitions(call.version, results.iter().flatten().flatten());
    let ranges = peers::offsets::ranges(&call.shard, &keys).await;
    let high_watermark = |key| ranges.get(&key).map(|range| range.high_watermark);
    let (image, mut groups) = (call.shard.image(), Vec::with_capacity(requests.len()));
    for (request, result) in requests.iter().zip(results) {
        groups.push(describe_share_group_offsets::group(
            &request.group,
            result,
            high_watermark,
            access::of(call, &image),
        ));
        task::yield_if_needed().await;
    }
    describe_share_group_offsets::reply(groups)
}

pub(super) async fn alter_offsets(
    call: &Call,
    request: Authorized<AlterShareGroupOffsetsRequest>,
) -> AlterShareGroupOffsetsResponse {
    let request = alter_share_group_offsets::plan(&request.into_inner());
    alter_share_group_offsets::reply(offsets(call, request).await)
}

pub(super) async fn delete_offsets(
    call: &Call,
    request: Authorized<DeleteShareGroupOffsetsRequest>,
) -> DeleteShareGroupOffsetsResponse {
    let request = delete_share_group_offsets::plan(&request.into_inner());
    delete_share_group_offsets::reply(offsets(call, request).await)
}

async fn offsets(call: &Call, request: OffsetsRequest) -> Result<Vec<TopicOffsets>, GroupError> {
    let group = request.group.clone();
    let GroupReply::ShareOffsets(result) =
        call_coordinator(call, &group, GroupRequest::ShareOffsets(request)).await
    else {
        unreachable!("{MISMATCH}")
    };
    Ok(result?)
}
