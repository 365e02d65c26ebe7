//! Refuses changes to a schema registry's topic that can lose its ids. A lost id is assigned again, and old records then
//! decode with the wrong schema.
//!
//! Ringlog's brokers protect `_schemas` themselves. This guard is for a registry with another topic, and for other brokers:
//! Kafka's, and those of a cluster below level 15, whose controller may run an older release.

use std::collections::BTreeSet;
use std::slice;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, MetadataRequest};
use serde_json::Value;

use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::records::Batches;
use ringlog_client::kafka::{Client, TopicInfo, TopicPartition, caps, topic_name};
use ringlog_client::settings::{Change, Resource};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::levels::LEVEL_15;
use ringlog_machine::cluster::security::acl::Operation;
use ringlog_registry::acl::Operations;
use ringlog_registry::topic::DEFAULT_TOPIC;

/// How much of a topic's start is searched for a registry's record.
const PROBE_BYTES: i32 = 64 << 10;
const PROBE_RECORDS: usize = 100;

/// Whether lists show the topic as internal. They go by its name, because they cannot read every topic.
pub fn is_internal(topic: &TopicInfo) -> bool {
    topic.internal || topic.name == DEFAULT_TOPIC
}

/// Fails if `topic` is a registry's, unless the brokers decide that. `subcommand` is that of `ringlog topic` which can force
/// the change.
pub fn check(client: &mut Client, topic: &str, subcommand: &str) -> Result<()> {
    if topic == DEFAULT_TOPIC && client.metadata_level().is_ok_and(|level| level >= LEVEL_15) {
        return Ok(());
    }
    // A topic that cannot be read must remain deletable, so without a response only the name decides.
    if !holds_schemas(client, topic).unwrap_or(topic == DEFAULT_TOPIC) {
        return Ok(());
    }
    Err(ClientError::Kafka {
        code: ErrorCode::POLICY_VIOLATION,
        what: format!("topic `{topic}`"),
        message: Some(format!(
            "it holds a schema registry's ids, and if they are lost, existing records decode with the wrong schema; \
             to accept that, run `ringlog topic {subcommand}` with --force"
        )),
    })
}

/// The same if one of the changes lets the topic lose records.
pub fn check_settings(client: &mut Client, topic: &str, changes: &[Change<'_>]) -> Result<()> {
    if changes.iter().any(can_lose_records) { check(client, topic, "alter") } else { Ok(()) }
}

fn can_lose_records((name, value): &Change<'_>) -> bool {
    let is = |expected: &str| value.is_some_and(|value| value.trim().eq_ignore_ascii_case(expected));
    match *name {
        "cleanup.policy" => !is("compact"),
        "unclean.leader.election.enable" => is("true"),
        "ringlog.durability" => is("async"),
        _ => false,
    }
}

/// A registry's topic has the default name, or is one compacted partition that starts with a registry's records.
fn holds_schemas(client: &mut Client, name: &str) -> Result<bool> {
    let request = MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))]))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    let topic = client.call_any(&request, caps::ANY)?.topics.pop().unwrap_or_default();
    if name == DEFAULT_TOPIC {
        return Ok(topic.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    }
    // A denied request would show in the audit log.
    let allowed = Operations(topic.topic_authorized_operations);
    if topic.partitions.len() != 1 || !allowed.contains(Operation::Read) {
        return Ok(false);
    }
    if allowed.contains(Operation::DescribeConfigs) {
        let policy =
            Resource::Topic(name).describe(client)?.into_iter().find(|it| it.name == "cleanup.policy");
        if policy.and_then(|it| it.value).as_deref() != Some("compact") {
            return Ok(false);
        }
    }
    starts_with_schemas(&mut client.fork().with_short_tries(), &TopicPartition::new(name, 0))
}

fn starts_with_schemas(client: &mut Client, at: &TopicPartition) -> Result<bool> {
    let (leader, start) = (client.leader(at)?, client.earliest(slice::from_ref(at))?[at]);
    let partition = FetchPartition::default().with_fetch_offset(start).with_partition_max_bytes(PROBE_BYTES);
    let topic = FetchTopic::default().with_topic(topic_name(&at.topic)).with_partitions(vec![partition]);
    let response =
        client.call_node(leader, &FetchRequest::default().with_topics(vec![topic]), caps::FETCH)?;
    let bytes = response.responses.into_iter().flat_map(|topic| topic.partitions).find_map(|it| it.records);
    let batches = Batches::parse(&bytes.unwrap_or_default(), BTreeSet::new()).unwrap_or_default();
    let keys = batches.records(start).take(PROBE_RECORDS).filter_map(|record| record.ok()?.key);
    let mut keys = keys.filter_map(|key| serde_json::from_slice::<Value>(&key).ok());
    Ok(keys.any(|key| key["keytype"].is_string() && key["magic"].is_number()))
}
