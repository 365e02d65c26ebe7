//! A frame becomes a request that takes effect in its turn.

use crate::api::table::{self, Api, Kind};
use crate::machine::budget::Reservation;
use crate::machine::connection::{Access, CloseReason, RequestId, Response as Answered};
use crate::machine::error::ErrorCode;
use crate::machine::latency::{Done, Stage, Trace};
use crate::runtime::perturb::{Rule, Step, pause, undone};
use crate::shard::connection::{Conn, Response, Waiting};
use crate::shard::handlers;
use crate::shard::memory::Held;
use crate::shard::timing::Traced;
use crate::shard::{Context, Shard, fetch, produce};
use bytes::Bytes;
use ringlog_net::fetch::{FetchRequest, Part};
use ringlog_net::frame::{self, FrameLimits, RequestHead};
use ringlog_net::produce::ProduceRequest;
use ringlog_net::{Cause, GuardError, guard};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt::Display;
use std::rc::Rc;

/// A request whose turn has come.
struct Started {
    id: RequestId,
    trace: Trace,
    memory: Held,
}

/// How long frames may be.
pub(super) fn frame_limits(shard: &Shard) -> FrameLimits {
    let config = shard.config();
    FrameLimits {
        produce_bytes_max: config.request_max_bytes as usize,
        other_bytes_max: config.small_request_max_bytes.min(config.request_max_bytes) as usize,
    }
}

/// Closes a connection whose bytes make no sense, with one line that says whose and why.
pub(super) fn malformed(shard: &Shard, conn: &Conn, cause: &dyn Display) {
    shard.counters().malformed_frames.increment();
    tracing::warn!(client = %conn.peer, reason = cause.to_string(), "closing client connection");
    conn.close(CloseReason::Malformed);
}

/// Takes a whole request: it starts now, or when those before it that it waits for are settled.
pub(super) fn take_request(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    request: &[u8],
    shared: Option<&Bytes>,
    reservation: Reservation,
) {
    shard.counters().requests.increment();
    let head = match RequestHead::parse(request) {
        Ok(head) => head,
        Err(error) => {
            malformed(shard, conn, &error);
            return shard.memory.release(reservation);
        }
    };
    let Some(api) = table::find(head.api_key).filter(|api| is_served(api, head.api_version)) else {
        let (key, version) = (head.api_key, head.api_version);
        malformed(shard, conn, &format_args!("unsupported API key {key} version {version}"));
        return shard.memory.release(reservation);
    };
    let repaired;
    let (request, shared, produce) = match decode_produce(api.kind, &head, request) {
        Err(GuardError { cause: Cause::NotUtf8, .. }) => match repair_strings(&head, request) {
            Ok(copy) => {
                repaired = copy;
                (&repaired[..], Some(&repaired), decode_produce(api.kind, &head, &repaired))
            }
            Err(error) => (request, shared, Err(error)),
        },
        decoded => (request, shared, decoded),
    };
    let produce = match produce {
        Ok(produce) => produce,
        Err(error) => {
            malformed(shard, conn, &error);
            return shard.memory.release(reservation);
        }
    };
    conn.note_client(head.client_id.unwrap_or_default());
    let now_ms = shard.timing.now_ms();
    let is_silent = produce.as_ref().is_some_and(|p| p.acks == 0);
    let answered = if is_silent { Answered::Never } else { Answered::InTurn };
    let opened = conn.machine.borrow_mut().open(now_ms, answered, api.access);
    let trace = conn.trace();
    let memory = match api.kind {
        Kind::Produce => shard.memory.hold(reservation),
        _ => shard.memory.hold_for(conn, reservation),
    };
    if opened.ready {
        let started = Started { id: opened.id, trace, memory };
        start_request(shard, conn, started, &head, produce, request, shared);
    } else {
        let frame = shared.map_or_else(|| Bytes::copy_from_slice(request), |all| all.slice_ref(request));
        let waiting = Waiting { trace, frame, memory };
        conn.waiting.borrow_mut().push_back((opened.id, waiting));
    }
}

fn start_request(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    started: Started,
    head: &RequestHead<'_>,
    produce: Option<ProduceRequest<'_>>,
    request: &[u8],
    shared: Option<&Bytes>,
) {
    let Started { id, mut trace, memory } = started;
    trace.mark(Stage::Queue, shard.timing.now_ns());
    let slot = table::slot_of(head.api_key).expect("only what is in the table is started");
    let traced = Traced {
        slot: slot as u8,
        trace,
        bytes: u32::try_from(request.len()).unwrap_or(u32::MAX),
        last_replica: 0,
        partition: None,
    };
    let body = &request[head.body_at..];
    match table::APIS[slot].kind {
        Kind::Produce => {
            let produce = produce.expect("a produce request is decoded before it is started");
            let reservation = memory.into_reservation().expect("it is taken out once");
            settle(shard, conn, id);
            produce::start(shard, conn, (id, traced), head, &produce, shared, reservation);
        }
        Kind::Fetch => {
            let mut repaired = Vec::new();
            match decode_fetch(head.api_version, body, &mut repaired) {
                Ok(fetch) => {
                    settle(shard, conn, id);
                    fetch::start(shard, conn, id, traced, head, &fetch, memory);
                }
                Err(error) => malformed(shard, conn, &error),
            }
        }
        _ => {
            let body = shared.map_or_else(|| Bytes::copy_from_slice(body), |all| all.slice_ref(body));
            let context = Context {
                api_key: head.api_key,
                api_version: head.api_version,
                correlation_id: head.correlation_id,
                client_id: frame::client_id(request).map(Cow::into_owned),
                client_host: format!("/{}", conn.peer.ip()),
                connection: conn.id,
            };
            start_handler(shard, conn, id, traced, context, body, memory);
        }
    }
}

