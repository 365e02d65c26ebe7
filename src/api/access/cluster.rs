//! Authorizes the requests that are not split: those about the cluster, listings, and the open ones.

use super::{Restrict, Restricted, Scope, api_error, message, whole};
use crate::api::balance::{AlterBalanceRequest, BalanceResponse, DescribeBalanceRequest};
use crate::api::describe_compaction::{DescribeCompactionRequest, DescribeCompactionResponse};
use crate::api::{add_raft_voter, elect_leaders, remove_raft_voter, unregister_broker, update_features};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::*;
use ringlog_machine::error::ErrorCode;
use std::collections::BTreeSet;

/// Implements [`Restrict`] for requests that always reach their handler.
macro_rules! never_denied {
    ($($request:ty),*) => {$(
        impl Restrict for $request {
            fn restrict(&mut self, _: Scope<'_>) -> Restricted<Self::Response> {
                Restricted::No
            }
        }
    )*};
}

// Open APIs.
never_denied!(ApiVersionsRequest, SaslHandshakeRequest, SaslAuthenticateRequest, DescribeClusterRequest);
// Listings: their handlers apply the rule to each resource of the response.
never_denied!(MetadataRequest, DescribeTopicPartitionsRequest, ListGroupsRequest, ListTransactionsRequest);

/// Implements [`Restrict`] for requests about the cluster. Each row builds the response to a denied request.
macro_rules! cluster_requests {
    ($($request:ty => |$r:pat_param, $version:pat_param, $error:ident| $response:expr;)*) => {$(
        impl Restrict for $request {
            fn restrict(&mut self, scope: Scope<'_>) -> Restricted<Self::Response> {
                let ($r, $version) = (&*self, scope.version);
                whole(scope.access.check_cluster(), |$error| $response)
            }
        }
    )*};
}

/// A struct with only its error code and message set.
macro_rules! failed {
    ($type:ty, $error:ident) => {
        <$type>::default().with_error_code($error.0).with_error_message(message($error))
    };
}

cluster_requests! {
    DescribeAclsRequest => |_, _, error| failed!(DescribeAclsResponse, error);
    CreateAclsRequest => |request, _, error| {
        let result = failed!(create_acls_response::AclCreationResult, error);
        CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
    };
    DeleteAclsRequest => |request, _, error| {
        let result = failed!(delete_acls_response::DeleteAclsFilterResult, error);
        DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
    };
    DescribeUserScramCredentialsRequest => |request, _, error| describe_credentials(request, error);
    AlterUserScramCredentialsRequest => |request, _, error| alter_credentials(request, error);
    DescribeClientQuotasRequest => |_, _, error| failed!(DescribeClientQuotasResponse, error).with_entries(None);
    AlterClientQuotasRequest => |request, _, error| alter_quotas(request, error);

    ListConfigResourcesRequest => |_, _, error| ListConfigResourcesResponse::default().with_error_code(error.0);
    // Versions below 3 have no error code, so the client sees no directories.
    DescribeLogDirsRequest => |_, _, error| DescribeLogDirsResponse::default().with_error_code(error.0);
    AlterReplicaLogDirsRequest => |request, _, error| alter_log_dirs(request, error);
    ListPartitionReassignmentsRequest => |_, _, error| failed!(ListPartitionReassignmentsResponse, error);
    AlterPartitionReassignmentsRequest => |request, _, error| alter_reassignments(request, error);
    ElectLeadersRequest => |request, version, error| elect_leaders::reply(version, request, Err(api_error(error)));
    UpdateFeaturesRequest => |request, version, error| update_features::reply(version, request, Err(api_error(error)));
    UnregisterBrokerRequest => |_, _, error| unregister_broker::reply(&Err(api_error(error)));
    DescribeQuorumRequest => |_, version, error| {
        let response = DescribeQuorumResponse::default().with_error_code(error.0);
        response.with_error_message(message(error).filter(|_| version >= 2))
    };
    AddRaftVoterRequest => |_, _, error| add_raft_voter::reply(&Err(api_error(error)));
    RemoveRaftVoterRequest => |_, _, error| remove_raft_voter::reply(&Err(api_error(error)));
    DescribeBalanceRequest => |_, _, error| BalanceResponse(Err(api_error(error)));
    DescribeCompactionRequest => |_, _, error| DescribeCompactionResponse(Err(api_error(error)));
    AlterBalanceRequest => |_, _, error| BalanceResponse(Err(api_error(error)));
}

fn describe_credentials(
    request: &DescribeUserScramCredentialsRequest,
    error: ErrorCode,
) -> DescribeUserScramCredentialsResponse {
    let result = failed!(describe_user_scram_credentials_response::DescribeUserScramCredentialsResult, error);
    let results = request.users.iter().flatten().map(|user| result.clone().with_user(user.name.clone()));
    failed!(DescribeUserScramCredentialsResponse, error).with_results(results.collect())
}

fn alter_credentials(
    request: &AlterUserScramCredentialsRequest,
    error: ErrorCode,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|deletion| &deletion.name);
    let users: BTreeSet<_> =
        deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
    let result = failed!(alter_user_scram_credentials_response::AlterUserScramCredentialsResult, error);
    let results = users.into_iter().map(|user| result.clone().with_user(user.clone()));
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn alter_quotas(request: &AlterClientQuotasRequest, error: ErrorCode) -> AlterClientQuotasResponse {
    let result = failed!(alter_client_quotas_response::EntryData, error);
    let entries = request.entries.iter().map(|entry| {
        let entity = entry.entity.iter().map(|part| {
            alter_client_quotas_response::EntityData::default()
                .with_entity_type(part.entity_type.clone())
                .with_entity_name(part.entity_name.clone())
        });
        result.clone().with_entity(entity.collect())
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn alter_log_dirs(request: &AlterReplicaLogDirsRequest, error: ErrorCode) -> AlterReplicaLogDirsResponse {
    let result = AlterReplicaLogDirPartitionResult::default().with_error_code(error.0);
    let topics = request.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| {
        let results = topic.partitions.iter().map(|index| result.clone().with_partition_index(*index));
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(topic.name.clone())
            .with_partitions(results.collect())
    });
    AlterReplicaLogDirsResponse::default().with_results(topics.collect())
}

fn alter_reassignments(
    request: &AlterPartitionReassignmentsRequest,
    error: ErrorCode,
) -> AlterPartitionReassignmentsResponse {
    let result = failed!(ReassignablePartitionResponse, error);
    let topics = request.topics.iter().map(|topic| {
        let results = topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
        ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(results.collect())
    });
    failed!(AlterPartitionReassignmentsResponse, error).with_responses(topics.collect())
}
