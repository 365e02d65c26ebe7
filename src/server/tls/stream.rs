//! The records of one TLS connection, on rustls's unbuffered API. The caller passes the socket to each call.
//!
//! Ciphertext passes through one buffer per thread, so a system call moves up to [`CHUNK_BYTES`]. A connection keeps only
//! remainders: an incomplete record, plaintext for which the caller had no room, and ciphertext that the socket did not
//! take. An idle connection keeps nothing.
//!
//! Protocol errors have the kind `InvalidData`.

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, ServerConfig};
use std::cell::RefCell;
use std::error::Error;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most plaintext in a record.
const RECORD_BYTES: usize = 16 << 10;
/// The most plaintext in one read or write. It fits the L2 cache together with its ciphertext.
const CHUNK_BYTES: usize = 256 << 10;
/// Room for the headers and tags of a chunk's records, and for a key update.
const OVERHEAD_BYTES: usize = 1 << 10;
/// The most ciphertext that may wait for the end of its message. rustls limits a handshake message to 64 KiB.
const UNREAD_BYTES_MAX: usize = 96 << 10;
/// While all connections together keep more unsent ciphertext than this, each write encrypts only one record.
const UNSENT_TOTAL_BYTES_MAX: usize = 16 << 20;

static UNSENT_TOTAL_BYTES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static BUFFERS: RefCell<Buffers> = RefCell::new(Buffers {
        ciphertext: vec![0; UNREAD_BYTES_MAX + CHUNK_BYTES + OVERHEAD_BYTES],
        record: Vec::with_capacity(RECORD_BYTES),
    });
}

struct Buffers {
    ciphertext: Vec<u8>,
    /// Collects small slices into one record.
    record: Vec<u8>,
}

fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

/// Ciphertext that must be sent before anything else. It counts towards [`UNSENT_TOTAL_BYTES_MAX`].
#[derive(Default)]
struct Unsent {
    bytes: Vec<u8>,
    sent: usize,
}

impl Unsent {
    fn push(&mut self, bytes: &[u8]) {
        UNSENT_TOTAL_BYTES.fetch_add(bytes.len(), Ordering::Relaxed);
        self.bytes.extend_from_slice(bytes);
    }

    fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.sent < self.bytes.len() {
            match socket.write(&self.bytes[self.sent..])? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.sent += count,
            }
        }
        *self = Unsent::default();
        Ok(())
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        if !self.bytes.is_empty() {
            UNSENT_TOTAL_BYTES.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        }
    }
}

enum Connection {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// What to do with rustls's next state.
enum Task<'a> {
    /// Pass plaintext to this function.
    Decrypt(&'a mut dyn FnMut(&[u8])),
    /// Encrypt the first slice into the second.
    Encrypt(&'a [u8], &'a mut [u8]),
    /// Encode `close_notify` into the slice.
    Close(&'a mut [u8]),
}

/// The result of one state of rustls.
enum Step {
    Again,
    PeerClosed,
    /// Nothing more can be done without input. This many bytes were encrypted.
    Done(usize),
}

impl Connection {
    fn common(&self) -> &CommonState {
        match self {
            Connection::Server(connection) => connection,
            Connection::Client(connection) => connection,
        }
    }

    /// Handles one state. Also returns how many bytes of `input` are used up.
    fn step(
        &mut self,
        input: &mut [u8],
        task: &mut Task<'_>,
        unsent: &mut Unsent,
    ) -> io::Result<(usize, Step)> {
        match self {
            Connection::Server(connection) => handle(connection.process_tls_records(input), task, unsent),
            Connection::Client(connection) => handle(connection.process_tls_records(input), task, unsent),
        }
    }
}

fn handle<Data>(
    UnbufferedStatus { mut discard, state }: UnbufferedStatus<'_, '_, Data>,
    task: &mut Task<'_>,
    unsent: &mut Unsent,
) -> io::Result<(usize, Step)> {
    let step = match (state.map_err(invalid)?, task) {
        (ConnectionState::ReadTraffic(mut traffic), Task::Decrypt(deliver)) => {
            while let Some(record) = traffic.next_record() {
                let record = record.map_err(invalid)?;
                discard += record.discard;
                deliver(record.payload);
            }
            Step::Again
        }
        (ConnectionState::EncodeTlsData(mut data), _) => {
            if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                let mut message = vec![0; size.required_size];
                data.encode(&mut message).map_err(invalid)?;
                unsent.push(&message);
            }
            Step::Again
        }
        (ConnectionState::TransmitTlsData(data), _) => {
            data.done();
            Step::Again
        }
        (ConnectionState::PeerClosed, _) => Step::PeerClosed,
        (ConnectionState::WriteTraffic(mut traffic), Task::Encrypt(plaintext, out)) => {
            Step::Done(traffic.encrypt(plaintext, out).map_err(invalid)?)
        }
        (ConnectionState::WriteTraffic(mut traffic), Task::Close(out)) => {
            Step::Done(traffic.queue_close_notify(out).map_err(invalid)?)
        }
        (ConnectionState::WriteTraffic(_) | ConnectionState::BlockedHandshake, Task::Decrypt(_)) => {
            Step::Done(0)
        }
        _ => return Err(ErrorKind::NotConnected.into()),
    };
    Ok((discard, step))
}

/// The TLS state of one connection. It can move between threads.
pub(crate) struct Stream {
    connection: Connection,
    /// Ciphertext that rustls has not used up.
    unread: Vec<u8>,
    /// Plaintext that the caller has not read.
    decrypted: Vec<u8>,
    unsent: Unsent,
    /// The next byte that the caller writes is already in `unsent`. See [`Stream::write`].
    is_byte_withheld: bool,
    is_peer_closed: bool,
    /// After an error or [`Stream::close`], rustls is not called again.
    has_ended: bool,
}

impl Stream {
    pub(super) fn server(config: Arc<ServerConfig>) -> io::Result<Stream> {
        Ok(Stream::new(Connection::Server(UnbufferedServerConnection::new(config).map_err(invalid)?)))
    }

