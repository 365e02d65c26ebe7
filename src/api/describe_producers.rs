//! DescribeProducers (61): the producers that partitions know, and their open transactions (KIP-664).

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::partitions::{About, Plan, find_here};
use crate::wire::topic_name;
use crate::{Api, View};
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::producer::{ActiveProducer, Producers};
use ringlog_storage::transactions::Transactions;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Which partitions to ask: each once, for an answer may be far longer than the name that asks for it. As in Kafka every
/// replica says what it knows.
#[must_use]
pub fn plan(request: &DescribeProducersRequest, view: View<'_>) -> Plan<()> {
    let mut plan = Plan::default();
    let mut named: HashMap<&str, HashSet<i32>> = HashMap::new();
    for topic in &request.topics {
        let name = topic.name.as_str();
        plan.topic(name);
        let (known, seen) = (view.image.topic_named(name), named.entry(name).or_default());
        for &index in topic.partition_indexes.iter().filter(|index| seen.insert(**index)) {
            let found = find_here(view, known, index);
            plan.ask_or_refuse(index, found.map(|key| About { key, leader_epoch: -1, question: () }));
        }
    }
    plan
}

/// A partition's producers. One that commits offsets has a transaction but no sequence numbers.
pub fn states(producers: &Producers, transactions: &Transactions) -> Vec<ProducerState> {
    let describe =
        |it: ActiveProducer| state(&it).with_coordinator_epoch(producers.coordinator_epoch(it.producer_id));
    let mut states: BTreeMap<i64, _> = producers.active().map(|it| (it.producer_id, describe(it))).collect();
    for open in transactions.open() {
        let (producer_id, epoch) = (open.producer.id, open.producer.epoch);
        let unsequenced =
            ActiveProducer { producer_id, epoch, last_sequence: -1, last_timestamp: open.timestamp_ms };
        let found = states.entry(producer_id).or_insert_with(|| state(&unsequenced));
        found.producer_epoch = found.producer_epoch.max(epoch.into());
        found.current_txn_start_offset = open.first_offset;
    }
    states.into_values().collect()
}

/// The response. `answers` are in the order of the plan's questions.
pub fn respond(
    plan: Plan<()>,
    answers: Vec<Result<Vec<ProducerState>, ErrorCode>>,
) -> DescribeProducersResponse {
    let partition = |(index, answer): (i32, Result<Vec<ProducerState>, ErrorCode>)| {
        let response = PartitionResponse::default().with_partition_index(index);
        match answer {
            Ok(producers) => response.with_active_producers(producers),
            Err(error) => response.with_error_code(error.0),
        }
    };
    let topics = plan.answered(answers).into_iter().map(|(name, partitions)| {
        TopicResponse::default()
            .with_name(topic_name(&name))
            .with_partitions(partitions.into_iter().map(partition).collect())
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

pub(super) fn state(producer: &ActiveProducer) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(-1)
        .with_current_txn_start_offset(-1)
}

impl Api for DescribeProducersRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeProducersResponse> {
        access::split(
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

    fn set_throttle_ms(response: &mut DescribeProducersResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeProducersResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: topics [partitions [code]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use kafka_protocol::messages::describe_producers_request::TopicRequest;

    #[test]
    fn producers_of_known_partitions() {
        let fixture = Fixture::new();
        let request = DescribeProducersRequest::default().with_topics(vec![
            TopicRequest::default().with_name(topic_name("orders")).with_partition_indexes(vec![0, 8]),
        ]);
        let mut plan = plan(&request, fixture.view());
        assert_eq!(plan.take_questions().len(), 1);
        let producer = ActiveProducer { producer_id: 4, epoch: 1, last_sequence: 9, last_timestamp: 77 };
        let response = respond(plan, vec![Ok(vec![state(&producer)])]);
        let partitions = &response.topics[0].partitions;
        let state = &partitions[0].active_producers[0];
        assert_eq!((state.producer_id.0, state.producer_epoch, state.last_sequence), (4, 1, 9));
        assert_eq!((state.coordinator_epoch, state.current_txn_start_offset), (-1, -1));
        assert_eq!(partitions[1].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    }

    #[test]
    fn what_only_other_brokers_have_is_refused() {
        let name = topic_name("spread");
        let topic = TopicRequest::default().with_name(name).with_partition_indexes(vec![0, 1]);
        let request = DescribeProducersRequest::default().with_topics(vec![topic]);
        let mut plan = plan(&request, Fixture::of_three().view());
        assert_eq!(plan.take_questions().len(), 1);
        let response = respond(plan, vec![Ok(Vec::new())]);
        let codes: Vec<i16> = response.topics[0].partitions.iter().map(|p| p.error_code).collect();
        assert_eq!(codes, [0, ErrorCode::NOT_LEADER_OR_FOLLOWER.0]);
    }

    #[test]
    fn a_partition_that_is_named_again_is_answered_once() {
        let topic = |name: &str| {
            TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(vec![0, 8, 0, 8, 0])
        };
        let request = DescribeProducersRequest::default().with_topics(vec![
            topic("orders"),
            topic("compacted"),
            topic("orders"),
        ]);
        let mut plan = plan(&request, Fixture::new().view());
        assert_eq!(plan.take_questions().len(), 2);
        let response = respond(plan, vec![Ok(Vec::new()), Ok(Vec::new())]);
        assert_eq!(response.topics.iter().map(|topic| topic.partitions.len()).collect::<Vec<_>>(), [2, 2, 0]);
    }
}
