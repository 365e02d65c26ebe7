//! The cluster: its metadata quorum, brokers, features, reassignments and leader elections.

use super::admin::{change_ms, submit, submit_for};
use super::{Call, MISMATCH};
use crate::clock::monotonic_ms;
use crate::shard::{access, controller};
use kafka_protocol::messages::*;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, UnregisterControllerRequest, UnregisterControllerResponse,
};
use ringlog_api::access::Authorized;
use ringlog_api::balance::{AlterBalanceRequest, BalanceResponse, DescribeBalanceRequest};
use ringlog_api::{
    add_raft_voter, alter_partition_reassignments, describe_quorum, elect_leaders,
    list_partition_reassignments, remove_raft_voter, unregister_broker, unregister_controller,
    update_features,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, PartitionResult, Reply, leaderless};
use ringlog_machine::cluster::security::acl::{Operation, ResourceType};
use ringlog_machine::control_plane::control::{QuorumRequest, QuorumResponse, VoterChange};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;

/// The timeout of a request to the quorum's leader that carries none, in ms: half as long as Kafka's clients wait.
const QUORUM_MS: u64 = PROPOSAL_TIMEOUT_MS / 2;
const LOG_ENDS_POLL_MS: u64 = 100;

pub(super) async fn describe_quorum(
    call: &Call,
    request: Authorized<DescribeQuorumRequest>,
) -> DescribeQuorumResponse {
    let version = call.version;
    if let Err(refused) = describe_quorum::plan(version, &request) {
        return refused;
    }
    let state = call.shard.ask_quorum(QuorumRequest::Describe, QUORUM_MS).await.map(|told| match told {
        QuorumResponse::Described(state) => state,
        _ => unreachable!("{MISMATCH}"),
    });
    let image = call.shard.image();
    let response = describe_quorum::with_versions(describe_quorum::reply(version, state), &image);
    let access = access::of(call, &image);
    describe_quorum::with_health(response, &image, |topic| {
        access.permits(Operation::Describe, ResourceType::Topic, topic)
    })
}

/// Changes the quorum's members.
async fn change(call: &Call, change: VoterChange, timeout_ms: u64) -> Result<(), ApiError> {
    let ask = QuorumRequest::Change { change, is_again: false };
    match call.shard.ask_quorum(ask, timeout_ms).await {
        Ok(QuorumResponse::Changed(result)) => result,
        Ok(_) => unreachable!("{MISMATCH}"),
        Err(code) => Err(ApiError::new(code, "Request timed out waiting for a leader")),
    }
}

pub(super) async fn add_raft_voter(
    call: &Call,
    request: Authorized<AddRaftVoterRequest>,
) -> AddRaftVoterResponse {
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let result = match add_raft_voter::plan(&request, &call.shard.image()) {
        Ok(voters) => change(call, voters, timeout_ms).await,
        Err(error) => Err(error),
    };
    add_raft_voter::reply(&result)
}

pub(super) async fn remove_raft_voter(
    call: &Call,
    request: Authorized<RemoveRaftVoterRequest>,
) -> RemoveRaftVoterResponse {
    let result = match remove_raft_voter::plan(&request, &call.shard.image()) {
        Ok(voters) => change(call, voters, QUORUM_MS).await,
        Err(error) => Err(error),
    };
    remove_raft_voter::reply(&result)
}

pub(super) async fn unregister_broker(
    call: &Call,
    request: Authorized<UnregisterBrokerRequest>,
) -> UnregisterBrokerResponse {
    let command = unregister_broker::to_command(&request);
    let unregistered = match controller::submit(&call.shard, command, QUORUM_MS).await {
        Ok(Reply::Unregistered(result)) => result,
        Ok(_) => unreachable!("{MISMATCH}"),
        Err(code) => Err(ApiError::bare(code)),
    };
    let is_unknown = |result: &Result<(), ApiError>| matches!(result, Err(error) if error.code == ErrorCode::BROKER_ID_NOT_REGISTERED);
    if unregistered.is_err() && !is_unknown(&unregistered) {
        return unregister_broker::reply(&unregistered);
    }
    // An unregistered broker may still be a member: it never registered, or an earlier request stopped at this point.
    let left = change(call, VoterChange::Leave(request.broker_id.0), QUORUM_MS).await;
    unregister_broker::reply(if is_unknown(&left) { &unregistered } else { &left })
}

