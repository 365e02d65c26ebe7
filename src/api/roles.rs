//! DescribeRoles (20013), AlterRoles (20014) and AlterAccess (20015). They are encoded like the
//! [balancer's APIs](super::balance), and need the same permissions as the APIs for ACLs.

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::create_acls;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::request::AccessChange;
use ringlog_machine::cluster::security::role::{Members, RoleChange};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeRolesRequest {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeRolesResponse(pub Result<DescribedRoles, ApiError>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribedRoles {
    pub roles: Members,
    /// Whether a listener of this broker reads groups from tokens.
    pub has_groups_claim: bool,
}

/// All changes take effect, in order, or none does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterRolesRequest(pub Vec<RoleChange>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterRolesResponse(pub Result<(), ApiError>);

/// Changes roles and ACLs in one entry of the metadata log, so that no broker sees a part of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterAccessRequest(pub AccessChange);

impl AlterAccessRequest {
    /// Checks the new ACLs as CreateAcls does.
    pub fn check(&self, are_acls_off: bool) -> Result<(), ApiError> {
        let AccessChange { create_acls: created, delete_acls: deleted, .. } = &self.0;
        if are_acls_off && created.len() + deleted.len() > 0 {
            return Err(ApiError::new(ErrorCode::SECURITY_DISABLED, create_acls::NO_AUTHORIZER));
        }
        created.iter().try_for_each(|acl| create_acls::check(acl).map_err(create_acls::invalid))
    }
}

json_messages! {
    DescribeRolesRequest: 1;
    DescribeRolesResponse: 0;
    AlterRolesRequest: 1;
    AlterRolesResponse: 0;
    AlterAccessRequest: 1;
}

impl Request for DescribeRolesRequest {
    const KEY: i16 = 20_013;
    type Response = DescribeRolesResponse;
}

impl Request for AlterRolesRequest {
    const KEY: i16 = 20_014;
    type Response = AlterRolesResponse;
}

impl Request for AlterAccessRequest {
    const KEY: i16 = 20_015;
    type Response = AlterRolesResponse;
}

impl Api for DescribeRolesRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeRolesResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeRolesResponse(Err(access::api_error(error)))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeRolesResponse, _: i32) {}

    fn visit_error_codes(response: &DescribeRolesResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}

impl Api for AlterRolesRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(|request, visit| audit_roles(&request.0, visit));

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterRolesResponse> {
        access::whole(scope.access.check_cluster(), |error| AlterRolesResponse(Err(access::api_error(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut AlterRolesResponse, _: i32) {}

    fn visit_error_codes(response: &AlterRolesResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |()| ErrorCode::NONE));
    }
}

impl Api for AlterAccessRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_access);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterRolesResponse> {
        access::whole(scope.access.check_cluster(), |error| AlterRolesResponse(Err(access::api_error(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut AlterRolesResponse, _: i32) {}

    fn visit_error_codes(response: &AlterRolesResponse, visit: &mut dyn FnMut(ErrorCode)) {
        AlterRolesRequest::visit_error_codes(response, visit);
    }
}

/// The items of AlterRoles, and those of CreateAcls with the key `change`.
fn audit_access(request: &AlterAccessRequest, visit: &mut dyn FnMut(Value)) {
    audit_roles(&request.0.roles, visit);
    for (change, acls) in [("create", &request.0.create_acls), ("delete", &request.0.delete_acls)] {
        for acl in acls {
            visit(json!({
                "change": change,
                "principal": acl.principal,
                "host": acl.host,
                "permission": acl.permission.name(),
                "operation": acl.operation.name(),
                "resource_type": acl.resource_type.name(),
                "pattern_type": acl.pattern_type.name(),
                "resource": acl.name,
            }));
        }
    }
}

/// Each member is an item, because the audit log truncates lists within an item.
fn audit_roles(changes: &[RoleChange], visit: &mut dyn FnMut(Value)) {
    for change in changes {
        let (operation, role, members) = change.parts();
        if matches!(change, RoleChange::Create { .. } | RoleChange::Delete { .. }) {
            visit(json!({ "operation": operation, "role": role }));
        }
        let operation = if matches!(change, RoleChange::Remove { .. }) { "remove" } else { "add" };
        members
            .iter()
            .for_each(|member| visit(json!({ "operation": operation, "role": role, "member": member })));
    }
}
