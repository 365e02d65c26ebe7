//! Kafka's lists of listeners. The controller listener becomes the peer listener, and the others are for clients.

use super::source::{Entries, Entry, Problem};
use ringlog_machine::cluster::config::split_list;

pub const LISTENERS: &str = "listeners";
pub const ADVERTISED: &str = "advertised.listeners";

/// Keys that Kafka 3.0 removed. Before that they counted only where `listeners` was not set.
const REMOVED: [&str; 4] = ["host.name", "port", "advertised.host.name", "advertised.port"];

/// The addresses in one list of listeners, not yet validated.
#[derive(Debug, Default)]
pub struct Addresses {
    /// A list of `NAME://HOST:PORT`.
    pub clients: Option<Entry>,
    /// `HOST:PORT` or `:PORT`.
    pub peer: Option<Entry>,
}

/// What `listeners` and `advertised.listeners` set.
#[derive(Debug)]
pub struct Listeners {
    pub bound: Addresses,
    pub advertised: Addresses,
}

/// Removes the two lists from `entries`, and splits them.
pub fn take(entries: &mut Entries, problems: &mut Vec<Problem>) -> Listeners {
    let [bound, advertised] = [LISTENERS, ADVERTISED].map(|key| entries.take(key));
    for entry in REMOVED.iter().filter_map(|key| entries.take(key)).filter(|_| bound.is_none()) {
        let key = if entry.name.starts_with("advertised") { ADVERTISED } else { LISTENERS };
        problems
            .push(entry.problem(format!("Kafka 3.0 removed this key: write {key}=PLAINTEXT://HOST:PORT")));
    }
    let controllers = entries.get("controller.listener.names").map_or("CONTROLLER", |entry| &entry.value);
    let mut split =
        |entry: Option<Entry>| entry.map(|entry| split(&entry, controllers, problems)).unwrap_or_default();
    Listeners { bound: split(bound), advertised: split(advertised) }
}

fn split(entry: &Entry, controllers: &str, problems: &mut Vec<Problem>) -> Addresses {
    let is_controller = |name: &str| split_list(controllers).any(|known| known.eq_ignore_ascii_case(name));
    let (mut clients, mut peers) = (Vec::new(), Vec::new());
    for item in split_list(&entry.value) {
        match item.split_once("://") {
            Some(listener) if is_controller(listener.0) => peers.push(listener),
            Some(_) => clients.push(item),
            None => problems
                .push(entry.problem(format!("`{item}` is not NAME://HOST:PORT, such as PLAINTEXT://:9092"))),
        }
    }
    if peers.len() > 1 {
        let names = peers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        problems.push(entry.problem(format!("a broker has one controller listener: keep one of {names}")));
    }
    let with = |value: &str| Entry::new(&entry.name, value, entry.origin.clone());
    Addresses {
        clients: (!clients.is_empty()).then(|| with(&clients.join(","))),
        peer: peers.first().map(|(_, address)| with(address)),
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
            "listeners=A://:1,CONTROLLER://[::1]:2,B://:3\nport=9",
            "listeners=raft://[::1]:2, A://:1, B://:3\ncontroller.listener.names=RAFT",
        ] {
            let (Listeners { bound, .. }, problems) = parse(text);
            assert_eq!(problems, [""; 0]);
            assert_eq!(
                [bound.clients.unwrap().value, bound.peer.unwrap().value],
                ["A://:1,B://:3", "[::1]:2"]
            );
        }
    }

    #[test]
    fn refusals() {
        for (text, expected) in [
            ("listeners=A://:1,B://:2\ncontroller.listener.names=A,B", "keep one of A, B"),
            ("listeners=localhost:9092", "is not NAME://HOST:PORT"),
            ("host.name=h", "write listeners="),
        ] {
            let (_, problems) = parse(text);
            assert!(
                matches!(&problems[..], [only] if only.starts_with("f:1: ") && only.contains(expected)),
                "{problems:?}"
            );
        }
    }
}
