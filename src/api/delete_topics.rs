//! DeleteTopics (20): by name, from version 6 on also by id.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::quota::{Mutation, MutationQuota};
use crate::wire::{outcome, topic_name};
use crate::{Api, View};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::{ApiError, Command, DeletedTopic, TopicRef};
use ringlog_machine::cluster::security::acl::{CLUSTER_NAME, Operation, ResourceType};
use serde_json::{Value, json};

/// For a topic that the request names by its name. Delete implies it, unless an ACL denies Describe.
const DELETE_BY_NAME: Permission = permission!(Describe on Topic or Delete);

/// The topics to delete.
#[must_use]
pub fn topics(version: i16, request: &DeleteTopicsRequest) -> Vec<TopicRef> {
    if version < 6 {
        let by_name = |name: &kafka_protocol::messages::TopicName| Some(name.to_string());
        return request.topic_names.iter().map(|name| TopicRef { name: by_name(name), id: None }).collect();
    }
    let by_either = request.topics.iter().map(|topic| TopicRef {
        name: topic.name.as_ref().map(|name| name.to_string()),
        id: Some(topic.topic_id).filter(|id| !id.is_nil()),
    });
    by_either.collect()
}

/// The command.
#[must_use]
pub fn to_command(version: i16, request: &DeleteTopicsRequest) -> Command {
    Command::DeleteTopics { topics: topics(version, request) }
}

/// The response. A name that the request repeats is answered once.
#[must_use]
pub fn reply(
    version: i16,
    request: &DeleteTopicsRequest,
    deleted: Result<Vec<DeletedTopic>, ErrorCode>,
) -> DeleteTopicsResponse {
    let deleted = deleted.unwrap_or_else(|code| {
        let failed = |topic: TopicRef| DeletedTopic {
            name: topic.name,
            id: topic.id,
            result: Err(ApiError::bare(code)),
        };
        topics(version, request).into_iter().map(failed).collect()
    });
    let mut seen = std::collections::HashSet::new();
    let once =
        deleted.iter().filter(|topic| seen.insert((topic.name.clone(), topic.id, topic.result.is_ok())));
    let responses = once.map(|topic| {
        let (code, message) = outcome(&topic.result);
        // Versions below 6 have no null for the name; their topics always have one.
        let name = topic.name.as_deref().map(topic_name);
        DeletableTopicResult::default()
            .with_name(name)
            .with_topic_id(topic.id.filter(|_| version >= 6).unwrap_or_default())
            .with_error_code(code)
            .with_error_message(message.filter(|_| version >= 5))
    });
    DeleteTopicsResponse::default().with_responses(responses.collect())
}

impl Api for DeleteTopicsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Delete on Topic or Delete)];
    const AUDIT: Audit<Self> = Some(audit_items);
    const MUTATION_QUOTA: Option<MutationQuota<Self>> = Some(MutationQuota {
        refuses_since: 5,
        mutations,
        truncate: |request, topics| {
            request.topics.truncate(topics);
            request.topic_names.truncate(topics);
        },
        results: |response| {
            response.responses.iter().map(|topic| (topic.name.as_ref(), topic.error_code)).collect()
        },
        add_error,
    });

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteTopicsResponse> {
        let refuse = |name, error: ErrorCode| {
            let result = DeletableTopicResult::default().with_name(name).with_error_code(error.0);
            result.with_error_message(access::message(error).filter(|_| scope.version >= 5))
        };
        // Only one of the two lists is used, depending on the version.
        let mut denied = access::remove_denied(
            &mut self.topic_names,
            |name| check_delete_by_name(scope, name),
            |name, error| refuse(Some(name.clone()), error),
        );
        denied.extend(access::remove_denied(
            &mut self.topics,
            |topic| check_delete(scope, topic),
            |topic, error| refuse(visible_name(scope, topic), error).with_topic_id(topic.topic_id),
        ));
        let denied = access::dedup(denied, |topic| (topic.name.clone(), topic.topic_id));
        let response = DeleteTopicsResponse::default().with_responses(denied);
        if self.topic_names.is_empty() && self.topics.is_empty() {
            return Restricted::Wholly(response);
        }
        Restricted::Partly(response)
    }

    fn merge(response: &mut DeleteTopicsResponse, denied: DeleteTopicsResponse) {
        response.responses.extend(denied.responses);
    }

    fn set_throttle_ms(response: &mut DeleteTopicsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DeleteTopicsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: responses [code]);
    }
}

