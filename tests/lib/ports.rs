//! Loopback ports for servers whose address must be known before they start, or must survive a restart. All other
//! servers bind port 0.
//!
//! A reserved port is outside the ephemeral range, so the kernel never assigns it. An abstract Unix socket named after it
//! excludes other tests, of any process or user, until this process ends. `tests/clients/ports.py` uses the same names.

use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Above the default ports of Ringlog and Kafka.
const PORT_MIN: u16 = 10_000;

/// Locks a name across processes, until the result is dropped. Returns `None` if it is locked already.
#[must_use]
pub fn try_lock(name: &str) -> Option<UnixDatagram> {
    let address = SocketAddr::from_abstract_name(format!("ringlog-test-{name}")).ok()?;
    UnixDatagram::bind_addr(&address).ok()
}

fn ephemeral_range() -> RangeInclusive<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").expect("Linux has it");
    let bounds: Vec<u16> = text.split_whitespace().map(|port| port.parse().expect("it is a port")).collect();
    bounds[0]..=bounds[1]
}

/// Reserves the ports at these offsets from the returned one.
///
/// # Panics
/// When there are no such ports.
#[must_use]
pub fn reserve(offsets: &[u16]) -> u16 {
    let ephemeral = ephemeral_range();
    let lock = |port: u16| {
        let lock = try_lock(&format!("port-{port}"))?;
        (!ephemeral.contains(&port) && is_unused(port)).then_some(lock)
    };
    let mut bases: Vec<u16> = (PORT_MIN..=u16::MAX).filter(|port| !ephemeral.contains(port)).collect();
    // Processes start at different ports, so that a port is not reused just after its test has ended.
    let start = std::process::id() as usize * 31 % bases.len().max(1);
    bases.rotate_left(start);
    for base in bases {
        let locks: Option<Vec<_>> = offsets.iter().map(|offset| lock(base.checked_add(*offset)?)).collect();
        if let Some(locks) = locks {
            std::mem::forget(locks);
            return base;
        }
    }
    panic!("no port from {PORT_MIN} on is free outside net.ipv4.ip_local_port_range ({ephemeral:?})");
}

fn is_unused(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// Reserves one port, and returns `127.0.0.1:PORT`.
#[must_use]
pub fn free_address() -> String {
    format!("127.0.0.1:{}", reserve(&[0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_are_locked_and_not_ephemeral() {
        let (base, other) = (reserve(&[0, 1]), reserve(&[0]));
        for port in [base, base + 1] {
            assert_ne!(port, other);
            assert!(!ephemeral_range().contains(&port));
            assert!(try_lock(&format!("port-{port}")).is_none());
        }
    }
}
