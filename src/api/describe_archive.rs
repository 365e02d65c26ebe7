//! DescribeArchive (20011): a broker's object store, and the archives of tiered topics. It is encoded like the
//! [balancer's APIs](super::balance).

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::tiered::archive::owner::Claim;
use ringlog_machine::tiered::archive::pointer::Pointer;
use ringlog_machine::tiered::archive::status::{LeaderStatus, Summary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most partitions in one response, which a shard encodes in one turn.
pub const PAGE_PARTITIONS: i32 = 500;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribeArchiveRequest {
    /// Without a topic, the response has the broker's summary instead of partitions.
    pub topic: Option<String>,
    pub first_partition: i32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DescribeArchiveResponse(pub Result<Box<Described>, ApiError>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Described {
    /// Whether any broker has a store, or the cluster has archives.
    pub is_in_use: bool,
    /// The cluster's tombstones.
    pub deleted_archives: usize,
    pub claim: Claim,
    pub store: Option<StoreInfo>,
    /// Why this broker cannot use the store.
    pub store_error: Option<String>,
    /// Of the partitions that this broker leads.
    pub summary: Summary,
    /// One page of the topic's partitions, each with its pointer if it has one. Empty unless the topic is tiered.
    pub pointers: BTreeMap<i32, Option<Pointer>>,
    /// Those that this broker leads.
    pub leaders: BTreeMap<i32, LeaderStatus>,
    /// The first partition of the next page.
    pub next_partition: Option<i32>,
}

/// The values of `ringlog.remote.*` that locate a store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoreInfo {
    pub url: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub addressing: String,
}

json_messages! {
    DescribeArchiveRequest: 1;
    DescribeArchiveResponse: 0;
}

impl Request for DescribeArchiveRequest {
    const KEY: i16 = 20_011;
    type Response = DescribeArchiveResponse;
}

impl Api for DescribeArchiveRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeArchiveResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeArchiveResponse(Err(access::api_error(error)))
        })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut DescribeArchiveResponse, _: i32) {}

    fn visit_error_codes(response: &DescribeArchiveResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(response.0.as_ref().map_or_else(|error| error.code, |_| ErrorCode::NONE));
    }
}
