//! DescribeCompaction (20002): the compaction status of a topic's replicas on this broker. It is encoded like the
//! [balancer's APIs](super::balance).

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::replica::CompactionStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeCompactionRequest {
    pub topic: String,
}

/// By partition. It is empty if the topic is unknown or not compacted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeCompactionResponse(pub Result<BTreeMap<i32, CompactionStatus>, ApiError>);

json_messages! {
    DescribeCompactionRequest: 1;
    DescribeCompactionResponse: 0;
}

impl Request for DescribeCompactionRequest {
    const KEY: i16 = 20_002;
    type Response = DescribeCompactionResponse;
}

impl Api for DescribeCompactionRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeCompactionResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeCompactionResponse(Err(access::api_error(error)))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeCompactionResponse, _: i32) {}

    fn visit_error_codes(response: &DescribeCompactionResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}
