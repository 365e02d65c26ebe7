//! One client connection: frames are read and dispatched, responses are written in the order of the requests.
//!
//! An idle connection holds no buffer. Bytes are read into the shard's scratch; frames that are whole there are
//! handled in place. One that is not gets a buffer of its own, once the budget of its class has room: of its exact,
//! bounded size, or where memory is short of a size that follows what has come of it. Until then the socket is not
//! read, and TCP pushes back.

mod read;
mod write;

use crate::clock::monotonic_ms;
use crate::machine::budget::{Class, Reservation};
use crate::machine::connection::{CloseReason, Connection, Limits, RequestId};
use crate::machine::latency::{Stage, Trace};
use crate::machine::replica::RecordHandle;
use crate::runtime::signal::Signal;
use crate::shard::Shard;
use crate::shard::memory::Held;
use crate::shard::timing::Traced;
use bytes::Bytes;
use glommio::io::PollableFd;
use ringlog_net::fetch::Part;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::{SocketAddr, TcpStream};
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

/// Bytes read at a time into the shard's scratch.
pub const SCRATCH_BYTES: usize = 256 << 10;
/// One connection may have this part of the memory for requests: others need it, too, and a client chooses itself for how
/// long its requests wait.
pub const SHARES: usize = 32;

/// A response ready to be sent.
pub enum Response {
    /// One piece.
    Bytes(Bytes),
    /// Several, records among them, and the memory that they hold.
    Parts(Vec<Part<RecordHandle>>, Option<Held>),
}

/// A response, and where the time of its request went so far.
pub struct Answer {
    /// What is sent.
    pub response: Response,
    /// The request.
    pub traced: Traced,
}

/// A request that waits for its turn.
pub struct Waiting {
    /// Where its time went.
    pub trace: Trace,
    /// The whole frame, without its length.
    pub frame: Bytes,
    /// Its memory.
    pub memory: Held,
}

/// What a connection holds of the memory of all: requests other than produce, and answers to them that are not sent. With
/// too much of it no more is read from its client.
pub struct Share {
    conn: Weak<Conn>,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some(conn) = self.conn.upgrade() {
            conn.shared_bytes.set(conn.shared_bytes.get() - self.bytes);
            conn.wake_reader();
        }
    }
}

/// See the module's documentation.
pub struct Conn {
    /// Unique on its shard.
    pub id: u64,
    /// The client.
    pub peer: SocketAddr,
    socket: PollableFd<TcpStream>,
    /// Order, slots and caps.
    pub machine: RefCell<Connection<Answer>>,
    /// What the client calls itself.
    pub client_id: RefCell<Rc<str>>,
    /// When the first byte came of what is not handled yet, ns.
    began_ns: Cell<u64>,
    /// When the last of them did.
    came_ns: Cell<u64>,
    /// Its last request was larger than the scratch.
    sends_large: Cell<bool>,
    /// Requests opened that may not start yet.
    pub waiting: RefCell<VecDeque<(RequestId, Waiting)>>,
    /// Those of them that may start now, while one is being started.
    pub starting: RefCell<Option<VecDeque<RequestId>>>,
    /// Bytes of all its [`Share`]s.
    shared_bytes: Cell<usize>,
    /// So many of them are enough.
    shared_bytes_max: usize,
    /// The shard whose partitions its next fetch reads first: there was no room for what one of them had.
    pub left_out: Cell<Option<usize>>,
    /// Reservation granted after waiting for it.
    granted: RefCell<Option<Reservation>>,
    /// Set when the connection is closed, or has somebody look again.
    alarms: RefCell<Vec<Weak<Signal>>>,
    /// Requests that wait until theirs is the next response to leave and those before it are sent, ascending.
    turns: RefCell<VecDeque<(RequestId, Rc<Signal>)>>,
    reader: Cell<Option<Waker>>,
    writer: Cell<Option<Waker>>,
}

impl Conn {
    /// A connection just accepted, its socket non-blocking.
    pub fn new(
        id: u64,
        peer: SocketAddr,
        socket: PollableFd<TcpStream>,
        limits: Limits,
        shared_bytes_max: usize,
    ) -> Conn {
        Conn {
            id,
            peer,
            socket,
            machine: RefCell::new(Connection::new(monotonic_ms(), limits)),
            client_id: RefCell::new("".into()),
            began_ns: Cell::new(0),
            came_ns: Cell::new(0),
            sends_large: Cell::new(false),
            waiting: RefCell::default(),
            starting: RefCell::default(),
            shared_bytes: Cell::new(0),
            shared_bytes_max,
            left_out: Cell::new(None),
            granted: RefCell::default(),
            alarms: RefCell::default(),
            turns: RefCell::default(),
            reader: Cell::default(),
            writer: Cell::default(),
        }
    }

    /// Takes a response; it leaves in its turn.
    pub fn complete(&self, id: RequestId, response: Response, traced: Traced) {
        let bytes = match &response {
            Response::Bytes(bytes) => bytes.len(),
            Response::Parts(parts, _) => parts.iter().map(write::part_len).sum(),
        };
        self.machine.borrow_mut().complete(id, Answer { response, traced }, bytes);
        self.wake_writer();
    }

    /// Charges the connection with memory, until that is dropped.
    pub fn share(self: &Rc<Self>, bytes: usize) -> Share {
        self.shared_bytes.set(self.shared_bytes.get() + bytes);
        Share { conn: Rc::downgrade(self), bytes }
    }

