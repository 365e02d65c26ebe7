//! AlterPartitionReassignments (45): partitions move to other brokers, or get more or fewer replicas (KIP-455, KIP-860).

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{self, Audit, Listed};
use crate::definition::error_codes;
use crate::partitions::check_names;
use crate::wire::{outcome, topic_name};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, PartitionResult, Reassign};
use serde_json::{Value, json};

/// The command.
///
/// # Errors
/// It would be too large.
pub fn to_command(version: i16, request: &AlterPartitionReassignmentsRequest) -> Result<Command, ErrorCode> {
    check_names(request.topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())))?;
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| Reassign {
            topic: topic.name.to_string(),
            index: partition.partition_index,
            replicas: partition.replicas.as_ref().map(|ids| ids.iter().map(|id| id.0).collect()),
        })
    });
    Ok(Command::AlterPartitionReassignments {
        partitions: partitions.collect(),
        allow_factor_change: version == 0 || request.allow_replication_factor_change,
    })
}

/// The response.
#[must_use]
pub fn reply(results: Result<Vec<PartitionResult>, ErrorCode>) -> AlterPartitionReassignmentsResponse {
    let response = AlterPartitionReassignmentsResponse::default();
    let results = match results {
        Ok(results) => results,
        Err(code) => {
            let (code, message) = outcome::<()>(&Err(ApiError::bare(code)));
            return response.with_error_code(code).with_error_message(message);
        }
    };
    let mut topics: Vec<ReassignableTopicResponse> = Vec::new();
    for PartitionResult { topic, index, result } in &results {
        if topics.last().is_none_or(|last| last.name.as_str() != topic) {
            topics.push(ReassignableTopicResponse::default().with_name(topic_name(topic)));
        }
        let (code, message) = outcome(result);
        let partition = ReassignablePartitionResponse::default().with_partition_index(*index);
        let partition = partition.with_error_code(code).with_error_message(message);
        topics.last_mut().expect("just made").partitions.push(partition);
    }
    response.with_responses(topics)
}

impl Api for AlterPartitionReassignmentsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterPartitionReassignmentsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let result = ReassignablePartitionResponse::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error));
            let topics = self.topics.iter().map(|topic| {
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                ReassignableTopicResponse::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            });
            AlterPartitionReassignmentsResponse::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error))
                .with_responses(topics.collect())
        })
    }

    fn set_throttle_ms(response: &mut AlterPartitionReassignmentsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AlterPartitionReassignmentsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code responses [partitions [code]]);
    }
}

fn audit_items(request: &AlterPartitionReassignmentsRequest, visit: &mut dyn FnMut(Value)) {
    for topic in &request.topics {
        visit(json!({
            "topic": topic.name.as_str(),
            "assignments": topic.partitions.iter().map(|partition| {
                let replicas = partition.replicas.as_deref().map(audit::ids);
                json!({"partition": partition.partition_index, "replicas": replicas})
            }).listed(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::broker_ids;
    use kafka_protocol::messages::alter_partition_reassignments_request::{
        ReassignablePartition, ReassignableTopic,
    };

    #[test]
    fn there_and_back() {
        let partition = |index, replicas: Option<&[i32]>| {
            ReassignablePartition::default()
                .with_partition_index(index)
                .with_replicas(replicas.map(broker_ids))
        };
        let topic = ReassignableTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition(0, Some(&[2, 3])), partition(1, None)]);
        let request = AlterPartitionReassignmentsRequest::default()
            .with_allow_replication_factor_change(false)
            .with_topics(vec![topic]);
        let reassign = |index, replicas| Reassign { topic: "t".into(), index, replicas };
        let partitions = vec![reassign(0, Some(vec![2, 3])), reassign(1, None)];
        for (version, allow_factor_change) in [(0, true), (1, false)] {
            let command =
                Command::AlterPartitionReassignments { partitions: partitions.clone(), allow_factor_change };
            assert_eq!(to_command(version, &request), Ok(command));
        }
        let result = |index, result| PartitionResult { topic: "t".into(), index, result };
        let refused = ApiError::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, "why");
        let response = reply(Ok(vec![result(0, Ok(())), result(1, Err(refused))]));
        let found: Vec<_> = response.responses[0].partitions.iter().map(|p| p.error_code).collect();
        assert_eq!((response.responses.len(), found), (1, vec![0, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS.0]));
        assert_eq!(reply(Err(ErrorCode::REQUEST_TIMED_OUT)).error_code, 7);
    }

    #[test]
    fn a_long_name_with_very_many_partitions_is_refused() {
        let topic = ReassignableTopic::default()
            .with_name(topic_name(&"n".repeat(32_767)))
            .with_partitions(vec![ReassignablePartition::default(); 2_000]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        assert_eq!(to_command(1, &request), Err(ErrorCode::POLICY_VIOLATION));
    }
}
