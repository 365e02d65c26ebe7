//! One connection between brokers: frames wait in a bounded queue for the task that writes them, and are read one by
//! one.
//!
//! Nobody who sends ever waits. What does not fit the queue is refused, and the sender decides what that means. An
//! idle connection holds no buffer: bytes are read into a scratch that all connections share.

use super::book::{Book, Pings};
use super::socket::{failure_of_connection, set_up};
use crate::machine::peer::line::Failure;
use crate::runtime::signal::Signal;
use crate::runtime::watchdog::Pulse;
use bytes::Bytes;
use glommio::io::PollableFd;
use ringlog_net::outgoing::Outgoing;
use ringlog_net::peer::{Decoder, Expect, Frame, FrameError, Message, VERSION_HIGHEST};
use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;

/// Bytes read at a time.
pub(super) const SCRATCH_BYTES: usize = 64 << 10;

/// What all connections share to read into.
pub(super) type Scratch = Rc<RefCell<Box<[u8]>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// What is queued still leaves, then it closes.
    Finishing,
    Closed,
}

/// See the module's documentation.
pub(super) struct Wire {
    /// Where the other side is.
    pub address: SocketAddr,
    socket: PollableFd<TcpStream>,
    book: RefCell<Rc<Book>>,
    /// Version of the format that frames carry.
    version: Cell<u16>,
    out: RefCell<Outgoing>,
    state: Cell<State>,
    /// Why it ended, where that was found out by writing.
    failure: Cell<Option<Failure>>,
    /// Bytes came since that was last asked.
    heard: Cell<bool>,
    /// There is something to write, or nothing more ever.
    writer: Signal,
    /// Bytes have left, what came was taken, or it is closed.
    pub room: Signal,
    pulse: Arc<Pulse>,
}

impl Wire {
    /// A connection that stands; starts the task that writes.
    pub(super) fn open(
        socket: PollableFd<TcpStream>,
        address: SocketAddr,
        book: Rc<Book>,
        pulse: Arc<Pulse>,
    ) -> Rc<Wire> {
        let wire = Rc::new(Wire {
            address,
            socket,
            book: RefCell::new(book),
            version: Cell::new(VERSION_HIGHEST),
            out: RefCell::default(),
            state: Cell::new(State::Open),
            failure: Cell::new(None),
            heard: Cell::new(false),
            writer: Signal::default(),
            room: Signal::default(),
            pulse,
        });
        glommio::spawn_local(write_loop(Rc::clone(&wire))).detach();
        wire
    }

    /// The handshake agreed on a version, and it is known for whom to count.
    pub(super) fn agreed(&self, version: u16, book: Rc<Book>) {
        self.version.set(version);
        book.add_sent(self.book.borrow().sent());
        book.add_received(self.book.borrow().received());
        *self.book.borrow_mut() = book;
    }

    /// Both sides are voters.
    pub(super) fn is_between_voters(&self) {
        if let Err(error) = set_up(self.socket.get_ref(), true) {
            tracing::debug!(address = %self.address, %error, "cannot set peer socket options");
        }
    }

    /// The counters of its peer and stream.
    pub(super) fn book(&self) -> Rc<Book> {
        Rc::clone(&self.book.borrow())
    }

    /// A pong came.
    pub(super) fn ponged(&self, pings: &Pings, number: u64) {
        if let Some(round_trip_us) = pings.answered(number) {
            self.book.borrow().answered_us(round_trip_us);
        }
    }

    /// Queues a message. Not where the connection ends, or `bytes_max` bytes and more wait already: so at most that
    /// and one message are held.
    pub(super) fn push(&self, message: &Message, bytes_max: usize) -> bool {
        if self.state.get() != State::Open || self.queued() >= bytes_max {
            return false;
        }
        let encoded = message.encode(self.version.get());
        let mut out = self.out.borrow_mut();
        out.push(Bytes::from(encoded.head));
        out.push(encoded.body);
        drop(out);
        self.writer.set();
        true
    }

    /// Bytes that wait to leave.
    pub(super) fn queued(&self) -> usize {
        self.out.borrow().bytes()
    }

    /// Whether bytes came since this was last asked.
    pub(super) fn take_heard(&self) -> bool {
        self.heard.take()
    }

    /// Lets what is queued leave, then closes.
    pub(super) fn finish(&self) {
        if self.state.get() == State::Open {
            self.state.set(State::Finishing);
            self.writer.set();
        }
    }

    /// Ends it now. Whoever reads or writes hears of it.
    pub(super) fn close(&self) {
        if self.state.replace(State::Closed) == State::Closed {
            return;
        }
        let _ = self.socket.get_ref().shutdown(Shutdown::Both);
        drop(self.out.take());
        self.writer.set();
        self.room.set();
    }

