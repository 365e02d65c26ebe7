//! The handlers of all APIs except Produce and Fetch.
//!
//! A handler is an `async fn(&Call, Authorized<Request>) -> Response`. It plans with its file in `api`, waits for the
//! machines, and builds the response with the same file. It makes no decisions of its own.

mod acls;
mod admin;
mod cluster;
mod groups;
mod metadata;
mod offsets;
mod partitions;
mod producers;
mod sasl;
mod transactions;

pub(super) use metadata::is_due;
pub(super) use producers::ProducerIds;

use super::connection::Conn;
use super::{Context, Shard, access, audit, quotas};
use crate::api::access::{Authorized, Restrict};
use crate::api::audit::Audited;
use crate::api::context::{RequestContext, Session};
use crate::api::error_codes::ErrorCodes;
use crate::api::quota::{Metered, Throttled};
use crate::api::table::{ApiId, ApiRequest, Kind};
use crate::api::{View, api_versions, balance};
use crate::node::NOBODY;
use bytes::Bytes;
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::latency::Done;
use ringlog_machine::metadata::Image;
use ringlog_net::{Cause, GuardError, guard, response};
use std::cell::Cell;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering;

/// The panic message for a machine whose reply is of another kind than the request.
const MISMATCH: &str = "the reply does not match the request";

/// Why a request has no response. Its connection is closed, and the reason is logged.
#[derive(Debug)]
pub enum HandlerError {
    /// The body is not a request of the API and version in its header.
    Malformed(GuardError),
    /// The response is too large, or cannot be expressed in the version, which is a bug in the broker.
    Unencodable(response::EncodeError),
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandlerError::Malformed(error) => write!(f, "malformed request: {error}"),
            HandlerError::Unencodable(error) => write!(f, "cannot encode the response: {error}"),
        }
    }
}

impl std::error::Error for HandlerError {}

/// A request in its handler: the shard, and an owned [`RequestContext`]. It does not hold the body, so that a group member
/// can wait for minutes without its frame.
pub(super) struct Call {
    pub shard: Rc<Shard>,
    /// The connection's id on the shard.
    pub connection: u64,
    /// Weak, because a waiting handler must not keep the socket of a client that has left.
    pub conn: Weak<Conn>,
    pub session: Rc<Session>,
    pub api: ApiId,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<String>,
    pub client_address: IpAddr,
    /// The timing of the coordinator write that the request waited for; of the last to finish, if there were several.
    pub written: Cell<Done>,
}

impl Call {
    /// A call by an anonymous client.
    fn anonymous(shard: Rc<Shard>, api: ApiId, context: Context) -> Call {
        let address = context.client_host.trim_start_matches('/').parse();
        Call {
            shard,
            connection: context.connection,
            conn: Weak::new(),
            session: Rc::new(Session::plaintext()),
            api,
            version: context.api_version,
            correlation_id: context.correlation_id,
            client_id: context.client_id,
            client_address: address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
            written: Cell::default(),
        }
    }

    pub(super) fn context(&self) -> RequestContext<'_> {
        RequestContext {
            api: self.api,
            version: self.version,
            correlation_id: self.correlation_id,
            client_id: self.client_id.as_deref(),
            client_address: self.client_address,
            session: &self.session,
        }
    }

    fn record_write(&self, written: Done) {
        let end_ns = |done: &Done| done.durable_ns.max(done.replicated_ns);
        if end_ns(&written) > end_ns(&self.written.get()) {
            self.written.set(written);
        }
    }

    /// The metadata in `image` as this broker sees it.
    pub(super) fn view<'a>(&'a self, image: &'a Image) -> View<'a> {
        view(&self.shard, image)
    }

    fn count_error(&self, code: ErrorCode) {
        self.shard.requests.errors.count(self.api.spec().key, code);
    }
}

/// The metadata in `image` as the shard's broker sees it.
pub(super) fn view<'a>(shard: &'a Shard, image: &'a Image) -> View<'a> {
    let node = &shard.shared;
    let leader = node.control_plane.leader.load(Ordering::Relaxed);
    let controller = (leader != NOBODY).then_some(leader);
    View { node_id: node.node_id, controller, file: &node.settings.file, image }
}

