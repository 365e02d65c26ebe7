//! DescribeUsage (20016): what clients have cost this broker in the last seconds. It is encoded like the
//! [balancer's APIs](super::balance). A caller without Describe on the cluster gets only the rows of its own user.

use super::balance::json_messages;
use crate::Api;
use crate::access::{Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::usage::UsageQuery;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DescribeUsageRequest(pub UsageQuery);

/// A `telemetry::usage::Report`, already encoded by a worker thread. No request is refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeUsageResponse(pub Box<RawValue>);

json_messages! {
    DescribeUsageRequest: 1;
    DescribeUsageResponse: 0;
}

impl Request for DescribeUsageRequest {
    const KEY: i16 = 20_016;
    type Response = DescribeUsageResponse;
}

impl Api for DescribeUsageRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    /// The handler filters the response.
    fn restrict(&mut self, _: Scope<'_>) -> Restricted<DescribeUsageResponse> {
        Restricted::No
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeUsageResponse, _: i32) {}

    fn visit_error_codes(_: &DescribeUsageResponse, _: &mut dyn FnMut(ErrorCode)) {}
}
