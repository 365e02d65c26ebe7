//! DescribeCompaction (20002): the compaction status of a topic's replicas on this broker. It is encoded like the
//! [balancer's APIs](super::balance). A broker serves it if it supports metadata level 7.

use super::balance::json_messages;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::metadata::ApiError;
use ringlog_machine::replica::CompactionStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DescribeCompactionRequest {
    pub topic: String,
}

/// By partition. It is empty if the topic is unknown or not compacted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DescribeCompactionResponse(pub Result<BTreeMap<i32, CompactionStatus>, ApiError>);

impl super::error_codes::ErrorCodes for DescribeCompactionResponse {
    fn visit_error_codes(&self, visit: &mut impl FnMut(ErrorCode)) {
        visit(self.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}

json_messages! {
    DescribeCompactionRequest: 1;
    DescribeCompactionResponse: 0;
}

impl Request for DescribeCompactionRequest {
    const KEY: i16 = 20_002;
    type Response = DescribeCompactionResponse;
}
