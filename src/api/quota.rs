//! What quotas need to know of requests and responses: the partitions that a request creates or deletes (KIP-599), and
//! where a response has its throttle time (KIP-219).

use crate::api::balance::{AlterBalanceRequest, BalanceResponse, DescribeBalanceRequest};
use crate::api::describe_compaction::{DescribeCompactionRequest, DescribeCompactionResponse};
use crate::api::table::{ApiId, ApiRequest};
use crate::api::wire::{text, topic_name};
use crate::api::{View, delete_topics};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::metadata::NewTopic;
use ringlog_machine::security::quota::QuotaKey;
use std::collections::HashSet;
use uuid::Uuid;

const EXCEEDED: &str = "The controller_mutation_rate quota is exceeded. Retry after the throttle time.";

/// Whether this version of an API that changes partitions can return THROTTLING_QUOTA_EXCEEDED. `None` for other APIs.
pub(crate) fn can_refuse_mutations(api: ApiId, version: i16) -> Option<bool> {
    match api {
        ApiId::CreateTopics => Some(version >= 6),
        ApiId::CreatePartitions => Some(version >= 3),
        ApiId::DeleteTopics => Some(version >= 5),
        _ => None,
    }
}

/// The quota, besides that of request time, for whose debt a request must wait because it cannot be refused.
pub(crate) fn delaying_quota(api: ApiId, version: i16) -> Option<QuotaKey> {
    match api {
        ApiId::Produce => Some(QuotaKey::ProducerByteRate),
        ApiId::Fetch => Some(QuotaKey::ConsumerByteRate),
        _ => (!can_refuse_mutations(api, version)?).then_some(QuotaKey::ControllerMutationRate),
    }
}

/// One topic of a request, and the number of partitions that the request would create or delete for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mutation {
    /// `None` for an unknown topic id.
    pub name: Option<TopicName>,
    /// Nil unless the request names the topic by its id.
    pub id: Uuid,
    pub partitions: u64,
}

impl Mutation {
    fn named(name: &TopicName, partitions: u64) -> Mutation {
        Mutation { name: Some(name.clone()), id: Uuid::nil(), partitions }
    }
}

/// A request as `controller_mutation_rate` sees it. The defaults are for APIs that change no partitions.
pub(crate) trait Metered: ApiRequest {
    /// One entry per topic, in the order of the request. Empty if the request changes nothing.
    fn mutations(&self, _version: i16, _view: View<'_>) -> Vec<Mutation> {
        Vec::new()
    }

    /// Keeps only the first `_topics`.
    fn truncate(&mut self, _topics: usize) {}

    /// The name and the error code of each topic in a response.
    fn results(_response: &Self::Response) -> Vec<(Option<&TopicName>, i16)> {
        Vec::new()
    }

    /// Adds a topic with an error to a response.
    fn add_error(_response: &mut Self::Response, _topic: &Mutation, _code: i16, _message: StrBytes) {}
}

/// Adds the topics after the first `admitted` to a response as refused. Returns the number of partitions to charge: those
/// of the topics that were changed, or may still be.
pub(crate) fn settle<R: Metered>(response: &mut R::Response, topics: &[Mutation], admitted: usize) -> u64 {
    let (admitted, refused) = topics.split_at(admitted);
    let is_applied = |code| [ErrorCode::NONE, ErrorCode::REQUEST_TIMED_OUT].contains(&ErrorCode(code));
    let applied: HashSet<_> = R::results(response)
        .into_iter()
        .filter(|(_, code)| is_applied(*code))
        .map(|(name, _)| name)
        .collect();
    let charged = admitted.iter().filter(|topic| applied.contains(&topic.name.as_ref()));
    let partitions = charged.map(|topic| topic.partitions).sum();
    let mut seen: HashSet<_> = admitted.iter().map(|topic| (&topic.name, topic.id)).collect();
    for topic in refused.iter().filter(|topic| seen.insert((&topic.name, topic.id))) {
        R::add_error(response, topic, ErrorCode::THROTTLING_QUOTA_EXCEEDED.0, text(EXCEEDED));
    }
    partitions
}

/// The partitions of a topic that is created without a request for it.
pub(crate) fn auto_created_partitions(topic: &NewTopic, view: View<'_>) -> u64 {
    new_partitions(topic.partitions, topic.assignments.len(), || view.config().num_partitions)
}

