//! Kafka's listener settings. Ringlog has one listener for clients and one for its peers, both in plaintext. Kafka's
//! controller listener becomes the peer listener.

use super::source::{Entries, Entry, Problem};
use crate::machine::config::split_list;

pub(crate) const LISTENERS: &str = "listeners";
pub(crate) const ADVERTISED: &str = "advertised.listeners";
const CONTROLLER_NAMES: &str = "controller.listener.names";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const INTER_BROKER_NAME: &str = "inter.broker.listener.name";
pub(super) const KEYS: [&str; 5] = [LISTENERS, ADVERTISED, CONTROLLER_NAMES, PROTOCOL_MAP, INTER_BROKER_NAME];

/// Keys that Kafka 3.0 removed. Before that they counted only where `listeners` was not set.
const REMOVED: [&str; 4] = ["host.name", "port", "advertised.host.name", "advertised.port"];
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// The addresses in one list of listeners. Each value is `HOST:PORT` or `:PORT`, not yet validated.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    pub(crate) client: Option<Entry>,
    pub(crate) peer: Option<Entry>,
}

/// What `listeners` and `advertised.listeners` set.
#[derive(Debug)]
pub(crate) struct Listeners {
    pub(crate) bound: Addresses,
    pub(crate) advertised: Addresses,
}

/// What the listener names mean. All names are in upper case, as Kafka compares them.
struct Names {
    controllers: Vec<String>,
    protocols: Vec<(String, String)>,
}

/// Removes the listener settings from `entries`, and interprets them.
pub(crate) fn take(entries: &mut Entries, problems: &mut Vec<Problem>) -> Listeners {
    let [bound, advertised, controllers, map, inter_broker] = KEYS.map(|key| entries.take(key));
    for entry in REMOVED.iter().filter_map(|key| entries.take(key)).filter(|_| bound.is_none()) {
        let key = if entry.name.starts_with("advertised") { ADVERTISED } else { LISTENERS };
        problems
            .push(entry.problem(format!("Kafka 3.0 removed this key: write {key}=PLAINTEXT://HOST:PORT")));
    }
    let names = Names::new(controllers.as_ref(), map.as_ref(), problems);
    let mut checked = Vec::new();
    for entry in [&bound, &advertised, &controllers, &inter_broker].into_iter().flatten() {
        for item in split_list(&entry.value) {
            let is_name = entry.name == CONTROLLER_NAMES || entry.name == INTER_BROKER_NAME;
            let name = if is_name { Some(item) } else { item.split_once("://").map(|(name, _)| name) };
            let Some(name) = name.map(str::to_ascii_uppercase).filter(|name| !checked.contains(name)) else {
                continue;
            };
            problems.extend(names.check_plaintext(&name).err().map(|why| entry.problem(why)));
            checked.push(name);
        }
    }
    let mut addresses =
        |entry: Option<Entry>| entry.map(|entry| names.addresses(&entry, problems)).unwrap_or_default();
    Listeners { bound: addresses(bound), advertised: addresses(advertised) }
}

impl Names {
    fn new(controllers: Option<&Entry>, map: Option<&Entry>, problems: &mut Vec<Problem>) -> Names {
        let controllers = controllers.map_or("CONTROLLER", |entry| &entry.value);
        let mut protocols = Vec::new();
        for (entry, item) in
            map.into_iter().flat_map(|map| split_list(&map.value).map(move |item| (map, item)))
        {
            match item.to_ascii_uppercase().split_once(':') {
                Some((name, protocol)) if PROTOCOLS.contains(&protocol.trim()) => {
                    protocols.push((name.trim().to_owned(), protocol.trim().to_owned()));
                }
                _ => problems.push(
                    entry.problem(format!("`{item}` is not NAME:PROTOCOL, such as INTERNAL:PLAINTEXT")),
                ),
            }
        }
        Names { controllers: split_list(controllers).map(str::to_ascii_uppercase).collect(), protocols }
    }

    fn is_controller(&self, name: &str) -> bool {
        self.controllers.iter().any(|controller| controller.eq_ignore_ascii_case(name))
    }

