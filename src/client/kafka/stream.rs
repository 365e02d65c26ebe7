//! A blocking socket, with or without TLS, that one thread may read while another writes.

use std::io::{self, BufRead, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::buffer::spare_capacity;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

/// The most that one system call receives or sends. rustls itself would read 4 KiB at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// A connected socket.
pub struct Stream {
    socket: TcpStream,
    tls: Option<Tls>,
}

#[derive(Clone)]
struct Tls {
    /// Shared with clones. It is never locked during a system call, so a blocked writer does not stop the reader.
    session: Arc<Mutex<ClientConnection>>,
    received: Vec<u8>,
    /// The part of `received` that the session has not seen.
    unread: Range<usize>,
    sending: Vec<u8>,
}

impl Stream {
    /// A stream without TLS.
    pub fn plain(socket: TcpStream) -> Stream {
        Stream { socket, tls: None }
    }

    /// Completes a TLS handshake with `host`, within the socket's timeouts. An error of TLS wraps a [`rustls::Error`].
    pub fn handshake(mut socket: TcpStream, config: &Arc<ClientConfig>, host: &str) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        session.set_buffer_limit(None);
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        let session = Arc::new(Mutex::new(session));
        let tls = Tls { session, received: vec![0; CHUNK_BYTES], unread: 0..0, sending: Vec::new() };
        Ok(Stream { socket, tls: Some(tls) })
    }

    /// A second handle. From now on only one of the two may read, and only one may write.
    pub fn try_clone(&self) -> io::Result<Stream> {
        Ok(Stream { socket: self.socket.try_clone()?, tls: self.tls.clone() })
    }

    /// Limits each wait for bytes.
    pub fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))
    }

    /// Limits each wait for room in the socket.
    pub fn set_write_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_write_timeout(Some(timeout))
    }

    /// Ends the connection, which also wakes a thread that uses a clone.
    pub fn shut_down(&self) {
        // It fails only if the connection has ended already.
        let _ = self.socket.shutdown(Shutdown::Both);
    }

    /// Reads into the spare capacity of `buffer`, without clearing it first. Returns 0 at the end of the stream.
    pub fn read_spare(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return Ok(rustix::io::read(&self.socket, spare_capacity(buffer))?);
        };
        tls.fill(&mut self.socket)?;
        let mut session = lock(&tls.session);
        let mut reader = session.reader();
        let plaintext = match reader.fill_buf() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(0),
            plaintext => plaintext?,
        };
        let count = plaintext.len().min(buffer.capacity() - buffer.len());
        buffer.extend_from_slice(&plaintext[..count]);
        reader.consume(count);
        Ok(count)
    }

    /// Writes all of `parts` without joining them first.
    pub fn write_parts(&mut self, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        while !parts.is_empty() {
            match self.write_vectored(parts) {
                Ok(count) => IoSlice::advance_slices(&mut parts, count),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether the socket is open and has nothing to read.
    pub fn is_idle(&self) -> bool {
        poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(0)
    }

    /// Waits until a byte or the end of the stream has arrived.
    pub fn await_readable(&mut self) -> io::Result<()> {
        match &mut self.tls {
            None => self.socket.peek(&mut [0]).map(drop),
            Some(tls) => tls.fill(&mut self.socket),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer) };
        tls.fill(&mut self.socket)?;
        match lock(&tls.session).reader().read(buffer) {
            // The socket ended without close_notify. Frames carry their length, so the caller notices a truncation.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            read => read,
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.tls.is_some() {
            self.write_vectored(&[IoSlice::new(bytes)])
        } else {
            self.socket.write(bytes)
        }
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.write_vectored(parts) };
        let mut session = lock(&tls.session);
        let mut count = 0;
        for part in parts {
            let part = &part[..part.len().min(CHUNK_BYTES - count)];
            session.writer().write_all(part)?;
            count += part.len();
            if count == CHUNK_BYTES {
                break;
            }
        }
        tls.sending.clear();
        while session.wants_write() {
            session.write_tls(&mut tls.sending)?;
        }
        drop(session);
        self.socket.write_all(&tls.sending).map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Tls {
    /// Receives and decrypts until the session has plaintext or the stream has ended.
    fn fill(&mut self, socket: &mut TcpStream) -> io::Result<()> {
        loop {
            let mut session = lock(&self.session);
            while session.wants_read() && !self.unread.is_empty() {
                self.unread.start += session.read_tls(&mut &self.received[self.unread.clone()])?;
                session.process_new_packets().map_err(io::Error::other)?;
            }
            if !session.wants_read() {
                return Ok(());
            }
            drop(session);
            self.unread = 0..socket.read(&mut self.received)?;
            if self.unread.is_empty() {
                return Ok(());
            }
        }
    }
}

/// A panic ends the process, so the lock is never found poisoned.
fn lock(session: &Mutex<ClientConnection>) -> MutexGuard<'_, ClientConnection> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}
