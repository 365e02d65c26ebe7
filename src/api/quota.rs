//! What quotas need to know of a request: which quota delays it, and the partitions that it creates or deletes (KIP-599).

use crate::table::ApiId;
use crate::wire::text;
use crate::{Api, View};
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::cluster::security::quota::QuotaKey;
use std::collections::HashSet;
use uuid::Uuid;

const EXCEEDED: &str = "The controller_mutation_rate quota is exceeded. Retry after the throttle time.";

/// Whether this version of an API that changes partitions can return THROTTLING_QUOTA_EXCEEDED. `None` for other APIs.
pub fn can_refuse_mutations(api: ApiId, version: i16) -> Option<bool> {
    api.spec().refuses_mutations_since.map(|since| version >= since)
}

/// The quota, besides that of request time, for whose debt a request must wait because it cannot be refused.
pub fn delaying_quota(api: ApiId, version: i16) -> Option<QuotaKey> {
    match api {
        ApiId::Produce => Some(QuotaKey::ProducerByteRate),
        ApiId::Fetch | ApiId::ShareFetch | ApiId::Export | ApiId::SearchRecords => {
            Some(QuotaKey::ConsumerByteRate)
        }
        _ => (!can_refuse_mutations(api, version)?).then_some(QuotaKey::ControllerMutationRate),
    }
}

/// One topic of a request, and the number of partitions that the request would create or delete for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutation {
    /// `None` for an unknown topic id.
    pub name: Option<TopicName>,
    /// Nil unless the request names the topic by its id.
    pub id: Uuid,
    pub partitions: u64,
}

impl Mutation {
    pub(super) fn named(name: &TopicName, partitions: u64) -> Mutation {
        Mutation { name: Some(name.clone()), id: Uuid::nil(), partitions }
    }
}

/// The name and the error code of each topic in a response.
type TopicResults<'a> = Vec<(Option<&'a TopicName>, i16)>;

/// How `controller_mutation_rate` applies to an API that creates or deletes partitions.
pub struct MutationQuota<R: Api> {
    /// The first version that can return THROTTLING_QUOTA_EXCEEDED.
    pub refuses_since: i16,
    /// Returns one entry per topic of a request of this version, in order. Empty if the request changes nothing.
    pub mutations: fn(&R, i16, View<'_>, &BrokerConfig) -> Vec<Mutation>,
    /// Keeps only this many topics of a request.
    pub truncate: fn(&mut R, usize),
    pub results: fn(&R::Response) -> TopicResults<'_>,
    /// Adds a topic with an error code and message to a response.
    pub add_error: fn(&mut R::Response, &Mutation, i16, StrBytes),
}

impl<R: Api> MutationQuota<R> {
    /// Adds the topics after the first `admitted` to a response as refused. Returns the number of partitions to charge.
    pub(super) fn settle(&self, response: &mut R::Response, topics: &[Mutation], admitted: usize) -> u64 {
        let (admitted, refused) = topics.split_at(admitted);
        let partitions = applied_partitions(admitted, (self.results)(response));
        refuse(admitted, refused, &mut |topic| {
            (self.add_error)(response, topic, ErrorCode::THROTTLING_QUOTA_EXCEEDED.0, text(EXCEEDED));
        });
        partitions
    }
}

/// The partitions of the topics that were changed, or may still be.
fn applied_partitions(admitted: &[Mutation], results: TopicResults<'_>) -> u64 {
    let is_applied = |code| [ErrorCode::NONE, ErrorCode::REQUEST_TIMED_OUT].contains(&ErrorCode(code));
    let applied: HashSet<_> =
        results.into_iter().filter(|(_, code)| is_applied(*code)).map(|(name, _)| name).collect();
    admitted.iter().filter(|topic| applied.contains(&topic.name.as_ref())).map(|topic| topic.partitions).sum()
}

/// Calls `add_error` once for each refused topic that the response does not list yet.
fn refuse(admitted: &[Mutation], refused: &[Mutation], add_error: &mut dyn FnMut(&Mutation)) {
    let mut seen: HashSet<_> = admitted.iter().map(|topic| (&topic.name, topic.id)).collect();
    refused.iter().filter(|topic| seen.insert((&topic.name, topic.id))).for_each(add_error);
}

/// The partitions of a topic that is created without a request for it.
pub fn auto_created_partitions(topic: &NewTopic, config: &BrokerConfig) -> u64 {
    new_partitions(topic.partitions, topic.assignments.len(), config.num_partitions)
}

pub(super) fn new_partitions(count: i32, assignments: usize, default: i32) -> u64 {
    match (count, assignments) {
        (-1, 0) => u64::try_from(default).unwrap_or(0),
        (_, 0) => u64::try_from(count).unwrap_or(0),
        _ => assignments as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::topic_name;
    use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

    #[test]
    fn failed_topics_cost_nothing_and_refused_ones_are_listed_once() {
        let topics = [("made", 1), ("late", 2), ("invalid", 4), ("refused", 8), ("refused", 8), ("made", 1)]
            .map(|(name, partitions)| Mutation::named(&topic_name(name), partitions));
        let quota = CreateTopicsRequest::MUTATION_QUOTA.unwrap();
        let mut response = CreateTopicsResponse::default();
        let codes = [ErrorCode::NONE, ErrorCode::REQUEST_TIMED_OUT, ErrorCode::INVALID_PARTITIONS];
        for (topic, code) in topics.iter().zip(codes) {
            (quota.add_error)(&mut response, topic, code.0, text(""));
        }
        assert_eq!(quota.settle(&mut response, &topics, 3), 3);
        let refused = (topics[3].name.as_ref(), ErrorCode::THROTTLING_QUOTA_EXCEEDED.0);
        assert_eq!((quota.results)(&response)[3..], [refused]);
    }

    #[test]
    fn a_new_topic_has_its_count_its_assignments_or_the_default() {
        let partitions = |(count, assignments)| new_partitions(count, assignments, 7);
        assert_eq!([(3, 0), (-1, 2), (-1, 0), (-5, 0)].map(partitions), [3, 2, 7, 0]);
    }
}
