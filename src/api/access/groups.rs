//! Authorizes requests about groups and their offsets.

use super::{Restrict, Restricted, Scope, message, remove_denied, split, whole};
use crate::api::find_coordinator::{GROUP, KEYS_SINCE, TRANSACTION};
use crate::api::offset_fetch::{self, GROUPS_SINCE};
use crate::api::{heartbeat, sync_group};
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::security::acl::ResourceType;
use std::collections::{HashMap, HashSet};

impl Restrict for FindCoordinatorRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<FindCoordinatorResponse> {
        let resource_type = match self.key_type {
            GROUP => ResourceType::Group,
            TRANSACTION => ResourceType::TransactionalId,
            // The handler refuses it.
            _ => return Restricted::No,
        };
        if scope.version < KEYS_SINCE {
            return whole(scope.access.check(resource_type, &self.key), |error| {
                let response = FindCoordinatorResponse::default().with_node_id(BrokerId(-1)).with_port(-1);
                response
                    .with_error_code(error.0)
                    .with_error_message(message(error).filter(|_| scope.version >= 1))
            });
        }
        split(
            &mut self.coordinator_keys,
            |key| scope.access.check(resource_type, key),
            |key, error| {
                let result =
                    Coordinator::default().with_key(key.clone()).with_node_id(BrokerId(-1)).with_port(-1);
                result.with_error_code(error.0).with_error_message(message(error))
            },
            |coordinators| FindCoordinatorResponse::default().with_coordinators(coordinators),
        )
    }

    fn merge(response: &mut FindCoordinatorResponse, denied: FindCoordinatorResponse) {
        response.coordinators.extend(denied.coordinators);
    }
}

impl Restrict for JoinGroupRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<JoinGroupResponse> {
        whole(scope.access.check_group(&self.group_id), |error| {
            // Versions below 7 have no null for the protocol.
            let protocol = (scope.version < 7).then(StrBytes::default);
            JoinGroupResponse::default().with_error_code(error.0).with_protocol_name(protocol)
        })
    }
}

impl Restrict for SyncGroupRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<SyncGroupResponse> {
        whole(scope.access.check_group(&self.group_id), sync_group::refuse)
    }
}

impl Restrict for HeartbeatRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<HeartbeatResponse> {
        whole(scope.access.check_group(&self.group_id), heartbeat::reply)
    }
}

impl Restrict for LeaveGroupRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<LeaveGroupResponse> {
        whole(scope.access.check_group(&self.group_id), |error| {
            LeaveGroupResponse::default().with_error_code(error.0)
        })
    }
}

impl Restrict for DescribeGroupsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeGroupsResponse> {
        split(
            &mut self.groups,
            |group| scope.access.check_group(group),
            |group, error| DescribedGroup::default().with_group_id(group.clone()).with_error_code(error.0),
            |groups| DescribeGroupsResponse::default().with_groups(groups),
        )
    }

    fn merge(response: &mut DescribeGroupsResponse, denied: DescribeGroupsResponse) {
        response.groups.extend(denied.groups);
    }
}

impl Restrict for DeleteGroupsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteGroupsResponse> {
        split(
            &mut self.groups_names,
            |group| scope.access.check_group(group),
            |group, error| {
                DeletableGroupResult::default().with_group_id(group.clone()).with_error_code(error.0)
            },
            |results| DeleteGroupsResponse::default().with_results(results),
        )
    }

    fn merge(response: &mut DeleteGroupsResponse, denied: DeleteGroupsResponse) {
        response.results.extend(denied.results);
    }
}

impl Restrict for OffsetCommitRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetCommitResponse> {
        // The response has no error for the group, so each partition carries it.
        let group = scope.access.check_group(&self.group_id);
        split(
            &mut self.topics,
            |topic| group.and_then(|()| scope.access.check_topic(&topic.name)),
            |topic, error| {
                let result = OffsetCommitResponsePartition::default().with_error_code(error.0);
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                OffsetCommitResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            },
            |topics| OffsetCommitResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut OffsetCommitResponse, denied: OffsetCommitResponse) {
        response.topics.extend(denied.topics);
    }
}

impl Restrict for OffsetDeleteRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetDeleteResponse> {
        if let Err(error) = scope.access.check_group(&self.group_id) {
            return Restricted::Wholly(OffsetDeleteResponse::default().with_error_code(error.0));
        }
        split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = OffsetDeleteResponsePartition::default().with_error_code(error.0);
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                OffsetDeleteResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            },
            |topics| OffsetDeleteResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut OffsetDeleteResponse, denied: OffsetDeleteResponse) {
        if response.error_code == ErrorCode::NONE.0 {
            response.topics.extend(denied.topics);
        }
    }
}

/// The handler filters the offsets of a group whose topics are not named.
impl Restrict for OffsetFetchRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetFetchResponse> {
        if scope.version >= GROUPS_SINCE {
            return restrict_groups(&mut self.groups, scope);
        }
        if let Err(error) = scope.access.check_group(&self.group_id) {
            return Restricted::Wholly(offset_fetch::refuse(scope.version, self, error));
        }
        let Some(topics) = &mut self.topics else { return Restricted::No };
        let denied =
            remove_denied(topics, |topic| scope.access.check_topic(&topic.name), offset_fetch::refused_topic);
        Restricted::Partly(OffsetFetchResponse::default().with_topics(denied))
    }

    /// The error of a group replaces those of its topics.
    fn merge(response: &mut OffsetFetchResponse, denied: OffsetFetchResponse) {
        if response.error_code == ErrorCode::NONE.0 {
            response.topics.extend(denied.topics);
        }
        let (allowed, refused): (Vec<_>, Vec<_>) =
            denied.groups.into_iter().partition(|group| group.error_code == ErrorCode::NONE.0);
        let mut topics: HashMap<_, _> =
            allowed.into_iter().map(|group| (group.group_id, group.topics)).collect();
        for group in response.groups.iter_mut().filter(|group| group.error_code == ErrorCode::NONE.0) {
            group.topics.extend(topics.remove(&group.group_id).unwrap_or_default());
        }
        response.groups.extend(refused);
    }
}

/// The response holds each denied group, and each allowed group with its denied topics.
fn restrict_groups(
    groups: &mut Vec<OffsetFetchRequestGroup>,
    scope: Scope<'_>,
) -> Restricted<OffsetFetchResponse> {
    // The handler serves only the first entry of a group.
    let mut seen = HashSet::new();
    groups.retain(|group| seen.insert(group.group_id.clone()));
    let result = |id: &GroupId| OffsetFetchResponseGroup::default().with_group_id(id.clone());
    let mut denied = remove_denied(
        groups,
        |group| scope.access.check_group(&group.group_id),
        |group, error| result(&group.group_id).with_error_code(error.0),
    );
    for group in groups {
        let Some(topics) = &mut group.topics else { continue };
        let topics = remove_denied(
            topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = OffsetFetchResponsePartitions::default()
                    .with_committed_offset(-1)
                    .with_error_code(error.0);
                let results =
                    topic.partition_indexes.iter().map(|index| result.clone().with_partition_index(*index));
                OffsetFetchResponseTopics::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            },
        );
        denied.push(result(&group.group_id).with_topics(topics));
    }
    Restricted::Partly(OffsetFetchResponse::default().with_groups(denied))
}
