//! DescribeQuorum (55): leader, voters and learners of the metadata log, and how far each has come (KIP-595, KIP-836).

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::cluster::bare_host;
use crate::definition::error_codes;
use crate::quorum::{METADATA_TOPIC, log_end};
use crate::wire::{text, topic_name};
use bytes::Bytes;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::peers::LISTENER;
use ringlog_machine::cluster::metadata::{ApiError, Image};
use ringlog_machine::control_plane::control::{FIGURES_TAG, QuorumReplica, QuorumState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The partition's tagged field with a JSON object of the brokers' versions, by node id.
pub const VERSIONS_TAG: i32 = FIGURES_TAG + 1;
/// The partition's tagged field with [`Health`] as JSON.
pub const HEALTH_TAG: i32 = FIGURES_TAG + 2;
/// The partition's tagged field with a JSON object of the brokers' I/O back ends, by node id.
pub const BACKENDS_TAG: i32 = FIGURES_TAG + 3;

/// The problems that the responding broker's metadata show.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// By node id.
    pub degraded: BTreeMap<i32, Vec<Degraded>>,
    pub warnings: Vec<String>,
}

/// A degraded broker or data directory.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Degraded {
    /// `None` for the whole broker.
    pub path: Option<String>,
    pub symptom: String,
    pub evidence: String,
    pub is_demoted: bool,
    pub since_ms: i64,
    pub probation_ms: u64,
}

/// Refuses a request that asks for anything but the one partition of the metadata log.
///
/// # Errors
/// The response.
pub fn plan(version: i16, request: &DescribeQuorumRequest) -> Result<(), DescribeQuorumResponse> {
    let is_it = match request.topics.as_slice() {
        [topic] => {
            topic.topic_name.as_str() == METADATA_TOPIC
                && matches!(topic.partitions.as_slice(), [partition] if partition.partition_index == 0)
        }
        _ => false,
    };
    if is_it {
        return Ok(());
    }
    let error = ApiError::bare(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            PartitionData::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code.0)
                .with_error_message((version >= 2).then(|| text(&error.message)))
        });
        TopicData::default().with_topic_name(topic.topic_name.clone()).with_partitions(partitions.collect())
    });
    Err(DescribeQuorumResponse::default().with_topics(topics.collect()))
}

/// The response.
#[must_use]
pub fn reply(version: i16, state: Result<QuorumState, ErrorCode>) -> DescribeQuorumResponse {
    let state = match state {
        Ok(state) => state,
        Err(code) => {
            let response = DescribeQuorumResponse::default().with_error_code(code.0);
            return response.with_error_message((version >= 2).then(|| text(&ApiError::bare(code).message)));
        }
    };
    let of = |is_voter| {
        let replicas = state.replicas.iter().filter(move |replica| replica.is_voter == is_voter);
        replicas.map(|replica| replica_state(version, replica)).collect()
    };
    let partition = PartitionData::default()
        .with_unknown_tagged_fields(tagged(&state.figures))
        .with_leader_id(BrokerId(state.leader))
        .with_leader_epoch(i32::try_from(state.term).unwrap_or(i32::MAX))
        .with_high_watermark(log_end(state.commit))
        .with_current_voters(of(true))
        .with_observers(of(false));
    let topic = TopicData::default().with_topic_name(topic_name(METADATA_TOPIC));
    let response =
        DescribeQuorumResponse::default().with_topics(vec![topic.with_partitions(vec![partition])]);
    if version < 2 {
        return response;
    }
    let nodes = state.places.iter().map(|(node, host, port)| {
        let listener =
            Listener::default().with_name(text(LISTENER)).with_host(text(bare_host(host))).with_port(*port);
        Node::default().with_node_id(BrokerId(*node)).with_listeners(vec![listener])
    });
    response.with_nodes(nodes.collect())
}

/// Adds the version and the I/O back end with which each broker last registered.
pub fn with_versions(mut response: DescribeQuorumResponse, image: &Image) -> DescribeQuorumResponse {
    let versions: BTreeMap<i32, &str> =
        image.brokers().filter_map(|broker| Some((broker.id, broker.version()?))).collect();
    let backends = image.brokers().map(|broker| (broker.id, broker.io_backend())).collect();
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        for (tag, by_node) in [(VERSIONS_TAG, &versions), (BACKENDS_TAG, &backends)] {
            let json = serde_json::to_vec(by_node).expect("integers are valid keys");
            partition.unknown_tagged_fields.insert(tag, json.into());
        }
    }
    response
}

/// Adds [`Health`]. It names only the topics that `is_visible` accepts.
pub fn with_health(
    mut response: DescribeQuorumResponse,
    image: &Image,
    is_visible: impl Fn(&str) -> bool,
) -> DescribeQuorumResponse {
    let mut health =
        Health { warnings: image.health().comparison_warnings(&is_visible), ..Health::default() };
    health.warnings.extend(ringlog_machine::cluster::metadata::leaderless::warnings(image, is_visible));
    for (subject, it) in image.health().degraded() {
        health.degraded.entry(subject.node).or_default().push(Degraded {
            path: image.health().subject_path(*subject),
            symptom: it.symptom.name().to_owned(),
            evidence: it.to_string(),
            is_demoted: it.is_demoted,
            since_ms: it.since_ms,
            probation_ms: it.probation_ms,
        });
    }
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let json = serde_json::to_vec(&health).expect("integers are valid keys");
        partition.unknown_tagged_fields.insert(HEALTH_TAG, json.into());
    }
    response
}

