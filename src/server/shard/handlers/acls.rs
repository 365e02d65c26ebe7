//! The admin APIs for ACLs, roles, quotas and SCRAM credentials. Reads use this shard's image; changes go to the controller.

use super::Call;
use crate::shard::{access, bootstrap, controller};
use kafka_protocol::messages::*;
use ringlog_api::access::Authorized;
use ringlog_api::roles::{
    AlterAccessRequest, AlterRolesRequest, AlterRolesResponse, DescribeRolesRequest, DescribeRolesResponse,
    DescribedRoles,
};
use ringlog_api::{
    alter_client_quotas, alter_user_scram_credentials, create_acls, delete_acls, describe_acls,
    describe_client_quotas, describe_user_scram_credentials,
};
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::credential::LoginSecret;
use ringlog_machine::cluster::security::request::{ItemResult, Request, check_access_level};

pub(super) async fn describe_acls(
    call: &Call,
    request: Authorized<DescribeAclsRequest>,
) -> DescribeAclsResponse {
    if access::is_off(&call.shard) {
        return describe_acls::reply();
    }
    describe_acls::respond(&request, call.shard.image().acls())
}

pub(super) async fn create_acls(call: &Call, request: Authorized<CreateAclsRequest>) -> CreateAclsResponse {
    if access::is_off(&call.shard) {
        return create_acls::reply(&request);
    }
    let planned = create_acls::plan(&request);
    create_acls::respond(&submit(call, planned, Request::CreateAcls).await)
}

pub(super) async fn delete_acls(call: &Call, request: Authorized<DeleteAclsRequest>) -> DeleteAclsResponse {
    if access::is_off(&call.shard) {
        return delete_acls::reply(&request);
    }
    delete_acls::respond(&submit(call, delete_acls::plan(&request), Request::DeleteAcls).await)
}

pub(super) async fn describe_roles(
    call: &Call,
    _: Authorized<DescribeRolesRequest>,
) -> DescribeRolesResponse {
    let image = call.shard.image();
    let mut validators =
        call.shard.security().listeners.iter().filter_map(|listener| listener.oauth.as_ref());
    DescribeRolesResponse(Ok(DescribedRoles {
        roles: image.acls().roles().to_members(),
        has_groups_claim: validators.any(|validator| validator.has_groups_claim()),
    }))
}

pub(super) async fn alter_roles(call: &Call, request: Authorized<AlterRolesRequest>) -> AlterRolesResponse {
    let request = Request::AlterRoles(request.into_inner().0);
    AlterRolesResponse(controller::alter_security(&call.shard, request).await.map(drop))
}

pub(super) async fn alter_access(call: &Call, request: Authorized<AlterAccessRequest>) -> AlterRolesResponse {
    let altered = async {
        check_access_level(&call.shard.image())?;
        request.check(access::is_off(&call.shard))?;
        controller::alter_security(&call.shard, Request::AlterAccess(request.into_inner().0)).await.map(drop)
    };
    AlterRolesResponse(altered.await)
}

pub(super) async fn describe_client_quotas(
    call: &Call,
    request: Authorized<DescribeClientQuotasRequest>,
) -> DescribeClientQuotasResponse {
    describe_client_quotas::respond(&request, call.shard.image().quotas())
}

pub(super) async fn alter_client_quotas(
    call: &Call,
    request: Authorized<AlterClientQuotasRequest>,
) -> AlterClientQuotasResponse {
    let validate_only = request.validate_only;
    let alter = |changes| Request::AlterQuotas { changes, validate_only };
    let planned = alter_client_quotas::plan(&request);
    alter_client_quotas::respond(&request, &submit(call, planned, alter).await)
}

pub(super) async fn describe_user_scram_credentials(
    call: &Call,
    request: Authorized<DescribeUserScramCredentialsRequest>,
) -> DescribeUserScramCredentialsResponse {
    describe_user_scram_credentials::respond(&request, call.shard.image().credentials())
}

pub(super) async fn alter_user_scram_credentials(
    call: &Call,
    request: Authorized<AlterUserScramCredentialsRequest>,
) -> AlterUserScramCredentialsResponse {
    let (users, planned) = alter_user_scram_credentials::plan(&request);
    let alter =
        |changes| Request::AlterCredentials { changes, secret: LoginSecret(bootstrap::random_bytes()) };
    alter_user_scram_credentials::respond(&users, &submit(call, planned, alter).await)
}

/// Sends the valid items to the controller, and returns the result of every item.
async fn submit<T>(
    call: &Call,
    planned: Vec<Result<T, ApiError>>,
    request: impl FnOnce(Vec<T>) -> Request,
) -> Vec<ItemResult> {
    let mut valid = Vec::new();
    let checked: Vec<_> = planned.into_iter().map(|item| item.map(|item| valid.push(item))).collect();
    let mut decided = match valid.is_empty() {
        true => Ok(Vec::new()),
        false => controller::alter_security(&call.shard, request(valid)).await,
    }
    .map(Vec::into_iter);
    let mut next = || match &mut decided {
        Ok(results) => results.next().expect(super::MISMATCH),
        Err(error) => Err(error.clone()),
    };
    checked.into_iter().map(|checked| checked.and_then(|()| next())).collect()
}
