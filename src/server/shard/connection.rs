//! One client connection: a task that reads and dispatches frames, and a task that writes the responses in request order.
//!
//! An idle connection holds no buffer. Bytes are read into the shard's scratch buffer, and complete frames are handled in
//! place. An incomplete frame gets its own buffer once the budget of its class has room. That buffer has the frame's
//! size, or grows with the received bytes if memory is short. Until then the socket is not read, and TCP pushes back.
//!
//! On a listener with TLS or SASL, `login` runs before both tasks. `sasl` also serves re-authentication.

pub(super) mod login;
mod read;
pub(super) mod sasl;
mod write;

use crate::clock::{monotonic_ms, monotonic_ns};
use crate::runtime::signal::Signal;
use crate::runtime::{oneshot, task};
use crate::security::Listener;
use crate::shard::Shard;
use crate::shard::access::ConnectionAccess;
use crate::shard::memory::Held;
use crate::shard::quotas::ConnectionQuota;
use crate::shard::timing::{Timing, Traced};
use crate::shard::usage::Account;
use crate::transport::{IoError, Transport};
use bytes::Bytes;
use ringlog_api::context::{RequestContext, Session};
use ringlog_api::table::ApiId;
use ringlog_machine::base::budget::{Class, Reservation};
use ringlog_machine::base::connection::{CloseReason, Connection, Limits, RequestId};
use ringlog_machine::base::latency::{Arrivals, Stage, Trace};
use ringlog_machine::data_plane::replica::RecordHandle;
use ringlog_net::fetch::Part;
use ringlog_net::frame::RequestHead;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Poll, Waker};

/// The size of the shard's scratch buffer.
pub const SCRATCH_BYTES: usize = 256 << 10;
/// One connection may hold the request budget divided by this. A client chooses how long its requests wait, so without a
/// limit it could starve the others.
pub const SHARES: usize = 32;

/// A response ready to be sent.
pub enum Response {
    /// One piece.
    Bytes(Bytes),
    /// Several pieces, which may be records, and the memory that they hold.
    Parts(Vec<Part<RecordHandle>>, Option<Held>),
}

/// A response and the latency trace of its request.
pub struct Answer {
    /// The response.
    pub response: Response,
    /// The trace.
    pub traced: Traced,
}

/// A request that waits for an earlier one to settle.
pub struct Waiting {
    /// Its latency trace.
    pub trace: Trace,
    /// The whole frame, without its length prefix.
    pub frame: Bytes,
    /// Its memory.
    pub memory: Held,
}

/// Memory that is charged to a connection: a request other than Produce, or an unsent response to one. A connection that
/// holds too much is not read.
pub struct Share {
    conn: Weak<Conn>,
    bytes: usize,
}

impl Drop for Share {
    #[inline]
    fn drop(&mut self) {
        if let Some(conn) = self.conn.upgrade() {
            conn.shared_bytes.set(conn.shared_bytes.get() - self.bytes);
            conn.wake_reader();
        }
    }
}

/// Keeps a connection from being read until it is dropped.
pub(super) struct Muted(Weak<Conn>);

impl Drop for Muted {
    fn drop(&mut self) {
        if let Some(conn) = self.0.upgrade() {
            conn.mutes.update(|count| count - 1);
            conn.wake_reader();
        }
    }
}

/// The state of a client connection, shared by its reader, its writer and its requests.
pub struct Conn {
    /// Unique on its shard.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    transport: Transport,
    /// The listener and the principal. A handler's task shares it, because that task may outlive the connection.
    pub(super) session: Rc<Session>,
    /// `None` for a connection that no listener has accepted.
    pub(super) listener: Option<Arc<Listener>>,
    /// Set on a listener with SASL.
    sasl: Option<Box<sasl::SaslState>>,
    /// From this time on the client must re-authenticate before any other request.
    session_ends_ms: Cell<u64>,
    pub(super) access: ConnectionAccess,
    pub(super) quota: ConnectionQuota,
    pub(super) account: Account,
    /// The order of requests and responses, and the limits on both.
    pub machine: RefCell<Connection<Answer>>,
    /// When the unhandled bytes reached the socket.
    arrivals: RefCell<Arrivals>,
    /// When the first of them was read.
    first_byte_ns: Cell<u64>,
    /// When the last of them was read.
    last_byte_ns: Cell<u64>,
    /// The last request was larger than the scratch buffer.
    sends_large: Cell<bool>,
    /// Requests that may not start yet.
    pub waiting: RefCell<VecDeque<(RequestId, Waiting)>>,
    /// Waiting requests that may start now. `Some` while one of them is being started.
    pub starting: RefCell<Option<VecDeque<RequestId>>>,
    /// Bytes of all its [`Share`]s.
    shared_bytes: Cell<usize>,
    /// Reading stops at this many.
    shared_bytes_max: usize,
    /// The number of live [`Muted`] guards.
    mutes: Cell<u32>,
    /// The shard that the next fetch reads first, because the last response had no room for its records.
    pub left_out: Cell<Option<usize>>,
    /// The reservation that the reader has waited for.
    granted: RefCell<Option<Reservation>>,
    /// Set when the connection closes, or by [`Conn::ring_alarms`].
    alarms: RefCell<Vec<Weak<Signal>>>,
    /// Requests that wait in [`Conn::turn`], by ascending id.
    turns: RefCell<VecDeque<(RequestId, Rc<Signal>)>>,
    reader: Cell<Option<Waker>>,
    writer: Cell<Option<Waker>>,
}

