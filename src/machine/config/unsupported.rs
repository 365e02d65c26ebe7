//! Broker settings that Kafka accepts and Ringlog refuses, because an operator who sets one relies on its effect: they
//! decide who may connect.

use super::listener::{MAX_CONNECTIONS, without_prefix};
use super::option::split_list;

/// Why a setting is refused, if it configures TLS or authentication. The message leaves out the value, which may be a
/// secret.
pub(crate) fn security_refusal(name: &str) -> Option<String> {
    let option = without_prefix(name).unwrap_or(name);
    // SASL settings may have a mechanism before them: `listener.name.external.plain.sasl.jaas.config`.
    let is_security = option.split('.').take(2).any(|part| part == "ssl" || part == "sasl")
        || matches!(option, "listener.security.protocol.map" | "principal.builder.class");
    is_security.then(|| {
        format!(
            "{name} is not supported: Ringlog has no TLS or SASL yet, so the setting would protect nothing. Remove it, \
             and restrict access to the port instead."
        )
    })
}

/// Checks `max.connections.per.ip.overrides`. It has no effect, so it must not be used to block a host.
pub(super) fn check_connection_overrides(value: &str) -> Result<(), String> {
    for entry in split_list(value) {
        let why = match entry.rsplit_once(':').map(|(_, limit)| limit.trim().parse::<i32>()) {
            Some(Ok(1..)) => continue,
            Some(Ok(_)) => {
                "Ringlog has no limits for single hosts yet; block the host with a firewall instead"
            }
            _ => "Each entry must be host:count",
        };
        return Err(format!(
            "Invalid value {entry} for configuration max.connections.per.ip.overrides: {why}"
        ));
    }
    Ok(())
}

/// Refuses a connection limit of 0, which no client could connect to undo. Kafka accepts it only for
/// `max.connections.per.ip` with overrides, as a list of allowed hosts.
pub(super) fn check_lockout(name: &str, value: &str) -> Result<(), String> {
    if value != "0" || !["max.connections", "max.connections.per.ip", MAX_CONNECTIONS].contains(&name) {
        return Ok(());
    }
    Err(format!(
        "Invalid value 0 for configuration {name}: It would lock out every client, since overrides for single hosts have \
         no effect; restrict access with a firewall instead"
    ))
}
