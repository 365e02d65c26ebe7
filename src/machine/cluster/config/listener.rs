//! Broker settings for one listener, written `listener.name.<listener>.<option>`. A SASL setting may have a mechanism
//! before the option: `listener.name.external.plain.sasl.jaas.config`.

use super::describe::Source;
use super::layers::Layers;
use super::security::is_per_listener;
use super::{OptionDef, broker_option};
use std::collections::BTreeMap;

/// The options that Kafka reads per listener, apart from those for security.
const PER_LISTENER: [&str; 3] = ["max.connections", "max.connection.creation.rate", "num.network.threads"];
const MECHANISMS: [&str; 5] = ["plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi"];

fn split(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

/// The listener that a name's prefix names.
pub(super) fn listener_of(name: &str) -> Option<&str> {
    Some(split(name)?.0)
}

/// What follows the listener and the mechanism, if the name has a listener prefix.
pub fn without_listener_prefix(name: &str) -> Option<&str> {
    let (_, rest) = split(name)?;
    let is_sasl = |option: &str| option.starts_with("sasl.") || option == "connections.max.reauth.ms";
    let split = rest.split_once('.').filter(|(first, option)| MECHANISMS.contains(first) && is_sasl(option));
    Some(split.map_or(rest, |(_, option)| option))
}

/// The option that a name with a listener prefix sets.
pub(super) fn listener_option(name: &str) -> Option<&'static OptionDef> {
    let option = without_listener_prefix(name);
    option.filter(|option| PER_LISTENER.contains(option) || is_per_listener(option)).and_then(broker_option)
}

/// A listener's `max.connections` or `max.connection.creation.rate`, if it is set. It applies in addition to the broker's.
pub fn listener_limit(layers: Layers<'_>, listener: &str, option: &str) -> Option<u32> {
    let name = format!("listener.name.{}.{option}", listener.to_ascii_lowercase());
    layers.sources().iter().find_map(|(settings, _)| settings.get(&name)?.parse().ok())
}

/// A per-listener setting as DescribeConfigs reports it.
pub struct ListenerEntry<'a> {
    pub name: &'a str,
    pub def: &'static OptionDef,
    /// The value in each layer that sets it, strongest first. Never empty.
    pub values: Vec<(&'a str, Source)>,
}

/// The per-listener settings that any layer sets, by name.
pub fn listener_entries(layers: Layers<'_>) -> impl Iterator<Item = ListenerEntry<'_>> {
    let mut entries = BTreeMap::new();
    for (settings, source) in layers.sources() {
        for (name, value) in settings {
            let Some(def) = listener_option(name) else { continue };
            let entry = entries.entry(name).or_insert(ListenerEntry { name, def, values: Vec::new() });
            entry.values.push((value.as_str(), source));
        }
    }
    entries.into_values()
}