impl Conn {
    /// A newly accepted connection. The socket must be non-blocking.
    pub(super) fn new(
        id: u64,
        peer: SocketAddr,
        transport: Transport,
        limits: Limits,
        shared_bytes_max: usize,
    ) -> Conn {
        transport.enable_timestamps();
        Conn {
            id,
            peer,
            transport,
            session: Rc::new(Session::plaintext()),
            listener: None,
            sasl: None,
            session_ends_ms: Cell::new(u64::MAX),
            access: ConnectionAccess::default(),
            quota: ConnectionQuota::default(),
            account: Account::default(),
            machine: RefCell::new(Connection::new(monotonic_ms(), limits)),
            arrivals: RefCell::new(Arrivals::new(monotonic_ns())),
            first_byte_ns: Cell::new(0),
            last_byte_ns: Cell::new(0),
            sends_large: Cell::new(false),
            waiting: RefCell::default(),
            starting: RefCell::default(),
            shared_bytes: Cell::new(0),
            shared_bytes_max,
            mutes: Cell::new(0),
            left_out: Cell::new(None),
            granted: RefCell::default(),
            alarms: RefCell::default(),
            turns: RefCell::default(),
            reader: Cell::default(),
            writer: Cell::default(),
        }
    }

    /// Assigns a new connection to the listener that accepted it.
    pub(super) fn set_listener(&mut self, listener: &Arc<Listener>) {
        self.session = Rc::new(Session::new(Arc::clone(&listener.name)));
        self.listener = Some(Arc::clone(listener));
        self.sasl = sasl::SaslState::new(listener);
    }

