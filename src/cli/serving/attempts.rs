//! Limits failed logins by client address. Brokers cannot, because they see only this server's address.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv6Addr};

const WINDOW_MS: u64 = 60_000;
/// Failures of one address within the window.
const ADDRESS_FAILURES_MAX: usize = 10;
/// Failures of all addresses within the window.
const FAILURES_MAX: usize = 10_000;

/// The failed and unfinished logins of the window, oldest first.
#[derive(Default)]
pub(crate) struct Attempts(VecDeque<(u64, IpAddr)>);

impl Attempts {
    /// Counts a login as failed in advance, so that parallel logins cannot exceed the limit. Returns whether it may run.
    pub fn admit(&mut self, now_ms: u64, address: IpAddr) -> bool {
        while self.0.front().is_some_and(|(began_ms, _)| began_ms + WINDOW_MS <= now_ms) {
            self.0.pop_front();
        }
        let source = source(address);
        let failures = self.0.iter().filter(|(_, other)| *other == source).count();
        let is_admitted = failures < ADDRESS_FAILURES_MAX && self.0.len() < FAILURES_MAX;
        self.0.extend(is_admitted.then_some((now_ms, source)));
        is_admitted
    }

    /// Removes a login that has succeeded. Earlier failures stay, or one account would allow guessing at others.
    pub fn succeed(&mut self, began_ms: u64, address: IpAddr) {
        if let Some(index) = self.0.iter().rposition(|attempt| *attempt == (began_ms, source(address))) {
            self.0.remove(index);
        }
    }
}

/// An IPv6 host can choose any address of its /64 network.
pub(crate) fn source(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_block_their_network_for_the_window_despite_successes() {
        let [first, neighbour, other] = ["fd00::1", "fd00::2", "fd01::1"].map(|text| text.parse().unwrap());
        let mut attempts = Attempts::default();
        for _ in 0..ADDRESS_FAILURES_MAX {
            assert!(attempts.admit(0, first));
            attempts.succeed(0, first);
            assert!(attempts.admit(0, first));
        }
        assert!(!attempts.admit(WINDOW_MS - 1, neighbour));
        assert!(attempts.admit(WINDOW_MS - 1, other));
        assert!(attempts.admit(WINDOW_MS, first));
    }
}
