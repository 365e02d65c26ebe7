//! Keys that no Kafka broker reads. Files collect them from clients, Connect, plugins and container images, and Kafka ignores
//! them. So does Ringlog, unless the operator probably relies on one.

use super::settings;
use super::source::{Entry, Origin};
use ringlog_machine::cluster::config::{kafka, nearest_broker_option, topic_option, without_listener_prefix};
use ringlog_platform::properties::{is_misspelling, normalized};

/// A key asks for security if one of its words starts with one of these.
const SECURITY_WORDS: &[&str] = &[
    "acl",
    "auth",
    "cert",
    "encrypt",
    "jaas",
    "kerberos",
    "keystore",
    "ldap",
    "mtls",
    "oauth",
    "password",
    "principal",
    "sasl",
    "scram",
    "secur",
    "ssl",
    "super",
    "tls",
    "truststore",
    "user",
];
/// What follows one of these words configures another program, or a client in a plugin.
const FOREIGN_WORDS: &[&str] = &["consumer", "jmx", "producer", "registry", "reporter", "zookeeper"];
/// Keys of Kafka's clients that resemble a broker's.
const CLIENT_KEYS: &[&str] = &["fetch.min.bytes"];

/// Whether the name of a key or a variable is about the broker's authentication, authorization or encryption.
pub(super) fn asks_for_security(name: &str) -> bool {
    let name = normalized(name);
    let mut words =
        name.split('.').take_while(|word| name.starts_with("listener") || !FOREIGN_WORDS.contains(word));
    words.any(|word| SECURITY_WORDS.iter().any(|start| word.starts_with(start)))
}

/// The setting that a key misspells, or names with a wrong prefix or unit.
fn near_miss(name: &str) -> Option<String> {
    let name = normalized(name);
    let name = name.trim_start_matches("kafka.").trim_start_matches("cfg.");
    let stems = [name, name.rsplit_once('.').map_or(name, |(stem, _)| stem)];
    let is_variant = |known: &String| {
        ["log.", "ringlog."].iter().any(|prefix| known.strip_prefix(prefix) == Some(name))
            || [".ms", ".bytes"]
                .iter()
                .filter_map(|unit| known.strip_suffix(unit))
                .any(|stem| stems.contains(&stem))
    };
    let misspelled = Some(nearest(name)).filter(|known| is_misspelling(name, known));
    misspelled.or_else(|| settings::names().find(is_variant)).filter(|_| !CLIENT_KEYS.contains(&name))
}

fn nearest(name: &str) -> String {
    let known = [nearest_broker_option(name)].into_iter().chain(kafka::IGNORED.iter().copied());
    let known = known.map(str::to_owned).chain(super::keys::all());
    known.min_by_key(|known| strsim::damerau_levenshtein(known, name)).unwrap_or_default()
}

/// Java takes any line for a property, also prose or the rest of a value that lacks a backslash.
fn is_property(Entry { name, value, .. }: &Entry) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        && !value.starts_with("//")
        && (name.contains(['.', '_'])
            || (*name == normalized(name) && !value.is_empty() && !value.contains('=')))
}

/// Why an entry with an unknown name is ignored.
///
/// # Errors
/// It must not be ignored.
pub(super) fn check(entry: &Entry) -> Result<String, String> {
    let name = &entry.name;
    let option = without_listener_prefix(name).unwrap_or(name);
    let near_miss = near_miss(option);
    let nearest = near_miss.clone().unwrap_or_else(|| nearest(option));
    if nearest == *name {
        return Err(format!("{name} is read only by `ringlog start`"));
    }
    let unknown = |why: &str| format!("Unknown broker config name: {name}; {why}");
    let hint = match topic_option(name).and_then(|def| def.synonym) {
        Some(synonym) => Some(format!("{name} is a topic setting; its default for all topics is {synonym}")),
        None => (nearest == option).then(|| unknown("it takes no listener prefix")),
    };
    let error = hint.clone().unwrap_or_else(|| unknown(&format!("the nearest one is {nearest}")));
    let is_kafkas_source = match &entry.origin {
        Origin::File { path, .. } => !normalized(path).ends_with(".toml"),
        Origin::KafkaVariable(_) => true,
        Origin::Environment(_) | Origin::CommandLine => false,
    };
    let is_kafkas =
        is_kafkas_source && !["ringlog.", "wal."].iter().any(|own| normalized(option).starts_with(own));
    if !is_kafkas || !is_property(entry) || near_miss.is_some_and(|known| known != option) {
        return Err(error);
    }
    // In `listener.name.ssl.client.auth`, a word of the setting passes for the listener's name.
    if asks_for_security(if nearest == option { option } else { name }) && !entry.value.is_empty() {
        return Err(format!(
            "{error}. It looks like a security setting, and would have no effect: correct or remove it"
        ));
    }
    Ok(hint.unwrap_or_else(|| format!("{name} is not a broker setting")))
}
