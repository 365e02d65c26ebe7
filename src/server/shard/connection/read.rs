//! The reader of a client connection: it splits bytes into frames, charges each to the budget of its class, and
//! dispatches it.

use super::{Conn, SCRATCH_BYTES, login};
use crate::clock::monotonic_ms;
use crate::runtime::task;
use crate::security::admission::Problem;
use crate::shard::timing::{self, Doing};
use crate::shard::{Shard, dispatch, quotas, usage};
use crate::tls;
use crate::transport::{IoError, SHORT_READ_BYTES};
use bytes::{Buf, Bytes};
use ringlog_machine::base::budget::{Class, Reservation};
use ringlog_machine::base::connection::CloseReason;
use ringlog_net::frame::{self, Scan};
use std::rc::Rc;

/// The most bytes read into the scratch buffer after a large request. The next one is probably large too, and the part of
/// it that lands in the scratch buffer must be copied.
const PREFIX_BYTES: usize = 16 << 10;

/// The received bytes that are not dispatched yet.
enum Unread {
    None,
    /// Bytes that start with a frame, which may be incomplete.
    Buffered(Bytes),
    Partial(Partial),
}

/// A frame that is being received into its own buffer.
struct Partial {
    /// The frame's size or, until its API key has arrived, the few bytes that are needed to learn it.
    need: usize,
    /// Its capacity is the reservation, which may be less than `need`.
    buffer: Vec<u8>,
    /// `None` until the API key has arrived, because the key selects the budget class.
    reservation: Option<Reservation>,
}

impl Partial {
    fn new(need: usize, arrived: &[u8], reservation: Option<Reservation>) -> Partial {
        let mut buffer = Vec::with_capacity(reservation.as_ref().map_or(need, Reservation::bytes));
        buffer.extend_from_slice(arrived);
        Partial { need, buffer, reservation }
    }
}

/// Why dispatching stopped at a frame.
enum Stop {
    /// The frame is incomplete, and needs this many bytes in total.
    Need(usize),
    /// The connection has no room for the frame, which has this size.
    NoRoom(usize),
    /// The frame is complete and queued for memory.
    NoBudget,
    /// The frame, which has this size, is incomplete and queued for memory.
    NoBudgetForRest(usize),
    /// The connection is closed.
    Closed,
}

/// Reads and dispatches requests until the connection ends. Each step returns what is left, or `None` at the end.
pub(super) async fn read_loop(shard: &Rc<Shard>, conn: &Rc<Conn>) {
    let mut next = Some(Unread::None);
    while let Some(unread) = next {
        next = match unread {
            Unread::None => read_scratch(shard, conn).await,
            Unread::Buffered(bytes) => dispatch_buffered(shard, conn, bytes).await,
            Unread::Partial(partial) => finish_frame(shard, conn, partial).await,
        };
    }
}

/// Reads once into the scratch buffer and dispatches the frames in it, or waits until the socket is readable.
async fn read_scratch(shard: &Rc<Shard>, conn: &Rc<Conn>) -> Option<Unread> {
    conn.wait_to_read().await;
    let limit = if conn.sends_large.get() { PREFIX_BYTES } else { SCRATCH_BYTES };
    let began_ns = shard.timing.read_clock();
    let read = shard
        .clients
        .scratch
        .fill(|buffer| conn.read_frames(&shard.timing, &mut buffer[..limit]))
        .map(|received| (received.len(), dispatch_scratch(shard, conn, &received)));
    let reason = match read {
        Ok((count, rest)) => {
            shard.pump();
            timing::check_stall(shard, Doing::Requests, conn.last_byte_ns.get());
            usage::on_busy_since(shard, conn, began_ns);
            // A client that sends without pause must not starve the others.
            task::yield_if_needed().await;
            return match rest {
                Ok(partial) => Some(Unread::Partial(partial)),
                Err((rest, Stop::Need(_))) if rest.is_empty() && count < limit.min(SHORT_READ_BYTES) => {
                    // If the connection has ended, the next read reports it.
                    conn.wait_readable(shard).await;
                    Some(Unread::None)
                }
                Err((rest, stop)) => resume(shard, conn, rest, stop).await,
            };
        }
        Err(IoError::WouldBlock) if conn.wait_readable(shard).await => return Some(Unread::None),
        Err(IoError::Closed) => CloseReason::Client,
        Err(IoError::WouldBlock | IoError::Failed(_)) => CloseReason::Broken,
    };
    conn.close(reason);
    None
}

