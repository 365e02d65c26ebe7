//! FindCoordinator (10): which broker coordinates a group or a transactional id: the leader of its partition of
//! `__consumer_offsets` or `__transaction_state`. Each topic is created when it is first needed.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::text;
use crate::{Api, ClientView, View, cluster, transactions};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC, partition_for};
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::{ApiError, Image, NewTopic};
use ringlog_machine::cluster::security::acl::ResourceType;

/// Kafka's numbers for what is coordinated.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// The first version that asks for several keys.
const KEYS_SINCE: i16 = 4;

/// Where a coordinator is.
struct Found {
    id: i32,
    host: String,
    port: i32,
}

/// `__consumer_offsets` as it is created: Kafka's settings for it.
pub(super) fn new_offsets_topic(config: &BrokerConfig) -> NewTopic {
    let setting = |name: &str, value: String| (name.to_owned(), Some(value));
    NewTopic {
        name: OFFSETS_TOPIC.to_owned(),
        partitions: config.offsets_topic_partitions,
        replication_factor: -1,
        assignments: Vec::new(),
        settings: vec![
            setting("cleanup.policy", "compact".to_owned()),
            setting("ringlog.durability", "commit".to_owned()),
            setting("compression.type", "producer".to_owned()),
            setting("segment.bytes", config.offsets_topic_segment_bytes.to_string()),
        ],
    }
}

/// The partition of `__consumer_offsets` that holds a group; none before the topic was created.
#[must_use]
pub fn offsets_partition(image: &Image, group: &str) -> Option<i32> {
    Some(partition_for(group, offsets_partitions(image)?))
}

/// How many partitions `__consumer_offsets` has; none before the topic was created.
#[must_use]
pub fn offsets_partitions(image: &Image) -> Option<i32> {
    let count = image.topic_named(OFFSETS_TOPIC)?.partitions.len();
    Some(i32::try_from(count).expect("bounded by the limit of a topic"))
}

/// The topic to create before the answer is made.
pub fn missing_topic(
    request: &FindCoordinatorRequest,
    view: View<'_>,
    config: &BrokerConfig,
) -> Option<NewTopic> {
    let is_missing = |topic| view.image.topic_id(topic).is_none();
    match request.key_type {
        GROUP if is_missing(OFFSETS_TOPIC) => Some(new_offsets_topic(config)),
        TRANSACTION if is_missing(TRANSACTION_TOPIC) => {
            Some(transactions::new_topic(&config.transaction_log))
        }
        _ => None,
    }
}

/// The response to one client.
pub fn reply(
    version: i16,
    request: &FindCoordinatorRequest,
    view: ClientView<'_>,
) -> FindCoordinatorResponse {
    let find = |key: &str| find(request.key_type, key, view);
    if version >= KEYS_SINCE {
        let coordinators = request.coordinator_keys.iter().map(|key| {
            let (found, error) = parts(find(key));
            Coordinator::default()
                .with_key(key.clone())
                .with_node_id(BrokerId(found.id))
                .with_host(text(&found.host))
                .with_port(found.port)
                .with_error_code(error.as_ref().map_or(0, |error| error.code.0))
                .with_error_message(error.map(|error| text(&error.message)))
        });
        return FindCoordinatorResponse::default().with_coordinators(coordinators.collect());
    }
    let (found, error) = parts(find(&request.key));
    let code = error.as_ref().map_or(0, |error| error.code.0);
    let message = error.filter(|_| version >= 1).map(|error| text(&error.message));
    FindCoordinatorResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_node_id(BrokerId(found.id))
        .with_host(text(&found.host))
        .with_port(found.port)
}

fn parts(result: Result<Found, ApiError>) -> (Found, Option<ApiError>) {
    match result {
        Ok(found) => (found, None),
        Err(error) => (Found { id: -1, host: String::new(), port: -1 }, Some(error)),
    }
}

fn find(kind: i8, key: &str, view: ClientView<'_>) -> Result<Found, ApiError> {
    let (topic, partition) = match kind {
        GROUP => (OFFSETS_TOPIC, offsets_partition(view.image, key)),
        TRANSACTION => (TRANSACTION_TOPIC, transactions::partition_of(view.image, key).ok()),
        other => {
            let message = format!("Unsupported coordinator type {other}.");
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
    };
    partition.and_then(|partition| leader_of(topic, partition, view.image, view.listener)).ok_or_else(|| {
        ApiError::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, "The coordinator is not available.")
    })
}

fn leader_of(topic: &str, partition: i32, image: &Image, listener: &str) -> Option<Found> {
    let partition = image.partition(image.topic_id(topic)?, partition)?;
    let leader = cluster::leader(image, listener, partition, false).ok()?;
    let endpoint = cluster::endpoint(image.broker(leader)?, listener)?;
    Some(Found {
        id: leader,
        host: cluster::bare_host(&endpoint.host).to_owned(),
        port: i32::from(endpoint.port),
    })
}