/// Starts a request that has a handler of its own. Those that go alone settle when they are done; the others
/// start in order among themselves, and nothing that comes after them undoes what they read.
fn start_handler(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    id: RequestId,
    mut traced: Traced,
    context: Context,
    body: Bytes,
    memory: Held,
) {
    let api = &table::APIS[usize::from(traced.slot)];
    let kind = api.kind;
    let (exclusive, served) =
        (api.access == Access::Exclusive && !undone(Rule::MetadataAlone), api.serves(context.api_version));
    if !exclusive {
        settle(shard, conn, id);
    }
    // These wait for minutes, for other members; what they hold meanwhile is the group's, not the frame.
    let (memory, stage) = match kind {
        Kind::JoinGroup | Kind::SyncGroup => {
            drop(memory);
            (None, Stage::Wait)
        }
        _ => (Some(memory), Stage::Work),
    };
    // Nor do they keep the socket of a client that has left.
    let (shard, conn) = (Rc::clone(shard), Rc::downgrade(conn));
    glommio::spawn_local(async move {
        if undone(Rule::HandlersInOrder) {
            pause(Step::Answer).await;
        }
        let (answer, written) = if kind == Kind::ApiVersions && !served {
            shard.requests.errors.count(context.api_key, ErrorCode::UNSUPPORTED_VERSION);
            (handlers::unsupported_api_versions(context.correlation_id), Done::default())
        } else {
            handlers::handle(Rc::clone(&shard), context, kind, body).await
        };
        drop(memory);
        if let Some(conn) = conn.upgrade() {
            if exclusive {
                settle(&shard, &conn, id);
            }
            traced.mark(stage, written.taken_ns);
            traced.part_done(&written);
            traced.mark(stage, shard.timing.read_clock());
            match answer {
                Ok(frame) => {
                    let held = Held::by(&conn, frame.len());
                    conn.complete(id, Response::Parts(vec![Part::Bytes(frame)], Some(held)), traced);
                }
                Err(error) => malformed(&shard, &conn, &error),
            }
        }
        shard.pulse().beat();
    })
    .detach();
}

/// The order of a request's effect is fixed: those behind it may start. Where this is called while another one of
/// those that waited is being started, they start when that is done: a request settles before it takes effect,
/// and the first step of a task is taken as it is spawned.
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
        start_waiting(shard, conn, id);
    }
    *conn.starting.borrow_mut() = None;
}

/// Starts a request that waited for its turn. It is gone where its connection was closed.
fn start_waiting(shard: &Rc<Shard>, conn: &Rc<Conn>, id: RequestId) {
    let waiting = {
        let mut waiting = conn.waiting.borrow_mut();
        let at = waiting.iter().position(|(other, _)| *other == id);
        at.and_then(|at| waiting.remove(at))
    };
    let Some((id, Waiting { trace, frame, memory })) = waiting else { return };
    let head = RequestHead::parse(&frame).expect("it was parsed when it came");
    let api = table::find(head.api_key).expect("it was found when it came");
    let produce = decode_produce(api.kind, &head, &frame).expect("it was decoded when it came");
    let started = Started { id, trace, memory };
    start_request(shard, conn, started, &head, produce, &frame, Some(&frame));
}

/// Whether a request is answered: any version of ApiVersions is, the others only if they are served.
fn is_served(api: &Api, version: i16) -> bool {
    api.kind == Kind::ApiVersions || api.serves(version)
}

/// A copy of a request, header included, in which the strings of the body are UTF-8.
fn repair_strings(head: &RequestHead<'_>, request: &[u8]) -> Result<Bytes, GuardError> {
    let (header, body) = request.split_at(head.body_at);
    let mut copy = guard::repair_strings(head.api_key, head.api_version, body)?;
    copy.reserve_exact(header.len());
    copy.splice(..0, header.iter().copied());
    Ok(copy.into())
}

/// Decodes a fetch request: from a copy in `repaired` if one of its strings is not UTF-8.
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

/// A produce request, decoded; none where it is another one.
fn decode_produce<'a>(
    kind: Kind,
    head: &RequestHead<'_>,
    request: &'a [u8],
) -> Result<Option<ProduceRequest<'a>>, GuardError> {
    if kind != Kind::Produce {
        return Ok(None);
    }
    ProduceRequest::decode(head.api_version, &request[head.body_at..]).map(Some)
}
