//! Writes a [`State`] in the format that `read` reads, in a stable order.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::{Map, Value, json};

use super::model::{Kind, State, Topic};
use super::read::QUOTA_PARTS;
use super::verbatim::{self, VERBATIM};
use crate::acl;
use crate::user::has_principal_type;
use ringlog_machine::cluster::security::acl::{CLUSTER_NAME, Operation, PatternType, ResourceType, WILDCARD};
use ringlog_machine::cluster::security::quota::USER;
use ringlog_registry::acl::RESOURCE_PREFIX;

/// In YAML, a longer key needs a `?` before it.
const IMPLICIT_KEY_BYTES_MAX: usize = 1024;

/// The keys of a list item, in the order in which they are written.
type Item<'a> = Vec<(&'a str, Value)>;

pub(super) fn yaml(state: &State, sections: &[Kind]) -> String {
    let mut text = String::new();
    for kind in sections {
        let items = items(state, *kind);
        if *kind == Kind::Settings {
            pair(&mut text, "", kind.name(), &json!(state.settings));
        } else {
            let _ = writeln!(text, "{}:{}", kind.name(), if items.is_empty() { " []" } else { "" });
        }
        for (at, (key, value)) in items.iter().flat_map(|item| item.iter().enumerate()) {
            pair(&mut text, if at == 0 { "  - " } else { "    " }, key, value);
        }
    }
    text
}

pub(super) fn json(state: &State, sections: &[Kind]) -> Value {
    let object =
        |item: Item<'_>| Value::Object(item.into_iter().map(|(key, it)| (key.to_owned(), it)).collect());
    let section = |kind: Kind| match kind {
        Kind::Settings => json!(state.settings),
        _ => items(state, kind).into_iter().map(object).collect(),
    };
    sections.iter().map(|kind| (kind.name().to_owned(), section(*kind))).collect::<Map<_, _>>().into()
}

fn items(state: &State, kind: Kind) -> Vec<Item<'_>> {
    match kind {
        Kind::Settings | Kind::TopicSettings => Vec::new(),
        Kind::Topics => state.topics.iter().map(|(name, it)| topic(name, it)).collect(),
        Kind::Roles => {
            state.roles.iter().map(|(name, it)| vec![("name", json!(name)), ("members", json!(it))]).collect()
        }
        Kind::Acls => {
            let mut operations: BTreeMap<acl::Entry, Vec<String>> = BTreeMap::new();
            for entry in &state.acls {
                let key = acl::Entry { operation: Operation::All, ..entry.clone() };
                operations.entry(key).or_default().push(acl::spelled(entry.operation.name()));
            }
            operations.iter().map(|(entry, operations)| rule(entry, operations)).collect()
        }
        Kind::Quotas => {
            let quotas = state.quotas.iter().map(|(entity, values)| {
                let parts = QUOTA_PARTS.into_iter().filter_map(|(kind, named, default)| {
                    Some(match entity.get(kind)? {
                        None => (default, json!(true)),
                        // The reader removes one `User:`.
                        Some(name) if kind == USER && has_principal_type(name) => {
                            (named, json!(format!("User:{name}")))
                        }
                        Some(name) => (named, json!(name)),
                    })
                });
                let values = values.iter().map(|(name, it)| (name.as_str(), number(it)));
                let mark = crate::quota::check_user(entity).err().map(|_| (VERBATIM, json!(true)));
                parts.chain(values).chain(mark).collect()
            });
            quotas.collect()
        }
    }
}

/// JSON's own parser could change the last digit of a fraction.
fn number(text: &str) -> Value {
    let number = text.parse::<u64>().map(Value::from).or_else(|_| text.parse::<f64>().map(Value::from));
    number.expect("quotas are stored as printed numbers")
}

fn topic(name: &str, topic: &Topic) -> Item<'static> {
    let mut item = vec![("name", json!(name))];
    item.extend(topic.partitions.map(|it| ("partitions", json!(it))));
    item.extend(topic.replication_factor.map(|it| ("replication_factor", json!(it))));
    item.extend((!topic.settings.is_empty()).then(|| ("settings", json!(topic.settings))));
    item
}

fn rule(entry: &acl::Entry, operations: &[String]) -> Item<'static> {
    let is_prefixed = entry.pattern_type == PatternType::Prefixed;
    let subject =
        entry.name.strip_prefix(RESOURCE_PREFIX).filter(|_| entry.resource_type == ResourceType::Topic);
    let (resource, name, is_prefixed) = match subject {
        Some("") if is_prefixed => ("subject", WILDCARD, false),
        Some("" | WILDCARD) | None => (entry.resource_type.name(), entry.name.as_str(), is_prefixed),
        Some(subject) => ("subject", subject, is_prefixed),
    };
    let mut item = vec![
        ("principal", json!(entry.principal)),
        ("permission", json!(acl::spelled(entry.permission.name()))),
        ("operations", json!(operations)),
        ("resource", json!(acl::spelled(resource))),
    ];
    let needs_name = entry.resource_type != ResourceType::Cluster || name != CLUSTER_NAME;
    item.extend(needs_name.then(|| ("name", json!(name))));
    item.extend(is_prefixed.then(|| ("pattern", json!("prefixed"))));
    item.extend((entry.host != WILDCARD).then(|| ("host", json!(entry.host))));
    item.extend(verbatim::acl_problem(entry).map(|_| (VERBATIM, json!(true))));
    item
}

fn pair(text: &mut String, indent: &str, key: &str, value: &Value) {
    let _ = match quoted(key) {
        key if key.len() < IMPLICIT_KEY_BYTES_MAX => write!(text, "{indent}{key}:"),
        key => write!(text, "{indent}? {key}\n{indent}:"),
    };
    let inner = " ".repeat(indent.len() + 2);
    match value {
        Value::Object(entries) if !entries.is_empty() => {
            text.push('\n');
            entries.iter().for_each(|(key, value)| pair(text, &inner, key, value));
        }
        // One member a line keeps a change to one line.
        Value::Array(items) if key == "members" && !items.is_empty() => {
            text.push('\n');
            items.iter().for_each(|item| text.push_str(&format!("{inner}- {}\n", inline(item))));
        }
        _ => text.push_str(&format!(" {}\n", inline(value))),
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        other => other.to_string(),
    }
}

/// Adds quotes unless every YAML tool keeps the spelling.
fn quoted(text: &str) -> String {
    let is_integer = text.parse::<i64>().is_ok_and(|number| number.to_string() == text);
    let reserved = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/=".contains(c))
        && !text.ends_with(':')
        && !reserved.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_integer || is_word || matches!(text, "true" | "false") {
        return text.to_owned();
    }
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric() => c.to_string(),
        _ if u32::from(c) <= 0xffff => format!("\\u{:04x}", u32::from(c)),
        _ => format!("\\U{:08x}", u32::from(c)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