/// Dispatches the frames in the scratch buffer, and copies the rest out of it: into the buffer of an incomplete frame if
/// there is memory for that frame now.
#[inline]
fn dispatch_scratch(shard: &Rc<Shard>, conn: &Rc<Conn>, received: &[u8]) -> Result<Partial, (Bytes, Stop)> {
    let (done, stop) = dispatch_frames(shard, conn, received, None, None);
    if done > 0 {
        conn.sends_large.set(false);
    }
    let rest = &received[done..];
    let partial = match stop {
        Stop::Need(need) if !rest.is_empty() && conn.can_accept(class_of(rest), need) => {
            begin_frame(shard, conn, rest, need)
        }
        stop => Err(stop),
    };
    partial.map_err(|stop| (Bytes::copy_from_slice(rest), stop))
}

/// Dispatches frames for which the connection had no room when they arrived.
async fn dispatch_buffered(shard: &Rc<Shard>, conn: &Rc<Conn>, mut bytes: Bytes) -> Option<Unread> {
    conn.wait_to_read().await;
    let (done, stop) = dispatch_owned(shard, conn, &bytes, None);
    bytes.advance(done);
    resume(shard, conn, bytes, stop).await
}

/// Waits for the room or the memory that the first frame of `rest` lacks.
async fn resume(shard: &Rc<Shard>, conn: &Rc<Conn>, mut rest: Bytes, mut stop: Stop) -> Option<Unread> {
    loop {
        match stop {
            Stop::Closed => return None,
            Stop::Need(_) if rest.is_empty() => return Some(Unread::None),
            Stop::Need(need) => {
                quotas::on_frame(shard, conn, &rest);
                // Receive only a frame that can be dispatched. Otherwise it holds memory until the earlier requests end.
                conn.wait_to_accept(class_of(&rest), need).await;
                match begin_frame(shard, conn, &rest, need) {
                    Ok(partial) => return Some(Unread::Partial(partial)),
                    Err(again) => stop = again,
                }
            }
            Stop::NoBudgetForRest(need) => {
                let reservation = conn.wait_for_grant().await?;
                return Some(Unread::Partial(Partial::new(need, &rest, Some(reservation))));
            }
            Stop::NoRoom(len) => {
                conn.wait_to_accept(class_of(&rest), len).await;
                return Some(Unread::Buffered(rest));
            }
            Stop::NoBudget => {
                let reservation = conn.wait_for_grant().await?;
                let (done, again) = dispatch_owned(shard, conn, &rest, Some(reservation));
                (rest, stop) = (rest.slice(done..), again);
            }
        }
    }
}

/// Allocates the buffer of a frame of `need` bytes that starts with `arrived`, or queues the frame for memory.
fn begin_frame(shard: &Shard, conn: &Rc<Conn>, arrived: &[u8], need: usize) -> Result<Partial, Stop> {
    let class = class_of(arrived);
    conn.machine.borrow_mut().frame_begins(monotonic_ms(), class, need, arrived.len());
    let Some(class) = class else { return Ok(Partial::new(need, arrived, None)) };
    match shard.memory.begin_frame(conn, class, need, arrived.len()) {
        Some(reservation) => Ok(Partial::new(need, arrived, Some(reservation))),
        None => Err(Stop::NoBudgetForRest(need)),
    }
}

/// Grows the full buffer of a frame. Returns `None` if the connection closes while it waits for memory.
async fn grow(shard: &Shard, conn: &Rc<Conn>, partial: &mut Partial) -> Option<()> {
    let held = partial.reservation.as_mut().expect("a buffer without a reservation holds all that it needs");
    let more = match shard.memory.grow_frame(conn, held) {
        Some(more) => more,
        None => conn.wait_for_grant().await?,
    };
    shard.memory.join(held, more);
    partial.buffer.reserve_exact(held.bytes() - partial.buffer.len());
    Some(())
}

/// Receives the rest of a frame, or returns why the connection ends.
async fn receive(shard: &Shard, conn: &Rc<Conn>, partial: &mut Partial) -> Result<(), CloseReason> {
    while partial.buffer.len() < partial.need {
        if partial.buffer.len() == partial.buffer.capacity() {
            grow(shard, conn, partial).await.ok_or(CloseReason::Broken)?;
        }
        let began_ns = shard.timing.read_clock();
        match conn.transport.read_spare(&mut partial.buffer) {
            Ok(count) => {
                conn.last_byte_ns.set(shard.timing.read_clock());
                usage::on_busy_since(shard, conn, began_ns);
                conn.machine.borrow_mut().received(shard.timing.now_ms(), count);
                task::yield_if_needed().await;
            }
            Err(IoError::WouldBlock) if conn.wait_readable(shard).await => {}
            Err(IoError::Closed) => return Err(CloseReason::Client),
            Err(IoError::WouldBlock | IoError::Failed(_)) => return Err(CloseReason::Broken),
        }
    }
    Ok(())
}

