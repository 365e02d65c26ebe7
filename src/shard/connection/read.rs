//! The reading half: bytes become frames, frames are charged to the budget of their class and dispatched.

use super::{Conn, SCRATCH_BYTES};
use crate::clock::monotonic_ms;
use crate::machine::budget::{Class, Reservation};
use crate::machine::connection::CloseReason;
use crate::shard::timing::{self, Doing};
use crate::shard::{Shard, dispatch};
use bytes::{Buf, Bytes};
use ringlog_net::frame::{self, FrameLimits, Scan};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use std::io::{ErrorKind, Read};
use std::rc::Rc;

/// Of a client whose requests have buffers of their own, only so much is read into the scratch: what stands there of such a
/// request is copied.
const BEGINNING_BYTES: usize = 16 << 10;

/// What of the received bytes is not handled yet.
enum Unread {
    /// Nothing.
    None,
    /// Bytes that stand where they were received; the front is a frame that may not be whole.
    Held(Bytes),
    /// A frame that is being received into a buffer of its own.
    Partial(Partial),
}

/// A frame of `need` bytes, and what has come of it. Its buffer is as large as what is reserved for it, which may be a part.
/// Of one whose beginning has not come it is not known what to charge: a few bytes, and nothing reserved.
struct Partial {
    need: usize,
    buffer: Vec<u8>,
    reservation: Option<Reservation>,
}

impl Partial {
    fn new(need: usize, arrived: &[u8], reservation: Option<Reservation>) -> Partial {
        let mut buffer = Vec::with_capacity(reservation.as_ref().map_or(need, Reservation::bytes));
        buffer.extend_from_slice(arrived);
        Partial { need, buffer, reservation }
    }
}

/// Why handling stopped before the bytes ended.
enum Stop {
    /// The front frame needs this many bytes in all.
    Need(usize),
    /// The front frame, of so many bytes, may not be taken now.
    NoRoom(usize),
    /// The budget is spent; the front frame waits in line.
    NoBudget,
    /// The same, and of its bytes, this many, not all have come.
    NoBudgetForRest(usize),
    /// The connection is closed.
    Closed,
}

pub(super) async fn read_loop(shard: &Rc<Shard>, conn: &Rc<Conn>) {
    let mut unread = Unread::None;
    loop {
        unread = match unread {
            Unread::Partial(partial) => match fill(shard, conn, partial).await {
                Some(unread) => unread,
                None => return,
            },
            Unread::Held(bytes) => match handle_held(shard, conn, bytes).await {
                Some(unread) => unread,
                None => return,
            },
            Unread::None => match read_scratch(shard, conn).await {
                Some(unread) => unread,
                None => return,
            },
        };
    }
}

/// Reads once and handles what came. `None` when the connection ended.
async fn read_scratch(shard: &Rc<Shard>, conn: &Rc<Conn>) -> Option<Unread> {
    conn.room().await;
    let outcome = {
        let mut scratch = shard.clients.scratch.borrow_mut();
        let most = if conn.sends_large.get() { BEGINNING_BYTES } else { SCRATCH_BYTES };
        match conn.socket.get_ref().read(&mut scratch[..most]) {
            Ok(0) => Err(Some(CloseReason::Client)),
            Ok(n) => {
                let now_ns = shard.timing.read_clock();
                conn.began_ns.set(now_ns);
                conn.came_ns.set(now_ns);
                let received = &scratch[..n];
                let (done, stop) = handle_frames(shard, conn, received, None, None);
                if done > 0 {
                    conn.sends_large.set(false);
                }
                let rest = &received[done..];
                let begun = match stop {
                    Stop::Need(need) if !rest.is_empty() && conn.can_take(class_of(rest), need) => {
                        begin(shard, conn, rest, need)
                    }
                    stop => Err(stop),
                };
                Ok(begun.map_err(|stop| (Bytes::copy_from_slice(rest), stop)))
            }
            Err(e) if e.kind() == ErrorKind::WouldBlock => Err(None),
            Err(e) if e.kind() == ErrorKind::Interrupted => return Some(Unread::None),
            Err(_) => Err(Some(CloseReason::Broken)),
        }
    };
    match outcome {
        Ok(begun) => {
            shard.pump();
            timing::check_stall(shard, Doing::Requests, conn.came_ns.get());
            // A client that always has more to say does not keep the others from being heard.
            glommio::yield_if_needed().await;
            match begun {
                Ok(partial) => Some(Unread::Partial(partial)),
                Err((rest, stop)) => after_stop(shard, conn, rest, stop).await,
            }
        }
        Err(Some(reason)) => {
            conn.close(reason);
            None
        }
        Err(None) => {
            if conn.is_closed() || conn.socket.readable().await.is_err() {
                conn.close(CloseReason::Broken);
                return None;
            }
            shard.pulse().beat();
            Some(Unread::None)
        }
    }
}

