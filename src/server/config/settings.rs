//! Validates entries against the table of broker settings.

use super::source::{Entries, Entry, Origin, Problem};
use super::{keys, units, unknown};
use ringlog_machine::cluster::config::security::{Invalid, SECURITY_OPTIONS};
use ringlog_machine::cluster::config::{
    BROKER_OPTIONS, CLEANER_OPTIONS, Layers, QuorumConfig, Settings, TRANSACTION_LOG_OPTIONS,
    TRANSACTION_OPTIONS, broker_setting, canonical, check_static_setting, has_effect, kafka,
    static_conflicts,
};
use ringlog_platform::providers;

/// Released versions start with any value of a setting in these families.
const LENIENT_PREFIXES: [&str; 3] = ["group.consumer.", "group.share.", "group.streams."];

/// The valid entries.
pub struct Checked {
    /// Values in their canonical spelling, without units.
    pub settings: Settings,
    /// Names of the Kafka settings that have no effect in Ringlog.
    pub ignored: Vec<String>,
    /// Unknown keys that are ignored, as in Kafka.
    pub strays: Vec<Problem>,
    /// Invalid values for which the default is used.
    pub defaulted: Vec<Problem>,
}

/// Checks every entry, and then the valid ones against each other.
pub fn check(entries: &Entries, problems: &mut Vec<Problem>) -> Checked {
    let (mut settings, mut ignored, mut strays) = (Settings::new(), Vec::new(), Vec::new());
    let mut defaulted = Vec::new();
    for entry @ Entry { name, value, origin } in entries.iter() {
        let result = match broker_setting(name) {
            Some(def) => units::to_number(def, value).and_then(|value| {
                let value = canonical(Some(def), &value);
                check_static_setting(name, &value)?;
                settings.insert(name.clone(), value);
                Ok(())
            }),
            None if kafka::is_known(name) => kafka::refusal(name, value).map_or(Ok(()), Err),
            None => match unknown::check(entry) {
                Ok(reason) => {
                    strays.push(origin.problem(reason));
                    continue;
                }
                Err(message) => Err(message),
            },
        };
        match result {
            Ok(()) if has_effect(name) || providers::is_declaration(name) => {}
            Ok(()) => ignored.push(name.clone()),
            Err(message) if is_lenient(name) => defaulted.push(origin.problem(message)),
            Err(message) => problems.push(origin.problem(message)),
        }
    }
    for message in static_conflicts(&settings) {
        let valid = entries.iter().filter(|entry| settings.contains_key(&entry.name));
        problems.push(first_named(valid, &message).unwrap_or(&Origin::CommandLine).problem(message));
    }
    Checked { settings, ignored, strays, defaulted }
}

fn is_lenient(name: &str) -> bool {
    LENIENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The contradictions between the timeouts of the metadata quorum.
pub fn timing_conflicts(entries: &Entries, settings: &Settings) -> Vec<Problem> {
    let none = Settings::new();
    let quorum = QuorumConfig::resolve(Layers { broker: &none, cluster: &none, file: settings });
    // A message may name only the default that an interval contradicts.
    let intervals = || entries.iter().filter(|entry| quorum.value(&entry.name).is_some());
    let locate = |message: String| {
        let origin =
            first_named(intervals(), &message).or_else(|| intervals().map(|entry| &entry.origin).min());
        origin.unwrap_or(&Origin::CommandLine).problem(message)
    };
    quorum.check().err().unwrap_or_default().into_iter().map(locate).collect()
}

/// Attributes an invalid security setting to its entry. `fallback` is the origin of a setting that has none.
pub fn locate(entries: &Entries, invalid: &Invalid, fallback: &Origin) -> Problem {
    entries.get(&invalid.setting).map_or(fallback, |entry| &entry.origin).problem(invalid.to_string())
}

/// The earliest origin among the entries that a message names.
fn first_named<'a>(entries: impl Iterator<Item = &'a Entry>, message: &str) -> Option<&'a Origin> {
    entries.filter(|entry| message.contains(&entry.name)).map(|entry| &entry.origin).min()
}

/// The names of everything that has an effect.
pub(super) fn names() -> impl Iterator<Item = String> {
    let tables =
        [BROKER_OPTIONS, CLEANER_OPTIONS, TRANSACTION_OPTIONS, TRANSACTION_LOG_OPTIONS, SECURITY_OPTIONS];
    tables.into_iter().flatten().map(|def| def.name.to_owned()).chain(keys::all())
}

/// Whether the broker uses the value of a key.
pub(super) fn is_used(name: &str) -> bool {
    has_effect(name) || name == "log.dir" || keys::all().any(|key| key == name)
}
