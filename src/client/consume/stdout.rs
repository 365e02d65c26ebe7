//! Standard output that knows how much of it was delivered.
//!
//! Bytes in a pipe or socket are lost if its reader ends, so they are delivered only once they have been read. Otherwise,
//! written is delivered. If other processes write to the same pipe, their bytes only make the count too low.

use std::cell::Cell;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, fstat};

use crate::output::reader_is_gone;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::socket;

/// `PIPE_BUF`: a pipe with room takes this much at once, without blocking.
pub(super) const ATOMIC_BYTES: usize = 4096;
/// No event tells that a pipe is empty, so it is checked after pauses that grow from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_micros(50), Duration::from_millis(10));

/// It has no buffer.
pub(super) struct Stdout {
    kind: FileType,
    written: u64,
    /// For a socket, which forgets its queue when the reader ends.
    known_read: Cell<u64>,
}

impl Stdout {
    pub fn new() -> Stdout {
        let kind = fstat(io::stdout()).map_or(FileType::Unknown, |it| FileType::from_raw_mode(it.st_mode));
        Stdout { kind, written: 0, known_read: Cell::new(0) }
    }

    /// Node.js and some shells use a socket for a pipe.
    pub fn is_pipe(&self) -> bool {
        matches!(self.kind, FileType::Fifo | FileType::Socket)
    }

    /// The number of bytes that were delivered. It stays valid after the reader has ended.
    pub fn delivered(&self) -> u64 {
        let read = |unread: u64| self.written.saturating_sub(unread);
        match self.kind {
            FileType::Fifo => rustix::io::ioctl_fionread(io::stdout()).map_or(0, read),
            FileType::Socket => {
                if let Ok(unread) = socket::unsent_bytes(io::stdout().as_fd())
                    && !reader_is_gone()
                {
                    self.known_read.update(|known| known.max(read(unread)));
                }
                self.known_read.get()
            }
            _ => self.written,
        }
    }

    /// Waits up to `wait_ms`, or until the reader ends. Returns whether all that was written is delivered.
    pub fn drain(&self, wait_ms: u16) -> bool {
        let (deadline_ms, mut pause) = (monotonic_ms() + u64::from(wait_ms), PAUSES.0);
        while self.delivered() < self.written && !reader_is_gone() && monotonic_ms() < deadline_ms {
            thread::sleep(pause);
            pause = (pause * 2).min(PAUSES.1);
        }
        self.delivered() == self.written
    }

    /// Waits up to `wait_ms`. Returns whether a write of [`ATOMIC_BYTES`] would succeed or fail at once.
    pub fn has_room(&self, wait_ms: u16) -> bool {
        let stdout = io::stdout();
        !self.is_pipe() || poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::POLLOUT)], wait_ms) == Ok(1)
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = rustix::io::write(io::stdout(), bytes)?;
        self.written += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
