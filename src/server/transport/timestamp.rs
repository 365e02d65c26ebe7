//! Reads with the kernel's receive timestamp (`SO_TIMESTAMPNS`).

use nix::sys::socket::{setsockopt, sockopt};
use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;

/// The control message that `SO_TIMESTAMPNS` adds to a read.
#[repr(C)]
struct Control {
    header: libc::cmsghdr,
    time: libc::timespec,
}

/// Makes the kernel report timestamps for this socket.
pub(super) fn enable(socket: &TcpStream) -> io::Result<()> {
    Ok(setsockopt(socket, sockopt::ReceiveTimestampns, &true)?)
}

/// Reads into `buffer`. Returns the number of bytes, and when the last of them was received, in nanoseconds since 1970. Bytes
/// that were received before any socket of the host asked for timestamps have none.
pub(super) fn read(socket: &TcpStream, buffer: &mut [u8]) -> io::Result<(usize, Option<u64>)> {
    let mut slice = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    // SAFETY: both consist of integers and pointers, for which zero is valid.
    let (mut message, mut control): (libc::msghdr, Control) = unsafe { std::mem::zeroed() };
    (message.msg_iov, message.msg_iovlen) = (&raw mut slice, 1);
    (message.msg_control, message.msg_controllen) = ((&raw mut control).cast(), size_of::<Control>() as _);
    // SAFETY: the message points to `buffer` and `control` with their sizes, and both outlive the call.
    let count = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0) };
    let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
    let Control { header, time } = control;
    let has_time = (header.cmsg_level, header.cmsg_type) == (libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS);
    Ok((count, has_time.then(|| time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)))
}
