//! CreatePartitions (37): topics get more partitions.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::quota::{Mutation, MutationQuota};
use crate::wire::{outcome, topic_name};
use crate::{Api, Outcomes, View};
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::{ApiError, Command, MorePartitions};
use serde_json::{Value, json};
use std::collections::HashSet;

/// The command.
#[must_use]
pub fn to_command(request: &CreatePartitionsRequest) -> Command {
    let topics = request.topics.iter().map(|topic| MorePartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|assignments| {
            assignments.iter().map(|a| a.broker_ids.iter().map(|id| id.0).collect()).collect()
        }),
    });
    Command::CreatePartitions { topics: topics.collect(), validate_only: request.validate_only }
}

/// The response. A name that the request repeats is answered once.
#[must_use]
pub fn reply(request: &CreatePartitionsRequest, results: Outcomes<String, ()>) -> CreatePartitionsResponse {
    let results = results.unwrap_or_else(|code| {
        request.topics.iter().map(|topic| (topic.name.to_string(), Err(ApiError::bare(code)))).collect()
    });
    let mut seen = HashSet::new();
    let once = results.iter().filter(|(name, _)| seen.insert(name.as_str())).map(|(name, result)| {
        let (code, message) = outcome(result);
        CreatePartitionsTopicResult::default()
            .with_name(topic_name(name))
            .with_error_code(code)
            .with_error_message(message)
    });
    CreatePartitionsResponse::default().with_results(once.collect())
}

impl Api for CreatePartitionsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Topic)];
    const AUDIT: Audit<Self> = Some(audit_items);
    const MUTATION_QUOTA: Option<MutationQuota<Self>> = Some(MutationQuota {
        refuses_since: 3,
        mutations,
        truncate: |request, topics| request.topics.truncate(topics),
        results: |response| {
            response.results.iter().map(|topic| (Some(&topic.name), topic.error_code)).collect()
        },
        add_error,
    });

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<CreatePartitionsResponse> {
        access::split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
                result.with_error_code(error.0).with_error_message(access::message(error))
            },
            |topics| {
                CreatePartitionsResponse::default()
                    .with_results(access::dedup(topics, |topic| topic.name.clone()))
            },
        )
    }

    fn merge(response: &mut CreatePartitionsResponse, denied: CreatePartitionsResponse) {
        response.results.extend(denied.results);
    }

    fn is_validate_only(&self) -> bool {
        self.validate_only
    }

    fn set_throttle_ms(response: &mut CreatePartitionsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &CreatePartitionsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: results [code]);
    }
}

fn audit_items(request: &CreatePartitionsRequest, visit: &mut dyn FnMut(Value)) {
    for topic in &request.topics {
        visit(json!({"topic": topic.name.as_str(), "partitions": topic.count}));
    }
}

fn mutations(request: &CreatePartitionsRequest, _: i16, view: View<'_>, _: &BrokerConfig) -> Vec<Mutation> {
    let topics = request.topics.iter().filter(|_| !request.validate_only).map(|topic| {
        let count = u64::try_from(topic.count).unwrap_or(0);
        let existing = view.image.topic_named(&topic.name).map(|topic| topic.partitions.len() as u64);
        Mutation::named(&topic.name, existing.map_or(0, |existing| count.saturating_sub(existing)))
    });
    topics.collect()
}

fn add_error(response: &mut CreatePartitionsResponse, topic: &Mutation, code: i16, message: StrBytes) {
    let result = CreatePartitionsTopicResult::default()
        .with_name(topic.name.clone().unwrap_or_default())
        .with_error_code(code)
        .with_error_message(Some(message));
    response.results.push(result);
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::BrokerId;
    use kafka_protocol::messages::create_partitions_request::{
        CreatePartitionsAssignment, CreatePartitionsTopic,
    };
    use ringlog_machine::base::error::ErrorCode;
    use ringlog_machine::cluster::metadata::ApiError;

    #[test]
    fn there_and_back() {
        let assignment =
            CreatePartitionsAssignment::default().with_broker_ids(vec![BrokerId(1), BrokerId(2)]);
        let topic = |name, assignments| {
            CreatePartitionsTopic::default()
                .with_name(topic_name(name))
                .with_count(4)
                .with_assignments(assignments)
        };
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic("a", Some(vec![assignment])), topic("b", None)]);
        let Command::CreatePartitions { topics, validate_only: false } = to_command(&request) else {
            panic!()
        };
        assert_eq!(topics[0].assignments, Some(vec![vec![1, 2]]));
        assert_eq!((topics[1].count, &topics[1].assignments), (4, &None));
        let error = ApiError::new(ErrorCode::INVALID_PARTITIONS, "why");
        let response = reply(&request, Ok(vec![("a".into(), Ok(())), ("b".into(), Err(error))]));
        assert_eq!((response.results[0].error_code, &response.results[0].error_message), (0, &None));
        assert_eq!(response.results[1].error_code, ErrorCode::INVALID_PARTITIONS.0);
        assert_eq!(response.results[1].error_message.as_deref(), Some("why"));
        assert_eq!(reply(&request, Err(ErrorCode::REQUEST_TIMED_OUT)).results[1].error_code, 7);
    }
}