/// The tagged field that holds these figures.
fn tagged(figures: &impl Serialize) -> BTreeMap<i32, Bytes> {
    let json = serde_json::to_vec(figures).expect("figures have no keys but texts");
    BTreeMap::from([(FIGURES_TAG, json.into())])
}

fn replica_state(version: i16, replica: &QuorumReplica) -> ReplicaState {
    let mut state = ReplicaState::default()
        .with_replica_id(BrokerId(replica.node))
        .with_unknown_tagged_fields(tagged(&replica.figures))
        .with_log_end_offset(replica.last.map_or(-1, log_end));
    if version >= 1 {
        state.last_fetch_timestamp = replica.heard_ms.unwrap_or(-1);
        state.last_caught_up_timestamp = replica.caught_up_ms.unwrap_or(-1);
    }
    state.with_replica_directory_id(if version >= 2 { replica.directory } else { Uuid::nil() })
}

impl Api for DescribeQuorumRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeQuorumResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let response = DescribeQuorumResponse::default().with_error_code(error.0);
            response.with_error_message(access::message(error).filter(|_| scope.version >= 2))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeQuorumResponse, _: i32) {}

    fn visit_error_codes(response: &DescribeQuorumResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code topics [partitions [code]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::describe_quorum_request as asked;
    use ringlog_machine::control_plane::balance::BrokerLoad;
    use ringlog_machine::control_plane::control::{LogFigures, MemberFigures};

    fn request(topic: &str, partitions: &[i32]) -> DescribeQuorumRequest {
        let partition = |index: &i32| asked::PartitionData::default().with_partition_index(*index);
        let partitions = partitions.iter().map(partition).collect();
        let topic =
            asked::TopicData::default().with_topic_name(topic_name(topic)).with_partitions(partitions);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    }

    #[test]
    fn only_the_metadata_log_has_a_quorum() {
        assert_eq!(plan(2, &request(METADATA_TOPIC, &[0])), Ok(()));
        for other in
            [request("orders", &[0]), request(METADATA_TOPIC, &[1]), request(METADATA_TOPIC, &[0, 0])]
        {
            let refused = plan(2, &other).unwrap_err();
            assert_eq!(refused.topics[0].partitions[0].error_code, 3);
            assert_eq!(refused.error_code, 0);
        }
        assert!(plan(2, &DescribeQuorumRequest::default()).unwrap_err().topics.is_empty());
    }

    #[test]
    fn offsets_are_behind_the_last_entry() {
        let load = BrokerLoad { disk_bytes: 7, disk_free_bytes: 5, ..BrokerLoad::default() };
        let replica = |node, is_voter, last| QuorumReplica {
            node,
            directory: Uuid::from_u128(9),
            is_voter,
            last,
            heard_ms: last.map(|_| 5),
            caught_up_ms: None,
            figures: MemberFigures { load: (node == 3).then_some(load), link: None },
        };
        let replicas = vec![replica(1, true, Some(8)), replica(2, true, None), replica(3, false, Some(2))];
        let places = vec![(1, "h".to_owned(), 5)];
        let figures = LogFigures { elections: 4, ..LogFigures::default() };
        let state = QuorumState { leader: 1, term: 3, commit: 7, replicas, places, figures: figures.clone() };
        let response = reply(2, Ok(state));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.leader_id.0, partition.leader_epoch, partition.high_watermark), (1, 3, 8));
        let of = |list: &[ReplicaState]| -> Vec<_> {
            list.iter().map(|r| (r.replica_id.0, r.log_end_offset, r.last_fetch_timestamp)).collect()
        };
        assert_eq!(of(&partition.current_voters), [(1, 9, 5), (2, -1, -1)]);
        assert_eq!(of(&partition.observers), [(3, 3, 5)]);
        assert_eq!(partition.current_voters[0].last_caught_up_timestamp, -1);
        let told = |replica: &ReplicaState| {
            serde_json::from_slice::<MemberFigures>(&replica.unknown_tagged_fields[&FIGURES_TAG])
                .unwrap()
                .load
        };
        assert_eq!((told(&partition.current_voters[0]), told(&partition.observers[0])), (None, Some(load)));
        let of_log = &partition.unknown_tagged_fields[&FIGURES_TAG];
        assert_eq!(serde_json::from_slice::<LogFigures>(of_log).unwrap(), figures);
        assert_eq!(response.nodes[0].listeners[0].port, 5);
        assert_eq!(reply(2, Err(ErrorCode::REQUEST_TIMED_OUT)).error_code, 7);
    }
}