fn new_partitions(count: i32, assignments: usize, default: impl FnOnce() -> i32) -> u64 {
    match (count, assignments) {
        (-1, 0) => u64::try_from(default()).unwrap_or(0),
        (_, 0) => u64::try_from(count).unwrap_or(0),
        _ => assignments as u64,
    }
}

impl Metered for CreateTopicsRequest {
    fn mutations(&self, _: i16, view: View<'_>) -> Vec<Mutation> {
        let default = view.config().num_partitions;
        let topics = self.topics.iter().filter(|_| !self.validate_only).map(|topic| {
            let partitions = match view.image.topic_id(&topic.name) {
                Some(_) => 0,
                None => new_partitions(topic.num_partitions, topic.assignments.len(), || default),
            };
            Mutation::named(&topic.name, partitions)
        });
        topics.collect()
    }

    fn truncate(&mut self, topics: usize) {
        self.topics.truncate(topics);
    }

    fn results(response: &CreateTopicsResponse) -> Vec<(Option<&TopicName>, i16)> {
        response.topics.iter().map(|topic| (Some(&topic.name), topic.error_code)).collect()
    }

    fn add_error(response: &mut CreateTopicsResponse, topic: &Mutation, code: i16, message: StrBytes) {
        let result = create_topics_response::CreatableTopicResult::default()
            .with_name(topic.name.clone().unwrap_or_default())
            .with_error_code(code)
            .with_error_message(Some(message))
            .with_configs(None);
        response.topics.push(result);
    }
}

impl Metered for CreatePartitionsRequest {
    fn mutations(&self, _: i16, view: View<'_>) -> Vec<Mutation> {
        let topics = self.topics.iter().filter(|_| !self.validate_only).map(|topic| {
            let count = u64::try_from(topic.count).unwrap_or(0);
            let existing = view.image.topic_named(&topic.name).map(|topic| topic.partitions.len() as u64);
            Mutation::named(&topic.name, existing.map_or(0, |existing| count.saturating_sub(existing)))
        });
        topics.collect()
    }

    fn truncate(&mut self, topics: usize) {
        self.topics.truncate(topics);
    }

    fn results(response: &CreatePartitionsResponse) -> Vec<(Option<&TopicName>, i16)> {
        response.results.iter().map(|topic| (Some(&topic.name), topic.error_code)).collect()
    }

    fn add_error(response: &mut CreatePartitionsResponse, topic: &Mutation, code: i16, message: StrBytes) {
        let result = create_partitions_response::CreatePartitionsTopicResult::default()
            .with_name(topic.name.clone().unwrap_or_default())
            .with_error_code(code)
            .with_error_message(Some(message));
        response.results.push(result);
    }
}

