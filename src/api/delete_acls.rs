//! DeleteAcls (31): deletes the ACLs that each filter selects, and lists them.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{self, Audit};
use crate::create_acls::{NO_AUTHORIZER, invalid};
use crate::definition::error_codes;
use crate::describe_acls::parse_filter;
use crate::wire::{outcome, owned, text};
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::acl::{self, Acl, AclFilter, Operation, PatternType, ResourceType};
use ringlog_machine::cluster::security::request::ItemResult;
use serde_json::{Value, json};

/// The response while the ACL mode is off.
#[must_use]
pub fn reply(request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult::default()
        .with_error_code(ErrorCode::SECURITY_DISABLED.0)
        .with_error_message(Some(StrBytes::from_static_str(NO_AUTHORIZER)));
    DeleteAclsResponse::default().with_filter_results(vec![refused; request.filters.len()])
}

/// Each filter of the request, or why it is invalid.
pub fn plan(request: &DeleteAclsRequest) -> Vec<Result<AclFilter, ApiError>> {
    request.filters.iter().map(|filter| parse_filter(filter).map_err(invalid)).collect()
}

/// The response with the result of each filter.
pub fn respond(results: &[ItemResult]) -> DeleteAclsResponse {
    let filter_result = |result: &ItemResult| {
        let (code, message) = outcome(result);
        DeleteAclsFilterResult::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_matching_acls(result.iter().flatten().map(deleted).collect())
    };
    DeleteAclsResponse::default().with_filter_results(results.iter().map(filter_result).collect())
}

fn deleted(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern_type.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

impl Api for DeleteAclsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteAclsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let result = DeleteAclsFilterResult::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error));
            DeleteAclsResponse::default().with_filter_results(vec![result; self.filters.len()])
        })
    }

    fn set_throttle_ms(response: &mut DeleteAclsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DeleteAclsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: filter_results [code matching_acls [code]]);
    }
}

fn audit_items(request: &DeleteAclsRequest, visit: &mut dyn FnMut(Value)) {
    for filter in &request.filters {
        visit(json!({
            "principal": owned(filter.principal_filter.as_ref()),
            "host": owned(filter.host_filter.as_ref()),
            "permission": audit::acl_name::<acl::Permission>(filter.permission_type),
            "operation": audit::acl_name::<Operation>(filter.operation),
            "resource_type": audit::acl_name::<ResourceType>(filter.resource_type_filter),
            "pattern_type": audit::acl_name::<PatternType>(filter.pattern_type_filter),
            "resource": owned(filter.resource_name_filter.as_ref()),
        }));
    }
}
