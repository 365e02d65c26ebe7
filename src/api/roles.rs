//! DescribeRoles (20013) and AlterRoles (20014). They are encoded like the [balancer's APIs](super::balance), and need the
//! same permissions as the APIs for ACLs.

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::metadata::ApiError;
use ringlog_machine::security::role::{Members, RoleChange};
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

json_messages! {
    DescribeRolesRequest: 1;
    DescribeRolesResponse: 0;
    AlterRolesRequest: 1;
    AlterRolesResponse: 0;
}

impl Request for DescribeRolesRequest {
    const KEY: i16 = 20_013;
    type Response = DescribeRolesResponse;
}

impl Request for AlterRolesRequest {
    const KEY: i16 = 20_014;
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
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterRolesResponse> {
        access::whole(scope.access.check_cluster(), |error| AlterRolesResponse(Err(access::api_error(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut AlterRolesResponse, _: i32) {}

    fn visit_error_codes(response: &AlterRolesResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |()| ErrorCode::NONE));
    }
}

/// Each member is an item, because the audit log truncates lists within an item.
fn audit_items(request: &AlterRolesRequest, visit: &mut dyn FnMut(Value)) {
    for change in &request.0 {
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
