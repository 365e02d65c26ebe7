//! What the audit log records of each request that changes the cluster.
//!
//! Fields are listed one by one, so a secret reaches the log only if it is named here.

use crate::api::balance::{AlterBalanceRequest, DescribeBalanceRequest};
use crate::api::describe_compaction::DescribeCompactionRequest;
use crate::api::resource::{BROKER, BROKER_LOGGER, TOPIC};
use crate::api::wire::owned;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::config::{Update, broker_setting, topic_option};
use ringlog_machine::security::acl::{Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};
use std::fmt::Display;

const HIDDEN: &str = "[hidden]";
/// The most elements of a list within an item, such as the partitions of a topic.
const LIST_MAX: usize = 100;

// Names by wire code.
const MECHANISMS: &[&str] = &["UNKNOWN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
const CONFIG_OPERATIONS: &[&str] = &["set", "delete", "append", "subtract"];
const ELECTIONS: &[&str] = &["preferred", "unclean"];

/// A request as the audit log sees it. The defaults are for APIs that are not admin requests.
pub(crate) trait Audited {
    /// Whether the request can change the cluster. One that only validates cannot.
    fn is_change(&self) -> bool {
        false
    }

    /// Calls `_visit` with a JSON object for each topic, ACL or other item that the request changes.
    fn visit_items(&self, _visit: &mut dyn FnMut(Value)) {}
}

/// The name of a wire code, or the number if it has none.
fn name(names: &[&str], code: i8) -> Value {
    usize::try_from(code).ok().and_then(|index| names.get(index)).map_or(json!(code), |name| json!(name))
}

/// The same for a part of an ACL or of a filter.
fn acl_name<T: TryFrom<i8> + Display>(code: i8) -> Value {
    // Only pattern types leave code 2 to filters.
    T::try_from(code)
        .map_or_else(|_| name(&["UNKNOWN", "ANY", "MATCH"], code), |value| json!(value.to_string()))
}

trait Listed: ExactSizeIterator<Item: Into<Value>> + Sized {
    /// A JSON array of the first elements. If there are more, it ends with their number.
    fn listed(self) -> Value {
        let omitted = self.len().saturating_sub(LIST_MAX);
        let rest = (omitted > 0).then(|| json!({"omitted": omitted}));
        Value::Array(self.take(LIST_MAX).map(Into::into).chain(rest).collect())
    }
}

impl<I: ExactSizeIterator<Item: Into<Value>>> Listed for I {}

fn ids(brokers: &[BrokerId]) -> Value {
    brokers.iter().map(|id| id.0).listed()
}

/// The value of a setting, if it is known to be no secret. Secrets are static settings, and an unknown name may be a
/// misspelled one of them.
fn shown(resource_type: i8, setting: &str, value: Option<&StrBytes>) -> Value {
    let is_public = match resource_type {
        TOPIC => topic_option(setting).is_some(),
        BROKER => broker_setting(setting).is_some_and(|option| option.update != Update::ReadOnly),
        other => other == BROKER_LOGGER,
    };
    json!(value.map(|value| if is_public { value.as_str() } else { HIDDEN }))
}

fn config_resource(resource_type: i8, name: &str, settings: impl ExactSizeIterator<Item = Value>) -> Value {
    let resource_type = match resource_type {
        TOPIC => json!("TOPIC"),
        BROKER => json!("BROKER"),
        BROKER_LOGGER => json!("BROKER_LOGGER"),
        other => json!(other),
    };
    json!({"resource_type": resource_type, "resource": name, "settings": settings.listed()})
}

/// Implements [`Audited`] from rows of the form `Request [unless FLAG]: |request| items;`.
macro_rules! admin_requests {
    ($($type:ident $(unless $flag:ident)?: |$request:ident| $items:expr;)*) => {$(
        impl Audited for $type {
            fn is_change(&self) -> bool {
                true $(&& !self.$flag)?
            }

            fn visit_items(&self, visit: &mut dyn FnMut(Value)) {
                let $request = self;
                $items.into_iter().for_each(visit);
            }
        }
    )*};
}

admin_requests! {
    CreateTopicsRequest unless validate_only: |request| request.topics.iter().map(|topic| json!({
        "topic": topic.name.as_str(),
        "partitions": topic.num_partitions,
        "replication_factor": topic.replication_factor,
        "assignments": topic.assignments.iter().map(|partition| {
            json!({"partition": partition.partition_index, "replicas": ids(&partition.broker_ids)})
        }).listed(),
        "settings": topic.configs.iter().map(|config| {
            json!({"name": config.name.as_str(), "value": shown(TOPIC, &config.name, config.value.as_ref())})
        }).listed(),
    }));
    DeleteTopicsRequest: |request| request.topic_names.iter().map(|name| json!({"topic": name.as_str()}))
        .chain(request.topics.iter().map(|topic| match &topic.name {
            Some(name) => json!({"topic": name.as_str()}),
            None => json!({"topic_id": topic.topic_id}),
        }));
    CreatePartitionsRequest unless validate_only: |request|
        request.topics.iter().map(|topic| json!({"topic": topic.name.as_str(), "partitions": topic.count}));
    DeleteRecordsRequest: |request| request.topics.iter().map(|topic| json!({
        "topic": topic.name.as_str(),
        "partitions": topic.partitions.iter().map(|partition| {
            json!({"partition": partition.partition_index, "offset": partition.offset})
        }).listed(),
    }));
    AlterConfigsRequest unless validate_only: |request| request.resources.iter().map(|resource| {
        config_resource(resource.resource_type, &resource.resource_name, resource.configs.iter().map(|config| json!({
            "name": config.name.as_str(),
            "value": shown(resource.resource_type, &config.name, config.value.as_ref()),
        })))
    });
    IncrementalAlterConfigsRequest unless validate_only: |request| request.resources.iter().map(|resource| {
        config_resource(resource.resource_type, &resource.resource_name, resource.configs.iter().map(|config| json!({
            "name": config.name.as_str(),
            "operation": name(CONFIG_OPERATIONS, config.config_operation),
            "value": shown(resource.resource_type, &config.name, config.value.as_ref()),
        })))
    });
    CreateAclsRequest: |request| request.creations.iter().map(|acl| json!({
        "principal": acl.principal.as_str(),
        "host": acl.host.as_str(),
        "permission": acl_name::<Permission>(acl.permission_type),
        "operation": acl_name::<Operation>(acl.operation),
        "resource_type": acl_name::<ResourceType>(acl.resource_type),
        "pattern_type": acl_name::<PatternType>(acl.resource_pattern_type),
        "resource": acl.resource_name.as_str(),
    }));
    DeleteAclsRequest: |request| request.filters.iter().map(|filter| json!({
        "principal": owned(filter.principal_filter.as_ref()),
        "host": owned(filter.host_filter.as_ref()),
        "permission": acl_name::<Permission>(filter.permission_type),
        "operation": acl_name::<Operation>(filter.operation),
        "resource_type": acl_name::<ResourceType>(filter.resource_type_filter),
        "pattern_type": acl_name::<PatternType>(filter.pattern_type_filter),
        "resource": owned(filter.resource_name_filter.as_ref()),
    }));
    AlterUserScramCredentialsRequest: |request| request.deletions.iter().map(|user| {
        json!({"operation": "delete", "user": user.name.as_str(), "mechanism": name(MECHANISMS, user.mechanism)})
    }).chain(request.upsertions.iter().map(|user| {
        json!({"operation": "set", "user": user.name.as_str(), "mechanism": name(MECHANISMS, user.mechanism)})
    }));
    AlterClientQuotasRequest unless validate_only: |request| request.entries.iter().map(|entry| json!({
        "entity": entry.entity.iter().map(|part| {
            json!({"type": part.entity_type.as_str(), "name": owned(part.entity_name.as_ref())})
        }).listed(),
        "quotas": entry.ops.iter().map(|change| {
            json!({"name": change.key.as_str(), "value": (!change.remove).then_some(change.value)})
        }).listed(),
    }));
    DeleteGroupsRequest: |request| request.groups_names.iter().map(|group| json!({"group": group.as_str()}));
    OffsetDeleteRequest: |request| [json!({
        "group": request.group_id.as_str(),
        "topics": request.topics.iter().map(|topic| json!({
            "topic": topic.name.as_str(),
            "partitions": topic.partitions.iter().map(|partition| partition.partition_index).listed(),
        })).listed(),
    })];
    WriteTxnMarkersRequest: |request| request.markers.iter().map(|marker| json!({
        "producer_id": marker.producer_id.0,
        "topics": marker.topics.iter().map(|topic| {
            json!({"topic": topic.name.as_str(), "partitions": topic.partition_indexes.iter().copied().listed()})
        }).listed(),
    }));
    ElectLeadersRequest: |request| [json!({
        "election": name(ELECTIONS, request.election_type),
        "topics": request.topic_partitions.as_ref().map(|topics| topics.iter().map(|topic| {
            json!({"topic": topic.topic.as_str(), "partitions": topic.partitions.iter().copied().listed()})
        }).listed()),
    })];
    AlterPartitionReassignmentsRequest: |request| request.topics.iter().map(|topic| json!({
        "topic": topic.name.as_str(),
        "assignments": topic.partitions.iter().map(|partition| {
            json!({"partition": partition.partition_index, "replicas": partition.replicas.as_deref().map(ids)})
        }).listed(),
    }));
    AlterReplicaLogDirsRequest: |request| request.dirs.iter().map(|dir| json!({
        "directory": dir.path.as_str(),
        "topics": dir.topics.iter().map(|topic| {
            json!({"topic": topic.name.as_str(), "partitions": topic.partitions.iter().copied().listed()})
        }).listed(),
    }));
    UpdateFeaturesRequest unless validate_only: |request| request.feature_updates.iter().map(|update| {
        json!({"feature": update.feature.as_str(), "level": update.max_version_level})
    });
    UnregisterBrokerRequest: |request| [json!({"node": request.broker_id.0})];
    AddRaftVoterRequest: |request| [json!({"node": request.voter_id})];
    RemoveRaftVoterRequest: |request| [json!({"node": request.voter_id})];
    AlterBalanceRequest: |request| [json!(request.0)];
}

macro_rules! other_requests {
    ($($request:ident)*) => {$(impl Audited for $request {})*};
}

other_requests! {
    AddOffsetsToTxnRequest AddPartitionsToTxnRequest ApiVersionsRequest DescribeAclsRequest
    DescribeBalanceRequest DescribeClientQuotasRequest DescribeClusterRequest DescribeCompactionRequest
    DescribeConfigsRequest DescribeGroupsRequest DescribeLogDirsRequest DescribeProducersRequest
    DescribeQuorumRequest DescribeTopicPartitionsRequest DescribeTransactionsRequest
    DescribeUserScramCredentialsRequest EndTxnRequest FindCoordinatorRequest HeartbeatRequest
    InitProducerIdRequest JoinGroupRequest LeaveGroupRequest ListConfigResourcesRequest ListGroupsRequest
    ListOffsetsRequest ListPartitionReassignmentsRequest ListTransactionsRequest MetadataRequest
    OffsetCommitRequest OffsetFetchRequest OffsetForLeaderEpochRequest SyncGroupRequest TxnOffsetCommitRequest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::wire::text;
    use alter_user_scram_credentials_request::ScramCredentialUpsertion;

    #[test]
    fn only_values_of_known_dynamic_settings_are_shown() {
        let value = |resource_type, setting| shown(resource_type, setting, Some(&text("v")));
        assert_eq!([value(TOPIC, "retention.ms"), value(BROKER, "log.retention.ms")], ["v", "v"]);
        for setting in [
            "sasl.jaas.config",
            "ssl.key.password",
            "ssl.keystore.key",
            "ssl.keystore.password",
            "ssl.truststore.password",
            "listener.name.outside.plain.sasl.jaas.config",
            "listener.name.outside.ssl.keystore.key",
            "ssl.keystore.pasword",
        ] {
            assert_eq!([TOPIC, BROKER, 99].map(|kind| value(kind, setting)), [HIDDEN; 3], "{setting}");
        }
    }

    #[test]
    fn a_credential_is_reduced_to_its_user_and_mechanism() {
        let credential = ScramCredentialUpsertion::default()
            .with_name(text("alice"))
            .with_mechanism(2)
            .with_salt("salt".into())
            .with_salted_password("salted".into());
        let mut items = Vec::new();
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
        request.visit_items(&mut |item| items.push(item));
        assert_eq!(items, [json!({"operation": "set", "user": "alice", "mechanism": "SCRAM-SHA-512"})]);
    }

    #[test]
    fn a_long_list_ends_with_the_number_of_omitted_elements() {
        let topic = delete_records_request::DeleteRecordsTopic::default();
        let topic = topic.with_partitions(vec![Default::default(); LIST_MAX + 7]);
        let mut items = Vec::new();
        DeleteRecordsRequest::default().with_topics(vec![topic]).visit_items(&mut |item| items.push(item));
        assert_eq!(items[0]["partitions"].as_array().unwrap()[LIST_MAX..], [json!({"omitted": 7})]);
    }

    #[test]
    fn a_request_that_only_validates_is_no_change() {
        let is_change = |only| CreateTopicsRequest::default().with_validate_only(only).is_change();
        assert_eq!([false, true].map(is_change), [true, false]);
    }
}
