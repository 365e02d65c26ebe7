//! Broker settings for one listener, written `listener.name.<listener>.<option>`. Ringlog has one listener, `PLAINTEXT`. As
//! in Kafka, a setting for a listener that does not exist is stored and has no effect.

use super::describe::Source;
use super::layers::Layers;
use super::{OptionDef, broker_option};
use std::collections::BTreeMap;

/// The options that Kafka reads per listener, apart from those for security.
const PER_LISTENER: [&str; 3] = ["max.connections", "max.connection.creation.rate", "num.network.threads"];

/// The only per-listener setting that has an effect.
pub(super) const MAX_CONNECTIONS: &str = "listener.name.plaintext.max.connections";

/// What follows the listener prefix, if the name has one.
pub(super) fn without_prefix(name: &str) -> Option<&str> {
    Some(name.strip_prefix("listener.name.")?.split_once('.')?.1)
}

/// The option that a name with a listener prefix sets.
pub(super) fn listener_option(name: &str) -> Option<&'static OptionDef> {
    without_prefix(name).filter(|option| PER_LISTENER.contains(option)).and_then(broker_option)
}

/// The connection limit of the listener, if one is set. It applies in addition to the broker's.
pub(super) fn max_connections(layers: Layers<'_>) -> Option<u32> {
    layers.sources().iter().find_map(|(settings, _)| settings.get(MAX_CONNECTIONS)?.parse().ok())
}

/// A per-listener setting as DescribeConfigs reports it.
pub(crate) struct ListenerEntry<'a> {
    pub(crate) name: &'a str,
    pub(crate) def: &'static OptionDef,
    pub(crate) doc: &'static str,
    /// The value in each layer that sets it, strongest first. Never empty.
    pub(crate) values: Vec<(&'a str, Source)>,
}

/// The per-listener settings that any layer sets, by name.
pub(crate) fn listener_entries(layers: Layers<'_>) -> impl Iterator<Item = ListenerEntry<'_>> {
    let mut entries = BTreeMap::new();
    for (settings, source) in layers.sources() {
        for (name, value) in settings {
            let Some(def) = listener_option(name) else { continue };
            let is_other_listener = def.name == "max.connections" && name != MAX_CONNECTIONS;
            let doc = if is_other_listener { "No effect: the only listener is PLAINTEXT." } else { def.doc };
            let entry = entries.entry(name).or_insert(ListenerEntry { name, def, doc, values: Vec::new() });
            entry.values.push((value.as_str(), source));
        }
    }
    entries.into_values()
}