impl Metered for DeleteTopicsRequest {
    fn mutations(&self, version: i16, view: View<'_>) -> Vec<Mutation> {
        let topics = delete_topics::topics(version, self).into_iter().map(|named| {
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

    fn truncate(&mut self, topics: usize) {
        self.topics.truncate(topics);
        self.topic_names.truncate(topics);
    }

    fn results(response: &DeleteTopicsResponse) -> Vec<(Option<&TopicName>, i16)> {
        response.responses.iter().map(|topic| (topic.name.as_ref(), topic.error_code)).collect()
    }

    fn add_error(response: &mut DeleteTopicsResponse, topic: &Mutation, code: i16, message: StrBytes) {
        let result = delete_topics_response::DeletableTopicResult::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.id)
            .with_error_code(code)
            .with_error_message(Some(message));
        response.responses.push(result);
    }
}

macro_rules! without_mutations {
    ($($request:ident)*) => {$(impl Metered for $request {})*};
}

without_mutations! {
    AddOffsetsToTxnRequest AddPartitionsToTxnRequest AddRaftVoterRequest AlterBalanceRequest
    AlterClientQuotasRequest AlterConfigsRequest AlterPartitionReassignmentsRequest AlterReplicaLogDirsRequest
    AlterUserScramCredentialsRequest ApiVersionsRequest CreateAclsRequest DeleteAclsRequest
    DeleteGroupsRequest DeleteRecordsRequest DescribeAclsRequest DescribeBalanceRequest
    DescribeClientQuotasRequest DescribeClusterRequest DescribeCompactionRequest DescribeConfigsRequest
    DescribeGroupsRequest DescribeLogDirsRequest DescribeProducersRequest DescribeQuorumRequest
    DescribeTopicPartitionsRequest DescribeTransactionsRequest DescribeUserScramCredentialsRequest
    ElectLeadersRequest EndTxnRequest FindCoordinatorRequest HeartbeatRequest IncrementalAlterConfigsRequest
    InitProducerIdRequest JoinGroupRequest LeaveGroupRequest ListConfigResourcesRequest ListGroupsRequest
    ListOffsetsRequest ListPartitionReassignmentsRequest ListTransactionsRequest MetadataRequest
    OffsetCommitRequest OffsetDeleteRequest OffsetFetchRequest OffsetForLeaderEpochRequest
    RemoveRaftVoterRequest SyncGroupRequest TxnOffsetCommitRequest UnregisterBrokerRequest
    UpdateFeaturesRequest WriteTxnMarkersRequest
}

/// A response that may have a throttle time. The encoder omits the field in versions that lack it.
pub(crate) trait Throttled {
    fn set_throttle_ms(&mut self, _ms: i32) {}
}

impl Throttled for BalanceResponse {}
impl Throttled for DescribeCompactionResponse {}
impl Throttled for DescribeQuorumResponse {}
impl Throttled for WriteTxnMarkersResponse {}

macro_rules! throttled {
    ($($response:ident)*) => {$(
        impl Throttled for $response {
            fn set_throttle_ms(&mut self, ms: i32) {
                self.throttle_time_ms = ms;
            }
        }
    )*};
}

throttled! {
    AddOffsetsToTxnResponse AddPartitionsToTxnResponse AddRaftVoterResponse AlterClientQuotasResponse
    AlterConfigsResponse AlterPartitionReassignmentsResponse AlterReplicaLogDirsResponse
    AlterUserScramCredentialsResponse ApiVersionsResponse CreateAclsResponse CreatePartitionsResponse
    CreateTopicsResponse DeleteAclsResponse DeleteGroupsResponse DeleteRecordsResponse DeleteTopicsResponse
    DescribeAclsResponse DescribeClientQuotasResponse DescribeClusterResponse DescribeConfigsResponse
    DescribeGroupsResponse DescribeLogDirsResponse DescribeProducersResponse DescribeTopicPartitionsResponse
    DescribeTransactionsResponse DescribeUserScramCredentialsResponse ElectLeadersResponse EndTxnResponse
    FindCoordinatorResponse HeartbeatResponse IncrementalAlterConfigsResponse InitProducerIdResponse
    JoinGroupResponse LeaveGroupResponse ListConfigResourcesResponse ListGroupsResponse ListOffsetsResponse
    ListPartitionReassignmentsResponse ListTransactionsResponse MetadataResponse OffsetCommitResponse
    OffsetDeleteResponse OffsetFetchResponse OffsetForLeaderEpochResponse RemoveRaftVoterResponse
    SyncGroupResponse TxnOffsetCommitResponse UnregisterBrokerResponse UpdateFeaturesResponse
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_topics_cost_nothing_and_refused_ones_are_listed_once() {
        let topics = [("made", 1), ("late", 2), ("invalid", 4), ("refused", 8), ("refused", 8), ("made", 1)]
            .map(|(name, partitions)| Mutation::named(&topic_name(name), partitions));
        let mut response = CreateTopicsResponse::default();
        let codes = [ErrorCode::NONE, ErrorCode::REQUEST_TIMED_OUT, ErrorCode::INVALID_PARTITIONS];
        for (topic, code) in topics.iter().zip(codes) {
            CreateTopicsRequest::add_error(&mut response, topic, code.0, text(""));
        }
        assert_eq!(settle::<CreateTopicsRequest>(&mut response, &topics, 3), 3);
        let refused = (topics[3].name.as_ref(), ErrorCode::THROTTLING_QUOTA_EXCEEDED.0);
        assert_eq!(CreateTopicsRequest::results(&response)[3..], [refused]);
    }

    #[test]
    fn a_new_topic_has_its_count_its_assignments_or_the_default() {
        let partitions = |(count, assignments)| new_partitions(count, assignments, || 7);
        assert_eq!([(3, 0), (-1, 2), (-1, 0), (-5, 0)].map(partitions), [3, 2, 7, 0]);
    }
}
