//! IncrementalAlterConfigs (44): single settings are set, deleted, appended to or subtracted from (KIP-339).

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{self, Audit};
use crate::definition::error_codes;
use crate::resource::{self, Changes};
use crate::wire::{outcome, owned};
use crate::{Api, Outcomes};
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{AlterOp, ApiError, Command, ConfigResource, SettingChange};
use ringlog_machine::cluster::security::acl::AclMode;
use serde_json::{Value, json};
use std::path::Path;

/// The audit log's names of the operations, by wire code.
const CONFIG_OPERATIONS: &[&str] = &["set", "delete", "append", "subtract"];

/// What to decide, and what is refused or done at once: levels of loggers are the broker's own, `alter` changes those
/// of this one.
#[must_use]
pub fn plan(
    request: &IncrementalAlterConfigsRequest,
    node_id: i32,
    mut alter: impl FnMut(&[SettingChange]) -> Result<(), ApiError>,
) -> Changes<Vec<SettingChange>> {
    let mut changes = Changes::default();
    for asked in &request.resources {
        let (kind, name) = (asked.resource_type, &asked.resource_name);
        if kind == resource::BROKER_LOGGER {
            let levels = this_broker(name, node_id).and_then(|()| settings(asked));
            changes.add_done(kind, name, levels.and_then(|levels| alter(&levels)));
        } else if kind == resource::GROUP {
            match settings(asked) {
                Ok(settings) => changes.add_group(name, settings),
                Err(error) => changes.add_done(kind, name, Err(error)),
            }
        } else {
            let change = resource::to_change(kind, name).and_then(|of| Ok((of, settings(asked)?)));
            changes.add(kind, name, change);
        }
    }
    changes
}

/// Refuses the loggers of another broker.
fn this_broker(name: &str, node_id: i32) -> Result<(), ApiError> {
    if resource::broker_id(name)? == node_id {
        return Ok(());
    }
    Err(resource::invalid(format!("Unexpected broker id, expected {node_id}, but received {name}")))
}

fn settings(asked: &AlterConfigsResource) -> Result<Vec<SettingChange>, ApiError> {
    let changes = asked.configs.iter().map(|config| {
        let op = match config.config_operation {
            0 => AlterOp::Set,
            1 => AlterOp::Delete,
            2 => AlterOp::Append,
            3 => AlterOp::Subtract,
            other => return Err(resource::invalid(format!("Unknown config operation type {other}."))),
        };
        Ok(SettingChange { name: config.name.to_string(), op, value: owned(config.value.as_ref()) })
    });
    changes.collect()
}

/// Refuses to cordon a directory that the broker does not have. `broker` is this broker's id and data directories.
pub fn check_cordoned(changes: &mut Changes<Vec<SettingChange>>, broker: (i32, &[&Path])) {
    changes.refuse(|of, changes| {
        let mut added = changes.iter().filter(|change| matches!(change.op, AlterOp::Set | AlterOp::Append));
        added.try_for_each(|change| {
            resource::check_cordoned(of, (&change.name, change.value.as_deref()), broker)
        })
    });
}

/// The command; none if everything was refused.
#[must_use]
pub fn to_command(
    request: &IncrementalAlterConfigsRequest,
    changes: &mut Changes<Vec<SettingChange>>,
) -> Option<Command> {
    let resources = std::mem::take(&mut changes.commands);
    (!resources.is_empty())
        .then_some(Command::IncrementalAlterConfigs { resources, validate_only: request.validate_only })
}

