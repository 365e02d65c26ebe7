//! The metadata and the rule set of a version: what it inherits, and what the config adds.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::content::Content;
use crate::error::{Code, Result};

/// The config's keys: the default and the override of the metadata, and then those of the rule set.
pub(crate) const SETTINGS: [&str; 4] =
    ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];
/// The size of the metadata and the rule set as JSON.
const BYTES_MAX: usize = 64 << 10;
/// The property that holds the version's number. It gives an unchanged schema a new id.
const NUMBER: &str = "confluent:version";

pub(crate) fn check_size(parts: &[&Value]) -> Result<()> {
    match parts.iter().map(|it| it.to_string().len()).sum() {
        0..=BYTES_MAX => Ok(()),
        size => Err(Code::SchemaTooLarge
            .error(format!("The metadata and rules have {size} bytes; the limit is {BYTES_MAX}"))),
    }
}

pub(crate) fn is_configured(config: &Value) -> bool {
    SETTINGS.iter().any(|name| !config[name].is_null())
}

/// Takes what `content` lacks from the latest version, and puts the result between the defaults and the overrides.
/// Returns whether the new version must record its number.
pub(crate) fn complete(content: &mut Content, latest: Option<&Content>, config: &Value) -> Result<bool> {
    let mut has_number = !content.metadata["properties"][NUMBER].is_null();
    if let Some(latest) = latest {
        if content.metadata.is_null() {
            has_number = !latest.metadata["properties"][NUMBER].is_null();
            content.metadata =
                if has_number { without_number(&latest.metadata) } else { latest.metadata.clone() };
        }
        if content.rules.is_null() {
            content.rules = latest.rules.clone();
        }
    }
    if is_configured(config) {
        for (own, names) in [&mut content.metadata, &mut content.rules].into_iter().zip(SETTINGS.chunks(2)) {
            *own = merge(merge(config[names[0]].clone(), own), &config[names[1]]);
        }
        check_size(&[&content.metadata, &content.rules])?;
    }
    Ok(has_number)
}

/// `upper` wins for each property, tagged path and rule name. Merging the result again does not change it, so a repeated
/// registration finds its version.
fn merge(lower: Value, upper: &Value) -> Value {
    let Some(parts) = upper.as_object() else { return lower };
    let Value::Object(mut merged) = lower else { return upper.clone() };
    for (name, part) in parts.iter().filter(|(_, part)| !part.is_null()) {
        match (merged.entry(name).or_insert(Value::Null), part) {
            (Value::Object(entries), Value::Object(added)) => entries.extend(added.clone()),
            (Value::Array(items), Value::Array(added)) => {
                let key = |item: &Value| item.get("name").unwrap_or(item).to_string();
                let replaced: BTreeSet<_> = added.iter().map(key).collect();
                items.retain(|item| !replaced.contains(&key(item)));
                items.extend(added.iter().cloned());
                // Rules run in their order, but this list is a set.
                if name == "sensitive" {
                    items.sort_by_cached_key(key);
                }
            }
            (other, _) => *other = part.clone(),
        }
    }
    merged.into()
}

pub(crate) fn record_number(metadata: &mut Value, number: i32) {
    *metadata = merge(metadata.take(), &json!({"properties": {NUMBER: number.to_string()}}));
}

fn without_number(metadata: &Value) -> Value {
    let mut rest = metadata.clone();
    if let Some(parts) = rest.as_object_mut() {
        if let Some(Value::Object(properties)) = parts.get_mut("properties") {
            properties.remove(NUMBER);
        }
        parts.retain(|name, part| name != "properties" || *part != json!({}));
    }
    rest
}

/// Whether a lookup finds `stored`. The metadata, the recorded number and the rules count only if `wanted` has them.
pub(crate) fn accepts(wanted: &Content, stored: &Content) -> bool {
    let has_metadata = match &wanted.metadata {
        Value::Null => true,
        metadata if metadata["properties"][NUMBER].is_null() => {
            without_number(metadata) == without_number(&stored.metadata)
        }
        metadata => *metadata == stored.metadata,
    };
    has_metadata && (wanted.rules.is_null() || wanted.rules == stored.rules)
}

/// The value of the property that `compatibilityGroup` names. Only versions with the same value are compared.
pub(crate) fn group(config: &Value, content: &Content) -> Option<String> {
    match &content.metadata["properties"][config["compatibilityGroup"].as_str()?] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}
