//! The send queue of a socket.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The memory of the data that the peer has not taken yet, which is at least their size. It is 0 once the peer has closed.
pub fn unsent_bytes(socket: BorrowedFd<'_>) -> io::Result<u64> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and this request writes one `int`.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) } {
        0 => Ok(bytes.unsigned_abs().into()),
        _ => Err(io::Error::last_os_error()),
    }
}