/// The response; `results` are in the order of the command's resources.
#[must_use]
pub fn reply(
    changes: Changes<Vec<SettingChange>>,
    results: Outcomes<ConfigResource, ()>,
) -> IncrementalAlterConfigsResponse {
    let responses = changes.outcomes(results).into_iter().map(|(kind, name, result)| {
        let (code, message) = outcome(&result);
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(kind)
            .with_resource_name(name)
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

impl Api for IncrementalAlterConfigsRequest {
    const PERMISSIONS: &[Permission] = &[
        permission!(AlterConfigs on Topic),
        permission!(AlterConfigs on Group),
        permission!(AlterConfigs on Cluster),
    ];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<IncrementalAlterConfigsResponse> {
        access::split(
            &mut self.resources,
            |of| {
                let modes =
                    of.configs.iter().filter(|config| config.name.as_str() == AclMode::SETTING).count();
                if of.resource_type == resource::BROKER && modes > 0 {
                    resource::authorize_mode_change(scope.access)?;
                    if modes == of.configs.len() {
                        return Ok(());
                    }
                }
                resource::authorize(scope.access, of.resource_type, &of.resource_name)
            },
            |of, error| {
                AlterConfigsResourceResponse::default()
                    .with_resource_type(of.resource_type)
                    .with_resource_name(of.resource_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(access::message(error))
            },
            |responses| IncrementalAlterConfigsResponse::default().with_responses(responses),
        )
    }

    fn merge(response: &mut IncrementalAlterConfigsResponse, denied: IncrementalAlterConfigsResponse) {
        response.responses.extend(denied.responses);
    }

    fn is_validate_only(&self) -> bool {
        self.validate_only
    }

    fn set_throttle_ms(response: &mut IncrementalAlterConfigsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &IncrementalAlterConfigsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: responses [code]);
    }
}

fn audit_items(request: &IncrementalAlterConfigsRequest, visit: &mut dyn FnMut(Value)) {
    for resource in &request.resources {
        let settings = resource.configs.iter().map(|config| {
            json!({
                "name": config.name.as_str(),
                "operation": audit::name(CONFIG_OPERATIONS, config.config_operation),
                "value": audit::shown(resource.resource_type, &config.name, config.value.as_ref()),
            })
        });
        visit(audit::config_resource(resource.resource_type, &resource.resource_name, settings));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::text;
    use kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig;
    use ringlog_machine::base::error::ErrorCode;

    #[test]
    fn operations_and_refusals() {
        let resource = |kind, name, op| {
            let config = AlterableConfig::default().with_name(text("k")).with_config_operation(op);
            AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_configs(vec![config.with_value(Some(text("v")))])
        };
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![
            resource(resource::TOPIC, "a", 0),
            resource(resource::TOPIC, "b", 9),
            resource(resource::BROKER_LOGGER, "1", 0),
            resource(resource::TOPIC, "c", 3),
        ]);
        let levels = |changes: &[SettingChange]| {
            assert_eq!((changes[0].name.as_str(), changes[0].op), ("k", AlterOp::Set));
            Err(ApiError::new(ErrorCode::INVALID_CONFIG, "Logger k does not exist!"))
        };
        let mut changes = plan(&request, 1, levels);
        let Some(Command::IncrementalAlterConfigs { resources, .. }) = to_command(&request, &mut changes)
        else {
            panic!("two resources can be changed")
        };
        assert_eq!(resources[0].1[0].op, AlterOp::Set);
        assert_eq!(resources[1].1[0].op, AlterOp::Subtract);
        let results = resources.into_iter().map(|(resource, _)| (resource, Ok(()))).collect();
        let response = reply(changes, Ok(results));
        let codes: Vec<i16> = response.responses.iter().map(|r| r.error_code).collect();
        assert_eq!(codes, [0, ErrorCode::INVALID_REQUEST.0, ErrorCode::INVALID_CONFIG.0, 0]);
        let message = response.responses[2].error_message.as_ref().unwrap();
        assert_eq!(&**message, "Logger k does not exist!");
    }

    #[test]
    fn groups_and_topics_keep_their_order_in_the_response() {
        let resources =
            [(resource::GROUP, "a"), (resource::TOPIC, "a"), (resource::GROUP, "b")].map(|(kind, name)| {
                AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name))
            });
        let mut changes =
            plan(&IncrementalAlterConfigsRequest::default().with_resources(resources.into()), 1, |_| Ok(()));
        let groups = vec![("a".into(), vec![]), ("b".into(), vec![])];
        assert_eq!(
            changes.group_command(false, true),
            Some(Command::AlterGroupConfigs { groups, replaces: false, validate_only: true })
        );
        changes.set_group_results([Ok(()), Err(ApiError::bare(ErrorCode::INVALID_CONFIG))]);
        let response = reply(changes, Err(ErrorCode::REQUEST_TIMED_OUT));
        assert_eq!(response.responses.iter().map(|it| it.error_code).collect::<Vec<_>>(), [0, 7, 40]);
    }

    #[test]
    fn loggers_of_another_broker_are_its_own() {
        let logger = |name| {
            AlterConfigsResource::default()
                .with_resource_type(resource::BROKER_LOGGER)
                .with_resource_name(text(name))
        };
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![
            logger("1"),
            logger("2"),
            logger(""),
        ]);
        let mut altered = 0;
        let changes = plan(&request, 1, |_| {
            altered += 1;
            Ok(())
        });
        let response = reply(changes, Ok(Vec::new()));
        let codes: Vec<i16> = response.responses.iter().map(|r| r.error_code).collect();
        assert_eq!((codes, altered), (vec![0, 42, 42], 1));
    }
}
