//! Export (20006): a backup's reads, leases and high watermarks. The handler checks each topic when it looks it up.

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::export::Export;
use ringlog_machine::data_plane::export::wire::{EXPORT_KEY, ExportHead};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportRequest(pub Export);

/// A response without its records.
#[derive(Clone, Debug)]
pub struct ExportResponse(pub ExportHead);

impl ExportResponse {
    /// The start of a frame that the records complete.
    pub fn frame_head(&self, correlation_id: i32, record_bytes: usize) -> Bytes {
        let head = self.0.encode();
        let length = u32::try_from(size_of::<i32>() + head.len() + record_bytes).expect("a fetch is bounded");
        [&length.to_be_bytes()[..], &correlation_id.to_be_bytes(), &head].concat().into()
    }
}

json_messages! {
    ExportRequest: 1;
}

impl Message for ExportResponse {
    const VERSIONS: VersionRange = ExportRequest::VERSIONS;
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for ExportResponse {
    fn header_version(_: i16) -> i16 {
        0
    }
}

impl Encodable for ExportResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _: i16) -> anyhow::Result<()> {
        buf.put_slice(&self.0.encode());
        Ok(())
    }

    fn compute_size(&self, _: i16) -> anyhow::Result<usize> {
        Ok(self.0.encode().len())
    }
}

impl Decodable for ExportResponse {
    fn decode<B: ByteBuf>(buf: &mut B, _: i16) -> anyhow::Result<Self> {
        ExportHead::decode(&mut buf.copy_to_bytes(buf.remaining()))
            .map(ExportResponse)
            .map_err(anyhow::Error::msg)
    }
}

impl Request for ExportRequest {
    const KEY: i16 = EXPORT_KEY;
    type Response = ExportResponse;
}

impl Api for ExportRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ExportResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            ExportResponse(ExportHead(Err(access::api_error(error))))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut ExportResponse, _: i32) {}

    fn visit_error_codes(response: &ExportResponse, visit: &mut dyn FnMut(ErrorCode)) {
        match &response.0.0 {
            Ok(results) => results.iter().filter_map(|result| result.as_ref().err().copied()).for_each(visit),
            Err(error) => visit(error.code),
        }
    }
}
