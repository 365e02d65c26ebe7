//! Checks of the addresses that a broker advertises.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The longest DNS name, in bytes.
const NAME_BYTES_MAX: usize = 253;

/// Why no connection can be made to `host`, if that follows from its text. A name is not looked up: it may resolve only
/// where the clients are.
pub(super) fn unusable(host: &str) -> Option<&'static str> {
    if let Some(inner) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        let address = inner.split_once('%').map_or(inner, |(address, _zone)| address);
        return match address.parse::<Ipv6Addr>() {
            Ok(address) => unusable_address(address.to_canonical()),
            Err(_) => Some("brackets are only for an IPv6 address"),
        };
    }
    if let Ok(address) = host.parse::<IpAddr>() {
        return unusable_address(address.to_canonical());
    }
    let labels = || host.strip_suffix('.').unwrap_or(host).split('.');
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    if host.len() > NAME_BYTES_MAX || !labels().all(is_label) {
        return Some("it is neither an IP address nor a host name");
    }
    // Resolvers take fewer than four numbers for a short form of an IPv4 address.
    if host.chars().all(|c| c == '0' || c == '.') {
        return unusable_address(Ipv4Addr::UNSPECIFIED.into());
    }
    let is_numeric = host.chars().all(|c| c.is_ascii_digit() || c == '.');
    (is_numeric && labels().count() >= 4).then_some("it is not a valid IPv4 address")
}

fn unusable_address(address: IpAddr) -> Option<&'static str> {
    if address.is_unspecified() {
        Some("it is the wildcard address, which is only for listening")
    } else if address.is_multicast() || address == Ipv4Addr::BROADCAST {
        Some("it is a multicast or broadcast address")
    } else {
        None
    }
}
