//! The cluster itself: its quorum, which its leader answers for, its brokers, features and leaders.

use super::admin::{change_ms, propose, propose_for};
use super::{Call, HandlerError};
use crate::api::{
    add_raft_voter, alter_partition_reassignments, describe_quorum, elect_leaders,
    list_partition_reassignments, remove_raft_voter, unregister_broker, update_features,
};
use crate::clock::monotonic_ms;
use crate::machine::controller::{QuorumAsk, QuorumTold, VoterChange};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::{ApiError, Command, PartitionResult, Reply};
use crate::shard::PROPOSAL_MS;
use bytes::Bytes;
use kafka_protocol::messages::{AddRaftVoterRequest, UnregisterBrokerRequest};

/// How long the leader is asked for what has no time of its own, ms: half as long as Kafka's clients wait.
const DESCRIBE_MS: u64 = PROPOSAL_MS / 2;

pub(super) async fn describe_quorum(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let version = call.version();
    if let Err(refused) = describe_quorum::plan(version, &call.decode(body)?) {
        return call.encode(&refused);
    }
    let state = call.shard.ask_quorum(QuorumAsk::Describe, DESCRIBE_MS).await.map(|told| match told {
        QuorumTold::Described(state) => state,
        _ => unreachable!("a question is answered by how it stands"),
    });
    call.encode(&describe_quorum::reply(version, state))
}

/// Has the members changed.
async fn change(call: &Call, change: VoterChange, timeout_ms: u64) -> Result<(), ApiError> {
    let ask = QuorumAsk::Change { change, is_again: false };
    match call.shard.ask_quorum(ask, timeout_ms).await {
        Ok(QuorumTold::Changed(result)) => result,
        Ok(_) => unreachable!("a change is answered by what came of it"),
        Err(code) => Err(ApiError::new(code, "Request timed out waiting for a leader")),
    }
}

pub(super) async fn add_raft_voter(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let request: AddRaftVoterRequest = call.decode(body)?;
    let timeout_ms = u64::try_from(request.timeout_ms).unwrap_or(0);
    let result = match add_raft_voter::plan(&request, &call.shard.image()) {
        Ok(wish) => change(call, wish, timeout_ms).await,
        Err(error) => Err(error),
    };
    call.encode(&add_raft_voter::reply(&result))
}

pub(super) async fn remove_raft_voter(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let request = call.decode(body)?;
    let result = match remove_raft_voter::plan(&request, &call.shard.image()) {
        Ok(wish) => change(call, wish, DESCRIBE_MS).await,
        Err(error) => Err(error),
    };
    call.encode(&remove_raft_voter::reply(&result))
}

pub(super) async fn unregister_broker(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let request: UnregisterBrokerRequest = call.decode(body)?;
    let forgotten = match call.shard.propose_within(unregister_broker::plan(&request), DESCRIBE_MS).await {
        Ok(Reply::Unregistered(result)) => result,
        Ok(_) => unreachable!("a broker is unregistered, or not"),
        Err(code) => Err(ApiError::bare(code)),
    };
    let is_unknown = |result: &Result<(), ApiError>| matches!(result, Err(error) if error.code == ErrorCode::BROKER_ID_NOT_REGISTERED);
    if forgotten.is_err() && !is_unknown(&forgotten) {
        return call.encode(&unregister_broker::reply(&forgotten));
    }
    // Also one that is not registered may be a member: it never came to register, or an earlier request ended here.
    let left = change(call, VoterChange::Leave(request.broker_id.0), DESCRIBE_MS).await;
    call.encode(&unregister_broker::reply(if is_unknown(&left) { &forgotten } else { &left }))
}

pub(super) async fn update_features(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let (version, request) = (call.version(), call.decode(body)?);
    let command = update_features::plan(version, &request);
    let result = match propose(call, request.timeout_ms, command).await {
        Ok(Reply::FeaturesUpdated(result)) => result,
        Ok(_) => unreachable!("features are updated, or not"),
        Err(code) => Err(ApiError::bare(code)),
    };
    call.encode(&update_features::reply(version, &request, result))
}

pub(super) async fn alter_partition_reassignments(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let request = call.decode(body)?;
    let results = match alter_partition_reassignments::plan(call.version(), &request) {
        Ok(command) => propose(call, request.timeout_ms, command).await.map(|reply| match reply {
            Reply::Reassigned(results) => results,
            _ => unreachable!("a reassignment is answered by partitions"),
        }),
        Err(refused) => Err(refused),
    };
    call.encode(&alter_partition_reassignments::reply(results))
}

pub(super) fn list_partition_reassignments(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let (request, image) = (call.decode(body)?, call.shard.image());
    call.encode(&list_partition_reassignments::reply(&request, call.view(&image)))
}

pub(super) async fn elect_leaders(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    let (version, request) = (call.version(), call.decode(body)?);
    let planned = elect_leaders::plan(version, &request, &call.shard.image());
    let results = match planned {
        Ok(steps) => elect_in_steps(call, request.timeout_ms, steps).await.map_err(ApiError::bare),
        Err(error) => Err(error),
    };
    call.encode(&elect_leaders::reply(version, &request, results))
}

/// Has leaders elected, one step after the other. What was elected before one fails stays.
async fn elect_in_steps(
    call: &Call,
    timeout_ms: i32,
    steps: Vec<Command>,
) -> Result<Vec<PartitionResult>, ErrorCode> {
    let mut results = Vec::new();
    let deadline_ms = monotonic_ms() + change_ms(call, timeout_ms);
    for step in steps {
        let left_ms = deadline_ms.checked_sub(monotonic_ms()).ok_or(ErrorCode::REQUEST_TIMED_OUT)?;
        match propose_for(call, left_ms, step).await? {
            Reply::Elected(elected) => results.extend(elected),
            _ => unreachable!("an election is answered by partitions"),
        }
    }
    Ok(results)
}
