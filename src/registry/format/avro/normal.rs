//! The normalized text of an Avro schema: attributes in a fixed order, and names relative to their namespace. Unlike
//! Avro's Parsing Canonical Form, it keeps defaults, docs, aliases and custom attributes.

use std::collections::BTreeSet;

use serde_json::json;
use serde_json::value::RawValue;

use super::{PRIMITIVES, split};
use crate::format::json_text::{Members, array, document, object, part, quote, sorted};

const COMPLEX: [&str; 6] = ["record", "error", "enum", "fixed", "array", "map"];

pub(in crate::format) fn normalize(text: &str) -> Result<String, String> {
    schema(document(text)?, "")
}

fn schema(value: &RawValue, namespace: &str) -> Result<String, String> {
    let mut rest: Members = match value.get().as_bytes()[0] {
        b'"' => return Ok(quote(relative(&part::<String>(value)?, namespace))),
        b'[' => return array(value, |branch| schema(branch, namespace)),
        _ => part(value)?,
    };
    let kind: String = part(take(&mut rest, "type")?)?;
    let mut first = vec![("type", quote(relative(&kind, namespace)))];
    match kind.as_str() {
        "array" => first.push(("items", schema(take(&mut rest, "items")?, namespace)?)),
        "map" => first.push(("values", schema(take(&mut rest, "values")?, namespace)?)),
        "record" | "error" | "enum" | "fixed" => {
            let name: String = part(take(&mut rest, "name")?)?;
            let declared = optional(&mut rest, "namespace").map(part::<String>).transpose()?;
            let (own, name) = split(&name, declared.as_deref().unwrap_or(namespace));
            first.push(("name", quote(name)));
            first.extend((own != namespace).then(|| ("namespace", quote(own))));
            first.extend(doc_and_aliases(&mut rest, own)?);
            if kind == "record" || kind == "error" {
                first.push(("fields", array(take(&mut rest, "fields")?, |it| field(it, own))?));
            }
        }
        _ if rest.is_empty() => return Ok(first.remove(0).1),
        _ => {}
    }
    object(first, rest)
}

fn field(value: &RawValue, namespace: &str) -> Result<String, String> {
    let mut rest: Members = part(value)?;
    let mut first = vec![
        ("name", sorted(take(&mut rest, "name")?)?),
        ("type", schema(take(&mut rest, "type")?, namespace)?),
    ];
    first.extend(doc_and_aliases(&mut rest, "")?);
    rest.retain(|key, value| (key.as_str(), value.get()) != ("order", "\"ascending\""));
    object(first, rest)
}

fn doc_and_aliases(rest: &mut Members, namespace: &str) -> Result<Vec<(&'static str, String)>, String> {
    let doc = optional(rest, "doc").map(sorted).transpose()?.map(|doc| ("doc", doc));
    let aliases: Vec<String> = optional(rest, "aliases").map(part).transpose()?.unwrap_or_default();
    let aliases: BTreeSet<_> = aliases.iter().map(|alias| relative(alias, namespace)).collect();
    Ok(doc
        .into_iter()
        .chain((!aliases.is_empty()).then(|| ("aliases", json!(aliases).to_string())))
        .collect())
}

fn relative<'a>(name: &'a str, namespace: &str) -> &'a str {
    match name.rsplit_once('.') {
        Some((own, simple))
            if own == namespace && !PRIMITIVES.contains(&simple) && !COMPLEX.contains(&simple) =>
        {
            simple
        }
        _ => name,
    }
}

fn take<'a>(members: &mut Members<'a>, key: &str) -> Result<&'a RawValue, String> {
    optional(members, key).ok_or_else(|| format!("`{key}` is missing"))
}

fn optional<'a>(members: &mut Members<'a>, key: &str) -> Option<&'a RawValue> {
    members.remove(key).filter(|value| value.get() != "null")
}
