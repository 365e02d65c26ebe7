//! The request headers that say where a request comes from.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;
use axum::http::uri::Authority;

pub(crate) fn host_and_port(text: &str) -> Option<(String, Option<u16>)> {
    let authority: Authority = text.parse().ok()?;
    let (host, port) = (authority.host(), authority.port_u16());
    let is_valid = !host.is_empty() && !text.contains('@') && (port.is_some() || host == text);
    is_valid.then(|| (host.to_ascii_lowercase(), port))
}

/// The port may be any, because a tunnel can change it.
pub(crate) fn is_loopback(authority: &str) -> bool {
    host_and_port(authority).is_some_and(|(host, _)| {
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

/// The value of a header. It is empty if the header is missing, repeated or not ASCII.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => value.to_str().unwrap_or_default(),
        _ => "",
    }
}

/// Only the last entry of `X-Forwarded-For` is the proxy's; the client can forge the others.
pub(crate) fn client_address(headers: &HeaderMap, peer: IpAddr, is_behind_proxy: bool) -> IpAddr {
    let list = headers.get_all("x-forwarded-for").iter().next_back().filter(|_| is_behind_proxy);
    let last = list.and_then(|list| list.as_bytes().rsplit(|byte| *byte == b',').next());
    let last = str::from_utf8(last.unwrap_or_default()).unwrap_or_default().trim();
    let with_port = |_| last.parse().map(|address: SocketAddr| address.ip());
    last.parse::<IpAddr>().or_else(with_port).unwrap_or(peer).to_canonical()
}
