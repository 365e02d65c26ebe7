//! The files of `ringlog apply`, and the variables of Kafka's image.

use ringlog_cli::parse_declared;
use ringlog_server::config::kafka_image;
use ringlog_server::config::source::{Entries, report};
use std::path::Path;

const FILES: [&str; 4] = [
    "settings:\n  ringlog.acl.mode: enforce # a comment\n  a: [x, 'y']\n  b: >-\n    text\n  c: !!str null\n---\n\
    topics:\n- &t {name: a, partitions: 6, replication_factor: 3, settings: {retention.ms: \"\\u0031\"}}\n- {name: b, <<: *t}",
    "roles: [{name: shop, members: [User:alice, Group:shop]}]
acls:
- {principal: Role:shop, permission: deny, operations: [read], resource: topic, name: a, pattern: prefixed, host: 10.0.0.0/8}
- {principal: 'User:*', operations: [all], resource: subject, name: '*'}
quotas:
- {user: alice, default_client_id: true, producer_byte_rate: 10MB, request_percentage: 12.5}
- {ip: '::1', connection_creation_rate: 3}",
    "apiVersion: v1
kind: List
items:
- apiVersion: kafka.strimzi.io/v1beta2
  kind: KafkaTopic
  metadata: {name: a, labels: {strimzi.io/cluster: c}}
  spec: {topicName: A_1, partitions: 2, replicas: 3, config: {retention.ms: 7}}",
    "apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: u}
spec:
  authentication: {type: tls}
  quotas: {producerByteRate: 1024}
  authorization:
    type: simple
    acls:
    - {resource: {type: transactionalId, name: t, patternType: prefix}, operations: [Write, Describe]}
    - {resource: {type: cluster}, operation: AlterConfigs, type: deny, host: 10.0.0.1}",
];

const VARIABLES: [&str; 2] = [
    "KAFKA_NODE_ID=1\0KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:2\0KAFKA_ADVERTISED_LISTENERS=SSL://[::1]:1,CONTROLLER://a:2\0\
    KAFKA_INTER_BROKER_LISTENER_NAME=SSL\0KAFKA_A__B___C_D=x\\ty\\\r\nz\\u00fc\0KAFKA_SSL_TRUSTSTORE_FILENAME=",
    "KAFKA_LISTENERS=A://:1\0KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=a:SASL_PLAINTEXT\0KAFKA_SASL_ENABLED_MECHANISMS=OAUTHBEARER\0\
    KAFKA_SASL_JAAS_CONFIG=PlainLoginModule required;\0KAFKA_SSL_SERVICE_PORT_1=2",
];

/// The input is a file, or `KAFKA_*` variables with zero bytes between them.
pub(super) fn run(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    if text.starts_with("KAFKA_") { variables(&text) } else { parse_declared(&text) }
}

fn variables(text: &str) -> bool {
    let pairs = text.split('\0').filter_map(|variable| variable.split_once('='));
    // KAFKA_OPTS can name a file outside of the root directory. The target `credentials` has the syntax of that file.
    let pairs = pairs.filter(|(name, _)| *name != "KAFKA_OPTS");
    let mut variables = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    let mut problems = Vec::new();
    kafka_image::read(Path::new("/nonexistent"), &mut variables, &mut Entries::default(), &mut problems);
    report(problems).is_empty()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    FILES.into_iter().chain(VARIABLES).map(Vec::from).collect()
}