    pub(crate) fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> io::Result<Stream> {
        Ok(Stream::new(Connection::Client(UnbufferedClientConnection::new(config, name).map_err(invalid)?)))
    }

    fn new(connection: Connection) -> Stream {
        Stream {
            connection,
            unread: Vec::new(),
            decrypted: Vec::new(),
            unsent: Unsent::default(),
            is_byte_withheld: false,
            is_peer_closed: false,
            has_ended: false,
        }
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.connection.common().is_handshaking()
    }

    /// The verified certificate of the other side, in DER.
    pub(super) fn peer_certificate(&self) -> Option<&[u8]> {
        self.connection.common().peer_certificates()?.first().map(|certificate| &certificate[..])
    }

    /// Whether [`read`](Self::read) returns without reading the socket. Waiting for the socket could then last for ever.
    pub(crate) fn has_input(&self) -> bool {
        !self.decrypted.is_empty() || self.is_peer_closed || self.has_ended
    }

    /// Reads handshake messages once, for [`process`](Self::process). Returns 0 at the end of the stream.
    pub(crate) fn receive(&mut self, mut socket: impl Read) -> io::Result<usize> {
        BUFFERS.with_borrow_mut(|Buffers { ciphertext, .. }| {
            let count = socket.read(&mut ciphertext[..RECORD_BYTES])?;
            self.unread.extend_from_slice(&ciphertext[..count]);
            Ok(count)
        })
    }

    /// Advances the handshake, which is slow. The caller must then [`flush`](Self::flush), also after an error.
    pub(crate) fn process(&mut self) -> io::Result<()> {
        let (mut input, mut decrypted) = (std::mem::take(&mut self.unread), Vec::new());
        self.run(&mut input, Task::Decrypt(&mut |plaintext| decrypted.extend_from_slice(plaintext)))?;
        self.decrypted.append(&mut decrypted);
        Ok(())
    }

    /// Whether ciphertext waits for [`flush`](Self::flush).
    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.bytes.is_empty()
    }

    /// Sends the ciphertext that waits.
    pub(crate) fn flush(&mut self, mut socket: impl Write) -> io::Result<()> {
        self.unsent.flush(&mut socket)
    }

    /// Passes at most `room` bytes of plaintext to `deliver`, and returns their number, or 0 at the end of the stream. It calls
    /// `read_socket` at most once, and fails with `WouldBlock` if that completes no record.
    pub(crate) fn read(
        &mut self,
        room: usize,
        mut deliver: impl FnMut(&[u8]),
        read_socket: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if !self.decrypted.is_empty() {
            let count = room.min(self.decrypted.len());
            deliver(&self.decrypted[..count]);
            self.decrypted = self.decrypted[count..].to_vec();
            return Ok(count);
        }
        if self.is_peer_closed || self.has_ended {
            return Ok(0);
        }
        BUFFERS.with_borrow_mut(|Buffers { ciphertext, .. }| {
            // Reading little more than fits keeps the surplus below two records and their overhead.
            let (start, wanted) =
                (self.unread.len(), room.clamp(RECORD_BYTES, CHUNK_BYTES) + OVERHEAD_BYTES / 2);
            let received = read_socket(&mut ciphertext[start..start + wanted])?;
            if received == 0 {
                return Ok(0);
            }
            ciphertext[..start].copy_from_slice(&self.unread);
            let (mut count, mut surplus) = (0, Vec::new());
            let mut split = |plaintext: &[u8]| {
                let (fitting, rest) = plaintext.split_at(plaintext.len().min(room - count));
                deliver(fitting);
                count += fitting.len();
                surplus.extend_from_slice(rest);
            };
            self.run(&mut ciphertext[..start + received], Task::Decrypt(&mut split))?;
            self.decrypted = surplus;
            if count == 0 && !self.is_peer_closed { Err(ErrorKind::WouldBlock.into()) } else { Ok(count) }
        })
    }

