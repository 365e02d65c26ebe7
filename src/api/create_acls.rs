//! CreateAcls (30): validates new ACLs as Kafka does, and refuses a principal that would match no client.

use crate::Api;
use crate::access::{self, Restricted, Scope, permission};
use crate::audit::{self, Audit};
use crate::definition::error_codes;
use crate::wire::outcome;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::acl::{
    Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType,
};
use ringlog_machine::cluster::security::authorizer::is_valid_range;
use ringlog_machine::cluster::security::request::{ItemResult, NAME_BYTES_MAX, check_principal};
use serde_json::{Value, json};

/// What Kafka says without an authorizer to who would change ACLs.
pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";

/// The response while the ACL mode is off.
#[must_use]
pub fn reply(request: &CreateAclsRequest) -> CreateAclsResponse {
    let refused = AclCreationResult::default()
        .with_error_code(ErrorCode::SECURITY_DISABLED.0)
        .with_error_message(Some(StrBytes::from_static_str(NO_AUTHORIZER)));
    CreateAclsResponse::default().with_results(vec![refused; request.creations.len()])
}

/// Each ACL of the request, or why it is invalid.
pub fn plan(request: &CreateAclsRequest) -> Vec<Result<Acl, ApiError>> {
    let check = |creation: &AclCreation| {
        let acl = parse(creation).map_err(invalid)?;
        check_principal(&acl.principal)?;
        Ok(acl)
    };
    request.creations.iter().map(check).collect()
}

/// The response with the result of each ACL.
pub fn respond(results: &[ItemResult]) -> CreateAclsResponse {
    let result =
        |(code, message)| AclCreationResult::default().with_error_code(code).with_error_message(message);
    CreateAclsResponse::default().with_results(results.iter().map(outcome).map(result).collect())
}

pub(super) fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

/// The value of a field with Kafka's wire code.
pub(super) fn known<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, String> {
    from_code(code).ok_or_else(|| format!("Invalid {field} {code}."))
}

fn parse(creation: &AclCreation) -> Result<Acl, String> {
    let acl = Acl {
        resource_type: known("resource type", creation.resource_type, ResourceType::from_code)?,
        pattern_type: known("pattern type", creation.resource_pattern_type, PatternType::from_code)?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: known("operation", creation.operation, Operation::from_code)?,
        permission: known("permission type", creation.permission_type, Permission::from_code)?,
    };
    check(&acl).map(|()| acl)
}

/// Checks the texts of a new ACL, except for the principal's type.
pub(super) fn check(acl: &Acl) -> Result<(), String> {
    let Acl { name, principal, host, .. } = acl;
    if [name, principal, host].iter().any(|text| text.len() > NAME_BYTES_MAX) {
        return Err(format!("A resource name, principal or host has at most {NAME_BYTES_MAX} bytes."));
    }
    if acl.resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
        return Err(format!("The cluster resource must be named {CLUSTER_NAME}."));
    }
    if name.is_empty() {
        return Err("The resource name must not be empty.".to_owned());
    }
    if host.contains('/') && !is_valid_range(host) {
        return Err(format!("Host `{host}` is not a valid CIDR range, such as 10.0.0.0/8."));
    }
    Ok(())
}

impl Api for CreateAclsRequest {
    const PERMISSIONS: &[access::Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<CreateAclsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let result = AclCreationResult::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error));
            CreateAclsResponse::default().with_results(vec![result; self.creations.len()])
        })
    }

    fn set_throttle_ms(response: &mut CreateAclsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &CreateAclsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: results [code]);
    }
}

fn audit_items(request: &CreateAclsRequest, visit: &mut dyn FnMut(Value)) {
    for acl in &request.creations {
        visit(json!({
            "principal": acl.principal.as_str(),
            "host": acl.host.as_str(),
            "permission": audit::acl_name::<Permission>(acl.permission_type),
            "operation": audit::acl_name::<Operation>(acl.operation),
            "resource_type": audit::acl_name::<ResourceType>(acl.resource_type),
            "pattern_type": audit::acl_name::<PatternType>(acl.resource_pattern_type),
            "resource": acl.resource_name.as_str(),
        }));
    }
}
