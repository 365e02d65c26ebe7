//! Scrub (20012): starts a scrub of all replicas of a broker, or reports on it. It is encoded like the
//! [balancer's APIs](super::balance).

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::replica::scrub::Report;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScrubRequest {
    pub start: bool,
}

/// `None` if no scrub was requested since the broker started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScrubResponse(pub Result<Option<Report>, ApiError>);

json_messages! {
    ScrubRequest: 1;
    ScrubResponse: 0;
}

impl Request for ScrubRequest {
    const KEY: i16 = 20_012;
    type Response = ScrubResponse;
}

impl Api for ScrubRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(|request, visit| {
        if request.start {
            visit(json!({"operation": "start"}));
        }
    });

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ScrubResponse> {
        access::whole(scope.access.check_cluster(), |error| ScrubResponse(Err(access::api_error(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut ScrubResponse, _: i32) {}

    fn visit_error_codes(response: &ScrubResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}
