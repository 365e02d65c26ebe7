//! SearchRecords on the connection's shard: access, the wait for a turn, quotas and cancellation.

use super::Call;
use crate::logging;
use crate::runtime::blocking::blocking_in_pool;
use crate::runtime::signal::Signal;
use crate::runtime::task;
use crate::search::{Deadline, Slot};
use crate::shard::connection::{self, Conn};
use crate::shard::search::{self, Search};
use crate::shard::{Shard, access, quotas, uses};
use futures_lite::FutureExt;
use ringlog_api::access::Authorized;
use ringlog_api::search_records::{SearchRecordsRequest, SearchRecordsResponse};
use ringlog_machine::base::budget::Class;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::data_plane::search::{
    Conditions, Gap, GapCause, Matcher, REQUEST_MS_MAX, Request, Response,
};
use ringlog_net::fetch::Part;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

/// The future is boxed, because every API's task is as large as the largest handler.
pub(super) async fn search(call: &Call, request: Authorized<SearchRecordsRequest>) -> SearchRecordsResponse {
    SearchRecordsResponse(Box::pin(respond(call, request.into_inner().0)).await.map(|()| Response::default()))
}

/// Leaves a successful response in [`Call::encoded`].
async fn respond(call: &Call, request: Request) -> Result<(), ApiError> {
    let (shard, searches, key) = (&call.shard, &call.shard.shared.searches, request.key());
    authorize(call, &key)?;
    if !searches.is_enabled() {
        let message = "search is disabled on this broker: ringlog.search.threads is 0";
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    let disconnected = || ApiError::bare(ErrorCode::NETWORK_EXCEPTION);
    let conn = call.conn.upgrade().ok_or_else(disconnected)?;
    let principal = call.session.principal().name.to_string();
    let given_up = async {
        closed(&conn).await;
        Err(disconnected())
    };
    let slot = given_up.or(async { Ok(searches.slot(&principal).await) }).await?;
    // Read may have been revoked during the wait.
    authorize(call, &key)?;
    let (matcher, mut slot) = compile(shard, slot, &request.conditions).await?;
    let (deadline, request_bytes) =
        (Deadline::after(REQUEST_MS_MAX), quotas::fetch_bytes_max(shard, &conn) as u64);
    let start = request.offsets.start;
    let search = Search { request, matcher: Some(matcher), request_bytes, deadline: Arc::clone(&deadline) };
    let owner = shard.replicas().view().shard_of(&key);
    let scan = shard.call(owner, move |owner, sender| {
        let owner = Rc::clone(owner);
        task::spawn(async move { drop(sender.send((search::run(&owner, search, &mut slot).await, slot))) });
    });
    let cancel = async {
        closed(&conn).await;
        deadline.cancel();
        std::future::pending().await
    };
    // The slot accounts for the response until the budget does.
    let ((result, bytes_read), _slot) = cancel.or(scan).await;
    let throttle_ms = quotas::charge_fetch(shard, &conn, bytes_read as usize);
    let (response, correlation_id) = (Response { throttle_ms, ..result? }, call.correlation_id);
    uses::on_read(shard, &conn, (call.api, key), start, response.next_offset);
    report_gaps(shard, &key, &response.gaps);
    let is_empty = response.matches.is_empty() && response.gaps.is_empty();
    let encode = move || SearchRecordsResponse(Ok(response)).frame(correlation_id);
    let frame = if is_empty { encode() } else { blocking_in_pool(&searches.workers, encode).await };
    let held = shard.memory.wait_for(Class::Responses, frame.len()).await;
    call.encoded.set(Some(Box::new(Ok(connection::Response::Parts(vec![Part::Bytes(frame)], Some(held))))));
    Ok(())
}

fn authorize(call: &Call, key: &PartitionKey) -> Result<(), ApiError> {
    let image = call.shard.image();
    let topic = image.topic(key.topic).ok_or_else(|| ApiError::bare(ErrorCode::UNKNOWN_TOPIC_ID))?;
    access::of(call, &image).check(ResourceType::Topic, &topic.name).map_err(ApiError::bare)
}

async fn compile(
    shard: &Shard,
    mut slot: Slot,
    conditions: &Conditions,
) -> Result<(Arc<Matcher>, Slot), ApiError> {
    if let Some(matcher) = slot.memory().matcher(conditions) {
        return Ok((matcher, slot));
    }
    let conditions = conditions.clone();
    let compile = move || slot.memory().compile(&conditions).map(|matcher| (matcher, slot));
    blocking_in_pool(&shard.shared.searches.workers, compile).await.map_err(|reason| {
        // A syntax error quotes the pattern, which may be confidential.
        logging::info!(reason = reason.split('"').next(), "search refused");
        ApiError::new(ErrorCode::INVALID_REQUEST, reason)
    })
}

async fn closed(conn: &Conn) {
    while !conn.is_closed() {
        let signal = Rc::new(Signal::default());
        conn.alarm(&signal);
        signal.wait().await;
    }
}

/// Counts the gaps, and logs the first that an operator can remove.
fn report_gaps(shard: &Shard, key: &PartitionKey, gaps: &[Gap]) {
    shard.counters().search_gaps.add(gaps.len() as u64);
    let first = gaps.iter().find(|gap| matches!(gap.cause, GapCause::Corrupt | GapCause::MemoryLimit));
    if let Some(Gap { offsets, cause, detail }) = first {
        let image = shard.image();
        let topic = image.topic(key.topic).map(|topic| tracing::field::display(&topic.name));
        let limit = (*cause == GapCause::MemoryLimit).then_some("ringlog.memory.total.bytes");
        logging::warn!(topic, partition = key.partition, ?offsets, %cause, detail, limit, "search skipped records");
    }
}
