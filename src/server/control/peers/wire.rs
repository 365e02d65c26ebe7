//! One control connection between brokers: a bounded queue of outgoing messages, and a reader of incoming ones.
//!
//! A sender never waits. A message that does not fit the queue is refused, and the sender decides what that means. An
//! idle connection holds no buffer: all connections read into one scratch buffer.

use super::book::{Book, Pings};
use super::socket::{failure_of_connection, set_up};
use crate::logging;
use crate::runtime::fd::PollableFd;
use crate::runtime::signal::Signal;
use crate::runtime::task;
use crate::runtime::watchdog::Pulse;
use crate::transport::Detached;
use crate::transport::{IoError, QueuedTransport, Transport};
use bytes::Bytes;
use ringlog_machine::control_plane::peer::line::Failure;
use ringlog_net::peer::{Decoder, Expect, Frame, FrameError, Message, VERSION_HIGHEST};
use std::cell::{Cell, RefCell};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;

/// Bytes read at a time.
pub(super) const SCRATCH_BYTES: usize = 64 << 10;

/// The read buffer that all connections share.
pub(super) type Scratch = Rc<RefCell<Box<[u8]>>>;

/// An established control connection and its sending half.
pub(super) struct Wire {
    /// The peer's address.
    pub address: SocketAddr,
    link: QueuedTransport,
    book: RefCell<Rc<Book>>,
    /// The protocol version of outgoing frames.
    version: Cell<u16>,
    /// Why the connection ended, if a write failed.
    write_failure: Cell<Option<Failure>>,
    /// Bytes have arrived since the last [`Wire::take_heard`].
    has_received: Cell<bool>,
    /// Nothing may be queued, because it would leave in plaintext in the middle of a TLS handshake.
    pub is_securing: Cell<bool>,
    /// Set when bytes were written, a received message was consumed, or the connection closed.
    pub room: Signal,
}

impl Wire {
    /// Wraps a connected socket and starts the task that writes to it.
    pub(super) fn open(
        socket: PollableFd<TcpStream>,
        address: SocketAddr,
        book: Rc<Book>,
        pulse: Arc<Pulse>,
    ) -> Rc<Wire> {
        let wire = Rc::new(Wire {
            address,
            link: QueuedTransport::new(Transport::new(socket)),
            book: RefCell::new(book),
            version: Cell::new(VERSION_HIGHEST),
            write_failure: Cell::new(None),
            has_received: Cell::new(false),
            is_securing: Cell::new(false),
            room: Signal::default(),
        });
        task::spawn(Rc::clone(&wire).write(pulse));
        wire
    }

    /// Completes the handshake: sets the version, and moves the byte counts to the counters of the identified peer.
    pub(super) fn agreed(&self, version: u16, book: Rc<Book>) {
        self.version.set(version);
        book.add_sent(self.book.borrow().sent());
        book.add_received(self.book.borrow().received());
        *self.book.borrow_mut() = book;
    }

    /// Sets the socket options of a connection between two voters.
    pub(super) fn is_between_voters(&self) {
        if let Err(error) = set_up(self.link.transport().socket(), true) {
            logging::debug!(address = %self.address, %error, "cannot set peer socket options");
        }
    }

    /// The transport, for its TLS handshake.
    pub(super) fn transport(&self) -> &Transport {
        self.link.transport()
    }

    /// The counters of this peer and stream.
    pub(super) fn book(&self) -> Rc<Book> {
        Rc::clone(&self.book.borrow())
    }

    /// Records the round trip of the ping that a pong answers.
    pub(super) fn ponged(&self, pings: &Pings, number: u64) {
        if let Some(round_trip_us) = pings.answered(number) {
            self.book.borrow().answered_us(round_trip_us);
        }
    }

    /// Queues a message. Returns false if the connection is ending or `bytes_max` bytes are already queued, so the queue
    /// exceeds that limit by at most one message.
    pub(super) fn push(&self, message: &Message, bytes_max: usize) -> bool {
        if !self.link.is_open() || self.is_securing.get() || self.queued() >= bytes_max {
            return false;
        }
        let encoded = message.encode(self.version.get());
        self.link.send([Bytes::from(encoded.head), encoded.body]);
        true
    }

    /// Bytes that are queued and not yet written.
    pub(super) fn queued(&self) -> usize {
        self.link.queued_bytes()
    }

    /// Whether bytes have arrived since the last call.
    pub(super) fn take_heard(&self) -> bool {
        self.has_received.take()
    }

