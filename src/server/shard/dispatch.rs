//! The request pipeline. Every request passes the same steps:
//!
//! ```text
//! frame -> order -> decode -> RequestContext -> authorize -> audit -> handle
//! ```
//!
//! Requests of one connection take effect in the order sent. A request is *settled* once its place in that order is
//! fixed: an exclusive request when its handler has finished, any other when it starts. A request that must wait for an
//! earlier one to settle is queued in `Conn::waiting`.
//!
//! Quotas are charged when a request is ordered.
//!
//! Produce and Fetch are decoded in place, borrow their frame and authorize themselves. Every other API runs in a task:
//! see `handlers`.

use super::connection::{Conn, Response, Waiting, login};
use super::handlers::{self, Call};
use super::memory::Held;
use super::timing::Traced;
use super::{Shard, fetch, produce, quotas, usage};
use crate::logging;
use crate::runtime::perturb::{Rule, Step, pause, undone};
use crate::runtime::task;
use crate::security::admission::Problem;
use bytes::Bytes;
use ringlog_api::context::RequestContext;
use ringlog_api::table::ApiId;
use ringlog_machine::base::budget::Reservation;
use ringlog_machine::base::connection::{self as machine, Access, CloseReason, RequestId};
use ringlog_machine::base::latency::{Stage, Trace};
use ringlog_net::fetch::{FetchRequest, Part};
use ringlog_net::frame::{self, FrameLimits, RequestHead};
use ringlog_net::guard;
use ringlog_net::produce::ProduceRequest;
use ringlog_wire::{Cause, GuardError};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt::Display;
use std::pin::pin;
use std::rc::Rc;

/// A request frame, without its length prefix, whose header names a served API.
struct Frame<'a> {
    api: ApiId,
    head: RequestHead<'a>,
    bytes: &'a [u8],
    /// The buffer that contains `bytes`, if it can be kept without a copy.
    buffer: Option<&'a Bytes>,
    /// The decoded body of a Produce request. Its `acks` decides whether there is a response, so it is decoded before
    /// the request is ordered.
    produce: Option<ProduceRequest<'a>>,
}

impl<'a> Frame<'a> {
    fn new(
        api: ApiId,
        head: RequestHead<'a>,
        bytes: &'a [u8],
        buffer: Option<&'a Bytes>,
    ) -> Result<Frame<'a>, GuardError> {
        let decode = || ProduceRequest::decode(head.api_version, &bytes[head.body_at..]);
        let produce = (api == ApiId::Produce).then(decode).transpose()?;
        Ok(Frame { api, head, bytes, buffer, produce })
    }

    fn body(&self) -> &'a [u8] {
        &self.bytes[self.head.body_at..]
    }

    /// An owned handle to a part of the frame. It is a copy only if the frame lies in the scratch buffer.
    fn keep(&self, part: &[u8]) -> Bytes {
        self.buffer.map_or_else(|| Bytes::copy_from_slice(part), |buffer| buffer.slice_ref(part))
    }
}

/// The largest frames that a client may send.
pub(super) fn frame_limits(shard: &Shard) -> FrameLimits {
    let config = shard.config();
    FrameLimits {
        produce_bytes_max: config.request_max_bytes as usize,
        other_bytes_max: config.small_request_max_bytes.min(config.request_max_bytes) as usize,
    }
}

/// Accepts a whole frame. `buffer` contains `bytes` if they can be kept without a copy, and `reservation` is their memory.
pub(super) fn take_request(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    bytes: &[u8],
    buffer: Option<&Bytes>,
    reservation: Reservation,
) {
    shard.counters().requests.increment();
    let mut repaired = None;
    match parse(bytes, buffer, &mut repaired) {
        Ok(frame) => order(shard, conn, &frame, reservation),
        Err(reason) => {
            malformed(shard, conn, &reason);
            shard.memory.release(reservation);
        }
    }
}

/// Parses a frame, or returns why it is malformed. A Produce request with a string that is not UTF-8 is parsed from a
/// copy in `repaired`.
fn parse<'a>(
    bytes: &'a [u8],
    buffer: Option<&'a Bytes>,
    repaired: &'a mut Option<Bytes>,
) -> Result<Frame<'a>, String> {
    let head = RequestHead::parse(bytes).map_err(|error| error.to_string())?;
    let (key, version) = (head.api_key, head.api_version);
    // Every version of ApiVersions gets a response: that is how a client learns which versions are served.
    let api = ApiId::from_key(key).filter(|api| *api == ApiId::ApiVersions || api.spec().serves(version));
    let api = api.ok_or_else(|| format!("unsupported API key {key} version {version}"))?;
    let frame = match Frame::new(api, head, bytes, buffer) {
        Err(GuardError { cause: Cause::NotUtf8, .. }) => repair_strings(&head, bytes).and_then(|copy| {
            let copy: &Bytes = repaired.insert(copy);
            Frame::new(api, head, copy, Some(copy))
        }),
        frame => frame,
    };
    frame.map_err(|error| error.to_string())
}