/// Serves a request with the handler of its API. Returns the response frame, length prefix included.
pub(super) async fn route(call: &Call, body: Bytes) -> Result<Bytes, HandlerError> {
    match call.api {
        ApiId::Produce | ApiId::Fetch => unreachable!("`dispatch` starts Produce and Fetch itself"),
        ApiId::ApiVersions if !call.api.spec().serves(call.version) => {
            call.count_error(ErrorCode::UNSUPPORTED_VERSION);
            unsupported_api_versions(call.correlation_id)
        }
        ApiId::ApiVersions => serve(call, body, metadata::api_versions).await,
        ApiId::Metadata => serve(call, body, metadata::metadata).await,
        ApiId::DescribeCluster => serve(call, body, metadata::describe_cluster).await,
        ApiId::DescribeTopicPartitions => serve(call, body, metadata::describe_topic_partitions).await,
        ApiId::ListOffsets => serve(call, body, partitions::list_offsets).await,
        ApiId::DeleteRecords => serve(call, body, partitions::delete_records).await,
        ApiId::OffsetForLeaderEpoch => serve(call, body, partitions::offset_for_leader_epoch).await,
        ApiId::DescribeLogDirs => serve(call, body, partitions::describe_log_dirs).await,
        ApiId::AlterReplicaLogDirs => serve(call, body, partitions::alter_replica_log_dirs).await,
        ApiId::DescribeProducers => serve(call, body, partitions::describe_producers).await,
        ApiId::FindCoordinator => serve(call, body, groups::find_coordinator).await,
        ApiId::JoinGroup => serve(call, body, groups::join_group).await,
        ApiId::Heartbeat => serve(call, body, groups::heartbeat).await,
        ApiId::LeaveGroup => serve(call, body, groups::leave_group).await,
        ApiId::SyncGroup => serve(call, body, groups::sync_group).await,
        ApiId::DescribeGroups => serve(call, body, groups::describe_groups).await,
        ApiId::ListGroups => serve(call, body, groups::list_groups).await,
        ApiId::DeleteGroups => serve(call, body, groups::delete_groups).await,
        ApiId::OffsetCommit => serve(call, body, offsets::offset_commit).await,
        ApiId::OffsetFetch => serve(call, body, offsets::offset_fetch).await,
        ApiId::OffsetDelete => serve(call, body, offsets::offset_delete).await,
        ApiId::InitProducerId => serve(call, body, producers::init_producer_id).await,
        ApiId::AddPartitionsToTxn => serve(call, body, transactions::add_partitions_to_txn).await,
        ApiId::AddOffsetsToTxn => serve(call, body, transactions::add_offsets_to_txn).await,
        ApiId::EndTxn => serve(call, body, transactions::end_txn).await,
        ApiId::WriteTxnMarkers => serve(call, body, transactions::write_txn_markers).await,
        ApiId::TxnOffsetCommit => serve(call, body, offsets::txn_offset_commit).await,
        ApiId::DescribeTransactions => serve(call, body, transactions::describe_transactions).await,
        ApiId::ListTransactions => serve(call, body, transactions::list_transactions).await,
        ApiId::CreateTopics => serve(call, body, admin::create_topics).await,
        ApiId::DeleteTopics => serve(call, body, admin::delete_topics).await,
        ApiId::CreatePartitions => serve(call, body, admin::create_partitions).await,
        ApiId::DescribeConfigs => serve(call, body, admin::describe_configs).await,
        ApiId::AlterConfigs => serve(call, body, admin::alter_configs).await,
        ApiId::IncrementalAlterConfigs => serve(call, body, admin::incremental_alter_configs).await,
        ApiId::DescribeAcls => serve(call, body, acls::describe_acls).await,
        ApiId::CreateAcls => serve(call, body, acls::create_acls).await,
        ApiId::DeleteAcls => serve(call, body, acls::delete_acls).await,
        ApiId::DescribeClientQuotas => serve(call, body, acls::describe_client_quotas).await,
        ApiId::AlterClientQuotas => serve(call, body, acls::alter_client_quotas).await,
        ApiId::DescribeUserScramCredentials => serve(call, body, acls::describe_user_scram_credentials).await,
        ApiId::AlterUserScramCredentials => serve(call, body, acls::alter_user_scram_credentials).await,
        // They need no permission, and logins are audited on their own.
        ApiId::SaslHandshake => respond(call, body, sasl::handshake).await,
        ApiId::SaslAuthenticate => respond(call, body, sasl::authenticate).await,
        ApiId::DescribeQuorum => serve(call, body, cluster::describe_quorum).await,
        ApiId::AddRaftVoter => serve(call, body, cluster::add_raft_voter).await,
        ApiId::RemoveRaftVoter => serve(call, body, cluster::remove_raft_voter).await,
        ApiId::UnregisterBroker => serve(call, body, cluster::unregister_broker).await,
        ApiId::UpdateFeatures => serve(call, body, cluster::update_features).await,
        ApiId::AlterPartitionReassignments => serve(call, body, cluster::alter_partition_reassignments).await,
        ApiId::ListPartitionReassignments => serve(call, body, cluster::list_partition_reassignments).await,
        ApiId::ElectLeaders => serve(call, body, cluster::elect_leaders).await,
        ApiId::ListConfigResources => serve(call, body, admin::list_config_resources).await,
        ApiId::DescribeCompaction => serve(call, body, partitions::describe_compaction).await,
        ApiId::DescribeBalance => serve(call, body, cluster::describe_balance).await,
        ApiId::AlterBalance => serve(call, body, cluster::alter_balance).await,
    }
}

