//! AlterConfigs (33): what is set on a resource becomes exactly what is given. Kafka prefers IncrementalAlterConfigs.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{self, Audit};
use crate::definition::error_codes;
use crate::resource::Changes;
use crate::wire::outcome;
use crate::{Api, Outcomes, resource};
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{AlterOp, Command, ConfigResource, SettingChange};
use ringlog_machine::cluster::security::acl::AclMode;
use serde_json::{Value, json};
use std::path::Path;

/// The settings that a resource is to have.
pub type Settings = Vec<(String, Option<String>)>;

/// What to decide, and what is refused at once.
#[must_use]
pub fn plan(request: &AlterConfigsRequest) -> Changes<Settings> {
    let mut changes = Changes::default();
    for asked in &request.resources {
        let settings =
            asked.configs.iter().map(|c| (c.name.to_string(), c.value.as_ref().map(|v| v.to_string())));
        if asked.resource_type == resource::GROUP {
            let settings = settings.map(|(name, value)| SettingChange { name, op: AlterOp::Set, value });
            changes.add_group(&asked.resource_name, settings.collect());
            continue;
        }
        let change = resource::to_change(asked.resource_type, &asked.resource_name)
            .map(|resource| (resource, settings.collect()));
        changes.add(asked.resource_type, &asked.resource_name, change);
    }
    changes
}

/// Refuses to cordon a directory that the broker does not have. `broker` is this broker's id and data directories.
pub fn check_cordoned(changes: &mut Changes<Settings>, broker: (i32, &[&Path])) {
    changes.refuse(|of, settings| {
        settings
            .iter()
            .try_for_each(|(name, value)| resource::check_cordoned(of, (name, value.as_deref()), broker))
    });
}

/// The command; none if everything was refused.
#[must_use]
pub fn to_command(request: &AlterConfigsRequest, changes: &mut Changes<Settings>) -> Option<Command> {
    let resources = std::mem::take(&mut changes.commands);
    (!resources.is_empty())
        .then_some(Command::AlterConfigs { resources, validate_only: request.validate_only })
}

/// The response; `results` are in the order of the command's resources.
#[must_use]
pub fn reply(changes: Changes<Settings>, results: Outcomes<ConfigResource, ()>) -> AlterConfigsResponse {
    let responses = changes.outcomes(results).into_iter().map(|(kind, name, result)| {
        let (code, message) = outcome(&result);
        AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(kind)
            .with_resource_name(name)
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

impl Api for AlterConfigsRequest {
    const PERMISSIONS: &[Permission] = &[
        permission!(AlterConfigs on Topic),
        permission!(AlterConfigs on Group),
        permission!(AlterConfigs on Cluster),
    ];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterConfigsResponse> {
        access::split(
            &mut self.resources,
            |of| {
                resource::authorize(scope.access, of.resource_type, &of.resource_name)?;
                // Clients of this API send back the settings that they have read. Leaving the mode out keeps it.
                let stored = scope.image.cluster_settings().get(AclMode::SETTING).map(String::as_str);
                let mut given = of.configs.iter().filter(|config| config.name.as_str() == AclMode::SETTING);
                if of.resource_type == resource::BROKER
                    && given.any(|config| config.value.as_deref() != stored)
                {
                    resource::authorize_mode_change(scope.access)?;
                }
                Ok(())
            },
            |of, error| {
                AlterConfigsResourceResponse::default()
                    .with_resource_type(of.resource_type)
                    .with_resource_name(of.resource_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(access::message(error))
            },
            |responses| AlterConfigsResponse::default().with_responses(responses),
        )
    }

    fn merge(response: &mut AlterConfigsResponse, denied: AlterConfigsResponse) {
        response.responses.extend(denied.responses);
    }

    fn is_validate_only(&self) -> bool {
        self.validate_only
    }

    fn set_throttle_ms(response: &mut AlterConfigsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AlterConfigsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: responses [code]);
    }
}

fn audit_items(request: &AlterConfigsRequest, visit: &mut dyn FnMut(Value)) {
    for resource in &request.resources {
        let settings = resource.configs.iter().map(|config| {
            json!({
                "name": config.name.as_str(),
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
    use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
    use ringlog_machine::base::error::ErrorCode;
    use ringlog_machine::cluster::metadata::ApiError;

    #[test]
    fn results_meet_their_resources() {
        let resource = |kind, name| {
            let config =
                AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("5")));
            AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_configs(vec![config])
        };
        let request = AlterConfigsRequest::default().with_validate_only(true).with_resources(vec![
            resource(resource::TOPIC, "a"),
            resource(resource::BROKER_LOGGER, "1"),
            resource(resource::BROKER, "x"),
            resource(resource::BROKER, ""),
            resource(resource::BROKER, "2"),
        ]);
        let mut changes = plan(&request);
        let Some(Command::AlterConfigs { resources, validate_only: true }) =
            to_command(&request, &mut changes)
        else {
            panic!("three resources can be changed")
        };
        let wanted = [ConfigResource::Topic("a".into()), ConfigResource::Cluster, ConfigResource::Broker(2)];
        assert_eq!(resources.iter().map(|(resource, _)| resource.clone()).collect::<Vec<_>>(), wanted);
        assert_eq!(resources[0].1, [("retention.ms".to_owned(), Some("5".to_owned()))]);
        let error = ApiError::new(ErrorCode::INVALID_CONFIG, "no");
        let results = wanted.into_iter().zip([Ok(()), Err(error), Ok(())]).collect();
        let response = reply(changes, Ok(results));
        let codes: Vec<_> =
            response.responses.iter().map(|r| (r.error_code, r.error_message.is_some())).collect();
        let invalid = ErrorCode::INVALID_REQUEST.0;
        let config = ErrorCode::INVALID_CONFIG.0;
        assert_eq!(codes, [(0, false), (invalid, true), (invalid, true), (config, true), (0, false)]);
        let response = reply(plan(&request), Err(ErrorCode::REQUEST_TIMED_OUT));
        assert_eq!(response.responses[0].error_code, ErrorCode::REQUEST_TIMED_OUT.0);
        assert_eq!(response.responses[1].error_code, invalid, "what was refused keeps its reason");
    }
}