/// Gives a request its place in the connection's order, and starts or queues it.
fn order(shard: &Rc<Shard>, conn: &Rc<Conn>, frame: &Frame<'_>, reservation: Reservation) {
    if conn.is_session_expired(shard.timing.now_ms())
        && !matches!(frame.api, ApiId::SaslHandshake | ApiId::SaslAuthenticate)
    {
        login::report(shard, conn, Problem::SessionEnded, "its session expired without re-authentication");
        conn.close(CloseReason::Malformed);
        return shard.memory.release(reservation);
    }
    conn.account.on_request(frame.api as u8, frame.head.client_id.unwrap_or_default());
    quotas::on_request(shard, conn, frame.api, frame.bytes.len());
    let response = match &frame.produce {
        Some(produce) if produce.acks == 0 => machine::Response::Never,
        _ => machine::Response::InTurn,
    };
    let opened = conn.machine.borrow_mut().open(shard.timing.now_ms(), response, frame.api.spec().ordering);
    let trace = conn.trace_next(frame::LENGTH_BYTES + frame.bytes.len());
    let memory = match frame.api {
        ApiId::Produce | ApiId::Import => shard.memory.hold(reservation),
        _ => shard.memory.hold_for(conn, reservation),
    };
    if opened.ready {
        start(shard, conn, opened.id, trace, frame, memory);
    } else {
        let waiting = Waiting { trace, frame: frame.keep(frame.bytes), memory };
        conn.waiting.borrow_mut().push_back((opened.id, waiting));
    }
}

/// Runs the pipeline for a request whose turn has come.
fn start(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    id: RequestId,
    mut trace: Trace,
    frame: &Frame<'_>,
    memory: Held,
) {
    trace.mark(Stage::Queue, shard.timing.now_ns());
    let bytes = u32::try_from(frame.bytes.len()).unwrap_or(u32::MAX);
    let traced = Traced::new(frame.api as u8, trace, bytes);
    // Requests that are not exclusive start in order, and no later request undoes what they read.
    if !is_exclusive(frame.api) {
        settle(shard, conn, id);
    }
    let context = conn.context(frame.api, &frame.head);
    quotas::timed(shard, conn, || match (&frame.produce, frame.api) {
        (Some(request), _) => {
            start_produce(shard, conn, (id, traced), &context, request, frame.buffer, memory)
        }
        (None, ApiId::Fetch) => match decode_fetch(context.version, frame.body(), &mut Vec::new()) {
            Ok(request) => fetch::start(shard, conn, id, traced, &context, &request, memory),
            Err(error) => malformed(shard, conn, &error),
        },
        (None, _) => start_handler(shard, conn, (id, traced), &context, frame, memory),
    });
}

fn is_exclusive(api: ApiId) -> bool {
    api.spec().ordering == Access::Exclusive && !undone(Rule::MetadataAlone)
}

/// Starts the appends of a Produce request.
pub(super) fn start_produce(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    traced: (RequestId, Traced),
    context: &RequestContext<'_>,
    request: &ProduceRequest<'_>,
    buffer: Option<&Bytes>,
    memory: Held,
) {
    let reservation = memory.into_reservation().expect("a frame has a reservation");
    produce::start(shard, conn, traced, context, request, buffer, reservation);
}

