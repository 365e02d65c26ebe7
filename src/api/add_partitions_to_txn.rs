//! AddPartitionsToTxn (24): adds all of its partitions to a transaction, or none. Versions from 4 on are for Kafka's brokers.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::partitions::find;
use crate::transactions::error_code;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::metadata::{Image, Topic};
use ringlog_machine::coordinators::transaction::Request;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::Producer;
use std::collections::BTreeSet;
use std::sync::Arc;

const FENCED_SINCE: i16 = 2;

fn find_writable(topic: Option<&Arc<Topic>>, partition: i32) -> Result<PartitionKey, ErrorCode> {
    if topic.is_some_and(|topic| is_internal(&topic.name)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    find(topic, partition)
}

pub fn plan(request: &AddPartitionsToTxnRequest, image: &Image) -> Result<Request, ErrorCode> {
    let mut partitions = BTreeSet::new();
    for topic in &request.v3_and_below_topics {
        let known = image.topic_named(&topic.name);
        for &index in &topic.partitions {
            partitions.insert(find_writable(known, index).map_err(|_| ErrorCode::OPERATION_NOT_ATTEMPTED)?);
        }
    }
    Ok(Request::Add {
        id: request.v3_and_below_transactional_id.as_str().into(),
        producer: Producer {
            id: request.v3_and_below_producer_id.0,
            epoch: request.v3_and_below_producer_epoch,
        },
        partitions: partitions.into_iter().collect(),
    })
}

/// The response. `image` is that of the plan.
pub fn reply(
    version: i16,
    request: &AddPartitionsToTxnRequest,
    image: &Image,
    result: Result<Producer, ErrorCode>,
) -> AddPartitionsToTxnResponse {
    let error = error_code(result, version >= FENCED_SINCE);
    let topics = request.v3_and_below_topics.iter().map(|topic| {
        let known = image.topic_named(&topic.name);
        topic_result(topic, |index| find_writable(known, index).err().unwrap_or(error))
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

fn topic_result(
    topic: &AddPartitionsToTxnTopic,
    error: impl Fn(i32) -> ErrorCode,
) -> AddPartitionsToTxnTopicResult {
    let results = topic.partitions.iter().map(|&index| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(index)
            .with_partition_error_code(error(index).0)
    });
    AddPartitionsToTxnTopicResult::default()
        .with_name(topic.name.clone())
        .with_results_by_partition(results.collect())
}

impl Api for AddPartitionsToTxnRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Write on TransactionalId), permission!(Write on Topic)];
    const AUDIT: Audit<Self> = None;

    /// One denied topic fails the whole request.
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AddPartitionsToTxnResponse> {
        let id = scope.access.check_transactional_id(&self.v3_and_below_transactional_id);
        let topics = &self.v3_and_below_topics;
        let checks: Vec<_> =
            topics.iter().map(|topic| id.and_then(|()| scope.access.check_topic(&topic.name))).collect();
        access::whole(id.and(checks.iter().copied().collect()), |_| {
            let results = topics.iter().zip(&checks).map(|(topic, check)| {
                let error = check.err().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED);
                topic_result(topic, |_| error)
            });
            AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results.collect())
        })
    }

    fn set_throttle_ms(response: &mut AddPartitionsToTxnResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AddPartitionsToTxnResponse, visit: &mut dyn FnMut(ErrorCode)) {
        let results =
            response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
        results.for_each(|result| visit(ErrorCode(result.partition_error_code)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use crate::wire::topic_name;

    /// The error codes if the coordinator finds the producer fenced.
    fn errors(version: i16, name: &str, partitions: &[i32]) -> Vec<ErrorCode> {
        let image = Fixture::new().image;
        let topic =
            AddPartitionsToTxnTopic::default().with_name(topic_name(name)).with_partitions(partitions.into());
        let request = AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic]);
        let response =
            reply(version, &request, &image, plan(&request, &image).and(Err(ErrorCode::PRODUCER_FENCED)));
        let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
        results.iter().map(|result| ErrorCode(result.partition_error_code)).collect()
    }

    #[test]
    fn one_invalid_partition_fails_the_request() {
        assert_eq!(
            errors(3, "orders", &[0, 9]),
            [ErrorCode::OPERATION_NOT_ATTEMPTED, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]
        );
        assert_eq!(errors(3, "__consumer_offsets", &[0]), [ErrorCode::TOPIC_AUTHORIZATION_FAILED]);
    }

    #[test]
    fn old_versions_do_not_get_producer_fenced() {
        assert_eq!(errors(1, "orders", &[0]), [ErrorCode::INVALID_PRODUCER_EPOCH]);
        assert_eq!(errors(2, "orders", &[0]), [ErrorCode::PRODUCER_FENCED]);
    }
}