    /// Whether the client's SASL session has ended, and was not renewed.
    pub(super) fn is_session_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.session_ends_ms.get()
    }

    /// The context of a request on this connection.
    pub(super) fn context<'a>(&'a self, api: ApiId, head: &RequestHead<'a>) -> RequestContext<'a> {
        RequestContext {
            api,
            version: head.api_version,
            correlation_id: head.correlation_id,
            client_id: head.client_id,
            client_address: self.peer.ip(),
            session: &self.session,
        }
    }

    /// Stops reading requests until the guard is dropped. Responses are still written.
    pub(super) fn mute(self: &Rc<Self>) -> Muted {
        self.mutes.update(|count| count + 1);
        Muted(Rc::downgrade(self))
    }

    /// Completes a request. Its response is sent after those of all earlier requests.
    pub fn complete(&self, id: RequestId, response: Response, traced: Traced) {
        let bytes = match &response {
            Response::Bytes(bytes) => bytes.len(),
            Response::Parts(parts, _) => parts.iter().map(write::part_size).sum(),
        };
        self.machine.borrow_mut().complete(id, Answer { response, traced }, bytes);
        self.wake_writer();
    }

    /// Charges memory to the connection until the share is dropped.
    pub fn share(self: &Rc<Self>, bytes: usize) -> Share {
        self.shared_bytes.set(self.shared_bytes.get() + bytes);
        Share { conn: Rc::downgrade(self), bytes }
    }

    /// Reads bytes that start with a frame, and records when they arrived.
    fn read_frames(&self, timing: &Timing, buffer: &mut [u8]) -> Result<usize, IoError> {
        let (count, waited_ns) = self.transport.read_timed(buffer)?;
        let now_ns = timing.read_clock();
        self.arrivals.borrow_mut().on_read(now_ns, waited_ns, count, count < buffer.len());
        self.first_byte_ns.set(now_ns);
        self.last_byte_ns.set(now_ns);
        Ok(count)
    }

    /// Waits until the socket is readable. Returns false if the connection has ended.
    async fn wait_readable(&self, shard: &Shard) -> bool {
        let is_readable = !self.is_closed() && self.transport.readable(shard.pulse()).await.is_ok();
        self.arrivals.borrow_mut().on_readable(shard.timing.responsive_until_ns());
        is_readable
    }

    /// Starts the trace of the next request, whose frame has `bytes` with its length prefix.
    pub(super) fn trace_next(&self, bytes: usize) -> Trace {
        let arrived_ns = self.arrivals.borrow_mut().take(bytes);
        let mut trace = Trace::from_socket(arrived_ns, self.quota.unmuted_ns.get(), self.first_byte_ns.get());
        trace.mark(Stage::Receive, self.last_byte_ns.get());
        trace
    }

    /// Completes a request that has no response.
    pub fn complete_silent(&self, id: RequestId) {
        self.machine.borrow_mut().complete_silent(id);
        // No write will wake the reader, which has room for another request now. A draining connection may be done.
        self.wake_reader();
        self.wake_writer();
    }

    /// Sets `signal` when the connection closes, or at the next [`ring_alarms`](Self::ring_alarms). A request that waits
    /// for something else uses this to check whether it may keep waiting.
    pub fn alarm(&self, signal: &Rc<Signal>) {
        let mut alarms = self.alarms.borrow_mut();
        alarms.retain(|other| other.strong_count() > 0);
        alarms.push(Rc::downgrade(signal));
    }

    /// Waits until all earlier responses are sent, or the connection is closed. Returns whether it had to wait.
    pub async fn turn(&self, id: RequestId) -> bool {
        let is_turn = |conn: &Conn| conn.is_closed() || conn.machine.borrow().next() == Some(id);
        if is_turn(self) {
            return false;
        }
        let signal = Rc::new(Signal::default());
        {
            let mut turns = self.turns.borrow_mut();
            let at = turns.partition_point(|(other, _)| *other < id);
            turns.insert(at, (id, Rc::clone(&signal)));
        }
        signal.wait().await;
        assert!(is_turn(self), "woken only in its turn");
        true
    }

    /// Wakes the request whose response is next, if it waits in [`turn`](Self::turn).
    #[inline]
    fn wake_next_turn(&self) {
        let next = self.machine.borrow().next();
        let mut turns = self.turns.borrow_mut();
        if next.is_some()
            && turns.front().map(|(id, _)| *id) == next
            && let Some((_, signal)) = turns.pop_front()
        {
            signal.set();
        }
    }

    /// Closes the connection. Responses that complete later are dropped.
    pub fn close(&self, reason: CloseReason) {
        self.machine.borrow_mut().close(reason);
        // Drop them with nothing borrowed: releasing their memory runs code that may access this connection.
        let waiting = self.waiting.take();
        drop(waiting);
        self.ring_alarms();
        self.turns.take().into_iter().for_each(|(_, signal)| signal.set());
        self.transport.shutdown();
        self.wake_writer();
        self.wake_reader();
    }

    /// Sets every signal that was passed to [`alarm`](Self::alarm).
    pub fn ring_alarms(&self) {
        for alarm in self.alarms.take() {
            if let Some(signal) = alarm.upgrade() {
                signal.set();
            }
        }
    }

    /// Stops reading, and closes the connection after the responses to all requests in flight.
    pub fn drain(&self) {
        self.machine.borrow_mut().drain();
        self.wake_writer();
        self.wake_reader();
    }

    pub fn is_tls(&self) -> bool {
        self.transport.is_tls()
    }

    /// Whether the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.machine.borrow().closed().is_some()
    }

    /// Delivers the reservation that the reader waits for.
    pub fn grant(&self, reservation: Reservation) {
        *self.granted.borrow_mut() = Some(reservation);
        self.wake_reader();
    }

    /// Takes back a reservation that was delivered too late to be used.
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

    /// Whether another request may be read.
    pub fn can_read(&self) -> bool {
        self.mutes.get() == 0
            && self.shared_bytes.get() < self.shared_bytes_max
            && self.machine.borrow().can_read()
    }

    /// Whether a request of this class and size may be read. One that exceeds the connection's share must run alone:
    /// behind a fetch, it would hold its memory for as long as the client lets that fetch wait.
    fn can_accept(&self, class: Option<Class>, bytes: usize) -> bool {
        let runs_alone = class == Some(Class::Requests) && bytes > self.shared_bytes_max;
        self.can_read() && (!runs_alone || self.machine.borrow().is_quiet())
    }

    /// Waits until another request may be read, or the connection is closed.
    async fn wait_to_read(&self) {
        self.wait_to_accept(None, 0).await;
    }

    /// Waits until a request of this class and size may be read, or the connection is closed.
    async fn wait_to_accept(&self, class: Option<Class>, bytes: usize) {
        std::future::poll_fn(|cx| {
            if self.can_accept(class, bytes) || self.is_closed() {
                return Poll::Ready(());
            }
            self.reader.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Waits for the reservation that the budget has queued. Returns `None` if the connection closes first.
    async fn wait_for_grant(&self) -> Option<Reservation> {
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
    let (writing, writer_done) = oneshot::local::<()>();
    let (writer_shard, writer_conn) = (Rc::clone(&shard), Rc::clone(&conn));
    // Not `spawn_detached`, whose task would hold the writer's future twice for as long as the connection lasts.
    task::spawn(async move {
        write::write_loop(writer_shard, writer_conn).await;
        drop(writing);
    });
    read::read_loop(&shard, &conn).await;
    let _ = writer_done.await;
    super::clients::remove(&shard, &conn);
}
