//! Non-blocking socket I/O for client, replication and control connections.
//!
//! Every byte of those connections passes through [`Transport`], so it is the one place where a stream is
//! encrypted. Framing and memory budgets differ between the protocols and stay with the callers.
//!
//! | file | what it does |
//! |---|---|
//! | `handshake` | the TLS handshake |
//! | `queued` | a transport with a send queue and the loop that drains it |
//! | `tcp_info` | the kernel's counts of sent and retransmitted segments |
//! | `timestamp` | reads with the kernel's receive timestamp |

mod handshake;
mod queued;
pub(crate) mod tcp_info;
mod timestamp;

pub(crate) use queued::QueuedTransport;

pub(crate) use handshake::HandshakeEvent;

use crate::clock::wall_ns;
use crate::runtime::fd::{self, PollableFd};
use crate::runtime::watchdog::Pulse;
use crate::tls::Stream;
use ringlog_net::outgoing::Outgoing;
use rustix::buffer::spare_capacity;
use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};

/// After a read of fewer bytes than this that did not fill its buffer, the socket is most likely still empty when they are
/// handled. The reader then polls the socket instead of trying another read.
pub(crate) const SHORT_READ_BYTES: usize = 32 << 10;

/// Why a read or a write transferred no bytes.
#[derive(Debug)]
pub(crate) enum IoError {
    /// The socket is not ready. Wait for [`Transport::readable`] or [`Transport::writable`], then try again.
    WouldBlock,
    /// The peer has closed the connection.
    Closed,
    /// The connection is broken.
    Failed(io::Error),
}

/// Bytes that move themselves to a socket, without a copy.
pub(crate) trait Piped {
    fn remaining(&self) -> usize;
    /// Sends at most `bytes_max` of the remaining bytes without waiting, and returns their number.
    fn send_to(&mut self, socket: BorrowedFd<'_>, bytes_max: usize) -> io::Result<usize>;
}

/// A connected, non-blocking byte stream on the current executor.
///
/// Reads and writes never wait, and transfer at least one byte if they succeed. Waiting is a separate call, so a caller
/// can read into a shared buffer without borrowing it across an await.
pub(crate) struct Transport {
    socket: PollableFd<TcpStream>,
    /// Set once a TLS handshake is complete.
    tls: RefCell<Option<Box<Stream>>>,
}

/// A connection on its way to another executor.
pub struct Detached {
    pub(crate) socket: TcpStream,
    /// The TLS state, with any unread bytes.
    pub(crate) tls: Option<Box<Stream>>,
}

impl Transport {
    /// Wraps a connected socket, which must be non-blocking.
    pub(crate) fn new(socket: PollableFd<TcpStream>) -> Transport {
        Transport { socket, tls: RefCell::new(None) }
    }

    /// Continues a connection that another executor has handed over.
    pub(crate) fn resume(Detached { socket, tls }: Detached) -> io::Result<Transport> {
        Ok(Transport { socket: PollableFd::new(socket)?, tls: RefCell::new(tls) })
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.borrow().is_some()
    }

    /// Calls `inspect` with the TLS state, if there is one.
    pub(crate) fn with_tls<T>(&self, inspect: impl FnOnce(&Stream) -> T) -> Option<T> {
        self.tls.borrow().as_deref().map(inspect)
    }

