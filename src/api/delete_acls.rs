//! DeleteAcls (31): deletes the ACLs that each filter selects, and lists them.

use crate::api::create_acls::{NO_AUTHORIZER, invalid};
use crate::api::describe_acls::parse_filter;
use crate::api::wire::{outcome, text};
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::metadata::ApiError;
use ringlog_machine::security::acl::{Acl, AclFilter};
use ringlog_machine::security::request::ItemResult;

/// The response while the ACL mode is off.
#[must_use]
pub fn reply(request: &DeleteAclsRequest) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult::default()
        .with_error_code(ErrorCode::SECURITY_DISABLED.0)
        .with_error_message(Some(StrBytes::from_static_str(NO_AUTHORIZER)));
    DeleteAclsResponse::default().with_filter_results(vec![refused; request.filters.len()])
}

/// Each filter of the request, or why it is invalid.
pub(crate) fn plan(request: &DeleteAclsRequest) -> Vec<Result<AclFilter, ApiError>> {
    request.filters.iter().map(|filter| parse_filter(filter).map_err(invalid)).collect()
}

/// The response with the result of each filter.
pub(crate) fn respond(results: &[ItemResult]) -> DeleteAclsResponse {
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
