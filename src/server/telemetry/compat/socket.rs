//! Legacy: hyper over a blocking socket, without a runtime. Ringlog does not use it.

use crate::clock;
use hyper::rt::{Read, ReadBufCursor, Write};
use std::future::Future;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    deadline_ms: AtomicU64,
    /// Set by [`drive`] when a read will not block.
    readable: AtomicBool,
    /// Whether the deadline has passed.
    is_late: AtomicBool,
    /// Set by the adapter when hyper wants to read and nothing is known to be there.
    wants_read: AtomicBool,
}

impl Socket {
    fn left(&self) -> io::Result<Duration> {
        match self.deadline_ms.load(Ordering::Relaxed).saturating_sub(clock::monotonic_ms()) {
            0 => Err(too_long()),
            ms => Ok(Duration::from_millis(ms)),
        }
    }

    fn wait_readable(&self) -> io::Result<()> {
        // What has come by the deadline is read however late, once: it may be this process that stood still.
        let left = match self.left() {
            Err(late) if self.is_late.swap(true, Ordering::Relaxed) => return Err(late),
            left => left.unwrap_or(Duration::from_millis(1)),
        };
        self.stream.set_read_timeout(Some(left))?;
        match retry(|| self.stream.peek(&mut [0])) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(too_long()),
            seen => seen.map(|_| ()),
        }
    }
}

fn too_long() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the connection timed out")
}

/// Repeats what a signal interrupted.
fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a connection to its end on this thread: between two polls it blocks until the socket can be read.
/// Writes block where they are made, and the service never waits, so there is nothing else to wait for.
///
/// # Errors
/// What the socket says; `TimedOut` past its deadline.
pub fn drive<F: Future>(future: F, Io(socket): &Io) -> io::Result<F::Output> {
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Ok(output);
        }
        if woken.0.swap(false, Ordering::Relaxed) {
            socket.left()?;
        } else if socket.wants_read.swap(false, Ordering::Relaxed) {
            socket.wait_readable()?;
            socket.readable.store(true, Ordering::Relaxed);
        } else {
            return Err(io::Error::other("the connection is stuck with no I/O pending"));
        }
    }
}

/// A blocking socket with a deadline, shared by hyper, which reads and writes it, and [`drive`], which waits.
#[derive(Clone, Debug)]
pub struct Io(Arc<Socket>);

impl Io {
    /// A connected socket that is of use until this time of the monotone clock.
    ///
    /// # Errors
    /// What the socket says.
    pub fn new(stream: TcpStream, deadline_ms: u64) -> io::Result<Io> {
        stream.set_nodelay(true)?;
        let no = || AtomicBool::new(false);
        let deadline_ms = AtomicU64::new(deadline_ms);
        Ok(Io(Arc::new(Socket { stream, deadline_ms, is_late: no(), readable: no(), wants_read: no() })))
    }

    /// It is of use until this time.
    pub fn extend(&self, deadline_ms: u64) {
        self.0.deadline_ms.store(deadline_ms, Ordering::Relaxed);
    }
}

impl Read for Io {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.0.readable.swap(false, Ordering::Relaxed) {
            self.0.wants_read.store(true, Ordering::Relaxed);
            return Poll::Pending;
        }
        let mut bytes = [0; 2048];
        let room = buffer.remaining().min(bytes.len());
        let read = retry(|| io::Read::read(&mut &self.0.stream, &mut bytes[..room]))?;
        buffer.put_slice(&bytes[..read]);
        Poll::Ready(Ok(()))
    }
}

impl Write for Io {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.stream.set_write_timeout(Some(self.0.left()?))?;
        Poll::Ready(retry(|| io::Write::write(&mut &self.0.stream, bytes)))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.stream.shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener};

    #[test]
    fn a_connection_past_its_deadline_ends() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        let io = Io::new(stream, 0).unwrap();
        let reading = std::future::poll_fn(|_| {
            io.0.wants_read.store(true, Ordering::Relaxed);
            Poll::<()>::Pending
        });
        assert_eq!(drive(reading, &io).unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