    /// Fills a prefix of `buffer` with plaintext. `read_socket` supplies the bytes of the socket.
    fn read_with(
        &self,
        buffer: &mut [u8],
        mut read_socket: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> Result<usize, IoError> {
        match self.tls.borrow_mut().as_mut() {
            None => transfer(|| read_socket(buffer)),
            Some(stream) => transfer(|| stream.read_into(buffer, &mut read_socket)),
        }
    }

    /// Appends at most `limit` bytes of plaintext to `buffer`.
    fn append_decrypted(
        &self,
        stream: &mut Stream,
        buffer: &mut Vec<u8>,
        limit: usize,
    ) -> Result<usize, IoError> {
        transfer(|| {
            stream.read(limit, |bytes| buffer.extend_from_slice(bytes), |raw| self.socket().read(raw))
        })
    }

    /// Reads into `buffer`, which must not be empty.
    pub(crate) fn read(&self, buffer: &mut [u8]) -> Result<usize, IoError> {
        self.read_with(buffer, |raw| self.socket().read(raw))
    }

    /// Makes [`read_timed`](Self::read_timed) report waits. They stay zero if the kernel refuses.
    pub(crate) fn enable_timestamps(&self) {
        let _ = timestamp::enable(self.socket());
    }

    /// As [`read`](Self::read). Also returns how long the last byte had waited in the socket, in ns.
    #[inline]
    pub(crate) fn read_timed(&self, buffer: &mut [u8]) -> Result<(usize, u64), IoError> {
        let mut waited_ns = 0;
        let count = self.read_with(buffer, |raw| {
            let (count, received_ns) = timestamp::read(self.socket(), raw)?;
            waited_ns = received_ns.map_or(0, |received_ns| wall_ns().saturating_sub(received_ns));
            Ok(count)
        })?;
        Ok((count, waited_ns))
    }

    /// Appends to `buffer` with one read into its spare capacity, which must not be zero and is not cleared first.
    pub(crate) fn read_spare(&self, buffer: &mut Vec<u8>) -> Result<usize, IoError> {
        if let Some(stream) = self.tls.borrow_mut().as_mut() {
            let room = buffer.capacity() - buffer.len();
            return self.append_decrypted(stream, buffer, room);
        }
        transfer(|| Ok(rustix::io::read(self.socket(), spare_capacity(buffer))?))
    }

    /// Appends to `buffer` until it has grown by `limit` bytes, which must not be zero, or the socket has no more. With
    /// TLS it may stop earlier.
    pub(crate) fn read_up_to(&self, buffer: &mut Vec<u8>, limit: usize) -> Result<usize, IoError> {
        let before = buffer.len();
        buffer.reserve(limit);
        if let Some(stream) = self.tls.borrow_mut().as_mut() {
            return self.append_decrypted(stream, buffer, limit);
        }
        transfer(|| {
            let result = self.socket().take(limit as u64).read_to_end(buffer);
            // Bytes that arrived before an error count. The next read meets the error or the end of the stream.
            if buffer.len() > before { Ok(buffer.len() - before) } else { result }
        })
    }

    /// Writes a prefix of `slices`, which must not all be empty. The next write must continue after that prefix.
    ///
    pub(crate) fn write_vectored(&self, slices: &[IoSlice<'_>]) -> Result<usize, IoError> {
        transfer(|| Writer(self).write_vectored(slices))
    }

    /// Sends the next bytes of `records`, at most `bytes_max`.
    pub(crate) fn write_piped(&self, records: &mut dyn Piped, bytes_max: usize) -> Result<usize, IoError> {
        assert!(!self.is_tls(), "pipes would bypass the encryption");
        transfer(|| records.send_to(self.socket().as_fd(), bytes_max))
    }

    /// Writes and removes a prefix of `queue`, which must not be empty.
    fn write_queue(&self, queue: &mut Outgoing) -> Result<usize, IoError> {
        transfer(|| queue.write_to(Writer(self)))
    }

    /// Waits until a read can make progress, and reports the wake-up to the watchdog as work.
    pub(crate) async fn readable(&self, pulse: &Pulse) -> io::Result<()> {
        self.readable_quietly().await.inspect(|()| pulse.beat())
    }

    /// Waits until a read can make progress. For connections whose keep-alive traffic must not make an idle executor
    /// look busy to the watchdog.
    pub(crate) async fn readable_quietly(&self) -> io::Result<()> {
        if self.with_tls(Stream::has_input) == Some(true) {
            return Ok(());
        }
        fd::readable(&self.socket).await
    }

    /// Waits until a write can make progress, and reports the wake-up to the watchdog as work.
    pub(crate) async fn writable(&self, pulse: &Pulse) -> io::Result<()> {
        fd::writable(&self.socket).await?;
        pulse.beat();
        Ok(())
    }

    /// Shuts down both directions, which wakes the tasks that wait for the socket.
    pub(crate) fn shutdown(&self) {
        if let Some(stream) = self.tls.borrow_mut().as_mut() {
            stream.close(self.socket());
        }
        // This fails only if the connection has already ended.
        let _ = self.socket().shutdown(Shutdown::Both);
    }

    /// The socket, for setting its options and handing it over. Callers must not read or write it.
    pub(crate) fn socket(&self) -> &TcpStream {
        self.socket.get_ref()
    }
}

/// Writes to a transport's socket, through TLS if it has that.
struct Writer<'a>(&'a Transport);

impl Write for Writer<'_> {
    #[inline]
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.0.tls.borrow_mut().as_mut() {
            None => self.0.socket().write_vectored(slices),
            Some(stream) => stream.write(slices, self.0.socket()),
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a read or a write, again if a signal interrupts it, and classifies the result.
fn transfer(mut call: impl FnMut() -> io::Result<usize>) -> Result<usize, IoError> {
    loop {
        return match call() {
            Ok(0) => Err(IoError::Closed),
            Ok(count) => Ok(count),
            Err(error) => match error.kind() {
                ErrorKind::Interrupted => continue,
                ErrorKind::WouldBlock => Err(IoError::WouldBlock),
                _ => Err(IoError::Failed(error)),
            },
        };
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Runs a future on an executor of its own.
    pub(crate) fn run(test: impl Future<Output = ()> + 'static) {
        crate::runtime::executor::run(test);
    }

    /// A transport and the blocking socket at its other end.
    pub(crate) fn pair() -> (Transport, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, _) = listener.accept().unwrap();
        socket.set_nonblocking(true).unwrap();
        (Transport::new(PollableFd::new(socket).unwrap()), peer)
    }

    #[test]
    fn an_interrupted_call_is_repeated() {
        let mut results = [Err(ErrorKind::Interrupted.into()), Ok(3)].into_iter();
        assert!(matches!(transfer(|| results.next().unwrap()), Ok(3)));
        assert!(matches!(transfer(|| Err(ErrorKind::BrokenPipe.into())), Err(IoError::Failed(_))));
    }

    #[test]
    fn reads_tell_an_empty_socket_from_a_closed_one() {
        run(async {
            let ((transport, mut peer), pulse) = (pair(), Pulse::default());
            assert!(matches!(transport.read(&mut [0; 4]), Err(IoError::WouldBlock)));
            peer.write_all(b"abcdef").unwrap();
            transport.readable(&pulse).await.unwrap();
            let mut buffer = Vec::with_capacity(2);
            assert_eq!(transport.read_spare(&mut buffer).unwrap(), 2);
            assert_eq!(transport.read_up_to(&mut buffer, 1).unwrap(), 1);
            assert_eq!(transport.read_up_to(&mut buffer, 100).unwrap(), 3);
            assert_eq!(buffer, b"abcdef");
            assert!(matches!(transport.read_up_to(&mut buffer, 1), Err(IoError::WouldBlock)));
            drop(peer);
            transport.readable(&pulse).await.unwrap();
            assert!(matches!(transport.read(&mut [0; 4]), Err(IoError::Closed)));
        });
    }
}
