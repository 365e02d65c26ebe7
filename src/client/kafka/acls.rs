//! ACLs in Kafka's messages.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::wire_text;
use ringlog_machine::cluster::security::acl::{
    ANY_CODE, Acl, Operation, PatternType, Permission, ResourceType,
};

/// The request for all ACLs.
pub fn describe_request() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY_CODE)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY_CODE)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY_CODE)
        .with_permission_type(ANY_CODE)
}

/// The request that creates these ACLs.
pub fn create_request(acls: impl Iterator<Item = Acl>) -> CreateAclsRequest {
    let creations = acls.map(|acl| {
        AclCreation::default()
            .with_resource_type(acl.resource_type.code())
            .with_resource_name(wire_text(&acl.name))
            .with_resource_pattern_type(acl.pattern_type.code())
            .with_principal(wire_text(&acl.principal))
            .with_host(wire_text(&acl.host))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    CreateAclsRequest::default().with_creations(creations.collect())
}

/// The request that deletes exactly these ACLs.
pub fn delete_request(acls: impl Iterator<Item = Acl>) -> DeleteAclsRequest {
    let filters = acls.map(|acl| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(acl.resource_type.code())
            .with_resource_name_filter(Some(wire_text(&acl.name)))
            .with_pattern_type_filter(acl.pattern_type.code())
            .with_principal_filter(Some(wire_text(&acl.principal)))
            .with_host_filter(Some(wire_text(&acl.host)))
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DeleteAclsRequest::default().with_filters(filters.collect())
}

/// `None` if a code is unknown.
pub fn decode(resource: &DescribeAclsResource, acl: &AclDescription) -> Option<Acl> {
    Some(Acl {
        principal: acl.principal.to_string(),
        resource_type: ResourceType::from_code(resource.resource_type)?,
        name: resource.resource_name.to_string(),
        pattern_type: PatternType::from_code(resource.pattern_type)?,
        operation: Operation::from_code(acl.operation)?,
        permission: Permission::from_code(acl.permission_type)?,
        host: acl.host.to_string(),
    })
}
