//! The kernel's counts of a connection's segments.

use std::net::TcpStream;
use std::os::fd::AsRawFd;

/// Byte offsets in Linux's `struct tcp_info`, which only grows. The C library's copy ends before the last two.
const RETRANSMITS: usize = 2;
const TOTAL_RETRANS: usize = 100;
const DATA_SEGS_OUT: usize = 156;
const DSACK_DUPS: usize = 216;

/// The totals wrap around.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentCounts {
    /// Segments with data.
    pub sent: u32,
    pub retransmitted: u32,
    /// The retransmissions that were not needed.
    pub duplicates: u32,
    /// How often the oldest unacknowledged segment has timed out.
    pub timeouts: u8,
}

impl SegmentCounts {
    /// `None` before Linux 4.19.
    pub(crate) fn of(socket: &TcpStream) -> Option<SegmentCounts> {
        let mut info = [0_u8; DSACK_DUPS + 4];
        let mut len = info.len() as libc::socklen_t;
        // SAFETY: the kernel writes at most `len` bytes to `info`, and both outlive the call.
        let result = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::IPPROTO_TCP,
                libc::TCP_INFO,
                info.as_mut_ptr().cast(),
                &raw mut len,
            )
        };
        let number = |at: usize| u32::from_ne_bytes(std::array::from_fn(|byte| info[at + byte]));
        (result == 0 && len as usize == info.len()).then(|| SegmentCounts {
            sent: number(DATA_SEGS_OUT),
            retransmitted: number(TOTAL_RETRANS),
            duplicates: number(DSACK_DUPS),
            timeouts: info[RETRANSMITS],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn only_segments_with_data_are_counted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        for _ in 0..3 {
            sender.write_all(b"a").unwrap();
            receiver.read_exact(&mut [0]).unwrap();
        }
        let counts = [&sender, &receiver].map(|socket| SegmentCounts::of(socket).unwrap());
        assert_eq!(counts.map(|it| it.sent - it.retransmitted), [3, 0]);
    }
}
