//! ElectLeaders (43): preferred leaders lead again, or any replica leads where none may (KIP-183, KIP-460).

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{self, Audit, Listed};
use crate::definition::error_codes;
use crate::partitions::check_names;
use crate::wire::{outcome, text, topic_name};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{
    ApiError, Command, Image, PartitionResult as Elected, election_steps, leaderless,
};
use serde_json::{Value, json};

/// The audit log's names of the election types, by wire code.
const ELECTIONS: &[&str] = &["preferred", "unclean"];

/// The commands, to be asked one after the other. Where the request means all partitions, they name those that need an
/// election.
///
/// # Errors
/// No such kind of election is known, or the answer would be too large.
pub fn to_commands(
    version: i16,
    request: &ElectLeadersRequest,
    image: &Image,
) -> Result<Vec<Command>, ApiError> {
    let unclean = match (version, request.election_type) {
        (0, _) | (_, 0) => false,
        (_, 1) => true,
        (_, other) => {
            let message = format!("Unknown election type {other}");
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
    };
    let Some(named) = &request.topic_partitions else {
        let mut needy = image.needing_election(unclean);
        // Each step is answered by name. So the answers fit together where a topic takes several.
        needy.sort_unstable();
        return Ok(election_steps(unclean, &needy));
    };
    check_names(named.iter().map(|topic| (topic.topic.as_str(), topic.partitions.len())))
        .map_err(ApiError::bare)?;
    let mut partitions: Vec<(&str, i32)> = Vec::new();
    for topic in named {
        partitions.extend(topic.partitions.iter().map(|index| (topic.topic.as_str(), *index)));
    }
    partitions.sort_unstable();
    partitions.dedup();
    Ok(election_steps(unclean, &partitions))
}

/// The response.
#[must_use]
pub fn reply(
    version: i16,
    request: &ElectLeadersRequest,
    results: Result<Vec<Elected>, ApiError>,
) -> ElectLeadersResponse {
    // Where all partitions are meant, those that need no election, or are gone meanwhile, are left out.
    let is_told = |one: &Elected| {
        let unneeded = [ErrorCode::ELECTION_NOT_NEEDED, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
        request.topic_partitions.is_some()
            || one.result.as_ref().err().is_none_or(|error| !unneeded.contains(&error.code))
    };
    let (code, topics) = match results {
        Ok(mut results) => {
            results.retain(is_told);
            (ErrorCode::NONE, elected(&results))
        }
        Err(error) => {
            let topics = request.topic_partitions.iter().flatten().map(|topic| refused(topic, &error));
            (error.code, topics.collect())
        }
    };
    ElectLeadersResponse::default()
        .with_error_code(if version == 0 { 0 } else { code.0 })
        .with_replica_election_results(topics)
}

/// Adds what each replica gives up to the successful results of an unclean election. Kafka's clients ignore such a message.
pub fn describe_losses(response: &mut ElectLeadersResponse, before: &Image, after: &Image) {
    for topic in &mut response.replica_election_results {
        for result in topic.partition_result.iter_mut().filter(|result| result.error_code == 0) {
            let losses =
                leaderless::describe_election(before, after, topic.topic.as_str(), result.partition_id);
            result.error_message = losses.as_deref().map(text);
        }
    }
}

fn elected(results: &[Elected]) -> Vec<ReplicaElectionResult> {
    let mut topics: Vec<ReplicaElectionResult> = Vec::new();
    for Elected { topic, index, result } in results {
        if topics.last().is_none_or(|last| last.topic.as_str() != topic) {
            topics.push(ReplicaElectionResult::default().with_topic(topic_name(topic)));
        }
        let (code, message) = outcome(result);
        let partition = PartitionResult::default().with_partition_id(*index);
        let partition = partition.with_error_code(code).with_error_message(message);
        topics.last_mut().expect("just made").partition_result.push(partition);
    }
    topics
}

/// The same error for all that is named of a topic.
fn refused(topic: &TopicPartitions, error: &ApiError) -> ReplicaElectionResult {
    let result = PartitionResult::default()
        .with_error_code(error.code.0)
        .with_error_message(Some(text(&error.message)));
    let partitions = topic.partitions.iter().map(|index| result.clone().with_partition_id(*index));
    ReplicaElectionResult::default()
        .with_topic(topic.topic.clone())
        .with_partition_result(partitions.collect())
}

impl Api for ElectLeadersRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ElectLeadersResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            reply(scope.version, self, Err(access::api_error(error)))
        })
    }

    fn set_throttle_ms(response: &mut ElectLeadersResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ElectLeadersResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code replica_election_results [partition_result [code]]);
    }
}