    /// Waits until all that was queued has left, or never will.
    pub(super) async fn flushed(&self) {
        while self.queued() > 0 && !self.is_closed() {
            self.room.wait().await;
        }
    }

    /// Gives the socket away: nothing more is read or written here.
    pub(super) fn hand_over(&self) -> io::Result<TcpStream> {
        let socket = self.socket.get_ref().try_clone()?;
        self.state.set(State::Closed);
        self.writer.set();
        self.room.set();
        Ok(socket)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.get() == State::Closed
    }

    /// Writes what it can in one call. Whether all has left.
    fn write_some(&self) -> io::Result<bool> {
        let mut out = self.out.borrow_mut();
        let sent = out.write_to(self.socket.get_ref())?;
        if sent > 0 {
            self.book.borrow().add_sent(sent as u64);
            self.room.set();
        }
        Ok(out.bytes() == 0)
    }
}

async fn write_loop(wire: Rc<Wire>) {
    loop {
        if wire.is_closed() {
            return;
        }
        match wire.write_some() {
            Ok(true) if wire.state.get() == State::Finishing => return wire.close(),
            Ok(true) => wire.writer.wait().await,
            // One connection that takes all it is given does not keep the others waiting.
            Ok(false) => glommio::yield_if_needed().await,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if wire.socket.writable().await.is_err() {
                    wire.failure.set(Some(Failure::Reset));
                    return wire.close();
                }
                wire.pulse.beat();
            }
            Err(error) => {
                wire.failure.set(Some(failure_of_connection(&error)));
                return wire.close();
            }
        }
    }
}

/// Why nothing more is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// This broker closed it.
    Ours,
    /// The other side or the network ended it.
    Failed(Failure),
    /// What came is no frame that may be here.
    Malformed(FrameError),
}

/// The reading half of a connection.
pub(super) struct Reader {
    wire: Rc<Wire>,
    decoder: Decoder,
    /// What was read behind the last frame, from `at` on.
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

    /// See [`Decoder::expect`].
    pub(super) fn expect(&mut self, expect: Expect) {
        self.decoder.expect(expect);
    }

    /// Waits for the next message. `heard` is called whenever bytes came.
    pub(super) async fn next(&mut self, heard: impl Fn()) -> Result<Message, End> {
        loop {
            if self.wire.is_closed() {
                return Err(self.wire.failure.get().map_or(End::Ours, End::Failed));
            }
            let frame = if self.at < self.rest.len() { self.feed_rest()? } else { self.read(&heard).await? };
            if let Some(frame) = frame {
                return Message::open(frame).map_err(End::Malformed);
            }
        }
    }

    fn feed_rest(&mut self) -> Result<Option<Frame>, End> {
        let mut input = &self.rest[self.at..];
        let fed = self.decoder.feed(&mut input);
        self.at = self.rest.len() - input.len();
        if self.at == self.rest.len() {
            (self.rest, self.at) = (Vec::new(), 0);
        }
        fed.map_err(End::Malformed)
    }

    /// Reads once, or waits until that is worth another try.
    async fn read(&mut self, heard: &impl Fn()) -> Result<Option<Frame>, End> {
        match self.read_scratch() {
            Ok((0, _)) => Err(End::Failed(Failure::Closed)),
            Ok((_, fed)) => {
                heard();
                let fed = fed.map_err(End::Malformed)?;
                // A peer that always has more to say does not keep the others from being heard.
                glommio::yield_if_needed().await;
                Ok(fed)
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(None),
            // Whoever takes what comes tells the watchdog, if it was work.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let ready = self.wire.socket.readable().await;
                ready.map(|()| None).map_err(|_| End::Failed(Failure::Reset))
            }
            Err(error) => Err(End::Failed(failure_of_connection(&error))),
        }
    }

    /// Reads once, and says how many bytes came and what they made of the frame that they belong to.
    fn read_scratch(&mut self) -> io::Result<(usize, Result<Option<Frame>, FrameError>)> {
        let mut scratch = self.scratch.borrow_mut();
        let count = self.wire.socket.get_ref().read(&mut scratch[..])?;
        if count == 0 {
            return Ok((0, Ok(None)));
        }
        self.wire.heard.set(true);
        self.wire.book.borrow().add_received(count as u64);
        let mut input = &scratch[..count];
        let fed = self.decoder.feed(&mut input);
        self.rest = input.to_vec();
        self.at = 0;
        Ok((count, fed))
    }
}
