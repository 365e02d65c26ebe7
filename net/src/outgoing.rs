//! Bytes on their way to a socket: in order, many pieces with one call, none copied.

use bytes::Bytes;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Write};

/// Slices handed to one vectored write (Linux: at most 1,024).
const WRITE_SLICES_MAX: usize = 256;

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Outgoing {
    pieces: VecDeque<Bytes>,
    /// Of all pieces, what has not left.
    bytes: usize,
    /// Of the front, what has.
    sent: usize,
}

impl Outgoing {
    /// Adds a piece.
    #[inline]
    pub fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// Bytes that have not left.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Writes what one call takes, and returns how many bytes that was: 0 only where there is nothing to write.
    ///
    /// # Errors
    /// What the socket says; `WriteZero` where it takes nothing.
    #[inline]
    pub fn write_to(&mut self, mut socket: impl Write) -> io::Result<usize> {
        if self.pieces.is_empty() {
            return Ok(0);
        }
        let mut slices = [IoSlice::new(&[]); WRITE_SLICES_MAX];
        let mut count = 0;
        for (slot, piece) in slices.iter_mut().zip(&self.pieces) {
            *slot = IoSlice::new(if count == 0 { &piece[self.sent..] } else { piece });
            count += 1;
        }
        let written = match socket.write_vectored(&slices[..count])? {
            0 => return Err(ErrorKind::WriteZero.into()),
            written => written,
        };
        self.bytes -= written;
        self.sent += written;
        while self.pieces.front().is_some_and(|front| self.sent >= front.len()) {
            self.sent -= self.pieces.pop_front().map_or(0, |front| front.len());
        }
        Ok(written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes so many bytes at a time.
    struct Slow(usize, Vec<u8>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let taken = bytes.len().min(self.0);
            self.1.extend_from_slice(&bytes[..taken]);
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn all_leaves_in_order_however_little_is_taken() {
        for most in [1, 3, 100] {
            let (mut out, mut socket) = (Outgoing::default(), Slow(most, Vec::new()));
            for piece in ["first", "", "second", "3"] {
                out.push(Bytes::from(piece));
            }
            assert_eq!(out.bytes(), 12);
            while out.write_to(&mut socket).unwrap() > 0 {}
            assert_eq!((out.bytes(), &socket.1[..]), (0, &b"firstsecond3"[..]));
        }
    }

    #[test]
    fn a_socket_that_takes_nothing_is_an_error() {
        let mut out = Outgoing::default();
        assert_eq!(out.write_to(&mut Slow(0, Vec::new())).unwrap(), 0);
        out.push(Bytes::from("x"));
        assert_eq!(out.write_to(&mut Slow(0, Vec::new())).unwrap_err().kind(), ErrorKind::WriteZero);
    }
}
