//! Classic groups, and the routing for groups of all types.
//!
//! A request goes to the coordinator of the group's partition of `__consumer_offsets`. Until that topic
//! exists the response is NOT_COORDINATOR, which makes the client send FindCoordinator, which creates the topic.

use super::admin::auto_create;
use super::metadata::{client_view, log_not_created};
use super::{Call, MISMATCH};
use crate::logging;
use crate::runtime::join::all;
use crate::shard::access;
use kafka_protocol::messages::*;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_api::access::Authorized;
use ringlog_api::groups::{Part, join, split};
use ringlog_api::{
    Client, delete_groups, describe_groups, find_coordinator, heartbeat, join_group, leave_group,
    list_groups, sync_group,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::coordinators::group::{ListReply, Reply, Request};
use ringlog_machine::coordinators::membership::{GroupReply, GroupRequest};

/// Calls the coordinator of a partition. There is no partition before the topic exists.
async fn coordinator(call: &Call, partition: Option<i32>, request: impl Into<GroupRequest>) -> GroupReply {
    let request = request.into();
    let Some(partition) = partition else { return request.refuse(ErrorCode::NOT_COORDINATOR) };
    let (reply, written) = crate::shard::groups::request(&call.shard, partition, request).await;
    call.record_write(written);
    reply
}

/// Calls the coordinator of a group.
pub(super) async fn call_coordinator(call: &Call, group: &str, request: GroupRequest) -> GroupReply {
    let partition = find_coordinator::offsets_partition(&call.shard.image(), group);
    coordinator(call, partition, request).await
}

/// The same for a request that has a classic reply.
pub(super) async fn call_group(call: &Call, group: &str, request: impl Into<GroupRequest>) -> Reply {
    let GroupReply::Plain(reply) = call_coordinator(call, group, request.into()).await else {
        unreachable!("{MISMATCH}")
    };
    reply
}

/// Logs a member that a full group rejected: the client does not retry.
fn log_if_full(call: &Call, group: &str, error: ErrorCode) {
    if error == ErrorCode::GROUP_MAX_SIZE_REACHED {
        // The client chooses `group`. A string field is escaped; a `%` field or the message is not.
        logging::warn!(
            group,
            client = %call.client_address,
            "rejecting group member: the group has reached group.max.size, or the memory for group members is full"
        );
    }
}

/// Calls the coordinators of several groups concurrently. Returns their results in the order of `items`.
pub(super) async fn call_groups<T, Q: Into<GroupRequest>, R>(
    call: &Call,
    items: Vec<T>,
    group: impl Fn(&T) -> &str,
    request: impl Fn(Vec<T>) -> Q,
    answers: impl Fn(GroupReply) -> Vec<R>,
) -> Vec<R> {
    let parts = split(&call.shard.image(), items, group);
    let (mut places, mut asked) = (Vec::with_capacity(parts.len()), Vec::with_capacity(parts.len()));
    for (partition, items, place) in parts.into_iter().map(Part::into_parts) {
        places.push(place);
        asked.push(coordinator(call, partition, request(items)));
    }
    let replies = all(asked).await.into_iter().map(answers);
    join(places.into_iter().zip(replies))
}

/// Creates a coordinators' topic, if one is missing.
pub(super) async fn create_internal(call: &Call, topic: Option<NewTopic>) {
    let Some(topic) = topic else { return };
    // Whether this fails or another request creates the topic first, the response comes from the image.
    let created = auto_create(call, vec![topic.clone()]).await;
    log_not_created(&created);
    if let Err(error) = created {
        // Every client retries, and the controller's problem is logged elsewhere.
        logging::debug!(topic = topic.name, %error, "cannot create internal topic");
    }
}

pub(super) async fn find_coordinator(
    call: &Call,
    request: Authorized<FindCoordinatorRequest>,
) -> FindCoordinatorResponse {
    let topic =
        find_coordinator::missing_topic(&request, call.view(&call.shard.image()), &call.shard.config());
    create_internal(call, topic).await;
    let image = call.shard.image();
    find_coordinator::reply(call.version, &request, client_view(call, &image))
}

pub(super) async fn join_group(call: &Call, request: Authorized<JoinGroupRequest>) -> JoinGroupResponse {
    let host = format!("/{}", call.client_address);
    let client = Client { id: call.client_id.as_deref(), host: &host };
    let request = join_group::plan(call.version, &request.into_inner(), client, call.shard.random_uuid());
    let group = request.group.clone();
    let Reply::Join(reply) = call_group(call, &group, Request::Join(request)).await else {
        unreachable!("{MISMATCH}")
    };
    log_if_full(call, &group, reply.error);
    join_group::reply(call.version, &reply)
}

pub(super) async fn heartbeat(call: &Call, request: Authorized<HeartbeatRequest>) -> HeartbeatResponse {
    let request = heartbeat::plan(&request.into_inner());
    let group = request.group.clone();
    let Reply::Heartbeat(error) = call_group(call, &group, Request::Heartbeat(request)).await else {
        unreachable!("{MISMATCH}")
    };
    heartbeat::reply(error)
}

pub(super) async fn leave_group(call: &Call, request: Authorized<LeaveGroupRequest>) -> LeaveGroupResponse {
    let request = leave_group::plan(call.version, &request.into_inner());
    let group = request.group.clone();
    let Reply::Leave(reply) = call_group(call, &group, Request::Leave(request)).await else {
        unreachable!("{MISMATCH}")
    };
    leave_group::reply(call.version, &reply)
}

pub(super) async fn sync_group(call: &Call, request: Authorized<SyncGroupRequest>) -> SyncGroupResponse {
    let request = match sync_group::plan(call.version, &request.into_inner()) {
        Ok(request) => request,
        Err(error) => return sync_group::refuse(error),
    };
    let group = request.group.clone();
    let Reply::Sync(reply) = call_group(call, &group, Request::Sync(request)).await else {
        unreachable!("{MISMATCH}")
    };
    log_if_full(call, &group, reply.error);
    sync_group::reply(call.version, &reply)
}

pub(super) async fn describe_groups(
    call: &Call,
    request: Authorized<DescribeGroupsRequest>,
) -> DescribeGroupsResponse {
    let version = call.version;
    let described = call_groups(
        call,
        describe_groups::groups(&request),
        |group| group,
        |groups| Request::Describe(describe_groups::plan(version, groups)),
        |reply| match reply {
            GroupReply::Plain(Reply::Describe(groups)) => groups,
            _ => unreachable!("{MISMATCH}"),
        },
    );
    let described = described.await;
    let image = call.shard.image();
    describe_groups::reply(version, &request, &described, access::of(call, &image))
}

pub(super) async fn list_groups(call: &Call, request: Authorized<ListGroupsRequest>) -> ListGroupsResponse {
    let list = list_groups::plan(&request.into_inner());
    let partitions = find_coordinator::offsets_partitions(&call.shard.image()).unwrap_or(0);
    let ask = |partition| coordinator(call, Some(partition), Request::List(list.clone()));
    let replies = all((0..partitions).map(ask).collect()).await;
    let mut lists: Vec<ListReply> = replies
        .into_iter()
        .map(|reply| match reply {
            GroupReply::Plain(Reply::List(list)) => list,
            _ => unreachable!("{MISMATCH}"),
        })
        .collect();
    list_groups::leave_out_hidden(&mut lists, access::of(call, &call.shard.image()));
    list_groups::reply(call.version, &lists)
}

pub(super) async fn delete_groups(
    call: &Call,
    request: Authorized<DeleteGroupsRequest>,
) -> DeleteGroupsResponse {
    let groups = delete_groups::groups(&request.into_inner());
    let deleted = call_groups(
        call,
        groups,
        |group| group,
        Request::Delete,
        |reply| match reply {
            GroupReply::Plain(Reply::Delete(results)) => results,
            _ => unreachable!("{MISMATCH}"),
        },
    );
    let deleted = deleted.await;
    delete_groups::reply(&deleted)
}
