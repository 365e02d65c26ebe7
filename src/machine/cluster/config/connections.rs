//! Checks of the connection limits, which decide who may connect.

use super::layers::{Layers, Settings};
use super::listener::without_listener_prefix;
use super::option::split_list;
use crate::cluster::security::overrides;

pub(super) const PER_IP: &str = "max.connections.per.ip";
pub(super) const PER_IP_OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Checks the syntax of `max.connections.per.ip.overrides`.
pub(super) fn check_connection_overrides(value: &str) -> Result<(), String> {
    split_list(value).find(|entry| overrides::parse(entry).is_none()).map_or(Ok(()), |entry| {
        Err(format!(
            "Invalid value {entry} for configuration {PER_IP_OVERRIDES}: Each entry must be host:count"
        ))
    })
}

/// The limits in a value of `max.connections.per.ip.overrides`.
pub(super) fn override_limits(value: &str) -> impl Iterator<Item = u32> {
    split_list(value).filter_map(overrides::parse).map(|(_, limit)| limit)
}

/// Refuses a change of `name` that leaves a connection limit of 0, which no client could connect to undo. As in Kafka,
/// `max.connections.per.ip` may be 0 with overrides, which are then the list of allowed hosts.
pub(super) fn check_lockout(settings: &Settings, name: &str) -> Result<(), String> {
    let name = if name == PER_IP_OVERRIDES { PER_IP } else { name };
    if settings.get(name).is_none_or(|value| value != "0") {
        return Ok(());
    }
    let allows_a_host = |value: &String| override_limits(value).any(|limit| limit > 0);
    let fix = match without_listener_prefix(name).unwrap_or(name) {
        "max.connections" => "restrict access with a firewall instead",
        PER_IP if !settings.get(PER_IP_OVERRIDES).is_some_and(allows_a_host) => {
            "allow some hosts with max.connections.per.ip.overrides, set in the same place"
        }
        _ => return Ok(()),
    };
    Err(format!("Invalid value 0 for configuration {name}: It would lock out every client; {fix}"))
}

/// The same for a broker whose limit and overrides may come from different layers.
pub(crate) fn check_resolved_lockout(layers: Layers<'_>, changed: &[&str]) -> Result<(), String> {
    let names = [PER_IP, PER_IP_OVERRIDES];
    if !names.iter().any(|name| changed.contains(name)) {
        return Ok(());
    }
    let resolved = names.into_iter().filter_map(|name| Some((name.to_owned(), layers.set(name)?.to_owned())));
    check_lockout(&resolved.collect(), PER_IP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_zero_per_address_needs_an_allowed_host() {
        for (hosts, is_valid) in
            [(None, false), (Some(""), false), (Some("a:0"), false), (Some("a:0,b:1"), true)]
        {
            let mut settings = Settings::from([(PER_IP.to_owned(), "0".to_owned())]);
            settings.extend(hosts.map(|hosts| (PER_IP_OVERRIDES.to_owned(), hosts.to_owned())));
            for changed in [PER_IP, PER_IP_OVERRIDES] {
                assert_eq!(check_lockout(&settings, changed).is_ok(), is_valid, "{changed}, {hosts:?}");
            }
        }
    }
}
