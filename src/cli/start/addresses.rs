//! Addresses without a host, such as `:9092`. As in Kafka, the broker listens on all interfaces and advertises its host name.

use super::notice::Notice;
use crate::cli::start_args::StartArgs;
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
pub(super) fn complete(args: &mut StartArgs, host_name: HostName, notices: &mut Vec<Notice>) {
    let lacks_host = |address: &String| address.starts_with(':');
    if args.advertise.is_none() {
        args.advertise = Some(args.listen.clone()).filter(lacks_host);
    }
    // A voter advertises its address in the list of voters.
    if args.peer_advertise.is_none() && args.voters.iter().all(|voter| voter.id != args.node_id) {
        args.peer_advertise = args.peer_listen.clone().filter(lacks_host);
    }
    for (flag, address) in
        [("--advertise", &mut args.advertise), ("--peer-advertise", &mut args.peer_advertise)]
    {
        let Some(address) = address.as_mut().filter(|address| lacks_host(address)) else { continue };
        let name = host_name();
        address.insert_str(0, name.as_deref().unwrap_or("localhost"));
        notices.push(name.map_or(Notice::NoHostName { flag }, |host| Notice::HostName { flag, host }));
    }
    for address in
        [Some(&mut args.listen), Some(&mut args.http), args.peer_listen.as_mut()].into_iter().flatten()
    {
        if lacks_host(address) {
            address.insert_str(0, "0.0.0.0");
        }
    }
}
