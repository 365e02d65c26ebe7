//! Authorizes requests about topics and their partitions. A denied topic gets the same error whether or not it exists.

use super::rules::DELETE_BY_NAME;
use super::{Restrict, Restricted, Scope, message, remove_denied, split, whole};
use crate::api::init_producer_id;
use crate::api::wire::topic_name;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::*;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::security::acl::{CLUSTER_NAME, Operation, ResourceType};
use std::collections::HashSet;

impl Restrict for ListOffsetsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ListOffsetsResponse> {
        split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = ListOffsetsPartitionResponse::default().with_error_code(error.0);
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                ListOffsetsTopicResponse::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            },
            |topics| ListOffsetsResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut ListOffsetsResponse, denied: ListOffsetsResponse) {
        response.topics.extend(denied.topics);
    }
}

impl Restrict for OffsetForLeaderEpochRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetForLeaderEpochResponse> {
        split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.topic),
            |topic, error| {
                let result = EpochEndOffset::default().with_error_code(error.0);
                let results = topic.partitions.iter().map(|p| result.clone().with_partition(p.partition));
                OffsetForLeaderTopicResult::default()
                    .with_topic(topic.topic.clone())
                    .with_partitions(results.collect())
            },
            |topics| OffsetForLeaderEpochResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut OffsetForLeaderEpochResponse, denied: OffsetForLeaderEpochResponse) {
        response.topics.extend(denied.topics);
    }
}

impl Restrict for DeleteRecordsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteRecordsResponse> {
        split(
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
}

impl Restrict for DescribeProducersRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeProducersResponse> {
        split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = PartitionResponse::default().with_error_code(error.0);
                let results =
                    topic.partition_indexes.iter().map(|index| result.clone().with_partition_index(*index));
                TopicResponse::default().with_name(topic.name.clone()).with_partitions(results.collect())
            },
            |topics| DescribeProducersResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut DescribeProducersResponse, denied: DescribeProducersResponse) {
        response.topics.extend(denied.topics);
    }
}

impl Restrict for InitProducerIdRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<InitProducerIdResponse> {
        let result = match &self.transactional_id {
            Some(id) => scope.access.check(ResourceType::TransactionalId, id),
            None => scope.access.check_any(ResourceType::Topic),
        };
        whole(result, |error| init_producer_id::reply(Err(error)))
    }
}

impl Restrict for CreateTopicsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<CreateTopicsResponse> {
        split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = CreatableTopicResult::default().with_name(topic.name.clone());
                result.with_error_code(error.0).with_error_message(message(error))
            },
            |topics| CreateTopicsResponse::default().with_topics(once(topics, |topic| topic.name.clone())),
        )
    }

    fn merge(response: &mut CreateTopicsResponse, denied: CreateTopicsResponse) {
        response.topics.extend(denied.topics);
    }
}

impl Restrict for CreatePartitionsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<CreatePartitionsResponse> {
        split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
                result.with_error_code(error.0).with_error_message(message(error))
            },
            |topics| {
                CreatePartitionsResponse::default().with_results(once(topics, |topic| topic.name.clone()))
            },
        )
    }

    fn merge(response: &mut CreatePartitionsResponse, denied: CreatePartitionsResponse) {
        response.results.extend(denied.results);
    }
}

/// One result for a topic that the request repeats, as the handlers return.
fn once<E, K: Eq + std::hash::Hash>(mut results: Vec<E>, key: impl Fn(&E) -> K) -> Vec<E> {
    let mut seen = HashSet::new();
    results.retain(|result| seen.insert(key(result)));
    results
}

impl Restrict for DeleteTopicsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteTopicsResponse> {
        let refuse = |name, error: ErrorCode| {
            let result = DeletableTopicResult::default().with_name(name).with_error_code(error.0);
            result.with_error_message(message(error).filter(|_| scope.version >= 5))
        };
        // Only one of the two lists is used, depending on the version.
        let mut denied = remove_denied(
            &mut self.topic_names,
            |name| check_delete_by_name(scope, name),
            |name, error| refuse(Some(name.clone()), error),
        );
        denied.extend(remove_denied(
            &mut self.topics,
            |topic| check_delete(scope, topic),
            |topic, error| refuse(visible_name(scope, topic), error).with_topic_id(topic.topic_id),
        ));
        let denied = once(denied, |topic| (topic.name.clone(), topic.topic_id));
        let response = DeleteTopicsResponse::default().with_responses(denied);
        if self.topic_names.is_empty() && self.topics.is_empty() {
            return Restricted::Wholly(response);
        }
        Restricted::Partly(response)
    }

    fn merge(response: &mut DeleteTopicsResponse, denied: DeleteTopicsResponse) {
        response.responses.extend(denied.responses);
    }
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
