//! What the caller may do in a cluster, and which topics the cluster hides from it.

use std::collections::BTreeSet;

use kafka_protocol::messages::describe_acls_response::DescribeAclsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest};

use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::{Client, acls, caps, check, topic_name};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::security::acl::{Operation, PatternType, ResourceType};
use ringlog_registry::acl::{Operations, RESOURCE_PREFIX};

/// The most topics that one request describes.
const BATCH_TOPICS: usize = 200;

pub(crate) fn is_denied(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    )
}

/// True also if the broker is too old to tell.
pub(crate) fn may_on_cluster(client: &mut Client, operation: Operation) -> Result<bool> {
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    match client.retry(|client| client.call_any(&request, caps::ANY)) {
        Err(ClientError::Unsupported { .. }) => Ok(true),
        response => Ok(Operations(response?.cluster_authorized_operations).contains(operation)),
    }
}

/// The names that the caller may not describe, or that are topics on which it lacks `operation`.
pub(crate) fn denied_topics(
    client: &mut Client,
    names: &[String],
    operation: Operation,
) -> Result<Vec<String>> {
    // The error code tells about Describe, also in Kafka before 2.3, which has no authorized operations.
    let needs_operations = operation != Operation::Describe;
    let mut denied = Vec::new();
    for batch in names.chunks(BATCH_TOPICS) {
        let topics =
            batch.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(needs_operations);
        for topic in client.retry(|client| client.call_any(&request, caps::ANY))?.topics {
            let lacks = needs_operations
                && topic.error_code == 0
                && !Operations(topic.topic_authorized_operations).contains(operation);
            if lacks || topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED.0 {
                denied.extend(topic.name.map(|name| name.to_string()));
            }
        }
    }
    denied.sort();
    Ok(denied)
}

/// Whether the list of topics is complete.
pub(crate) enum Visibility {
    Complete,
    /// The caller may not describe this name or pattern.
    Hidden(String),
    /// The caller may not list the ACLs, one of which may hide a topic.
    Unknown,
}

/// Brokers leave out the topics that the caller may not describe. The ACLs divide all names into classes, so this
/// requests one name of each class: a literal name, or a prefix and a `*`, which no topic can have.
///
/// `wildcards` have the same two forms, and cover every name that `is_selected` accepts.
pub(crate) fn visibility(
    client: &mut Client,
    wildcards: &[String],
    is_selected: &dyn Fn(&str) -> bool,
) -> Result<Visibility> {
    let mut names: BTreeSet<String> = wildcards.iter().cloned().collect();
    let prefixes: Vec<&str> = wildcards.iter().filter_map(|it| it.strip_suffix('*')).collect();
    let may_list = may_on_cluster(client, Operation::Describe)?;
    let resources = if may_list { topic_acls(client)? } else { Vec::new() };
    for resource in resources.iter().filter(|it| !it.resource_name.starts_with(RESOURCE_PREFIX)) {
        let name = resource.resource_name.as_str();
        names.extend(if resource.pattern_type == PatternType::Prefixed.code() {
            prefixes.iter().any(|prefix| name.starts_with(prefix)).then(|| format!("{name}*"))
        } else {
            (is_selected(name) && !is_internal(name)).then(|| name.to_owned())
        });
    }
    Ok(match denied_topics(client, &Vec::from_iter(names), Operation::Describe)?.into_iter().next() {
        Some(name) => Visibility::Hidden(name),
        None if may_list => Visibility::Complete,
        None => Visibility::Unknown,
    })
}

/// They are not decoded, because Kafka has operations that Ringlog lacks.
fn topic_acls(client: &mut Client) -> Result<Vec<DescribeAclsResource>> {
    let request = acls::describe_request().with_resource_type_filter(ResourceType::Topic.code());
    client.retry(|client| {
        let response = client.call_any(&request, caps::ANY)?;
        if response.error_code != ErrorCode::SECURITY_DISABLED.0 {
            check(response.error_code, || "listing ACLs".to_owned(), response.error_message.as_ref())?;
        }
        Ok(response.resources)
    })
}
