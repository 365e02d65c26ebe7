//! Streams groups (KIP-1071), and the internal topics that their heartbeats create.

use super::Call;
use super::admin::auto_create;
use super::consumer_groups::{convert_members, descriptions, send_heartbeat};
use super::metadata::log_not_created;
use crate::clock::monotonic_ms;
use crate::runtime::task;
use crate::shard::access;
use kafka_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};
use ringlog_api::access::Authorized;
use ringlog_api::streams_group_heartbeat::internal_topics;
use ringlog_api::{Client, streams_group_describe, streams_group_heartbeat};
use ringlog_machine::coordinators::membership::streams::InternalTopic;
use ringlog_machine::coordinators::membership::{GroupType, HeartbeatReply};

pub(super) async fn heartbeat(
    call: &Call,
    request: Authorized<StreamsGroupHeartbeatRequest>,
) -> StreamsGroupHeartbeatResponse {
    let host = format!("/{}", call.client_address);
    let client = Client { id: call.client_id.as_deref(), host: &host };
    let heartbeat = streams_group_heartbeat::plan(&request.into_inner(), client);
    let group = heartbeat.group.clone();
    let mut result = send_heartbeat(call, heartbeat).await;
    if let Ok(HeartbeatReply { streams: Some(reply), .. }) = &mut result
        && !reply.topics_to_create.is_empty()
        && let Some(failure) = create_topics(call, &group, &reply.topics_to_create).await
    {
        internal_topics::explain(&mut reply.statuses, &failure);
    }
    streams_group_heartbeat::reply(call.version, result)
}

/// Returns the reason of a failure.
async fn create_topics(call: &Call, group: &str, topics: &[InternalTopic]) -> Option<String> {
    if let Some(denial) = internal_topics::denial(topics, access::of(call, &call.shard.image())) {
        return Some(denial);
    }
    let attempts = &call.shard.requests.streams_topics;
    if attempts.borrow_mut().begin(monotonic_ms(), group) {
        let created = auto_create(call, topics.iter().map(internal_topics::new_topic).collect()).await;
        log_not_created(&created);
        attempts.borrow_mut().finish(group, &created);
    }
    attempts.borrow().failure(group)
}

pub(super) async fn describe(
    call: &Call,
    request: Authorized<StreamsGroupDescribeRequest>,
) -> StreamsGroupDescribeResponse {
    let mut response = StreamsGroupDescribeResponse::default();
    for (id, result) in descriptions(call, GroupType::Streams, &request.group_ids).await {
        let image = call.shard.image();
        let result = convert_members(call, &image, result, |it, _| streams_group_describe::member(it)).await;
        response.groups.push(streams_group_describe::group(&request, &id, result, access::of(call, &image)));
        task::yield_if_needed().await;
    }
    response
}