/// Goes on with bytes that are held.
async fn handle_held(shard: &Rc<Shard>, conn: &Rc<Conn>, mut bytes: Bytes) -> Option<Unread> {
    conn.room().await;
    shard.timing.read_clock();
    let (done, stop) = handle_frames(shard, conn, &bytes, Some(&bytes), None);
    shard.pump();
    bytes.advance(done);
    after_stop(shard, conn, bytes, stop).await
}

/// What to do next, after handling stopped with `rest` left over.
async fn after_stop(shard: &Rc<Shard>, conn: &Rc<Conn>, mut rest: Bytes, mut stop: Stop) -> Option<Unread> {
    loop {
        match stop {
            Stop::Closed => return None,
            Stop::Need(_) if rest.is_empty() => return Some(Unread::None),
            Stop::Need(need) => {
                // What is received must also be taken: else it would hold memory for as long as the requests before it take.
                conn.room_for(class_of(&rest), need).await;
                match begin(shard, conn, &rest, need) {
                    Ok(partial) => return Some(Unread::Partial(partial)),
                    Err(again) => stop = again,
                }
            }
            Stop::NoBudgetForRest(need) => {
                let reservation = conn.granted().await?;
                return Some(Unread::Partial(Partial::new(need, &rest, Some(reservation))));
            }
            Stop::NoRoom(len) => {
                conn.room_for(class_of(&rest), len).await;
                return Some(Unread::Held(rest));
            }
            Stop::NoBudget => {
                let reservation = conn.granted().await?;
                shard.timing.read_clock();
                let (done, again) = handle_frames(shard, conn, &rest, Some(&rest), Some(reservation));
                shard.pump();
                (rest, stop) = (rest.slice(done..), again);
            }
        }
    }
}

/// Makes room for a frame of `need` bytes that begins with `arrived`, or puts it in line for that.
fn begin(shard: &Rc<Shard>, conn: &Rc<Conn>, arrived: &[u8], need: usize) -> Result<Partial, Stop> {
    let class = class_of(arrived);
    conn.machine.borrow_mut().frame_begins(monotonic_ms(), class, need, arrived.len());
    let Some(class) = class else { return Ok(Partial::new(need, arrived, None)) };
    match shard.memory.begin_frame(conn, class, need, arrived.len()) {
        Some(reservation) => Ok(Partial::new(need, arrived, Some(reservation))),
        None => Err(Stop::NoBudgetForRest(need)),
    }
}

/// Makes more room for a frame that filled what it has. Whether there is: not when the connection was closed.
async fn grow(shard: &Rc<Shard>, conn: &Rc<Conn>, partial: &mut Partial) -> bool {
    let Partial { buffer, reservation, .. } = partial;
    let held = reservation.as_mut().expect("a frame that does not know its length has all it needs");
    let more = match shard.memory.grow_frame(conn, held) {
        Some(more) => more,
        None => match conn.granted().await {
            Some(more) => more,
            None => return false,
        },
    };
    shard.memory.join(held, more);
    buffer.reserve_exact(held.bytes() - buffer.len());
    true
}

