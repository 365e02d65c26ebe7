//! When the requests of a connection reached the socket.
//!
//! TCP reports one receive timestamp for each read, that of the last segment, and merges the segments that queue up in a
//! socket. So only the last request of a read has a known arrival time. That is good enough while the shard watches the
//! socket, because it reads as soon as anything arrives. If it has not been watching, the bytes of the read are assumed to
//! have arrived at a steady rate since it stopped.

/// Bytes that arrived within this time of each other get the same arrival time, which makes their traces cheaper to count.
const SPREAD_NS_MIN: u64 = 1_000_000;

/// The arrival times of the bytes of one socket's latest read. All times are of the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Arrivals {
    /// The bytes that are not read yet arrived after this time.
    unread_since_ns: u64,
    first_ns: u64,
    last_ns: u64,
    bytes: usize,
    /// The bytes of the read that belong to requests already.
    taken: usize,
}

impl Arrivals {
    /// For a connection that is accepted now.
    pub fn new(now_ns: u64) -> Arrivals {
        Arrivals { unread_since_ns: now_ns, first_ns: 0, last_ns: 0, bytes: 0, taken: 0 }
    }

    /// The socket has become readable. The shard would have noticed that earlier, had it happened before `watched_until_ns`.
    #[inline]
    pub fn on_readable(&mut self, watched_until_ns: u64) {
        self.unread_since_ns = self.unread_since_ns.max(watched_until_ns);
    }

    /// A read has returned `bytes`, of which the last had waited for `waited_ns`. `is_drained` says that it left none.
    #[inline]
    pub fn on_read(&mut self, now_ns: u64, waited_ns: u64, bytes: usize, is_drained: bool) {
        // The wait is measured by the wall clock, which can jump.
        self.last_ns = self.last_ns.max(now_ns.saturating_sub(waited_ns));
        let is_spread = self.unread_since_ns + SPREAD_NS_MIN <= self.last_ns;
        self.first_ns = if is_spread { self.unread_since_ns } else { self.last_ns };
        self.unread_since_ns = if is_drained { now_ns } else { self.last_ns };
        (self.bytes, self.taken) = (bytes, 0);
    }

    /// Returns the arrival time of the next request, which has `bytes`. Its end may lie beyond the read.
    pub fn take(&mut self, bytes: usize) -> u64 {
        self.taken = self.bytes.min(self.taken + bytes);
        if self.taken == self.bytes || self.first_ns == self.last_ns {
            return self.last_ns;
        }
        let share = self.taken as f64 / self.bytes as f64;
        self.first_ns + ((self.last_ns - self.first_ns) as f64 * share) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn take_ms<const N: usize>(arrivals: &mut Arrivals, requests: [usize; N]) -> [u64; N] {
        requests.map(|bytes| arrivals.take(bytes) / MS)
    }

    #[test]
    fn a_burst_after_a_silence_did_not_wait_during_the_silence() {
        let mut arrivals = Arrivals::new(0);
        arrivals.on_readable(9_000 * MS);
        arrivals.on_read(9_000 * MS, 2 * MS, 300, true);
        assert_eq!(take_ms(&mut arrivals, [100; 3]), [8_998; 3]);
    }

    #[test]
    fn a_single_request_behind_a_stall_has_its_own_timestamp() {
        let mut arrivals = Arrivals::new(0);
        arrivals.on_readable(100 * MS);
        arrivals.on_read(140 * MS, 7 * MS, 300, true);
        assert_eq!(take_ms(&mut arrivals, [300]), [133]);
    }

    #[test]
    fn a_backlog_is_spread_over_the_stall_across_reads() {
        let mut arrivals = Arrivals::new(0);
        arrivals.on_readable(100 * MS);
        arrivals.on_read(140 * MS, 20 * MS, 400, false);
        assert_eq!(take_ms(&mut arrivals, [100, 200, 5_000]), [105, 115, 120]);
        arrivals.on_read(141 * MS, MS, 200, true);
        assert_eq!(take_ms(&mut arrivals, [100, 100]), [130, 140]);
    }

    #[test]
    fn a_jump_of_the_wall_clock_puts_no_request_before_the_previous_one() {
        let mut arrivals = Arrivals::new(0);
        arrivals.on_read(50 * MS, 0, 1, true);
        arrivals.on_read(60 * MS, u64::MAX, 2, true);
        assert_eq!(take_ms(&mut arrivals, [1, 1]), [50, 50]);
    }
}