    /// As [`read`](Self::read), into a prefix of `buffer`.
    pub(crate) fn read_into(
        &mut self,
        buffer: &mut [u8],
        read_socket: impl FnOnce(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let (room, mut filled) = (buffer.len(), 0);
        let deliver = |bytes: &[u8]| {
            buffer[filled..][..bytes.len()].copy_from_slice(bytes);
            filled += bytes.len();
        };
        self.read(room, deliver, read_socket)
    }

    /// Encrypts and sends a prefix of `slices`, and returns its length. The next call must continue after that prefix.
    ///
    /// If the socket takes only a part of the ciphertext, the last byte is left out of the result until the rest is sent. So a
    /// caller keeps writing for as long as anything waits here, and needs no separate flush.
    pub(crate) fn write(&mut self, slices: &[IoSlice<'_>], mut socket: impl Write) -> io::Result<usize> {
        self.unsent.flush(&mut socket)?;
        if std::mem::take(&mut self.is_byte_withheld) {
            return Ok(1);
        }
        let is_short_of_memory = UNSENT_TOTAL_BYTES.load(Ordering::Relaxed) > UNSENT_TOTAL_BYTES_MAX;
        let limit = if is_short_of_memory { RECORD_BYTES } else { CHUNK_BYTES };
        BUFFERS.with_borrow_mut(|buffers| {
            let (count, length) = self.encrypt(slices, limit, buffers)?;
            let sent = match socket.write(&buffers.ciphertext[..length]) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => 0,
                result => result?,
            };
            if sent == length {
                return Ok(count);
            }
            self.unsent.push(&buffers.ciphertext[sent..length]);
            self.is_byte_withheld = true;
            if count > 1 { Ok(count - 1) } else { Err(ErrorKind::WouldBlock.into()) }
        })
    }

    /// Sends `close_notify` if the socket takes it at once.
    pub(crate) fn close(&mut self, mut socket: impl Write) {
        let mut alert = [0; OVERHEAD_BYTES];
        if self.unsent.bytes.is_empty()
            && let Ok(length) = self.run_on_unread(Task::Close(&mut alert))
        {
            let _ = socket.write(&alert[..length]);
        }
        self.has_ended = true;
    }

    /// Encrypts up to `limit` bytes into full records. Returns the sizes of the plaintext and of the ciphertext.
    fn encrypt(
        &mut self,
        slices: &[IoSlice<'_>],
        limit: usize,
        buffers: &mut Buffers,
    ) -> io::Result<(usize, usize)> {
        let Buffers { ciphertext, record } = buffers;
        let (mut count, mut length) = (0, 0);
        let mut seal = |plaintext: &[u8]| -> io::Result<()> {
            length += self.run_on_unread(Task::Encrypt(plaintext, &mut ciphertext[length..]))?;
            Ok(())
        };
        record.clear();
        for slice in slices {
            let mut rest = &slice[..slice.len().min(limit - count)];
            count += rest.len();
            while !rest.is_empty() {
                let piece;
                if record.is_empty() && rest.len() >= RECORD_BYTES {
                    (piece, rest) = rest.split_at(rest.len() - rest.len() % RECORD_BYTES);
                    seal(piece)?;
                    continue;
                }
                (piece, rest) = rest.split_at(rest.len().min(RECORD_BYTES - record.len()));
                record.extend_from_slice(piece);
                if record.len() == RECORD_BYTES {
                    seal(record)?;
                    record.clear();
                }
            }
        }
        if !record.is_empty() {
            seal(record)?;
        }
        Ok((count, length))
    }

    /// Runs a task without new input. All complete records were processed, so one step is enough. rustls may hold positions in
    /// the unread bytes, and needs them in every call.
    fn run_on_unread(&mut self, mut task: Task<'_>) -> io::Result<usize> {
        if self.has_ended {
            return Err(ErrorKind::NotConnected.into());
        }
        match self.connection.step(&mut self.unread, &mut task, &mut self.unsent) {
            Ok((0, Step::Done(length))) => Ok(length),
            result => {
                self.has_ended = true;
                Err(result.err().unwrap_or_else(|| ErrorKind::NotConnected.into()))
            }
        }
    }

    /// Processes all complete records of `input`, and keeps the remainder.
    fn run(&mut self, mut input: &mut [u8], mut task: Task<'_>) -> io::Result<()> {
        let error = loop {
            match self.connection.step(input, &mut task, &mut self.unsent) {
                Ok((used, step)) => {
                    input = &mut input[used..];
                    match step {
                        Step::Again => {}
                        Step::PeerClosed => self.is_peer_closed = true,
                        Step::Done(_) if input.len() > UNREAD_BYTES_MAX => {
                            break invalid("TLS message too large");
                        }
                        Step::Done(_) => {
                            self.unread = input.to_vec();
                            return Ok(());
                        }
                    }
                }
                Err(error) => break error,
            }
        };
        // Collect the alert that explains the error to the other side.
        while self.connection.common().wants_write()
            && self.connection.step(input, &mut task, &mut self.unsent).is_ok()
        {}
        self.has_ended = true;
        Err(error)
    }
}

#[cfg(test)]
mod tests;
