//! DescribeBalance (20000) and AlterBalance (20001): Ringlog's own APIs for the balancer. ApiVersions does not list them.
//!
//! The headers are Kafka's, without tagged fields. A body is one JSON document.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::control_plane::balance::{Change, Query, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The largest request body.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribeBalanceRequest {
    /// Asks for the plan of a rebalance instead of the status.
    pub dry_run: bool,
    pub include_manual: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterBalanceRequest(pub Change);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BalanceResponse(pub Result<Response, ApiError>);

impl DescribeBalanceRequest {
    pub fn plan(self) -> Query {
        let DescribeBalanceRequest { dry_run, include_manual } = self;
        if dry_run { Query::DryRun { include_manual } } else { Query::Describe }
    }
}

/// Implements the wire traits for types with their header versions.
macro_rules! json_messages {
    ($($message:ty: $header_version:literal;)*) => {$(
        impl Message for $message {
            const VERSIONS: VersionRange = VersionRange { min: 0, max: 0 };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $message {
            fn header_version(_: i16) -> i16 {
                $header_version
            }
        }

        impl Encodable for $message {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> anyhow::Result<()> {
                buf.put_slice(&serde_json::to_vec(self)?);
                Ok(())
            }

            fn compute_size(&self, _: i16) -> anyhow::Result<usize> {
                Ok(serde_json::to_vec(self)?.len())
            }
        }

        impl Decodable for $message {
            fn decode<B: ByteBuf>(buf: &mut B, _: i16) -> anyhow::Result<Self> {
                Ok(serde_json::from_slice(&buf.copy_to_bytes(buf.remaining()))?)
            }
        }
    )*};
}
pub(super) use json_messages;

json_messages! {
    DescribeBalanceRequest: 1;
    AlterBalanceRequest: 1;
    BalanceResponse: 0;
}

impl Request for DescribeBalanceRequest {
    const KEY: i16 = 20_000;
    type Response = BalanceResponse;
}

impl Request for AlterBalanceRequest {
    const KEY: i16 = 20_001;
    type Response = BalanceResponse;
}

impl Api for DescribeBalanceRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<BalanceResponse> {
        access::whole(scope.access.check_cluster(), |error| BalanceResponse(Err(access::api_error(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut BalanceResponse, _: i32) {}

    fn visit_error_codes(response: &BalanceResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}

impl Api for AlterBalanceRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<BalanceResponse> {
        access::whole(scope.access.check_cluster(), |error| BalanceResponse(Err(access::api_error(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut BalanceResponse, _: i32) {}

    fn visit_error_codes(response: &BalanceResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}

fn audit_items(request: &AlterBalanceRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!(request.0));
}