/// Receives the rest of a frame that has its own buffer, and dispatches it.
async fn finish_frame(shard: &Rc<Shard>, conn: &Rc<Conn>, mut partial: Partial) -> Option<Unread> {
    let received = receive(shard, conn, &mut partial).await;
    let Partial { need, buffer, mut reservation } = partial;
    conn.sends_large.set(need > SCRATCH_BYTES);
    if let Err(reason) = received {
        reservation.into_iter().for_each(|reservation| shard.memory.release(reservation));
        conn.close(reason);
        return None;
    }
    conn.machine.borrow_mut().frame_ends();
    if let Ok(Scan::Need(need)) = frame::scan(&buffer, &dispatch::frame_limits(shard)) {
        assert!(reservation.is_none(), "only a frame whose API key was missing can need more");
        return Box::pin(resume(shard, conn, Bytes::from(buffer), Stop::Need(need))).await;
    }
    if let Some(reservation) = &mut reservation {
        shard.memory.frame_is_whole(reservation);
    }
    let bytes = Bytes::from(buffer);
    let (done, stop) = dispatch_owned(shard, conn, &bytes, reservation);
    resume(shard, conn, bytes.slice(done..), stop).await
}

/// [`dispatch_frames`] for bytes outside the scratch buffer.
fn dispatch_owned(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    bytes: &Bytes,
    reservation: Option<Reservation>,
) -> (usize, Stop) {
    let began_ns = shard.timing.read_clock();
    let dispatched = dispatch_frames(shard, conn, bytes, Some(bytes), reservation);
    shard.pump();
    timing::check_stall(shard, Doing::Requests, began_ns);
    usage::on_busy_since(shard, conn, began_ns);
    dispatched
}

/// Dispatches the complete frames at the start of `received`. Returns their total size, and why it stopped.
///
/// `buffer` is the same bytes if they can be kept without a copy. `reservation` belongs to the first frame.
fn dispatch_frames(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    received: &[u8],
    buffer: Option<&Bytes>,
    mut reservation: Option<Reservation>,
) -> (usize, Stop) {
    let limits = dispatch::frame_limits(shard);
    let mut done = 0;
    let stop = loop {
        if conn.is_closed() {
            break Stop::Closed;
        }
        let rest = &received[done..];
        quotas::on_frame(shard, conn, rest);
        let len = match frame::scan(rest, &limits) {
            Ok(Scan::Frame { len }) => len,
            Ok(Scan::Need(need)) => break Stop::Need(need),
            Err(error) if tls::looks_like_handshake(rest) => {
                shard.counters().malformed_frames.increment();
                login::report(shard, conn, Problem::TlsOnPlaintext, &error.to_string());
                conn.close(CloseReason::Malformed);
                break Stop::Closed;
            }
            Err(error) => {
                dispatch::malformed(shard, conn, &error);
                break Stop::Closed;
            }
        };
        let class = class_of(rest).expect("a complete frame has a header");
        // A frame that has its memory must not wait while holding it, whatever responses were queued since it began.
        let has_room = match reservation {
            Some(_) => conn.machine.borrow().can_open(),
            None => conn.can_accept(Some(class), len),
        };
        if !has_room {
            break Stop::NoRoom(len);
        }
        let Some(reserved) = reservation.take().or_else(|| shard.memory.reserve(conn, class, len)) else {
            break Stop::NoBudget;
        };
        dispatch::take_request(shard, conn, &rest[frame::LENGTH_BYTES..len], buffer, reserved);
        done += len;
    };
    if let Some(reservation) = reservation {
        shard.memory.release(reservation);
    }
    (done, stop)
}

/// The budget class of the first frame, or `None` if its API key has not arrived.
fn class_of(frame: &[u8]) -> Option<Class> {
    let key = i16::from_be_bytes(*frame.get(frame::LENGTH_BYTES..)?.first_chunk()?);
    Some(if frame::carries_records(key) { Class::Produce } else { Class::Requests })
}
