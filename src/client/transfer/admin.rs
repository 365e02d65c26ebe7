//! Kafka's requests for settings, ACLs and quotas, and Ringlog's for roles.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest,
};

use super::cluster::{in_order, item, malformed};
use crate::kafka::error::{ClientError, Result};
use crate::kafka::{Client, acls, caps, check, wire_text};
use crate::settings::{GROUP, alterable};
use ringlog_api::create_acls;
use ringlog_api::roles::DescribeRolesRequest;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::levels::LEVEL_FLOOR;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::quota::{Entity, QuotaKey};
use ringlog_machine::cluster::security::request::QuotaChange;
use ringlog_machine::cluster::security::role::Members;
use ringlog_transfer::contract::Reply;
use ringlog_transfer::contract::kafka::{Access, ConfigChanges, ConfigEntry, Resource};

/// Kafka's resource type.
const TOPIC: i8 = 2;
/// Kafka's config sources for a topic's and a group's own settings.
const OWN_SOURCES: [i8; 2] = [1, 8];

fn type_and_name(resource: &Resource) -> (i8, &str) {
    match resource {
        Resource::Topic(name) => (TOPIC, name),
        Resource::Group(name) => (GROUP, name),
    }
}

pub(super) fn describe_configs(client: &mut Client, resources: &[Resource]) -> Result<Reply> {
    let wanted = resources.iter().map(type_and_name).map(|(kind, name)| {
        let resource = DescribeConfigsResource::default().with_resource_type(kind);
        resource.with_resource_name(wire_text(name)).with_configuration_keys(None)
    });
    let response =
        client.call_any(&DescribeConfigsRequest::default().with_resources(wanted.collect()), caps::ANY)?;
    let results = response.results.iter().map(|result| {
        let entries = result.configs.iter().filter_map(|it| {
            let is_own = OWN_SOURCES.contains(&it.config_source);
            Some(ConfigEntry { name: it.name.to_string(), value: it.value.as_ref()?.to_string(), is_own })
        });
        let entries = item(result.error_code, result.error_message.as_ref()).map(|()| entries.collect());
        ((result.resource_type, result.resource_name.as_str()), entries)
    });
    in_order(resources.iter().map(type_and_name), results).map(Reply::Configs)
}

pub(super) fn alter_configs(client: &mut Client, changes: &[(Resource, ConfigChanges)]) -> Result<Reply> {
    let resources = changes.iter().map(|(resource, changes)| {
        let (kind, name) = type_and_name(resource);
        let configs = changes.iter().map(|(name, value)| alterable((name, value.as_deref())));
        let resource = AlterConfigsResource::default().with_resource_type(kind);
        resource.with_resource_name(wire_text(name)).with_configs(configs.collect())
    });
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    let response = client.call_any(&request, caps::ANY)?;
    let results = response.responses.iter().map(|it| {
        ((it.resource_type, it.resource_name.as_str()), item(it.error_code, it.error_message.as_ref()))
    });
    in_order(changes.iter().map(|(resource, _)| type_and_name(resource)), results).map(Reply::Altered)
}

/// ACLs and roles take two requests. Roles from before a change and ACLs from after it could allow what neither state
/// allows, so the roles are read on both sides of the ACLs.
pub(super) fn describe_access(client: &mut Client) -> Result<Reply> {
    let metadata_level = client.metadata_level()?;
    // The source of a migration may be Kafka, or an older Ringlog without roles.
    let describe_roles = |client: &mut Client| match metadata_level >= LEVEL_FLOOR {
        true => client.call_roles(&DescribeRolesRequest {}, "listing roles", |it| it.0).map(|it| it.roles),
        false => Ok(Members::new()),
    };
    let mut access = Access { metadata_level, ..Access::default() };
    access.rules.roles = describe_roles(client)?;
    let response = client.call_any(&acls::describe_request(), caps::ANY)?;
    access.is_off = response.error_code == ErrorCode::SECURITY_DISABLED.0;
    if !access.is_off {
        check(response.error_code, || "listing ACLs".to_owned(), response.error_message.as_ref())?;
    }
    if describe_roles(client)? != access.rules.roles {
        let what = "the roles changed while the ACLs were read".to_owned();
        return Err(ClientError::Kafka { code: ErrorCode::REQUEST_TIMED_OUT, what, message: None });
    }
    for resource in &response.resources {
        for acl in &resource.acls {
            match acls::decode(resource, acl) {
                Some(acl) => _ = access.rules.acls.insert(acl),
                None => access.unsupported.push(format!(
                    "the ACL of {} for operation {} on `{}` of resource type {}",
                    acl.principal, acl.operation, resource.resource_name, resource.resource_type
                )),
            }
        }
    }
    let checked = create_acls::plan(&acls::create_request(access.rules.acls.iter().cloned()));
    for (acl, result) in access.rules.acls.iter().zip(checked) {
        access.invalid.extend(result.err().map(|error| (acl.clone(), error.message)));
    }
    Ok(Reply::Access(Box::new(access)))
}

pub(super) fn describe_quotas(client: &mut Client) -> Result<Reply> {
    let response = client.call_any(&DescribeClientQuotasRequest::default(), caps::ANY)?;
    check(response.error_code, || "listing quotas".to_owned(), response.error_message.as_ref())?;
    let (mut quotas, mut unsupported) = (Vec::new(), Vec::new());
    for entry in response.entries.unwrap_or_default() {
        let parts = entry.entity.iter().map(|it| (it.entity_type.as_str(), it.entity_name.as_deref()));
        let (entity, mut values) = (Entity::from_parts(parts.clone()), Vec::new());
        for it in &entry.values {
            match QuotaKey::from_name(&it.key).filter(|_| entity.is_some()) {
                Some(key) => values.push((key, Some(it.value))),
                None => {
                    let names =
                        parts.clone().map(|(kind, name)| format!("{kind} {}", name.unwrap_or("<default>")));
                    unsupported.push(format!(
                        "the quota {} of {}",
                        it.key,
                        names.collect::<Vec<_>>().join(", ")
                    ));
                }
            }
        }
        values.sort_by_key(|(key, _)| *key);
        quotas.extend(entity.filter(|_| !values.is_empty()).map(|entity| QuotaChange { entity, values }));
    }
    Ok(Reply::Quotas { quotas, unsupported })
}

pub(super) fn alter_quotas(client: &mut Client, changes: &[QuotaChange]) -> Result<Reply> {
    let entries = changes.iter().map(|change| {
        let parts = change.entity.parts().map(|(kind, name)| {
            EntityData::default().with_entity_type(wire_text(kind)).with_entity_name(name.map(wire_text))
        });
        let operations = change.values.iter().map(|(key, value)| {
            let operation = OpData::default().with_key(wire_text(key.name()));
            operation.with_value(value.unwrap_or(0.0)).with_remove(value.is_none())
        });
        EntryData::default().with_entity(parts.collect()).with_ops(operations.collect())
    });
    let response =
        client.call_any(&AlterClientQuotasRequest::default().with_entries(entries.collect()), caps::ANY)?;
    let results = response.entries.iter().map(|it| item(it.error_code, it.error_message.as_ref()));
    altered(changes.len(), results.collect())
}

/// For responses in which Ringlog keeps the order of the request.
fn altered(requested: usize, results: Vec<std::result::Result<(), ApiError>>) -> Result<Reply> {
    match results.len() {
        count if count == requested => Ok(Reply::Altered(results)),
        count => Err(malformed(format!("{count} results instead of {requested}"))),
    }
}
