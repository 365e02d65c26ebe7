//! DescribeLatency (20010): this broker's request latencies, slowest requests, stalls and background work. It is encoded
//! like the [balancer's APIs](super::balance).

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::Query;
use ringlog_machine::cluster::metadata::ApiError;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribeLatencyRequest {
    #[serde(flatten)]
    pub query: Query,
    /// Requests the latencies that the broker has recorded in the last minutes.
    pub with_past: bool,
    /// Requests the metrics of the health checks. Earlier releases ignore it.
    pub with_readings: bool,
    /// Requests the result of `/health/stable`. Earlier releases ignore it.
    pub with_stability: bool,
}

/// A `telemetry::sample::Sample`, already encoded by a worker thread.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeLatencyResponse(pub Result<Box<RawValue>, ApiError>);

json_messages! {
    DescribeLatencyRequest: 1;
    DescribeLatencyResponse: 0;
}

impl Request for DescribeLatencyRequest {
    const KEY: i16 = 20_010;
    type Response = DescribeLatencyResponse;
}

impl Api for DescribeLatencyRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeLatencyResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeLatencyResponse(Err(access::api_error(error)))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeLatencyResponse, _: i32) {}

    fn visit_error_codes(response: &DescribeLatencyResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}