impl Api for FindCoordinatorRequest {
    const PERMISSIONS: &[Permission] =
        &[permission!(Describe on Group), permission!(Describe on TransactionalId)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<FindCoordinatorResponse> {
        let resource_type = match self.key_type {
            GROUP => ResourceType::Group,
            TRANSACTION => ResourceType::TransactionalId,
            // The handler refuses it.
            _ => return Restricted::No,
        };
        if scope.version < KEYS_SINCE {
            return access::whole(scope.access.check(resource_type, &self.key), |error| {
                let response = FindCoordinatorResponse::default().with_node_id(BrokerId(-1)).with_port(-1);
                response
                    .with_error_code(error.0)
                    .with_error_message(access::message(error).filter(|_| scope.version >= 1))
            });
        }
        access::split(
            &mut self.coordinator_keys,
            |key| scope.access.check(resource_type, key),
            |key, error| {
                let result =
                    Coordinator::default().with_key(key.clone()).with_node_id(BrokerId(-1)).with_port(-1);
                result.with_error_code(error.0).with_error_message(access::message(error))
            },
            |coordinators| FindCoordinatorResponse::default().with_coordinators(coordinators),
        )
    }

    fn merge(response: &mut FindCoordinatorResponse, denied: FindCoordinatorResponse) {
        response.coordinators.extend(denied.coordinators);
    }

    fn set_throttle_ms(response: &mut FindCoordinatorResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &FindCoordinatorResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code coordinators [code]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    fn single(key_type: i8) -> FindCoordinatorRequest {
        FindCoordinatorRequest::default().with_key(text("g")).with_key_type(key_type)
    }

    fn several(key_type: i8, keys: &[&str]) -> FindCoordinatorRequest {
        let keys = keys.iter().map(|key| text(key)).collect();
        FindCoordinatorRequest::default().with_key_type(key_type).with_coordinator_keys(keys)
    }

    #[test]
    fn this_broker_once_the_topic_is_there() {
        let fixture = Fixture::new();
        for version in 0..=3 {
            let response = reply(version, &single(GROUP), fixture.client_view());
            assert_eq!((response.error_code, response.node_id.0, response.port), (0, 1, 9092));
            assert_eq!(&*response.host, "127.0.0.1");
        }
        let response = reply(4, &several(GROUP, &["a", "b"]), fixture.client_view());
        let found: Vec<_> = response.coordinators.iter().map(|c| (&*c.key, c.node_id.0)).collect();
        assert_eq!(found, [("a", 1), ("b", 1)]);
        assert!(missing_topic(&single(GROUP), fixture.view(), &fixture.config()).is_none());
    }

    #[test]
    fn the_leader_of_the_groups_partition_if_there_is_one() {
        let fixture = Fixture::of_three_coordinators();
        let mut found = std::collections::BTreeMap::new();
        for group in (0..40).map(|n| format!("group-{n}")) {
            let partition = offsets_partition(&fixture.image, &group).unwrap();
            let response = reply(4, &several(GROUP, &[&group]), fixture.client_view());
            let coordinator = &response.coordinators[0];
            found.insert(partition, (coordinator.error_code, coordinator.node_id.0, coordinator.port));
        }
        let none = (ErrorCode::COORDINATOR_NOT_AVAILABLE.0, -1, -1);
        let expected = [(0, (0, 1, 9092)), (1, (0, 2, 9093)), (2, none)];
        assert_eq!(found, expected.into(), "the third broker is fenced");
    }

    #[test]
    fn before_that_it_is_not_available_and_to_be_created() {
        let fixture = Fixture::empty();
        let topic = missing_topic(&single(GROUP), fixture.view(), &fixture.config()).unwrap();
        assert_eq!((topic.name.as_str(), topic.partitions), (OFFSETS_TOPIC, 50));
        assert!(topic.settings.contains(&("cleanup.policy".into(), Some("compact".into()))));
        let response = reply(1, &single(GROUP), fixture.client_view());
        assert_eq!(response.error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE.0);
        assert_eq!((response.node_id.0, response.port), (-1, -1));
        assert!(missing_topic(&single(TRANSACTION), fixture.view(), &fixture.config()).is_some());
    }

    #[test]
    fn a_share_coordinator_is_refused() {
        let fixture = Fixture::new();
        let share = reply(6, &several(2, &["s"]), fixture.client_view());
        assert_eq!(share.coordinators[0].error_code, ErrorCode::INVALID_REQUEST.0);
    }
}