/// Serves a request with all steps of the pipeline: ACLs, the audit log and quotas.
async fn serve<R, T>(
    call: &Call,
    body: Bytes,
    handler: impl AsyncFnOnce(&Call, Authorized<R>) -> T,
) -> Result<Bytes, HandlerError>
where
    R: ApiRequest<Response = T> + Request + Restrict + Audited + Metered,
    T: Encodable + HeaderVersion + ErrorCodes + Throttled,
{
    let allowed = async |call: &Call, request: Authorized<R>| {
        audit::admin(call, &*request).await;
        quotas::metered(call, request, handler).await
    };
    let steps = async |call: &Call, request: R| {
        let mut response = access::guarded(call, request, allowed).await;
        quotas::stamp(call, &mut response);
        response
    };
    respond(call, body, steps).await
}

/// Decodes and handles a request, and encodes its response.
async fn respond<R, T>(
    call: &Call,
    body: Bytes,
    handler: impl AsyncFnOnce(&Call, R) -> T,
) -> Result<Bytes, HandlerError>
where
    R: ApiRequest<Response = T> + Request,
    T: Encodable + HeaderVersion + ErrorCodes,
{
    assert_eq!(R::API, call.api, "the route leads to the handler of another API");
    let request = decode(call.version, body).map_err(HandlerError::Malformed)?;
    let response = handler(call, request).await;
    response.visit_error_codes(&mut |code| call.count_error(code));
    response::encode(call.version, call.correlation_id, &response).map_err(HandlerError::Unencodable)
}

/// Decodes a request, from a repaired copy if one of its strings is not UTF-8.
fn decode<R: ApiRequest + Request>(version: i16, mut body: Bytes) -> Result<R, GuardError> {
    if !R::API.spec().is_kafkas() {
        // JSON reserves no memory for announced lengths, so a limit on its size replaces the guard.
        let request = (body.len() <= balance::REQUEST_BYTES_MAX).then(|| R::decode(&mut body, version).ok());
        return request.flatten().ok_or(GuardError { field: "body", cause: Cause::Library });
    }
    match guard::decode(version, body.clone()) {
        Err(GuardError { cause: Cause::NotUtf8, .. }) => {
            guard::decode(version, guard::repair_strings(R::KEY, version, &body)?.into())
        }
        decoded => decoded,
    }
}

/// Serves one request of an anonymous client, outside any connection's order. Returns the response frame, length prefix
/// included, and the timing of the coordinator write that the request waited for.
///
/// # Errors
/// [`HandlerError`]: the caller must close the connection.
///
/// # Panics
/// For Produce and Fetch.
pub async fn handle(
    shard: Rc<Shard>,
    context: Context,
    kind: Kind,
    body: Bytes,
) -> (Result<Bytes, HandlerError>, Done) {
    let call = Call::anonymous(shard, kind.into(), context);
    let response = route(&call, body).await;
    (response, call.written.get())
}

/// The response frame, in version 0, to an ApiVersions request of a version that is not served.
///
/// # Errors
/// [`HandlerError::Unencodable`].
pub fn unsupported_api_versions(correlation_id: i32) -> Result<Bytes, HandlerError> {
    response::encode(0, correlation_id, &api_versions::unsupported_version())
        .map_err(HandlerError::Unencodable)
}