    /// A request that was received as a whole begins.
    pub fn trace(&self) -> Trace {
        let mut trace = Trace::new(self.began_ns.get());
        trace.mark(Stage::Receive, self.came_ns.get());
        trace
    }

    /// Takes over what the client calls itself.
    pub fn note_client(&self, client_id: &str) {
        if **self.client_id.borrow() != *client_id {
            *self.client_id.borrow_mut() = client_id.into();
        }
    }

    /// Ends a request that has no response.
    pub fn complete_silent(&self, id: RequestId) {
        self.machine.borrow_mut().complete_silent(id);
        // There is room for another request, and nothing is written that would say so. A drained connection may
        // be done.
        self.wake_reader();
        self.wake_writer();
    }

    /// Has a signal set when the connection is closed, or at the next [`ring_alarms`](Self::ring_alarms), so that who waits for
    /// something else on its behalf looks whether it still may.
    pub fn alarm(&self, signal: &Rc<Signal>) {
        let mut alarms = self.alarms.borrow_mut();
        alarms.retain(|other| other.strong_count() > 0);
        alarms.push(Rc::downgrade(signal));
    }

    /// Waits until a request's response is the next to leave and those before it are sent, or the connection is closed.
    pub async fn turn(&self, id: RequestId) {
        let comes = |conn: &Conn| conn.is_closed() || conn.machine.borrow().next() == Some(id);
        if comes(self) {
            return;
        }
        let signal = Rc::new(Signal::default());
        {
            let mut turns = self.turns.borrow_mut();
            let at = turns.partition_point(|(other, _)| *other < id);
            turns.insert(at, (id, Rc::clone(&signal)));
        }
        signal.wait().await;
        assert!(comes(self), "woken only in its turn");
    }

    /// Responses were sent: the next one may have waited for its turn.
    fn next_turn(&self) {
        let next = self.machine.borrow().next();
        let mut turns = self.turns.borrow_mut();
        if next.is_some()
            && turns.front().map(|(id, _)| *id) == next
            && let Some((_, signal)) = turns.pop_front()
        {
            signal.set();
        }
    }

    /// Closes the connection; what is late is dropped.
    pub fn close(&self, reason: CloseReason) {
        self.machine.borrow_mut().close(reason);
        // Dropped with nothing borrowed: their memory goes to others, who may look at this connection.
        let waiting = self.waiting.take();
        drop(waiting);
        self.ring_alarms();
        self.turns.take().into_iter().for_each(|(_, signal)| signal.set());
        let _ = self.socket.get_ref().shutdown(std::net::Shutdown::Both);
        self.wake_writer();
        self.wake_reader();
    }

    /// Has those look again who wait for something on its behalf.
    pub fn ring_alarms(&self) {
        for alarm in self.alarms.take() {
            if let Some(signal) = alarm.upgrade() {
                signal.set();
            }
        }
    }

    /// Reads nothing more; what is in flight is answered, then it closes.
    pub fn drain(&self) {
        self.machine.borrow_mut().drain();
        self.wake_writer();
        self.wake_reader();
    }

    /// Whether it was closed.
    pub fn is_closed(&self) -> bool {
        self.machine.borrow().closed().is_some()
    }

    /// Gives the reservation that it waited for.
    pub fn grant(&self, reservation: Reservation) {
        *self.granted.borrow_mut() = Some(reservation);
        self.wake_reader();
    }

    /// A grant that came too late to be used.
    pub fn take_grant(&self) -> Option<Reservation> {
        self.granted.take()
    }

    fn wake_writer(&self) {
        if let Some(waker) = self.writer.take() {
            waker.wake();
        }
    }

    fn wake_reader(&self) {
        if let Some(waker) = self.reader.take() {
            waker.wake();
        }
    }

    /// Whether another request may be taken.
    pub fn can_read(&self) -> bool {
        self.shared_bytes.get() < self.shared_bytes_max && self.machine.borrow().can_read()
    }

    /// Whether one of so many bytes may be taken. One that is larger than the connection's part of the memory goes alone: behind
    /// a fetch it would hold that memory for as long as the client has the fetch wait.
    fn can_take(&self, class: Option<Class>, bytes: usize) -> bool {
        let goes_alone = class == Some(Class::Requests) && bytes > self.shared_bytes_max;
        self.can_read() && (!goes_alone || self.machine.borrow().is_quiet())
    }

    /// Waits until another request may be taken, or the connection is closed.
    async fn room(&self) {
        self.room_for(None, 0).await;
    }

    /// The same for one of so many bytes.
    async fn room_for(&self, class: Option<Class>, bytes: usize) {
        std::future::poll_fn(|cx| {
            if self.can_take(class, bytes) || self.is_closed() {
                return Poll::Ready(());
            }
            self.reader.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Waits for the reservation that was asked for; `None` when the connection is closed.
    async fn granted(&self) -> Option<Reservation> {
        self.machine.borrow_mut().awaits_memory(monotonic_ms());
        let granted = std::future::poll_fn(|cx| {
            if let Some(reservation) = self.granted.take() {
                return Poll::Ready(Some(reservation));
            }
            if self.is_closed() {
                return Poll::Ready(None);
            }
            self.reader.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
        self.machine.borrow_mut().has_memory(monotonic_ms());
        granted
    }
}

/// Serves a connection until it ends.
pub async fn serve(shard: Rc<Shard>, conn: Rc<Conn>) {
    let writer = glommio::spawn_local(write::write_loop(Rc::clone(&shard), Rc::clone(&conn))).detach();
    read::read_loop(&shard, &conn).await;
    writer.await;
    super::clients::remove(&shard, &conn);
}