pub(super) async fn unregister_controller(
    call: &Call,
    request: Authorized<UnregisterControllerRequest>,
) -> UnregisterControllerResponse {
    let result = match call.shard.ask_quorum(QuorumRequest::Describe, QUORUM_MS).await {
        Ok(QuorumResponse::Described(quorum)) => unregister_controller::check(request.controller_id, &quorum),
        Ok(_) => unreachable!("{MISMATCH}"),
        Err(code) => Err(ApiError::bare(code)),
    };
    unregister_controller::reply(&result)
}

pub(super) async fn update_features(
    call: &Call,
    request: Authorized<UpdateFeaturesRequest>,
) -> UpdateFeaturesResponse {
    let version = call.version;
    let command = update_features::to_command(version, &request);
    let result = match submit(call, request.timeout_ms, command).await {
        Ok(Reply::FeaturesUpdated(result)) => result,
        Ok(_) => unreachable!("{MISMATCH}"),
        Err(code) => Err(ApiError::bare(code)),
    };
    update_features::reply(version, &request, result)
}

pub(super) async fn alter_partition_reassignments(
    call: &Call,
    request: Authorized<AlterPartitionReassignmentsRequest>,
) -> AlterPartitionReassignmentsResponse {
    let results = match alter_partition_reassignments::to_command(call.version, &request) {
        Ok(command) => submit(call, request.timeout_ms, command).await.map(|reply| match reply {
            Reply::Reassigned(results) => results,
            _ => unreachable!("{MISMATCH}"),
        }),
        Err(refused) => Err(refused),
    };
    alter_partition_reassignments::reply(results)
}

pub(super) async fn list_partition_reassignments(
    call: &Call,
    request: Authorized<ListPartitionReassignmentsRequest>,
) -> ListPartitionReassignmentsResponse {
    let image = call.shard.image();
    list_partition_reassignments::reply(&request, call.view(&image))
}

pub(super) async fn describe_balance(
    call: &Call,
    request: Authorized<DescribeBalanceRequest>,
) -> BalanceResponse {
    BalanceResponse(controller::query_balance(&call.shard, request.plan()).await)
}

pub(super) async fn alter_balance(call: &Call, request: Authorized<AlterBalanceRequest>) -> BalanceResponse {
    let AlterBalanceRequest(change) = &*request;
    BalanceResponse(controller::alter_balance(&call.shard, change.clone()).await)
}

pub(super) async fn elect_leaders(
    call: &Call,
    request: Authorized<ElectLeadersRequest>,
) -> ElectLeadersResponse {
    let version = call.version;
    let planned = elect_leaders::to_commands(version, &request, &call.shard.image());
    let is_unclean = matches!(planned.as_deref(), Ok([Command::ElectLeaders { unclean: true, .. }, ..]));
    if is_unclean {
        await_log_ends(call).await;
    }
    let before = call.shard.image();
    let results = match planned {
        Ok(steps) => elect_in_steps(call, request.timeout_ms, steps).await.map_err(ApiError::bare),
        Err(error) => Err(error),
    };
    let mut response = elect_leaders::reply(version, &request, results);
    if is_unclean {
        elect_leaders::describe_losses(&mut response, &before, &call.shard.image());
    }
    response
}

/// Waits until the running replicas of partitions without a leader have reported their ends, for one session at most.
async fn await_log_ends(call: &Call) {
    let deadline_ms = monotonic_ms() + call.shard.shared.settings.quorum.broker_session_ms;
    while leaderless::awaits_ends(&call.shard.image()) && monotonic_ms() < deadline_ms {
        call.shard.timers.sleep(LOG_ENDS_POLL_MS).await;
    }
}

/// Elects leaders, one command after the other. If a command fails, the earlier elections stand.
async fn elect_in_steps(
    call: &Call,
    timeout_ms: i32,
    steps: Vec<Command>,
) -> Result<Vec<PartitionResult>, ErrorCode> {
    let mut results = Vec::new();
    let deadline_ms = monotonic_ms() + change_ms(call, timeout_ms);
    for step in steps {
        let left_ms = deadline_ms.checked_sub(monotonic_ms()).ok_or(ErrorCode::REQUEST_TIMED_OUT)?;
        match submit_for(call, left_ms, step).await? {
            Reply::Elected(elected) => results.extend(elected),
            _ => unreachable!("{MISMATCH}"),
        }
    }
    Ok(results)
}
