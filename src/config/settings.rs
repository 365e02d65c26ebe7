//! Validates entries against the table of broker settings.

use super::source::{Entries, Entry, Origin, Problem};
use super::{keys, units};
use crate::machine::config::security::{Invalid, SECURITY_OPTIONS};
use crate::machine::config::{
    BROKER_OPTIONS, Layers, QuorumConfig, Settings, broker_setting, canonical, check_static_setting,
    has_effect, kafka, nearest_broker_option, static_conflicts, topic_option, without_listener_prefix,
};

/// The valid entries.
pub(crate) struct Checked {
    /// Values in their canonical spelling, without units.
    pub(crate) settings: Settings,
    /// Names of the Kafka settings that have no effect in Ringlog.
    pub(crate) ignored: Vec<String>,
}

/// Checks every entry, and then the valid ones against each other.
pub(crate) fn check(entries: &Entries, problems: &mut Vec<Problem>) -> Checked {
    let (mut settings, mut ignored) = (Settings::new(), Vec::new());
    for Entry { name, value, origin } in entries.iter() {
        let result = match broker_setting(name) {
            Some(def) => units::to_number(def, value).and_then(|value| {
                let value = canonical(Some(def), &value);
                check_static_setting(name, &value)?;
                settings.insert(name.clone(), value);
                Ok(())
            }),
            None if kafka::is_known(name) => kafka::refusal(name, value).map_or(Ok(()), Err),
            None => Err(unknown(name)),
        };
        match result {
            Ok(()) if has_effect(name) => {}
            Ok(()) => ignored.push(name.clone()),
            Err(message) => problems.push(origin.problem(message)),
        }
    }
    for message in static_conflicts(&settings) {
        let valid = entries.iter().filter(|entry| settings.contains_key(&entry.name));
        problems.push(first_named(valid, &message).unwrap_or(&Origin::CommandLine).problem(message));
    }
    Checked { settings, ignored }
}

/// The contradictions between the timeouts of the metadata quorum.
pub(crate) fn timing_conflicts(entries: &Entries, settings: &Settings) -> Vec<Problem> {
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
pub(crate) fn locate(entries: &Entries, invalid: &Invalid, fallback: &Origin) -> Problem {
    entries.get(&invalid.setting).map_or(fallback, |entry| &entry.origin).problem(invalid.to_string())
}

/// The earliest origin among the entries that a message names.
fn first_named<'a>(entries: impl Iterator<Item = &'a Entry>, message: &str) -> Option<&'a Origin> {
    entries.filter(|entry| message.contains(&entry.name)).map(|entry| &entry.origin).min()
}

/// The names of everything that has an effect.
pub(super) fn names() -> impl Iterator<Item = String> {
    BROKER_OPTIONS.iter().chain(SECURITY_OPTIONS).map(|def| def.name.to_owned()).chain(keys::all())
}

fn unknown(name: &str) -> String {
    if let Some(synonym) = topic_option(name).and_then(|def| def.synonym) {
        return format!("{name} is a topic setting; its default for all topics is {synonym}");
    }
    if let Some(option) = without_listener_prefix(name) {
        let nearest = nearest_broker_option(option);
        let why = if nearest == option {
            "it takes no listener prefix".to_owned()
        } else {
            format!("the nearest one is {nearest}")
        };
        return format!("Unknown broker config name: {name}; {why}");
    }
    let others = keys::all().chain(kafka::IGNORED.iter().map(|ignored| (*ignored).to_owned()));
    let candidates = std::iter::once(nearest_broker_option(name).to_owned()).chain(others);
    let nearest = candidates.min_by_key(|known| strsim::damerau_levenshtein(known, name)).unwrap_or_default();
    if nearest == name {
        return format!("{name} is read only by `ringlog start`");
    }
    format!("Unknown broker config name: {name}; the nearest one is {nearest}")
}
