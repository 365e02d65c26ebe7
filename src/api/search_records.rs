//! SearchRecords (20009): the records of one partition that meet some conditions. It is encoded like the
//! [balancer's APIs](super::balance). The handler checks the topic, because a request can wait for its turn.

use super::balance::json_messages;
use crate::Api;
use crate::access::{Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::search;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchRecordsRequest(pub search::Request);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchRecordsResponse(pub Result<search::Response, ApiError>);

impl SearchRecordsResponse {
    /// The whole frame. The general encoder would serialize the matches twice, to learn their size first.
    pub fn frame(&self, correlation_id: i32) -> Bytes {
        let mut frame = [[0; 4], correlation_id.to_be_bytes()].concat();
        serde_json::to_writer(&mut frame, self).expect("a response is valid JSON");
        let length = u32::try_from(frame.len() - 4).expect("a response is bounded");
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame.into()
    }
}

json_messages! {
    SearchRecordsRequest: 1;
    SearchRecordsResponse: 0;
}

impl Request for SearchRecordsRequest {
    const KEY: i16 = 20_009;
    type Response = SearchRecordsResponse;
}

impl Api for SearchRecordsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, _: Scope<'_>) -> Restricted<SearchRecordsResponse> {
        Restricted::No
    }

    fn set_throttle_ms(response: &mut SearchRecordsResponse, ms: i32) {
        if let Ok(response) = &mut response.0 {
            response.throttle_ms = ms;
        }
    }

    fn visit_error_codes(response: &SearchRecordsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}