    fn check_plaintext(&self, name: &str) -> Result<(), String> {
        // With a name mapped twice, any protocol other than PLAINTEXT counts.
        let mapped =
            self.protocols.iter().filter(|(listener, _)| listener == name).map(|(_, protocol)| &**protocol);
        let protocol = mapped.max_by_key(|protocol| *protocol != "PLAINTEXT");
        match protocol.or_else(|| PROTOCOLS.contains(&name).then_some(name)) {
            Some("PLAINTEXT") => Ok(()),
            Some(protocol) => Err(format!(
                "listener {name} uses {protocol}, but Ringlog has no TLS or SASL yet: use a PLAINTEXT listener, and \
                 restrict access to its port"
            )),
            None if self.is_controller(name) => Ok(()),
            None => Err(format!(
                "listener {name} has no security protocol: add {name}:PLAINTEXT to {PROTOCOL_MAP}"
            )),
        }
    }

    fn addresses(&self, entry: &Entry, problems: &mut Vec<Problem>) -> Addresses {
        let (mut clients, mut peers) = (Vec::new(), Vec::new());
        for item in split_list(&entry.value) {
            match item.split_once("://") {
                Some(listener) if self.is_controller(listener.0) => peers.push(listener),
                Some(listener) => clients.push(listener),
                None => problems.push(
                    entry.problem(format!("`{item}` is not NAME://HOST:PORT, such as PLAINTEXT://:9092")),
                ),
            }
        }
        let mut only = |listeners: Vec<(&str, &str)>, kind: &str| {
            if listeners.len() > 1 {
                let names = listeners.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
                problems
                    .push(entry.problem(format!(
                        "Ringlog has only one {kind} listener so far: keep one of {names}"
                    )));
            }
            listeners.first().map(|(_, address)| Entry::new(&entry.name, address, entry.origin.clone()))
        };
        Addresses { client: only(clients, "client"), peer: only(peers, "controller") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::properties;
    use crate::config::source::report;

    fn parse(text: &str) -> (Listeners, Vec<String>) {
        let (mut entries, mut problems) = (Entries::default(), Vec::new());
        entries.extend(properties::read("f", text, &mut problems));
        (take(&mut entries, &mut problems), report(problems))
    }

    #[test]
    fn the_controller_listener_is_the_peer_listener() {
        for text in [
            "listeners=PLAINTEXT://:1,CONTROLLER://[::1]:2\nport=9",
            "listeners=raft://[::1]:2, inside://:1\ncontroller.listener.names=RAFT\ninter.broker.listener.name=INSIDE\n\
             listener.security.protocol.map=INSIDE:PLAINTEXT,SSL:SSL",
        ] {
            let (Listeners { bound, .. }, problems) = parse(text);
            assert_eq!(problems, [""; 0]);
            assert_eq!([bound.client.unwrap().value, bound.peer.unwrap().value], [":1", "[::1]:2"]);
        }
    }

    #[test]
    fn refusals() {
        let map = "\nlistener.security.protocol.map=";
        for (text, expected) in [
            ("listeners=SSL://:1".to_owned(), "listener SSL uses SSL"),
            ("advertised.listeners=sasl_plaintext://h:1".to_owned(), "uses SASL_PLAINTEXT"),
            (format!("listeners=PLAINTEXT://:1{map}PLAINTEXT:SASL_SSL"), "listener PLAINTEXT uses SASL_SSL"),
            (
                format!("controller.listener.names=CONTROLLER{map}CONTROLLER:SSL"),
                "listener CONTROLLER uses SSL",
            ),
            ("inter.broker.listener.name=SSL".to_owned(), "uses SSL"),
            ("listeners=INSIDE://:1".to_owned(), "add INSIDE:PLAINTEXT to"),
            (format!("listeners=A://:1,B://:2{map}A:PLAINTEXT,B:PLAINTEXT"), "keep one of A, B"),
            ("listeners=localhost:9092".to_owned(), "is not NAME://HOST:PORT"),
            ("listener.security.protocol.map=A:TLS".to_owned(), "is not NAME:PROTOCOL"),
            ("host.name=h".to_owned(), "write listeners="),
        ] {
            let (_, problems) = parse(&text);
            assert!(
                matches!(&problems[..], [only] if only.starts_with("f:1: ") && only.contains(expected)),
                "{problems:?}"
            );
        }
    }
}
