//! ListOffsets (2): the first, last or timestamped offset of partitions.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::partitions::{About, Plan, find};
use crate::wire::topic_name;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use std::collections::{HashMap, HashSet};

/// What a partition answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// The offset; -1 if no record fits.
    pub offset: i64,
    /// The record's timestamp, ms since 1970; -1 for none.
    pub timestamp: i64,
    /// The record's leader epoch; -1 if unknown.
    pub leader_epoch: i32,
}

/// What to ask of each partition: a timestamp in ms since 1970, or one of Kafka's special values. The replica id is
/// not looked at: whoever asks learns what a consumer may see.
#[must_use]
pub fn plan(version: i16, request: &ListOffsetsRequest, image: &Image) -> Plan<i64> {
    // By topic: which partitions are named, and which of them again.
    let mut named: HashMap<&str, (HashSet<i32>, HashSet<i32>)> = HashMap::new();
    for topic in &request.topics {
        let (once, twice) = named.entry(topic.name.as_str()).or_default();
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        twice.extend(indexes.filter(|index| !once.insert(*index)));
    }
    let mut plan = Plan::default();
    for topic in &request.topics {
        let name = topic.name.as_str();
        plan.topic(name);
        let (known, (_, twice)) = (image.topic_named(name), &named[name]);
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let found = find(known, index).and_then(|key| {
                if twice.contains(&index) {
                    Err(ErrorCode::INVALID_REQUEST)
                } else if partition.timestamp < 0 && !knows(version, partition.timestamp) {
                    Err(ErrorCode::UNSUPPORTED_VERSION)
                } else {
                    Ok(key)
                }
            });
            let (leader_epoch, question) = (partition.current_leader_epoch, partition.timestamp);
            plan.ask_or_refuse(index, found.map(|key| About { key, leader_epoch, question }));
        }
    }
    plan
}

/// Whether a version knows a special timestamp: latest and earliest always, max timestamp (KIP-734), earliest local
/// (KIP-405), latest tiered (KIP-1005), earliest pending upload (KIP-1023).
fn knows(version: i16, timestamp: i64) -> bool {
    match timestamp {
        -1 | -2 => true,
        -3 => version >= 7,
        -4 => version >= 8,
        -5 => version >= 9,
        -6 => version >= 11,
        _ => false,
    }
}

/// The response; `answers` are in the order of the plan's questions.
#[must_use]
pub fn reply(version: i16, plan: Plan<i64>, answers: Vec<Result<Found, ErrorCode>>) -> ListOffsetsResponse {
    let partition = |(index, answer): (i32, Result<Found, ErrorCode>)| {
        let none = Found { offset: -1, timestamp: -1, leader_epoch: -1 };
        let (error, found) = match answer {
            Ok(found) => (ErrorCode::NONE, found),
            // Older clients do not know the code, and would give up.
            Err(ErrorCode::OFFSET_NOT_AVAILABLE) if version < 5 => (ErrorCode::LEADER_NOT_AVAILABLE, none),
            Err(error) => (error, none),
        };
        ListOffsetsPartitionResponse::default()
            .with_partition_index(index)
            .with_error_code(error.0)
            .with_offset(found.offset)
            .with_timestamp(found.timestamp)
            .with_leader_epoch(if version >= 4 { found.leader_epoch } else { -1 })
    };
    let topics = plan.answered(answers).into_iter().map(|(name, partitions)| {
        ListOffsetsTopicResponse::default()
            .with_name(topic_name(&name))
            .with_partitions(partitions.into_iter().map(partition).collect())
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

impl Api for ListOffsetsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ListOffsetsResponse> {
        access::split(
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

    fn set_throttle_ms(response: &mut ListOffsetsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ListOffsetsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: topics [partitions [code]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

    fn request(partitions: &[(i32, i64)]) -> ListOffsetsRequest {
        let partitions = partitions.iter().map(|(index, timestamp)| {
            ListOffsetsPartition::default()
                .with_partition_index(*index)
                .with_current_leader_epoch(3)
                .with_timestamp(*timestamp)
        });
        ListOffsetsRequest::default().with_topics(vec![
            ListOffsetsTopic::default().with_name(topic_name("orders")).with_partitions(partitions.collect()),
        ])
    }

    fn codes(version: i16, request: &ListOffsetsRequest) -> Vec<i16> {
        let fixture = Fixture::new();
        let mut plan = plan(version, request, &fixture.image);
        let found = Found { offset: 5, timestamp: 6, leader_epoch: 7 };
        let answers = plan.take_questions().iter().map(|_| Ok(found)).collect();
        let response = reply(version, plan, answers);
        response.topics[0].partitions.iter().map(|partition| partition.error_code).collect()
    }

    #[test]
    fn special_timestamps_by_version() {
        for (timestamp, since) in [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11), (-7, 99), (0, 1)] {
            for version in 1..=11 {
                let code = if version >= since { ErrorCode::NONE } else { ErrorCode::UNSUPPORTED_VERSION };
                assert_eq!(codes(version, &request(&[(0, timestamp)])), [code.0], "{timestamp} {version}");
            }
        }
    }

    #[test]
    fn unknown_and_repeated_partitions_are_refused_at_once() {
        let (unknown, invalid) = (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, ErrorCode::INVALID_REQUEST.0);
        assert_eq!(codes(5, &request(&[(0, 9), (3, 9), (-1, 9)])), [0, unknown, unknown]);
        assert_eq!(codes(5, &request(&[(0, 9), (1, 9), (0, 8)])), [invalid, 0, invalid]);
    }

    #[test]
    fn an_end_that_is_not_known_yet_is_said_in_a_code_that_the_client_knows() {
        let fixture = Fixture::new();
        for version in 1..=11 {
            let mut plan = plan(version, &request(&[(0, -1)]), &fixture.image);
            plan.take_questions();
            let response = reply(version, plan, vec![Err(ErrorCode::OFFSET_NOT_AVAILABLE)]);
            let known =
                if version >= 5 { ErrorCode::OFFSET_NOT_AVAILABLE } else { ErrorCode::LEADER_NOT_AVAILABLE };
            assert_eq!(response.topics[0].partitions[0].error_code, known.0, "{version}");
        }
    }

    #[test]
    fn the_clients_epoch_is_passed_on_and_the_records_comes_back_since_version_4() {
        let fixture = Fixture::new();
        for version in [3, 4] {
            let mut plan = plan(version, &request(&[(1, 9)]), &fixture.image);
            let questions = plan.take_questions();
            assert_eq!((questions[0].leader_epoch, questions[0].question), (3, 9));
            let response = reply(version, plan, vec![Ok(Found { offset: 5, timestamp: 6, leader_epoch: 7 })]);
            let partition = &response.topics[0].partitions[0];
            assert_eq!((partition.offset, partition.timestamp), (5, 6));
            assert_eq!(partition.leader_epoch, if version >= 4 { 7 } else { -1 });
        }
    }
}