/// Receives the rest of a frame. `Err` says why the connection ends.
async fn receive(shard: &Rc<Shard>, conn: &Rc<Conn>, partial: &mut Partial) -> Result<(), CloseReason> {
    while partial.buffer.len() < partial.need {
        if partial.buffer.len() == partial.buffer.capacity() && !grow(shard, conn, partial).await {
            return Err(CloseReason::Broken);
        }
        match rustix::io::read(conn.socket.get_ref(), spare_capacity(&mut partial.buffer)) {
            Ok(0) => return Err(CloseReason::Client),
            Ok(n) => {
                conn.came_ns.set(shard.timing.read_clock());
                conn.machine.borrow_mut().received(shard.timing.now_ms(), n);
                glommio::yield_if_needed().await;
            }
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) if !conn.is_closed() => {
                conn.socket.readable().await.map_err(|_| CloseReason::Broken)?;
            }
            Err(_) => return Err(CloseReason::Broken),
        }
    }
    Ok(())
}

/// Receives the rest of a frame that has a buffer of its own, and handles it.
async fn fill(shard: &Rc<Shard>, conn: &Rc<Conn>, mut partial: Partial) -> Option<Unread> {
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
        assert!(reservation.is_none(), "only where the beginning was missing is more needed");
        return Box::pin(after_stop(shard, conn, Bytes::from(buffer), Stop::Need(need))).await;
    }
    if let Some(reservation) = &mut reservation {
        shard.memory.frame_is_whole(reservation);
    }
    let bytes = Bytes::from(buffer);
    let began_ns = shard.timing.read_clock();
    let (done, stop) = handle_frames(shard, conn, &bytes, Some(&bytes), reservation);
    shard.pump();
    timing::check_stall(shard, Doing::Requests, began_ns);
    after_stop(shard, conn, bytes.slice(done..), stop).await
}

/// Handles whole frames from the front of `received` and says how many bytes that were and why it stopped.
/// `shared` is the same bytes where they can be kept without a copy; `reservation` is the front frame's.
fn handle_frames(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    received: &[u8],
    shared: Option<&Bytes>,
    mut reservation: Option<Reservation>,
) -> (usize, Stop) {
    let limits: FrameLimits = dispatch::frame_limits(shard);
    let mut done = 0;
    let stop = loop {
        if conn.is_closed() {
            break Stop::Closed;
        }
        let rest = &received[done..];
        let len = match frame::scan(rest, &limits) {
            Ok(Scan::Frame { len }) => len,
            Ok(Scan::Need(need)) => break Stop::Need(need),
            Err(error) => {
                dispatch::malformed(shard, conn, &error);
                break Stop::Closed;
            }
        };
        let class = class_of(rest).expect("a whole frame has a header");
        // One that has its memory does not wait with it, whatever was answered since it began.
        let is_taken = match reservation {
            Some(_) => conn.machine.borrow().can_open(),
            None => conn.can_take(Some(class), len),
        };
        if !is_taken {
            break Stop::NoRoom(len);
        }
        let Some(reserved) = reservation.take().or_else(|| shard.memory.reserve(conn, class, len)) else {
            break Stop::NoBudget;
        };
        let request = &rest[frame::LENGTH_BYTES..len];
        dispatch::take_request(shard, conn, request, shared, reserved);
        done += len;
    };
    if let Some(reservation) = reservation {
        shard.memory.release(reservation);
    }
    (done, stop)
}

/// The budget class of the frame at the front, by its API key; `None` where that has not come.
fn class_of(frame: &[u8]) -> Option<Class> {
    let key = frame.get(frame::LENGTH_BYTES..frame::LENGTH_BYTES + 2)?;
    Some(if key == [0, 0] { Class::Produce } else { Class::Requests })
}
