//! Addresses without a host, such as `:9092`. As in Kafka, the broker listens on all interfaces and advertises its host name.

use super::listeners::{self, Listener};
use super::notice::Notice;
use crate::start_args::StartArgs;
use std::net::ToSocketAddrs;

/// Returns the name under which this host can be reached, if it has one. It may block on DNS.
pub(super) type HostName = fn() -> Option<String>;

/// The kernel's host name, if it resolves.
pub(super) fn host_name() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim();
    (name, 0).to_socket_addrs().is_ok().then(|| name.to_owned())
}

/// The host and the port. The port is empty if there is none.
pub(super) fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

pub(super) fn is_localhost(host: &str) -> bool {
    ["localhost", "127.0.0.1", "[::1]"].iter().any(|local| local.eq_ignore_ascii_case(host))
}

/// Gives every address a host.
pub(super) fn complete(
    args: &mut StartArgs,
    clients: &mut [Listener],
    host_name: HostName,
    notices: &mut Vec<Notice>,
) {
    let lacks_host = |address: &String| address.starts_with(':');
    for listener in clients.iter_mut().filter(|listener| listener.advertised.is_none()) {
        listener.advertised = Some(listener.bind.clone()).filter(lacks_host);
    }
    // A voter advertises its address in the list of voters.
    if args.peer_advertise.is_none() && args.voters.iter().all(|voter| voter.id != args.node_id) {
        args.peer_advertise = args.peer_listen.clone().filter(lacks_host);
    }
    let advertised = clients.iter_mut().map(|listener| ("--advertise", &mut listener.advertised));
    for (flag, address) in advertised.chain([("--peer-advertise", &mut args.peer_advertise)]) {
        let Some(address) = address.as_mut().filter(|address| lacks_host(address)) else { continue };
        let name = host_name();
        address.insert_str(0, name.as_deref().unwrap_or("localhost"));
        notices.push(name.map_or(Notice::NoHostName { flag }, |host| Notice::HostName { flag, host }));
    }
    notices.dedup();
    let bound = clients.iter_mut().map(|listener| &mut listener.bind);
    for address in bound.chain([&mut args.http]).chain(&mut args.peer_listen) {
        if lacks_host(address) {
            address.insert_str(0, "0.0.0.0");
        }
    }
    listeners::show_first(clients, args);
}
