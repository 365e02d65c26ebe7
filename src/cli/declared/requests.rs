//! Validates a plan, and carries out its changes other than those of ACLs and roles, many in one request.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::change::{Change, Edit};
use super::model::Declared;
use super::plan::Plan;
use super::yaml::Remark;
use crate::permissions;
use crate::{quota, topic};
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::{Client, caps, check, topic_name};
use ringlog_client::settings::{self, Resource};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::{PROTECTED_TOPICS, UNPROTECTED_TOPICS, protection};
use ringlog_machine::cluster::security::acl::Operation;

/// The total [`weight`] of one request. Kafka creates at most 10,000 partitions at once.
const BATCH_WEIGHT: usize = 4_000;

/// A request has up to 100 topics. New partitions are validated in larger requests, because the brokers check
/// the caps of a policy only within one request.
fn weight(change: &Change, validate_only: bool) -> usize {
    let of_topic = BATCH_WEIGHT / 100;
    let of_partitions =
        |count: i32| (count.unsigned_abs() as usize).max(if validate_only { 1 } else { of_topic });
    match change {
        Change::CreateTopic(_, topic) => topic.partitions.map_or(of_topic, of_partitions),
        Change::AddPartitions { from, to, .. } => of_partitions(to - from),
        Change::TopicSettings(..) | Change::DeleteTopic(_) | Change::Quotas(..) => of_topic,
        _ => BATCH_WEIGHT,
    }
}

/// Splits a phase into requests.
pub(super) fn batches(phase: &[Change], validate_only: bool) -> Vec<Vec<&Change>> {
    let (mut batches, mut room) = (Vec::new(), 0);
    for change in phase {
        let weight = weight(change, validate_only);
        if weight > room {
            batches.push(Vec::new());
            room = BATCH_WEIGHT;
        }
        room = room.saturating_sub(weight);
        batches.last_mut().expect("the first change starts a batch").push(change);
    }
    batches
}

/// A broker's refusal, at the line that declares the change.
pub(super) fn refusal(declared: &Declared, change: &Change, error: &ClientError) -> Remark {
    let text = error.to_string();
    declared.remark(&change.key(&text), text)
}

/// Everything that the brokers would refuse, as far as they can tell without a change.
pub(super) fn validate(
    client: &mut Client,
    declared: &Declared,
    plan: &Plan,
    advance: &dyn Fn(usize),
) -> Result<Vec<(Remark, ClientError)>> {
    let mut refused = Vec::new();
    for phase in &plan.phases {
        if !phase.steps.is_empty() {
            advance(phase.changes.len());
            continue;
        }
        for batch in batches(&phase.changes, true) {
            refused.extend(send(client, &batch, true)?);
            advance(batch.len());
        }
    }
    let mut deleted = Vec::new();
    for change in plan.changes() {
        let guarded = match change {
            Change::TopicSettings(name, edits) => topic::check_settings(client, name, &pairs(edits)),
            Change::AddPartitions { topic, from: 1, .. } => topic::check_registry(client, topic, "alter"),
            Change::DeleteTopic(name) => {
                deleted.push(name.clone());
                topic::check_registry(client, name, "delete")
            }
            _ => Ok(()),
        };
        refused.extend(guarded.err().map(|error| (change, error)));
    }
    let mut errors =
        Vec::from_iter(refused.into_iter().map(|(change, it)| (refusal(declared, change, &it), it)));
    let mut deny = |code: ErrorCode, what: String| {
        let error = ClientError::kafka(code.0, what);
        errors.push((Remark::general(error.to_string()), error));
    };
    // DeleteTopics cannot only validate. A caller who may not read the policy learns of it when it applies.
    let current = (!deleted.is_empty()).then(|| settings::of_broker(client, None).ok()).flatten();
    let current = current.map(|(_, all)| all).unwrap_or_default();
    let value = |name: &str| current.iter().find(|it| it.name == name)?.value.as_deref();
    let lists = [value(PROTECTED_TOPICS), declared.state.settings.get(PROTECTED_TOPICS).map(String::as_str)];
    for name in &deleted {
        if let Some(why) = lists.iter().find_map(|list| protection(*list, value(UNPROTECTED_TOPICS), name)) {
            let fix = "declare the topic, or lift the protection in an earlier run";
            deny(ErrorCode::POLICY_VIOLATION, format!("deleting topic `{name}` ({why}; {fix})"));
        }
    }
    for name in permissions::denied_topics(client, &deleted, Operation::Delete)? {
        deny(ErrorCode::TOPIC_AUTHORIZATION_FAILED, format!("deleting topic `{name}`"));
    }
    let changes_access = plan.phases.iter().any(|phase| !phase.steps.is_empty());
    if changes_access && !permissions::may_on_cluster(client, Operation::Alter)? {
        deny(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "changing ACLs and roles".to_owned());
    }
    Ok(errors)
}