fn audit_items(request: &ElectLeadersRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!({
        "election": audit::name(ELECTIONS, request.election_type),
        "topics": request.topic_partitions.as_ref().map(|topics| topics.iter().map(|topic| {
            json!({"topic": topic.topic.as_str(), "partitions": topic.partitions.iter().copied().listed()})
        }).listed()),
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use ringlog_machine::cluster::metadata::Reply;

    #[test]
    fn there_and_back() {
        let topic = TopicPartitions::default().with_topic(topic_name("t")).with_partitions(vec![0, 1]);
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        let unclean = request.clone().with_election_type(1);
        let image = Fixture::of_three().image;
        let command = |unclean, topic: &str, indexes: &[i32]| {
            let partitions = Some(vec![(topic.to_owned(), indexes.to_vec())]);
            Ok(vec![Command::ElectLeaders { unclean, partitions }])
        };
        assert_eq!(to_commands(2, &request, &image), command(false, "t", &[0, 1]));
        assert_eq!(to_commands(2, &unclean, &image), command(true, "t", &[0, 1]));
        let unknown = ApiError::new(ErrorCode::INVALID_REQUEST, "Unknown election type 9");
        assert_eq!(to_commands(2, &unclean.with_election_type(9), &image), Err(unknown));
        let all = ElectLeadersRequest::default().with_topic_partitions(None);
        assert_eq!(
            to_commands(0, &all, &image),
            command(false, "spread", &[2]),
            "the others have their leaders"
        );
        let result = |index, code| Elected { topic: "t".into(), index, result: Err(ApiError::bare(code)) };
        let unneeded = [ErrorCode::ELECTION_NOT_NEEDED, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION];
        let response = reply(1, &all, Ok(unneeded.map(|code| result(0, code)).to_vec()));
        assert!(response.replica_election_results.is_empty(), "they are not what was meant");
        let not_needed = Err(ApiError::new(ErrorCode::ELECTION_NOT_NEEDED, "why"));
        let elected = |index, result| Elected { topic: "t".into(), index, result };
        let response = reply(1, &request, Ok(vec![elected(0, Ok(())), elected(1, not_needed)]));
        let results = &response.replica_election_results[0].partition_result;
        assert_eq!([results[0].error_code, results[1].error_code], [0, 84]);
        let timed_out = || Err(ApiError::bare(ErrorCode::REQUEST_TIMED_OUT));
        let late = reply(1, &request, timed_out());
        assert_eq!((late.error_code, late.replica_election_results[0].partition_result.len()), (7, 2));
        assert_eq!(reply(0, &request, timed_out()).error_code, 0);
    }

    #[test]
    fn many_are_asked_for_in_steps_and_each_once() {
        let of =
            |partitions| TopicPartitions::default().with_topic(topic_name("t")).with_partitions(partitions);
        let topics = vec![of((0..2_500).collect()), of(vec![7])];
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(topics));
        let steps = to_commands(2, &request, &Image::default()).unwrap();
        let named = |indexes: std::ops::Range<i32>| {
            let partitions = Some(vec![("t".to_owned(), indexes.collect())]);
            Command::ElectLeaders { unclean: false, partitions }
        };
        assert_eq!(steps, [named(0..1_000), named(1_000..2_000), named(2_000..2_500)]);
    }

    #[test]
    fn a_topic_that_takes_several_steps_is_answered_once() {
        // The image has its topics in another order, which is at most once that of their names.
        for names in [["a", "b", "c"], ["c", "b", "a"]] {
            let mut fixture = Fixture::without_leaders(&names, 700);
            let all = ElectLeadersRequest::default().with_topic_partitions(None);
            let steps = to_commands(2, &all, &fixture.image).unwrap();
            assert_eq!(steps.len(), 3);
            let mut results = Vec::new();
            for step in &steps {
                let Reply::Elected(some) = fixture.decide(step).reply else { panic!() };
                results.extend(some);
            }
            let response = reply(2, &all, Ok(results));
            let topics = response.replica_election_results.iter();
            let told: Vec<_> =
                topics.map(|topic| (topic.topic.as_str(), topic.partition_result.len())).collect();
            assert_eq!(told, [("a", 700), ("b", 700), ("c", 700)]);
        }
    }

    #[test]
    fn a_long_name_with_very_many_partitions_is_refused() {
        let topic = TopicPartitions::default()
            .with_topic(topic_name(&"n".repeat(32_767)))
            .with_partitions((0..2_000).collect());
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        let refused = Err(ApiError::bare(ErrorCode::POLICY_VIOLATION));
        assert_eq!(to_commands(2, &request, &Image::default()), refused);
    }
}