    /// Closes the connection once the queue is written.
    pub(super) fn finish(&self) {
        self.link.finish();
    }

    /// Closes the connection now, and wakes its tasks.
    pub(super) fn close(&self) {
        self.link.close();
        self.room.set();
    }

    /// Waits until the queue is written or the connection is closed.
    pub(super) async fn flushed(&self) {
        while self.queued() > 0 && !self.is_closed() {
            self.room.wait().await;
        }
    }

    /// Returns the socket and its TLS state for a shard to use. Nothing more is read or written here.
    pub(super) fn hand_over(&self) -> io::Result<Detached> {
        self.link.hand_over().inspect(|_| self.room.set())
    }

    pub(super) fn is_closed(&self) -> bool {
        self.link.is_closed()
    }

    async fn write(self: Rc<Self>, pulse: Arc<Pulse>) {
        let on_sent = |count: usize| {
            self.book.borrow().add_sent(count as u64);
            self.room.set();
        };
        if let Err(error) = self.link.write_loop(&pulse, on_sent).await {
            self.write_failure.set(Some(failure_of_connection(&error)));
        }
        self.close();
    }
}

/// Why a connection has no more messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// This broker closed it.
    Ours,
    /// The peer or the network ended it.
    Failed(Failure),
    /// The peer sent a frame that is malformed or not allowed here.
    Malformed(FrameError),
}

/// The receiving half of a connection.
pub(super) struct Reader {
    wire: Rc<Wire>,
    decoder: Decoder,
    /// `rest[at..]` was read after the last frame and is not decoded yet.
    rest: Vec<u8>,
    at: usize,
    scratch: Scratch,
}

impl Reader {
    pub(super) fn new(wire: &Rc<Wire>, expect: Expect, scratch: &Scratch) -> Reader {
        Reader {
            wire: Rc::clone(wire),
            decoder: Decoder::new(expect),
            rest: Vec::new(),
            at: 0,
            scratch: Rc::clone(scratch),
        }
    }

    /// Sets which frames are allowed from now on.
    pub(super) fn expect(&mut self, expect: Expect) {
        self.decoder.expect(expect);
    }

    /// Waits for the next message. Calls `on_bytes` after each read that returns data.
    pub(super) async fn next(&mut self, on_bytes: impl Fn()) -> Result<Message, End> {
        loop {
            if self.wire.is_closed() {
                return Err(self.wire.write_failure.get().map_or(End::Ours, End::Failed));
            }
            let frame =
                if self.at < self.rest.len() { self.decode_rest()? } else { self.read(&on_bytes).await? };
            if let Some(frame) = frame {
                return Message::open(frame).map_err(End::Malformed);
            }
        }
    }

    fn decode_rest(&mut self) -> Result<Option<Frame>, End> {
        let mut input = &self.rest[self.at..];
        let decoded = self.decoder.feed(&mut input);
        self.at = self.rest.len() - input.len();
        if self.at == self.rest.len() {
            (self.rest, self.at) = (Vec::new(), 0);
        }
        decoded.map_err(End::Malformed)
    }

    /// Reads once, or waits until the socket is readable.
    async fn read(&mut self, on_bytes: &impl Fn()) -> Result<Option<Frame>, End> {
        match self.read_and_decode() {
            Ok(decoded) => {
                on_bytes();
                let frame = decoded.map_err(End::Malformed)?;
                // A peer that sends without pause must not starve the other connections.
                task::yield_if_needed().await;
                Ok(frame)
            }
            Err(IoError::WouldBlock) => {
                // The consumer of a message reports to the watchdog, if the message was work.
                let ready = self.wire.link.transport().readable_quietly().await;
                ready.map(|()| None).map_err(|_| End::Failed(Failure::Reset))
            }
            Err(IoError::Closed) => Err(End::Failed(Failure::Closed)),
            Err(IoError::Failed(error)) => Err(End::Failed(failure_of_connection(&error))),
        }
    }

    /// Reads into the scratch buffer and decodes up to the end of one frame. Keeps the remainder in `rest`.
    fn read_and_decode(&mut self) -> Result<Result<Option<Frame>, FrameError>, IoError> {
        let mut scratch = self.scratch.borrow_mut();
        let count = self.wire.link.transport().read(&mut scratch)?;
        self.wire.has_received.set(true);
        self.wire.book.borrow().add_received(count as u64);
        let mut input = &scratch[..count];
        let decoded = self.decoder.feed(&mut input);
        (self.rest, self.at) = (input.to_vec(), 0);
        Ok(decoded)
    }
}