/// Sends a batch, retries the items that may yet succeed, and returns the refused ones.
pub(super) fn send<'a>(
    client: &mut Client,
    batch: &[&'a Change],
    validate_only: bool,
) -> Result<Vec<(&'a Change, ClientError)>> {
    let (mut pending, mut refused) = (batch.to_vec(), Vec::new());
    client.retry(|client| {
        let mut results = send_once(client, &pending, validate_only)?;
        let (mut again, mut retriable) = (Vec::new(), None);
        for change in &pending {
            let Some(error) = results.remove(&change.subject().2) else { continue };
            if error.is_retriable() {
                again.push(*change);
                retriable = Some(error);
            } else if validate_only || !is_done(change, &error) {
                refused.push((*change, error));
            }
        }
        pending = again;
        retriable.map_or(Ok(()), Err)
    })?;
    Ok(refused)
}

/// Whether an earlier attempt, whose response was lost, explains the error. The final comparison checks the result.
fn is_done(change: &Change, error: &ClientError) -> bool {
    let code = match change {
        Change::CreateTopic(..) => ErrorCode::TOPIC_ALREADY_EXISTS,
        Change::AddPartitions { .. } => ErrorCode::INVALID_PARTITIONS,
        Change::DeleteTopic(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        _ => return false,
    };
    error.code() == Some(code)
}

fn pairs(edits: &[Edit]) -> Vec<settings::Change<'_>> {
    edits.iter().map(|edit| (edit.name.as_str(), edit.to.as_deref())).collect()
}

/// The errors of one request, by the name in [`Change::subject`].
fn send_once(
    client: &mut Client,
    batch: &[&Change],
    validate_only: bool,
) -> Result<BTreeMap<String, ClientError>> {
    let (mut created, mut altered, mut grown, mut deleted) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut quotas = Vec::new();
    for change in batch {
        match change {
            Change::Settings(edits) => altered.push(Resource::AllBrokers.alteration(&pairs(edits))),
            Change::TopicSettings(name, edits) => {
                altered.push(Resource::Topic(name).alteration(&pairs(edits)))
            }
            Change::CreateTopic(name, it) => {
                created.push(topic::creatable(
                    name,
                    it.partitions,
                    it.replication_factor,
                    it.settings.iter(),
                ));
            }
            Change::AddPartitions { topic, to, .. } => grown.push(
                CreatePartitionsTopic::default()
                    .with_name(topic_name(topic))
                    .with_count(*to)
                    .with_assignments(None),
            ),
            Change::DeleteTopic(name) => deleted.push(topic_name(name)),
            Change::Quotas(entity, edits) => {
                let number = |text: &str| text.parse().expect("quotas are stored as printed numbers");
                let values = pairs(edits).into_iter().map(|(name, to)| (name, to.map(number)));
                quotas.push(quota::alteration(entity, &values.collect()));
            }
            _ => {}
        }
    }
    let (mut errors, timeout_ms) = (BTreeMap::new(), client.timeout_i32());
    let mut record = |name: &str, code: i16, message: &Option<StrBytes>| {
        let what = || match batch[0].subject().1 {
            "cluster" => "cluster settings".to_owned(),
            kind => format!("{kind} `{name}`"),
        };
        errors.extend(check(code, what, message.as_ref()).err().map(|error| (name.to_owned(), error)));
    };
    match batch[0] {
        Change::Settings(_) | Change::TopicSettings(..) => {
            let request = IncrementalAlterConfigsRequest::default().with_resources(altered);
            let results = client.call_any(&request.with_validate_only(validate_only), caps::ANY)?.responses;
            results.iter().for_each(|it| record(&it.resource_name, it.error_code, &it.error_message));
        }
        Change::CreateTopic(..) => {
            let request = CreateTopicsRequest::default().with_topics(created).with_timeout_ms(timeout_ms);
            let results =
                client.call_controller(&request.with_validate_only(validate_only), caps::ANY)?.topics;
            results.iter().for_each(|it| record(&it.name, it.error_code, &it.error_message));
        }
        Change::AddPartitions { .. } => {
            let request = CreatePartitionsRequest::default().with_topics(grown).with_timeout_ms(timeout_ms);
            let results =
                client.call_controller(&request.with_validate_only(validate_only), caps::ANY)?.results;
            results.iter().for_each(|it| record(&it.name, it.error_code, &it.error_message));
        }
        Change::Quotas(..) => {
            let request = AlterClientQuotasRequest::default().with_entries(quotas);
            for it in client.call_any(&request.with_validate_only(validate_only), caps::ANY)?.entries {
                let parts = it.entity.iter();
                let parts = parts
                    .map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().map(str::to_owned)));
                record(&quota::shown(&parts.collect()), it.error_code, &it.error_message);
            }
        }
        // DeleteTopics cannot only validate.
        Change::DeleteTopic(_) if validate_only => {}
        Change::DeleteTopic(_) => {
            let request =
                DeleteTopicsRequest::default().with_topic_names(deleted).with_timeout_ms(timeout_ms);
            for it in client.call_controller(&request, caps::DELETE_TOPICS)?.responses {
                record(&it.name.unwrap_or_default(), it.error_code, &it.error_message);
            }
        }
        _ => unreachable!("ACLs and roles change through the steps of their phase"),
    }
    Ok(errors)
}
