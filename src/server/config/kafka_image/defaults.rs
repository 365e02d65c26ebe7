//! Settings with which a configuration for Kafka's image starts, and means what it means there. Each has the origin of the
//! entry that caused it.

use super::Warning;
use crate::config::keys::{self, VOTERS};
use crate::config::listeners::{ADVERTISED, LISTENERS};
use crate::config::source::{Entries, Entry, Origin};
use ringlog_machine::cluster::config::security::{Protocol, is_loopback};
use ringlog_machine::cluster::config::split_list;

const ALLOW_PLAINTEXT: &str = "ringlog.sasl.allow.plaintext";

/// The value, or an empty one.
fn value<'a>(given: &'a Entries, key: &str) -> &'a str {
    given.get(key).map_or("", |entry| &entry.value)
}

pub(super) fn set_default(given: &mut Entries, key: &str, value: &str, origin: &Origin) {
    if given.get(key).is_none() {
        given.extend([Entry::new(key, value, origin.clone())]);
    }
}

fn protocol_of(given: &Entries, listener: &str) -> Option<Protocol> {
    let mut map =
        split_list(value(given, "listener.security.protocol.map")).filter_map(|it| it.split_once(':'));
    let mapped = map.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
    Protocol::from_name(mapped.map_or(listener, |(_, protocol)| protocol.trim()))
}

/// The name and the protocol of each valid listener.
pub(super) fn listeners(given: &Entries) -> Vec<(String, Protocol)> {
    let names = split_list(value(given, LISTENERS)).filter_map(|item| Some(item.split_once("://")?.0));
    names.filter_map(|name| Some((name.to_owned(), protocol_of(given, name)?))).collect()
}

/// Without `listeners`, the broker listens on the advertised ports of all interfaces.
pub(super) fn listen_as_advertised(given: &mut Entries) {
    let Some(advertised) = given.get(ADVERTISED).cloned() else { return };
    let without_host = |item: &str| match item.split_once("://").zip(item.rsplit_once(':')) {
        Some(((name, address), (_, port))) if address.contains(':') => format!("{name}://:{port}"),
        _ => item.to_owned(),
    };
    let list: Vec<String> = split_list(&advertised.value).map(without_host).collect();
    set_default(given, LISTENERS, &list.join(","), &advertised.origin);
}

/// Kafka allows PLAIN and OAUTHBEARER without TLS, and admits only the users of the JAAS entry to PLAIN.
pub(super) fn sasl(given: &mut Entries) -> Vec<Warning> {
    let find = |suffix: &str, word: &str| {
        let has_word = |entry: &&Entry| entry.value.to_ascii_uppercase().contains(word);
        given.iter().filter(|entry| entry.name.ends_with(suffix)).find(has_word).map(|it| it.origin.clone())
    };
    let plain = find("sasl.jaas.config", "PLAINLOGINMODULE");
    let oauth = find("sasl.enabled.mechanisms", "OAUTHBEARER");
    if let Some(origin) = &plain {
        set_default(given, "ringlog.sasl.plain.jaas.only", "true", origin);
    }
    let Some(origin) = plain.or(oauth).filter(|_| given.get(ALLOW_PLAINTEXT).is_none()) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    for (name, _) in listeners(given).iter().filter(|(_, protocol)| *protocol == Protocol::SaslPlaintext) {
        set_default(given, ALLOW_PLAINTEXT, "true", &origin);
        let message =
            format!("the listener {name} has no TLS, so it exposes passwords and tokens to the network");
        warnings.push(Warning::new(message, "use SASL_SSL"));
    }
    warnings
}

/// Whether a client listener has TLS or SASL, and other hosts reach none without.
fn has_only_secured_listeners(given: &Entries, controllers: &str) -> bool {
    let all = split_list(value(given, LISTENERS)).filter_map(|item| item.split_once("://"));
    let (plaintext, secured): (Vec<_>, Vec<_>) = all
        .filter(|(name, _)| !split_list(controllers).any(|it| it.eq_ignore_ascii_case(name)))
        .partition(|(name, _)| protocol_of(given, name) == Some(Protocol::Plaintext));
    !secured.is_empty() && plaintext.iter().all(|(_, address)| is_loopback(address))
}

/// A secured broker refuses a plaintext peer port that other hosts can reach. A single node needs none.
pub(super) fn protect_single_node(given: &mut Entries) -> Option<Warning> {
    let voters = given.get(VOTERS).filter(|voters| split_list(&voters.value).count() == 1)?.clone();
    let (id, address) = split_list(&voters.value).next()?.split_once('@')?;
    let address = format!("127.0.0.1:{}", address.rsplit_once(':')?.1.parse::<u16>().ok()?);
    let controllers = given.get("controller.listener.names").map_or("CONTROLLER", |it| &it.value).to_owned();
    let is_secured =
        |key: &&str| protocol_of(given, value(given, key)).is_some_and(|it| it != Protocol::Plaintext);
    let needs_protection = given.get("authorizer.class.name").is_some()
        || has_only_secured_listeners(given, &controllers)
        || ["inter.broker.listener.name", "security.inter.broker.protocol"].iter().any(is_secured);
    let has_peer_tls = given.get("ringlog.peer.tls").is_some()
        || split_list(&controllers).any(|name| protocol_of(given, name).is_some_and(Protocol::has_tls));
    let is_own = ["node.id", "broker.id"].iter().any(|key| value(given, key) == id);
    if !is_own || !needs_protection || has_peer_tls {
        return None;
    }
    let is_for_clients = |item: &&str| {
        let name = item.split("://").next().unwrap_or_default();
        !split_list(&controllers).any(|controller| controller.eq_ignore_ascii_case(name))
    };
    for (key, flag) in [(LISTENERS, "peer-listen"), (ADVERTISED, "peer-advertise")] {
        if let Some(list) = given.get(key).cloned() {
            let clients: Vec<&str> = split_list(&list.value).filter(is_for_clients).collect();
            given.extend([Entry::new(key, &clients.join(","), list.origin.clone())]);
        }
        given.extend([Entry::new(&keys::key(flag), &address, voters.origin.clone())]);
    }
    given.extend([Entry::new(VOTERS, &format!("{id}@{address}"), voters.origin.clone())]);
    Some(Warning::new(
        "the controller listener has no TLS, so it listens on loopback",
        "set RINGLOG_PEER_TLS to let other brokers join",
    ))
}
