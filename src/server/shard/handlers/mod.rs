//! The handlers of all APIs except Produce and Fetch.
//!
//! A handler is an `async fn(&Call, Authorized<Request>) -> Response`. It plans with its file in `api`, waits for the
//! machines, and builds the response with the same file. It makes no decisions of its own. Its row in
//! `api::table` routes requests to it.

mod acls;
mod admin;
pub(super) mod archive;
mod cluster;
mod consumer_groups;
mod directories;
mod export;
mod groups;
mod import;
mod latency;
mod metadata;
mod offsets;
mod partitions;
mod producers;
mod sasl;
mod search;
mod share_groups;
mod streams_groups;
mod transactions;
mod usage;

pub(super) use metadata::{is_due, log_not_created};
pub(super) use producers::ProducerIds;

use super::connection::{Conn, Response};
use super::{Shard, access, audit, quotas, share};
use crate::node::NOBODY;
use crate::security::audit::DecidingAcl;
use bytes::Bytes;
use ringlog_api::context::{RequestContext, Session};
use ringlog_api::route;
use ringlog_api::table::{ApiId, Exchange};
use ringlog_api::{View, api_versions};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::Done;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::security::Groups;
use ringlog_net::response;
use ringlog_wire::GuardError;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::atomic::Ordering;
use uuid::Uuid;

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
    /// The session's groups. A re-authentication runs alone on its connection, so they cannot change during the request.
    pub groups: Groups,
    /// For an audited request: the ACLs that have allowed it.
    pub grants: RefCell<Option<Vec<DecidingAcl>>>,
    pub api: ApiId,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<String>,
    pub client_address: IpAddr,
    /// The timing of the coordinator write that the request waited for; of the last to finish, if there were several.
    pub written: Cell<Done>,
    /// The topic that the request is counted for, or nil.
    pub topic: Cell<Uuid>,
    pub has_error: Cell<bool>,
    /// The partitions of a ShareFetch response. Their records are not copied into the response struct.
    pub fetched: Cell<Option<Box<share::Fetched>>>,
    /// The frame, if the handler has encoded it. The response struct then only supplies the error codes.
    pub encoded: Cell<Option<Box<Result<Response, HandlerError>>>>,
}

impl Call {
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

    pub(super) fn count_error(&self, code: ErrorCode) {
        self.shard.requests.errors.count(self.api.spec().key, code);
        self.has_error.set(self.has_error.get() || code.is_error());
    }
}

/// The metadata in `image` as the shard's broker sees it.
pub(super) fn view<'a>(shard: &'a Shard, image: &'a Image) -> View<'a> {
    let node = &shard.shared;
    let leader = node.control_plane.leader.load(Ordering::Relaxed);
    let controller = (leader != NOBODY).then_some(leader);
    View { node_id: node.node_id, controller, file: &node.settings.file, image }
}

/// Serves a request with all steps of the pipeline. Returns the response frame, length prefix included.
pub(super) async fn serve(call: &Call, body: Bytes) -> Result<Response, HandlerError> {
    if call.api == ApiId::ApiVersions && !call.api.spec().serves(call.version) {
        call.count_error(ErrorCode::UNSUPPORTED_VERSION);
        return unsupported_api_versions(call.correlation_id).map(Response::Bytes);
    }
    let mut exchange = Exchange::decode(call.api, call.version, body).map_err(HandlerError::Malformed)?;
    if access::authorize(call, exchange.steps()) {
        audit::admin(call, exchange.steps()).await;
        let admission = quotas::admit_mutations(call, exchange.steps());
        quotas::time_handler(call, pin!(run_handler(call, &mut exchange))).await;
        if let Some(admission) = admission {
            quotas::charge_mutations(call, exchange.steps(), &admission);
        }
    }
    exchange.steps().complete(quotas::response_throttle_ms(call), &mut |code| call.count_error(code));
    if let Some(encoded) = call.encoded.take() {
        return *encoded;
    }
    if let Exchange::ShareFetch(messages) = &mut exchange
        && let Some(fetched) = call.fetched.take()
    {
        return Ok(fetched.encode(call, messages.response()));
    }
    exchange
        .steps()
        .encode(call.version, call.correlation_id)
        .map(Response::Bytes)
        .map_err(HandlerError::Unencodable)
}

/// Runs the handler that the API's row names.
async fn run_handler(call: &Call, exchange: &mut Exchange) {
    route!(call, exchange);
}

/// The response frame, in version 0, to an ApiVersions request of a version that is not served.
///
/// # Errors
/// [`HandlerError::Unencodable`].
pub fn unsupported_api_versions(correlation_id: i32) -> Result<Bytes, HandlerError> {
    response::encode(0, correlation_id, &api_versions::unsupported_version())
        .map_err(HandlerError::Unencodable)
}