/// Spawns the task that decodes, authorizes and handles any other request.
fn start_handler(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    (id, mut traced): (RequestId, Traced),
    context: &RequestContext<'_>,
    frame: &Frame<'_>,
    memory: Held,
) {
    let (api, body) = (context.api, frame.keep(frame.body()));
    let call = Call {
        shard: Rc::clone(shard),
        connection: conn.id,
        conn: Rc::downgrade(conn),
        groups: conn.session.groups(),
        grants: Default::default(),
        session: Rc::clone(&conn.session),
        api,
        version: context.version,
        correlation_id: context.correlation_id,
        client_id: frame::client_id(frame.bytes).map(Cow::into_owned),
        client_address: context.client_address,
        written: Default::default(),
        topic: Default::default(),
        has_error: Default::default(),
        fetched: Default::default(),
        encoded: Default::default(),
    };
    // These two wait for other members, possibly for minutes. What they hold meanwhile is charged to the group.
    let waits_for_group = matches!(api, ApiId::JoinGroup | ApiId::SyncGroup);
    // A search runs until its deadline, and would fill the list of slowest requests.
    let is_long = waits_for_group || matches!(api, ApiId::ShareFetch | ApiId::SearchRecords);
    let stage = if is_long { Stage::Wait } else { Stage::Work };
    let memory = (!waits_for_group).then_some(memory);
    task::spawn(async move {
        if undone(Rule::HandlersInOrder) {
            pause(Step::Answer).await;
        }
        // A share session's requests run one at a time. As for Fetch, no records are read behind an unsent response.
        let takes_turns =
            matches!(api, ApiId::ShareFetch | ApiId::ShareAcknowledge | ApiId::Export | ApiId::SearchRecords);
        let has_waited = match call.conn.upgrade().filter(|_| takes_turns) {
            Some(conn) => conn.turn(id).await,
            None => false,
        };
        // A long poll drops its request before it waits.
        let memory = memory.filter(|_| api != ApiId::ShareFetch);
        let shard = &call.shard;
        let response =
            usage::time_steps(shard, &call.conn, has_waited, pin!(handlers::serve(&call, body))).await;
        drop(memory);
        if let Some(conn) = call.conn.upgrade() {
            if is_exclusive(api) {
                settle(shard, &conn, id);
            }
            (traced.topic, traced.has_error) = (call.topic.get(), call.has_error.get());
            let written = call.written.get();
            traced.mark(stage, written.taken_ns);
            traced.part_done(&written);
            traced.mark(stage, shard.timing.read_clock());
            match response {
                Ok(parts @ Response::Parts(..)) => conn.complete(id, parts, traced),
                Ok(Response::Bytes(frame)) => {
                    let held = Held::by(&conn, frame.len());
                    conn.complete(id, Response::Parts(vec![Part::Bytes(frame)], Some(held)), traced);
                }
                Err(error) => malformed(shard, &conn, &error),
            }
        }
        shard.pulse().beat();
    });
}

/// Closes a connection that sent invalid bytes, and logs the client and the cause.
pub(super) fn malformed(shard: &Shard, conn: &Conn, cause: &dyn Display) {
    shard.counters().malformed_frames.increment();
    logging::warn!(client = %conn.peer, reason = cause.to_string(), "closing client connection");
    conn.close(CloseReason::Malformed);
}

/// Settles a request and starts those that waited for it.
///
/// A request settles before it takes effect, and a task runs its first step as it is spawned. So a nested call only
/// appends to `Conn::starting`, and the outermost call starts each request after the previous one has taken effect.
fn settle(shard: &Rc<Shard>, conn: &Rc<Conn>, id: RequestId) {
    let mut ready = Vec::new();
    conn.machine.borrow_mut().settle(id, &mut ready);
    if let Some(starting) = &mut *conn.starting.borrow_mut() {
        return starting.extend(ready);
    }
    if ready.is_empty() {
        return;
    }
    *conn.starting.borrow_mut() = Some(ready.into());
    loop {
        let next = conn.starting.borrow_mut().as_mut().and_then(VecDeque::pop_front);
        let Some(id) = next else { break };
        let began_ns = shard.timing.read_clock();
        start_waiting(shard, conn, id);
        usage::on_shard_time(shard, conn, shard.timing.read_clock() - began_ns);
    }
    *conn.starting.borrow_mut() = None;
}

/// Starts a queued request, unless closing the connection has dropped it.
fn start_waiting(shard: &Rc<Shard>, conn: &Rc<Conn>, id: RequestId) {
    let waiting = {
        let mut waiting = conn.waiting.borrow_mut();
        let at = waiting.iter().position(|(other, _)| *other == id);
        at.and_then(|at| waiting.remove(at))
    };
    let Some((id, Waiting { trace, frame: bytes, memory })) = waiting else { return };
    let mut repaired = None;
    let frame = parse(&bytes, Some(&bytes), &mut repaired).expect("it was parsed before it was queued");
    start(shard, conn, id, trace, &frame, memory);
}

/// A copy of a frame, header included, in which the strings of the body are UTF-8.
fn repair_strings(head: &RequestHead<'_>, frame: &[u8]) -> Result<Bytes, GuardError> {
    let (header, body) = frame.split_at(head.body_at);
    let mut copy = guard::repair_strings(head.api_key, head.api_version, body)?;
    copy.reserve_exact(header.len());
    copy.splice(..0, header.iter().copied());
    Ok(copy.into())
}

/// Decodes a Fetch request, from a copy in `repaired` if one of its strings is not UTF-8.
fn decode_fetch<'a>(
    version: i16,
    body: &'a [u8],
    repaired: &'a mut Vec<u8>,
) -> Result<FetchRequest<'a>, GuardError> {
    match FetchRequest::decode(version, body) {
        Err(GuardError { cause: Cause::NotUtf8, .. }) => {
            *repaired = guard::repair_strings(guard::FETCH, version, body)?;
            FetchRequest::decode(version, repaired)
        }
        decoded => decoded,
    }
}
