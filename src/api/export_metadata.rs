//! ExportMetadata (20007): the metadata of a restore point. It changes nothing, but is audited because it returns SCRAM keys.

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::export::Metadata;
use ringlog_machine::data_plane::export::wire::EXPORT_METADATA_KEY;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportMetadataRequest {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportMetadataResponse(pub Result<Box<Metadata>, ApiError>);

json_messages! {
    ExportMetadataRequest: 1;
    ExportMetadataResponse: 0;
}

impl Request for ExportMetadataRequest {
    const KEY: i16 = EXPORT_METADATA_KEY;
    type Response = ExportMetadataResponse;
}

impl Api for ExportMetadataRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(|_, visit| visit(json!({"operation": "export"})));

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ExportMetadataResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            ExportMetadataResponse(Err(access::api_error(error)))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut ExportMetadataResponse, _: i32) {}

    fn visit_error_codes(response: &ExportMetadataResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}
