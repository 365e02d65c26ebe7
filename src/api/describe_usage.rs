//! DescribeUsage (20016): what clients have cost this broker in the last seconds. It is encoded like the
//! [balancer's APIs](super::balance). A caller without Describe on the cluster gets only the rows of its own user.

use super::balance::json_messages;
use crate::Api;
use crate::access::{Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The most rows that a request may ask for.
pub const ROWS_MAX: usize = 10_000;

/// What one row stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    User,
    /// A user and a client id.
    #[default]
    Client,
    Connection,
    Topic,
    Partition,
}

/// The names of a row, or a filter: the names that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Labels {
    pub user: Option<String>,
    pub client: Option<String>,
    /// The client's address and port.
    pub connection: Option<String>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribeUsageRequest {
    pub by: Grouping,
    pub filter: Labels,
    /// The cheapest rows beyond this number are summed up in one.
    pub rows_max: usize,
}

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
