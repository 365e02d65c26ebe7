//! Wildcard addresses: `:9092`, `0.0.0.0:9092` and `[::]:9092`. The broker listens on all interfaces, and advertises the
//! canonical host name unless it is given another one.

use super::listeners::{self, Listener};
use super::notice::Notice;
use crate::start::args::StartArgs;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::config::security::{ListenerConfig, SecurityConfig};
use ringlog_server::config::listeners::ADVERTISED;
use ringlog_server::host::name::HostNames;
use ringlog_server::tls::is_valid_for_host;
use std::cell::LazyCell;
use std::net::SocketAddr;

/// Returns the names under which this host can be reached, if it has any. It may block on DNS.
pub(super) type HostName = fn() -> Option<HostNames>;

/// The host and the port. The port is empty if there is none.
pub(super) fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

pub(super) fn is_localhost(host: &str) -> bool {
    ["localhost", "127.0.0.1", "[::1]"].iter().any(|local| local.eq_ignore_ascii_case(host))
}

pub(super) fn is_wildcard(address: &str) -> bool {
    address.starts_with(':')
        || address.parse().is_ok_and(|it: SocketAddr| it.ip().to_canonical().is_unspecified())
}

/// Gives every address a host.
pub(super) fn complete(
    args: &mut StartArgs,
    clients: &mut [Listener],
    settings: &Settings,
    host_name: HostName,
    notices: &mut Vec<Notice>,
) {
    let lacks_host = |address: &String| address.starts_with(':');
    let bound = clients.iter_mut().map(|listener| &mut listener.bind);
    for address in bound.chain([&mut args.http]).chain(&mut args.peer_listen) {
        if lacks_host(address) {
            address.insert_str(0, "0.0.0.0");
        }
    }
    let port_of_wildcard = |bind: &str| is_wildcard(bind).then(|| format!(":{}", split(bind).1));
    for listener in clients.iter_mut().filter(|listener| listener.advertised.is_none()) {
        listener.advertised = port_of_wildcard(&listener.bind);
    }
    // A voter advertises its address in the list of voters.
    if args.peer_advertise.is_none() && args.voters.iter().all(|voter| voter.id != args.node_id) {
        args.peer_advertise = args.peer_listen.as_deref().and_then(port_of_wildcard);
    }
    let (names, configs) = (LazyCell::new(host_name), configs(clients, settings));
    let advertised = clients.iter_mut().map(|listener| {
        ("--advertise", configs.iter().find(|config| config.name == listener.name), &mut listener.advertised)
    });
    for (flag, config, address) in advertised.chain([("--peer-advertise", None, &mut args.peer_advertise)]) {
        let Some(address) = address.as_mut().filter(|address| lacks_host(address)) else { continue };
        let name = names.as_ref().map(|names| advertised_name(names, config).to_owned());
        address.insert_str(0, name.as_deref().unwrap_or("localhost"));
        notices.push(name.map_or(Notice::NoHostName { flag }, |host| Notice::HostName { flag, host }));
    }
    notices.dedup();
    listeners::show_first(clients, args);
}

/// The security settings of the listeners. There are none if they are invalid, which the caller reports later.
fn configs(clients: &[Listener], settings: &Settings) -> Vec<ListenerConfig> {
    let mut settings = settings.clone();
    settings.extend(listeners::settings(clients));
    settings.remove(ADVERTISED);
    SecurityConfig::resolve(&settings, false).map(|config| config.listeners).unwrap_or_default()
}

/// The canonical name, unless the listener's certificate or Kerberos principal has only the short one. Its clients would
/// then fail to authenticate the broker.
fn advertised_name<'a>(names: &'a HostNames, listener: Option<&ListenerConfig>) -> &'a str {
    let Some(listener) = listener.filter(|_| names.short != names.canonical) else { return &names.canonical };
    let principal_host = listener.kerberos().and_then(|kerberos| kerberos.principal.split(['/', '@']).nth(1));
    let needs_short = principal_host.is_some_and(|host| host.eq_ignore_ascii_case(&names.short))
        || (listener.tls.as_ref()).is_some_and(|tls| {
            is_valid_for_host(tls, &names.short) && !is_valid_for_host(tls, &names.canonical)
        });
    if needs_short { &names.short } else { &names.canonical }
}
