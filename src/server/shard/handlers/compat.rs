//! Legacy: the released entry point to the handlers. The broker does not use it.

use super::{Call, HandlerError, serve};
use crate::shard::connection::Response;
use crate::shard::{Context, Shard};
use bytes::Bytes;
use ringlog_api::context::Session;
use ringlog_api::table::{ApiId, Kind};
use ringlog_machine::base::latency::Done;
use std::cell::Cell;
use std::net::Ipv4Addr;
use std::rc::{Rc, Weak};

/// Legacy: serves one request of an anonymous client, outside any connection's order. Returns the response frame, length
/// prefix included, and the timing of the coordinator write that the request waited for.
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
    let call = anonymous(shard, kind.into(), context);
    let response = serve(&call, body).await.map(|response| match response {
        Response::Bytes(frame) => frame,
        Response::Parts(..) => unreachable!("no `Kind` with a handler returns records"),
    });
    (response, call.written.get())
}

/// A call by an anonymous client.
fn anonymous(shard: Rc<Shard>, api: ApiId, context: Context) -> Call {
    let address = context.client_host.trim_start_matches('/').parse();
    Call {
        shard,
        connection: context.connection,
        conn: Weak::new(),
        session: Rc::new(Session::plaintext()),
        groups: Default::default(),
        grants: Default::default(),
        api,
        version: context.api_version,
        correlation_id: context.correlation_id,
        client_id: context.client_id,
        client_address: address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        written: Cell::default(),
        fetched: Cell::default(),
        encoded: Cell::default(),
    }
}
