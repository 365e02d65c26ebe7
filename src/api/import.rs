//! Import (20003), AlterImports (20004) and DescribeImports (20005): the destination's side of a migration or a restore.
//! Import has a [binary body](codec). The others are encoded like the [balancer's APIs](super::balance).

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use anyhow::Context;
use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::codec;
use ringlog_machine::data_plane::import::request::{
    Change, Changed, DescribeImports, Described, ImportRequest, ImportResponse,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

const WRITE_PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster), permission!(Write on Topic)];

#[derive(Clone, Debug)]
pub struct ImportMessage(pub ImportRequest);

#[derive(Clone, Debug)]
pub struct ImportReply(pub ImportResponse);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterImportsRequest(pub Change);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterImportsResponse(pub Changed);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeImportsRequest(pub DescribeImports);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeImportsResponse(pub Result<Described, ApiError>);

json_messages! {
    AlterImportsRequest: 1;
    AlterImportsResponse: 0;
    DescribeImportsRequest: 1;
    DescribeImportsResponse: 0;
}

/// Implements the wire traits from a header version, an encoder that returns parts, and a decoder.
macro_rules! binary_message {
    ($message:ident, $header_version:literal, $encode:expr, $decode:expr) => {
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
                $encode(&self.0).iter().for_each(|part| buf.put_slice(part));
                Ok(())
            }

            fn compute_size(&self, _: i16) -> anyhow::Result<usize> {
                Ok($encode(&self.0).iter().map(|part| part.len()).sum())
            }
        }

        impl Decodable for $message {
            fn decode<B: ByteBuf>(buf: &mut B, _: i16) -> anyhow::Result<Self> {
                $decode(buf.copy_to_bytes(buf.remaining())).map($message).context("malformed Import message")
            }
        }
    };
}

binary_message!(ImportMessage, 1, codec::encode_request, codec::decode_request);
binary_message!(ImportReply, 0, |it| [codec::encode_response(it)], |it: Bytes| codec::decode_response(&it));

impl Request for ImportMessage {
    const KEY: i16 = ringlog_net::frame::IMPORT;
    type Response = ImportReply;
}

impl Request for AlterImportsRequest {
    const KEY: i16 = 20_004;
    type Response = AlterImportsResponse;
}

impl Request for DescribeImportsRequest {
    const KEY: i16 = 20_005;
    type Response = DescribeImportsResponse;
}

/// An unknown id has no name to check, and gets its error from the handler.
fn check_write(scope: Scope<'_>, ids: impl Iterator<Item = Uuid>) -> Result<(), ErrorCode> {
    scope.access.check_cluster()?;
    ids.filter_map(|id| scope.image.topic(id)).try_for_each(|topic| scope.access.check_topic(&topic.name))
}

fn code_of<T>(result: &Result<T, ApiError>) -> ErrorCode {
    result.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE)
}

impl Api for ImportMessage {
    const PERMISSIONS: &[Permission] = WRITE_PERMISSIONS;
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ImportReply> {
        let partitions = &self.0.partitions;
        access::whole(check_write(scope, partitions.iter().map(|partition| partition.key.topic)), |error| {
            ImportReply(ImportResponse(vec![Err(access::api_error(error)); partitions.len()]))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut ImportReply, _: i32) {}

    fn visit_error_codes(ImportReply(response): &ImportReply, visit: &mut dyn FnMut(ErrorCode)) {
        response.0.iter().map(code_of).for_each(visit);
    }
}

impl Api for AlterImportsRequest {
    const PERMISSIONS: &[Permission] = WRITE_PERMISSIONS;
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterImportsResponse> {
        let created = if let Change::Create { topics, .. } = &self.0 { &topics[..] } else { &[] };
        let checked = check_write(scope, self.0.topic_ids().into_iter())
            .and_then(|()| created.iter().try_for_each(|(topic, _)| scope.access.check_topic(&topic.name)));
        access::whole(checked, |error| AlterImportsResponse(Err(access::api_error(error))))
    }

    /// Progress and marks are not audited either: a mirror saves them periodically, and brokers do not act on them.
    fn is_validate_only(&self) -> bool {
        matches!(
            self.0,
            Change::Create { validate_only: true, .. } | Change::Save(_) | Change::MarkAccess { .. }
        )
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut AlterImportsResponse, _: i32) {}

    fn visit_error_codes(response: &AlterImportsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(code_of(&response.0));
        response.0.iter().flatten().map(code_of).for_each(visit);
    }
}

fn audit_items(AlterImportsRequest(change): &AlterImportsRequest, visit: &mut dyn FnMut(Value)) {
    if let Change::Create { topics, .. } = change {
        for (topic, source) in topics {
            visit(json!({ "change": change.name(), "topic": topic.name, "source": source }));
        }
    }
    for id in change.topic_ids() {
        visit(json!({ "change": change.name(), "topic_id": id }));
    }
}

impl Api for DescribeImportsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeImportsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeImportsResponse(Err(access::api_error(error)))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeImportsResponse, _: i32) {}

    fn visit_error_codes(response: &DescribeImportsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(code_of(&response.0));
    }
}
