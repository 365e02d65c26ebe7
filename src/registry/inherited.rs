//! Finds what another registry has left in the topic that this one cannot serve.

use std::collections::BTreeMap;

use crate::record::{Setting, Version};
use crate::state::State;
use crate::{references, settings};

/// The property with which Confluent's registry marks metadata whose sensitive values it has encrypted.
const ENCRYPTED: &str = "__enc__";

/// One message per problem. It parses every schema.
pub(crate) fn problems(state: &State) -> Vec<String> {
    let mut problems: Vec<_> = state.unreadable.values().cloned().collect();
    let mut counts = BTreeMap::new();
    state.unknown_types.values().for_each(|kind| *counts.entry(kind).or_insert(0) += 1);
    problems.extend(
        counts.iter().map(|(kind, count)| format!("Records of the type {kind} are ignored: {count}")),
    );
    for ((setting, scope), fields) in &state.settings {
        let owner = if scope.is_empty() { "The registry".to_owned() } else { format!("'{scope}'") };
        let found = match setting {
            Setting::Config => settings::unsupported(fields),
            Setting::Mode if settings::parse_mode(&fields["mode"]).is_ok() => continue,
            Setting::Mode => vec![format!("the mode {}, which blocks changes", fields["mode"])],
        };
        problems.extend(found.iter().map(|it| format!("{owner} has {it}")));
    }
    for version in state.with_prefix("") {
        let Version { subject, number, .. } = version;
        let found = version_problems(state, version);
        problems.extend(found.iter().map(|it| format!("Version {number} of '{subject}' {it}")));
    }
    problems
}

fn version_problems(state: &State, version: &Version) -> Vec<String> {
    let (mut problems, content) = (Vec::new(), &version.content);
    let owner = state.schema(version.context(), version.id).expect("the version has this id");
    if owner.fingerprint != version.fingerprint {
        problems.push(format!("has the id {}, which now returns a schema of '{}'", owner.id, owner.subject));
    } else if std::ptr::eq(owner, version)
        && let Err(error) = references::parse_version(state, version)
    {
        problems.push(format!("is served as text, but fails compatibility checks: {}", error.message));
    }
    if !content.metadata["properties"][ENCRYPTED].is_null() {
        problems.push("has encrypted metadata, which is served without decryption".to_owned());
    }
    let mut rules =
        content.rules.as_object().into_iter().flatten().filter_map(|(_, it)| it.as_array()).flatten();
    if rules.any(|rule| rule["type"].as_str().is_some_and(|kind| kind.starts_with("ENCRYPT"))) {
        problems.push("has an encryption rule, whose clients need Confluent's key registry".to_owned());
    }
    problems
}
