//! Authorizes requests that read or change settings.

use super::rules::ALTER_ACL_MODE;
use super::{Access, Restrict, Restricted, Scope, message, split};
use crate::api::resource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::*;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::security::acl::{AclMode, CLUSTER_NAME};

/// Brokers, their loggers and client metrics belong to the cluster.
fn check(access: Access<'_>, kind: i8, name: &str) -> Result<(), ErrorCode> {
    match kind {
        resource::TOPIC => access.check_topic(name),
        resource::GROUP => access.check_group(name),
        _ => access.check_cluster(),
    }
}

fn check_mode_change(access: Access<'_>) -> Result<(), ErrorCode> {
    access.require(ALTER_ACL_MODE, CLUSTER_NAME)
}

impl Restrict for DescribeConfigsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeConfigsResponse> {
        split(
            &mut self.resources,
            |of| check(scope.access, of.resource_type, &of.resource_name),
            |of, error| {
                DescribeConfigsResult::default()
                    .with_resource_type(of.resource_type)
                    .with_resource_name(of.resource_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(message(error))
            },
            |results| DescribeConfigsResponse::default().with_results(results),
        )
    }

    fn merge(response: &mut DescribeConfigsResponse, denied: DescribeConfigsResponse) {
        response.results.extend(denied.results);
    }
}

impl Restrict for AlterConfigsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterConfigsResponse> {
        split(
            &mut self.resources,
            |of| {
                check(scope.access, of.resource_type, &of.resource_name)?;
                // Clients of this API send back the settings that they have read. Leaving the mode out keeps it.
                let stored = scope.image.cluster_settings().get(AclMode::SETTING).map(String::as_str);
                let mut given = of.configs.iter().filter(|config| config.name.as_str() == AclMode::SETTING);
                if of.resource_type == resource::BROKER
                    && given.any(|config| config.value.as_deref() != stored)
                {
                    check_mode_change(scope.access)?;
                }
                Ok(())
            },
            |of, error| {
                alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(of.resource_type)
                    .with_resource_name(of.resource_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(message(error))
            },
            |responses| AlterConfigsResponse::default().with_responses(responses),
        )
    }

    fn merge(response: &mut AlterConfigsResponse, denied: AlterConfigsResponse) {
        response.responses.extend(denied.responses);
    }
}

impl Restrict for IncrementalAlterConfigsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<IncrementalAlterConfigsResponse> {
        split(
            &mut self.resources,
            |of| {
                let modes =
                    of.configs.iter().filter(|config| config.name.as_str() == AclMode::SETTING).count();
                if of.resource_type == resource::BROKER && modes > 0 {
                    check_mode_change(scope.access)?;
                    if modes == of.configs.len() {
                        return Ok(());
                    }
                }
                check(scope.access, of.resource_type, &of.resource_name)
            },
            |of, error| {
                incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                    .with_resource_type(of.resource_type)
                    .with_resource_name(of.resource_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(message(error))
            },
            |responses| IncrementalAlterConfigsResponse::default().with_responses(responses),
        )
    }

    fn merge(response: &mut IncrementalAlterConfigsResponse, denied: IncrementalAlterConfigsResponse) {
        response.responses.extend(denied.responses);
    }
}
