//! DescribeAcls (29): lists the ACLs that a filter selects. While the ACL mode is off it is refused, as by a Kafka without an
//! authorizer; MirrorMaker 2, which copies ACLs by default, then continues without them.

use crate::Api;
use crate::access::{self, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::create_acls::{invalid, known};
use crate::wire::{outcome, owned, text};
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::{
    ANY_CODE, Acl, AclFilter, Acls, MATCH_CODE, Operation, PatternFilter, PatternType, Permission,
    ResourceType,
};

/// The response while the ACL mode is off.
#[must_use]
pub fn reply() -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(ErrorCode::SECURITY_DISABLED.0)
        .with_error_message(Some(StrBytes::from_static_str("No Authorizer is configured on the broker")))
}

/// The response with the selected ACLs, grouped by pattern.
pub fn respond(request: &DescribeAclsRequest, acls: &Acls) -> DescribeAclsResponse {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter.clone())
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter.clone())
        .with_host_filter(request.host_filter.clone())
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let filter = parse_filter(&filter).map_err(invalid);
    let selected = filter.iter().flat_map(|filter| acls.candidates(filter).filter(|acl| filter.matches(acl)));
    let selected: Vec<&Acl> = selected.collect();
    let is_same_pattern = |a: &&Acl, b: &&Acl| {
        (a.resource_type, a.pattern_type) == (b.resource_type, b.pattern_type) && a.name == b.name
    };
    let (code, message) = outcome(&filter);
    DescribeAclsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_resources(selected.chunk_by(is_same_pattern).map(resource).collect())
}

fn resource(acls: &[&Acl]) -> DescribeAclsResource {
    let description = |acl: &&Acl| {
        AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    DescribeAclsResource::default()
        .with_resource_type(acls[0].resource_type.code())
        .with_resource_name(text(&acls[0].name))
        .with_pattern_type(acls[0].pattern_type.code())
        .with_acls(acls.iter().map(description).collect())
}

/// Parses a filter. DescribeAcls and DeleteAcls have the same fields for it.
pub(super) fn parse_filter(filter: &DeleteAclsFilter) -> Result<AclFilter, String> {
    fn or_any<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<Option<T>, String> {
        (code != ANY_CODE).then(|| known(field, code, from_code)).transpose()
    }
    Ok(AclFilter {
        resource_type: or_any("resource type", filter.resource_type_filter, ResourceType::from_code)?,
        pattern: match filter.pattern_type_filter {
            ANY_CODE => PatternFilter::Any,
            MATCH_CODE => PatternFilter::Match,
            code => PatternFilter::Exact(known("pattern type", code, PatternType::from_code)?),
        },
        name: owned(filter.resource_name_filter.as_ref()),
        principal: owned(filter.principal_filter.as_ref()),
        host: owned(filter.host_filter.as_ref()),
        operation: or_any("operation", filter.operation, Operation::from_code)?,
        permission: or_any("permission type", filter.permission_type, Permission::from_code)?,
    })
}

impl Api for DescribeAclsRequest {
    const PERMISSIONS: &[access::Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeAclsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeAclsResponse::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error))
        })
    }

    fn set_throttle_ms(response: &mut DescribeAclsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeAclsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}
