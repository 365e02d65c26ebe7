//! DeleteRecords (21): everything below an offset goes.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{Audit, Listed};
use crate::definition::error_codes;
use crate::partitions::{About, Plan, find};
use crate::wire::topic_name;
use crate::{Api, View};
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::config::CleanupPolicy;
use ringlog_machine::cluster::metadata::{Image, Topic};
use serde_json::{Value, json};

/// What to ask of each partition: the offset below which everything goes, -1 for the high watermark.
pub fn plan(
    request: &DeleteRecordsRequest,
    view: View<'_>,
    policy: impl Fn(&Topic) -> CleanupPolicy,
) -> Plan<i64> {
    let mut plan = Plan::default();
    for topic in &request.topics {
        let name = topic.name.as_str();
        plan.topic(name);
        let known = view.image.topic_named(name);
        let refused = known.and_then(|topic| refusal(view.image, topic, policy(topic)));
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let found = find(known, index).and_then(|key| refused.map_or(Ok(key), Err));
            let about = |key| About { key, leader_epoch: -1, question: partition.offset };
            plan.ask_or_refuse(index, found.map(about));
        }
    }
    plan
}

/// Why records of a topic are not deleted on request, if so.
fn refusal(image: &Image, topic: &Topic, policy: CleanupPolicy) -> Option<ErrorCode> {
    if is_internal(&topic.name) {
        return Some(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    // What is kept of a compacted topic is decided by keys, not by offsets.
    let is_compacted = policy.compact && !policy.delete;
    (is_compacted || image.is_protected(topic)).then_some(ErrorCode::POLICY_VIOLATION)
}

/// The response; `answers` are the new log start offsets in the order of the plan's questions.
#[must_use]
pub fn reply(plan: Plan<i64>, answers: Vec<Result<i64, ErrorCode>>) -> DeleteRecordsResponse {
    let partition = |(index, answer): (i32, Result<i64, ErrorCode>)| {
        DeleteRecordsPartitionResult::default()
            .with_partition_index(index)
            .with_low_watermark(answer.unwrap_or(-1))
            .with_error_code(answer.err().unwrap_or(ErrorCode::NONE).0)
    };
    let topics = plan.answered(answers).into_iter().map(|(name, partitions)| {
        DeleteRecordsTopicResult::default()
            .with_name(topic_name(&name))
            .with_partitions(partitions.into_iter().map(partition).collect())
    });
    DeleteRecordsResponse::default().with_topics(topics.collect())
}

impl Api for DeleteRecordsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Delete on Topic)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteRecordsResponse> {
        access::split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result =
                    DeleteRecordsPartitionResult::default().with_low_watermark(-1).with_error_code(error.0);
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                DeleteRecordsTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            },
            |topics| DeleteRecordsResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut DeleteRecordsResponse, denied: DeleteRecordsResponse) {
        response.topics.extend(denied.topics);
    }

    fn set_throttle_ms(response: &mut DeleteRecordsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DeleteRecordsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: topics [partitions [code]]);
    }
}

fn audit_items(request: &DeleteRecordsRequest, visit: &mut dyn FnMut(Value)) {
    for topic in &request.topics {
        visit(json!({
            "topic": topic.name.as_str(),
            "partitions": topic.partitions.iter().map(|partition| {
                json!({"partition": partition.partition_index, "offset": partition.offset})
            }).listed(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

    #[test]
    fn only_what_is_there_and_not_only_compacted_is_asked() {
        let fixture = Fixture::new();
        let topic = |name: &str| {
            DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(vec![
                DeleteRecordsPartition::default().with_partition_index(0).with_offset(7),
                DeleteRecordsPartition::default().with_partition_index(9).with_offset(-1),
            ])
        };
        let names = ["orders", "none", "compacted", "__consumer_offsets"];
        let request = DeleteRecordsRequest::default().with_topics(names.map(topic).to_vec());
        let mut plan = plan(&request, fixture.view(), |topic| fixture.cleanup_policy(topic));
        let questions = plan.take_questions();
        assert_eq!(questions.iter().map(|about| about.question).collect::<Vec<_>>(), [7]);
        let response = reply(plan, vec![Ok(7)]);
        let results: Vec<Vec<(i64, i16)>> = response
            .topics
            .iter()
            .map(|topic| topic.partitions.iter().map(|p| (p.low_watermark, p.error_code)).collect())
            .collect();
        let unknown = (-1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
        assert_eq!(
            results,
            [
                [(7, 0), unknown],
                [unknown, unknown],
                [(-1, ErrorCode::POLICY_VIOLATION.0), unknown],
                [(-1, ErrorCode::INVALID_TOPIC_EXCEPTION.0), unknown],
            ]
        );
    }
}
