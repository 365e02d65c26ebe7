//! The names, addresses and protocols of listeners.

use super::scope::{Invalid, Scope};
use super::{ListenerConfig, Protocol, sasl, tls};
use crate::cluster::config::peers;
use crate::cluster::config::{Settings, split_list};
use core::net::SocketAddr;

pub(super) const LISTENERS: &str = "listeners";
pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const ADVERTISED: &str = "advertised.listeners";

/// Each listener has a thread, and an endpoint in the broker's registration.
const LISTENERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

/// What the listener names mean. All names are in upper case, as Kafka compares them.
pub(super) struct Names {
    pub(super) controllers: Vec<String>,
    protocols: Vec<(String, Protocol)>,
}

impl Names {
    pub(super) fn resolve(settings: &Settings) -> Result<Names, Invalid> {
        let scope = Scope::broker(settings);
        let mut protocols = Vec::new();
        for item in split_list(scope.text(PROTOCOL_MAP)) {
            let parse = |(name, protocol): (&str, &str)| {
                Some((name.trim().to_ascii_uppercase(), Protocol::from_name(protocol.trim())?))
            };
            let Some((name, protocol)) = item.split_once(':').and_then(parse) else {
                let protocols = Protocol::ALL.map(Protocol::name).join(", ");
                let reason = format!("`{item}` is not NAME:PROTOCOL with one of {protocols}");
                return Err(Invalid::new(PROTOCOL_MAP, reason));
            };
            if protocols.iter().any(|(known, other)| *known == name && *other != protocol) {
                return Err(Invalid::new(PROTOCOL_MAP, format!("{name} has two protocols: remove one")));
            }
            protocols.push((name, protocol));
        }
        let controllers = split_list(scope.text("controller.listener.names"));
        Ok(Names { controllers: controllers.map(str::to_ascii_uppercase).collect(), protocols })
    }

    /// The protocol of a listener, if it is mapped or named after one.
    pub(super) fn protocol(&self, name: &str) -> Option<Protocol> {
        let mapped = self.protocols.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        mapped.map(|(_, protocol)| *protocol).or_else(|| Protocol::from_name(name))
    }

    pub(super) fn is_controller(&self, name: &str) -> bool {
        self.controllers.iter().any(|controller| controller.eq_ignore_ascii_case(name))
    }
}

/// The client listeners in the settings `listeners` and `advertised.listeners`, which hold no controller listener.
pub fn addresses(settings: &Settings) -> Vec<(String, &str, Option<&str>)> {
    let scope = Scope::broker(settings);
    let list = |option| split_list(scope.text(option)).filter_map(|item| item.split_once("://"));
    let listener = |(name, bind)| {
        let advertised = list(ADVERTISED).find(|(other, _)| other.eq_ignore_ascii_case(name));
        (str::to_ascii_uppercase(name), bind, advertised.map(|(_, address)| address))
    };
    list(LISTENERS).map(listener).collect()
}

/// Whether only this host can reach `HOST:PORT`. Of all host names, only `localhost` counts as loopback.
pub fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_canonical().is_loopback(),
        Err(_) => address.starts_with("localhost:"),
    }
}

/// The listeners that are valid. The others are added to `errors`.
pub(super) fn resolve(settings: &Settings, names: &Names, errors: &mut Vec<Invalid>) -> Vec<ListenerConfig> {
    let addresses = addresses(settings);
    if !(1..=LISTENERS_MAX).contains(&addresses.len()) {
        let reason = format!("a broker needs 1 to {LISTENERS_MAX} client listeners, as NAME://HOST:PORT");
        errors.push(Invalid::new(LISTENERS, reason));
    }
    let mut listeners = Vec::new();
    for (index, (name, bind, advertised)) in addresses.iter().enumerate() {
        let earlier = &addresses[..index];
        let protocol = if earlier.iter().any(|(other, ..)| other == name) {
            Err(format!("two listeners are named {name}: give each its own name"))
        } else if !bind.ends_with(":0") && earlier.iter().any(|(_, other, _)| other == bind) {
            Err(format!("two listeners have the address {bind}: give each its own port"))
        } else {
            protocol(name, names)
        };
        let protocol = match protocol {
            Ok(protocol) => protocol,
            Err(reason) => {
                errors.push(Invalid::new(LISTENERS, reason));
                continue;
            }
        };
        let tls = protocol.has_tls().then(|| tls::listener(settings, name, protocol)).transpose();
        let sasl = protocol.has_sasl().then(|| sasl::listener(settings, name, protocol)).transpose();
        match (tls, sasl) {
            (Ok(tls), Ok(sasl)) => listeners.push(ListenerConfig {
                name: name.clone(),
                protocol,
                bind: (*bind).to_owned(),
                advertised: advertised.map(str::to_owned),
                tls,
                sasl,
            }),
            (tls, sasl) => errors.extend(tls.err().into_iter().chain(sasl.err())),
        }
    }
    listeners
}

/// Checks a client listener's name, and returns its protocol.
fn protocol(name: &str, names: &Names) -> Result<Protocol, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(is_allowed) {
        return Err(format!(
            "`{name}` is not a listener name: use up to {NAME_BYTES_MAX} letters, digits, _ and -"
        ));
    }
    // Brokers of every version dial the endpoint that has the peer listener's name.
    if name == peers::LISTENER || names.is_controller(name) {
        return Err(format!(
            "the name {name} is reserved for the listener between brokers: rename the listener, or use --peer-listen"
        ));
    }
    names.protocol(name).ok_or_else(|| {
        format!("listener {name} has no security protocol: add {name}:PLAINTEXT or another protocol to {PROTOCOL_MAP}")
    })
}
