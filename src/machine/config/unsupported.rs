//! Broker settings that Kafka accepts and Ringlog refuses, because an operator who sets one relies on its effect: they
//! decide who may connect.

use super::listener::without_listener_prefix;
use super::option::split_list;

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
    let option = without_listener_prefix(name).unwrap_or(name);
    if value != "0" || !["max.connections", "max.connections.per.ip"].contains(&option) {
        return Ok(());
    }
    Err(format!(
        "Invalid value 0 for configuration {name}: It would lock out every client, since overrides for single hosts have \
         no effect; restrict access with a firewall instead"
    ))
}
