//! Reads the state of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::ListPartitionReassignmentsRequest;

use super::model::{Actual, Kind, Roles, Scope, Topic};
use crate::permissions::{self, Visibility, may_on_cluster};
use crate::{acl, quota, topic};
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::{Client, caps, check};
use ringlog_client::settings::{self, Resource};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::Operation;

/// The most topics that one request describes.
const BATCH_TOPICS: usize = 200;

/// Reads these kinds except roles, and the settings of the topics that `is_wanted` selects.
pub(super) fn fetch(client: &mut Client, kinds: &[Kind], is_wanted: &dyn Fn(&str) -> bool) -> Result<Actual> {
    let mut actual = Actual::default();
    if kinds.contains(&Kind::Settings) {
        for setting in client.retry(|client| Resource::AllBrokers.describe(client))? {
            match setting.value {
                Some(value) if !setting.is_sensitive => {
                    drop(actual.state.settings.insert(setting.name, value))
                }
                _ => drop(actual.secrets.insert(setting.name)),
            }
        }
    }
    if kinds.contains(&Kind::Topics) {
        fetch_topics(client, is_wanted, &mut actual)?;
    }
    if kinds.contains(&Kind::Acls) {
        let acls = enabled_acls(client)?;
        actual.are_acls_off = acls.is_none();
        actual.state.acls = acls.unwrap_or_default();
        actual.metadata_level = client.retry(Client::metadata_level)?;
    }
    if kinds.contains(&Kind::Quotas) {
        for quota::Entry { entity, values } in quota::describe(client, &quota::Entity::new())? {
            let values = values.into_iter().map(|(name, value)| (name, value.to_string()));
            actual.state.quotas.insert(entity, values.collect());
        }
    }
    Ok(actual)
}

/// `None` if the cluster does not support roles.
pub(super) fn roles(client: &mut Client) -> Result<Option<Roles>> {
    match client.describe_roles() {
        Err(error) if error.is_unsupported() => Ok(None),
        result => result.map(Some),
    }
}

/// `None` while the ACL APIs are disabled.
pub(super) fn enabled_acls(client: &mut Client) -> Result<Option<BTreeSet<acl::Entry>>> {
    match acl::describe(client) {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
        result => result.map(Some),
    }
}

fn fetch_topics(client: &mut Client, is_wanted: &dyn Fn(&str) -> bool, actual: &mut Actual) -> Result<()> {
    // Drops the cached topics, some of which may be deleted.
    client.reset();
    let moving = moving_factors(client)?;
    for info in client.retry(Client::all_topics)? {
        let replicas = info.partitions.iter().map(|it| it.replicas.len());
        let factor = replicas.chain(moving.get(&info.name).copied()).min();
        let found = Topic {
            partitions: i32::try_from(info.partitions.len()).ok(),
            replication_factor: factor.and_then(|it| i16::try_from(it).ok()),
            ..Topic::default()
        };
        actual.internal.extend(topic::is_internal(&info).then(|| info.name.clone()));
        actual.state.topics.insert(info.name, found);
    }
    let names: Vec<String> = actual.state.topics.keys().filter(|name| is_wanted(name)).cloned().collect();
    for batch in names.chunks(BATCH_TOPICS) {
        for (name, settings) in client.retry(|client| settings::of_topics(client, batch))? {
            let own = settings.into_iter().filter(|it| it.source == "topic" && !it.is_sensitive);
            let own = own.filter_map(|it| Some((it.name, it.value?))).collect();
            actual.state.topics.entry(name).and_modify(|topic| topic.settings = own);
        }
    }
    Ok(())
}

/// The replication factors of the topics that are being moved, whose metadata lists the old and the new replicas.
fn moving_factors(client: &mut Client) -> Result<BTreeMap<String, usize>> {
    if !may_on_cluster(client, Operation::Describe)? {
        return Ok(BTreeMap::new());
    }
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    client.retry(|client| {
        let response = client.call_controller(&request, caps::ANY)?;
        check(response.error_code, || "listing reassignments".to_owned(), response.error_message.as_ref())?;
        let factors = response.topics.iter().filter_map(|topic| {
            let targets = topic
                .partitions
                .iter()
                .map(|it| it.replicas.len().saturating_sub(it.removing_replicas.len()));
            Some((topic.name.to_string(), targets.min()?))
        });
        Ok(factors.collect())
    })
}

/// Whether the caller sees every topic of the scope.
pub(super) fn visibility(client: &mut Client, scope: &Scope) -> Result<Visibility> {
    let mut wildcards: Vec<String> = scope.prefixes.iter().map(|prefix| format!("{prefix}*")).collect();
    wildcards.extend(scope.prefixes.is_empty().then(|| "*".to_owned()));
    permissions::visibility(client, &wildcards, &|name| scope.covers(Kind::Topics, name))
}