fn audit_items(request: &DeleteTopicsRequest, visit: &mut dyn FnMut(Value)) {
    for name in &request.topic_names {
        visit(json!({"topic": name.as_str()}));
    }
    for topic in &request.topics {
        visit(match &topic.name {
            Some(name) => json!({"topic": name.as_str()}),
            None => json!({"topic_id": topic.topic_id}),
        });
    }
}

fn mutations(request: &DeleteTopicsRequest, version: i16, view: View<'_>, _: &BrokerConfig) -> Vec<Mutation> {
    let topics = topics(version, request).into_iter().map(|named| {
        let id = named.id.or_else(|| view.image.topic_id(named.name.as_deref()?));
        let topic = id.and_then(|id| view.image.topic(id));
        Mutation {
            name: named.name.as_deref().or(topic.map(|topic| &*topic.name)).map(topic_name),
            id: named.id.unwrap_or_default(),
            partitions: topic.map_or(0, |topic| topic.partitions.len() as u64),
        }
    });
    topics.collect()
}

fn add_error(response: &mut DeleteTopicsResponse, topic: &Mutation, code: i16, message: StrBytes) {
    let result = DeletableTopicResult::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.id)
        .with_error_code(code)
        .with_error_message(Some(message));
    response.responses.push(result);
}

fn check_delete(scope: Scope<'_>, topic: &DeleteTopicState) -> Result<(), ErrorCode> {
    match (&topic.name, topic.topic_id.is_nil()) {
        (Some(name), true) => check_delete_by_name(scope, name),
        (None, false) => match scope.image.topic(topic.topic_id) {
            Some(topic) => scope.access.check_topic(&topic.name),
            None if scope.access.permits(Operation::Delete, ResourceType::Cluster, CLUSTER_NAME) => Ok(()),
            // The controller may know the id already, and would delete a topic whose name was never checked.
            None => Err(ErrorCode::UNKNOWN_TOPIC_ID),
        },
        _ => Err(ErrorCode::INVALID_REQUEST),
    }
}

/// A client that may describe a topic learns that it does not exist.
fn check_delete_by_name(scope: Scope<'_>, name: &str) -> Result<(), ErrorCode> {
    match scope.access.check_topic(name) {
        Ok(()) => scope.access.require(DELETE_BY_NAME, name),
        Err(_) if scope.image.topic_id(name).is_none() && may_describe(scope, name) => {
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        }
        denied => denied,
    }
}

fn visible_name(scope: Scope<'_>, topic: &DeleteTopicState) -> Option<TopicName> {
    let found = scope.image.topic(topic.topic_id).filter(|found| may_describe(scope, &found.name));
    topic.name.clone().or_else(|| found.map(|found| topic_name(&found.name)))
}

fn may_describe(scope: Scope<'_>, topic: &str) -> bool {
    scope.access.permits(Operation::Describe, ResourceType::Topic, topic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
    use ringlog_machine::cluster::metadata::ApiError;
    use uuid::Uuid;

    #[test]
    fn names_until_5_and_either_from_6() {
        let names = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("a")]);
        let by_name = TopicRef { name: Some("a".into()), id: None };
        assert_eq!(topics(5, &names), std::slice::from_ref(&by_name));
        let id = Uuid::from_u128(5);
        let either = DeleteTopicsRequest::default().with_topics(vec![
            DeleteTopicState::default().with_name(Some(topic_name("a"))),
            DeleteTopicState::default().with_name(None).with_topic_id(id),
        ]);
        assert_eq!(topics(6, &either), [by_name, TopicRef { name: None, id: Some(id) }]);
    }

    #[test]
    fn each_with_name_id_and_reason() {
        let request = DeleteTopicsRequest::default();
        let gone = DeletedTopic { name: Some("a".into()), id: Some(Uuid::from_u128(5)), result: Ok(()) };
        let error = ApiError::new(ErrorCode::UNKNOWN_TOPIC_ID, "no");
        let unknown = DeletedTopic { name: None, id: Some(Uuid::from_u128(6)), result: Err(error) };
        for version in 1..=6 {
            let results =
                if version >= 6 { vec![gone.clone(), unknown.clone()] } else { vec![gone.clone(); 2] };
            let response = reply(version, &request, Ok(results));
            assert_eq!(response.responses[0].topic_id.is_nil(), version < 6);
            if version >= 6 {
                let missing = &response.responses[1];
                assert_eq!((missing.error_code, &missing.name), (ErrorCode::UNKNOWN_TOPIC_ID.0, &None));
                assert!(missing.error_message.is_some());
            } else {
                assert_eq!(response.responses.len(), 1);
            }
        }
    }
}
