//! The ACL APIs. The broker stores no ACLs, so they all respond with SECURITY_DISABLED.

use super::Call;
use crate::api::access::Authorized;
use crate::api::{create_acls, delete_acls, describe_acls};
use kafka_protocol::messages::*;

pub(super) async fn describe_acls(_: &Call, _: Authorized<DescribeAclsRequest>) -> DescribeAclsResponse {
    describe_acls::reply()
}

pub(super) async fn create_acls(_: &Call, request: Authorized<CreateAclsRequest>) -> CreateAclsResponse {
    create_acls::reply(&request)
}

pub(super) async fn delete_acls(_: &Call, request: Authorized<DeleteAclsRequest>) -> DeleteAclsResponse {
    delete_acls::reply(&request)
}
